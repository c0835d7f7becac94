// The Edit tab: a draft of an object, its review, and its errors. No error changes the draft.

import { ask } from '../actions.js';
import { h } from '../draw.js';
import { mark, table } from '../parts.js';
import { token } from '../server.js';
import { clock } from '../text.js';
import { ConflictError, editable, parseEdit, writeOf } from './change.js';
import { may, nameOf, originOf, overview } from './data.js';
import { textDiff } from './diff.js';
import { createEditor } from './editor.js';
import { isEqual } from './merge.js';
import { HIDDEN, isSecret, masked } from './secrets.js';
import { confirmation } from './writes.js';
import { toYaml } from './yaml.js';

/** @import { KubeObject } from '../resources/api.js' */
/** @import { Data, Tab } from './data.js' */
/** @import { Conflict } from './merge.js' */

/**
 * @typedef {object} Draft
 * @property {Data} data
 * @property {KubeObject} base
 * @property {string} original The text of `base`.
 * @property {boolean} isMasked
 * @property {ReturnType<typeof createEditor>} editor
 * @property {() => void} redraw
 * @property {boolean} [isBusy]
 * @property {Error & { offset?: number }} [error]
 */

/**
 * Drafts outlive a visit to another view. They are only in memory, because they may contain secrets.
 * @type {Map<string, Draft>}
 */
const drafts = new Map();

const idOf = (/** @type {Data} */ { path }) => `${token()} ${path}`;
const isChanged = (/** @type {Draft} */ { editor, original }) => editor.text() !== original;

addEventListener('beforeunload', (event) => {
  if ([...drafts.values()].some(isChanged)) event.preventDefault();
});

/** @param {Draft} draft */
function discard({ editor, data }) {
  editor.destroy();
  drafts.delete(idOf(data));
}

/**
 * A draft follows the live object until the user starts to work on it.
 * @param {Data} data
 * @param {() => void} redraw
 */
function draftOf(data, redraw) {
  const base = data.live && editable(data.live);
  const known = drafts.get(idOf(data));
  if (known && (isChanged(known) || document.activeElement === known.editor.node || isEqual(known.base, base))) {
    return Object.assign(known, { data });
  }
  for (const other of drafts.values()) if (!isChanged(other)) discard(other);
  if (!base || !may('patch', data)) return null;
  const original = toYaml(masked(base, data));
  const editor = createEditor(original, { onChange: redraw, onSubmit: () => review(draft) });
  /** @type {Draft} */
  const draft = { data, base, original, isMasked: isSecret(data), editor, redraw };
  drafts.set(idOf(data), draft);
  return draft;
}

/** @type {Tab} */
export function editTab(data, redraw) {
  const draft = draftOf(data, redraw);
  if (!draft)
    return data.live && h('p', { class: 'empty' }, `Editing requires permission to patch ${nameOf(data.key)}.`);
  const { editor, isBusy } = draft;
  const disabled = !isChanged(draft);
  const plain = data.kind.id === 'Secret' ? ' Write new values in plain text under stringData.' : '';
  return [
    draft.isMasked && h('p', { class: 'quiet' }, `A value that you leave as ${HIDDEN} does not change.${plain}`),
    originOf(data.live).place && overview()?.status.freezes?.map(freezeNotice),
    problem(draft),
    h('div', { key: editor, mount: (/** @type {Element} */ parent) => parent.append(editor.node) }),
    h(
      'div',
      { class: 'facts', key: 'buttons' },
      h(
        'span',
        { class: 'buttons' },
        h(
          'button',
          { class: 'main', disabled, onclick: () => review(draft) },
          isBusy ? 'Checking…' : 'Review changes',
        ),
        h('button', { disabled, onclick: () => confirmDiscard(draft) }, 'Discard'),
      ),
      h('span', h('kbd', 'Ctrl'), ' ', h('kbd', 'Enter'), ' to review. Nothing changes until you confirm.'),
    ),
  ];
}

/** @param {{ name: string, until: string, reason: string, only?: string[] }} freeze */
function freezeNotice({ name, until, reason, only = [] }) {
  const limit = only.length ? ` (${only.join(', ')})` : '';
  const text = `Frozen until ${clock(until)}: ${reason}${limit}. Edits that this freeze covers are rejected.`;
  return h('p', { class: 'notice held', key: `freeze ${name}` }, mark('held'), h('span', text));
}

/** @param {Draft} draft */
function confirmDiscard(draft) {
  const run = () => {
    discard(draft);
    draft.redraw();
    return {};
  };
  ask('Discard', { text: 'This replaces your text with the live object.', danger: true, run });
}

/**
 * @param {Draft} draft
 * @param {Conflict[]} accepted
 */
async function review(draft, accepted = []) {
  if (draft.isBusy) return;
  const { data, base, editor, redraw } = draft;
  const text = editor.text();
  Object.assign(draft, { isBusy: true, error: undefined });
  redraw();
  try {
    const edited = parseEdit(text, base, draft.isMasked);
    const { isCommit, hasDiff, details, run } = await confirmation(data, writeOf(data, base, edited, accepted));
    if (!editor.node.isConnected) return;
    if (editor.text() !== text) throw new Error('The text changed during the check. Review it again.');
    const after = toYaml(masked(edited, data));
    ask(isCommit ? 'Commit' : 'Apply', {
      text: `This changes ${nameOf(data.key)}.`,
      details: [details, !hasDiff && after !== draft.original && textDiff(draft.original, after, 'Your changes')],
      run: () => save(draft, run),
    });
  } catch (error) {
    draft.error = /** @type {Error} */ (error);
    if (draft.error.offset !== undefined) editor.goTo(draft.error.offset);
  } finally {
    draft.isBusy = false;
    redraw();
    document.getElementById('edit-problem')?.scrollIntoView({ block: 'nearest' });
  }
}

/**
 * @param {Draft} draft
 * @param {() => Promise<{ result: any }>} run
 */
async function save(draft, run) {
  const text = draft.editor.text();
  try {
    const outcome = await run();
    // The next draft starts from the result, even before the page has read the object again.
    draft.data.live = outcome.result;
    // The user can close the dialog and keep typing while the commit is pushed.
    if (draft.editor.text() === text) discard(draft);
    return outcome;
  } catch (error) {
    draft.error = /** @type {Error} */ (error);
    throw error;
  } finally {
    draft.redraw();
  }
}

/** @param {Draft} draft */
function problem(draft) {
  const { error } = draft;
  if (!error) return null;
  const value = (/** @type {unknown} */ any) => {
    if (any === undefined) return '(none)';
    return h('code', draft.isMasked ? HIDDEN : JSON.stringify(any));
  };
  const choice = (/** @type {Conflict[]} */ conflicts) => [
    table({
      caption: 'Conflicts',
      hidden: true,
      empty: '',
      columns: ['Field', ['Their value', 'conflict-value'], ['Your value', 'conflict-value']],
      rows: conflicts.map(({ path, mine, theirs }) => ({
        key: path,
        cells: [h('code', path), value(theirs), value(mine)],
      })),
    }),
    h('p', h('button', { onclick: () => review(draft, conflicts) }, 'Review with my values')),
  ];
  return h(
    'section',
    { class: 'card bad', key: 'problem', id: 'edit-problem' },
    h('p', { class: 'message', role: 'alert' }, error.message),
    error instanceof ConflictError && choice(error.conflicts),
  );
}
