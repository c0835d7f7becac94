// The log of a pod, as it comes.

import { h } from '../draw.js';
import { title } from '../parts.js';
import { keepValue } from '../routes.js';
import { get, lines, query, send } from '../server.js';

/** Most lines that the page keeps, and the lines that it begins with. */
const LINES_MAX = 5_000;
const TAIL_LINES = 500;
/** Pixels from the end within which new lines keep the end in sight. */
const END_PIXELS = 40;

export const logs = {
  name: 'Logs',
  keeps: true,
  look: 'full',
  async load({ parts: [namespace, object] }) {
    const [kind, name] = object.split('/');
    if (kind !== 'pod') return { containers: [] };
    const pod = await get(`api/v1/namespaces/${namespace}/pods/${name}`).catch(() => null);
    const { containers = [], initContainers = [] } = pod?.spec ?? {};
    return { containers: [...containers, ...initContainers].map((container) => container.name) };
  },
  draw(open, redraw) {
    const {
      parts: [namespace, object],
      values,
      data: { containers },
      ended,
    } = open;
    const container = values.get('container') ?? containers[0];
    const previous = values.has('previous');
    const change = (name, value) => {
      keepValue(values, name, value);
      redraw();
    };
    const request = {
      object,
      namespace,
      container,
      previous: previous || null,
      follow: !previous,
      tailLines: TAIL_LINES,
    };
    return [
      title(
        h('span', 'Logs for ', object.split('/')[1]),
        containers.length > 1
          ? h(
              'label',
              { class: 'choice' },
              'Container',
              h(
                'select',
                { onchange: (event) => change('container', event.target.value) },
                containers.map((name) => h('option', { value: name, selected: name === container }, name)),
              ),
            )
          : null,
        h(
          'label',
          { class: 'choice' },
          h('input', {
            type: 'checkbox',
            checked: previous,
            onchange: (event) => change('previous', event.target.checked ? 'yes' : ''),
          }),
          'Previous container',
        ),
      ),
      h('pre', {
        class: 'log',
        key: JSON.stringify(request),
        tabindex: '0',
        role: 'log',
        'aria-label': 'Log',
        mount: (node) => {
          // Another container was chosen: the log before it ends.
          open.other?.abort();
          open.other = new AbortController();
          follow(node, request, AbortSignal.any([ended.signal, open.other.signal]));
        },
      }),
    ];
  },
};

/** Appends the lines of a log until the view is left. */
async function follow(node, request, signal) {
  const add = (text, look) => {
    const atEnd = node.scrollHeight - node.scrollTop - node.clientHeight < END_PIXELS;
    const line = document.createElement('span');
    line.className = look;
    line.textContent = `${text}\n`;
    node.append(line);
    while (node.childElementCount > LINES_MAX) node.firstElementChild.remove();
    if (atEnd) node.scrollTop = node.scrollHeight;
  };
  try {
    const answer = await send(`mainstay/v1/logs${query(request)}`, { signal });
    for await (const group of lines(answer)) add(group.join('\n'), 'text');
    add('End of log.', 'end');
  } catch (error) {
    if (!signal.aborted) add(error.message, 'end');
  }
}
