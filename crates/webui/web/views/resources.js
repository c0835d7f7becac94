// The objects of any kind, with the columns of `kubectl get`.

import { h } from '../draw.js';
import { objectLink, search, state, title, tone } from '../parts.js';
import { findKind, kinds, objectPath } from '../resources/api.js';
import { cached } from '../resources/cache.js';
import { checkbox, namespaceFilter, namespaceOf, sortableTable } from '../resources/filters.js';
import { healthLines, keyOf } from '../resources/health.js';
import { kindMenu, plural } from '../resources/menu.js';
import { USAGE_COLUMNS, podUsage, usageCells, usageKey } from '../resources/usage.js';
import { scope } from '../scope.js';
import { get, query } from '../server.js';
import { loadStyles } from '../styles.js';
import { count, grouped, matches } from '../text.js';

/** @import { Kind, Metadata } from '../resources/api.js' */

/**
 * @typedef {{ parts: string[], values: URLSearchParams, data: { kind: Kind, all: Kind[] } }} Open
 * @typedef {{ name: string, priority?: number }} Column
 * @typedef {{ metadata: Metadata, cells: string[] }} Row
 * @typedef {{ columns: Column[], rows: Row[], isCutOff: boolean }} Listing
 */

await loadStyles('resources/resources.css');

const TABLE = 'application/json;as=Table;v=v1;g=meta.k8s.io,application/json';
const ROWS_MAX = 10_000;
/** Characters beyond which a cell is wrapped and clipped. */
const LONG_CELL = 32;

export const resources = {
  name: 'Resources',
  look: 'wide browser',
  load: async (/** @type {Open} */ { parts: [name = 'Pod'] }) => ({ kind: await findKind(name), all: await kinds() }),
  /**
   * @param {Open} open
   * @param {() => void} redraw
   */
  draw(open, redraw) {
    const { values, data } = open;
    const path = objectPath(data.kind, namespaceOf(open));
    const { value, error } = cached(`table ${path}`, () => loadTable(path));
    const offered = data.all.filter(({ verbs, namespaced }) => verbs.includes('list') && (namespaced || !scope.isRestricted));
    const hasMoreColumns = value?.columns.some(({ priority }) => priority);
    return [
      kindMenu(offered, data.kind, values, redraw),
      h(
        'section',
        title(
          plural(data.kind),
          hasMoreColumns && checkbox({ values, name: 'wide', label: 'All columns', changed: redraw }),
          data.kind.namespaced && namespaceFilter(open, redraw),
          search(`Search ${plural(data.kind)}`, open, redraw),
        ),
        error && h('p', { class: 'error', role: 'alert', key: 'error' }, error.message),
        value ? listing(open, value, redraw) : !error && h('p', { class: 'empty' }, 'Loading…'),
      ),
    ];
  },
};

/**
 * @param {string} path
 * @returns {Promise<Listing>}
 */
async function loadTable(path) {
  const response = await get(path + query({ limit: ROWS_MAX }), { headers: { accept: TABLE } });
  const text = (/** @type {unknown} */ cell) => (cell instanceof Object ? JSON.stringify(cell) : `${cell ?? ''}`);
  // An aggregated API may respond with a plain list.
  /** @type {{ object?: { metadata: Metadata }, metadata: Metadata, cells?: unknown[] }[]} */
  const rows = response.rows ?? response.items ?? [];
  return {
    columns: response.columnDefinitions ?? [],
    rows: rows.map((row) => ({ metadata: (row.object ?? row).metadata, cells: (row.cells ?? []).map(text) })),
    isCutOff: Boolean(response.metadata?.continue),
  };
}

/**
 * @param {Open} open
 * @param {Listing} loaded
 * @param {() => void} redraw
 */
function listing(open, { columns, rows, isCutOff }, redraw) {
  const { kind } = open.data;
  const wanted = open.values.get('filter') ?? '';
  const shown = columns
    .map((column, at) => ({ ...column, at }))
    .filter(({ name, priority }) => name !== 'Name' && (!priority || open.values.has('wide')));
  const usage = kind.id === 'Pod' ? podUsage(namespaceOf(open)) : null;
  const lines = healthLines();
  const healthOf = (/** @type {Row} */ { metadata }) => lines.get(keyOf({ ...metadata, kind: kind.id }));
  const found = rows.filter((row) => !wanted || matches(wanted, ...searchTexts(row), healthOf(row)?.state));
  const hasHealth = !usage && rows.some(healthOf);
  const cellsOf = (/** @type {Row} */ row) => {
    const line = healthOf(row);
    return [
      objectLink({ ...row.metadata, kind: kind.id }),
      ...(hasHealth ? [line && state(tone(line), line.state)] : []),
      ...shown.map(({ name, at }) => (usage && name === 'Status' ? podStatus(row, at) : plain(row.cells[at]))),
      ...(usage ? usageCells(usage.get(usageKey(row.metadata))) : []),
    ];
  };
  const names = [...(hasHealth ? ['Health'] : []), ...shown.map(({ name }) => name)];
  return [
    h(
      'p',
      { class: 'quiet', role: 'status' },
      `${count(found.length, 'object')} · ${kind.apiVersion}`,
      isCutOff && ` · Only the first ${grouped(ROWS_MAX)} are listed and searched.`,
    ),
    h(
      'div',
      { class: 'scrolls' },
      sortableTable(open, redraw, {
        caption: plural(kind),
        hidden: true,
        columns: ['Name', ...names.map((name) => [name, 'labelled']), ...(usage ? USAGE_COLUMNS : [])],
        empty: `No ${wanted ? 'matching ' : ''}${plural(kind)}.`,
        rows: found,
        rowOf: (/** @type {Row} */ row) => ({ key: usageKey(row.metadata), cells: cellsOf(row) }),
      }),
    ),
  ];
}

/** @param {Row} row */
const searchTexts = ({ metadata: { namespace = '', name, labels = {} }, cells }) => [
  `${namespace}/${name}`,
  ...cells,
  ...Object.entries(labels).map((pair) => pair.join('=')),
];

/** @param {string} text */
function plain(text = '') {
  if (['', '<none>', '<unset>'].includes(text)) return '–';
  return text.length > LONG_CELL ? h('span', { class: 'clip', title: text }, text) : text;
}

/**
 * @param {Row} row
 * @param {number} at The column Status, which follows the column Ready.
 */
function podStatus({ cells }, at) {
  const word = cells[at];
  const settled = word === 'Completed' || (word === 'Running' && /^(\d+)\/\1$/.test(cells[at - 1]));
  return state(/^Init:\d/.test(word) ? 'busy' : tone({ settled, faulty: false, state: word }), word);
}
