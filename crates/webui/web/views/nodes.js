// The nodes: what runs on them, and what would still fit.

import { cluster } from '../cluster.js';
import { h } from '../draw.js';
import { nodeBars, nodeState, nodeTable } from '../node-table.js';
import { hrefs, objectLink, section, state, title, tone } from '../parts.js';
import { sortableTable } from '../resources/filters.js';
import { USAGE_COLUMNS, millicores, nodeUsage, podUsage, usageCells, usageKey } from '../resources/usage.js';
import { get } from '../server.js';
import { bytes, cores, count } from '../text.js';

export const nodes = {
  name: 'Nodes',
  draw: (open, redraw) => [
    title('Nodes'),
    nodeTable(cluster.overview.status.nodes, nodeUsage(), (list) => sortableTable(open, redraw, list)),
  ],
};

export const node = {
  name: 'Node',
  load: ({ parts: [name] }) => get(`mainstay/v1/nodes/${encodeURIComponent(name)}`),
  draw(open, redraw) {
    const { data } = open;
    const { allocatableCpuMilli: cpu, allocatableMemoryBytes: memory, allocatablePods: pods = 0 } = data;
    const free = [
      `${cores(Math.max(0, cpu - data.requestedCpuMilli))} cores`,
      bytes(Math.max(0, memory - data.requestedMemoryBytes)),
      count(Math.max(0, pods - data.pods), 'pod'),
    ];
    const troubles = (data.conditions ?? []).filter(
      ({ type, status }) => type.endsWith('Ready') !== (status === 'True'),
    );
    const bars = Object.entries(nodeBars(data, nodeUsage())).map(([label, bar]) => h('div', h('h3', label), bar));
    const usage = podUsage();
    const href = hrefs.object({ kind: 'Node', name: data.name });
    return [
      title(data.name, h('a', { class: 'button', href }, 'Details and YAML')),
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
      section('Capacity', h('div', { class: 'amounts' }, bars), h('p', `Not requested: ${free.join(', ')}.`)),
      section(
        'Pods',
        sortableTable(open, redraw, {
          caption: 'Pods on this node',
          hidden: true,
          columns: [
            'Pod',
            'State',
            ...USAGE_COLUMNS,
            ['CPU requests', 'number'],
            ['Memory requests', 'number'],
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
              ...usageCells(usage.get(usageKey(pod))),
              pod.cpuMilli ? millicores(pod.cpuMilli / 1000) : '–',
              pod.memoryBytes ? bytes(pod.memoryBytes) : '–',
              pod.fits,
            ],
          })),
        }),
      ),
    ];
  },
};
