// Parts that several views use: marks of a state, links to things, tables, times.

import { cluster, now } from './cluster.js';
import { h } from './draw.js';
import { keepValue } from './routes.js';
import { scope } from './scope.js';
import { query } from './server.js';
import { ago, clock, parseObject, short } from './text.js';

/** The tones of a state, each with a shape of its own, so that no one needs to see the colour. */
const SHAPES = {
  good: [
    ['circle', { cx: 8, cy: 8, r: 7 }],
    ['path', { class: 'cut', d: 'M4.8 8.3 7 10.5 11.3 5.9' }],
  ],
  busy: [
    ['circle', { class: 'ring', cx: 8, cy: 8, r: 6 }],
    ['path', { d: 'M8 4.5a3.5 3.5 0 0 1 0 7z' }],
  ],
  bad: [
    ['path', { d: 'M8 .6 15.4 8 8 15.4.6 8z' }],
    ['path', { class: 'cut', d: 'M8 4.6v4M8 10.9v.3' }],
  ],
  held: [
    ['rect', { x: 1.5, y: 1.5, width: 13, height: 13, rx: 3 }],
    ['path', { class: 'cut', d: 'M6 5v6M10 5v6' }],
  ],
  idle: [['circle', { class: 'ring', cx: 8, cy: 8, r: 6 }]],
};

/** States in which a commit is. */
const COMMIT_TONES = {
  Healthy: 'good',
  Progressing: 'busy',
  Admitted: 'busy',
  Held: 'held',
  Superseded: 'idle',
};

/** States of an object that end by themselves. */
const PASSING = new Set([
  'Canary',
  'ContainerCreating',
  'Pending',
  'PodInitializing',
  'Progressing',
  'Reconciling',
  'Running',
  'Terminating',
  'Unknown',
  'Waiting',
]);

/** States of an application, the worst first. */
export const APPLICATION_TONES = {
  Degraded: 'bad',
  Rejected: 'bad',
  Unreachable: 'bad',
  Waiting: 'held',
  Frozen: 'held',
  Progressing: 'busy',
  Unknown: 'idle',
  Suspended: 'held',
  Healthy: 'good',
};

export const applicationTone = (word) => APPLICATION_TONES[word] ?? 'idle';

export const applicationState = (word) => state(applicationTone(word), word);

export const commitTone = (line) => (line.failure ? 'bad' : (COMMIT_TONES[line.state] ?? 'bad'));

/**
 * The state of a commit. A held one waits for an input, or for the end of a freeze.
 * @param {Record<string, any>} line
 */
export function commitWord({ state: word, failure, waiting, reason }) {
  if (failure) return 'Rolled back';
  if (waiting) return 'Waiting';
  return word === 'Held' && reason === 'Frozen' ? 'Frozen' : word;
}

export const commitState = (line) => state(commitTone(line), commitWord(line));

/** The tone of an object's health. */
export function tone({ settled, faulty, state }) {
  if (settled && state === 'NotReported') return 'idle';
  if (settled) return state === 'Paused' || state === 'Suspended' ? 'held' : 'good';
  return !faulty && PASSING.has(state) ? 'busy' : 'bad';
}

/** What needs a person comes before what is still going on, and both before the rest. */
export function worstFirst(lines) {
  const place = (line) => ({ bad: 0, busy: 1 })[tone(line)] ?? 2;
  return lines.toSorted((a, b) => place(a) - place(b));
}

/** The shape of a state. The word beside it says the same. */
export function mark(name) {
  const shapes = SHAPES[name].map(([tag, attributes]) => h(tag, attributes));
  return h('svg', { class: `mark ${name}`, viewBox: '0 0 16 16', 'aria-hidden': 'true' }, shapes);
}

/** A state as shape and word. */
export const state = (name, word) =>
  h('span', { class: `state ${name}` }, mark(name), h('span', word));

/** A time as an age; the exact time is its title. */
export function when(at) {
  return at ? h('time', { datetime: at, title: clock(at) }, ago(at, now())) : null;
}

const path = (...parts) => `#/${parts.map(encodeURIComponent).join('/')}`;

/** Where a view of something is. An object of the whole cluster has the namespace `-`. */
export const hrefs = {
  commit: (id, source) => path('commits', source, id),
  commits: (source) => `#/commits${query({ source })}`,
  /** `release` is `namespace/name`. */
  application: (source, release = '') => path('applications', source, ...(release ? release.split('/') : [])),
  object: ({ kind, namespace, name }) => path('objects', kind, namespace || '-', name),
  node: (name) => path('nodes', name),
  branches: (source) => `#/branches${query({ source })}`,
  branch: (name, source) => path('branches', name) + query({ source }),
  logs: (object, namespace, container) => path('logs', namespace, object, ...(container ? [container] : [])),
  terminal: (namespace, pod, container) => path('terminal', namespace, pod, container),
};

export const commitLink = (id, source) => h('a', { class: 'id', href: hrefs.commit(id, source) }, short(id));

/**
 * A link to a source, or to its Helm release `namespace/name`. A team's objects may come from a source whose page the
 * team cannot read.
 */
export function sourceLink(source, release = '') {
  const isReadable = !scope.isRestricted || cluster.overview.status.sources.some(({ name }) => name === source);
  return isReadable ? h('a', { href: hrefs.application(source, release) }, release || source) : release || source;
}

/** A link to an object, with its namespace in a quieter tone. */
export function objectLink(object, attributes = {}) {
  const { kind, namespace, name } = typeof object === 'string' ? parseObject(object) : object;
  const place = kind === 'Node' ? hrefs.node(name) : hrefs.object({ kind, namespace, name });
  return h(
    'a',
    { href: place, ...attributes },
    namespace ? h('span', { class: 'quiet' }, `${namespace}/`) : null,
    name,
  );
}

const plainHeading = (name, attributes) => h('th', attributes, name);

/**
 * A table. A column is its heading, or a heading with a class for its cells. Each row is a list of
 * cells with a `key`. `empty` is said instead of a table without rows. `heading` draws a column's heading.
 */
export function table({ caption, columns, rows, empty, hidden = false }, heading = plainHeading) {
  if (!rows.length) return h('p', { class: 'empty' }, empty);
  const heads = columns.map((column) => (Array.isArray(column) ? column : [column, '']));
  const cell = (content, at) =>
    h(
      at === 0 ? 'th' : 'td',
      {
        class: heads[at][1] || null,
        scope: at === 0 ? 'row' : null,
        'data-label': heads[at][0],
      },
      content,
    );
  return h(
    'table',
    h('caption', { class: hidden ? 'unseen' : null }, caption),
    h(
      'thead',
      h(
        'tr',
        heads.map(([name, look]) => heading(name, { scope: 'col', class: look || null })),
      ),
    ),
    h(
      'tbody',
      rows.map(({ key, cells, tone: look }) => h('tr', { key, class: look ?? null }, cells.map(cell))),
    ),
  );
}

/** The rows of a long list that are drawn now. The page draws more when the reader comes near the end. */
export function firstOf(open, list) {
  open.hasMore ||= list.length > open.rows;
  return list.slice(0, open.rows);
}

/** How much of an amount is used, as a bar and in words. */
export function bar(used, of, text) {
  const share = of > 0 ? Math.min(100, (100 * used) / of) : 0;
  return h(
    'span',
    { class: `bar${share > 90 ? ' full' : ''}` },
    h(
      'svg',
      { 'aria-hidden': 'true' },
      h('rect', { class: 'whole', width: '100%', height: '100%', rx: 3 }),
      h('rect', { class: 'used', width: `${share.toFixed(1)}%`, height: '100%', rx: 3 }),
    ),
    h('span', text),
  );
}

/** A heading with what belongs beside it. */
export const title = (text, ...beside) =>
  h('div', { class: 'title' }, h('h1', { tabindex: '-1' }, text), beside);

export const section = (name, ...content) => h('section', { key: name }, h('h2', name), content);

/** Problems with their file and line. */
export function problems(list, caption = 'Problems') {
  return table({
    caption,
    hidden: true,
    columns: ['File', 'Field', ['Message', 'long']],
    empty: 'None.',
    rows: list.map((problem, at) => ({
      key: `${at}`,
      cells: [
        h('code', problem.file ? `${problem.file}${problem.line ? `:${problem.line}` : ''}` : '–'),
        h('code', problem.field ?? ''),
        problem.message,
      ],
    })),
  });
}

/** Most sources that are links side by side; more of them are a menu. */
const SOURCE_LINKS_MAX = 12;

/** Leads to the same view of another of these sources, when there is one. */
export function sourceChoice(sources, current, hrefOf) {
  const names = [...new Set([...sources.map(({ name }) => name), current])];
  if (names.length < 2) return null;
  if (names.length > SOURCE_LINKS_MAX) {
    const options = names.map((name) => h('option', { key: name, value: name, selected: name === current }, name));
    const onchange = ({ target }) => (location.hash = hrefOf(target.value));
    return h('label', { class: 'choice' }, 'Source', h('select', { onchange }, options));
  }
  const link = (name) => h('a', { key: name, href: hrefOf(name), 'aria-current': name === current && 'true' }, name);
  return h('nav', { class: 'choices', 'aria-label': 'Sources' }, names.map(link));
}

/** The field that filters the list of a view, by the value `filter`. `/` leads to it. */
export const search = (label, { values }, redraw) =>
  h('input', {
    type: 'search',
    class: 'search',
    'aria-label': label,
    placeholder: `${label}  /`,
    value: values.get('filter') ?? '',
    oninput: (event) => {
      keepValue(values, 'filter', event.target.value);
      redraw();
    },
    autocomplete: 'off',
    spellcheck: 'false',
  });
