// What the user may do, as the server's own reviews say. Buttons for anything else are not shown.

import { post } from './server.js';

/** Milliseconds for which an answer counts: roles change seldom, and the server checks each request. */
const KEPT_MS = 60_000;

const answers = new Map();
let redraw = () => {};

/** Calls `listener` when an answer arrives that a view asked for. */
export const onAnswer = (listener) => (redraw = listener);

/** After a login, everything is asked again. */
export const forget = () => answers.clear();

/** Whether the user may do something; false until the server has answered. */
function may(attributes) {
  const key = JSON.stringify(attributes);
  const known = answers.get(key);
  if (!known || Date.now() - known.at > KEPT_MS) {
    answers.set(key, { at: Date.now(), allowed: known?.allowed ?? false });
    ask(key, attributes);
  }
  return answers.get(key).allowed;
}

async function ask(key, spec) {
  const review = { apiVersion: 'authorization.k8s.io/v1', kind: 'SelfSubjectAccessReview', spec };
  try {
    const answer = await post('apis/authorization.k8s.io/v1/selfsubjectaccessreviews', review);
    const allowed = answer.status.allowed === true;
    const differs = answers.get(key)?.allowed !== allowed;
    answers.set(key, { at: Date.now(), allowed });
    if (differs) redraw();
  } catch {
    // Without an answer there is no button; the next drawing after a minute asks again.
  }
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
