// The commits that the cluster has seen, by source.

import { cluster } from '../cluster.js';
import { h } from '../draw.js';
import { commitTone, firstOf, hrefs, search, state, table, title, when } from '../parts.js';
import { reportPath } from '../scope.js';
import { get } from '../server.js';
import { matches, short, span } from '../text.js';

export const commits = {
  name: 'Commits',
  load: ({ values }) => get(reportPath('commits', { source: values.get('source') ?? 'main' })),
  draw(open, redraw) {
    const { data, values } = open;
    const source = values.get('source') ?? 'main';
    const wanted = values.get('filter') ?? '';
    const found = data.filter((line) => matches(wanted, line.subject, line.author, line.commit, line.state));
    return [
      title('Commits', search('Search commits', open, redraw)),
      sources(source),
      commitRows(firstOf(open, found), true, source),
    ];
  },
};

/** Links to the other sources, when there are any. */
function sources(current) {
  const names = cluster.overview.status.sources.map(({ name }) => name);
  if (names.length < 2) return null;
  const link = (name) =>
    h(
      'a',
      {
        key: name,
        href: `#/commits?source=${encodeURIComponent(name)}`,
        'aria-current': name === current ? 'true' : null,
      },
      name,
    );
  return h('nav', { class: 'choices', 'aria-label': 'Sources' }, names.map(link));
}

/** A table of commits; `whole` has all columns. */
export function commitRows(lines, whole, source = 'main') {
  const columns = [
    'Commit',
    'State',
    'Subject',
    ...(whole ? ['Author', ['Changes', 'number'], ['Time to healthy', 'number']] : []),
    ['Seen', 'number'],
  ];
  const changes = ({ added, changed, pruned }) => `+${added} ~${changed} −${pruned}`;
  return table({
    caption: 'Commits',
    hidden: true,
    columns,
    empty: 'No matching commits.',
    rows: lines.map((line) => ({
      key: line.commit,
      tone: line.running ? 'running' : null,
      cells: [
        h('a', { class: 'id', href: hrefs.commit(line.commit, source) }, short(line.commit)),
        [
          state(commitTone(line), line.failure ? 'Rolled back' : line.state),
          line.running ? h('span', { class: 'tag' }, 'applied') : null,
        ],
        h('span', { class: 'clip' }, line.subject),
        ...(whole
          ? [
              line.author,
              changes(line.changes),
              line.healthyAfterMs === null ? '' : span(line.healthyAfterMs),
            ]
          : []),
        when(line.seenAt ?? line.admittedAt),
      ],
    })),
  });
}
