// Style sheets that only some views need.

/** @type {Map<string, Promise<unknown>>} */
const sheets = new Map();

/**
 * Adds a style sheet to the page, once. A view without its styles still works, so this never fails.
 * @param {string} href
 */
export function loadStyles(href) {
  if (!sheets.has(href)) sheets.set(href, add(href));
  return sheets.get(href);
}

/** @param {string} href */
const add = (href) =>
  new Promise((done) => {
    const properties = { rel: 'stylesheet', href, onload: done, onerror: done };
    document.head.append(Object.assign(document.createElement('link'), properties));
  });
