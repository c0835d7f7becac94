// The namespace to which the UI is restricted, for a user who may not read the whole cluster.

import { query } from './server.js';

/** @typedef {{ namespace?: string, log: { server: string }, ownSource?: { name: string } }} Status */

const KEY = 'namespace';

/** What the server's reports cover. `mainstay ui --namespace` restricts them without being asked. */
export const scope = { isRestricted: false, namespace: '', source: '' };

/** The namespace that was chosen in this tab, if any. */
export const chosenNamespace = () => sessionStorage.getItem(KEY) ?? '';

export const forgetNamespace = () => sessionStorage.removeItem(KEY);

/**
 * Reloads the page, so that nothing of the previous namespace stays.
 * @param {string} namespace
 */
export function chooseNamespace(namespace) {
  sessionStorage.setItem(KEY, namespace.trim());
  location.reload();
}

/** @param {{ status: Status, namespace?: string }} overview */
export function updateScope({ status, namespace }) {
  // The status of a namespace names no server.
  scope.isRestricted = !status.log.server;
  scope.namespace = scope.isRestricted ? chosenNamespace() || namespace || '' : '';
  scope.source = status.ownSource?.name ?? '';
}

/**
 * The path of a report, limited to the chosen namespace and its own source unless it names others.
 * @param {string} route
 * @param {{ namespace?: string | null, source?: string | null, [name: string]: unknown }} values
 */
export function reportPath(route, values = {}) {
  const namespace = values.namespace || chosenNamespace();
  const source = (values.source === 'main' && scope.source) || values.source;
  return `mainstay/v1/${route}${query({ ...values, namespace, source })}`;
}

/**
 * The path of the commits of exactly this source, even for a team that has its own.
 * @param {string} source
 */
export const commitsPath = (source, rest = '') =>
  `mainstay/v1/commits${rest}${query({ namespace: chosenNamespace(), source })}`;
