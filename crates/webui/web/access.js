// What the user may do, as the server's own reviews say. Buttons for anything else are not shown.

import { reportPath } from './scope.js';
import { get, post } from './server.js';

/** Milliseconds for which an answer counts: roles change seldom, and the server checks each request. */
const KEPT_MS = 60_000;

const answers = new Map();
let redraw = () => {};

/** Calls `listener` when an answer arrives that a view asked for. */
export const onAnswer = (listener) => (redraw = listener);

/** After a login, everything is asked again. */
export const forget = () => answers.clear();

/** The server's answer to a question; undefined until it has arrived. */
function answerTo(key, ask) {
  const known = answers.get(key);
  if (!known || Date.now() - known.at > KEPT_MS) {
    answers.set(key, { at: Date.now(), value: known?.value });
    ask().then(
      (value) => {
        const differs = String(answers.get(key)?.value ?? false) !== String(value);
        answers.set(key, { at: Date.now(), value });
        if (differs) redraw();
      },
      // Without an answer there is no button; the next drawing after a minute asks again.
      () => {},
    );
  }
  return answers.get(key).value;
}

/** Whether the user may do something; false until the server has answered. */
function may(spec) {
  const review = { apiVersion: 'authorization.k8s.io/v1', kind: 'SelfSubjectAccessReview', spec };
  const ask = async () => {
    const answer = await post('apis/authorization.k8s.io/v1/selfsubjectaccessreviews', review);
    return answer.status.allowed === true;
  };
  return answerTo(JSON.stringify(spec), ask) ?? false;
}

/**
 * What the user may do to a source: `sync`, `rollback`, `approve` and `promote`.
 * @param {string} source
 * @returns {string[]}
 */
export function actionsOn(source) {
  const ask = async () => {
    const found = await get(reportPath('applications', { source }));
    return found.find((one) => one.source === source)?.actions ?? [];
  };
  return answerTo(`actions ${source}`, ask) ?? [];
}

/** Whether the user may send a request to one of the verbs' routes. */
export const mayCall = (verb, path) => may({ nonResourceAttributes: { verb, path: `/mainstay/v1/${path}` } });

/** Whether the user may do something to an object of Kubernetes. */
export const mayDo = (resourceAttributes) => may({ resourceAttributes });

/** The name of the user. */
export async function user() {
  const review = { apiVersion: 'authentication.k8s.io/v1', kind: 'SelfSubjectReview' };
  const answer = await post('apis/authentication.k8s.io/v1/selfsubjectreviews', review);
  return answer.status.userInfo.username;
}
