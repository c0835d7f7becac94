// One commit: its steps, its author, its problems, and the difference that it made.

import * as actions from '../actions.js';
import { activeRelease, recordedRelease, releaseCard } from '../canary.js';
import { cluster } from '../cluster.js';
import { crashReport, findCrashes, isAboutExit } from '../crashes.js';
import { h } from '../draw.js';
import {
  commitLink,
  commitTone,
  mark,
  problems,
  section,
  state,
  title,
  when,
} from '../parts.js';
import { plan } from '../plan.js';
import { commitsPath, reportPath, scope } from '../scope.js';
import { get } from '../server.js';
import { clock, parseObject, span } from '../text.js';

/** A link that does not know the source of its commit names `main`. */
async function findCommit(named, id) {
  const others = named === 'main' ? (cluster.overview?.status.sources ?? []).map(({ name }) => name) : [];
  let failure;
  for (const source of new Set([named, ...others])) {
    try {
      const line = (await get(commitsPath(source))).find(({ commit: one }) => one.startsWith(id));
      if (line) return { source, line };
    } catch (error) {
      failure ??= error;
    }
  }
  const limit = scope.isRestricted ? ` You see only the commits that affect namespace ${scope.namespace}.` : '';
  throw failure ?? new Error(`Commit ${id} was not found in source ${named}.${limit}`);
}

export const commit = {
  name: 'Commit',
  async load({ parts: [named, id], data }) {
    const { source, line } = await findCommit(data?.source ?? named, id);
    const [recorded, evidence] = await Promise.all([recordedRelease(source, line.commit), evidenceOf(line)]);
    // What a commit changed never changes.
    const known = data?.difference;
    if (known && !known.error) return { source, line, recorded, evidence, difference: known };
    const path = commitsPath(source, `/${line.commit}/difference`);
    return { source, line, recorded, evidence, difference: await get(path).catch((error) => ({ error })) };
  },
  draw({ data: { source, line, recorded, evidence, difference } }) {
    const release = activeRelease(source, line.commit) ?? recorded;
    const warnings = (line.warnings ?? []).filter(({ message }) => message !== line.blockedRollback?.message);
    return [
      title(
        line.subject,
        h(
          'span',
          { class: 'buttons' },
          line.running
            ? actions.revert(source)
            : line.state !== 'Refused' && !line.failure && actions.goBackTo(source, line.commit),
          canBeApproved(line) ? actions.approve(source, line.commit) : null,
        ),
      ),
      line.blockedRollback ? h('div', { class: 'notices', key: 'notices' }, blockedNotice(line, source)) : null,
      h(
        'section',
        { class: `card ${commitTone(line)}`, key: 'steps', 'aria-label': 'Stages' },
        h(
          'div',
          { class: 'headline' },
          state(commitTone(line), line.failure ? 'Rolled back' : line.state),
          line.running ? h('span', { class: 'tag' }, 'applied') : null,
        ),
        headline(line, evidence),
        steps(line.steps),
      ),
      facts(line, source),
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

/** Why the failed rollout of a commit was not rolled back, with the button that reverts it anyway. */
export const blockedNotice = ({ commit: id, blockedRollback }, source) =>
  h(
    'div',
    { class: 'notice bad', key: `blocked ${id}` },
    mark('bad'),
    h('span', blockedRollback.message),
    actions.revertFailed(source, id),
  );

/** The message of a commit, without the part that its `blockedNotice` shows. */
const ownMessage = ({ message = '', blockedRollback }) =>
  blockedRollback ? message.replace(`; ${blockedRollback.message}`, '') : message;

/** What was recorded about a failure; without a rollback, the crashes of the pods that the commit waits for. */
async function evidenceOf({ failure, message = '' }) {
  if (failure || !message.includes('pod ')) return failure?.evidence ?? [];
  const events = await get(reportPath('events')).catch(() => []);
  const words = new Set(message.split(/[\s:;,/]+/));
  return events
    .map((event) => ({ ...event, ...parseObject(event.object) }))
    .filter(({ kind, namespace, name }) => kind === 'Pod' && words.has(namespace) && words.has(name))
    .map((event) => `pod ${event.name}: ${event.reason}: ${event.message}`)
    .reverse();
}

/** Whether a text only repeats a row of the commit's problems. */
const isRepeat = (line, text) => line.problems.some(({ message }) => text.includes(message));

/** The message of a commit; for a failed one, the errors of its containers. */
export function headline(line, evidence = line.failure?.evidence ?? []) {
  const crashes = findCrashes(evidence).map(crashReport);
  const message = ownMessage(line);
  const isShownBelow = line.failure ? isRepeat(line, message) : line.problems.some((one) => one.message === message);
  return [crashes, message && !isShownBelow ? h('p', { class: 'message' }, message) : null];
}

/** The failure of a commit without what the page shows above it. */
function withoutRepeats(line) {
  const { problem, evidence } = line.failure;
  return {
    ...line.failure,
    problem: isRepeat(line, problem) ? null : problem,
    evidence: evidence.filter((text) => !isAboutExit(text) && !isRepeat(line, text)),
  };
}

/** Whether the word of a person lets the commit through: a freeze holds it, or it deletes much. */
const canBeApproved = ({ state: word, problems: list }) =>
  word === 'Held' ||
  (word === 'Refused' &&
    list.length > 0 &&
    list.every(({ message }) => message.includes('Prune-Approved: yes')));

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

function facts(line, source) {
  const fact = (name, ...value) => h('div', { key: name }, h('dt', name), h('dd', value));
  return h(
    'dl',
    { class: 'facts', key: 'facts' },
    fact('Commit', h('code', line.commit)),
    fact('Author', line.author, line.email ? h('span', { class: 'quiet' }, ` ${line.email}`) : null),
    fact('Signature', line.signedBy ?? 'not required'),
    source === 'main' ? null : fact('Source', source),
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
