// The menu of kinds beside a list of resources.

import { h } from '../draw.js';
import { keepValue } from '../routes.js';
import { query } from '../server.js';
import { matches } from '../text.js';

/** @import { Kind } from './api.js' */

const COMMON = {
  Workloads: ['Pod', 'Deployment', 'StatefulSet', 'DaemonSet', 'Job', 'CronJob'],
  Network: ['Service', 'Ingress', 'Gateway', 'HTTPRoute', 'NetworkPolicy'],
  'Config and storage': ['ConfigMap', 'Secret', 'PersistentVolumeClaim', 'PersistentVolume'],
};

/**
 * `NetworkPolicies`: the resource, with the capitals of its kind.
 * @param {Kind} kind
 */
export function plural({ kind, resource }) {
  const stem = [kind, kind.slice(0, -1)].find((each) => resource.startsWith(each.toLowerCase()));
  return stem ? stem + resource.slice(stem.length) : kind;
}

/** @param {Kind} kind */
const label = (kind) => (kind.id === kind.kind ? plural(kind) : `${plural(kind)} (${kind.group})`);

/** @param {Kind} kind */
const isCustom = ({ group }) => group.includes('.') && !group.endsWith('.k8s.io') && group !== 'mainstay.io';

/**
 * @param {Kind[]} kinds
 * @returns {{ name: string, members: Kind[] }[]}
 */
function grouped(kinds) {
  const common = Object.values(COMMON).flat();
  const rest = kinds.filter(({ id }) => !common.includes(id)).sort((a, b) => a.id.localeCompare(b.id));
  return [
    ...Object.entries(COMMON).map(([name, ids]) => ({
      name,
      members: ids.flatMap((id) => kinds.filter((kind) => kind.id === id)),
    })),
    { name: 'Custom resources', members: rest.filter(isCustom) },
    { name: 'Other kinds', members: rest.filter((kind) => !isCustom(kind)) },
  ].filter(({ members }) => members.length);
}

/**
 * Links on a wide screen, and a select element on a narrow one.
 * @param {Kind[]} kinds
 * @param {Kind} current
 * @param {URLSearchParams} values
 * @param {() => void} redraw
 */
export function kindMenu(kinds, current, values, redraw) {
  const wanted = values.get('kinds') ?? '';
  const href = (/** @type {string} */ id) => `#/resources/${id}${query({ namespace: values.get('namespace') })}`;
  const found = grouped(kinds.filter((kind) => matches(wanted, kind.kind, kind.resource, kind.group, ...kind.shortNames)));
  const oninput = (/** @type {{ target: HTMLInputElement }} */ { target }) => {
    keepValue(values, 'kinds', target.value);
    redraw();
  };
  const onchange = (/** @type {{ target: HTMLSelectElement }} */ { target }) => (location.hash = href(target.value));
  const link = (/** @type {Kind} */ kind) =>
    h('a', { key: kind.id, href: href(kind.id), 'aria-current': kind.id === current.id && 'page' }, label(kind));
  const option = (/** @type {Kind} */ kind) => h('option', { value: kind.id, selected: kind.id === current.id }, label(kind));
  return h(
    'nav',
    { class: 'kinds', 'aria-label': 'Kinds' },
    h(
      'select',
      { 'aria-label': 'Kind', onchange },
      grouped(kinds).map(({ name, members }) => h('optgroup', { label: name }, members.map(option))),
    ),
    h('input', { type: 'search', 'aria-label': 'Find a kind', placeholder: 'Find a kind', value: wanted, oninput }),
    found.map(({ name, members }) => {
      const open = name !== 'Other kinds' || Boolean(wanted) || members.some(({ id }) => id === current.id);
      return h('details', { key: name, open }, h('summary', name), members.map(link));
    }),
    found.length ? null : h('p', { class: 'empty' }, 'No matching kinds.'),
  );
}
