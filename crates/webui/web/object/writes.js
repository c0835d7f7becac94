// Writes to an object, and the preview of the commit that each one becomes.

import { h } from '../draw.js';
import { plan } from '../plan.js';
import { commitsPath } from '../scope.js';
import { get, post, query } from '../server.js';
import { originOf } from './data.js';
import { HIDDEN, isSecret, onRequest } from './secrets.js';

/** @import { Fields } from '../resources/api.js' */
/** @import { Data } from './data.js' */

/**
 * @typedef {(isPreview: boolean) => Promise<Fields>} Write
 * @typedef {{ source: string, author: string, subject: string, file: string, patch?: string, plan?: Fields }} Commit
 */

const PREVIEW = { dryRun: 'All', preview: true };

/** @type {(data: Data, patch: Fields, isPreview: boolean) => Promise<Fields>} */
export function sendPatch({ path }, patch, isPreview) {
  const values = { fieldManager: 'mainstay-ui', fieldValidation: 'Strict', ...(isPreview && PREVIEW) };
  return post(`${path}${query(values)}`, patch, { method: 'PATCH', type: 'application/merge-patch+json' });
}

/** @type {(data: Data, isPreview: boolean) => Promise<Fields>} */
export function sendDelete({ path, live }, isPreview) {
  const options = {
    apiVersion: 'v1',
    kind: 'DeleteOptions',
    propagationPolicy: 'Background',
    preconditions: { uid: live?.metadata.uid },
    // Kubernetes ignores the options in the query of a request that has a body.
    dryRun: isPreview ? ['All'] : undefined,
  };
  return post(`${path}${query(isPreview ? PREVIEW : {})}`, options, { method: 'DELETE' });
}

/**
 * Previews a write, and returns the question that confirms it.
 * @param {Data} data
 * @param {Write} write
 */
export async function confirmation(data, write) {
  const { commit, kind } = await write(true);
  // An older server ignores `preview`, and returns the object.
  if (kind) throw new Error('The server is too old to preview this change: upgrade it.');
  return {
    isCommit: Boolean(commit),
    hasDiff: Boolean(commit?.patch),
    details: commit ? await describe(data, commit) : h('p', 'Nothing is committed: only the cluster changes.'),
    async run() {
      const result = await write(false);
      return { result, source: commit?.source, commit: commit && (await commitId(data, result, commit)) };
    },
  };
}

/**
 * The commit that a write became. The response to a deletion does not name it.
 * @param {Data} data
 * @param {Fields} result
 * @param {Commit} commit
 */
async function commitId({ live }, result, { source, subject }) {
  const id = originOf(result).commit;
  if (id && id !== originOf(live).commit) return id;
  const newest = (await get(commitsPath(source)).catch(() => null))?.[0];
  return newest?.subject === subject ? newest.commit : undefined;
}

/**
 * @param {Data} data
 * @param {Commit} commit
 */
async function describe(data, { source, author, subject, file, patch, plan: report }) {
  const manifest = originOf(data.live).place?.replace(/:\d+$/, '').replace(`${source}:`, '');
  const diffs = patch ? (await import('./diff.js')).fileDiffs(patch, manifest) : null;
  return [
    h(
      'section',
      { class: 'card idle', key: 'commit', 'aria-label': 'New commit' },
      h('strong', { class: 'message' }, subject),
      h(
        'p',
        { class: 'quiet message' },
        `A new commit by ${author} to `,
        h('code', file),
        ` in source ${source}.`,
      ),
    ),
    diffs && isSecret(data) ? onRequest('Show the file diff, with secret values', diffs) : diffs,
    report &&
      h(
        'section',
        { 'aria-label': 'Plan' },
        h('h3', 'Plan'),
        plan(isSecret(data) ? withoutValues(report) : report),
      ),
  ];
}

/** @param {Fields} report */
function withoutValues(report) {
  const copy = structuredClone(report);
  for (const field of copy.changed.flatMap((/** @type {Fields} */ { fields = [] }) => fields)) {
    for (const side of ['old', 'new']) field[side] &&= HIDDEN;
  }
  return copy;
}
