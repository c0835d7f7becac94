// The parts that an object's details are made of.

import { h } from '../draw.js';
import { hrefs, section, table } from '../parts.js';

/** @param {unknown} value */
const isPresent = (value) => [value].flat().some((each) => each === 0 || Boolean(each));

/**
 * Values with their names. Those that are absent are left out.
 * @param {Record<string, unknown>} values
 */
export const properties = (values) =>
  h(
    'dl',
    { class: 'properties' },
    Object.entries(values)
      .filter(([, value]) => isPresent(value))
      .map(([name, value]) => h('div', { key: name }, h('dt', name), h('dd', [value]))),
  );

/** @param {string[]} texts */
export const chips = (texts = []) => texts.map((text) => [h('code', { class: 'chip' }, text), ' ']);

/** @param {Record<string, string>} map */
export const pairs = (map = {}) => chips(Object.entries(map).map((pair) => pair.join('=')));

/**
 * @param {string} kind
 * @param {string | undefined} namespace
 * @param {string | undefined} name
 */
export const link = (kind, namespace, name) =>
  name ? h('a', { href: kind === 'Node' ? hrefs.node(name) : hrefs.object({ kind, namespace, name }) }, name) : null;

/**
 * A section with a table. Without rows it says `empty`, or else is left out.
 * @param {string} caption
 * @param {(string | string[])[]} columns
 * @param {unknown[][] | undefined} cells
 * @param {string} [empty]
 */
export function tableSection(caption, columns, cells, empty) {
  if (!cells || (!cells.length && !empty)) return null;
  const rows = cells.map((row, key) => ({ key, cells: row }));
  const labelled = columns.map((column) => (Array.isArray(column) ? column : [column, 'labelled']));
  return section(caption, table({ caption, hidden: true, columns: labelled, rows, empty }));
}
