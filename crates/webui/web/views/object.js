// The page of one object of any kind: its heading, its actions and its tabs.

import * as actions from '../actions.js';
import { h } from '../draw.js';
import { CREATED_BY, accountOf, applicationOf, healthOf, load, may, nameOf, originOf, workloadOf } from '../object/data.js';
import { deleteButton, restartButton } from '../object/operations.js';
import { podLinks, summary } from '../object/summary.js';
import { commitLink, hrefs, sourceLink, state, title, tone } from '../parts.js';
import { loadStyles } from '../styles.js';
import { eventRows } from './events.js';

/** @import { Data, Tab } from '../object/data.js' */
/** @typedef {{ parts: string[], values: URLSearchParams, data: Data & { tab: Tab } }} Open */

await loadStyles('object/object.css');

const isReadable = (/** @type {Data} */ { live }) => Boolean(live);
const isInGit = (/** @type {Data} */ { live }) => Boolean(originOf(live).place);
const manifests = () => import('../object/manifests.js');

/** @type {Tab} */
const events = (data) => eventRows(data.events, 'No recent events.');

/** @returns {Promise<Tab>} */
async function loadGraph() {
  const { graph } = await import('../resources/graph.js');
  return ({ live }) => live && graph(live);
}

/**
 * Each tab loads its libraries when it is opened.
 * @type {{ id: string, label: string, load: () => Tab | Promise<Tab>, when?: (data: Data) => boolean }[]}
 */
const TABS = [
  { id: '', label: 'Summary', load: () => summary },
  { id: 'yaml', label: 'Live YAML', load: async () => (await manifests()).liveTab, when: isReadable },
  { id: 'desired', label: 'Desired YAML', load: async () => (await manifests()).desiredTab, when: isInGit },
  { id: 'diff', label: 'Diff', load: async () => (await manifests()).diffTab, when: isInGit },
  { id: 'graph', label: 'Graph', load: loadGraph, when: isReadable },
  { id: 'events', label: 'Events', load: () => events },
  {
    id: 'edit',
    label: 'Edit',
    load: async () => (await import('../object/edit.js')).editTab,
    when: (data) => may('patch', data),
  },
];

const tabOf = (/** @type {Open} */ { values }) => TABS.find(({ id }) => id === values.get('tab')) ?? TABS[0];

export const object = {
  name: 'Object',
  look: 'object',
  /** @param {Open} open */
  async load(open) {
    const wanted = tabOf(open);
    const needsManifest = ['yaml', 'desired', 'diff'].includes(wanted.id);
    const [data, tab] = await Promise.all([load(open.parts, needsManifest, open.data), wanted.load()]);
    return { ...data, tab };
  },
  /**
   * @param {Open} open
   * @param {() => void} redraw
   */
  draw(open, redraw) {
    const { data } = open;
    const current = tabOf(open).id;
    return [
      heading(data),
      facts(data),
      tabs(data, current),
      data.absence ? h('p', { class: 'notice idle', key: 'absence' }, h('span', data.absence)) : null,
      h('div', { class: 'object-tab', key: `tab ${current}` }, data.tab(data, redraw)),
    ];
  },
};

/** @param {Data} data */
function heading(data) {
  const { key, live, report } = data;
  const place = key.namespace ? h('span', { class: 'quiet' }, `${key.namespace}/`) : null;
  const buttons = () => [
    podLinks(key, 'button'),
    actions.scale(key, live?.spec?.replicas ?? report?.replicas?.desired ?? 1),
    restartButton(data),
    deleteButton(data),
  ];
  return title(
    h('span', h('span', { class: 'kind' }, key.kind), ' ', place, key.name),
    h('span', { class: 'buttons' }, live || data.why.length ? buttons() : null),
  );
}

/**
 * The overview omits the custom resources that are ready or report nothing.
 * @param {Data['key']} key
 * @param {Data['why']} why
 */
function settledHealth(key, why) {
  const own = why.find(({ what, name }) => `${what} ${name}` === nameOf(key));
  const word = own?.state;
  return word === 'Ready' || word === 'NotReported' ? { state: word, settled: true, faulty: false } : null;
}

/**
 * The state, and the line and the commit from which the object comes.
 * @param {Data} data
 */
function facts(data) {
  const { key, live, report, pods, why } = data;
  const { source, release } = applicationOf(data);
  const workload = workloadOf(key);
  const health = healthOf(key) ?? (key.kind === 'Pod' ? pods[0] : settledHealth(key, why));
  const creator = live?.metadata.annotations?.[CREATED_BY];
  const { place = report?.source, commit = report?.commit } = originOf(live);
  return h(
    'p',
    { class: 'facts', key: 'facts' },
    health ? state(tone(health), health.state) : null,
    workload ? h('span', `${workload.ready} of ${workload.desired} ready`) : null,
    place ? h('code', place) : live && h('span', 'Not defined in Git'),
    creator ? h('span', `created by ${accountOf(creator)}`) : null,
    place && commit && source ? h('span', 'changed by ', commitLink(commit, source)) : null,
    source ? h('span', 'source ', sourceLink(source)) : null,
    source && release ? h('span', 'Helm release ', sourceLink(source, release)) : null,
  );
}

/**
 * @param {Data} data
 * @param {string} current
 */
function tabs(data, current) {
  const home = hrefs.object({ ...data.key, kind: data.kind.id });
  const links = TABS.filter(({ id, when }) => id === current || !when || when(data)).map(({ id, label }) =>
    h('a', { key: id, href: id ? `${home}?tab=${id}` : home, 'aria-current': id === current && 'page' }, label),
  );
  return h('nav', { class: 'object-tabs', key: 'tabs', 'aria-label': 'Object' }, links);
}
