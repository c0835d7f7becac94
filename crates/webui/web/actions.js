// What the buttons do: the same as the verbs of the command line. Each action is a commit by the user.

import { mayCall, mayDo } from './access.js';
import { draw, h } from './draw.js';
import { applicationState, hrefs } from './parts.js';
import { plan } from './plan.js';
import { MAIN_SOURCE, reportPath } from './scope.js';
import { get, post } from './server.js';
import { short } from './text.js';

/**
 * @typedef {object} Target A source as the page shows it.
 * @property {string} source
 * @property {string[]} actions What the user may do to it.
 * @property {string} [appliedCommit]
 */

/** The scalable kinds, with their resource. */
const SCALABLE = { Deployment: 'deployments', StatefulSet: 'statefulsets', ReplicaSet: 'replicasets' };

/** Maximum number of reverted commits that a question names. */
const REVERTS_MAX = 10;

const box = document.getElementById('dialog');
// A plan links to objects, whose pages the dialog would cover.
addEventListener('hashchange', () => box.close());

/** The open question. Late responses to earlier ones are not shown. */
let asked = null;

/**
 * A button that opens a question; `fields` are asked for before `run` is called with their values. With its key, a
 * focused button does not turn into another one when its neighbour appears or disappears.
 */
export const button = (label, question) =>
  h('button', { type: 'button', key: label, onclick: () => ask(label, question) }, label);

/** Rolls a source back to the last commit whose rollout succeeded. */
export const revert = (/** @type {Target} */ target) => rollback('Revert', target);

/** Rolls a source back to the files of an earlier commit. */
export const goBackTo = (target, revision) => rollback('Roll back to this commit', target, { revision });

/** Makes the revert that was not safe to make automatically when the rollout of a commit failed. */
export const revertFailed = (target, failed) => rollback('Revert the commits at fault', target, { failed });

/** A button that shows the changes and the risks of a rollback before it is made. */
function rollback(label, { source, actions, appliedCommit: head }, values = {}) {
  if (!head || !actions.includes('rollback')) return null;
  const path = reportPath('rollback', { source, head, ...values });
  const run = () => post(path);
  return button(label, {
    text: 'Comparing commits…',
    async preview() {
      const report = await get(path);
      // An older leader ignores parameters that it does not know.
      if (report.source !== source) {
        throw new Error(`The leader did not answer for source ${source}, so nothing is rolled back: upgrade it.`);
      }
      if (report.commit !== head) {
        throw new Error(`Source ${source} has moved from ${short(head)} to ${short(report.commit)}. Check it again.`);
      }
      const place = `Source ${source} is at ${short(head)}.`;
      if (report.nothingToDo) return { text: `${place} Nothing to roll back: ${report.nothingToDo}.` };
      if (!report.plan) return { text: `${place} ${report.notice}.`, run };
      return {
        text: `${place} This ${effect(report)} in a new commit, “${report.subject}”.`,
        details: plan(report.plan),
        run: report.plan.problems.length ? undefined : run,
      };
    },
  });
}

/** What a rollback does, as a predicate. */
function effect({ target, reverts = [] }) {
  if (target) return `restores the files of ${short(target)}`;
  const named = reverts.slice(0, REVERTS_MAX).map((id) => short(id));
  const more = reverts.length > named.length ? ` and ${reverts.length - named.length} more` : '';
  return `reverts ${named.join(', ') || 'the failed changes'}${more}`;
}

/** Sends a request that makes a commit in a source. */
const commitTo = async (source, path, body) => ({ source, ...(await post(path, body)) });

/** Brings a branch, at the commit that the page shows, into the one that a source follows. */
export const promote = ({ source, actions }, { name, commit }) =>
  actions.includes('promote') &&
  button('Promote', {
    text: `This merges ${name} at ${short(commit)} into the tracked branch of source ${source}.`,
    run: () => commitTo(source, reportPath('promote', { source, revision: name, commit })),
  });

/**
 * Lets a commit through that waits for a word: deletions, or a freeze.
 * @param {Target} target
 * @param {Record<string, any>} line
 */
export const approve = ({ source, actions }, { commit, canApprove, waiting }) =>
  canApprove === true &&
  !waiting &&
  actions.includes('approve') &&
  button('Approve', {
    text: `This pushes an empty commit that approves ${short(commit)} of source ${source}.`,
    fields: [{ name: 'reason', label: 'Reason', required: true }],
    run: ({ reason }) => commitTo(source, reportPath('approve', { source, revision: commit, reason })),
  });

/** Fetches a source now. That needs no confirmation: the cluster would do the same at its next poll. */
export const sync = (/** @type {Target} */ { source, actions }) =>
  actions.includes('sync') &&
  button('Sync', {
    text: `Fetching source ${source}…`,
    async preview() {
      const { commit, state, message } = await post(reportPath('sync', { source }));
      const id = commit ? h('code', short(commit)) : null;
      const result = h(
        'div',
        { role: 'status' },
        h('p', { class: 'facts' }, `Source ${source}`, id, applicationState(state)),
        message ? h('p', { class: 'message' }, message) : null,
      );
      return { details: result };
    },
  });

/** Holds back changes for a time. */
export const freeze = () =>
  mayCall('post', 'freeze') &&
  button('Freeze', {
    text: 'This blocks all changes until the freeze expires.',
    fields: [
      {
        name: 'hours',
        label: 'Hours',
        type: 'number',
        value: '2',
        min: '0.1',
        max: '8760',
        step: 'any',
        required: true,
      },
      { name: 'reason', label: 'Reason', required: true },
    ],
    run: ({ hours, reason }) =>
      commitTo(MAIN_SOURCE, 'mainstay/v1/freeze', {
        name: 'freeze',
        seconds: Math.max(1, Math.round(Number(hours) * 3600)),
        reason,
      }),
  });

/** Ends a freeze. */
export const thaw = (name) =>
  mayCall('post', 'freeze') &&
  button('Thaw', {
    text: `This lifts the freeze ${name}.`,
    run: () => commitTo(MAIN_SOURCE, 'mainstay/v1/freeze', { name }),
  });

/** Changes the number of a workload's pods. */
export function scale({ kind, namespace, name }, replicas) {
  const resource = SCALABLE[kind];
  const right = { group: 'apps', resource, subresource: 'scale', verb: 'patch', namespace, name };
  if (!resource || !mayDo(right)) return null;
  const path = `apis/apps/v1/namespaces/${namespace}/${resource}/${name}/scale`;
  return button('Scale', {
    text: `${kind} ${namespace}/${name}`,
    fields: [
      {
        name: 'replicas',
        label: 'Replicas',
        type: 'number',
        value: String(replicas),
        min: '0',
        required: true,
      },
    ],
    run: ({ replicas: wanted }) =>
      post(
        path,
        { spec: { replicas: Number(wanted) } },
        {
          method: 'PATCH',
          type: 'application/merge-patch+json',
        },
      ),
  });
}

/**
 * Asks before something happens, and says how it ended. `preview` gives the question when it depends on the
 * server; without `run`, there is nothing to confirm.
 * @param {string} label
 * @param {Record<string, any>} question
 */
export async function ask(label, { preview, ...question }) {
  const opener = document.activeElement;
  const mine = (asked = Symbol(label));
  const show = (message, busy, done) =>
    asked === mine && draw(box, form(label, question, { message, busy, done, submit }));
  const showError = (error) => show(h('p', { class: 'error', role: 'alert' }, error.message));
  const submit = async (event) => {
    event.preventDefault();
    const values = Object.fromEntries(new FormData(event.target));
    show(null, true);
    try {
      show(outcome(await question.run(values)), false, true);
    } catch (error) {
      showError(error);
    }
    // The button that had the focus was disabled.
    if (asked === mine) box.querySelector('.buttons button').focus();
  };
  draw(box);
  show();
  box.onclose = () => {
    // The event of the previous question can arrive after this one has opened.
    if (box.open) return;
    asked = null;
    draw(box);
    opener?.focus();
    // The action may have removed or disabled its opener.
    if (document.activeElement === document.body) document.querySelector('main h1')?.focus();
  };
  box.showModal();
  if (!preview) return;
  try {
    question = await preview();
    show();
  } catch (error) {
    question = {};
    showError(error);
  }
}

function outcome({ commit, source, unpushed }) {
  const link =
    commit && h('a', { href: hrefs.commit(commit, source), onclick: () => box.close() }, short(commit));
  const end = unpushed ? ' (applied, but not pushed yet).' : '.';
  return h('p', { role: 'status' }, 'Done', link ? [': commit ', link] : null, end);
}

function form(label, { text, details, fields = [], run, danger }, { message, busy, done, submit }) {
  const field = ({ name, label: words, ...attributes }) =>
    h('label', { key: name }, words, h('input', { name, autocomplete: 'off', ...attributes }));
  const dismiss = done || !run ? 'Close' : 'Cancel';
  const look = danger ? 'main danger' : 'main';
  return h(
    'form',
    { onsubmit: submit },
    h('h2', { id: 'dialog-title' }, label),
    done || !text ? null : h('p', text),
    done ? null : details,
    done ? null : fields.map(field),
    message,
    h(
      'div',
      { class: 'buttons' },
      h('button', { type: 'button', key: 'close', autofocus: !fields.length, onclick: () => box.close() }, dismiss),
      done || !run
        ? null
        : h('button', { class: look, key: 'go', disabled: busy }, busy ? 'Working…' : label),
    ),
  );
}
