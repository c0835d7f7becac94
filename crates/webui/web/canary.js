// A canary or blue-green release: its steps, both versions side by side, its decisions and its buttons.

import { mayDo } from './access.js';
import { button } from './actions.js';
import { cluster } from './cluster.js';
import { h } from './draw.js';
import { bar, commitLink, objectLink, state, table, when } from './parts.js';
import { MAIN_SOURCE } from './scope.js';
import { get, post, query } from './server.js';
import { grouped, short } from './text.js';

/**
 * @typedef {object} Version A `VersionReport`.
 * @property {string} namespace
 * @property {string} deployment
 * @property {'stable' | 'canary'} version
 * @property {string} commit
 * @property {string[]} images
 * @property {number} weight
 * @property {number} desired
 * @property {number} available
 * @property {number} requests
 * @property {number} errors
 * @property {number | null} p90Ms
 */

/** @typedef {{at: number, action: string, weight: number, by: string, reason: string}} Decision */

/**
 * @typedef {object} Release A `CanaryReport`.
 * @property {string} source
 * @property {string} commit
 * @property {'Canary' | 'BlueGreen'} strategy
 * @property {keyof typeof TONES} phase
 * @property {string[]} deployments As `namespace/name`.
 * @property {{weight: number, seconds?: number}[]} steps
 * @property {number} step The number of finished steps.
 * @property {number} [stepStartedAt]
 * @property {boolean} paused
 * @property {string} message
 * @property {Decision[]} decisions
 * @property {Version[]} versions
 * @property {string[]} previews
 */

const TONES = { Progressing: 'busy', Promoted: 'good', Aborted: 'bad', Superseded: 'idle' };

/** The releases that have two versions. */
export function releases() {
  const overview = /** @type {{status: {canaries?: Release[]}} | null} */ (cluster.overview);
  return overview?.status.canaries ?? [];
}

/**
 * The release of a commit, while it has two versions.
 * @param {string} source
 * @param {string} commit
 */
export const activeRelease = (source, commit) =>
  releases().find((one) => one.source === source && one.commit === commit);

/**
 * The release of a commit as its Commit object records it, if the user may read that.
 * @param {string} source
 * @param {string} commit
 * @returns {Promise<Release | undefined>}
 */
export async function recordedRelease(source, commit) {
  const name = source === MAIN_SOURCE ? commit : `${source}.${commit}`;
  const object = await get(`apis/mainstay.io/v1/commits/${encodeURIComponent(name)}`).catch(() => null);
  const status = object?.status?.canary;
  return status && { ...status, source, commit, versions: [], previews: [] };
}

/** @param {Release} release */
export function releaseCard(release) {
  const { source, commit, phase, message, versions, previews, decisions } = release;
  const name = release.strategy === 'BlueGreen' ? 'Blue-green release' : 'Canary release';
  const isPaused = phase === 'Progressing' && release.paused;
  const tone = isPaused ? 'held' : TONES[phase];
  // The message of a finished release repeats its last decision.
  const isDecided = decisions.at(-1)?.action === phase;
  return h(
    'section',
    { class: `card release ${tone}`, key: `release ${source} ${commit}`, 'aria-label': `${name} ${short(commit)}` },
    h(
      'div',
      { class: 'headline' },
      state(tone, isPaused ? 'Paused' : phase),
      h('h2', name),
      commitLink(commit, source),
      buttons(release),
    ),
    stepList(release),
    message && !isDecided ? h('p', { class: 'message' }, message) : null,
    versions.length
      ? versionTable(release)
      : h('p', { class: 'facts' }, release.deployments.map((path) => objectLink(`Deployment ${path}`))),
    previews.length ? h('p', { class: 'facts' }, 'Preview:', previews.map((one) => h('code', one))) : null,
    decisions.length ? h('ol', { class: 'decisions', 'aria-label': 'Decisions' }, decisions.map(decision)) : null,
  );
}

/** @param {number} milliseconds Since the Unix epoch. */
const age = (milliseconds) => when(new Date(milliseconds).toISOString());

/** @param {number} [seconds] */
function duration(seconds) {
  if (seconds === undefined) return 'manual';
  return seconds > 0 && seconds % 60 === 0 ? `${seconds / 60} min` : `${seconds} s`;
}

/** @param {Release} release */
function stepList({ steps, step, stepStartedAt, phase }) {
  const reached = { Progressing: 'current', Promoted: 'done', Aborted: 'failed', Superseded: 'next' }[phase];
  const items = [...steps, { weight: 100 }].map(({ weight, seconds }, at) => {
    const look = at < step ? 'done' : at === step ? reached : 'next';
    const started = look === 'current' && stepStartedAt ? [', started ', age(stepStartedAt)] : null;
    return h(
      'li',
      { class: look, 'aria-current': look === 'current' ? 'step' : null },
      h('span', { class: 'name' }, `${weight}%`),
      h('span', { class: 'took' }, at < steps.length ? [duration(seconds), started] : 'promotion'),
    );
  });
  return h('ol', { class: 'steps', 'aria-label': 'Steps' }, items);
}

/** @param {Release} release */
function versionTable({ versions, source }) {
  const rows = versions.map((one) => ({
    key: `${one.namespace}/${one.deployment} ${one.version}`,
    cells: [
      [objectLink(`Deployment ${one.namespace}/${one.deployment}`), ` ${one.version}`],
      commitLink(one.commit, source),
      bar(one.weight, 100, `${one.weight}%`),
      `${one.available}/${one.desired}`,
      grouped(one.requests),
      one.requests ? `${((100 * one.errors) / one.requests).toFixed(1)}%` : '–',
      one.p90Ms === null ? '–' : `${grouped(Math.ceil(one.p90Ms))} ms`,
      h('code', one.images.join(', ')),
    ],
  }));
  const numbers = ['Pods', 'Requests', 'Errors', 'P90'].map((name) => [name, 'number']);
  const columns = ['Version', 'Commit', ['Traffic', 'amount'], ...numbers, 'Images'];
  return table({ caption: 'Versions', hidden: true, columns, rows, empty: '' });
}

/** @param {Decision} decision */
function decision({ at, action, weight, by, reason }) {
  const text = `${action} ${action === 'Aborted' ? 'at' : 'from'} ${weight}% by ${by}${reason && `: ${reason}`}`;
  return h('li', { class: 'message' }, text, h('span', { class: 'quiet' }, ' · ', age(at)));
}

/** @param {Version} version */
const mayPatch = ({ namespace, deployment: name }) =>
  mayDo({ group: 'apps', resource: 'deployments', verb: 'patch', namespace, name });

/** @param {Release} release */
function buttons(release) {
  const { commit, phase, versions, deployments, steps, step, stepStartedAt } = release;
  if (phase !== 'Progressing' || !versions.length || !versions.every(mayPatch)) return null;
  /** @type {(label: string, action: string, text: string) => object} */
  const one = (label, action, text) =>
    button(label, {
      text,
      fields: [{ name: 'reason', label: 'Reason', required: true }],
      run: (/** @type {{reason: string}} */ { reason }) => decide(release, action, reason),
    });
  const traffic = `the traffic of ${deployments.join(', ')}`;
  const gives = (weight = 100) => `gives ${short(commit)} ${weight}% of ${traffic}.`;
  return h(
    'span',
    { class: 'buttons' },
    step < steps.length &&
      stepStartedAt &&
      one('Promote', 'promote', `This ends step ${step + 1} and ${gives(steps[step + 1]?.weight)}`),
    step + 1 < steps.length && one('Promote fully', 'promoteFull', `This skips all steps and ${gives()}`),
    one('Abort', 'abort', `This aborts the release of ${short(commit)} and returns ${traffic} to the stable version.`),
  );
}

/**
 * @param {Release} release As it was when the dialog opened.
 * @param {string} action A `CanaryVerb`.
 * @param {string} reason
 */
async function decide({ source, commit, step, versions: [{ namespace, deployment }] }, action, reason) {
  if (action === 'promote' && activeRelease(source, commit)?.step !== step) {
    throw new Error('This step has already ended. Close this dialog and check the release.');
  }
  await post(`mainstay/v1/canary${query({ namespace })}`, { deployment, action, reason, commit });
  // The dialog would present the `commit` of the response as a new one.
  return {};
}
