// The pods of a workload, and the state of a pod.

import { tone } from '../parts.js';
import { list } from './cache.js';

/** @import { Fields, KubeObject } from './api.js' */

/**
 * The spec of a pod, or of a workload's pod template.
 * @param {KubeObject} object
 * @returns {Fields | undefined}
 */
export function podSpec({ kind, spec }) {
  const found = kind === 'Pod' ? spec : (spec?.jobTemplate?.spec ?? spec)?.template?.spec;
  return Array.isArray(found?.containers) ? found : undefined;
}

/**
 * @param {KubeObject} object
 * @returns {Fields[]} Init containers come last.
 */
export const containersOf = (object) => [podSpec(object)?.containers ?? [], podSpec(object)?.initContainers ?? []].flat();

/**
 * @param {KubeObject} pod
 * @returns {Fields[]}
 */
export const statusesOf = ({ status }) => [status?.initContainerStatuses ?? [], status?.containerStatuses ?? []].flat();

/**
 * A label selector, or a map of labels, in the syntax of `kubectl -l`.
 * @param {Fields} selector
 */
export function selectorText(selector = {}) {
  const { matchExpressions = [], matchLabels, ...labels } = selector;
  const expression = (/** @type {Fields} */ { key, operator, values }) =>
    values?.length ? `${key} ${operator.toLowerCase()} (${values})` : `${operator === 'Exists' ? '' : '!'}${key}`;
  const pairs = Object.entries(matchLabels ?? labels).map((pair) => pair.join('='));
  return [...pairs, ...matchExpressions.map(expression)].join(',');
}

/**
 * @param {KubeObject} object A pod or a workload.
 * @returns {Promise<KubeObject[]>}
 */
export async function podsOf(object) {
  const { kind, metadata, spec } = object;
  if (kind === 'Pod') return [object];
  if (kind === 'CronJob') {
    const [jobs, pods] = await Promise.all([list('Job', metadata.namespace), list('Pod', metadata.namespace, 'job-name')]);
    return ownedBy(ownedBy([object], jobs), pods);
  }
  const selector = selectorText(spec?.selector);
  return selector ? list('Pod', metadata.namespace, selector) : [];
}

/**
 * @param {KubeObject[]} owners
 * @param {KubeObject[]} objects
 */
function ownedBy(owners, objects) {
  const uids = new Set(owners.map(({ metadata }) => metadata.uid));
  return objects.filter(({ metadata }) => metadata.ownerReferences?.some(({ uid }) => uids.has(uid)));
}

/**
 * @param {Fields} status
 * @returns {{ word: string, tone: string }}
 */
export function containerState({ state = {}, ready }) {
  const word = state.running ? 'Running' : ((state.waiting ?? state.terminated)?.reason ?? 'Unknown');
  return { word, tone: tone({ settled: ready || state.terminated?.exitCode === 0, faulty: false, state: word }) };
}

/**
 * The state of a pod's worst container.
 * @param {KubeObject} pod
 */
export function podState(pod) {
  if (pod.metadata.deletionTimestamp) return { word: 'Terminating', tone: 'busy' };
  const { phase = 'Pending', reason, conditions = [] } = pod.status ?? {};
  const isStuck = conditions.some((/** @type {Fields} */ each) => each.reason === 'Unschedulable');
  if (reason || isStuck) return { word: reason ?? 'Unschedulable', tone: 'bad' };
  const states = statusesOf(pod).map(containerState);
  const worst = states.find((each) => each.tone === 'bad') ?? states.find((each) => each.tone === 'busy');
  const settled = ['Running', 'Succeeded'].includes(phase);
  return worst ?? { word: phase, tone: tone({ settled, faulty: false, state: phase }) };
}
