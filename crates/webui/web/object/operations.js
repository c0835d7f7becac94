// The buttons that restart and delete an object.

import { button } from '../actions.js';
import { now } from '../cluster.js';
import { may, nameOf, originOf } from './data.js';
import { confirmation, sendDelete, sendPatch } from './writes.js';

/** @import { Data } from './data.js' */

const RESTARTABLE = ['Deployment', 'StatefulSet', 'DaemonSet'];
const LOADING = 'Checking what this changes…';

/** What a deletion takes with it, by kind. */
const LOSSES = new Map([
  ['Namespace', 'Every object in it is deleted too.'],
  ['CustomResourceDefinition', 'All of its custom resources are deleted too.'],
  ['PersistentVolumeClaim', 'Its data may be deleted too, and reverting a commit does not restore data.'],
  ['PersistentVolume', 'Its data may be deleted too, and reverting a commit does not restore data.'],
]);

/**
 * The same as `kubectl rollout restart`.
 * @param {Data} data
 */
export function restartButton(data) {
  if (!RESTARTABLE.includes(data.kind.id) || !may('patch', data)) return null;
  const [name, spec] = [nameOf(data.key), data.live?.spec];
  async function preview() {
    if (spec.paused) return { text: `${name} is paused. Resume it before you restart it.` };
    const annotations = {
      'kubectl.kubernetes.io/restartedAt': new Date(now()).toISOString().replace(/\.\d+/, ''),
    };
    const patch = { spec: { template: { metadata: { annotations } } } };
    const text =
      spec.updateStrategy?.type === 'OnDelete'
        ? `${name} has the OnDelete strategy: its pods are replaced only when you delete them.`
        : `This replaces all pods of ${name}.`;
    return { text, ...(await confirmation(data, (isPreview) => sendPatch(data, patch, isPreview))) };
  }
  return { ...button('Restart', { text: LOADING, preview }), key: 'restart' };
}

/** @param {Data} data */
export function deleteButton(data) {
  if (!may('delete', data)) return null;
  async function preview() {
    const question = await confirmation(data, (isPreview) => sendDelete(data, isPreview));
    const text = `This deletes ${nameOf(data.key)}. ${consequence(data, question.isCommit)}`;
    return { ...question, text, danger: true };
  }
  return { ...button('Delete', { text: LOADING, preview }), key: 'delete' };
}

/**
 * @param {Data} data
 * @param {boolean} isCommit
 */
function consequence({ kind, live }, isCommit) {
  const { place } = originOf(live);
  const owner = live?.metadata.ownerReferences?.[0];
  if (LOSSES.has(kind.id)) return LOSSES.get(kind.id);
  if (isCommit) return '';
  if (place) return `The cluster recreates it from ${place}.`;
  return owner ? `Its owner, ${owner.kind} ${owner.name}, may replace it.` : 'It cannot be restored from Git.';
}
