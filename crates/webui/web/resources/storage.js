// The details of PersistentVolumeClaims, PersistentVolumes and ConfigMaps.

import { h } from '../draw.js';
import { section, state } from '../parts.js';
import { bytes } from '../text.js';
import { listed } from './cache.js';
import { link, tableSection } from './fields.js';
import { podState } from './pods.js';

/** @import { Fields } from './api.js' */
/** @import { Describe } from './details.js' */

/** @type {Describe} */
export function claim({ metadata: { namespace, name }, spec, status }) {
  const isThis = (/** @type {Fields} */ volume) => volume.persistentVolumeClaim?.claimName === name;
  const users = listed('Pod', namespace)
    ?.filter((pod) => pod.spec.volumes?.some(isThis))
    .map((pod) => {
      const { tone, word } = podState(pod);
      return [link('Pod', namespace, pod.metadata.name), state(tone, word), pod.spec.nodeName];
    });
  return {
    facts: {
      Status: status?.phase,
      Requested: spec.resources?.requests?.storage,
      Capacity: status?.capacity?.storage,
      'Access modes': spec.accessModes?.join(', '),
      'Storage class': link('StorageClass', '', spec.storageClassName),
      Volume: link('PersistentVolume', '', spec.volumeName),
    },
    sections: [tableSection('Used by', ['Pod', 'State', 'Node'], users, 'No pod uses this PVC.')],
  };
}

/** @type {Describe} */
export const volume = ({ metadata, spec, status }) => ({
  facts: {
    Status: status?.phase,
    Capacity: spec.capacity?.storage,
    'Access modes': spec.accessModes?.join(', '),
    'Reclaim policy': spec.persistentVolumeReclaimPolicy,
    'Storage class': link('StorageClass', '', spec.storageClassName),
    Claim: link('PersistentVolumeClaim', spec.claimRef?.namespace, spec.claimRef?.name),
    Node: link('Node', '', metadata.annotations?.['local.mainstay.io/node']),
    Source: spec.nfs ? `${spec.nfs.server}:${spec.nfs.path}` : (spec.csi?.driver ?? (spec.local ?? spec.hostPath)?.path),
  },
});

/** @type {Describe} */
export function configMap({ data = {}, binaryData = {}, immutable }) {
  const size = (/** @type {string} */ base64) => bytes(Math.floor(0.75 * base64.replaceAll('=', '').length));
  const binary = Object.entries(binaryData).map(([key, base64]) => [key, `(binary, ${size(base64)})`]);
  const entries = [...Object.entries(data), ...binary].map(([key, value]) =>
    h('div', { class: 'panel', key }, h('h3', key), h('pre', { tabindex: '0' }, value)),
  );
  return {
    facts: { Immutable: immutable && 'Yes' },
    sections: [section('Data', entries.length ? entries : h('p', { class: 'empty' }, 'No data.'))],
  };
}
