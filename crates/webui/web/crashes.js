// The errors of containers, found in the evidence of a failed rollout.

import { h } from './draw.js';
import { count } from './text.js';

/** @typedef {{ container: string, code: string, output: string, pods: Set<string> }} Crash */

/** A container's status, and its event. Both have the pod, the container, the exit code and the output. */
const EXITS = [
  /^pod (\S+), container (\S+): exit code (-?\d+)[^:]*(?:: (.*))?$/s,
  /^pod (\S+): Crashed[^:]*: Container (\S+) exited with code (-?\d+)[^:]*(?:: (.*))?$/s,
];

/** @param {string} text */
const parseExit = (text) => EXITS.map((pattern) => pattern.exec(text)).find(Boolean);

/**
 * Whether a line of evidence says no more than that a container exited.
 * @param {string} text
 */
export const isAboutExit = (text) => Boolean(parseExit(text)) || text.includes('Back-off restarting failed');

/**
 * Each error once, however many pods had it.
 * @param {string[]} evidence
 */
export function findCrashes(evidence) {
  /** @type {Map<string, Crash>} */
  const crashes = new Map();
  for (const exit of evidence.map(parseExit)) {
    if (!exit || exit[3] === '0') continue;
    const [, pod, container, code, output = ''] = exit;
    // Replicas differ in the end of their names, and in the times and addresses that they print.
    const key = `${pod.replace(/-[^-]+$/, '')} ${container} ${code}`;
    const crash = crashes.get(key) ?? { container, code, output, pods: new Set() };
    crash.output ||= output;
    crash.pods.add(pod);
    crashes.set(key, crash);
  }
  return [...crashes.values()];
}

/** @param {Crash} crash */
export const crashReport = ({ container, code, output, pods }) => [
  h(
    'p',
    'Container ',
    h('strong', container),
    ` exited with code ${code} in `,
    h('span', { title: [...pods].join(', ') }, count(pods.size, 'pod')),
  ),
  output ? h('pre', { class: 'log' }, output.replace(/ \(\d+ times\)$/, '')) : null,
];
