// What matters about an object, as `kubectl describe` shows it.

import { h } from '../draw.js';
import { section, when } from '../parts.js';
import { loadStyles } from '../styles.js';
import { link, pairs, properties, tableSection } from './fields.js';
import { gateway, httpRoute, ingress, service } from './network.js';
import { claim, configMap, volume } from './storage.js';
import { autoscaler, cronJob, pod, workload } from './workloads.js';

/** @import { KubeObject } from './api.js' */

/** @typedef {(object: KubeObject) => { facts: Record<string, unknown>, sections?: unknown[] }} Describe */

await loadStyles('resources/resources.css');

/** Most fields of a spec that are shown for other kinds. */
const FIELDS_MAX = 12;

/** @type {Record<string, Describe>} */
const KINDS = {
  'v1 ConfigMap': configMap,
  'v1 PersistentVolume': volume,
  'v1 PersistentVolumeClaim': claim,
  'v1 Pod': pod,
  'v1 ReplicationController': workload,
  'v1 Secret': ({ type }) => ({ facts: { Type: type } }),
  'v1 Service': service,
  'apps/v1 DaemonSet': workload,
  'apps/v1 Deployment': workload,
  'apps/v1 ReplicaSet': workload,
  'apps/v1 StatefulSet': workload,
  'autoscaling/v2 HorizontalPodAutoscaler': autoscaler,
  'batch/v1 CronJob': cronJob,
  'batch/v1 Job': workload,
  'gateway.networking.k8s.io/v1 Gateway': gateway,
  'gateway.networking.k8s.io/v1 HTTPRoute': httpRoute,
  'networking.k8s.io/v1 Ingress': ingress,
};

/** @type {Describe} */
function other({ spec }) {
  const scalars = Object.entries(spec instanceof Object ? spec : {}).filter(([, value]) => typeof value !== 'object');
  const facts = scalars.slice(0, FIELDS_MAX).map(([name, value]) => [name, h('span', { class: 'clip' }, `${value}`)]);
  return { facts: Object.fromEntries(facts) };
}

/**
 * The sections about a live object. They load what else they need, and never show a Secret's data.
 * @param {KubeObject} object
 */
export function details(object) {
  const { namespace, creationTimestamp, ownerReferences = [], labels } = object.metadata;
  const { facts, sections } = (KINDS[`${object.apiVersion} ${object.kind}`] ?? other)(object);
  const common = {
    'Controlled by': ownerReferences.map(({ kind, name }) => h('div', `${kind} `, link(kind, namespace, name))),
    Created: when(creationTimestamp),
    Labels: pairs(labels),
  };
  return [
    section('Details', h('div', { class: 'panel' }, properties({ ...facts, ...common }))),
    sections,
    conditions(object.status?.conditions),
  ];
}

/** @param {unknown} list In a custom resource, this can be any JSON. */
function conditions(list) {
  if (!Array.isArray(list)) return null;
  const text = (/** @type {unknown} */ value) => (typeof value === 'object' ? null : value?.toString());
  const rows = list
    .filter(Boolean)
    .map((each) => [...[each.type, each.status, each.reason, each.message].map(text), when(text(each.lastTransitionTime))]);
  return tableSection('Conditions', ['Type', 'Status', 'Reason', ['Message', 'long'], ['Changed', 'number']], rows);
}
