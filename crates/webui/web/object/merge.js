// Three-way merges of JSON values, and merge patches (RFC 7386).

/** @import { Fields } from '../resources/api.js' */
/** @typedef {{ path: string, mine: unknown, theirs: unknown }} Conflict */

const isMap = (/** @type {unknown} */ value) => value instanceof Object && !Array.isArray(value);

const keysOf = (/** @type {Fields[]} */ ...maps) => [...new Set(maps.flatMap(Object.keys))];

/**
 * A key of a ConfigMap may be named like an inherited property.
 * @type {(map: Fields, key: string) => any}
 */
const own = (map, key) => (Object.hasOwn(map, key) ? map[key] : undefined);

/** @type {(a: any, b: any) => boolean} */
export const isEqual = (a, b) =>
  a instanceof Object && b instanceof Object
    ? isMap(a) === isMap(b) && keysOf(a, b).every((key) => isEqual(own(a, key), own(b, key)))
    : a === b;

/**
 * The names in a list such as `containers` or `env`, if they identify its items.
 * @param {unknown} list
 * @returns {string[] | null}
 */
function namesOf(list) {
  if (!Array.isArray(list)) return null;
  const names = list.map((item) => item?.name);
  return names.every((name) => typeof name === 'string') && new Set(names).size === names.length ? names : null;
}

/**
 * Applies the changes from `base` to `mine` to `theirs`. Where both changed a field, the result has my value.
 * @param {any} base
 * @param {any} mine
 * @param {any} theirs
 * @param {Conflict[]} conflicts Receives the fields that both changed.
 * @returns {any}
 */
export function merge(base, mine, theirs, conflicts, path = '') {
  if (isEqual(base, mine) || isEqual(mine, theirs)) return theirs;
  if (isEqual(base, theirs)) return mine;
  if ([base ?? {}, mine, theirs].every(isMap)) {
    const entries = keysOf(theirs, mine).map((key) => [
      key,
      merge(own(base ?? {}, key), own(mine, key), own(theirs, key), conflicts, path ? `${path}.${key}` : key),
    ]);
    return Object.fromEntries(entries.filter(([, value]) => value !== undefined));
  }
  const [old, my, their] = [base ?? [], mine, theirs].map(namesOf);
  if (old && my && their) {
    const names = new Set(isEqual(old, my) ? [...their, ...my] : [...my, ...their]);
    const item = (/** @type {string} */ name) => {
      const [a, b, c] = [base?.[old.indexOf(name)], mine[my.indexOf(name)], theirs[their.indexOf(name)]];
      return merge(a, b, c, conflicts, `${path}[${name}]`) ?? [];
    };
    return [...names].flatMap(item);
  }
  conflicts.push({ path, mine, theirs });
  return mine;
}

/** @type {(from: any, to: any) => any} */
export function mergePatch(from, to) {
  if (!isMap(from) || !isMap(to)) return to ?? null;
  const changed = keysOf(from, to).filter((key) => !isEqual(own(from, key), own(to, key)));
  return Object.fromEntries(changed.map((key) => [key, mergePatch(own(from, key), own(to, key))]));
}
