// What the buttons do: the same as the verbs of the command line. Each action is a commit by the user.

import { mayCall, mayDo } from './access.js';
import { draw, h } from './draw.js';
import { hrefs } from './parts.js';
import { plan } from './plan.js';
import { get, post, query } from './server.js';
import { short } from './text.js';

/** The scalable kinds, with their resource. */
const SCALABLE = { Deployment: 'deployments', StatefulSet: 'statefulsets', ReplicaSet: 'replicasets' };

/** Maximum number of reverted commits that a question names. */
const REVERTS_MAX = 10;

const box = document.getElementById('dialog');
// A plan links to objects, whose pages the dialog would cover.
addEventListener('hashchange', () => box.close());

/** The open question. Late responses to earlier ones are not shown. */
let asked = null;

/** A button that opens a question; `fields` are asked for before `run` is called with their values. */
export const button = (label, question) =>
  h('button', { type: 'button', onclick: () => ask(label, question) }, label);

/** Rolls a source back to the last commit whose rollout succeeded. */
export const revert = (source) => rollback('Revert', { source });

/** Rolls a source back to the files of an earlier commit. */
export const goBackTo = (source, revision) => rollback('Roll back to this commit', { source, revision });

/** Makes the revert that was not safe to make automatically when the rollout of a commit failed. */
export const revertFailed = (source, failed) => rollback('Revert the commits at fault', { source, failed });

/** A button that shows the changes and the risks of a rollback before it is made. */
const rollback = (label, request) =>
  mayCall('post', 'rollback') &&
  button(label, {
    text: 'Comparing commits…',
    async preview() {
      const report = await get(`mainstay/v1/rollback${query(request)}`);
      // An older leader ignores both parameters, and would roll back the main source instead.
      if (!report.source && (request.failed || request.source !== 'main')) {
        throw new Error('The leader is too old for this rollback: upgrade it.');
      }
      if (report.nothingToDo) return { text: `Nothing to roll back: ${report.nothingToDo}.` };
      const run = () => post(`mainstay/v1/rollback${query({ ...request, head: report.commit })}`);
      if (!report.plan) return { text: `${report.notice}.`, run };
      return {
        text: `This ${effect(report)} in a new commit, “${report.subject}”.`,
        details: plan(report.plan),
        run: report.plan.problems.length ? undefined : run,
      };
    },
  });

/** What a rollback does, as a predicate. */
function effect({ target, reverts = [] }) {
  if (target) return `restores the files of ${short(target)}`;
  const named = reverts.slice(0, REVERTS_MAX).map((id) => short(id));
  const more = reverts.length > named.length ? ` and ${reverts.length - named.length} more` : '';
  return `reverts ${named.join(', ') || 'the failed changes'}${more}`;
}

/** Brings a branch into the one that the cluster follows. */
export const promote = (branch) =>
  mayCall('post', 'promote') &&
  button('Promote', {
    text: `This merges ${branch} into the tracked branch.`,
    run: () => post(`mainstay/v1/promote${query({ revision: branch })}`),
  });

/** Lets a commit through that waits for a word: deletions, or a freeze. */
export const approve = (source, commit) =>
  mayCall('post', 'approve') &&
  button('Approve', {
    text: `This pushes an empty commit that approves ${short(commit)}.`,
    fields: [{ name: 'reason', label: 'Reason', required: true }],
    run: ({ reason }) => post(`mainstay/v1/approve${query({ source, revision: commit, reason })}`),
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
      post('mainstay/v1/freeze', {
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
    run: () => post('mainstay/v1/freeze', { name }),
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
    commit && h('a', { href: hrefs.commit(commit, source ?? 'main'), onclick: () => box.close() }, short(commit));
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
