// API discovery: the kinds that the cluster serves, and the paths of their objects.

import { get } from '../server.js';

/**
 * @typedef {object} Kind
 * @property {string} id The kind's name in addresses: `Service`, or `Service.example.org` if that is taken.
 * @property {string} kind
 * @property {string} group
 * @property {string} version
 * @property {string} apiVersion
 * @property {string} resource The plural in paths.
 * @property {boolean} namespaced
 * @property {string[]} verbs
 * @property {string[]} shortNames
 */

/**
 * @typedef {object} Metadata
 * @property {string} name
 * @property {string} [namespace]
 * @property {string} [uid]
 * @property {string} [resourceVersion]
 * @property {string} [creationTimestamp]
 * @property {string} [deletionTimestamp]
 * @property {Record<string, string>} [labels]
 * @property {Record<string, string>} [annotations]
 * @property {{ apiVersion: string, kind: string, name: string, uid: string }[]} [ownerReferences]
 */

/**
 * @typedef {Record<string, any>} Fields A part of an object whose schema depends on its kind.
 * @typedef {{ apiVersion: string, kind: string, metadata: Metadata } & Fields} KubeObject
 */

const DISCOVERY = 'application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList';
const KEPT_MS = 30_000;

/** @type {{ at: number, kinds: Kind[] } | null} */
let known = null;

/**
 * Every kind, in its preferred version.
 * @returns {Promise<Kind[]>}
 */
export const kinds = async () => (known && Date.now() - known.at < KEPT_MS ? known.kinds : discover());

async function discover() {
  const lists = await Promise.all(['api', 'apis'].map((path) => get(path, { headers: { accept: DISCOVERY } })));
  /** @type {Map<string, Kind>} */
  const found = new Map();
  // The server lists groups and versions in order of preference.
  for (const kind of lists.flatMap(({ items }) => items).flatMap(kindsOfGroup)) {
    const namesake = found.get(kind.kind);
    const id = namesake && namesake.group !== kind.group ? `${kind.kind}.${kind.group}` : kind.kind;
    if (!found.has(id)) found.set(id, { ...kind, id });
  }
  known = { at: Date.now(), kinds: [...found.values()] };
  return known.kinds;
}

/**
 * @param {{ metadata?: { name?: string }, versions?: { version: string, resources?: Fields[] }[] }} discovered
 * @returns {Omit<Kind, 'id'>[]}
 */
function kindsOfGroup({ metadata, versions = [] }) {
  const group = metadata?.name ?? '';
  return versions.flatMap(({ version, resources = [] }) =>
    resources
      .filter(({ responseKind }) => responseKind?.kind)
      .map(({ resource, responseKind, scope, verbs, shortNames }) => ({
        kind: responseKind.kind,
        group,
        version,
        apiVersion: group ? `${group}/${version}` : version,
        resource,
        namespaced: scope === 'Namespaced',
        verbs: verbs ?? [],
        shortNames: shortNames ?? [],
      })),
  );
}

/**
 * Fails if the cluster does not serve the kind.
 * @param {string} name `Deployment` or `Deployment.apps`, in any case.
 * @returns {Promise<Kind>}
 */
export async function findKind(name) {
  const isNamed = (/** @type {Kind} */ { kind, group }) =>
    [kind, `${kind}.${group}`].some((each) => each.toLowerCase() === name.toLowerCase());
  // Its CustomResourceDefinition may be newer than the cache.
  const kind = (await kinds()).find(isNamed) ?? (await discover()).find(isNamed);
  if (!kind) throw new Error(`The cluster has no resource of kind ${name}.`);
  return kind;
}

/**
 * The path of an object; without a name, that of its list.
 * @param {Pick<Kind, 'apiVersion' | 'resource' | 'namespaced'>} kind
 * @param {string} [namespace]
 * @param {string} [name]
 */
export function objectPath({ apiVersion, resource, namespaced }, namespace, name) {
  const parts = [...(namespaced && namespace ? ['namespaces', namespace] : []), resource, ...(name ? [name] : [])];
  return [apiVersion.includes('/') ? 'apis' : 'api', apiVersion, ...parts.map(encodeURIComponent)].join('/');
}
