// Unified diffs: of two texts, and of the files of a commit.

import { h } from '../draw.js';
import { parsePatch, structuredPatch } from '../vendor/diff.js';
import { listing } from './listing.js';
import { onRequest } from './secrets.js';

/** @import { Line } from './listing.js' */
/** @typedef {Line & { content: string }} DiffLine */

const DIFF_MS_MAX = 2000;

/** @type {Record<string, string>} */
const LOOKS = { '+': 'good', '-': 'bad' };

/**
 * @param {{ oldStart: number, newStart: number, lines: string[] }} hunk
 * @returns {DiffLine[]}
 */
const linesOf = ({ oldStart, newStart, lines }) =>
  lines
    .filter((line) => !line.startsWith('\\'))
    .map((line) => ({
      numbers: [line[0] === '+' ? '' : oldStart++, line[0] === '-' ? '' : newStart++],
      content: `${line[0] ?? ' '} ${line.slice(1)}`,
      look: LOOKS[line[0]],
    }));

/** @type {Line} */
const GAP = { numbers: ['', ''], content: '⋯', look: 'idle' };

const joined = (/** @type {Line[][]} */ hunks) => hunks.flatMap((lines, at) => (at ? [GAP, ...lines] : lines));

/**
 * @param {string} before
 * @param {string} after
 * @param {unknown} heading
 */
export function textDiff(before, after, heading) {
  const patch = structuredPatch('', '', before, after, '', '', { context: 5, timeout: DIFF_MS_MAX });
  if (!patch) return h('p', { class: 'empty' }, 'The diff is too large to show.');
  return listing('Diff', joined(patch.hunks.map(linesOf)), heading);
}

/**
 * Drops the context that may belong to another object, which may be a Secret.
 * @param {DiffLine[]} lines
 * @param {boolean} isManifest False for a kustomization or Helm values, where objects have no separator.
 */
function ownLines(lines, isManifest) {
  const isSeparator = (/** @type {DiffLine} */ { content }) => content.startsWith('---', 2);
  const changed = lines.filter(({ look }) => look);
  if (!isManifest || changed.some(isSeparator)) return changed;
  const [first, last] = [lines.findIndex(({ look }) => look), lines.findLastIndex(({ look }) => look)];
  const from = lines.findLastIndex((line, at) => at < first && isSeparator(line));
  const to = lines.findIndex((line, at) => at > last && isSeparator(line));
  return lines.slice(from + 1, to < 0 ? undefined : to);
}

/**
 * @param {string} patch The output of `git diff`.
 * @param {string} [manifest] The file that defines the object.
 */
export const fileDiffs = (patch, manifest) =>
  parsePatch(patch).map(({ oldFileName, newFileName, hunks }) => {
    const isDeleted = newFileName === '/dev/null';
    const file = ((isDeleted ? oldFileName : newFileName) ?? '').replace(/^[ab]\//, '');
    const isManifest = file === manifest && !/kustomization(\.ya?ml)?$/i.test(file);
    const all = hunks.map(linesOf);
    const own = all.map((lines) => ownLines(lines, isManifest));
    const hasMore = !isManifest && own.flat().length < all.flat().length;
    return [
      listing(`Diff of ${file}`, joined(own), [h('code', file), isDeleted && 'deleted']),
      hasMore && onRequest(`Show the context in ${file}`, listing(`Context in ${file}`, joined(all))),
    ];
  });
