// What the page of an object reads from the server.

import { mayDo } from '../access.js';
import { cluster } from '../cluster.js';
import { findKind, objectPath } from '../resources/api.js';
import { cached } from '../resources/cache.js';
import { healthLines, keyOf } from '../resources/health.js';
import { podState, podsOf as livePodsOf, statusesOf } from '../resources/pods.js';
import { commitsPath, sourceOf } from '../scope.js';
import { get, query } from '../server.js';

/** @import { Fields, Kind, KubeObject } from '../resources/api.js' */

/**
 * @typedef {{ kind: string, namespace: string, name: string }} Key
 * @typedef {{ container: string, exitCode: number, output?: string }} Crash
 * @typedef {{ object: string, reason: string, message: string, crash?: Crash, stateOnly?: true }} ObjectEvent
 * @typedef {{ file: string, line: number, commit?: string, url?: string }} Origin
 * @typedef {(data: Data, redraw: () => void) => unknown} Tab
 */

/**
 * @typedef {object} Step A `WhyStep`.
 * @property {string} what
 * @property {string} name
 * @property {string} says
 * @property {string} [state] Of an object.
 * @property {Fields} [pod] Of a pod.
 * @property {string} [source] Of a commit.
 * @property {string} [release] Of a commit: the object's Helm release, as `namespace/name`.
 */

/**
 * @typedef {object} Pod
 * @property {string} name
 * @property {string} state
 * @property {boolean} settled
 * @property {boolean} faulty
 * @property {string} [node]
 * @property {string} [message]
 * @property {number} [restarts]
 */

/**
 * @typedef {object} Manifest
 * @property {string} source
 * @property {string} commit
 * @property {KubeObject} desired
 * @property {{ desired: KubeObject, live: KubeObject }} comparable
 * @property {Record<string, Origin>} fields By JSON pointer.
 * @property {Record<string, { author: string, time: string, subject: string, url?: string }>} commits
 * @property {boolean} canReadFiles
 */

/**
 * @typedef {object} Data
 * @property {Key} key
 * @property {Kind} kind
 * @property {string} path
 * @property {KubeObject} [live]
 * @property {string} [absence] Why there is no live object.
 * @property {Manifest} [manifest]
 * @property {string} [manifestError]
 * @property {string} version Changes when the manifest may have changed.
 * @property {Fields} [report] The status report of an object that is in Git.
 * @property {Step[]} why
 * @property {Pod[]} pods
 * @property {ObjectEvent[]} events The newest first.
 * @property {Set<string>} revealed The keys whose values the user has asked for since opening the tab.
 */

/** @returns {Fields | null} */
export const overview = () => cluster.overview;

/** @type {(source: string) => Fields[]} The commits that the cluster remembers, the newest first. */
export const commitsOf = (source) => cached(`commits ${source}`, () => get(commitsPath(source))).value ?? [];

/** An object as events and plans name it. */
export const nameOf = (/** @type {Key} */ { kind, namespace, name }) =>
  `${kind} ${namespace ? `${namespace}/` : ''}${name}`;

export const healthOf = (/** @type {Key} */ key) => healthLines().get(keyOf(key));

export const workloadOf = (/** @type {Key} */ key) =>
  overview()?.workloads.find((/** @type {Key} */ one) => nameOf(one) === nameOf(key));

/**
 * The `file:line` and the commit of an object that is in Git.
 * @param {Fields} [object]
 * @returns {{ place?: string, commit?: string }}
 */
export function originOf(object) {
  const annotations = object?.metadata?.annotations;
  return { place: annotations?.['mainstay.io/source'], commit: annotations?.['mainstay.io/commit'] };
}

/**
 * The source of an object that is in Git, or of its owner, and its Helm release.
 * @param {Data} data
 * @returns {{ source?: string, release?: string }}
 */
export function applicationOf({ key, manifest, why }) {
  const line = /** @type {Fields | undefined} */ (healthOf(key));
  const step = why.find(({ what }) => what === 'commit');
  return { source: manifest?.source ?? (line?.commit ? sourceOf(line) : step?.source), release: step?.release };
}

export const CREATED_BY = 'local.mainstay.io/created-by';
export const RUNTIME_FIELDS = 'local.mainstay.io/runtime-fields';

/** A ServiceAccount as `namespace/name`; other users keep their names. */
export const accountOf = (/** @type {string} */ user) => user.replace(/^system:serviceaccount:(.*):/, '$1/');

/** @type {(verb: string, data: Data) => boolean} */
export const may = (verb, { live, kind: { group, resource, verbs }, key: { namespace, name } }) =>
  Boolean(live) && verbs.includes(verb) && mayDo({ group, resource, verb, namespace, name });

/**
 * @param {Pick<Data, 'kind' | 'key'>} data
 * @param {true} [files]
 * @returns {Promise<Manifest & { files?: Record<string, string> }>}
 */
export function getManifest({ kind: { kind, group }, key: { namespace, name } }, files) {
  const object = `${kind.toLowerCase()}${group ? `.${group}` : ''}/${name}`;
  return get(`mainstay/v1/manifest${query({ object, namespace, files })}`);
}

/**
 * @param {string[]} parts The kind, the namespace or `-`, and the name.
 * @param {boolean} needsManifest
 * @param {Data} [previous]
 * @returns {Promise<Data>}
 */
export async function load([id, place, name], needsManifest, previous) {
  if (!name) throw new Error('The URL must name a kind, a namespace and an object.');
  const kind = await findKind(id);
  const namespace = kind.namespaced ? place : '';
  const key = { kind: kind.kind, namespace, name };
  const path = objectPath(kind, namespace, name);
  // A user may be allowed to read the object but not the reports, or the reverse.
  /** @type {(route: string, values: object) => Promise<any[]>} */
  const list = (route, values) => get(`mainstay/v1/${route}${query(values)}`).catch(() => []);
  const [found, why, reports, events] = await Promise.all([
    getLive(path, key),
    list('why', { object: `${kind.id.toLowerCase()}/${name}`, namespace }),
    list('objects', key),
    list('events', { namespace }),
  ]);
  const report = reports.find((one) => nameOf(one) === nameOf(key));
  const pods = await podsOf(found.live, report, why);
  const about = new Set([key, ...pods.map(({ name }) => ({ kind: 'Pod', namespace, name }))].map(nameOf));
  const heads = overview()?.status.sources.map((/** @type {Fields} */ { observedCommit }) => observedCommit);
  /** @type {Data} */
  const data = {
    ...found,
    key,
    kind,
    path,
    report,
    why,
    pods,
    events: events.filter((event) => about.has(event.object)).reverse(),
    version: `${found.live?.metadata.resourceVersion} ${overview()?.commits[0]?.commit} ${overview()?.status.running?.commit} ${heads}`,
    revealed: previous?.revealed ?? new Set(),
  };
  // Only its manifest tells whether a ConfigMap is sealed.
  if (!originOf(data.live).place || !(needsManifest || kind.id === 'ConfigMap')) return data;
  if (previous?.manifest && previous.version === data.version) return { ...data, manifest: previous.manifest };
  return getManifest(data).then(
    (manifest) => ({ ...data, manifest }),
    (error) => ({ ...data, manifestError: error.message }),
  );
}

/** @type {(path: string, key: Key) => Promise<Pick<Data, 'live' | 'absence'>>} */
const getLive = (path, key) =>
  get(path).then(
    (live) => ({ live }),
    (error) => {
      if (error.status === 404) return { absence: `${nameOf(key)} does not exist.` };
      if (error.status === 403) return { absence: error.message };
      throw error;
    },
  );

/**
 * Only objects in Git have a report. The diagnosis lists the pods of the others.
 * A report rounds the restarts, so these come from the live pods if the user may list them.
 * @param {KubeObject | undefined} live
 * @param {Fields | undefined} report
 * @param {Step[]} why
 * @returns {Promise<Pod[]>}
 */
async function podsOf(live, report, why) {
  const diagnosed = new Map(why.flatMap(({ pod }) => (pod ? [[pod.name, pod]] : [])));
  /** @type {any[]} */
  const pods = report?.pods ?? [...diagnosed.values()];
  const objects = live && pods.length ? await livePodsOf(live).catch(() => []) : [];
  const byName = new Map(objects.map((object) => [object.metadata.name, object]));
  return pods.map((pod) => {
    const object = byName.get(pod.name);
    const exact = object && statusesOf(object).reduce((sum, { restartCount = 0 }) => sum + restartCount, 0);
    return {
      ...pod,
      restarts: exact ?? diagnosed.get(pod.name)?.restarts ?? pod.restarts,
      faulty: Boolean(object && podState(object).tone === 'bad'),
      settled: pod.ready || ['Succeeded', 'Completed'].includes(pod.state),
    };
  });
}
