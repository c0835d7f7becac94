'use strict';
// A bad commit and its revert, as a user sees them in the graphs of a new cluster: tests/page/mod.rs
// starts both.

const assert = require('node:assert/strict');
const { execFileSync } = require('node:child_process');
const fs = require('node:fs');
const http = require('node:http');
const path = require('node:path');
const { setTimeout: sleep } = require('node:timers/promises');
const { enter, open, start } = require('./browser.js');

/** @import { Page } from 'playwright-core' */

/** The administrator's page, the server's own, a clone of the repository, and the URL of Ingresses. */
const { PAGE, SERVER, WORK, INGRESS } = process.env;
const axe = fs.readFileSync(require.resolve('axe-core/axe.min.js'), 'utf8');

/** The time for a rollout and two points of a graph, on a busy machine. */
const WAIT_MS_MAX = 90_000;
const REQUESTS_MAX = 2_000;
const REQUEST_PAUSE_MS = 200;

/**
 * An application, and a user who may read only its namespace.
 * @param {number} port With any but 8080, the pod is ready and every request fails.
 */
const shop = (port) => `apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: cart, namespace: shop}
spec:
  selector: {matchLabels: {app: cart}}
  template:
    metadata: {labels: {app: cart}}
    spec:
      containers:
      - {name: cart, image: "mainstay.test/testpod:1", args: [serve, "${port}"]}
---
apiVersion: v1
kind: Service
metadata: {name: cart, namespace: shop}
spec: {selector: {app: cart}, ports: [{port: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: cart, namespace: shop}
spec:
  rules:
  - host: shop.test
    http:
      paths:
      - {path: /, pathType: Prefix, backend: {service: {name: cart, port: {number: 8080}}}}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: team, namespace: shop}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: team, namespace: shop}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}
subjects:
- {kind: ServiceAccount, name: team, namespace: shop}
`;

/** @param {string[]} args */
function git(...args) {
  const who = ['-c', 'user.name=Ada', '-c', 'user.email=ada@example.org'];
  return execFileSync('git', ['-C', WORK, ...who, ...args], { stdio: 'pipe', encoding: 'utf8' }).trim();
}

/**
 * @param {string} subject
 * @param {number} port
 */
function deploy(subject, port) {
  fs.writeFileSync(path.join(WORK, 'shop.yaml'), shop(port));
  git('add', '.');
  git('commit', '-q', '-m', subject);
  git('push', '-q', 'origin', 'main');
}

/** @param {AbortSignal} signal */
async function sendTraffic(signal) {
  for (let sent = 0; sent < REQUESTS_MAX && !signal.aborted; sent += 1) {
    const options = { headers: { host: 'shop.test' }, signal: AbortSignal.timeout(2000) };
    // The proxy does not listen before the first Ingress exists.
    http.get(new URL('/name', INGRESS), options, (response) => response.resume()).on('error', () => {});
    await sleep(REQUEST_PAUSE_MS);
  }
}

/** @param {Page} page */
const errorGraph = (page) => page.getByRole('region', { name: 'Error rate' });

/**
 * Waits until the legend shows this error rate.
 * @param {Page} page
 * @param {string} rate
 */
async function untilRate(page, rate) {
  const deadline = Date.now() + WAIT_MS_MAX;
  while (!(await errorGraph(page).getByText(rate, { exact: true }).count())) {
    assert(Date.now() < deadline, `the error rate never became ${rate}`);
    await page.getByRole('button', { name: 'Refresh' }).click();
    await sleep(1000);
  }
}

/**
 * Moves the mouse across the error graph, and returns each point with its position on the screen.
 * @param {Page} page
 * @returns {Promise<{ x: number, rate: number }[]>}
 */
async function readPoints(page) {
  const graph = errorGraph(page);
  const { x, y, width, height } = await graph.locator('.u-over').boundingBox();
  const points = new Map();
  for (let offset = 1; offset < width; offset += (width - 3) / 30) {
    await page.mouse.move(x + offset, y + height / 2);
    const point = await graph.evaluate((node) => {
      const dot = node.querySelector('.u-cursor-pt').getBoundingClientRect();
      return { x: dot.x + dot.width / 2, rate: parseFloat(node.querySelector('strong').textContent) };
    });
    if (!Number.isNaN(point.rate)) points.set(point.x, point);
  }
  return [...points.values()];
}

/** @type {Record<string, (page: Page) => Promise<string | void>>} */
const checks = {
  async 'the chart library is loaded on demand, and an empty graph says why'(page) {
    await page.getByRole('heading', { name: 'Overview' }).waitFor();
    const loaded = await page.evaluate(() => performance.getEntriesByType('resource').map(({ name }) => name));
    assert(!loaded.some((name) => name.includes('uplot')));
    await page.keyboard.press('m');
    await errorGraph(page).getByText('No requests').waitFor();
    assert.equal(await page.getByRole('region').count(), 6);
  },

  async 'the graphs refresh by themselves'(page) {
    deploy('Open the shop', 8080);
    await errorGraph(page).getByText('shop/cart').waitFor({ timeout: WAIT_MS_MAX });
  },

  async 'errors rise at the mark of a bad commit, and fall at the mark of its revert'(page) {
    await untilRate(page, '0%');
    deploy('Change the <b>port</b>', 9090);
    await untilRate(page, '100%');
    git('revert', '--no-edit', 'HEAD');
    git('push', '-q', 'origin', 'main');
    await untilRate(page, '0%');

    // A new point would move the axis while it is being read.
    const json = await page.evaluate(async () => (await fetch('../mainstay/v1/graphs')).json());
    await page.route('**/v1/graphs?*', (route) => route.fulfill({ json }));
    await page.reload();
    const points = await readPoints(page);
    const markOf = async (kind, revision) => {
      const name = `${kind} ${git('rev-parse', '--short=7', revision)}`;
      const box = await errorGraph(page).getByRole('link', { name }).locator('.symbol').boundingBox();
      // A commit in the same second as a point comes after it, and positions are rounded.
      return box.x + box.width / 2 + 2;
    };
    const [bad, revert] = [await markOf('Commit', 'HEAD^'), await markOf('Revert', 'HEAD')];
    await page.unrouteAll();
    const rates = (from, to) => points.filter(({ x }) => from < x && x <= to).map(({ rate }) => rate);
    const [before, during, after] = [rates(0, bad), rates(bad, revert), rates(revert, Infinity)];
    const seen = `${before} | commit | ${during} | revert | ${after}`;
    assert.deepEqual([before.at(-1), during.at(-1), after.at(-1)], [0, 100, 0], seen);
    assert(Math.max(...during.slice(0, 2)) > 0 && Math.min(...after.slice(0, 2)) < 100, seen);
    assert.equal(await page.locator('main b').count(), 0);
    return seen;
  },

  async 'the mouse and the keyboard lead to a marked commit'(page) {
    await errorGraph(page).getByRole('link', { name: 'Revert' }).click();
    await page.getByRole('heading', { name: 'Revert "Change' }).waitFor();
    await open(page, '#/graphs');
    await page.keyboard.press('j');
    await page.keyboard.press('Enter');
    await page.getByRole('heading', { name: 'Revert "Change' }).waitFor();
  },

  async 'the namespace and the range are kept in the address'(page) {
    await open(page, '#/graphs');
    await page.getByRole('combobox', { name: 'Namespace' }).selectOption('default');
    await errorGraph(page).getByText('No requests').waitFor();
    await page.getByRole('combobox', { name: 'Range' }).selectOption('7d');
    await page.reload();
    await page.getByText('only the last hour').waitFor();
    assert.equal(await page.getByText('shop/cart').count(), 0);
    await open(page, '#/graphs?range=nonsense');
    await errorGraph(page).getByText('shop/cart').waitFor();
    assert.equal(await page.getByRole('combobox', { name: 'Range' }).inputValue(), '1h');
  },

  async 'the graphs are accessible, and fit a phone'(page) {
    await page.setViewportSize({ width: 390, height: 844 });
    await page.waitForFunction(() => document.documentElement.scrollWidth <= innerWidth);
    for (const colorScheme of ['light', 'dark']) {
      await page.emulateMedia({ colorScheme });
      const { violations } = await page.evaluate(`${axe}; axe.run({ resultTypes: ['violations'] })`);
      const serious = violations.filter(({ impact }) => ['serious', 'critical'].includes(impact));
      assert.equal(serious.map(({ id, nodes }) => `${id}: ${nodes[0].html}`).join('\n'), '');
    }
  },

  async 'a team sees only its own namespace'(page) {
    const token = await page.evaluate(async () => {
      const body = JSON.stringify({ apiVersion: 'authentication.k8s.io/v1', kind: 'TokenRequest', spec: {} });
      const request = { method: 'POST', body, headers: { 'content-type': 'application/json' } };
      const response = await fetch('../api/v1/namespaces/shop/serviceaccounts/team/token', request);
      return (await response.json()).status.token;
    });
    const team = await page.context().browser().newPage({ ignoreHTTPSErrors: true });
    await team.goto(`${SERVER}#/graphs`);
    await team.getByLabel('Token').fill(token);
    await team.getByRole('button', { name: 'Log in' }).click();
    await errorGraph(team).getByRole('link', { name: 'Revert' }).waitFor();
    assert.doesNotMatch(await team.locator('main').innerText(), /default\/web|web\.yaml/);
    await team.getByLabel('Namespace').fill('default');
    await team.keyboard.press('Enter');
    await team.getByText('You cannot list the pods and events of default').waitFor();
    assert.equal(await team.getByRole('region').count(), 0);
    await team.getByLabel('Namespace').fill('shop');
    await team.keyboard.press('Enter');
    await errorGraph(team).waitFor();
  },
};

async function main() {
  assert(PAGE && SERVER && WORK && INGRESS, 'PAGE, SERVER, WORK and INGRESS must be set');
  const browser = await start();
  const { page } = await enter(browser, PAGE);
  const errors = [];
  page.on('pageerror', (error) => errors.push(error.message));
  page.on('console', (message) => message.type() === 'error' && errors.push(message.text()));
  const done = new AbortController();
  const traffic = sendTraffic(done.signal);
  for (const [name, check] of Object.entries(checks)) {
    const began = Date.now();
    try {
      const result = await check(page);
      console.error(`ok ${name} (${Date.now() - began} ms)${result ? `: ${result}` : ''}`);
    } catch (error) {
      console.error(`FAILED ${name}: ${error.message}\n${await page.innerText('body').catch(() => '')}`);
      process.exitCode = 1;
      break;
    }
  }
  done.abort();
  await Promise.all([traffic, browser.close()]);
  assert.deepEqual(errors, [], 'the page reports errors');
}

main();
