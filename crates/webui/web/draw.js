// Draws descriptions of elements into the document, and changes only what differs from the last
// drawing: focus, selection and scroll positions stay.

const SVG = 'http://www.w3.org/2000/svg';

/** Attributes that are properties of the element: the attribute would only set the first value. */
const PROPERTIES = new Set(['value', 'checked', 'selected', 'open']);

/** The children that were last drawn into an element. */
const drawn = new WeakMap();

/**
 * Describes an element: its tag, its attributes if it has any, and its children. Text becomes text,
 * never markup. `key` tells an element from its siblings when their order changes; `mount` is called
 * once with the new element, whose children are then left alone.
 */
export function h(tag, ...parts) {
  const { key, mount, ...attributes } = isAttributes(parts[0]) ? parts.shift() : {};
  return { tag, key, mount, attributes, children: present(parts) };
}

const isAttributes = (part) => part instanceof Object && !Array.isArray(part) && !('tag' in part);

/** Children in one list, without those that a condition left out. */
const present = (children) =>
  children.flat(Infinity).filter((child) => child !== null && child !== undefined && child !== false);

/** Makes the children of `parent` what the descriptions say. */
export function draw(parent, ...children) {
  update(parent, present(children), hasSvgChildren(parent));
}

const hasSvgChildren = (node) => node.namespaceURI === SVG && node.localName !== 'foreignObject';

function create(wanted, inSvg) {
  if (typeof wanted !== 'object') return document.createTextNode(String(wanted));
  const isSvg = inSvg || wanted.tag === 'svg';
  const node = isSvg ? document.createElementNS(SVG, wanted.tag) : document.createElement(wanted.tag);
  setAttributes(node, {}, wanted.attributes);
  if (wanted.mount) {
    wanted.mount(node);
    return node;
  }
  for (const child of wanted.children) node.appendChild(create(child, hasSvgChildren(node)));
  drawn.set(node, wanted.children);
  return node;
}

function setAttributes(node, old, next) {
  for (const name of Object.keys(old)) if (!(name in next)) setAttribute(node, name, null);
  for (const [name, value] of Object.entries(next)) {
    if (old[name] !== value) setAttribute(node, name, value);
  }
}

function setAttribute(node, name, value) {
  const absent = value === null || value === undefined || value === false;
  if (name.startsWith('on')) node[name] = absent ? null : value;
  else if (PROPERTIES.has(name)) node[name] = absent ? '' : value;
  else if (absent) node.removeAttribute(name);
  else node.setAttribute(name, value === true ? '' : value);
}

/** Whether an old element can become the wanted one. */
function fits(old, wanted) {
  if (typeof old !== 'object' || typeof wanted !== 'object') return typeof old === typeof wanted;
  return old.tag === wanted.tag && old.key === wanted.key && !old.mount === !wanted.mount;
}

function update(parent, next, inSvg) {
  const old = drawn.get(parent) ?? [];
  const nodes = [...parent.childNodes];
  const byKey = new Map();
  old.forEach((child, at) => child.key !== undefined && byKey.set(child.key, at));
  const kept = new Set();
  let from = 0;
  const matches = next.map((wanted) => {
    let at = byKey.get(wanted.key) ?? -1;
    if (wanted.key === undefined) {
      at = old.findIndex((child, place) => place >= from && child.key === undefined && fits(child, wanted));
      if (at >= 0) from = at + 1;
    }
    if (at < 0 || kept.has(at) || !fits(old[at], wanted)) return -1;
    kept.add(at);
    return at;
  });
  nodes.forEach((node, at) => kept.has(at) || node.remove());
  let cursor = parent.firstChild;
  next.forEach((wanted, place) => {
    const at = matches[place];
    const node = at < 0 ? create(wanted, inSvg) : nodes[at];
    if (at >= 0) change(node, old[at], wanted);
    if (node === cursor) cursor = cursor.nextSibling;
    else parent.insertBefore(node, cursor);
  });
  drawn.set(parent, next);
}

function change(node, old, wanted) {
  if (old === wanted) return;
  if (typeof wanted !== 'object') {
    node.data = String(wanted);
    return;
  }
  setAttributes(node, old.attributes, wanted.attributes);
  if (!wanted.mount) update(node, wanted.children, hasSvgChildren(node));
}
