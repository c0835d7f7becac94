// Controls whose values are part of a view's address.

import { cluster } from '../cluster.js';
import { h } from '../draw.js';
import { firstOf, table } from '../parts.js';
import { keepValue } from '../routes.js';
import { scope } from '../scope.js';
import { listed } from './cache.js';
import { parseQuantity } from './usage.js';

/** @typedef {{ values: URLSearchParams, name: string, label: string, changed: () => void }} Control */

/**
 * A choice between all things and one of them.
 * @param {Control} control
 * @param {string[]} options
 */
export function selectFilter({ values, name, label, changed }, options) {
  const chosen = values.get(name) ?? '';
  const onchange = (/** @type {{ target: HTMLSelectElement }} */ { target }) => {
    keepValue(values, name, target.value);
    changed();
  };
  const items = [...new Set(['', chosen, ...options])]
    .sort()
    .map((value) => h('option', { key: value, value, selected: value === chosen }, value || 'All'));
  return h('label', { class: 'choice', key: name }, label, h('select', { onchange }, items));
}

/** @param {Control} control */
export function checkbox({ values, name, label, changed }) {
  const onchange = (/** @type {{ target: HTMLInputElement }} */ { target }) => {
    keepValue(values, name, target.checked ? 'yes' : '');
    changed();
  };
  const input = h('input', { type: 'checkbox', checked: values.has(name), onchange });
  return h('label', { class: 'choice', key: name }, input, label);
}

/**
 * The namespace that a view shows; empty for all.
 * @param {{ values: URLSearchParams }} open
 */
export const namespaceOf = ({ values }) => scope.namespace || (values.get('namespace') ?? '');

/**
 * A restricted user chooses the namespace in the page's header instead.
 * @param {{ values: URLSearchParams }} open
 * @param {() => void} changed
 */
export function namespaceFilter({ values }, changed) {
  if (scope.isRestricted) return null;
  const overview = /** @type {{ workloads: { namespace?: string }[] } | null} */ (cluster.overview);
  const names =
    listed('Namespace', '', '', { followsChanges: false })?.map(({ metadata }) => metadata.name) ??
    (overview?.workloads ?? []).map(({ namespace = '' }) => namespace);
  return selectFilter({ values, name: 'namespace', label: 'Namespace', changed }, names);
}

/**
 * @typedef {{ caption: string, hidden: boolean, empty: string, columns: (string | string[])[] }} Layout
 * @typedef {Layout & { rows: any[], rowOf?: (item: any) => any }} List
 */

/** @type {Record<string, number>} */
const SECONDS = { s: 1, m: 60, h: 3_600, d: 86_400, y: 31_536_000 };

/** @type {(cell: any) => string} */
function textOf(cell) {
  if (Array.isArray(cell)) return cell.map(textOf).join('');
  // Times are shown as ages, so the latest is the smallest.
  if (cell?.tag === 'time') return `${-Date.parse(cell.attributes.datetime)}`;
  return cell?.tag ? textOf(cell.children) : `${cell === 0 ? 0 : cell || ''}`;
}

/**
 * The values of a column of ages (`2m5s`) or of quantities (`<1m`, `3.2 GiB of 8 GiB`).
 * @param {string[]} texts
 */
function numbersOf(texts) {
  const seconds = (/** @type {string} */ text) =>
    [...text.matchAll(/(\d+)(\D)/g)].reduce((sum, [, digits, unit]) => sum + Number(digits) * SECONDS[unit], 0);
  if (texts.every((text) => /^(\d+[smhdy])*$/.test(text))) return texts.map(seconds);
  const numbers = texts.map((text) => parseQuantity(text.replace(/ of .*/, '').replace(/ |B$/g, '').replace('<', '0.')));
  return numbers.some(Number.isNaN) ? null : numbers;
}

/**
 * Empty cells come last in both directions.
 * @type {(rows: any[], cellOf: (row: any) => unknown, sign: number) => any[]}
 */
function sorted(rows, cellOf, sign) {
  const texts = rows.map((row) => textOf(cellOf(row)).replace(/^–$/, ''));
  const numbers = numbersOf(texts);
  const { compare } = new Intl.Collator('en', { numeric: true });
  /** @type {(a: number, b: number) => number} */
  const order = (a, b) => (numbers ? numbers[a] - numbers[b] : compare(texts[a], texts[b]));
  return [...rows.keys()].sort((a, b) => Number(!texts[a]) - Number(!texts[b]) || sign * order(a, b)).map((at) => rows[at]);
}

/**
 * A view's list, as a `table` whose headings sort it. With `rowOf`, rows are described only when they are needed.
 * @param {{ values: URLSearchParams }} open
 * @param {() => void} changed
 * @param {List} list
 */
export function sortableTable(open, changed, { rows, rowOf = (row) => row, ...list }) {
  const sort = open.values.get('sort') ?? '';
  const directionOf = (/** @type {string} */ name) => (sort === name && 'ascending') || (sort === `-${name}` && 'descending');
  const at = list.columns.findIndex((column) => directionOf([column].flat()[0]));
  const all = at < 0 ? rows : sorted(rows, (row) => rowOf(row).cells[at], sort.startsWith('-') ? -1 : 1);
  return table({ ...list, rows: firstOf(open, all).map(rowOf) }, (name, attributes) => {
    const direction = directionOf(name);
    const onclick = () => {
      keepValue(open.values, 'sort', direction ? direction === 'ascending' && `-${name}` : name);
      changed();
    };
    return h('th', { ...attributes, 'aria-sort': direction }, h('button', { type: 'button', class: 'sort', onclick }, name));
  });
}
