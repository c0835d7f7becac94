// The logs of a pod or of all pods of a workload, with search.

import { draw, h } from '../draw.js';
import { search, title } from '../parts.js';
import { findKind } from '../resources/api.js';
import { link } from '../resources/fields.js';
import { checkbox, selectFilter } from '../resources/filters.js';
import { containersOf } from '../resources/pods.js';
import { Tail } from '../resources/tail.js';
import { loadStyles } from '../styles.js';
import { count, grouped } from '../text.js';

/** @import { Kind } from '../resources/api.js' */
/** @import { Line } from '../resources/tail.js' */

/**
 * @typedef {object} Open
 * @property {string[]} parts
 * @property {URLSearchParams} values
 * @property {AbortController} ended
 * @property {Kind} data
 * @property {{ tail: Tail, stop: AbortController }} [followed]
 * @property {HTMLElement} [screen]
 */

/** @typedef {{ pattern: RegExp | null, pods: string[] | null, hasContainer: boolean, hasTime: boolean }} Format */

await loadStyles('resources/resources.css');

/** Pixels from the end within which new lines keep the end in sight. */
const END_PIXELS = 40;
const COLORS = 5;

export const logs = {
  name: 'Logs',
  keeps: true,
  look: 'full logs',
  load: (/** @type {Open} */ { parts: [, object = ''] }) => findKind(object.split('/')[0]),
  /**
   * @param {Open} open
   * @param {() => void} changed
   */
  draw(open, changed) {
    const { parts, values, data: kind } = open;
    const name = parts[1].split('/')[1];
    const tail = tailOf(open);
    const pods = tail.pods.map(({ metadata }) => metadata.name);
    const containers = [...new Set(tail.pods.flatMap(containersOf).map((each) => each.name))];
    const wanted = values.get('filter');
    const pattern = wanted ? new RegExp(`(${wanted.replace(/[$()*+.?[\\\]^{|}]/g, '\\$&')})`, 'i') : null;
    const found = tail.lines.filter(({ text }) => !pattern || pattern.test(text));
    const format = {
      pattern,
      pods: kind.id === 'Pod' ? null : pods,
      hasContainer: containers.length > 1,
      hasTime: values.has('timestamps'),
    };
    const rows = rowsOf(found, format);
    const mount = (/** @type {HTMLElement} */ node) => (open.screen = node);
    queueMicrotask(() => open.screen && show(open.screen, rows.length ? rows : h('span', { class: 'end' }, whyEmpty(tail))));
    return [
      title(h('span', 'Logs for ', link(kind.id, parts[0], name)), search('Search logs', open, changed)),
      h(
        'div',
        { class: 'facts' },
        kind.id !== 'Pod' && selectFilter({ values, name: 'pod', label: 'Pod', changed }, pods),
        containers.length > 1 && selectFilter({ values, name: 'container', label: 'Container', changed }, containers),
        checkbox({ values, name: 'previous', label: 'Previous container', changed }),
        checkbox({ values, name: 'timestamps', label: 'Timestamps', changed }),
        h('span', { class: 'count' }, pattern && `${grouped(found.length)} of `, count(tail.lines.length, 'line')),
        h('button', { type: 'button', onclick: () => download(`${name}.log`, found) }, 'Download'),
        tail.problems.size > 0 && h('p', { class: 'error clip', role: 'status' }, [...tail.problems.values()].join(' ')),
      ),
      h('pre', { class: 'log', key: open, tabindex: '0', role: 'log', 'aria-label': 'Log', mount }),
    ];
  },
};

/**
 * Follows the logs that the address names, and stops following any others.
 * @param {Open} open
 */
function tailOf(open) {
  const { parts, values, followed } = open;
  const [namespace, object, container = ''] = parts;
  const request = {
    namespace,
    object,
    pod: values.get('pod') ?? '',
    container: values.get('container') ?? container,
    previous: values.has('previous'),
  };
  if (followed && JSON.stringify(followed.tail.request) === JSON.stringify(request)) return followed.tail;
  followed?.stop.abort();
  const stop = new AbortController();
  const tail = new Tail(request, AbortSignal.any([open.ended.signal, stop.signal]), () => dispatchEvent(new Event('redraw')));
  // The controls keep their options, and so the focus.
  tail.pods = followed?.tail.pods ?? [];
  open.followed = { tail, stop };
  tail.follow();
  return tail;
}

/** Rows that are described by the same value as before cost nothing to draw again. */
let described = { format: '', rows: new WeakMap() };

/**
 * @param {Line[]} lines
 * @param {Format} format
 */
function rowsOf(lines, format) {
  const key = JSON.stringify([format, format.pattern?.source]);
  if (described.format !== key) described = { format: key, rows: new WeakMap() };
  const { rows } = described;
  return lines.map((line) => rows.get(line) ?? rows.set(line, row(line, format)).get(line));
}

/**
 * @param {Line} line
 * @param {Format} format
 */
function row({ id, time, pod, container, text }, { pattern, pods, hasContainer, hasTime }) {
  const prefix = [pods && pod, hasContainer && container].filter(Boolean).join('/');
  return h(
    'div',
    { key: id },
    hasTime && time && h('span', { class: 'end' }, `${time.slice(0, 23)}Z `),
    prefix && h('span', { class: `source-${(pods?.indexOf(pod) ?? 0) % COLORS}` }, `${prefix} `),
    pattern ? text.split(pattern).map((part, at) => (at % 2 ? h('mark', part) : part)) : text,
  );
}

/** @param {Tail} tail */
function whyEmpty({ isLoaded, lines, pods, request }) {
  if (lines.length) return 'No matching lines.';
  if (!isLoaded) return 'Loading…';
  if (!pods.length) return 'No pods.';
  return request.previous ? 'No logs of a previous container.' : 'No logs yet.';
}

/**
 * @param {HTMLElement} screen
 * @param {unknown} content
 */
function show(screen, content) {
  const isAtEnd = screen.scrollHeight - screen.scrollTop - screen.clientHeight < END_PIXELS;
  draw(screen, content);
  if (isAtEnd) screen.scrollTop = screen.scrollHeight;
}

/**
 * @param {string} file
 * @param {Line[]} lines
 */
function download(file, lines) {
  const texts = lines.map(({ time, pod, container, text }) => `${pod && `${time} ${pod}/${container} `}${text}\n`);
  const href = URL.createObjectURL(new Blob(texts, { type: 'text/plain' }));
  Object.assign(document.createElement('a'), { href, download: file }).click();
  URL.revokeObjectURL(href);
}
