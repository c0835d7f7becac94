// Draws the resource graph around one object.

import { mayDo } from '../access.js';
import { h } from '../draw.js';
import { hrefs, mark, tone } from '../parts.js';
import { Refusal, get } from '../server.js';
import { loadStyles } from '../styles.js';
import { count } from '../text.js';
import { graphlib, layout } from '../vendor/dagre.js';
import { cached, list } from './cache.js';
import { healthLines } from './health.js';
import { podState } from './pods.js';
import { neighborhood } from './relations.js';
import { METADATA } from './usage.js';

/** @import { KubeObject } from './api.js' */
/** @import { HealthLine } from './health.js' */
/** @import { Edge, Vertex } from './relations.js' */

/**
 * @typedef {Vertex & { word: string, tone: string }} Box
 * @typedef {{ x: number, y: number }} Point
 */

await loadStyles('resources/resources.css');

/** The kinds that are searched for relations. */
const KINDS = [
  ...['Pod', 'ReplicaSet', 'Deployment', 'StatefulSet', 'DaemonSet', 'Job', 'CronJob', 'HorizontalPodAutoscaler'],
  ...['Service', 'Ingress', 'HTTPRoute', 'PersistentVolumeClaim'],
];
/** Most objects of one kind that are drawn. */
const PER_KIND_MAX = 12;
const [WIDTH, HEIGHT] = [216, 72];
const TONES = ['bad', 'busy', 'held', 'good', 'idle'];

/**
 * The objects of the kinds that the user may list.
 * @param {string} [namespace]
 */
async function load(namespace) {
  const skip = (/** @type {Error} */ error) => (error instanceof Refusal && error.status < 500 ? null : Promise.reject(error));
  const lists = namespace ? await Promise.all(KINDS.map((kind) => list(kind, namespace).catch(skip))) : [];
  return { objects: lists.flatMap((each) => each ?? []), kinds: KINDS.filter((_, at) => lists[at]) };
}

/**
 * Fetches the related objects.
 * @param {KubeObject} object
 */
export function graph(object) {
  const namespace = object.metadata.namespace ?? object.spec?.claimRef?.namespace;
  const { value, error } = cached(`graph ${namespace}`, () => load(namespace));
  if (!value) return h('p', { class: error ? 'error' : 'empty' }, error?.message ?? 'Loading…');
  const { vertices, edges } = neighborhood(object, value.objects);
  const lines = healthLines();
  const [center, ...others] = vertices.map((each) => {
    const isMissing = !each.object && each.namespace === namespace && (value.kinds.includes(each.kind) || isAbsent(each));
    if (isMissing && edges.every(({ from, to, isOptional }) => from !== each && (to !== each || isOptional))) {
      return { ...each, word: 'Not found (optional)', tone: 'idle' };
    }
    return { ...each, ...(isMissing ? { word: 'Not found', tone: 'bad' } : stateOf(each, lines.get(each.key))) };
  });
  const shown = worstOfEachKind(others);
  const hidden = others.length - shown.length;
  return [
    h('div', { class: 'resource-graph', role: 'group', 'aria-label': 'Resource graph' }, picture([center, ...shown], edges)),
    h(
      'p',
      { class: 'quiet' },
      others.length ? 'Solid arrows show ownership; dashed arrows show references and selectors.' : 'No related objects.',
      hidden > 0 && ` Not shown: ${count(hidden, 'more object')}.`,
    ),
  ];
}

/**
 * Whether a ConfigMap or a Secret is known not to exist. Only metadata is loaded.
 * @param {Vertex} vertex
 */
function isAbsent({ kind, namespace, name }) {
  const resource = { ConfigMap: 'configmaps', Secret: 'secrets' }[kind];
  if (!resource || !mayDo({ verb: 'list', resource, namespace })) return false;
  const path = `api/v1/namespaces/${namespace}/${resource}`;
  const { value } = cached(`names ${path}`, () => get(path, { headers: { accept: METADATA } }));
  return value?.items.every((/** @type {KubeObject} */ { metadata }) => metadata.name !== name);
}

/** @param {Box[]} boxes */
function worstOfEachKind(boxes) {
  const counts = new Map();
  const sorted = boxes.toSorted((a, b) => TONES.indexOf(a.tone) - TONES.indexOf(b.tone));
  const kept = new Set(sorted.filter(({ kind }) => counts.set(kind, (counts.get(kind) ?? 0) + 1).get(kind) <= PER_KIND_MAX));
  // In their first order, boxes stay in place when their health changes.
  return boxes.filter((each) => kept.has(each));
}

/**
 * @param {Vertex} vertex
 * @param {HealthLine} [line]
 */
function stateOf({ kind, object }, line) {
  if (object && kind === 'Pod') return podState(object);
  if (line) return { word: line.state, tone: tone(line) };
  if (!object || !KINDS.includes(kind)) return { word: '', tone: 'idle' };
  const { spec, status } = object;
  if (kind === 'ReplicaSet') {
    const ready = status?.readyReplicas ?? 0;
    return { word: `${ready}/${spec.replicas} ready`, tone: ready < spec.replicas ? 'busy' : 'good' };
  }
  if (kind === 'Job') {
    if (status?.completionTime) return { word: 'Complete', tone: 'good' };
    return status?.failed && !status.active ? { word: 'Failed', tone: 'bad' } : { word: 'Running', tone: 'busy' };
  }
  return { word: `${status?.phase ?? spec?.type ?? spec?.schedule ?? ''}`, tone: status?.phase === 'Pending' ? 'busy' : 'good' };
}

/**
 * @param {Box[]} boxes The first one is the center.
 * @param {Edge[]} edges
 */
function picture(boxes, edges) {
  const model = new graphlib.Graph();
  model.setGraph({ rankdir: 'LR', nodesep: 14, ranksep: 56, marginx: 16, marginy: 16 });
  for (const { key } of boxes) model.setNode(key, { width: WIDTH, height: HEIGHT });
  for (const { from, to, isOwner } of edges) {
    if (model.hasNode(from.key) && model.hasNode(to.key)) model.setEdge(from.key, to.key, { isOwner });
  }
  layout(model);
  const place = (/** @type {string} */ key) => /** @type {Point} */ (model.node(key));
  const arrows = model.edges().map(({ v, w }) => {
    const { points = [], isOwner } = model.edge(v, w);
    // An edge that skips columns passes between their boxes, at every second point.
    const gaps = /** @type {Point[]} */ (points).slice(1, -1).filter((_, at) => at % 2);
    return arrow([place(v), ...gaps, place(w)], isOwner);
  });
  // The tab order is from left to right.
  const sorted = boxes.map((each) => ({ ...each, ...place(each.key) })).sort((a, b) => a.x - b.x || a.y - b.y);
  const { width, height } = model.graph();
  return h(
    'svg',
    { width, height, viewBox: `0 0 ${width} ${height}` },
    arrows,
    sorted.map((each) => box(each, each.key === boxes[0].key)),
  );
}

/**
 * @param {Point[]} stops One in the middle of each column.
 * @param {boolean} isOwner
 */
function arrow(stops, isOwner) {
  const curves = stops.slice(1).map((to, at) => {
    const from = stops[at];
    const middle = (from.x + to.x) / 2;
    return `${from.x + WIDTH / 2} ${from.y}C${middle} ${from.y} ${middle} ${to.y} ${to.x - WIDTH / 2 - 6} ${to.y}`;
  });
  const end = stops[stops.length - 1];
  return [
    h('path', { class: isOwner ? 'edge' : 'edge dashed', d: `M${curves.join('L')}` }),
    h('path', { class: 'arrowhead', d: `M${end.x - WIDTH / 2} ${end.y}l-7 -4v8z` }),
  ];
}

/**
 * @param {Box & Point} box
 * @param {boolean} isCenter
 */
const box = ({ key, kind, namespace, name, word, tone: look, x, y }, isCenter) =>
  h(
    'foreignObject',
    { key, x: x - WIDTH / 2, y: y - HEIGHT / 2, width: WIDTH, height: HEIGHT },
    h(
      'a',
      { class: look, href: hrefs.object({ kind, namespace, name }), title: name, 'aria-current': isCenter && 'true' },
      h('span', { class: 'kind' }, kind),
      h('strong', name),
      word && h('span', { class: 'state' }, mark(look), h('span', word)),
    ),
  );
