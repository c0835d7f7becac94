// Numbered lines of code, as manifests, files and diffs show them.

import { h } from '../draw.js';

/** @typedef {{ numbers: (number | '')[], content: unknown, look?: string, aside?: unknown }} Line */

/** The browser lays out only the chunks near the screen: a CustomResourceDefinition has thousands of lines. */
const CHUNK_LINES = 100;

/**
 * @param {string} label
 * @param {Line[]} lines
 * @param {unknown} [heading]
 */
export function listing(label, lines, heading) {
  const row = (/** @type {Line} */ { numbers, content, look = '', aside }) =>
    h(
      'div',
      { class: `listing-line ${look}` },
      numbers.map((number) => h('span', { class: 'listing-number', 'data-number': number })),
      h('code', content),
      aside,
    );
  const chunks = Array.from({ length: Math.ceil(lines.length / CHUNK_LINES) }, (_, at) =>
    h('div', lines.slice(at * CHUNK_LINES, (at + 1) * CHUNK_LINES).map(row)),
  );
  return h(
    'div',
    { class: 'listing', role: 'group', 'aria-label': label, key: label },
    heading ? h('div', { class: 'listing-head' }, heading) : null,
    h('div', { class: 'listing-lines' }, chunks),
  );
}
