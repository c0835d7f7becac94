// Objects as YAML text and back, and the lines of that text with their fields.

import { h } from '../draw.js';
import { LineCounter, isMap, isScalar, isSeq, parseDocument, stringify } from '../vendor/yaml.js';

/** @import { Fields } from '../resources/api.js' */

/**
 * Kubernetes reads YAML 1.1, where `0644` is octal and `yes` is true, but leaves dates and times as strings.
 * @type {Parameters<typeof parseDocument>[1]}
 */
const DIALECT = {
  version: '1.1',
  customTags: (tags) =>
    tags.filter((tag) => typeof tag === 'string' || !(tag.tag.endsWith(':timestamp') || tag.format === 'TIME')),
};

/** @param {Fields} object */
export function toYaml({ apiVersion, kind, metadata, ...rest }) {
  const style = { indentSeq: false, lineWidth: 0, aliasDuplicateObjects: false };
  return stringify({ apiVersion, kind, metadata, ...rest }, { version: '1.1', ...style });
}

/**
 * Fails with an error that has the `offset` of the mistake.
 * @param {string} text
 */
export function fromYaml(text) {
  const lineCounter = new LineCounter();
  const parsed = parseDocument(text, { ...DIALECT, lineCounter, prettyErrors: false });
  const [error] = [...parsed.errors, ...parsed.warnings];
  if (!error) return parsed.toJS();
  const [offset] = error.pos;
  const reason = error.code === 'MULTIPLE_DOCS' ? 'Edit one object at a time' : error.message;
  throw Object.assign(new Error(`Line ${lineCounter.linePos(offset).line}: ${reason}.`), { offset });
}

/**
 * The highlighted lines of a text from `toYaml`, each with the path of the value that starts on it.
 * @param {string} text
 */
export function yamlLines(text) {
  const lineCounter = new LineCounter();
  const texts = text.replace(/\n$/, '').split('\n');
  /** @type {{ content: unknown[], path?: string[] }[]} */
  const lines = texts.map((line) => ({ content: [line] }));
  /** @type {(node: any, path: string[]) => void} */
  const visit = (node, path) => {
    if (isMap(node) && node.items.length) {
      for (const { key, value } of node.items) {
        if (!isScalar(key) || !key.range) continue;
        const { line, col } = lineCounter.linePos(key.range[0]);
        const [whole, from, to] = [texts[line - 1], col - 1, col - 1 + key.range[1] - key.range[0]];
        const name = h('span', { class: 'yaml-key' }, whole.slice(from, to));
        lines[line - 1].content = [whole.slice(0, from), name, whole.slice(to)];
        visit(value, [...path, String(key.value)]);
      }
    } else if (isSeq(node) && node.items.length) {
      node.items.forEach((item, at) => visit(item, [...path, String(at)]));
    } else if (node?.range) {
      lines[lineCounter.linePos(node.range[0]).line - 1].path = path;
    }
  };
  visit(parseDocument(text, { ...DIALECT, lineCounter, uniqueKeys: false }).contents, []);
  return lines;
}
