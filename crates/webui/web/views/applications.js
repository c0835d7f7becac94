// Every source, unit and Helm release in one list.

import { h } from '../draw.js';
import { APPLICATION_TONES, applicationState, commitLink, hrefs, search, title } from '../parts.js';
import { namespaceFilter, selectFilter, sortableTable } from '../resources/filters.js';
import { reportPath } from '../scope.js';
import { get } from '../server.js';
import { count, grouped, matches } from '../text.js';

/**
 * @typedef {object} Application
 * @property {keyof typeof TYPES} type
 * @property {string} name
 * @property {string} [namespace] Of a Helm release.
 * @property {string} source The source or unit whose commits apply.
 * @property {string} [parent] The source of a unit.
 * @property {string} url
 * @property {string} reference
 * @property {string} path
 * @property {string} state
 * @property {string} [reason]
 * @property {string} [message]
 * @property {string} [latestCommit]
 * @property {string} [appliedCommit]
 * @property {{ desired: number, ready: number }} objects
 * @property {{ count: number, ready: number }} [units] Of a source with units, which has no commits or objects.
 * @property {{ name: string, version: string }} [chart]
 * @property {string[]} actions
 */

/** @typedef {{ values: URLSearchParams }} Open */

export const TYPES = { Source: 'Source', Unit: 'Unit', HelmRelease: 'Helm release' };

const RANKS = Object.keys(APPLICATION_TONES);

/** @param {Application} application */
export const nameOf = ({ namespace, name }) => (namespace ? `${namespace}/${name}` : name);

/** @param {Application} application */
export const readiness = ({ units, objects }) =>
  units
    ? `${grouped(units.ready)} of ${count(units.count, 'unit')}`
    : `${grouped(objects.ready)} of ${count(objects.desired, 'object')}`;

export const applications = {
  name: 'Applications',
  /** @param {Open} open */
  load: ({ values }) => get(reportPath('applications', { namespace: values.get('namespace') })),
  /**
   * @param {Open & { data: Application[] }} open
   * @param {() => void} redraw
   */
  draw(open, redraw) {
    const { data, values } = open;
    const [type, state] = [values.get('type'), values.get('state')];
    const found = matching(open, data).filter((one) => (!type || TYPES[one.type] === type) && (!state || one.state === state));
    const healthy = found.filter((one) => one.state === 'Healthy').length;
    return [
      title(
        'Applications',
        selectFilter({ values, name: 'type', label: 'Type', changed: redraw }, Object.values(TYPES)),
        selectFilter({ values, name: 'state', label: 'State', changed: redraw }, data.map((one) => one.state)),
        // Only the server knows the namespaces of an application.
        namespaceFilter(open, () => dispatchEvent(new Event('reload'))),
        search('Search applications', open, redraw),
      ),
      h('p', { class: 'quiet', role: 'status' }, `${count(found.length, 'application')}, ${grouped(healthy)} healthy`),
      applicationTable(open, redraw, found),
    ];
  },
};

/**
 * The applications that match the search of a view.
 * @param {Open} open
 * @param {Application[]} list
 */
export function matching({ values }, list) {
  const wanted = values.get('filter') ?? '';
  return list.filter((one) => matches(wanted, nameOf(one), one.source, one.state, one.message ?? '', one.chart?.name ?? ''));
}

/**
 * A table with the worst applications first.
 * @param {Open} open
 * @param {() => void} redraw
 * @param {Application[]} list
 */
export const applicationTable = (open, redraw, list) =>
  sortableTable(open, redraw, {
    caption: 'Applications',
    hidden: true,
    columns: ['Name', 'Type', 'State', ['Ready', 'number'], ['Reason', 'long'], 'Applied commit'],
    empty: 'No matching applications.',
    rows: list.toSorted((a, b) => RANKS.indexOf(a.state) - RANKS.indexOf(b.state)),
    rowOf,
  });

/** @param {Application} one */
function rowOf(one) {
  const href = hrefs.application(one.source, one.type === 'HelmRelease' ? nameOf(one) : '');
  return {
    key: href,
    cells: [
      h('a', { href }, nameOf(one)),
      TYPES[one.type],
      applicationState(one.state),
      readiness(one),
      one.message ?? '',
      one.appliedCommit ? commitLink(one.appliedCommit, one.source) : '',
    ],
  };
}
