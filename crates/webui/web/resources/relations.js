// Which objects own, route to and use each other.

import { keyOf } from './health.js';
import { containersOf, podSpec } from './pods.js';

/** @import { Fields, KubeObject } from './api.js' */
/** @import { Reference } from './health.js' */

/**
 * @typedef {Reference & { key: string, object?: KubeObject }} Vertex Without `object`, it is only referred to.
 * @typedef {{ from: Vertex, to: Vertex, isOwner: boolean, isOptional?: boolean }} Edge
 */

/**
 * The objects that an object names.
 * @param {KubeObject} object
 * @returns {(Reference & { isOptional?: boolean })[]} Some have no name.
 */
function references(object) {
  const { apiVersion, kind, metadata, spec } = object;
  /** @type {(kind: string, name: string, namespace?: string) => Reference} */
  const to = (kind, name, namespace = metadata.namespace) => ({ kind, name, namespace });
  /** @type {(list: Fields[] | undefined, read: (item: Fields) => any) => any[]} */
  const each = (list, read) => (list ?? []).flatMap(read);
  // Custom resources can have any schema.
  if (apiVersion.includes('.') && !apiVersion.includes('networking.k8s.io/')) return [];
  switch (kind) {
    case 'Ingress':
      return [
        to('Service', spec.defaultBackend?.service?.name),
        ...each(spec.rules, ({ http }) => each(http?.paths, ({ backend }) => to('Service', backend.service?.name))),
        ...each(spec.tls, ({ secretName }) => to('Secret', secretName)),
      ];
    case 'HTTPRoute':
      return each(spec.rules, (rule) => each(rule.backendRefs, (one) => to(one.kind ?? 'Service', one.name, one.namespace)));
    case 'HorizontalPodAutoscaler':
      return [to(spec.scaleTargetRef.kind, spec.scaleTargetRef.name)];
    case 'PersistentVolumeClaim':
      return [to('PersistentVolume', spec.volumeName, '')];
  }
  const sources = [
    ...each(podSpec(object)?.volumes, (volume) =>
      // Every pod has the volume with its token.
      volume.name.startsWith('kube-api-access') ? [] : (volume.projected?.sources ?? volume),
    ),
    ...each(containersOf(object), ({ env, envFrom = [] }) => [...envFrom, ...each(env, (one) => one.valueFrom ?? [])]),
  ];
  /** @type {(kind: string, source?: Fields) => object} */
  const uses = (kind, source) => ({ ...to(kind, source?.secretName ?? source?.name), isOptional: source?.optional });
  return each(sources, (one) => [
    uses('ConfigMap', one.configMap ?? one.configMapRef ?? one.configMapKeyRef),
    uses('Secret', one.secret ?? one.secretRef ?? one.secretKeyRef),
    to('PersistentVolumeClaim', one.persistentVolumeClaim?.claimName),
  ]);
}

/**
 * @param {KubeObject} object
 * @param {KubeObject[]} pods
 */
function selectedPods({ apiVersion, kind, spec }, pods) {
  const labels = apiVersion === 'v1' && kind === 'Service' ? Object.entries(spec.selector ?? {}) : [];
  if (!labels.length) return [];
  return pods.filter(({ metadata }) => labels.every(([name, value]) => metadata.labels?.[name] === value));
}

/** @param {KubeObject} object */
const referenceTo = ({ kind, metadata: { namespace, name } }) => ({ kind, namespace, name });

/**
 * An object, what it leads to, and what leads to it or to its pods.
 * @param {KubeObject} center
 * @param {KubeObject[]} others The objects of its namespace.
 * @returns {{ vertices: Vertex[], edges: Edge[] }} The first vertex is the center.
 */
export function neighborhood(center, others) {
  /** @type {Map<string, Vertex>} */
  const known = new Map();
  const vertex = (/** @type {Reference} */ reference) => {
    const found = known.get(keyOf(reference)) ?? { ...reference, key: keyOf(reference) };
    known.set(found.key, found);
    return found;
  };
  const isOldRevision = (/** @type {KubeObject} */ { kind, spec, status }) =>
    kind === 'ReplicaSet' && !spec.replicas && !status?.replicas;
  const objects = [...others.filter((each) => !isOldRevision(each)), center];
  const pods = objects.filter(({ kind }) => kind === 'Pod');
  const owners = new Set(objects.flatMap(({ metadata }) => metadata.ownerReferences ?? []).map(({ uid }) => uid));
  const edges = objects.flatMap((object) => {
    const own = Object.assign(vertex(referenceTo(object)), { object });
    const { uid = '', namespace, ownerReferences = [] } = object.metadata;
    // What a template refers to is drawn at its pods, if it has any.
    const named = owners.has(uid) && object.kind !== 'Pod' && podSpec(object) ? [] : references(object);
    /** @type {typeof named} */
    const used = [...named.filter(({ name }) => name), ...selectedPods(object, pods).map(referenceTo)];
    return [
      ...ownerReferences.map(({ kind, name }) => ({ from: vertex({ kind, namespace, name }), to: own, isOwner: true })),
      ...used.map((each) => ({ from: own, to: vertex(each), isOwner: false, isOptional: each.isOptional })),
    ];
  });
  const start = vertex(referenceTo(center));
  const below = reachable([start], edges, 'from', 'to');
  const above = reachable([start, ...below.filter(({ kind }) => kind === 'Pod')], edges, 'to', 'from');
  return { vertices: [...new Set([...below, ...above])], edges };
}

/**
 * @param {Vertex[]} starts
 * @param {Edge[]} edges
 * @param {'from' | 'to'} near
 * @param {'from' | 'to'} far
 */
function reachable(starts, edges, near, far) {
  const found = new Set(starts);
  for (let size = 0; size < found.size; ) {
    size = found.size;
    for (const edge of edges) if (found.has(edge[near])) found.add(edge[far]);
  }
  return [...found];
}
