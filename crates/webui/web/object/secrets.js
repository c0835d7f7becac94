// Keeps the values of Secrets and sealed ConfigMaps off the screen until the user asks for them.

import { draw, h } from '../draw.js';
import { section, table } from '../parts.js';

/** @import { KubeObject } from '../resources/api.js' */
/** @import { Data } from './data.js' */

/** The server uses the same placeholder. */
export const HIDDEN = '(hidden)';

const VALUE_FIELDS = ['data', 'stringData', 'binaryData'];

/** kubectl and other tools keep a copy of the object in an annotation. */
const COPY = /\b(data|stringData|binaryData)"?\s*:/;

/** @param {Data} data */
export function isSecret({ kind, manifest, manifestError }) {
  if (kind.id !== 'ConfigMap') return kind.id === 'Secret';
  const isSealed = VALUE_FIELDS.some((field) => Object.values(manifest?.desired[field] ?? {}).includes(HIDDEN));
  return isSealed || Boolean(manifestError);
}

/**
 * The object with a placeholder for each secret value.
 * @param {KubeObject} object
 * @param {Data} data
 */
export function masked(object, data) {
  if (!isSecret(data)) return object;
  const copy = structuredClone(object);
  for (const field of VALUE_FIELDS) {
    for (const key of Object.keys(copy[field] ?? {})) copy[field][key] = HIDDEN;
  }
  const annotations = copy.metadata?.annotations ?? {};
  for (const [key, value] of Object.entries(annotations)) if (COPY.test(value)) annotations[key] = HIDDEN;
  return copy;
}

/**
 * Puts the original values where an edit has left placeholders. Also folds `stringData` into `data`, as the
 * server would, so that it conflicts with a concurrent change of the same key.
 * @param {KubeObject} edited
 * @param {KubeObject} original
 */
export function unmasked(edited, original) {
  const copy = structuredClone(edited);
  const maps = VALUE_FIELDS.map((field) => [copy[field], original[field]]);
  for (const [values, old = {}] of [...maps, [copy.metadata.annotations, original.metadata.annotations]]) {
    for (const key of Object.keys(values ?? {}).filter((key) => values[key] === HIDDEN)) {
      if (!Object.hasOwn(old, key)) throw new Error(`${key} is a new key: replace ${HIDDEN} with its value.`);
      values[key] = old[key];
    }
  }
  if (copy.kind !== 'Secret' || copy.stringData?.constructor !== Object) return copy;
  for (const [key, value] of Object.entries(copy.stringData)) {
    if (typeof value !== 'string') throw new Error(`stringData.${key} must be a string: put it in quotes.`);
    copy.data = { ...copy.data, [key]: encode(value) };
  }
  delete copy.stringData;
  return copy;
}

const encode = (/** @type {string} */ text) =>
  btoa(Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join(''));

/** @param {string} base64 */
function decode(base64) {
  try {
    const bytes = Uint8Array.from(atob(base64), (character) => character.charCodeAt(0));
    return new TextDecoder('utf-8', { fatal: true }).decode(bytes);
  } catch {
    return `Binary data, in base64: ${base64}`;
  }
}

/**
 * A button that adds `key` to the revealed values, or removes it.
 * @param {Data} data
 * @param {string} key
 * @param {() => void} redraw
 * @param {string} [look] The class of the key in the label.
 */
export function revealButton({ revealed }, key, redraw, look) {
  const onclick = () => {
    if (!revealed.delete(key)) revealed.add(key);
    redraw();
  };
  return h(
    'button',
    { type: 'button', onclick },
    revealed.has(key) ? 'Hide ' : 'Show ',
    h('span', { class: look }, key),
  );
}

/**
 * The keys of a Secret, each with a button for its decoded value.
 * @param {Data} data
 * @param {() => void} redraw
 */
export function secretData(data, redraw) {
  if (data.kind.id !== 'Secret') return h('p', { class: 'quiet' }, 'To see the hidden values, open Live YAML.');
  const rows = Object.entries(data.live?.data ?? {}).map(([key, value]) => ({
    key,
    cells: [
      h('code', key),
      data.revealed.has(key) ? h('pre', decode(value)) : h('span', { class: 'quiet' }, HIDDEN),
      revealButton(data, key, redraw, 'unseen'),
    ],
  }));
  const columns = ['Key', ['Value', 'long secret-value'], 'Actions'];
  return section('Data', table({ caption: 'Data', hidden: true, columns, rows, empty: 'No data.' }));
}

/**
 * Content that enters the document only while the user has it expanded.
 * @param {string} label
 * @param {unknown} content
 */
export function onRequest(label, content) {
  const mount = (/** @type {HTMLDetailsElement} */ node) => {
    const show = () => draw(node, h('summary', label), node.open && content);
    node.ontoggle = show;
    show();
  };
  return h('details', { class: 'on-request', key: label, mount });
}
