// The commits that the cluster has seen, by source.

import { cluster } from '../cluster.js';
import { h } from '../draw.js';
import { commitState, commitWord, firstOf, hrefs, search, sourceChoice, sourceLink, table, title, when } from '../parts.js';
import { commitsPath } from '../scope.js';
import { get } from '../server.js';
import { matches, short, span } from '../text.js';

export const commits = {
  name: 'Commits',
  async load({ values }) {
    const source = values.get('source') ?? cluster.overview.source;
    return { source, lines: await get(commitsPath(source)) };
  },
  draw(open, redraw) {
    const { source, lines } = open.data;
    const wanted = open.values.get('filter') ?? '';
    const found = lines.filter((line) => matches(wanted, line.subject, line.author, line.commit, commitWord(line)));
    return [
      title('Commits', h('p', 'Source ', sourceLink(source)), search('Search commits', open, redraw)),
      sourceChoice(withCommits(cluster.overview.status.sources), source, hrefs.commits),
      commitRows(firstOf(open, found), true, source),
    ];
  },
};

/** A source with units has no commits of its own. */
function withCommits(sources) {
  const parents = new Set(sources.map(({ parent }) => parent));
  return sources.filter(({ name }) => !parents.has(name));
}

/** A table of the commits of a source; `whole` has all columns. */
export function commitRows(lines, whole, source) {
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
          commitState(line),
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
