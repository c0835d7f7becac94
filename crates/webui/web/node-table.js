// The table of nodes, in the overview and in the Nodes view.

import { h } from './draw.js';
import { bar, hrefs, state, table } from './parts.js';
import { scope } from './scope.js';
import { bytes, cores, count, span } from './text.js';

/** @typedef {import('./resources/usage.js').Usage} Usage */

/**
 * @typedef {object} NodeSummary
 * @property {string} name
 * @property {boolean} ready
 * @property {boolean} schedulable
 * @property {number} [podsLeaveInSeconds]
 * @property {string[]} [pressure]
 * @property {number} pods
 * @property {number} [allocatablePods]
 * @property {number} allocatableCpuMilli
 * @property {number} allocatableMemoryBytes
 * @property {number} requestedCpuMilli
 * @property {number} requestedMemoryBytes
 */

/** @param {NodeSummary} node */
export function nodeState({ ready, schedulable, podsLeaveInSeconds, pressure = [] }) {
  if (!ready) {
    const eviction = podsLeaveInSeconds !== undefined && ` pods will be evicted in ${span(podsLeaveInSeconds * 1000)}`;
    return [state('bad', 'NotReady'), eviction && h('span', { class: 'quiet' }, eviction)];
  }
  if (pressure.length) return pressure.map((kind) => state('bad', kind));
  return schedulable ? state('good', 'Ready') : state('held', 'SchedulingDisabled');
}

/**
 * A node's bars, by their labels.
 * @param {NodeSummary} node
 * @param {Map<string, Usage>} [usage] By node name.
 */
export function nodeBars(node, usage) {
  const { allocatableCpuMilli: cpu, allocatableMemoryBytes: memory, allocatablePods: pods = 0 } = node;
  const cpuBar = (/** @type {number} */ milli) => bar(milli, cpu, `${cores(milli)} of ${cores(cpu)} cores`);
  const memoryBar = (/** @type {number} */ size) => bar(size, memory, `${bytes(size)} of ${bytes(memory)}`);
  const used = usage?.get(node.name);
  return {
    ...(usage && { 'CPU usage': used ? cpuBar(used.cpu * 1000) : '–' }),
    'CPU requests': cpuBar(node.requestedCpuMilli),
    ...(usage && { 'Memory usage': used ? memoryBar(used.memory) : '–' }),
    'Memory requests': memoryBar(node.requestedMemoryBytes),
    Pods: bar(node.pods, pods, pods ? `${node.pods} of ${pods} pods` : count(node.pods, 'pod')),
  };
}

/**
 * @param {NodeSummary[]} nodes
 * @param {Map<string, Usage>} [usage] By node name.
 */
export function nodeTable(nodes, usage, drawTable = table) {
  const bars = nodes.map((node) => nodeBars(node, usage));
  return drawTable({
    caption: 'Nodes',
    hidden: true,
    columns: [['Node', 'whole'], 'State', ...Object.keys(bars[0] ?? {}).map((name) => [name, 'amount labelled'])],
    empty: scope.isRestricted ? 'Nodes are not shown for a single namespace.' : 'No nodes have joined yet.',
    rows: nodes.map((node, at) => ({
      key: node.name,
      cells: [h('a', { href: hrefs.node(node.name) }, node.name), nodeState(node), ...Object.values(bars[at])],
    })),
  });
}
