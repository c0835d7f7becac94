// Sign-in with OpenID Connect: the authorization code flow with PKCE. The server exchanges the code for tokens.

import { h } from './draw.js';
import { callLogin, claimsOf, forgetToken, keepSignIn } from './server.js';

/**
 * @typedef {{ issuer: string, clientId: string, authorizationEndpoint?: string, scopes: string[], error?: string }} Provider
 * @typedef {{ issuer: string, state: string, nonce: string, codeVerifier: string, view: string }} Attempt
 */

/** The attempt that this tab has started. */
const ATTEMPT = 'sign-in';

/** Milliseconds after which the providers are listed again, so that one that was down appears. */
const LISTED_MS = 10_000;

/** Why the last attempt failed. */
export const signInError = { message: '' };

/** @type {Provider[]} */
let providers = [];
let listedAt = 0;

const redraw = () => dispatchEvent(new Event('redraw'));

const redirectUri = () => new URL('.', location.href).href;

/** @param {Uint8Array} bytes */
const base64Url = (bytes) =>
  btoa(String.fromCharCode(...bytes)).replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '');

const random = () => base64Url(crypto.getRandomValues(new Uint8Array(32)));

/** @param {unknown} error */
function fail(error) {
  signInError.message = `Sign-in failed: ${error instanceof Error ? error.message : error}`;
  redraw();
}

async function listProviders() {
  listedAt = Date.now();
  // The form also works without them.
  providers = await callLogin().catch(() => providers);
  redraw();
}

/** A button for each identity provider, or the reason why it cannot be used. */
export function signInButtons() {
  if (Date.now() - listedAt > LISTED_MS) listProviders();
  return providers.map((provider) => {
    const { issuer, error } = provider;
    if (error) return h('p', { class: 'error', key: issuer }, `Cannot sign in with ${issuer}: ${error}`);
    const onclick = () => start(provider).catch(fail);
    const name = issuer.replace(/^https:\/\//, '');
    return h('button', { type: 'button', class: 'main provider', key: issuer, onclick }, `Sign in with ${name}`);
  });
}

/**
 * Leaves the UI for the provider's page.
 * @param {Provider} provider
 */
async function start({ issuer, clientId, authorizationEndpoint = '', scopes }) {
  const url = new URL(authorizationEndpoint);
  if (url.protocol !== 'https:') throw new Error(`the authorization endpoint of ${issuer} does not use HTTPS.`);
  /** @type {Attempt} */
  const attempt = { issuer, state: random(), nonce: random(), codeVerifier: random(), view: location.hash };
  const digest = await crypto.subtle.digest('SHA-256', new TextEncoder().encode(attempt.codeVerifier));
  const values = {
    response_type: 'code',
    client_id: clientId,
    redirect_uri: redirectUri(),
    scope: scopes.join(' '),
    state: attempt.state,
    nonce: attempt.nonce,
    code_challenge: base64Url(new Uint8Array(digest)),
    code_challenge_method: 'S256',
  };
  for (const [name, value] of Object.entries(values)) url.searchParams.set(name, value);
  // Without consent, a provider ignores this scope (OpenID Connect Core, section 11).
  if (scopes.includes('offline_access')) url.searchParams.set('prompt', 'consent');
  forgetToken();
  sessionStorage.setItem(ATTEMPT, JSON.stringify(attempt));
  location.assign(url);
}

/** If the address has a provider's response, gets the tokens and returns to the view that was open before. */
export async function finishSignIn() {
  const response = new URLSearchParams(location.search);
  if (!response.has('code') && !response.has('error')) return;
  /** @type {Attempt | null} */
  const attempt = JSON.parse(sessionStorage.getItem(ATTEMPT) ?? 'null');
  sessionStorage.removeItem(ATTEMPT);
  history.replaceState(null, '', redirectUri() + (attempt?.view ?? ''));
  await redeem(response, attempt).catch(fail);
}

/**
 * @param {URLSearchParams} response
 * @param {Attempt | null} attempt
 */
async function redeem(response, attempt) {
  // Anyone can write such an address, so not even its error is shown before this check.
  if (attempt?.state !== response.get('state')) throw new Error('it was not started in this tab. Try again.');
  const { issuer, nonce, codeVerifier } = attempt;
  // RFC 9207: one provider's code must not be sent to another.
  if ((response.get('iss') ?? issuer) !== issuer) throw new Error(`the response is not from ${issuer}.`);
  if (response.has('error')) {
    throw new Error([response.get('error'), response.get('error_description')].filter(Boolean).join(': '));
  }
  const tokens = await callLogin({ issuer, code: response.get('code'), codeVerifier, redirectUri: redirectUri() });
  if (claimsOf(tokens.idToken).nonce !== nonce) throw new Error('the ID token belongs to another sign-in.');
  keepSignIn(issuer, tokens);
}
