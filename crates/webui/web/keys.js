// Keys for people who do not want to leave the keyboard.

const ROWS = 'main tbody tr > :first-child a, main summary:not(nav *), main .resource-graph a';

const KEYS = {
  '/': () => {
    const field = document.querySelector('main .search');
    if (field) field.focus();
    else location.hash = '#/workloads?search';
  },
  j: () => step(1),
  k: () => step(-1),
  '?': () => document.getElementById('help').showModal(),
  g: () => (location.hash = '#/'),
  a: () => (location.hash = '#/applications'),
  m: () => (location.hash = '#/graphs'),
  c: () => (location.hash = '#/commits'),
  w: () => (location.hash = '#/workloads'),
  r: () => (location.hash = '#/resources'),
  n: () => (location.hash = '#/nodes'),
  b: () => (location.hash = '#/branches'),
  e: () => (location.hash = '#/events'),
};

/** Moves the focus to the next or the previous row. `Enter` then follows its link. */
function step(by) {
  const links = [...document.querySelectorAll(ROWS)].filter((link) => link.checkVisibility?.() ?? true);
  const at = links.indexOf(document.activeElement);
  const next = links[at < 0 ? (by > 0 ? 0 : links.length - 1) : at + by];
  next?.focus();
  next?.scrollIntoView({ block: 'nearest' });
}

export function listen() {
  document.addEventListener('keydown', (event) => {
    // An editor is in a shadow root.
    const [target] = event.composedPath();
    if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector('dialog[open]')) return;
    if (target.closest('input, textarea, select, [contenteditable], .screen')) {
      if (event.key === 'Escape' && target.matches('.search')) {
        // The browser would empty the field.
        event.preventDefault();
        target.blur();
      }
      return;
    }
    const run = KEYS[event.key];
    if (!run) return;
    event.preventDefault();
    run();
  });
}
