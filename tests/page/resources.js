'use strict';
// Browsing the resources of a new cluster: lists, details, the graph, usage and logs. tests/page/mod.rs starts
// the cluster and its UI.

const assert = require('node:assert/strict');
const { execFileSync } = require('node:child_process');
const fs = require('node:fs');
const path = require('node:path');
const { enter, open, start } = require('./browser.js');
const { inspect, logIn, runChecks } = require('./checks.js');

/** @import { Page } from 'playwright-core' */

/** The administrator's page, the server's own, and a clone of the repository. */
const { PAGE, SERVER, WORK } = process.env;
const SHOP = fs.readFileSync(path.join(__dirname, 'shop.yaml'), 'utf8');

const MEMORY = /\d [KMG]iB/;

/** @param {number} deadline The seconds after which the rollout fails. */
const crashing = (deadline) => `apiVersion: apps/v1
kind: Deployment
metadata: {name: payments, namespace: shop}
spec:
  replicas: 2
  progressDeadlineSeconds: ${deadline}
  selector: {matchLabels: {app: payments}}
  template:
    metadata: {labels: {app: payments}}
    spec:
      containers:
      - {name: payments, image: "mainstay.test/testpod:1", args: ["<b>bad flag</b>"]}
`;

/** @param {string[]} args */
function git(...args) {
  const who = ['-c', 'user.name=Ada', '-c', 'user.email=ada@example.org'];
  return execFileSync('git', ['-C', WORK, ...who, ...args], { stdio: 'pipe', encoding: 'utf8' }).trim();
}

/** @type {(subject: string, file: string, text: string) => string} */
function push(subject, file, text) {
  fs.writeFileSync(path.join(WORK, file), text);
  git('add', '.');
  git('commit', '-q', '-m', subject);
  git('push', '-q', 'origin', 'main');
  return git('rev-parse', 'HEAD');
}

/** @type {(page: Page, name: string | RegExp) => import('playwright-core').Locator} */
const row = (page, name) => page.getByRole('row', { name }).first();

/** @type {(page: Page, heading: string) => import('playwright-core').Locator} */
const section = (page, heading) => page.locator(`section:has(> h2:text-is("${heading}"))`);

/** @type {(page: Page, text: string) => Promise<void>} */
const see = (page, text) => page.locator('main').getByText(text, { exact: true }).first().waitFor();

/** @type {(page: Page, name: string, option: string | { index: number }) => Promise<unknown>} */
const choose = (page, name, option) => page.getByRole('combobox', { name }).selectOption(option);

/**
 * A report would round seven restarts down to five.
 * @param {Page} page
 */
async function expectExactRestarts(page) {
  const pods = '**/namespaces/shop/pods?labelSelector=app%3Dpayments';
  const json = await page.evaluate(async () => (await fetch('../api/v1/namespaces/shop/pods')).json());
  for (const { status } of json.items) status.containerStatuses[0].restartCount = 7;
  await page.route(pods, (route) => route.fulfill({ json }));
  await open(page, '#/objects/Deployment/shop/payments');
  await page.getByLabel('Failure').getByText('Container payments exited with code 101').waitFor();
  assert.deepEqual(await section(page, 'Pods').locator('[data-label=Restarts]').allInnerTexts(), ['7', '7']);
  await page.unroute(pods);
}

/** @type {Record<string, (page: Page) => Promise<void>>} */
const checks = {
  async 'a list is loaded on demand and follows the cluster'(page) {
    await see(page, 'Overview');
    const loaded = await page.evaluate(() => performance.getEntriesByType('resource').map(({ name }) => name));
    assert.doesNotMatch(loaded.join(), /vendor|views\/resources/);
    await page.keyboard.press('r');
    await row(page, 'default/web').waitFor();
    push('Open the shop', 'shop.yaml', SHOP);
    await row(page, 'shop/db-0 1/1 Running').waitFor();
    await inspect(page);
  },

  async 'the namespace and the search are kept in the address'(page) {
    await choose(page, 'Namespace', 'shop');
    await see(page, '3 objects · v1');
    await page.getByLabel('Search Pods').fill('app=cart');
    await page.reload();
    await see(page, '2 objects · v1');
    await page.getByLabel('All columns').check();
    await page.getByRole('columnheader', { name: 'IP', exact: true }).waitFor();
    await page.getByLabel('Find a kind').fill('svc');
    await page.getByRole('link', { name: 'Services', exact: true }).press('Enter');
    await row(page, 'shop/search NoEndpoints').waitFor();
    await see(page, '2 objects · v1');
  },

  async 'a custom resource has its own columns, and opens by keyboard'(page) {
    await page.getByRole('link', { name: 'Coupons' }).press('Enter');
    await row(page, 'shop/winter <b>20%</b>').waitFor();
    await page.keyboard.press('j');
    await page.keyboard.press('Enter');
    await section(page, 'Details').getByText('<b>20%</b>').waitFor();
  },

  async 'every kind has a list, and an unknown kind says so'(page) {
    await open(page, '#/resources');
    const addresses = await page.locator('.kinds a').evaluateAll((links) => links.map(({ hash }) => hash));
    assert(addresses.length > 50);
    for (const address of addresses) {
      await open(page, address);
      await page.waitForFunction(() => document.querySelector('main :is([role=status], [role=alert])'));
      assert.deepEqual(await page.locator('main [role=alert]').allInnerTexts(), [], address);
    }
    await open(page, '#/resources/Nonsense');
    await see(page, 'The cluster has no resource of kind Nonsense.');
  },

  async 'details lead from an Ingress through its Service to a pod'(page) {
    await open(page, '#/objects/Ingress/shop/shop');
    await row(page, 'shop.test /cart Prefix').getByRole('link').click();
    await row(page, '80/TCP http 8080').waitFor();
    await section(page, 'Endpoints').getByRole('link').first().click();
    await section(page, 'Containers').getByText('cpu=50m').waitFor();
    await inspect(page);
  },

  async 'PVCs, ConfigMaps and CronJobs have details'(page) {
    await open(page, '#/objects/PersistentVolumeClaim/shop/data-db-0');
    await see(page, '32Mi');
    await section(page, 'Used by').getByRole('link', { name: 'db-0' }).waitFor();
    await open(page, '#/objects/ConfigMap/shop/settings');
    await see(page, '<b>Sale</b>');
    await open(page, '#/objects/CronJob/shop/report');
    await see(page, '0 3 29 2 *');
    await see(page, 'No Jobs.');
  },

  async 'nodes, pods and workloads show their usage'(page) {
    await open(page, '#/nodes');
    await page.locator('[data-label="Memory usage"]').getByText(MEMORY).waitFor();
    await page.getByRole('columnheader', { name: 'CPU requests' }).waitFor();
    await row(page, 'Ready').getByRole('link').click();
    await row(page, 'shop/db-0').getByText(MEMORY).waitFor();
    await open(page, '#/resources/Pod');
    await row(page, 'shop/db-0').getByText(MEMORY).waitFor();
    await open(page, '#/workloads');
    await row(page, 'shop/cart Deployment 2/2 Available').getByText(MEMORY).waitFor();
    await open(page, '#/objects/Deployment/shop/cart');
    await section(page, 'Usage').getByText('Requests: 32 MiB · Limits: none').waitFor();
  },

  async 'the graph has the related objects and no others'(page) {
    await page.getByRole('link', { name: 'Graph', exact: true }).click();
    const graph = page.getByRole('group', { name: 'Resource graph' });
    await graph.waitFor();
    const kinds = await graph.locator('.kind').allInnerTexts();
    assert.deepEqual(kinds.sort(), ['ConfigMap', 'Deployment', 'Ingress', 'Pod', 'Pod', 'ReplicaSet', 'Service']);
    await inspect(page);
    await graph.getByRole('link', { name: 'ConfigMap settings' }).press('Enter');
    await page.getByRole('heading', { name: 'ConfigMap shop/settings' }).waitFor();
  },

  async 'a heading sorts its list by value, and the order is kept in the address'(page) {
    const cells = { a: ['2h', '1Gi'], b: ['90s', '<none>'], c: ['3m5s', '900Mi'] };
    const rows = Object.entries(cells).map(([name, each]) => ({ object: { metadata: { name } }, cells: each }));
    const json = { columnDefinitions: [{ name: 'Age' }, { name: 'Capacity' }], rows };
    await page.route('**/persistentvolumes?*', (route) => route.fulfill({ json }));
    await open(page, '#/resources/PersistentVolume?sort=Age');
    await page.reload();
    await see(page, '900Mi');
    const order = async () => (await page.getByRole('rowheader').allInnerTexts()).join('');
    assert.equal(await order(), 'bca');
    await inspect(page);
    await page.getByRole('button', { name: 'Capacity' }).focus();
    for (const [expected, address] of Object.entries({ cab: '=Capacity', acb: '=-Capacity', abc: 'Volume' })) {
      await page.keyboard.press('Enter');
      assert.equal(await order(), expected);
      assert((await page.evaluate(() => location.hash)).endsWith(address));
    }
    await page.unroute('**/persistentvolumes?*');
  },

  async 'the graph marks a missing ConfigMap, and its tab keeps the focus'(page) {
    await page.route('**/shop/configmaps', (route) => route.fulfill({ json: { items: [] } }));
    await open(page, '#/objects/Deployment/shop/cart');
    await page.reload();
    await page.getByRole('link', { name: 'Graph', exact: true }).press('Enter');
    await page.getByRole('link', { name: 'ConfigMap settings Not found', exact: true }).waitFor();
    assert.equal(await page.locator(':focus').innerText(), 'Graph');
    await page.unroute('**/shop/configmaps');
  },

  async 'the logs of all pods are merged, followed and searched'(page) {
    await open(page, '#/logs/shop/deployment%2Fcart');
    await see(page, '6 lines');
    const commit = push('Add a replica', 'shop.yaml', SHOP.replace('replicas: 2', 'replicas: 3'));
    await see(page, '9 lines');
    await page.keyboard.press('/');
    await page.keyboard.type('HELLO</b> (');
    await see(page, '3 of 9 lines');
    assert.deepEqual(await page.locator('mark').allInnerTexts(), Array(3).fill('hello</b> ('));
    await inspect(page);
    const [download] = await Promise.all([page.waitForEvent('download'), page.getByText('Download').click()]);
    assert.equal(fs.readFileSync(await download.path(), 'utf8').match(/hello/g).length, 3);
    await choose(page, 'Pod', { index: 1 });
    await choose(page, 'Container', 'sidecar');
    await see(page, '1 of 2 lines');
    await open(page, '#/logs/shop/statefulset%2Fdb');
    await see(page, 'db-0 serving on 5432');
    // The next rollout needs a healthy commit to roll back to.
    await open(page, `#/commits/main/${commit}`);
    await page.locator('.headline').getByText('Healthy').waitFor();
  },

  async 'a team browses its own namespace'(page) {
    const team = await logIn(page, 'shop', 'team');
    const views = {
      '#/': 'cart',
      '#/commits': 'Add a replica',
      [`#/commits/main/${git('rev-parse', 'HEAD')}`]: 'You do not have permission to see the diffs of this source.',
      '#/workloads': 'shop/cart',
      '#/resources': 'shop/db-0',
      '#/tree': 'shop.yaml',
      '#/events': 'shop/db-0',
      '#/objects/Deployment/shop/cart': 'Usage',
      '#/objects/Deployment/shop/cart?tab=graph': 'settings',
      '#/logs/shop/deployment%2Fcart': '9 lines',
    };
    for (const [address, text] of Object.entries(views)) {
      await open(team, address);
      await see(team, text);
      assert.deepEqual(await team.getByRole('alert').allInnerTexts(), [], address);
      assert.doesNotMatch(await team.innerText('body'), /default\/web|Branches/);
    }
    await open(team, '#/resources/Secret');
    await team.getByRole('alert').getByText('forbidden').waitFor();
    await inspect(team);
    await team.close();
  },

  async 'a user with only the role for reports reads one log'(page) {
    const viewer = await logIn(page, 'default', 'viewer');
    await open(viewer, '#/logs/shop/deployment%2Fcart');
    await see(viewer, 'serving on 8080');
    await viewer.close();
  },

  async "a failed rollout leads with the container's error, once"(page) {
    const address = `#/commits/main/${push('Add payments', 'payments.yaml', crashing(600))}`;
    await open(page, address);
    await page.getByLabel('Stages').getByText('<b>bad flag</b>').waitFor();
    await open(page, '#/resources/Pod');
    await see(page, 'CrashLoopBackOff');
    await expectExactRestarts(page);
    await open(page, '#/logs/shop/deployment%2Fpayments?previous=yes');
    await page.getByRole('log').getByText('bad flag').nth(1).waitFor();
    push('Stop waiting', 'payments.yaml', crashing(1));
    await open(page, address);
    await page.getByText('Reverted by:').waitFor();
    assert.match(await page.getByLabel('Stages').innerText(), /^Rolled back\s+Container payments exited with code 101/);
    assert.equal((await page.innerText('main')).match(/what is .*bad flag/g).length, 1);
    await inspect(page);
  },
};

async function main() {
  assert(PAGE && SERVER && WORK, 'PAGE, SERVER and WORK must be set');
  const browser = await start();
  try {
    await runChecks((await enter(browser, PAGE)).page, checks);
  } finally {
    await browser.close();
  }
}

main();
