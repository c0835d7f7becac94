// Where a field comes from: links to its line and its commit with a dialog for both, or its controller.

import { ask } from '../actions.js';
import { h } from '../draw.js';
import { hrefs, when } from '../parts.js';
import { short } from '../text.js';
import { RUNTIME_FIELDS, accountOf, commitsOf, getManifest, overview } from './data.js';
import { listing } from './listing.js';
import { isEqual } from './merge.js';
import { isSecret, onRequest } from './secrets.js';

/** @import { Fields } from '../resources/api.js' */
/** @import { Data, Manifest, Origin } from './data.js' */

const CONTEXT_LINES = 8;

const pointerOf = (/** @type {string[]} */ path) =>
  path.map((part) => `/${part.replaceAll('~', '~0').replaceAll('/', '~1')}`).join('');

/** The attributes of a link to the Git host. */
const external = (/** @type {string | undefined} */ href) =>
  href && /^https?:/.test(href) ? { href, target: '_blank', rel: 'noreferrer' } : null;

/**
 * Returns a function that names the controller that set a field, if any.
 * @param {Fields} live
 */
export function runtimeOrigins(live) {
  const sets = Object.entries(JSON.parse(live.metadata.annotations?.[RUNTIME_FIELDS] || '{}'));
  return (/** @type {string[]} */ path) => {
    const user = sets.find(([, set]) => covers(set, live, path))?.[0];
    return user && h('span', { class: 'origin runtime', title: user }, h('span', `Set by ${accountOf(user)}`));
  };
}

/** @type {(set: Fields, parent: any, path: string[]) => boolean} Whether FieldsV1 has a field, or one around it. */
function covers(set, parent, [name, ...rest]) {
  const value = parent?.[name];
  if (value === undefined) return false;
  const isItem = (/** @type {string} */ step) =>
    step.startsWith('k:')
      ? Object.entries(JSON.parse(step.slice(2))).every(([key, wanted]) => value?.[key] === wanted)
      : step === `i:${name}` || (step.startsWith('v:') && isEqual(JSON.parse(step.slice(2)), value));
  const step = Array.isArray(parent) ? Object.keys(set).find(isItem) : `f:${name}`;
  const below = step && set[step];
  return Boolean(below) && ('.' in below || !Object.keys(below).length || covers(below, value, rest));
}

/**
 * @param {Data} data
 * @param {string[]} path
 */
export function originLinks(data, path) {
  const { manifest } = data;
  const origin = manifest?.fields[pointerOf(path)];
  if (!origin) return null;
  const { file, line, commit: id } = origin;
  const preview = () => describe(data, path);
  const opens = { type: 'button', onclick: () => ask(path.join('.'), { text: 'Loading…', preview }) };
  const place = h('button', { ...opens, title: `${file}:${line}` }, `${file.split('/').pop()}:${line}`);
  if (!id) return h('span', { class: 'origin' }, place);
  const commit = manifest.commits[id];
  // The cluster has a page only for the commits that it remembers.
  const recent = overview()?.source === manifest.source ? overview()?.commits : [];
  const isKnown = [...recent, ...commitsOf(manifest.source)].some((one) => one.commit === id);
  const link = isKnown ? { href: hrefs.commit(id, manifest.source) } : external(commit?.url);
  return h(
    'span',
    { class: 'origin' },
    place,
    h(link ? 'a' : 'button', { ...(link ?? opens), class: 'id' }, short(id)),
    commit && h('span', { title: commit.subject }, `${commit.author.replace(/ <.*/, '')}: ${commit.subject}`),
  );
}

/**
 * @param {Data} data
 * @param {string[]} path
 */
async function describe(data, path) {
  // The line is read again with the files, because a push may have moved it.
  const manifest = await getManifest(data, data.manifest?.canReadFiles || undefined);
  const origin = manifest.fields[pointerOf(path)];
  if (!origin) return { text: 'This field is no longer in Git.' };
  const text = manifest.files?.[origin.file];
  const link = external(origin.url);
  const absence = manifest.canReadFiles
    ? 'The contents of this file are not available.'
    : 'To see the file here, you need permission to read all Secrets of its source.';
  return {
    text: [
      'Defined in ',
      h('code', `${origin.file}:${origin.line}`),
      '. ',
      link && h('a', link, 'Open on the Git host'),
    ],
    details: [
      commitFacts(manifest, origin),
      text === undefined ? h('p', { class: 'quiet' }, absence) : excerpt(data, origin, text),
    ],
  };
}

/**
 * @param {Manifest} manifest
 * @param {Origin} origin
 */
function commitFacts({ commits }, { commit: id }) {
  if (!id || !commits[id]) return null;
  const { author, subject, time, url } = commits[id];
  const link = external(url);
  const name = h(link ? 'a' : 'span', { ...link, class: 'id' }, short(id));
  return h('p', { class: 'facts' }, name, h('strong', subject), h('span', author), when(time));
}

/**
 * The lines around a field, as far as they describe this object: the rest of the file may contain Secrets.
 * @param {Data} data
 * @param {Origin} origin
 * @param {string} text
 */
function excerpt(data, { file, line }, text) {
  const lines = text
    .trimEnd()
    .split(/\r?\n/)
    .map((content, at) => ({ numbers: [at + 1], content, look: at + 1 === line ? 'busy' : '' }));
  const whole = listing(`All of ${file}`, lines);
  if (isSecret(data)) return onRequest('Show the file, with secret values', whole);
  const from = lines.findLastIndex(({ content }, at) => at < line && content.startsWith('---'));
  const to = lines.findIndex(({ content }, at) => at >= line && content.startsWith('---'));
  const own = lines.slice(from + 1, to < 0 ? undefined : to);
  const context = own.some(({ content }) => content.trimEnd() === `kind: ${data.key.kind}`) ? CONTEXT_LINES : 0;
  const near = own.filter(({ numbers }) => Math.abs(numbers[0] - line) <= context);
  return [listing(file, near), near.length < lines.length && onRequest('Show the whole file', whole)];
}
