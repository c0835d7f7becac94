// Why the pods of a workload fail, in the words of the container where it left any.

import { h } from '../draw.js';
import { hrefs, objectLink, state, tone } from '../parts.js';
import { count } from '../text.js';
import { nameOf } from './data.js';

/** @import { Data, Pod } from './data.js' */
/** @typedef {{ pod: Pod, alike: Pod[], headline: string, output?: string, container?: string }} Failure */

/** Warnings that explain why a pod stays in a state that is normally transient. */
const BLOCKERS = new Map([
  ['Running', ['Crashed', 'Unhealthy']],
  ['ContainerCreating', ['FailedMount', 'FailedCreatePodSandBox']],
  ['Pending', ['FailedScheduling', 'FailedMount']],
]);

/**
 * @param {Data} data
 * @returns {Failure | undefined}
 */
export function failureOf({ key, pods, events, why }) {
  // The pods of a CronJob include those of past runs.
  if (key.kind === 'CronJob' || why.some((step) => step.what === 'Job' && step.state === 'Complete')) return;
  const unready = pods.filter((pod) => !pod.settled && pod.state !== 'Terminating');
  /** @type {Failure[]} */
  const failures = unready.flatMap((pod) => {
    const name = nameOf({ ...key, kind: 'Pod', name: pod.name });
    const reasons = BLOCKERS.get(pod.state) ?? ['Crashed', 'Failed'];
    const warning = events.find(
      ({ object, reason, stateOnly }) => object === name && reasons.includes(reason) && !stateOnly,
    );
    if (!warning && tone(pod) !== 'bad') return [];
    const alike = unready.filter((one) => one.state === pod.state && one.message === pod.message);
    if (warning?.crash) {
      const { container, exitCode, output } = warning.crash;
      return { pod, alike, headline: `Container ${container} exited with code ${exitCode}`, container, output };
    }
    return { pod, alike, headline: '', output: warning?.message ?? pod.message };
  });
  return failures.find(({ container }) => container) ?? failures[0];
}

/**
 * @param {Failure} failure
 * @param {Data} data
 */
export function failureCard({ pod, alike, headline, output, container }, { key: { kind, namespace } }) {
  const others = alike.length > 1 ? ` and ${count(alike.length - 1, 'other pod')}` : null;
  return h(
    'section',
    { class: 'card bad object-failure', key: 'failure', 'aria-label': 'Failure' },
    h('h2', { class: 'headline' }, state('bad', pod.state === 'Running' ? 'Not ready' : pod.state), headline),
    output ? h('pre', output) : null,
    h(
      'p',
      { class: 'facts' },
      kind === 'Pod' ? null : h('span', objectLink({ kind: 'Pod', namespace, name: pod.name }), others),
      container ? h('a', { href: hrefs.logs(`pod/${pod.name}`, namespace, container) }, 'Full log') : null,
    ),
  );
}
