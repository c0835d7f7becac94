// One object: its state and the reason for it, its pods, and its events.

import { mayCall, mayDo } from '../access.js';
import * as actions from '../actions.js';
import { releaseCard, releases } from '../canary.js';
import { cluster } from '../cluster.js';
import { h } from '../draw.js';
import { commitLink, hrefs, objectLink, section, state, table, title, tone } from '../parts.js';
import { get, query } from '../server.js';
import { eventRows } from './events.js';

export const object = {
  name: 'Object',
  async load({ parts }) {
    const { kind, namespace, name } = keyOf(parts);
    const [why, files, events] = await Promise.all([
      get(`mainstay/v1/why${query({ object: `${kind.toLowerCase()}/${name}`, namespace })}`),
      get(`mainstay/v1/objects${query({ kind, namespace, name })}`).catch(() => []),
      get(`mainstay/v1/events${query({ namespace })}`).catch(() => []),
    ]);
    return { why, file: files.find((one) => isSame(one, { kind, namespace, name })), events };
  },
  draw({ data: { why, file, events }, parts }) {
    const key = keyOf(parts);
    const line = cluster.overview.workloads.find((one) => isSame(one, key));
    const pods = file?.pods ?? [];
    const message = file?.message || line?.message;
    const release =
      key.kind === 'Deployment' &&
      releases().find(({ deployments }) => deployments.includes(`${key.namespace}/${key.name}`));
    const about = new Set([key, ...pods.map(({ name }) => ({ ...key, kind: 'Pod', name }))].map(words));
    return [
      head(key, file?.replicas?.desired ?? line?.desired ?? 1),
      facts(
        line,
        file,
        why.find((step) => step.what === key.kind),
      ),
      message && !(release && message.endsWith(release.message)) ? h('p', { class: 'message' }, message) : null,
      release ? releaseCard(release) : null,
      pods.length ? section('Pods', podRows(pods, key.namespace)) : null,
      section('Diagnosis', steps(why)),
      section(
        'Events',
        eventRows(events.filter((event) => about.has(event.object)).reverse(), 'No recent events.'),
      ),
    ];
  },
};

/** The object that the address names. `-` stands for no namespace. */
const keyOf = ([kind, place, name]) => ({ kind, namespace: place === '-' ? '' : place, name });

const isSame = (one, key) =>
  one.kind === key.kind && one.name === key.name && (one.namespace ?? '') === key.namespace;

/** An object as events name it. */
const words = ({ kind, namespace, name }) => `${kind} ${namespace ? `${namespace}/` : ''}${name}`;

function head({ kind, namespace, name }, replicas) {
  const place = namespace ? h('span', { class: 'quiet' }, `${namespace}/`) : null;
  const log = kind === 'Deployment' && mayCall('get', 'logs');
  return title(
    h('span', h('span', { class: 'kind' }, kind), ' ', place, name),
    h(
      'span',
      { class: 'buttons' },
      actions.scale({ kind, namespace, name }, replicas),
      log && h('a', { class: 'button', href: hrefs.logs(`deployment/${name}`, namespace) }, 'Logs'),
      kind === 'Pod' ? doors(namespace, name, 'button') : null,
    ),
  );
}

/** The state, and the line and the commit from which the object comes. */
function facts(line, file, own) {
  const ready = line ? `${line.ready} of ${line.desired} ready` : own?.says;
  return h(
    'p',
    { class: 'facts', key: 'facts' },
    line ? state(tone(line), line.state) : null,
    ready ? h('span', ready) : null,
    file?.source ? h('code', file.source) : null,
    file?.commit ? h('span', 'changed by ', commitLink(file.commit, line?.source)) : null,
  );
}

/** The links to a pod's log and to a terminal in it. `look` makes them buttons. */
function doors(namespace, pod, look = null) {
  const mayOpen = mayDo({ resource: 'pods', subresource: 'exec', verb: 'create', namespace, name: pod });
  const door = (label, href) =>
    h('a', { class: look, href, 'aria-label': look ? null : `${label} for ${pod}` }, label);
  return [
    mayCall('get', 'logs') && door('Logs', hrefs.logs(`pod/${pod}`, namespace)),
    mayOpen && door('Terminal', hrefs.terminal(namespace, pod, '')),
  ];
}

function podRows(pods, namespace) {
  const row = (pod) => {
    const settled = pod.ready || ['Succeeded', 'Completed'].includes(pod.state);
    return {
      key: pod.name,
      cells: [
        objectLink({ kind: 'Pod', namespace, name: pod.name }),
        state(tone({ ...pod, settled }), pod.state),
        pod.node ? h('a', { href: hrefs.node(pod.node) }, pod.node) : '–',
        pod.restarts,
        pod.message ?? '',
        h('span', { class: 'buttons' }, doors(namespace, pod.name)),
      ],
    };
  };
  const columns = ['Pod', 'State', 'Node', ['Restarts', 'number'], ['Reason', 'long'], 'Actions'];
  return table({ caption: 'Pods', hidden: true, columns, rows: pods.map(row) });
}

/** The way from the containers to the author, as `mainstay why` prints it. */
function steps(why) {
  const link = (what, name) => {
    if (what === 'commit') return commitLink(name);
    if (/^[A-Z]/.test(what)) return objectLink(`${what} ${name}`);
    return what === 'file' ? h('code', name) : name;
  };
  const rows = why.map(({ what, name, says }, at) => ({
    key: `${at} ${what}`,
    cells: [what, link(what, name), says],
  }));
  return table({ caption: 'Diagnosis', hidden: true, columns: ['Type', 'Name', ['State', 'long']], rows });
}
