// One commit: its steps, its author, its problems, and the difference that it made.

import { actionsOn } from '../access.js';
import * as actions from '../actions.js';
import { activeRelease, recordedRelease, releaseCard } from '../canary.js';
import { crashReport } from '../crashes.js';
import { h } from '../draw.js';
import {
  commitLink,
  commitState,
  commitTone,
  mark,
  problems,
  section,
  sourceLink,
  title,
  when,
} from '../parts.js';
import { plan } from '../plan.js';
import { commitsPath, scope } from '../scope.js';
import { get } from '../server.js';
import { clock, span } from '../text.js';

/** A commit of a source, and the ID of the commit that is applied. */
async function findCommit(source, id) {
  if (!id) throw new Error('The URL must name a source and a commit.');
  const lines = await get(commitsPath(source));
  const line = lines.find(({ commit: one }) => one.startsWith(id));
  if (line) return { line, appliedCommit: lines.find(({ running }) => running)?.commit };
  const limit = scope.isRestricted ? ` You see only the commits that affect namespace ${scope.namespace}.` : '';
  throw new Error(`Commit ${id} was not found in source ${source}.${limit}`);
}

export const commit = {
  name: 'Commit',
  async load({ parts: [source, id], data }) {
    const { line, appliedCommit } = await findCommit(source, id);
    const path = commitsPath(source, `/${line.commit}/difference`);
    // What a commit changed never changes.
    const known = data?.difference;
    const [recorded, difference] = await Promise.all([
      recordedRelease(source, line.commit),
      known && !known.error ? known : get(path).catch((error) => ({ error })),
    ]);
    return { source, line, appliedCommit, recorded, difference };
  },
  draw({ data: { source, line, appliedCommit, recorded, difference } }) {
    const target = { source, appliedCommit, actions: actionsOn(source) };
    const release = activeRelease(source, line.commit) ?? recorded;
    const warnings = (line.warnings ?? []).filter(({ message }) => message !== line.blockedRollback?.message);
    return [
      title(
        line.subject,
        h(
          'span',
          { class: 'buttons' },
          line.running
            ? actions.revert(target)
            : line.state !== 'Refused' && !line.failure && actions.goBackTo(target, line.commit),
          actions.approve(target, line),
        ),
      ),
      line.blockedRollback ? h('div', { class: 'notices', key: 'notices' }, blockedNotice(line, target)) : null,
      h(
        'section',
        { class: `card ${commitTone(line)}`, key: 'steps', 'aria-label': 'Stages' },
        h(
          'div',
          { class: 'headline' },
          commitState(line),
          line.running ? h('span', { class: 'tag' }, 'applied') : null,
        ),
        headline(line),
        steps(line.steps),
      ),
      facts(line, target),
      release ? releaseCard(release) : null,
      line.problems.length ? section('Problems', problems(line.problems)) : null,
      warnings.length ? section('Warnings', problems(warnings, 'Warnings')) : null,
      line.failure ? section('Rollback', failure(withoutRepeats(line), source)) : null,
      section(
        'Diff',
        difference.error ? h('p', { class: 'empty' }, whyNoDiff(difference.error)) : plan(difference),
      ),
    ];
  },
};

const whyNoDiff = ({ status, message }) =>
  status === 403 ? 'You do not have permission to see the diffs of this source.' : message;

/**
 * Why the failed rollout of a commit was not rolled back, with the button that reverts it anyway.
 * @param {Record<string, any>} line
 * @param {actions.Target} target
 */
export const blockedNotice = ({ commit: id, blockedRollback }, target) =>
  h(
    'div',
    { class: 'notice bad', key: `blocked ${id}` },
    mark('bad'),
    h('span', blockedRollback.message),
    actions.revertFailed(target, id),
  );

/** The message of a commit, without the part that its `blockedNotice` shows. */
const ownMessage = ({ message = '', blockedRollback }) =>
  blockedRollback ? message.replace(`; ${blockedRollback.message}`, '') : message;

/** Whether a text only repeats a row of the commit's problems. */
const isRepeat = (line, text) => line.problems.some(({ message }) => text.includes(message));

/** The message of a commit; for a failed one, the errors of its containers. */
export function headline(line) {
  const crashes = (line.crashes ?? []).map(crashReport);
  const message = ownMessage(line);
  const isShownBelow = line.failure ? isRepeat(line, message) : line.problems.some((one) => one.message === message);
  return [crashes, message && !isShownBelow ? h('p', { class: 'message' }, message) : null];
}

/** The failure of a commit without what the page shows above it. */
function withoutRepeats(line) {
  const { problem } = line.failure;
  return {
    ...line.failure,
    problem: isRepeat(line, problem) ? null : problem,
    evidence: (line.otherEvidence ?? []).filter((text) => !isRepeat(line, text)),
  };
}

/** The steps of a commit, with the time that each took. A namespace's view of a commit has none. */
export function steps(list) {
  if (!list) return null;
  const one = (step, at) => {
    const before = list.slice(0, at).findLast((other) => other.at);
    const took = step.at && before ? span(Date.parse(step.at) - Date.parse(before.at)) : null;
    const look = { Done: 'done', Current: 'current', Failed: 'failed', Next: 'next' }[step.state];
    return h(
      'li',
      {
        key: step.name,
        class: look,
        'aria-current': look === 'current' ? 'step' : null,
        title: step.at ? clock(step.at) : null,
      },
      h('span', { class: 'name' }, step.name === 'TakenBack' ? 'Rolled back' : step.name),
      h(
        'span',
        { class: 'took' },
        took ? `+${took}` : step.at ? when(step.at) : look === 'current' ? 'now' : '',
      ),
    );
  };
  return h('ol', { class: 'steps' }, list.map(one));
}

function facts(line, { source, appliedCommit }) {
  const fact = (name, ...value) => h('div', { key: name }, h('dt', name), h('dd', value));
  return h(
    'dl',
    { class: 'facts', key: 'facts' },
    fact('Commit', h('code', line.commit)),
    fact('Author', line.author, line.email ? h('span', { class: 'quiet' }, ` ${line.email}`) : null),
    fact('Signature', line.signedBy ?? 'not required'),
    fact('Source', sourceLink(source)),
    appliedCommit && !line.running ? fact('Applied commit', commitLink(appliedCommit, source)) : null,
    line.parents?.length
      ? fact(
          'Parents',
          line.parents.map((parent) => [commitLink(parent, source), ' ']),
        )
      : null,
  );
}

/** What became of the revert of a commit that failed; the commit's id follows. */
const REVERTS = {
  Due: 'The revert has not been pushed yet:',
  Pushed: 'Reverted by:',
  Proposed: 'The branch rejected the revert, so it must be merged manually:',
  Overtaken: 'Another commit was pushed before the revert:',
};

function failure({ problem, evidence, files, revert, commit: next, why }, source) {
  return [
    problem ? h('p', problem) : null,
    evidence.length
      ? h(
          'ul',
          evidence.map((text) => h('li', h('code', text))),
        )
      : null,
    files.length
      ? h(
          'p',
          'Files: ',
          files.map((file) => [h('code', file), ' ']),
        )
      : null,
    h(
      'p',
      REVERTS[revert] ?? `The revert was not pushed (${why}):`,
      next ? [' ', commitLink(next, source), '.'] : null,
    ),
  ];
}
