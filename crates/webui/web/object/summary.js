// The first tab of an object: what is wrong with it, its pods, its details and its diagnosis.

import { mayCall, mayDo } from '../access.js';
import { releaseCard, releases } from '../canary.js';
import { h } from '../draw.js';
import { commitLink, hrefs, objectLink, section, state, table, tone } from '../parts.js';
import { details } from '../resources/details.js';
import { description } from '../text.js';
import { applicationOf, overview, healthOf } from './data.js';
import { failureCard, failureOf } from './failure.js';
import { isSecret, masked, secretData } from './secrets.js';

/** @import { Key, Pod, Step, Tab } from './data.js' */

const WITH_LOGS = ['Pod', 'Deployment', 'StatefulSet', 'DaemonSet', 'ReplicaSet', 'Job', 'CronJob'];

/** @type {Tab} */
export function summary(data, redraw) {
  const { key, live, pods, why } = data;
  const failure = failureOf(data);
  const release =
    key.kind === 'Deployment' &&
    overview() &&
    releases().find(({ deployments }) => deployments.includes(`${key.namespace}/${key.name}`));
  const message = data.report?.message || healthOf(key)?.message;
  const isSaid = failure || (release && message?.endsWith(release.message));
  // The diagnosis repeats a failure for each container, pod and owner.
  const diagnosis = h(
    'details',
    { key: `why ${!failure}`, open: !failure },
    h('summary', 'Diagnosis'),
    steps(why, applicationOf(data).source),
  );
  return [
    failure && failureCard(failure, data),
    message && !isSaid ? h('p', { class: 'message' }, message) : null,
    release ? releaseCard(release) : null,
    pods.length && key.kind !== 'Pod' ? section('Pods', podRows(pods, key.namespace, failure?.alike)) : null,
    live && isSecret(data) ? secretData(data, redraw) : null,
    live && details(masked(live, data)),
    why.length ? diagnosis : null,
  ];
}

/**
 * The links to the logs of an object, and to a terminal in a pod.
 * @param {Key} key
 * @param {string} [look]
 */
export function podLinks({ kind, namespace, name }, look) {
  if (!WITH_LOGS.includes(kind)) return null;
  const pods = { resource: 'pods', namespace };
  const mayRead = mayCall('get', 'logs') || mayDo({ ...pods, subresource: 'log', verb: 'get' });
  const mayExec = kind === 'Pod' && mayDo({ ...pods, subresource: 'exec', verb: 'create', name });
  /** @type {(label: string, href: string) => unknown} */
  const link = (label, href) =>
    h('a', { class: look, href, 'aria-label': look ? null : `${label} for ${name}` }, label);
  return [
    mayRead && link('Logs', hrefs.logs(`${kind.toLowerCase()}/${name}`, namespace)),
    mayExec && link('Terminal', hrefs.terminal(namespace, name, '')),
  ];
}

/**
 * @param {Pod[]} pods
 * @param {string} namespace
 * @param {Pod[]} explained The pods whose error is already on the page.
 */
function podRows(pods, namespace, explained = []) {
  const rows = pods.map((pod) => {
    const key = { kind: 'Pod', namespace, name: pod.name };
    const message = pod.message && !explained.includes(pod) ? h('p', { class: 'message' }, pod.message) : null;
    const cells = [
      objectLink(key),
      [state(tone(pod), pod.state), message],
      pod.node ? h('a', { href: hrefs.node(pod.node) }, pod.node) : '–',
      pod.restarts ?? '–',
      h('span', { class: 'buttons' }, podLinks(key)),
    ];
    return { key: pod.name, cells };
  });
  const columns = ['Pod', 'State', 'Node', ['Restarts', 'number'], 'Actions'];
  return table({ caption: 'Pods', hidden: true, columns, rows, empty: '' });
}

/**
 * The way from the containers to the author, as `mainstay why` prints it.
 * @param {Step[]} why
 * @param {string} [source]
 */
function steps(why, source) {
  const link = (/** @type {Step} */ { what, name }) => {
    if (what === 'commit') return source ? commitLink(name, source) : h('code', name);
    if (/^[A-Z]/.test(what)) return objectLink(`${what} ${name}`);
    return what === 'file' || what === 'field' ? h('code', name) : name;
  };
  const rows = why.map((step, at) => ({
    key: `${at} ${step.what}`,
    cells: [step.what, link(step), description(step.what, step)],
  }));
  return table({
    caption: 'Diagnosis',
    hidden: true,
    columns: ['Type', 'Name', ['State', 'long']],
    rows,
    empty: '',
  });
}
