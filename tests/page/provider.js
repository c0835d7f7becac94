'use strict';
// An OpenID Connect provider on loopback, which signs in everyone as ann.

const { execFileSync } = require('node:child_process');
const crypto = require('node:crypto');
const { once } = require('node:events');
const fs = require('node:fs');
const https = require('node:https');
const path = require('node:path');
const { text } = require('node:stream/consumers');

const CLIENT = 'mainstay';

const random = () => crypto.randomBytes(16).toString('hex');
const encode = (/** @type {object} */ value) => Buffer.from(JSON.stringify(value)).toString('base64url');

/**
 * Creates a CA, and a certificate of it for 127.0.0.1.
 * @param {string} directory
 */
function certificates(directory) {
  /** @type {(name: string, ...more: string[]) => void} */
  const create = (name, ...more) => {
    const key = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes', '-keyout', `${name}.key`];
    const args = ['req', '-x509', '-days', '1', '-subj', `/CN=${name}`, '-out', `${name}.crt`, ...key, ...more];
    execFileSync('openssl', args, { cwd: directory, stdio: 'pipe' });
  };
  create('ca');
  const extensions = ['-addext', 'subjectAltName=IP:127.0.0.1', '-addext', 'basicConstraints=CA:FALSE'];
  create('provider', '-CA', 'ca.crt', '-CAkey', 'ca.key', ...extensions);
  const read = (/** @type {string} */ file) => fs.readFileSync(path.join(directory, file), 'utf8');
  return { authority: read('ca.crt'), cert: read('provider.crt'), key: read('provider.key') };
}

class Provider {
  issuer = '';
  /** The CA of its certificate. */
  authority = '';
  /** Values that replace those of the redirect back to the client, and claims that replace those of a token. */
  overrides = { response: {}, claims: {} };
  /** The query of the last request for a code, and the `grant_type` of every request for tokens. */
  seen = { authorization: {}, grants: /** @type {string[]} */ ([]) };
  /** Each is valid once. */
  refreshTokens = new Set();
  #codes = new Map();
  #keys = crypto.generateKeyPairSync('ec', { namedCurve: 'P-256' });
  #server;

  /** @param {string} directory For its certificates. */
  async start(directory) {
    const { authority, cert, key } = certificates(directory);
    this.#server = https.createServer({ cert, key }, async (request, response) => {
      const { status = 200, headers, body = {} } = this.#answer(new URL(request.url, this.issuer), await text(request));
      response.writeHead(status, { 'content-type': 'application/json', ...headers }).end(JSON.stringify(body));
    });
    await once(this.#server.listen(0, '127.0.0.1'), 'listening');
    Object.assign(this, { authority, issuer: `https://127.0.0.1:${this.#server.address().port}` });
  }

  stop() {
    this.#server?.close().closeAllConnections();
  }

  /** @type {(url: URL, body: string) => { status?: number, headers?: object, body?: object }} */
  #answer({ pathname, searchParams }, body) {
    const { issuer } = this;
    switch (pathname) {
      case '/.well-known/openid-configuration': {
        const endpoints = { authorization_endpoint: `${issuer}/authorize?tenant=blue`, token_endpoint: `${issuer}/token` };
        return { body: { issuer, jwks_uri: `${issuer}/keys`, ...endpoints } };
      }
      case '/keys':
        return { body: { keys: [{ ...this.#keys.publicKey.export({ format: 'jwk' }), kid: '1', alg: 'ES256', use: 'sig' }] } };
      case '/authorize':
        return this.#authorize(Object.fromEntries(searchParams));
      case '/token':
        return this.#token(Object.fromEntries(new URLSearchParams(body)));
      default:
        return { status: 404 };
    }
  }

  /** @param {Record<string, string>} request */
  #authorize(request) {
    const code = random();
    this.seen.authorization = request;
    this.#codes.set(code, request);
    const response = new URLSearchParams({ code, state: request.state, iss: this.issuer, ...this.overrides.response });
    return { status: 302, headers: { location: `${request.redirect_uri}?${response}` } };
  }

  /** @param {Record<string, string>} form */
  #token({ grant_type: grant, code, code_verifier: verifier = '', redirect_uri: uri, refresh_token: old }) {
    this.seen.grants.push(grant);
    const request = this.#codes.get(code);
    const challenge = crypto.createHash('sha256').update(verifier).digest('base64url');
    const isValid =
      grant === 'refresh_token'
        ? this.refreshTokens.delete(old)
        : this.#codes.delete(code) && request.code_challenge === challenge && request.redirect_uri === uri;
    if (!isValid) return { status: 400, body: { error: 'invalid_grant', error_description: 'the grant has ended' } };
    const refreshToken = random();
    this.refreshTokens.add(refreshToken);
    const tokens = { id_token: this.#idToken(request?.nonce), refresh_token: refreshToken, access_token: random() };
    return { body: { ...tokens, token_type: 'Bearer' } };
  }

  /** @param {string} [nonce] */
  #idToken(nonce) {
    const iat = Math.floor(Date.now() / 1000);
    const claims = { iss: this.issuer, aud: CLIENT, sub: 'ann', iat, exp: iat + 3600, jti: random(), nonce };
    const signed = `${encode({ alg: 'ES256', kid: '1' })}.${encode({ ...claims, ...this.overrides.claims })}`;
    const signature = crypto.sign('sha256', Buffer.from(signed), { key: this.#keys.privateKey, dsaEncoding: 'ieee-p1363' });
    return `${signed}.${signature.toString('base64url')}`;
  }
}

module.exports = { CLIENT, Provider };
