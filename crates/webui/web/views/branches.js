// The pushed branches, each with what it would change when it is merged.

import { actionsOn } from '../access.js';
import * as actions from '../actions.js';
import { cluster } from '../cluster.js';
import { h } from '../draw.js';
import { hrefs, section, sourceChoice, sourceLink, state, table, title, when } from '../parts.js';
import { reportPath } from '../scope.js';
import { get } from '../server.js';
import { short } from '../text.js';
import { plan } from '../plan.js';

/** Milliseconds between two looks: a pushed branch changes nothing in the cluster. */
const EVERY_MS = 15_000;

export const branches = {
  name: 'Branches',
  every: EVERY_MS,
  async load({ parts: [name], values }) {
    const source = values.get('source') ?? cluster.overview.source;
    const list = await get(reportPath('branches', { source }));
    if (!name) return { source, list };
    const branch = list.find((one) => one.name === name);
    if (!branch) throw new Error(`Source ${source} has no branch ${name} besides the one that it tracks.`);
    // By its ID, so that the plan is that of the commit which Promote names.
    const report = await get(reportPath('plan', { source, revision: branch.commit, merged: true }));
    return { source, branch, report };
  },
  draw({ data: { source, list, branch, report } }) {
    const place = ['Source ', sourceLink(source)];
    if (branch) {
      const target = { source, actions: actionsOn(source) };
      return [
        title(branch.name, h('span', { class: 'buttons' }, !report.problems.length && actions.promote(target, branch))),
        h(
          'p',
          { class: 'facts' },
          h('span', place),
          h('span', { class: 'id' }, short(branch.commit)),
          h('span', branch.subject),
          h('span', branch.author),
          when(branch.committedAt),
        ),
        section('Changes if merged', plan(report)),
      ];
    }
    // A branch may change every unit, so it belongs to their source.
    const sources = cluster.overview.status.sources.filter(({ parent }) => !parent);
    return [
      title('Branches', h('p', place)),
      sourceChoice(sources, source, hrefs.branches),
      h('p', { class: 'quiet' }, 'The changes that each pushed branch would make if merged into the applied commit.'),
      table({
        caption: 'Branches',
        hidden: true,
        columns: ['Branch', 'Plan', ['Latest commit', 'long'], 'Author', ['Committed', 'number']],
        empty: 'No branches other than the tracked branch.',
        rows: list.map((one) => ({
          key: one.name,
          cells: [
            h('a', { href: hrefs.branch(one.name, source) }, one.name),
            verdict(one),
            one.subject,
            one.author,
            when(one.committedAt),
          ],
        })),
      }),
    ];
  },
};

/** The first line of the plan that the cluster wrote beside the branch. */
function verdict({ verdict: word, plan: text }) {
  const look = word ? (word === 'Accepted' ? 'good' : 'bad') : 'idle';
  return state(look, text?.split('\n')[0] ?? word ?? 'No plan yet');
}
