'use strict';
// Sign-in with OpenID Connect. The script starts a provider, and a server of its own that trusts it.

const assert = require('node:assert/strict');
const { execFile } = require('node:child_process');
const { once } = require('node:events');
const fs = require('node:fs');
const net = require('node:net');
const os = require('node:os');
const path = require('node:path');
const { promisify } = require('node:util');
const { open, start } = require('./browser.js');
const { inspect, runChecks } = require('./checks.js');
const { CLIENT, Provider } = require('./provider.js');

/** @import { Page } from 'playwright-core' */

const { MAINSTAY } = process.env;

const BINDING = `apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: ann}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects:
- {apiGroup: rbac.authorization.k8s.io, kind: User, name: "login:ann"}
`;

const VIEW = '#/commits?filter=ann';

const run = promisify(execFile);
const provider = new Provider();
/** The address of the server's page. */
let home = '';

async function freeAddress() {
  const server = net.createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const { port } = server.address();
  await once(server.close(), 'close');
  return `127.0.0.1:${port}`;
}

/** @param {string} directory */
async function startServer(directory) {
  const [work, remote, file] = ['work', 'repo.git', 'server.yaml'].map((name) => path.join(directory, name));
  const author = ['-c', 'user.name=Ada', '-c', 'user.email=ada@example.org', '-c', 'commit.gpgsign=false'];
  const git = (/** @type {string[]} */ ...args) => run('git', [...author, ...args], { cwd: work });
  fs.mkdirSync(work);
  fs.writeFileSync(path.join(work, 'ann.yaml'), BINDING);
  await git('init', '-q', '-b', 'main');
  await git('add', '.');
  await git('commit', '-q', '-m', 'Admit ann');
  await git('clone', '-q', '--bare', '.', remote);
  /** @param {string} url */
  const trusted = (url) => ({
    issuer: { url, audiences: [CLIENT], certificateAuthority: provider.authority },
    claimMappings: { username: { claim: 'sub', prefix: 'login:' } },
    webLogin: { clientID: CLIENT },
  });
  const [listen, metrics] = [await freeAddress(), await freeAddress()];
  const jwt = [trusted(provider.issuer), trusted(`${provider.issuer}/missing`)];
  fs.writeFileSync(file, JSON.stringify({ listen, metrics, authentication: { jwt } }));
  const place = ['--dir', path.join(directory, 'server')];
  await run(MAINSTAY, ['init', '--detach', '--source', `file://${remote}`, '--config', file, ...place]);
  await run(MAINSTAY, ['wait', '--timeout', '60s', ...place], { cwd: work });
  home = `https://${listen}/ui/`;
}

/** @type {(page: Page, overrides?: { response?: object, claims?: object }) => Promise<void>} */
async function signIn(page, overrides = {}) {
  provider.overrides = { response: {}, claims: {}, ...overrides };
  provider.seen.grants = [];
  await Promise.all([page.waitForEvent('load'), page.getByRole('button', { name: 'Sign in with 127.0.0.1' }).click()]);
}

/** @type {(page: Page, text: string) => Promise<void>} */
const alerts = (page, text) => page.getByRole('alert').getByText(text).waitFor();

const tokenOf = (/** @type {Page} */ page) => page.evaluate(() => sessionStorage.getItem('token'));

/**
 * Moves the page's clock to half a minute before its token expires.
 * @param {Page} page
 */
const age = async (page) => page.clock.setSystemTime((await page.evaluate(() => Date.now())) + 3_570_000);

/** @type {Record<string, (page: Page) => Promise<void>>} */
const checks = {
  async 'the form offers a provider and a token, and says which provider is down'(page) {
    await page.goto(home + VIEW);
    await page.getByText(`Cannot sign in with ${provider.issuer}/missing`).waitFor();
    await page.getByLabel('Token').waitFor();
    assert.equal(await page.getByRole('button', { name: 'Sign in with' }).count(), 1);
    await inspect(page);
  },

  async "the provider's error is shown as text"(page) {
    await signIn(page, { response: { error: 'access_denied', error_description: '<b>Ask Bob</b>' } });
    await alerts(page, 'access_denied: <b>Ask Bob</b>');
    assert.equal(page.url(), home + VIEW);
    await signIn(page, { response: { code: 'unknown' } });
    await alerts(page, 'the grant has ended');
  },

  async 'a response with another state or issuer is not redeemed'(page) {
    await signIn(page, { response: { state: 'other' } });
    await alerts(page, 'not started in this tab');
    assert.deepEqual(provider.seen.grants, []);
    await signIn(page, { response: { iss: `${provider.issuer}/missing` } });
    await alerts(page, 'the response is not from');
    assert.deepEqual(provider.seen.grants, []);
  },

  async 'a token with another nonce is not kept'(page) {
    await signIn(page, { claims: { nonce: 'other' } });
    await alerts(page, 'belongs to another sign-in');
    assert.equal(await tokenOf(page), null);
  },

  async 'signing in returns to the view, without the code in the address'(page) {
    await signIn(page);
    await page.getByText('Admit ann').waitFor();
    await page.getByText('login:ann').waitFor();
    assert.equal(page.url(), home + VIEW);
    const { redirect_uri: uri, code_challenge_method: method, scope, tenant } = provider.seen.authorization;
    assert.deepEqual([uri, method, scope, tenant], [home, 'S256', 'openid email profile', 'blue']);
    await page.reload();
    await page.getByText('Admit ann').waitFor();
    assert.deepEqual(provider.seen.grants, ['authorization_code']);
  },

  async 'the token is renewed once before it expires, each time with the latest refresh token'(page) {
    for (const address of ['#/objects/ClusterRoleBinding/-/ann', '#/applications']) {
      const old = await tokenOf(page);
      provider.seen.grants = [];
      await age(page);
      await open(page, address);
      assert.notEqual(await tokenOf(page), old);
      assert.deepEqual(provider.seen.grants, ['refresh_token']);
      assert.deepEqual(await page.getByRole('alert').allInnerTexts(), []);
    }
  },

  async 'a session that the provider has ended says so when its token expires'(page) {
    provider.refreshTokens.clear();
    await age(page);
    await open(page, '#/commits');
    await page.evaluate(() => sessionStorage.setItem('token', 'expired'));
    await page.reload();
    await alerts(page, 'Your session could not be renewed');
    await alerts(page, 'the grant has ended');
  },

  async 'logging out forgets all tokens'(page) {
    await signIn(page);
    await page.getByRole('button', { name: 'Log out' }).click();
    await page.getByRole('heading', { name: 'Log in' }).waitFor();
    assert.deepEqual(await page.evaluate(() => Object.keys(sessionStorage)), []);
  },
};

async function main() {
  assert(MAINSTAY, 'MAINSTAY must be set');
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'mainstay-sign-in-'));
  const browser = await start();
  try {
    await provider.start(directory);
    await startServer(directory);
    await runChecks(await browser.newPage({ ignoreHTTPSErrors: true }), checks);
  } finally {
    await browser.close();
    provider.stop();
    await run(MAINSTAY, ['server', 'stop', '--dir', path.join(directory, 'server')]).catch(console.error);
    fs.rmSync(directory, { recursive: true, force: true });
  }
}

main();
