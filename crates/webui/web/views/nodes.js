// The nodes: what runs on them, and what would still fit.

import { cluster } from '../cluster.js';
import { h } from '../draw.js';
import { bar, hrefs, objectLink, section, state, table, title, tone } from '../parts.js';
import { get } from '../server.js';
import { bytes, cores, count, span } from '../text.js';

export const nodes = {
  name: 'Nodes',
  draw: () => [title('Nodes'), nodeTable(cluster.overview.status.nodes)],
};

function nodeState({ ready, schedulable, podsLeaveInSeconds, pressure = [] }) {
  if (!ready)
    return [
      state('bad', 'NotReady'),
      podsLeaveInSeconds === undefined
        ? null
        : h('span', { class: 'quiet' }, ` pods will be evicted in ${span(podsLeaveInSeconds * 1000)}`),
    ];
  if (pressure.length) return pressure.map((kind) => state('bad', kind));
  return schedulable ? state('good', 'Ready') : state('held', 'SchedulingDisabled');
}

/** A table of nodes, with what their pods ask for. */
export function nodeTable(list) {
  return table({
    caption: 'Nodes',
    hidden: true,
    columns: [['Node', 'whole'], 'State', ['CPU', 'amount'], ['Memory', 'amount'], ['Pods', 'amount']],
    // The status of a namespace has neither servers nor nodes.
    empty: cluster.overview?.status.log.server
      ? 'No nodes have joined yet.'
      : 'Nodes are not shown for a single namespace.',
    rows: list.map((node) => ({
      key: node.name,
      cells: [h('a', { href: hrefs.node(node.name) }, node.name), nodeState(node), ...amounts(node)],
    })),
  });
}

function amounts(node) {
  const { allocatableCpuMilli: cpu, allocatableMemoryBytes: memory, allocatablePods: pods = 0 } = node;
  return [
    bar(node.requestedCpuMilli, cpu, `${cores(node.requestedCpuMilli)} of ${cores(cpu)} cores`),
    bar(node.requestedMemoryBytes, memory, `${bytes(node.requestedMemoryBytes)} of ${bytes(memory)}`),
    bar(node.pods, pods, pods ? `${node.pods} of ${pods} pods` : count(node.pods, 'pod')),
  ];
}

export const node = {
  name: 'Node',
  load: ({ parts: [name] }) => get(`mainstay/v1/nodes/${encodeURIComponent(name)}`),
  draw({ data }) {
    const { allocatableCpuMilli: cpu, allocatableMemoryBytes: memory, allocatablePods: pods = 0 } = data;
    const free = [
      `${cores(Math.max(0, cpu - data.requestedCpuMilli))} cores`,
      bytes(Math.max(0, memory - data.requestedMemoryBytes)),
      count(Math.max(0, pods - data.pods), 'pod'),
    ];
    const troubles = (data.conditions ?? []).filter(
      ({ type, status }) => type.endsWith('Ready') !== (status === 'True'),
    );
    return [
      title(data.name),
      h(
        'p',
        { class: 'facts', key: 'facts' },
        nodeState(data),
        h('span', Object.values(data.addresses ?? {}).join(', ')),
        data.version ? h('span', data.version) : null,
        data.network ? h('span', data.network) : null,
      ),
      troubles.length
        ? h(
            'ul',
            troubles.map(({ type, message }) => h('li', { key: type }, `${type}: ${message}`)),
          )
        : null,
      data.taints?.length
        ? h(
            'p',
            'Taints: ',
            data.taints.map((taint) => [h('code', taint), ' ']),
          )
        : null,
      section('Capacity', h('div', { class: 'amounts' }, amounts(data)), h('p', `Free: ${free.join(', ')}.`)),
      section(
        'Pods',
        table({
          caption: 'Pods on this node',
          hidden: true,
          columns: [
            'Pod',
            'State',
            ['CPU', 'number'],
            ['Memory', 'number'],
            ['Spare replicas', 'number'],
          ],
          empty: 'No pods on this node.',
          rows: data.podLines.map((pod) => ({
            key: `${pod.namespace}/${pod.name}`,
            cells: [
              objectLink({ kind: 'Pod', namespace: pod.namespace, name: pod.name }),
              state(
                pod.ready ? 'good' : tone({ settled: false, state: pod.state, message: pod.message }),
                pod.state,
              ),
              pod.cpuMilli ? cores(pod.cpuMilli) : '–',
              pod.memoryBytes ? bytes(pod.memoryBytes) : '–',
              pod.fits,
            ],
          })),
        }),
      ),
    ];
  },
};
