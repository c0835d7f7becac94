// The details of pods and of the objects that create them.

import { h } from '../draw.js';
import { bar, section, state, when } from '../parts.js';
import { bytes } from '../text.js';
import { cached, listed } from './cache.js';
import { chips, link, pairs, properties, tableSection } from './fields.js';
import { containerState, containersOf, podSpec, podsOf, selectorText, statusesOf } from './pods.js';
import { millicores, podUsage, total, usageKey } from './usage.js';

/** @import { Fields, KubeObject } from './api.js' */
/** @import { Describe } from './details.js' */

/** @type {Describe} */
export function pod(object) {
  const { metadata, spec, status } = object;
  return {
    facts: {
      Node: link('Node', '', spec.nodeName),
      'Pod IP': chips(status?.podIPs?.map((/** @type {Fields} */ { ip }) => ip)),
      'QoS class': status?.qosClass,
      'Service account': link('ServiceAccount', metadata.namespace, spec.serviceAccountName),
    },
    sections: [usage(object), containers(object)],
  };
}

/** @type {Describe} */
export function workload(object) {
  const { spec, status } = object;
  return {
    facts: {
      Strategy: (spec.strategy ?? spec.updateStrategy)?.type,
      Selector: chips([selectorText(spec.selector)]),
      Completions: spec.completions && `${status?.succeeded ?? 0} of ${spec.completions}`,
      'Failed pods': status?.failed,
      Completed: when(status?.completionTime),
    },
    sections: [usage(object), containers(object)],
  };
}

/** @type {Describe} */
export function cronJob(object) {
  const { metadata, spec, status } = object;
  const jobs = listed('Job', metadata.namespace)
    ?.filter((job) => job.metadata.ownerReferences?.some(({ uid }) => uid === metadata.uid))
    .reverse()
    .map((job) => [
      link('Job', metadata.namespace, job.metadata.name),
      jobState(job.status?.conditions),
      when(job.status?.startTime),
      when(job.status?.completionTime),
    ]);
  return {
    facts: {
      Schedule: chips([spec.schedule]),
      'Time zone': spec.timeZone,
      Suspended: spec.suspend ? 'Yes' : 'No',
      'Concurrency policy': spec.concurrencyPolicy,
      'Last scheduled': when(status?.lastScheduleTime) ?? 'Never',
      'Last successful': when(status?.lastSuccessfulTime) ?? 'Never',
    },
    sections: [tableSection('Jobs', ['Job', 'State', 'Started', 'Completed'], jobs, 'No Jobs.'), containers(object)],
  };
}

/** @type {Describe} */
export function autoscaler({ metadata, spec, status }) {
  const { kind, name } = spec.scaleTargetRef;
  // Besides its type, a metric has one field, which is named after the type.
  const bodies = (/** @type {Fields[] | undefined} */ list) =>
    (list ?? []).map((metric) => Object.values(metric).find((value) => value instanceof Object) ?? {});
  const label = (/** @type {Fields} */ each) => `${each.container ?? ''} ${each.name ?? each.metric?.name}`;
  const amount = (/** @type {Fields} */ { averageUtilization, averageValue, value } = {}) =>
    averageUtilization === undefined ? (averageValue ?? value ?? 'unknown') : `${averageUtilization}%`;
  const current = new Map(bodies(status?.currentMetrics).map((each) => [label(each), each.current]));
  const metrics = bodies(spec.metrics).map((each) => [label(each), amount(current.get(label(each))), amount(each.target)]);
  return {
    facts: {
      Target: [`${kind} `, link(kind, metadata.namespace, name)],
      Replicas: `${status?.currentReplicas ?? 0} (min ${spec.minReplicas ?? 1}, max ${spec.maxReplicas})`,
      'Last scaled': when(status?.lastScaleTime),
    },
    sections: [tableSection('Metrics', ['Metric', 'Current', 'Target'], metrics)],
  };
}

/** @param {Fields[]} conditions */
function jobState(conditions = []) {
  const isTrue = (/** @type {string} */ name) => conditions.some(({ type, status }) => type === name && status === 'True');
  const found = Object.entries({ good: 'Complete', bad: 'Failed', held: 'Suspended' }).find(([, name]) => isTrue(name));
  return found ? state(...found) : state('busy', 'Running');
}

/**
 * What the running pods use, beside their requests and limits.
 * @param {KubeObject} object
 */
function usage(object) {
  const all = podUsage(object.metadata.namespace);
  const own = all.size ? cached(`pods of ${object.metadata.uid}`, () => podsOf(object)).value : undefined;
  const pods = own?.filter(({ metadata }) => all.has(usageKey(metadata)));
  if (!pods?.length) return null;
  const used = total(pods.map(({ metadata }) => all.get(usageKey(metadata))));
  const resources = pods
    .flatMap((each) => containersOf(each).filter((one) => !isInit(each, one) || one.restartPolicy === 'Always'))
    .map((each) => each.resources ?? {});
  /** @type {(label: string, name: 'cpu' | 'memory', format: (amount: number) => string) => unknown} */
  const meter = (label, name, format) => {
    const request = total(resources.map(({ requests }) => requests))[name];
    // One container without a limit leaves the sum unlimited.
    const isLimited = resources.every(({ limits }) => limits?.[name]);
    const limit = isLimited ? total(resources.map(({ limits }) => limits))[name] : 0;
    const text = `Requests: ${request ? format(request) : 'none'} · Limits: ${limit ? format(limit) : 'none'}`;
    return h(
      'div',
      { class: limit ? 'meter' : 'meter unlimited' },
      h('p', { class: 'tally' }, h('strong', format(used[name])), ` ${label}`),
      limit || request ? bar(used[name], limit || request, text) : h('p', { class: 'bar' }, text),
    );
  };
  return section('Usage', h('div', { class: 'meters' }, meter('CPU', 'cpu', millicores), meter('memory', 'memory', bytes)));
}

/** @type {(object: KubeObject, container: Fields) => boolean} */
const isInit = (object, container) => Boolean(podSpec(object)?.initContainers?.includes(container));

/** @param {KubeObject} object */
const containers = (object) =>
  section(
    'Containers',
    containersOf(object).map((each) => container(object, each)),
  );

/**
 * @param {KubeObject} object
 * @param {Fields} spec
 */
function container(object, spec) {
  const status = statusesOf(object).find(({ name }) => name === spec.name);
  const current = status && containerState(status);
  const exit = status?.state?.terminated ?? status?.lastState?.terminated;
  const command = [...(spec.command ?? []), ...(spec.args ?? [])].join(' ');
  return h(
    'div',
    { class: 'panel', key: spec.name },
    h(
      'h3',
      spec.name,
      isInit(object, spec) && h('span', { class: 'kind' }, 'init container'),
      current && state(current.tone, current.word),
    ),
    properties({
      Image: h('code', spec.image),
      Command: command && h('code', { class: 'clip' }, command),
      Ports: chips(spec.ports?.map((/** @type {Fields} */ port) => `${port.containerPort}/${port.protocol ?? 'TCP'}`)),
      Requests: pairs(spec.resources?.requests),
      Limits: pairs(spec.resources?.limits),
      Mounts: chips(spec.volumeMounts?.map((/** @type {Fields} */ { mountPath }) => mountPath)),
      Restarts: status?.restartCount,
      'Last exit': exit && [`${exit.reason ?? 'Exited'} (code ${exit.exitCode}) `, when(exit.finishedAt)],
    }),
  );
}
