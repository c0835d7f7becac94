// Follows the logs of all containers of a pod or workload, merged in order of time.

import { Refusal, get, lines, query, send } from '../server.js';
import { findKind, objectPath } from './api.js';
import { podsOf, statusesOf } from './pods.js';

/** @import { KubeObject } from './api.js' */

/**
 * @typedef {{ namespace: string, object: string, pod: string, container: string, previous: boolean }} Request
 * @typedef {{ pod: string, container: string, instance: string, isRunning: boolean }} Source
 * @typedef {{ id: number, pod: string, container: string, time: string, text: string }} Line
 */

/**
 * @typedef {object} Cursor How far a container's log has been read.
 * @property {string} time The time of the last line.
 * @property {number} ties The number of lines with that time.
 * @property {boolean} [isBusy]
 * @property {string} [finished] The instance of the container that was read to its end.
 */

const LINES_MAX = 5_000;
const TAIL_LINES = 500;
const SOURCES_MAX = 50;
const POLL_MS = 2_000;

export class Tail {
  /** @type {Line[]} */
  lines = [];
  /** @type {KubeObject[]} */
  pods = [];
  /** @type {Map<string, string>} Why lines are missing. */
  problems = new Map();
  isLoaded = false;
  /** @type {Map<string, Cursor>} */
  #cursors = new Map();
  #nextId = 0;

  /**
   * @param {Request} request
   * @param {AbortSignal} signal
   * @param {() => void} changed
   */
  constructor(request, signal, changed) {
    this.request = request;
    this.signal = signal;
    this.changed = changed;
  }

  /** Runs until the signal aborts. */
  async follow() {
    while (!this.signal.aborted) {
      try {
        if (!document.hidden) await this.#poll();
      } catch (error) {
        if (error instanceof Refusal && error.status === 403) return this.#followOne();
        this.problems.set('', /** @type {Error} */ (error).message);
      }
      this.isLoaded = true;
      this.changed();
      await new Promise((wake) => setTimeout(wake, POLL_MS));
    }
  }

  async #poll() {
    const { namespace, object } = this.request;
    const [kind, name] = object.split('/');
    this.pods = await podsOf(await get(objectPath(await findKind(kind), namespace, name), { signal: this.signal }));
    const all = this.pods.flatMap((pod) => this.#sources(pod));
    const keys = new Set(all.map(keyOf));
    for (const key of this.problems.keys()) if (!keys.has(key)) this.problems.delete(key);
    if (all.length > SOURCES_MAX) {
      this.problems.set('', `Showing ${SOURCES_MAX} of ${all.length} containers. Choose a pod to see the others.`);
    }
    // A browser opens only six HTTP/1.1 connections to a host, so several logs are polled instead of streamed.
    if (all.length === 1) this.#read(all[0], all[0].isRunning);
    else await Promise.all(all.slice(0, SOURCES_MAX).map((source) => this.#read(source, false)));
  }

  /**
   * The chosen containers of a pod that have a log.
   * @param {KubeObject} object
   * @returns {Source[]}
   */
  #sources(object) {
    const { pod, container, previous } = this.request;
    if (pod && pod !== object.metadata.name) return [];
    return statusesOf(object)
      .filter(({ name }) => !container || name === container)
      .filter(({ state, lastState }) => lastState?.terminated || (!previous && !state?.waiting))
      .map(({ name, state, restartCount }) => ({
        pod: object.metadata.name,
        container: name,
        instance: `${object.metadata.uid} ${restartCount} ${Object.keys(state ?? {})}`,
        isRunning: !previous && Boolean(state?.running),
      }));
  }

  /**
   * Reads the lines after the last one that is known.
   * @param {Source} source
   * @param {boolean} follow
   */
  async #read(source, follow) {
    const { pod, container, instance, isRunning } = source;
    const cursor = this.#cursors.get(keyOf(source)) ?? { time: '', ties: 0 };
    if (cursor.isBusy || cursor.finished === instance) return;
    this.#cursors.set(keyOf(source), Object.assign(cursor, { isBusy: true }));
    const { namespace, previous } = this.request;
    const range = { sinceTime: cursor.time, tailLines: cursor.time ? LINES_MAX : TAIL_LINES };
    const path = objectPath({ apiVersion: 'v1', resource: 'pods', namespaced: true }, namespace, pod);
    const isNew = after(cursor);
    try {
      const options = query({ container, follow, previous, timestamps: true, ...range });
      const response = await send(`${path}/log${options}`, /** @type {{}} */ ({ signal: this.signal }));
      this.problems.delete(keyOf(source));
      for await (const group of lines(response)) this.#add(source, group.map(parseLine).filter(isNew));
      if (!isRunning) cursor.finished = instance;
    } catch (error) {
      this.problems.set(keyOf(source), `${keyOf(source)}: ${/** @type {Error} */ (error).message}`);
    }
    cursor.isBusy = false;
  }

  /** For a user who may read logs but not pods, the server chooses a container. */
  async #followOne() {
    const { namespace, object, container, previous } = this.request;
    const options = query({ namespace, object, container, previous, follow: !previous, tailLines: TAIL_LINES });
    this.isLoaded = true;
    try {
      const response = await send(`mainstay/v1/logs${options}`, /** @type {{}} */ ({ signal: this.signal }));
      this.problems.set('', 'Showing one container, because you cannot list the others.');
      this.changed();
      for await (const group of lines(response)) {
        this.#add({ pod: '', container }, group.map((/** @type {string} */ text) => ({ time: '', text })));
      }
      this.problems.set('', 'End of log.');
    } catch (error) {
      this.problems.set('', /** @type {Error} */ (error).message);
    }
    this.changed();
  }

  /**
   * @param {{ pod: string, container: string }} source
   * @param {{ time: string, text: string }[]} added
   */
  #add({ pod, container }, added) {
    if (!added.length) return;
    this.lines = this.lines
      .concat(added.map((line) => ({ ...line, pod, container, id: this.#nextId++ })))
      .sort((a, b) => Number(a.time > b.time) - Number(a.time < b.time))
      .slice(-LINES_MAX);
    this.changed();
  }
}

/** @param {Source} source */
const keyOf = ({ pod, container }) => `${pod}/${container}`;

/**
 * Splits off the timestamp, padded so that timestamps sort as text, and removes ANSI colors.
 * @param {string} line
 */
function parseLine(line) {
  const [stamp = '', seconds, fraction = ''] = /^([\dT:-]{19})(?:\.(\d+))?Z ?/.exec(line) ?? [];
  // eslint-disable-next-line no-control-regex
  const text = line.slice(stamp.length).replace(/\x1b\[[\d;]*[mK]/g, '');
  return { time: stamp && `${seconds}.${fraction.padEnd(9, '0')}Z`, text };
}

/**
 * A filter for one response, which drops the lines that `sinceTime` repeats and advances the cursor.
 * @param {Cursor} cursor
 */
function after(cursor) {
  const start = { ...cursor };
  return (/** @type {{ time: string }} */ { time }) => {
    if (time < start.time || (time === start.time && start.ties-- > 0)) return false;
    if (time > cursor.time) Object.assign(cursor, { time, ties: 0 });
    if (time === cursor.time) cursor.ties += 1;
    return true;
  };
}
