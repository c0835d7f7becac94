// Current CPU and memory usage, from the API metrics.k8s.io.

import { get } from '../server.js';
import { bytes } from '../text.js';
import { findKind, objectPath } from './api.js';
import { cached, listed } from './cache.js';

/** @import { Fields, Metadata } from './api.js' */

/** @typedef {{ cpu: number, memory: number }} Usage Cores and bytes. */

/** @type {Record<string, number>} */
const EXPONENTS = { n: -3, u: -2, m: -1, k: 1, K: 1, M: 2, G: 3, T: 4, P: 5, E: 6 };
const BY_AGE = { followsChanges: false };
export const METADATA = 'application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io';

export const USAGE_COLUMNS = [
  ['CPU usage', 'number'],
  ['Memory usage', 'number'],
];

/** @param {string | number} quantity `250m`, `16Mi` or `1e3` */
export function parseQuantity(quantity = 0) {
  const [, digits, prefix, binary] = /^(.*?)([numkKMGTPE]?)(i?)$/.exec(String(quantity)) ?? [];
  return Number(digits) * (binary ? 1024 : 1000) ** (EXPONENTS[prefix] ?? 0);
}

/**
 * @param {({ cpu?: string | number, memory?: string | number } | undefined)[]} amounts
 * @returns {Usage}
 */
export const total = (amounts) => ({
  cpu: amounts.reduce((sum, each) => sum + parseQuantity(each?.cpu), 0),
  memory: amounts.reduce((sum, each) => sum + parseQuantity(each?.memory), 0),
});

/** @param {number} cores */
export const millicores = (cores) => (cores > 0 && cores < 0.001 ? '<1m' : `${Math.round(cores * 1000)}m`);

/** @param {Usage} [usage] */
export const usageCells = (usage) => (usage ? [millicores(usage.cpu), bytes(usage.memory)] : ['–', '–']);

/** @param {{ namespace?: string, name: string }} object */
export const usageKey = ({ namespace, name }) => `${namespace}/${name}`;

/** By node name. */
export function nodeUsage() {
  const metrics = listed('NodeMetrics', '', '', BY_AGE) ?? [];
  return new Map(metrics.map(({ metadata, usage }) => [metadata.name, total([usage])]));
}

/**
 * By `usageKey`.
 * @param {string} [namespace]
 */
export function podUsage(namespace) {
  const metrics = listed('PodMetrics', namespace, '', BY_AGE) ?? [];
  const sum = (/** @type {Fields[]} */ containers) => total(containers.map(({ usage }) => usage));
  return new Map(metrics.map(({ metadata, containers }) => [usageKey(metadata), sum(containers)]));
}

/**
 * The sum over the pods that each workload owns, by kind and `usageKey`: `Deployment shop/web`.
 * @param {string} [namespace]
 */
export function workloadUsage(namespace) {
  const pods = podUsage(namespace);
  const owners = pods.size ? cached(`owners ${namespace}`, () => loadOwners(namespace), BY_AGE).value : undefined;
  /** @type {Map<string, Usage>} */
  const sums = new Map();
  for (const [pod, usage] of pods) {
    const owner = owners?.get(`Pod ${pod}`);
    for (const key of [`Pod ${pod}`, owner, owner && owners?.get(owner)]) {
      if (key) sums.set(key, total([sums.get(key), usage]));
    }
  }
  return sums;
}

/** @param {string} [namespace] */
async function loadOwners(namespace) {
  /** @type {Map<string, string>} */
  const owners = new Map();
  for (const kind of ['Pod', 'ReplicaSet', 'Job']) {
    /** @type {{ items: { metadata: Metadata }[] }} */
    const { items } = await get(objectPath(await findKind(kind), namespace), { headers: { accept: METADATA } });
    for (const { metadata } of items) {
      const [owner] = metadata.ownerReferences ?? [];
      if (owner) owners.set(`${kind} ${usageKey(metadata)}`, `${owner.kind} ${metadata.namespace}/${owner.name}`);
    }
  }
  return owners;
}
