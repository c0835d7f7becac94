// What happened lately, the newest first.

import { h } from '../draw.js';
import { objectLink, search, state, table, title, when } from '../parts.js';
import { namespaceFilter, namespaceOf, sortableTable } from '../resources/filters.js';
import { reportPath } from '../scope.js';
import { get } from '../server.js';
import { matches, parseObject } from '../text.js';

export const events = {
  name: 'Events',
  load: () => get(reportPath('events')),
  draw(open, redraw) {
    const { data, values } = open;
    const wanted = values.get('filter') ?? '';
    const namespace = namespaceOf(open);
    const found = data
      .filter((event) => !namespace || parseObject(event.object).namespace === namespace)
      .filter((event) => matches(wanted, event.object, event.reason, event.message))
      .reverse();
    return [
      title('Events', namespaceFilter(open, redraw), search('Search events', open, redraw)),
      sortableTable(open, redraw, { ...LIST, rows: found, rowOf }),
    ];
  },
};

const LIST = {
  caption: 'Events',
  hidden: true,
  columns: ['Object', 'Reason', ['Message', 'long'], ['Count', 'number'], ['Last seen', 'number']],
  empty: 'No recent events.',
};

const rowOf = (event) => ({
  key: `${event.object} ${event.reason} ${event.message}`,
  cells: [
    [h('span', { class: 'kind' }, event.object.split(' ')[0]), ' ', objectLink(event.object)],
    state(event.type === 'Warning' ? 'bad' : 'idle', event.reason),
    event.message,
    event.count,
    when(event.last),
  ],
});

/** A table of events. */
export const eventRows = (list, empty) => table({ ...LIST, empty, rows: list.map(rowOf) });
