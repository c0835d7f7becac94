// The namespace to which the UI is restricted, for a user who may not read the whole cluster.

import { query } from './server.js';

/** @typedef {{ namespace?: string, log: { server: string } }} Status */

const KEY = 'namespace';

/** The source that declares the others. */
export const MAIN_SOURCE = 'main';

/**
 * The source of an object that is in Git. Health lines and the tree leave out the name of the main source.
 * @param {{ source?: string }} line
 */
export const sourceOf = ({ source }) => source ?? MAIN_SOURCE;

/** What the server's reports cover. `mainstay ui --namespace` restricts them without being asked. */
export const scope = { isRestricted: false, namespace: '' };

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
}

/**
 * The path of a report or an action, limited to the chosen namespace unless it names another.
 * @param {string} route
 * @param {{ namespace?: string | null, [name: string]: unknown }} values
 */
export function reportPath(route, values = {}) {
  const namespace = values.namespace || chosenNamespace();
  return `mainstay/v1/${route}${query({ ...values, namespace })}`;
}

/** @param {string} source */
export const commitsPath = (source, rest = '') => reportPath(`commits${rest}`, { source });
