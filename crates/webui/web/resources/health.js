// The health of objects, as the overview reports it.

import { cluster } from '../cluster.js';

/**
 * @typedef {{ kind: string, namespace?: string, name: string }} Reference
 * @typedef {{ state: string, settled: boolean, faulty: boolean, ready: number, desired: number }} Health
 * @typedef {Reference & Health & { message?: string }} HealthLine
 */

/** @param {Reference} object */
export const keyOf = ({ kind, namespace, name }) => `${kind} ${namespace ?? ''}/${name}`;

/** Every workload and every unhealthy object, by `keyOf`. */
export function healthLines() {
  const overview = /** @type {{ workloads: HealthLine[], others?: HealthLine[] } | null} */ (cluster.overview);
  return new Map([overview?.workloads ?? [], overview?.others ?? []].flat().map((line) => [keyOf(line), line]));
}
