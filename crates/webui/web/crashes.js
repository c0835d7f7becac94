// The errors of containers in a failing rollout.

import { h } from './draw.js';
import { count } from './text.js';

/** @typedef {{ container: string, exitCode: number, output?: string, pods: string[] }} Crash */

/** @param {Crash} crash */
export const crashReport = ({ container, exitCode, output, pods }) => [
  h(
    'p',
    'Container ',
    h('strong', container),
    ` exited with code ${exitCode} in `,
    h('span', { title: pods.join(', ') }, count(pods.length, 'pod')),
  ),
  output ? h('pre', { class: 'log' }, output) : null,
];
