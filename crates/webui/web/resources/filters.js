// Controls whose values are part of a view's address.

import { cluster } from '../cluster.js';
import { h } from '../draw.js';
import { keepValue } from '../routes.js';
import { scope } from '../scope.js';
import { listed } from './cache.js';

/** @typedef {{ values: URLSearchParams, name: string, label: string, changed: () => void }} Control */

/**
 * A choice between all things and one of them.
 * @param {Control} control
 * @param {string[]} options
 */
export function selectFilter({ values, name, label, changed }, options) {
  const chosen = values.get(name) ?? '';
  const onchange = (/** @type {{ target: HTMLSelectElement }} */ { target }) => {
    keepValue(values, name, target.value);
    changed();
  };
  const items = [...new Set(['', chosen, ...options])]
    .sort()
    .map((value) => h('option', { key: value, value, selected: value === chosen }, value || 'All'));
  return h('label', { class: 'choice', key: name }, label, h('select', { onchange }, items));
}

/** @param {Control} control */
export function checkbox({ values, name, label, changed }) {
  const onchange = (/** @type {{ target: HTMLInputElement }} */ { target }) => {
    keepValue(values, name, target.checked ? 'yes' : '');
    changed();
  };
  const input = h('input', { type: 'checkbox', checked: values.has(name), onchange });
  return h('label', { class: 'choice', key: name }, input, label);
}

/**
 * The namespace that a view shows; empty for all.
 * @param {{ values: URLSearchParams }} open
 */
export const namespaceOf = ({ values }) => scope.namespace || (values.get('namespace') ?? '');

/**
 * A restricted user chooses the namespace in the page's header instead.
 * @param {{ values: URLSearchParams }} open
 * @param {() => void} changed
 */
export function namespaceFilter({ values }, changed) {
  if (scope.isRestricted) return null;
  const overview = /** @type {{ workloads: { namespace?: string }[] } | null} */ (cluster.overview);
  const names =
    listed('Namespace', '', '', { followsChanges: false })?.map(({ metadata }) => metadata.name) ??
    (overview?.workloads ?? []).map(({ namespace = '' }) => namespace);
  return selectFilter({ values, name: 'namespace', label: 'Namespace', changed }, names);
}
