// Every workload in one list.

import { cluster } from '../cluster.js';
import { h } from '../draw.js';
import { commitLink, objectLink, search, state, title, tone, worstFirst } from '../parts.js';
import { namespaceFilter, namespaceOf, sortableTable } from '../resources/filters.js';
import { USAGE_COLUMNS, usageCells, usageKey, workloadUsage } from '../resources/usage.js';
import { keepValue } from '../routes.js';
import { sourceOf } from '../scope.js';
import { count, matches } from '../text.js';

export const workloads = {
  name: 'Workloads',
  draw(open, redraw) {
    const { values } = open;
    const { workloads: all, others = [] } = cluster.overview;
    const wanted = values.get('filter') ?? '';
    const onlyTroubles = values.get('only') === 'troubles';
    const namespace = namespaceOf(open);
    const usage = workloadUsage(namespace);
    const found = (onlyTroubles ? [...others, ...all.filter(({ settled }) => !settled)] : all).filter(
      (line) =>
        (!namespace || line.namespace === namespace) &&
        matches(wanted, line.kind, `${line.namespace ?? ''}/${line.name}`, line.state, line.message ?? ''),
    );
    return [
      title(
        'Workloads',
        h(
          'label',
          { class: 'choice' },
          h('input', {
            type: 'checkbox',
            checked: onlyTroubles,
            onchange: (event) => {
              keepValue(values, 'only', event.target.checked ? 'troubles' : '');
              redraw();
            },
          }),
          'Unhealthy only',
        ),
        namespaceFilter(open, redraw),
        search('Search workloads', open, redraw),
      ),
      h('p', { class: 'quiet', role: 'status' }, count(found.length, 'workload')),
      sortableTable(open, redraw, {
        caption: 'Workloads',
        hidden: true,
        columns: ['Name', 'Kind', ['Ready', 'number'], 'State', ['Reason', 'long'], ...USAGE_COLUMNS, 'Commit'],
        empty: onlyTroubles && !wanted ? 'Everything is healthy.' : 'No matching workloads.',
        rows: worstFirst(found),
        rowOf: (line) => ({
          key: `${line.kind} ${line.namespace ?? ''}/${line.name}`,
          cells: [
            objectLink(line),
            line.kind,
            `${line.ready}/${line.desired}`,
            state(tone(line), line.state),
            line.message ?? '',
            ...usageCells(usage.get(`${line.kind} ${usageKey(line)}`)),
            line.commit ? commitLink(line.commit, sourceOf(line)) : '',
          ],
        }),
      }),
    ];
  },
};
