// Requests to the server that the page came from. All paths are relative to the page's own folder.

/** The token of a user without a certificate. It ends with the tab. */
const TOKEN = 'token';

/** An answer that is not the wanted one; `message` tells the user why. */
export class Refusal extends Error {
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

export const token = () => sessionStorage.getItem(TOKEN);
export const keepToken = (text) => sessionStorage.setItem(TOKEN, text);
export const forgetToken = () => sessionStorage.removeItem(TOKEN);

/** A path of the server, below the page's parent. */
export const address = (path) => new URL(`../${path}`, document.baseURI);

/** A query string from names and values; absent values are left out. */
export function query(values) {
  const present = Object.entries(values).filter(
    ([, value]) => value !== undefined && value !== '' && value !== null,
  );
  return present.length ? `?${new URLSearchParams(present)}` : '';
}

/** Sends a request and returns the answer, or fails with the server's own sentence. */
export async function send(path, { headers = {}, ...options } = {}) {
  const known = token() ? { authorization: `Bearer ${token()}` } : {};
  const answer = await fetch(address(path), { ...options, headers: { ...known, ...headers } });
  if (answer.ok) return answer;
  const text = await answer.text();
  throw new Refusal(answer.status, sentence(text) || `${answer.status} ${answer.statusText}`);
}

/** The sentence of a Status, as Kubernetes answers errors; else the text itself. */
function sentence(text) {
  try {
    const { message, details } = JSON.parse(text);
    const causes = (details?.causes ?? []).map((cause) => cause.message);
    const reasons = causes.filter((reason) => reason && !message?.includes(reason));
    return message ? [message, ...reasons].join(': ') : text;
  } catch {
    return text;
  }
}

/** The JSON at a path. */
export async function get(path, options) {
  return (await send(path, options)).json();
}

/** Sends JSON, and returns the JSON of the answer. */
export function post(path, value, { method = 'POST', type = 'application/json' } = {}) {
  const body = value === undefined ? undefined : JSON.stringify(value);
  return get(path, { method, body, headers: body ? { 'content-type': type } : {} });
}

/** The lines of an answer as they come, in groups. */
export async function* lines(answer) {
  const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = '';
  try {
    for (;;) {
      const { done, value } = await reader.read();
      if (done) break;
      const parts = (rest + value).split('\n');
      rest = parts.pop();
      if (parts.length) yield parts;
    }
    if (rest) yield [rest];
  } finally {
    reader.cancel().catch(() => {});
  }
}
