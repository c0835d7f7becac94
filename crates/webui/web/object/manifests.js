// The tabs with the live YAML, the desired YAML, and their diff.

import { h } from '../draw.js';
import { commitLink, commitWord, mark } from '../parts.js';
import { commitsOf } from './data.js';
import { textDiff } from './diff.js';
import { listing } from './listing.js';
import { isEqual } from './merge.js';
import { originLinks, runtimeOrigins } from './origin.js';
import { isSecret, masked, revealButton } from './secrets.js';
import { toYaml, yamlLines } from './yaml.js';

/** @import { Fields } from '../resources/api.js' */
/** @import { Data, Tab } from './data.js' */

const COPIED_MS = 2000;

/**
 * The last object as YAML. Every change in the cluster redraws the page, but few change this object.
 * @type {{ json: string, text: string, lines: ReturnType<typeof yamlLines> } | undefined}
 */
let formatted;

/** @type {(object: Fields | undefined, path: string[]) => unknown} */
const valueAt = (object, path) => path.reduce((value, key) => value?.[key], object);

/** @type {Tab} */
export function liveTab(data, redraw) {
  const { live, manifest } = data;
  if (!live) return null;
  const hidden = masked(live, data);
  const shown = data.revealed.has('values') ? live : hidden;
  const desired = manifest && masked(manifest.desired, data);
  const setBy = runtimeOrigins(live);
  // A value that differs from the manifest's does not come from its line.
  const aside = (/** @type {string[]} */ path) => {
    const isString = path[0] === 'data' && desired?.stringData?.[path[1]] !== undefined;
    const inGit = isString ? ['stringData', path[1]] : path;
    return setBy(path) || (isEqual(valueAt(hidden, path), valueAt(desired, inGit)) && originLinks(data, inGit));
  };
  const object = { ...shown, metadata: { ...shown.metadata, managedFields: undefined } };
  const heading = [
    h('span', 'The object in the cluster, without managedFields'),
    isSecret(data) && revealButton(data, 'values', redraw),
  ];
  return [data.manifestError && noManifest(data), yamlListing('Live YAML', object, heading, aside)];
}

/** @type {Tab} */
export function desiredTab(data) {
  const { manifest } = data;
  if (!manifest) return noManifest(data);
  const heading = h(
    'p',
    `Rendered from source ${manifest.source} at `,
    commitLink(manifest.commit, manifest.source),
  );
  return [
    unapplied(manifest.source),
    yamlListing('Desired YAML', masked(manifest.desired, data), heading, (path) => originLinks(data, path)),
  ];
}

/** @param {string} source */
function unapplied(source) {
  const [newest] = commitsOf(source);
  if (!['Held', 'Refused'].includes(newest?.state)) return null;
  const text = ['This tab uses the applied commit. The latest one, ', commitLink(newest.commit, source), `, is ${commitWord(newest)}.`];
  return h('p', { class: 'notice held', key: 'unapplied' }, mark('held'), h('span', text));
}

/** @type {Tab} */
export function diffTab(data) {
  if (!data.manifest) return noManifest(data);
  const { comparable, source } = data.manifest;
  const [inGit, replicas] = [data.manifest.desired, comparable.desired].map(({ spec }) => spec?.replicas);
  const isScaled = Number.isInteger(inGit) && inGit !== replicas;
  const notice = unapplied(source);
  const same = `No differences: the live object matches ${notice ? 'the applied commit' : 'Git'}.`;
  const [live, desired] = [masked(comparable.live, data), masked(comparable.desired, data)];
  const legend = [h('span', { class: 'state bad' }, '− Live'), h('span', { class: 'state good' }, '+ Desired')];
  const ignored = `${isSecret(data) ? 'Secret values, status' : 'Status'}, runtime fields and controller-managed metadata`;
  return [
    notice,
    isEqual(live, desired)
      ? h('p', { class: 'notice good' }, mark('good'), h('span', same))
      : textDiff(toYaml(live), toYaml(desired), h('span', { class: 'facts' }, legend)),
    isScaled && h('p', `The cluster manages spec.replicas, which is ${replicas}; Git has ${inGit}.`),
    h('p', { class: 'quiet' }, `${ignored} are not compared.`),
  ];
}

/** @param {Data} data */
function noManifest({ live, manifestError }) {
  if (manifestError)
    return h('p', { class: 'error', role: 'alert' }, `Cannot load the manifest: ${manifestError}`);
  return live && h('p', { class: 'empty' }, 'This object is not defined in Git.');
}

/**
 * @param {string} label
 * @param {Fields} object
 * @param {unknown} heading
 * @param {(path: string[]) => unknown} aside
 */
function yamlListing(label, object, heading, aside) {
  const json = JSON.stringify(object);
  if (formatted?.json !== json) {
    const text = toYaml(object);
    formatted = { json, text, lines: yamlLines(text) };
  }
  const lines = formatted.lines.map(({ content, path }, at) => ({
    numbers: [at + 1],
    content,
    aside: path && aside(path),
  }));
  return listing(label, lines, [heading, copyButton(formatted.text)]);
}

/** @param {string} text */
function copyButton(text) {
  const onclick = async (/** @type {{ target: HTMLElement }} */ { target }) => {
    target.textContent = await navigator.clipboard.writeText(text).then(
      () => 'Copied',
      () => 'Cannot copy',
    );
    setTimeout(() => (target.textContent = 'Copy'), COPIED_MS);
  };
  return h('button', { type: 'button', key: 'copy', 'aria-live': 'polite', onclick }, 'Copy');
}
