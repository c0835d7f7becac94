// Requests to the server that the page came from. All paths are relative to the page's own folder.

/** The token of a user without a certificate. It ends with the tab. */
const TOKEN = 'token';
/** For a token from an identity provider: its `issuer`, `refreshToken` and `renewAt`, or the `error` of a renewal. */
const SESSION = 'session';

/** Milliseconds before its expiry at which a token is renewed, but not in the first half of its life. */
const RENEW_EARLY_MS = 60_000;
/** Milliseconds for which requests wait for a renewal, and until the next attempt if the provider is down. */
const RENEW_WAIT_MS = 10_000;

/** An answer that is not the wanted one; `message` tells the user why. */
export class Refusal extends Error {
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

export const token = () => sessionStorage.getItem(TOKEN);
export const session = () => JSON.parse(sessionStorage.getItem(SESSION));
const keepSession = (value) => sessionStorage.setItem(SESSION, JSON.stringify(value));

export function keepToken(text) {
  sessionStorage.removeItem(SESSION);
  sessionStorage.setItem(TOKEN, text);
}

export function forgetToken() {
  sessionStorage.removeItem(SESSION);
  sessionStorage.removeItem(TOKEN);
}

/** The claims of an ID token. The server checks its signature. */
export function claimsOf(idToken) {
  try {
    return JSON.parse(atob(idToken.split('.')[1].replaceAll('-', '+').replaceAll('_', '/')));
  } catch {
    throw new Error('The identity provider sent an invalid ID token.');
  }
}

/** Keeps the tokens of a sign-in. Their lifetime counts from now, because this machine's clock may be wrong. */
export function keepSignIn(issuer, { idToken, refreshToken }) {
  const { exp, iat = Date.now() / 1000 } = claimsOf(idToken);
  const lifetime = (exp - iat) * 1000;
  keepToken(idToken);
  keepSession({ issuer, refreshToken, renewAt: Date.now() + Math.max(lifetime / 2, lifetime - RENEW_EARLY_MS) });
}

/** Lists the identity providers, or has the server get tokens from one. An expired token would be rejected. */
export async function callLogin(values, signal) {
  const options = values && { method: 'POST', body: JSON.stringify(values), headers: { 'content-type': 'application/json' } };
  return (await request('mainstay/v1/login', { ...options, signal })).json();
}

/** The renewal in progress: a provider may accept each refresh token only once. */
let renewal = null;

/** Replaces the token if it expires soon; resolves to whether there is a new one. */
export async function renewToken() {
  const current = session();
  if (!current?.refreshToken || Date.now() < current.renewAt) return false;
  renewal ??= renew(current).finally(() => (renewal = null));
  return renewal;
}

async function renew({ issuer, refreshToken }) {
  // The user may log in differently meanwhile.
  const isCurrent = () => session()?.refreshToken === refreshToken;
  try {
    const tokens = await callLogin({ issuer, refreshToken }, AbortSignal.timeout(RENEW_WAIT_MS));
    if (!isCurrent()) return false;
    keepSignIn(issuer, { ...tokens, refreshToken: tokens.refreshToken ?? refreshToken });
    return true;
  } catch (error) {
    const isFinal = error instanceof Refusal && error.status < 500 && error.status !== 429;
    const retry = isFinal ? null : { refreshToken, renewAt: Date.now() + RENEW_WAIT_MS };
    if (isCurrent()) keepSession({ issuer, error: error.message, ...retry });
    return false;
  }
}

/** A path of the server, below the page's parent. */
export const address = (path) => new URL(`../${path}`, document.baseURI);

/** A query string from names and values; absent values are left out. */
export function query(values) {
  const present = Object.entries(values).filter(
    ([, value]) => value !== undefined && value !== '' && value !== null,
  );
  return present.length ? `?${new URLSearchParams(present)}` : '';
}

/** Sends a request as the user and returns the answer, or fails with the server's own sentence. */
export async function send(path, { headers = {}, ...options } = {}) {
  await renewToken();
  const known = token() ? { authorization: `Bearer ${token()}` } : {};
  return request(path, { ...options, headers: { ...known, ...headers } });
}

async function request(path, options) {
  const answer = await fetch(address(path), options);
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
