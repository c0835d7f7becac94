// What runs, from the source over the file and the object to the pods.

import { cluster } from '../cluster.js';
import { h } from '../draw.js';
import { commitLink, firstOf, hrefs, mark, objectLink, search, sourceLink, title, tone } from '../parts.js';
import { namespaceFilter, namespaceOf } from '../resources/filters.js';
import { reportPath, sourceOf } from '../scope.js';
import { get } from '../server.js';
import { count, description, matches, parseObject } from '../text.js';

/** Most objects whose branches are open at first. */
const OPEN_MAX = 40;

/** The branches that the user has opened or closed. */
const toggled = new Map();

export const tree = {
  name: 'Tree',
  load: () => get(reportPath('tree')),
  draw(open, redraw) {
    const { data, values } = open;
    const wanted = values.get('filter') ?? '';
    const namespace = namespaceOf(open);
    const found = data.objects
      .filter((one) => !namespace || parseObject(one.object).namespace === namespace)
      .filter((one) => matches(wanted, one.object, one.place ?? '', says(one)));
    const isOpen = found.length <= OPEN_MAX;
    const sources = [...Map.groupBy(firstOf(open, found), sourceOf)];
    return [
      title('Tree', namespaceFilter(open, redraw), search('Search objects', open, redraw)),
      found.length
        ? null
        : h('p', { class: 'empty' }, wanted || namespace ? 'No matching objects.' : 'No commit has been applied yet.'),
      sources.map(([name, objects]) => source(name, objects, { isOpen, redraw })),
    ];
  },
};

const says = (one) => description(parseObject(one.object).kind, one);
const isFine = (one) => one.settled && (one.children ?? []).every(isFine);
const worst = (all) => (all.every(isFine) ? 'good' : all.every(({ settled }) => settled) ? 'busy' : 'bad');

/** A branch that opens; what is in it is drawn when it does. */
function branch(key, look, head, inside, { isOpen, redraw }) {
  const open = toggled.get(key) ?? (isOpen || look === 'bad');
  const ontoggle = (event) => {
    if (event.target.open === open) return;
    toggled.set(key, event.target.open);
    redraw();
  };
  return h('details', { key, open, ontoggle }, h('summary', mark(look), head), open ? inside() : null);
}

function source(name, objects, options) {
  const { sources, running } = cluster.overview.status;
  const known = sources.find((one) => one.name === name);
  const files = [...Map.groupBy(objects, ({ place = '' }) => place.replace(/:\d+$/, ''))].sort(([a], [b]) =>
    a < b ? -1 : 1,
  );
  return h(
    'section',
    { class: 'tree', key: name },
    h('h2', 'Source ', sourceLink(name)),
    h(
      'p',
      { class: 'facts' },
      known ? h('span', `${known.url} ${known.reference}`) : null,
      name === cluster.overview.source && running
        ? h('span', 'applied commit ', commitLink(running.commit, name), ` “${running.subject}”`)
        : null,
    ),
    files.map(([file, inside]) =>
      branch(
        `${name} ${file}`,
        worst(inside),
        [h('code', file || 'no file'), h('span', { class: 'quiet' }, ` ${count(inside.length, 'object')}`)],
        () =>
          h(
            'ul',
            inside.map((one) => object(one, name)),
          ),
        options,
      ),
    ),
  );
}

/** An object with its line, its commit, and what it controls. */
function object(one, source) {
  const [kind] = one.object.split(' ');
  const line = one.place?.split(':').at(-1);
  const look = one.settled ? 'good' : tone(one);
  return h(
    'li',
    { key: one.object },
    h(
      'span',
      { class: 'line' },
      mark(look),
      h('span', { class: 'kind' }, kind),
      objectLink(one.object),
      h('span', { class: 'quiet' }, says(one)),
      one.node
        ? h('span', { class: 'quiet' }, 'on ', h('a', { href: hrefs.node(one.node) }, one.node))
        : null,
      line ? h('span', { class: 'quiet' }, `line ${line}`) : null,
      one.commit ? commitLink(one.commit, source) : null,
    ),
    one.children?.length
      ? h(
          'ul',
          one.children.map((child) => object(child, source)),
        )
      : null,
  );
}
