// A terminal whose screen the server keeps: the page draws rows, and sends what is typed.

import { address, query, token } from './server.js';

/** Most lines that left the top of the screen and can be scrolled to. */
const LINES_MAX = 2_000;

/** What keys without text send to a program. */
const KEYS = {
  Enter: '\r',
  Backspace: '\x7f',
  Tab: '\t',
  Escape: '\x1b',
  ArrowUp: '\x1b[A',
  ArrowDown: '\x1b[B',
  ArrowRight: '\x1b[C',
  ArrowLeft: '\x1b[D',
  Home: '\x1b[H',
  End: '\x1b[F',
  Insert: '\x1b[2~',
  Delete: '\x1b[3~',
  PageUp: '\x1b[5~',
  PageDown: '\x1b[6~',
  F1: '\x1bOP',
  F2: '\x1bOQ',
  F3: '\x1bOR',
  F4: '\x1bOS',
  F5: '\x1b[15~',
  F6: '\x1b[17~',
  F7: '\x1b[18~',
  F8: '\x1b[19~',
  F9: '\x1b[20~',
  F10: '\x1b[21~',
  F11: '\x1b[23~',
  F12: '\x1b[24~',
};

/** The text that a key sends; null for a key that the browser handles. */
function input({ key, ctrlKey, altKey, metaKey, shiftKey }) {
  if (metaKey || (ctrlKey && shiftKey)) return null;
  if (key === 'Tab' && shiftKey) return '\x1b[Z';
  if (KEYS[key]) return altKey ? `\x1b${KEYS[key]}` : KEYS[key];
  if (key.length !== 1) return null;
  if (ctrlKey)
    return /[a-z@[\\\]^_ ]/i.test(key) ? String.fromCharCode(key.toUpperCase().charCodeAt(0) & 31) : null;
  return altKey ? `\x1b${key}` : null;
}

/** Connects an element to a container, until `signal`. */
export function connect(node, place, signal) {
  const part = (tag, name) =>
    node.appendChild(Object.assign(document.createElement(tag), { className: name }));
  const past = part('pre', 'past');
  const rows = part('pre', 'rows');
  const cursor = part('i', 'cursor');
  const keys = part('textarea', 'typed');
  const end = part('p', 'end');
  keys.setAttribute('aria-label', 'Terminal');
  for (const [name, value] of [
    ['autocapitalize', 'off'],
    ['autocomplete', 'off'],
    ['spellcheck', 'false'],
  ])
    keys.setAttribute(name, value);
  end.setAttribute('role', 'status');

  // The element has its size once it is in the page.
  requestAnimationFrame(() => {
    let size = measure(node, rows);
    const socket = new WebSocket(target(place, size), protocols());
    const tell = (message) => socket.readyState === WebSocket.OPEN && socket.send(JSON.stringify(message));
    const type = (text) => {
      tell({ input: text });
      node.scrollTop = node.scrollHeight;
    };
    signal.addEventListener('abort', () => socket.close());
    socket.onmessage = ({ data }) => show(JSON.parse(data), { node, past, rows, cursor, end });
    socket.onclose = () => {
      cursor.hidden = true;
      end.textContent ||= 'Connection closed.';
    };
    listen(node, keys, type, tell);
    new ResizeObserver(() => {
      const next = measure(node, rows);
      if (String(next) !== String(size)) tell({ size: next });
      size = next;
    }).observe(node);
    keys.focus();
  });
}

function target({ namespace, pod, container }, [columns, rows]) {
  const url = address(`mainstay/v1/terminal${query({ namespace, pod, container, columns, rows })}`);
  url.protocol = url.protocol.replace('http', 'ws');
  return url;
}

/** A browser cannot send a header with a WebSocket: the token is the name of a protocol. */
function protocols() {
  const own = ['terminal.mainstay.io'];
  if (!token()) return own;
  const safe = btoa(token()).replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '');
  return [`base64url.bearer.authorization.k8s.io.${safe}`, ...own];
}

/** How many columns and rows fit into the element. */
function measure(node, rows) {
  const probe = document.createElement('span');
  probe.textContent = 'M'.repeat(20);
  rows.append(probe);
  const { width, height } = probe.getBoundingClientRect();
  probe.remove();
  const style = getComputedStyle(node);
  const inside = (whole, ...edges) => whole - edges.reduce((sum, edge) => sum + parseFloat(style[edge]), 0);
  const line = parseFloat(getComputedStyle(rows).lineHeight) || height;
  return [
    Math.max(20, Math.floor(inside(node.clientWidth, 'paddingLeft', 'paddingRight') / (width / 20))),
    Math.max(5, Math.floor(inside(node.clientHeight, 'paddingTop', 'paddingBottom') / line)),
  ];
}

function listen(node, keys, type, tell) {
  node.onclick = () => String(getSelection()) || keys.focus();
  keys.onkeydown = (event) => {
    if (event.key === 'Escape' && event.shiftKey) {
      document.querySelector('main h1').focus();
      return;
    }
    const text = event.isComposing ? null : input(event);
    if (text === null) return;
    event.preventDefault();
    type(text);
  };
  // Letters come as input, also from the keyboard of a telephone.
  keys.oninput = (event) => {
    if (event.isComposing) return;
    type(keys.value.replaceAll('\n', '\r'));
    keys.value = '';
  };
  keys.onpaste = (event) => {
    event.preventDefault();
    tell({ paste: event.clipboardData.getData('text') });
  };
  keys.addEventListener('compositionend', () => {
    type(keys.value);
    keys.value = '';
  });
}

function show({ rows: changed, cursor: at, scrolled, end: reason }, { node, past, rows, cursor, end }) {
  const atEnd = node.scrollHeight - node.scrollTop - node.clientHeight < 40;
  for (const row of scrolled ?? []) past.append(line(row));
  while (past.childElementCount > LINES_MAX) past.firstElementChild.remove();
  for (const [number, row] of Object.entries(changed ?? {})) {
    while (rows.childElementCount <= Number(number)) rows.append(line([]));
    rows.children[number].replaceWith(line(row));
  }
  if (at !== undefined) {
    cursor.hidden = at === null;
    if (at) {
      const top = rows.children[at[1]]?.offsetTop ?? rows.offsetTop;
      cursor.style.setProperty('top', `${top}px`);
      cursor.style.setProperty('--column', at[0]);
    }
  }
  if (reason) end.textContent = `Session ended: ${reason}.`;
  if (atEnd) node.scrollTop = node.scrollHeight;
}

/** A row of the screen: pieces of text with their style. */
function line(pieces) {
  const row = document.createElement('div');
  for (const [text, style = {}] of pieces) {
    const span = document.createElement('span');
    span.textContent = text;
    span.className = ['bold', 'italic', 'underline'].filter((name) => style[name]).join(' ');
    const [front, back] = style.inverse ? [style.bg ?? 'back', style.fg ?? 'front'] : [style.fg, style.bg];
    if (front !== undefined) span.style.color = colour(front);
    if (back !== undefined) span.style.backgroundColor = colour(back);
    row.append(span);
  }
  if (!row.textContent) row.append('\n');
  return row;
}

/** A colour of the terminal: its number in the table of 256, `#rrggbb`, or one of the page's own. */
function colour(value) {
  if (typeof value === 'string') return value.startsWith('#') ? value : `var(--terminal-${value})`;
  if (value < 16) return `var(--terminal-${value})`;
  if (value >= 232)
    return `rgb(${Array(3)
      .fill(8 + 10 * (value - 232))
      .join(' ')})`;
  const step = (size) => [0, 95, 135, 175, 215, 255][Math.floor((value - 16) / size) % 6];
  return `rgb(${step(36)} ${step(6)} ${step(1)})`;
}
