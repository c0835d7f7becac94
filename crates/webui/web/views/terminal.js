// A terminal in a container.

import { h } from '../draw.js';
import { title } from '../parts.js';
import { get } from '../server.js';
import { connect } from '../terminal.js';

export const terminal = {
  name: 'Terminal',
  keeps: true,
  look: 'full',
  async load({ parts: [namespace, pod, container] }) {
    if (container) return { container };
    const found = await get(`api/v1/namespaces/${namespace}/pods/${pod}`);
    return { container: found.spec.containers[0].name };
  },
  draw({ parts: [namespace, pod], data: { container }, ended }) {
    const place = { namespace, pod, container };
    return [
      title(
        h('span', pod, h('span', { class: 'quiet' }, ` ${container}`)),
        h('span', { class: 'quiet' }, h('kbd', 'Shift'), ' ', h('kbd', 'Esc'), ' moves focus out of the terminal'),
      ),
      h('div', {
        class: 'screen',
        key: JSON.stringify(place),
        mount: (node) => connect(node, place, ended.signal),
      }),
    ];
  },
};
