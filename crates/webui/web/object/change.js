// Turns edited text into a write that conflicts only with concurrent changes of the same fields.

import { Refusal, get } from '../server.js';
import { CREATED_BY, RUNTIME_FIELDS } from './data.js';
import { isEqual, merge, mergePatch } from './merge.js';
import { unmasked } from './secrets.js';
import { sendPatch } from './writes.js';
import { fromYaml } from './yaml.js';

/** @import { KubeObject } from '../resources/api.js' */
/** @import { Data } from './data.js' */
/** @import { Conflict } from './merge.js' */
/** @import { Write } from './writes.js' */

const ATTEMPTS_MAX = 8;

const MANAGED_ANNOTATIONS = [
  'mainstay.io/commit',
  'mainstay.io/source',
  CREATED_BY,
  RUNTIME_FIELDS,
  'deployment.kubernetes.io/revision',
  'kubectl.kubernetes.io/last-applied-configuration',
];

export class ConflictError extends Error {
  /** @param {Conflict[]} conflicts */
  constructor(conflicts) {
    const fields = conflicts.map(({ path }) => path).join(', ');
    super(`Someone else changed ${fields} while you were editing. Your text is still in the editor.`);
    this.conflicts = conflicts;
  }
}

/**
 * An object without its status and the metadata that the cluster manages.
 * @param {KubeObject} object
 * @returns {KubeObject}
 */
export function editable(object) {
  const { name, namespace, labels, annotations, finalizers } = /** @type {Record<string, any>} */ (
    object.metadata
  );
  const kept = Object.entries(annotations ?? {}).filter(([key]) => !MANAGED_ANNOTATIONS.includes(key));
  const own = kept.length ? Object.fromEntries(kept) : undefined;
  const metadata = { name, namespace, labels, annotations: own, finalizers };
  return { ...object, metadata, status: undefined };
}

/**
 * @param {string} text
 * @param {KubeObject} base What the editor was opened with.
 * @param {boolean} isMasked
 * @returns {KubeObject}
 */
export function parseEdit(text, base, isMasked) {
  const parsed = fromYaml(text);
  const identity = (/** @type {Partial<KubeObject> | null} */ object) => [
    object?.apiVersion,
    object?.kind,
    object?.metadata?.name,
    object?.metadata?.namespace,
  ];
  if (!isEqual(identity(parsed), identity(base))) {
    throw new Error('You cannot change or remove apiVersion, kind, metadata.name or metadata.namespace.');
  }
  const edited = isMasked ? unmasked(parsed, base) : parsed;
  if (isEqual(edited, base)) throw new Error('No field has changed. Comments and formatting are not saved.');
  return edited;
}

/**
 * With an empty map, a patch removes annotations one by one, and leaves the managed ones.
 * @param {KubeObject} object
 */
const withAnnotations = ({ metadata, ...rest }) => ({
  ...rest,
  metadata: { ...metadata, annotations: metadata.annotations ?? {} },
});

/**
 * @param {Data} data
 * @param {KubeObject} base
 * @param {KubeObject} edited
 * @param {Conflict[]} accepted The concurrent changes that the user has chosen to overwrite.
 * @returns {Write}
 */
export const writeOf = (data, base, edited, accepted) => async (isPreview) => {
  for (let attempt = 1; ; attempt += 1) {
    const live = await get(data.path);
    const [old, mine, theirs] = [base, edited, editable(live)].map(withAnnotations);
    /** @type {Conflict[]} */
    const conflicts = [];
    const patch = mergePatch(theirs, merge(old, mine, theirs, conflicts));
    if (!conflicts.every((one) => accepted.some((other) => isEqual(one, other))))
      throw new ConflictError(conflicts);
    if (isEqual(patch, {})) throw new Error('The object already has these values.');
    patch.metadata = { ...patch.metadata, resourceVersion: live.metadata.resourceVersion };
    try {
      return await sendPatch(data, patch, isPreview);
    } catch (error) {
      // Any update since the read, even of the status, calls for another merge.
      if (!(error instanceof Refusal && error.status === 409) || attempt === ATTEMPTS_MAX) throw error;
    }
  }
};
