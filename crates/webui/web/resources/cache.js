// Data that a view asks for while it draws. The page is drawn again when the data arrives.

import { mayDo } from '../access.js';
import { cluster } from '../cluster.js';
import { Refusal, get, query } from '../server.js';
import { findKind, objectPath } from './api.js';

/** @import { KubeObject } from './api.js' */

/**
 * @template T
 * @typedef {{ value?: T, error?: Error }} Result Empty until the first response.
 */

/** @typedef {{ result: Result<any>, loadedAt: number, revision?: number, isBusy: boolean }} Entry */

const FRESH_MS = 5_000;
const KEPT_MS = 60_000;
/** After a request, the next one waits this many times as long as it took: large lists refresh less often. */
const PAUSE_FACTOR = 4;

/** @type {Map<string, Entry>} */
const entries = new Map();

const redraw = () => dispatchEvent(new Event('redraw'));
const revision = () => /** @type {{ status: { revision: number } } | null} */ (cluster.overview)?.status.revision;

/**
 * The latest result of `load`, which runs again if that is old or the cluster has changed.
 * @template T
 * @param {string} key
 * @param {() => Promise<T>} load
 * @returns {Result<T>}
 */
export function cached(key, load, { followsChanges = true } = {}) {
  const entry = entries.get(key) ?? { result: {}, loadedAt: 0, isBusy: false };
  entries.set(key, entry);
  const isStale = Date.now() - entry.loadedAt > FRESH_MS || (followsChanges && entry.revision !== revision());
  if (isStale && !entry.isBusy && !cluster.lostAt) refresh(entry, load);
  return entry.result;
}

/**
 * @param {Entry} entry
 * @param {() => Promise<unknown>} load
 */
async function refresh(entry, load) {
  const began = Date.now();
  Object.assign(entry, { isBusy: true, revision: revision() });
  entry.result = await load().then(
    (value) => ({ value }),
    (error) => (error instanceof Refusal && error.status < 500 ? { error } : { ...entry.result, error }),
  );
  entry.loadedAt = Date.now();
  for (const [key, { isBusy, loadedAt }] of entries) if (!isBusy && began - loadedAt > KEPT_MS) entries.delete(key);
  redraw();
  const resume = () => {
    entry.isBusy = false;
    if (entry.revision !== revision()) redraw();
  };
  setTimeout(resume, Math.min(FRESH_MS, PAUSE_FACTOR * (entry.loadedAt - began)));
}

/**
 * @param {string} kindName
 * @param {string} [namespace]
 * @param {string} [labelSelector]
 * @returns {Promise<KubeObject[]>}
 */
export async function list(kindName, namespace, labelSelector) {
  const kind = await findKind(kindName);
  const { items } = await get(objectPath(kind, namespace) + query({ labelSelector }));
  return items.map((/** @type {KubeObject} */ item) => ({ ...item, kind: kind.kind, apiVersion: kind.apiVersion }));
}

/**
 * The objects of a kind; undefined while they load, and if the user may not list them.
 * @param {string} kindName
 * @param {string} [namespace]
 * @param {string} [labelSelector]
 */
export function listed(kindName, namespace, labelSelector, { followsChanges = true } = {}) {
  const kind = cached(`kind ${kindName}`, () => findKind(kindName), { followsChanges: false }).value;
  if (!kind || !mayDo({ verb: 'list', group: kind.group, resource: kind.resource, namespace })) return undefined;
  const key = ['list', kindName, namespace, labelSelector].join(' ');
  return cached(key, () => list(kindName, namespace, labelSelector), { followsChanges }).value;
}
