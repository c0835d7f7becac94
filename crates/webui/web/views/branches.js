// The pushed branches, each with what it would change when it is merged.

import * as actions from '../actions.js';
import { h } from '../draw.js';
import { hrefs, section, state, table, title, when } from '../parts.js';
import { get, query } from '../server.js';
import { short } from '../text.js';
import { plan } from '../plan.js';

/** Milliseconds between two looks: a pushed branch changes nothing in the cluster. */
const EVERY_MS = 15_000;

export const branches = {
  name: 'Branches',
  every: EVERY_MS,
  async load({ parts: [name] }) {
    const list = await get('mainstay/v1/branches');
    if (!name) return { list };
    const branch = list.find((one) => one.name === name);
    const report = await get(`mainstay/v1/plan${query({ revision: name, merged: true })}`);
    return { branch, report };
  },
  draw({ data: { list, branch, report }, parts: [name] }) {
    if (name) {
      const fits = !report.problems.length;
      return [
        title(name, h('span', { class: 'buttons' }, fits ? actions.promote(name) : null)),
        branch
          ? h(
              'p',
              { class: 'facts' },
              h('span', { class: 'id' }, short(branch.commit)),
              h('span', branch.subject),
              h('span', branch.author),
              when(branch.committedAt),
            )
          : null,
        section('Changes if merged', plan(report)),
      ];
    }
    return [
      title('Branches'),
      h('p', { class: 'quiet' }, 'The changes that each pushed branch would make if merged into the applied commit.'),
      table({
        caption: 'Branches',
        hidden: true,
        columns: ['Branch', 'Plan', ['Latest commit', 'long'], 'Author', ['Committed', 'number']],
        empty: 'No branches other than the tracked branch.',
        rows: list.map((one) => ({
          key: one.name,
          cells: [
            h('a', { href: hrefs.branch(one.name) }, one.name),
            verdict(one.plan),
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
function verdict(text) {
  if (!text) return state('idle', 'No plan yet');
  const [line] = text.split('\n');
  // Plans stored by earlier releases say "admitted".
  return state(/^Would be (accepted|admitted)/.test(line) ? 'good' : 'bad', line);
}
