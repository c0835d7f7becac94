// Starts the page: finds the view that the address names, and draws it again when the cluster changes.

import { onAnswer, user } from './access.js';
import { cluster, follow, reconnect } from './cluster.js';
import { draw, h } from './draw.js';
import * as keys from './keys.js';
import { NAMESPACE_FIELD, leave, login, submitNamespace } from './login.js';
import { finishSignIn } from './oidc.js';
import { commitWord } from './parts.js';
import { keepScroll, restoreScroll, route } from './routes.js';
import { chooseNamespace, chosenNamespace, scope } from './scope.js';
import { renewToken, token } from './server.js';
import { short, span } from './text.js';
import { commit } from './views/commit.js';
import { commits } from './views/commits.js';
import { overview } from './views/overview.js';

/**
 * The views by the first part of their address; the second one is for a single thing. Some are loaded
 * after the first view, which is there sooner without them.
 */
const VIEWS = { '': [overview], commits: [commits, commit] };

/** Loads the other views. Without a server there are only those above. */
async function loadOthers() {
  const others = await import('./views/others.js').catch(() => null);
  Object.assign(VIEWS, others?.VIEWS);
}

/** Larger views, which are loaded only for those who open them. */
const ON_DEMAND = new Map([
  ['graphs', async () => [(await import('./views/graphs.js')).graphs]],
  ['logs', async () => [(await import('./views/logs.js')).logs]],
  ['objects', async () => [overview, (await import('./views/object.js')).object]],
  ['resources', async () => [(await import('./views/resources.js')).resources]],
  ['terminal', async () => [(await import('./views/terminal.js')).terminal]],
]);

async function loadView(name) {
  if (!ON_DEMAND.has(name)) return loadOthers();
  const failed = (cause) => [
    { name: 'Cannot load this view', load: () => Promise.reject(new Error(`${cause.message}. Reload the page.`)) },
  ];
  VIEWS[name] = await ON_DEMAND.get(name)().catch(failed);
}

/** The views that have nothing to show for a single namespace. */
const CLUSTER_VIEWS = ['nodes', 'branches'];

/** The views that the head of the page links to. */
const LINKS = [
  ['', 'Overview'],
  ['applications', 'Applications'],
  ['graphs', 'Graphs'],
  ['commits', 'Commits'],
  ['workloads', 'Workloads'],
  ['resources', 'Resources'],
  ['tree', 'Tree'],
  ['nodes', 'Nodes'],
  ['branches', 'Branches'],
  ['events', 'Events'],
];

/** Rows of a long list that are drawn at once; more follow when the reader comes near their end. */
const ROWS = 100;

/** Milliseconds after which ages are drawn again. */
const AGES_MS = 10_000;

/** Milliseconds between two checks of the token's age, so that it is also fresh for a terminal. */
const RENEWAL_MS = 10_000;

const main = document.getElementById('main');

/** The view that is open. `ended` stops what it follows when another one opens. */
let open = {
  view: overview,
  parts: [],
  values: new URLSearchParams(),
  rows: ROWS,
  ended: new AbortController(),
};

async function show() {
  open.ended.abort();
  main.setAttribute('aria-busy', 'true');
  const { parts, values } = route();
  const [name = '', ...rest] = parts;
  const mine = { parts: rest, values, rows: history.state?.rows ?? ROWS, ended: new AbortController() };
  open = mine;
  if (!VIEWS[name]) await loadView(name);
  const [list, single = list] = VIEWS[name] ?? [overview];
  const view = rest.length ? single : list;
  mine.view = view;
  if (view.load) await load(mine);
  if (open !== mine) return;
  if (view.every) repeat(mine);
  redraw();
  main.removeAttribute('aria-busy');
  restoreScroll();
}

/** After a step to another view, the keyboard and a screen reader go on there. */
async function enter() {
  await show();
  // On a telephone not all links to the views fit, and no screen fits all kinds.
  for (const link of document.querySelectorAll(':is(#views, .kinds) [aria-current]')) {
    link.scrollIntoView({ block: 'nearest', inline: 'nearest' });
  }
  if (document.activeElement.matches('.object-tabs [aria-current]')) return;
  main.querySelector(open.values.has('search') ? '.search' : 'h1')?.focus({ preventScroll: true });
}

/** Loads the data that a view needs besides the overview. */
async function load(mine) {
  try {
    mine.data = await mine.view.load(mine);
    mine.error = null;
  } catch (error) {
    if (!mine.ended.signal.aborted) mine.error = error;
  }
}

/** Loads data again that can change without the cluster. */
function repeat(mine) {
  const timer = setInterval(async () => {
    if (document.hidden || cluster.lostAt) return;
    await load(mine);
    if (open === mine) redraw();
  }, mine.view.every);
  mine.ended.signal.addEventListener('abort', () => clearInterval(timer));
}

/** What happens after each change of the cluster. */
async function update() {
  connection();
  announce();
  const mine = open;
  // An old answer stays while no server answers.
  const { load: loads, keeps, every } = mine.view ?? {};
  if (loads && !keeps && !every && !cluster.lostAt && !cluster.refusal) await load(mine);
  if (open === mine) redraw();
}

/** Draws more rows of a long list before the reader comes to their end. */
function grow() {
  if (!open.hasMore || scrollY + 3 * innerHeight < document.body.scrollHeight) return;
  open.rows *= 2;
  redraw();
}

function redraw() {
  links();
  if (cluster.refusal) {
    draw(main, login());
    return;
  }
  const { view, error, data } = open;
  if (!view) return;
  open.hasMore = false;
  const problem = error ? h('p', { class: 'error', role: 'alert', key: 'error' }, error.message) : null;
  if (error && !data) {
    draw(main, h('h1', { tabindex: '-1' }, view.name), problem);
  } else if (cluster.overview && (data !== undefined || !view.load)) {
    const key = location.hash.split('?')[0];
    draw(main, h('div', { class: `view ${view.look ?? ''}`, key }, problem, view.draw(open, redraw)));
  }
  const heading = main.querySelector('h1')?.textContent;
  document.title = heading ? `${heading} · mainstay` : 'mainstay';
}

let isDue = false;

/** Draws once for several answers. */
function redrawSoon() {
  if (isDue) return;
  isDue = true;
  setTimeout(() => {
    isDue = false;
    redraw();
  }, 50);
}

function links() {
  const first = route().parts[0] ?? '';
  const current = { objects: 'resources', logs: 'workloads', terminal: 'workloads' }[first] ?? first;
  draw(
    document.getElementById('views'),
    LINKS.filter(([name]) => !scope.isRestricted || !CLUSTER_VIEWS.includes(name)).map(([name, label]) =>
      h(
        'a',
        {
          href: `#/${name}`,
          'aria-current': current === name ? 'page' : null,
        },
        label,
      ),
    ),
  );
}

/** One quiet line while no server answers, with the way to the others. */
function connection() {
  const line = document.getElementById('connection');
  if (!cluster.lostAt || !cluster.overview) {
    draw(line, cluster.lostAt ? 'Cannot reach the server. Retrying…' : null);
    return;
  }
  // `mainstay ui`, which answers without TLS, goes on with another server by itself.
  const servers = location.protocol === 'https:' ? cluster.overview.status.log.members : [];
  const others = servers.filter(({ address }) => address !== location.host);
  const links = others.map(({ address }) => h('a', { href: `//${address}/ui/${location.hash}` }, address));
  draw(
    line,
    `Cannot reach the server. Last updated ${span(Date.now() - cluster.receivedAt)} ago. Retrying…`,
    links.length ? [' Other servers: ', links.flatMap((link) => [link, ' '])] : null,
  );
}

let last = '';

/** Says the newest commit's state aloud when it changes, and shows it in the tab. */
function announce() {
  const newest = cluster.overview?.commits[0];
  if (!newest) return;
  const text = `${short(newest.commit)} ${commitWord(newest)}: ${newest.subject}`;
  if (last && last !== text) document.getElementById('news').textContent = text;
  last = text;
}

async function whoami() {
  const name = await user().catch(() => null);
  const home = /^system:serviceaccount:([^:]+):/.exec(name)?.[1];
  if (home && cluster.refusal?.status === 403 && !chosenNamespace()) chooseNamespace(home);
  const field = h('input', { ...NAMESPACE_FIELD, value: scope.namespace, size: 10 });
  draw(
    document.getElementById('user'),
    scope.isRestricted &&
      h('form', { onsubmit: submitNamespace }, h('label', { class: 'choice' }, 'Namespace', field)),
    h('span', { title: 'Current user' }, name),
    token() ? h('button', { type: 'button', onclick: leave }, 'Log out') : null,
    h(
      'button',
      {
        type: 'button',
        'aria-label': 'Keyboard shortcuts',
        onclick: () => document.getElementById('help').showModal(),
      },
      '?',
    ),
  );
}

document.getElementById('skip').onclick = (event) => {
  event.preventDefault();
  (main.querySelector('h1') ?? main).focus();
};
keepScroll(() => open.rows);
addEventListener('scroll', grow, { passive: true });
keys.listen();
onAnswer(redrawSoon);
addEventListener('redraw', redrawSoon);
addEventListener('reload', update);
addEventListener('hashchange', enter);
setInterval(() => document.hidden || (connection(), redraw()), AGES_MS);
setInterval(async () => (await renewToken()) && cluster.refusal?.status === 401 && reconnect(), RENEWAL_MS);
await finishSignIn();
let isKnown = false;
follow(async () => {
  if (!isKnown && cluster.refusal?.status === 403) whoami();
  if (isKnown || !cluster.overview) {
    update();
    return;
  }
  isKnown = true;
  whoami();
  await show();
  performance.mark('first view');
  // After the first paint, with which these requests would compete.
  requestAnimationFrame(() => setTimeout(loadOthers));
});
