// Each view has an address of its own, behind the `#`: `#/commits/main/1a2b3c4?filter=web`.

/** The view that the address names: its parts and the values behind the `?`. */
export function route() {
  const [path, values] = location.hash.replace(/^#\/?/, '').split('?');
  const parts = path.split('/').filter(Boolean).map(decodeURIComponent);
  return { parts, values: new URLSearchParams(values) };
}

/**
 * Changes one value of the open view, and of its address: without a new entry in the browser's
 * history.
 */
export function keepValue(values, name, value) {
  const [path, text] = location.hash.split('?');
  const kept = new URLSearchParams(text);
  for (const each of [values, kept]) {
    if (value) each.set(name, value);
    else each.delete(name);
  }
  const rest = kept.toString();
  history.replaceState(history.state, '', `${path || '#/'}${rest ? `?${rest}` : ''}`);
}

/** Remembers where a view is left and how many rows it has then, so that the way back leads there. */
export function keepScroll(rows) {
  history.scrollRestoration = 'manual';
  let timer;
  addEventListener(
    'scroll',
    () => {
      clearTimeout(timer);
      timer = setTimeout(() => history.replaceState({ scroll: scrollY, rows: rows() }, ''), 150);
    },
    { passive: true },
  );
}

export const restoreScroll = () => scrollTo(0, history.state?.scroll ?? 0);
