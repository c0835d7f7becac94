'use strict';
// The pages and actions of sources, units and Helm releases, in a cluster with two teams. tests/page/mod.rs starts
// the cluster and its UI.

const assert = require('node:assert/strict');
const { execFileSync, spawn } = require('node:child_process');
const { once } = require('node:events');
const fs = require('node:fs');
const path = require('node:path');
const { enter, open, start } = require('./browser.js');
const { inspect, logIn, runChecks, watch } = require('./checks.js');

/** @import { Locator, Page } from 'playwright-core' */

/** The administrator's page, a clone of the main repository, the program, and the cluster's directory. */
const { PAGE, WORK, MAINSTAY, CLUSTER } = process.env;

const AUTHOR = ['-c', 'user.name=Ada', '-c', 'user.email=ada@example.org', '-c', 'commit.gpgsign=false'];

const cloneOf = (/** @type {string} */ name) => (name === 'main' ? WORK : path.join(WORK, '..', name));

/** @type {(name: string, ...args: string[]) => string} */
const git = (name, ...args) =>
  execFileSync('git', ['-C', cloneOf(name), ...AUTHOR, ...args], { stdio: 'pipe', encoding: 'utf8' }).trim();

/** The tip of a repository's branch `main`. */
const tipOf = (/** @type {string} */ name) => git(name, 'ls-remote', 'origin', 'refs/heads/main').slice(0, 40);

/** @type {(name: string, subject: string, files: Record<string, string>, branch?: string) => string} */
function push(name, subject, files, branch = 'main') {
  if (tipOf(name)) git(name, 'pull', '-q', '--ff-only', 'origin', 'main');
  for (const [file, text] of Object.entries(files)) {
    const place = path.join(cloneOf(name), file);
    fs.mkdirSync(path.dirname(place), { recursive: true });
    fs.writeFileSync(place, text);
  }
  git(name, 'add', '.');
  git(name, 'commit', '-q', '-m', subject);
  git(name, 'push', '-q', 'origin', `HEAD:refs/heads/${branch}`);
  return git(name, 'rev-parse', 'HEAD');
}

/**
 * Creates a repository, and returns its GitSource.
 * @type {(name: string, files: Record<string, string>, spec: object) => string}
 */
function source(name, files, spec) {
  const remote = `${cloneOf(name)}.git`;
  git('main', 'init', '-q', '-b', 'main', '--bare', remote);
  git('main', 'init', '-q', '-b', 'main', cloneOf(name));
  git(name, 'remote', 'add', 'origin', remote);
  push(name, `Start ${name}`, files);
  const object = { apiVersion: 'mainstay.io/v1', kind: 'GitSource', metadata: { name } };
  return JSON.stringify({ ...object, spec: { url: `file://${remote}`, ...spec } });
}

/** @type {(namespace: string, name: string, value: string) => string} */
const map = (namespace, name, value) =>
  `apiVersion: v1\nkind: ConfigMap\nmetadata: {name: ${name}, namespace: ${namespace}}\ndata: {value: "${value}"}\n`;

/** @type {(team: string, value: string) => Record<string, string>} */
const settings = (team, value) => ({ 'settings.yaml': map(team, 'settings', value) });

const team = (/** @type {string} */ name) => `apiVersion: v1
kind: Namespace
metadata: {name: ${name}}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: team, namespace: ${name}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: team, namespace: ${name}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: edit}
subjects:
- {kind: ServiceAccount, name: team, namespace: ${name}}
---
${source(name, settings(name, '1'), { namespaces: [name], serviceAccount: `${name}/team` })}
`;

const UNITS = {
  'blog/map.yaml': map('default', 'blog', '1'),
  'wiki/kustomization.yaml': 'helmCharts:\n- {name: wiki, releaseName: docs, namespace: default}\n',
  'wiki/charts/wiki/Chart.yaml': 'apiVersion: v2\nname: wiki\nversion: 1.2.3\n',
  'wiki/charts/wiki/templates/map.yaml': map('default', 'wiki', '{{ .Release.Name }}'),
};

const short = (/** @type {string} */ commit) => commit.slice(0, 7);

/** @type {(page: Page, name: string | RegExp) => Locator} */
const row = (page, name) => page.getByRole('row', { name }).first();

/** @type {(parent: Page | Locator, name: string) => Locator} */
const button = (parent, name) => parent.getByRole('button', { name, exact: true });

/** @type {(page: Page, name: string) => Promise<void>} */
const heading = (page, name) => page.getByRole('heading', { name, exact: true }).waitFor();

/** @type {(page: Page, name: string, word: string) => Promise<void>} */
const hasState = (page, name, word) => page.getByRole('region', { name }).locator('.state').getByText(word).waitFor();

/**
 * Pushes new settings of a team, and waits until they are healthy.
 * @type {(page: Page, name: string, value: string) => Promise<string>}
 */
async function deploy(page, name, value) {
  const commit = push(name, `Set ${name} to ${value}`, settings(name, value));
  await open(page, `#/applications/${name}`);
  await row(page, `${short(commit)} Healthy`).waitFor();
  return commit;
}

/**
 * Confirms the open dialog, and returns the values of the request that this sends.
 * @type {(page: Page, name: string) => Promise<Record<string, string>>}
 */
async function confirm(page, name) {
  const isAction = (request) => request.method() === 'POST' && request.url().includes('/mainstay/v1/');
  const [request] = await Promise.all([page.waitForRequest(isAction), button(page.getByRole('dialog'), name).click()]);
  return Object.fromEntries(new URL(request.url()).searchParams);
}

/** @type {(page: Page, text: string | RegExp) => Promise<void>} */
async function closeAfter(page, text) {
  await page.getByRole('dialog').getByText(text).waitFor();
  await page.keyboard.press('Escape');
}

/** @type {Record<string, (page: Page) => Promise<void>>} */
const checks = {
  async 'the list has sources, units and Helm releases'(page) {
    const apps = source('apps', UNITS, { atomic: 'unit' });
    push('main', 'Add the teams', { 'shop.yaml': team('shop'), 'bank.yaml': team('bank'), 'apps.yaml': apps });
    await heading(page, 'Overview');
    await page.keyboard.press('a');
    for (const name of ['main Source', 'shop Source', 'apps Source', 'apps-blog Unit', 'default/docs Helm release']) {
      await row(page, `${name} Healthy`).waitFor();
    }
    await inspect(page);
    await page.getByRole('combobox', { name: 'Namespace' }).selectOption('shop');
    await row(page, 'bank Source').waitFor({ state: 'detached' });
    await row(page, 'shop Source').waitFor();
  },

  async 'pages lead from a source through its unit and Helm release to an object, and back'(page) {
    await open(page, '#/applications/apps');
    await page.getByText('2 of 2 units ready').waitFor();
    assert.equal(await button(page, 'Revert').count(), 0);
    await page.getByRole('link', { name: 'apps-wiki' }).click();
    await heading(page, 'Unit apps-wiki');
    await row(page, 'Start apps').waitFor();
    await inspect(page);
    await page.getByRole('link', { name: 'default/docs' }).click();
    await heading(page, 'Helm release default/docs');
    await page.getByText('wiki 1.2.3').waitFor();
    await row(page, 'default/wiki ConfigMap Applied').getByRole('link').first().click();
    await heading(page, 'ConfigMap default/wiki');
    await page.getByRole('link', { name: 'default/docs' }).waitFor();
    await page.getByRole('link', { name: short(tipOf('apps')) }).first().click();
    await heading(page, 'Start apps');
    await page.getByRole('link', { name: 'apps-wiki', exact: true }).click();
    await heading(page, 'Unit apps-wiki');
  },

  async 'a commit is not looked up in another source'(page) {
    await open(page, `#/commits/main/${tipOf('shop')}`);
    await page.getByRole('alert').getByText('was not found in source main').waitFor();
    await open(page, '#/applications/nonsense');
    await page.getByRole('alert').getByText('not found').waitFor();
  },

  async 'Sync fetches a source and shows its commit'(page) {
    await open(page, '#/applications/shop');
    const [request] = await Promise.all([page.waitForRequest('**/v1/sync?*'), button(page, 'Sync').click()]);
    assert.equal(`${request.method()} ${new URL(request.url()).search}`, 'POST ?source=shop');
    await page.getByRole('dialog').getByText('Healthy').waitFor();
    await closeAfter(page, short(tipOf('shop')));
  },

  async 'the Revert of shop does not touch bank, where the UI started'(page) {
    const [bank, shop, main] = [await deploy(page, 'bank', '2'), await deploy(page, 'shop', '2'), tipOf('main')];
    const ui = spawn(MAINSTAY, ['ui', '--no-browser', '--port', '0', '--dir', CLUSTER, '--namespace', 'bank']);
    try {
      const [address] = await once(ui.stdout, 'data');
      const other = watch((await enter(page.context().browser(), `${address}`.trim())).page);
      await other.getByLabel('Latest commit').getByText('Set bank to 2').waitFor();
      await other.getByLabel('Namespace').fill('shop');
      await other.keyboard.press('Enter');
      await other.getByLabel('Latest commit').getByText('Set shop to 2').waitFor();
      await button(other, 'Revert').click();
      await other.getByRole('dialog').getByRole('link', { name: 'shop/settings' }).waitFor();
      assert.deepEqual(await confirm(other, 'Revert'), { source: 'shop', head: shop, namespace: 'shop' });
      await closeAfter(other, 'Done');
      await other.close();
    } finally {
      ui.kill();
    }
    assert.notEqual(tipOf('shop'), shop);
    assert.deepEqual([tipOf('bank'), tipOf('main')], [bank, main]);
  },

  async 'a rollback fails if another commit was applied after its preview'(page) {
    await deploy(page, 'shop', '3');
    await button(page, 'Revert').click();
    await button(page.getByRole('dialog'), 'Revert').waitFor();
    const later = push('shop', 'Overtake the preview', settings('shop', '4'));
    await page.locator('tr.running', { hasText: short(later) }).waitFor();
    await confirm(page, 'Revert');
    await page.getByRole('dialog').getByRole('alert').waitFor();
    await page.keyboard.press('Escape');
    assert.equal(tipOf('shop'), later);
  },

  async 'a team rolls back its own source, and sees no other team'(page) {
    const bad = await deploy(page, 'shop', '5');
    const member = await logIn(page, 'shop', 'team');
    await button(member, 'Revert').click();
    await confirm(member, 'Revert');
    await closeAfter(member, 'Done');
    git('shop', 'pull', '-q', '--ff-only', 'origin', 'main');
    assert.equal(git('shop', 'log', '-1', '--format=%P %an'), `${bad} system:serviceaccount:shop:team`);
    await open(member, '#/applications');
    await row(member, 'shop Source').waitFor();
    assert.doesNotMatch(await member.innerText('main'), /bank|apps/);
    await open(member, '#/objects/ServiceAccount/shop/team');
    await member.getByRole('link', { name: short(tipOf('main')) }).first().click();
    await heading(member, 'Add the teams');
    assert.equal(await member.getByRole('link', { name: 'main', exact: true }).count(), 0);
    await member.close();
  },

  async 'a unit is rolled back alone'(page) {
    const commit = push('apps', 'Change the blog', { 'blog/map.yaml': map('default', 'blog', '2') });
    await open(page, '#/applications/apps-blog');
    await row(page, `${short(commit)} Healthy`).waitFor();
    await button(page, 'Revert').click();
    assert.deepEqual(await confirm(page, 'Revert'), { source: 'apps-blog', head: commit });
    await closeAfter(page, 'Done');
  },

  async "a branch of a team's source is promoted only at the commit that was shown"(page) {
    const [before, main] = [tipOf('bank'), tipOf('main')];
    const shown = push('bank', 'Add rates', { 'rates.yaml': map('bank', 'rates', '1') }, 'next');
    await open(page, '#/applications/bank');
    await page.locator('main').getByRole('link', { name: 'Branches' }).click();
    await page.getByRole('link', { name: 'next' }).click();
    await page.getByRole('link', { name: 'bank/rates' }).waitFor();
    await button(page, 'Promote').click();
    const later = push('bank', 'Change rates', { 'rates.yaml': map('bank', 'rates', '2') }, 'next');
    assert.deepEqual(await confirm(page, 'Promote'), { source: 'bank', revision: 'next', commit: shown });
    await page.getByRole('dialog').getByRole('alert').waitFor();
    assert.equal(tipOf('bank'), before);
    await page.reload();
    await page.locator('main').getByText(short(later)).waitFor();
    await button(page, 'Promote').click();
    await confirm(page, 'Promote');
    await closeAfter(page, 'Done');
    assert.notEqual(tipOf('bank'), before);
    assert.equal(tipOf('main'), main);
  },

  async 'a rejected unit comes first, and a source that depends on it waits'(page) {
    push('apps', 'Break the blog', { 'blog/map.yaml': `${map('default', 'blog', '3')}nonsense: true\n` });
    await open(page, '#/applications/apps-blog');
    await hasState(page, 'Health', 'Rejected');
    await row(page, 'blog/map.yaml:5').waitFor();
    const late = source('late', { 'map.yaml': map('default', 'late', '1') }, { dependsOn: ['apps-blog'] });
    push('main', 'Add a dependent source', { 'late.yaml': late });
    await open(page, '#/applications');
    await row(page, 'late Source Waiting').waitFor();
    assert.match(await page.locator('tbody tr').first().innerText(), /^apps/);
    await open(page, '#/');
    await page.locator('.notice.bad').getByRole('link', { name: 'apps-blog' }).waitFor();
    await page.locator('.notice.held').getByRole('link', { name: 'late' }).click();
    await hasState(page, 'Health', 'Waiting');
    await page.getByLabel('Health').getByText('apps-blog').waitFor();
  },

  async 'a commit that lacks a CRD says so, and cannot be approved'(page) {
    const coupon = 'apiVersion: shop.test/v1\nkind: Coupon\nmetadata: {name: winter, namespace: default}\n';
    push('main', 'Add a source without its CRD', { 'early.yaml': source('early', { 'coupon.yaml': coupon }, {}) });
    await open(page, '#/applications/early');
    await row(page, 'Waiting Start early').getByRole('link').click();
    await hasState(page, 'Stages', 'Waiting');
    await page.locator('main').getByText('Coupon').first().waitFor();
    assert.equal(await button(page, 'Approve').count(), 0);
  },

  async 'a list of 2,000 units draws the worst first, and is searched'(page) {
    const all = await page.evaluate(async () => (await fetch('../mainstay/v1/applications')).json());
    const like = all.find(({ name }) => name === 'apps-wiki');
    const json = Array.from({ length: 2000 }, (_, at) => {
      const name = `apps-${at}`;
      return { ...like, name, source: name, state: at === 1500 ? 'Degraded' : 'Healthy' };
    });
    await page.route('**/v1/applications', (route) => route.fulfill({ json }));
    await open(page, '#/applications');
    await page.getByText('2,000 applications, 1,999 healthy').waitFor();
    const names = await page.getByRole('rowheader').allInnerTexts();
    assert.deepEqual([names[0], names.length], ['apps-1500', 100]);
    await page.getByLabel('Search applications').fill('apps-1999');
    assert.deepEqual(await page.getByRole('rowheader').allInnerTexts(), ['apps-1999']);
    await page.unroute('**/v1/applications');
  },

  // Last, because Chromium aborts its requests when a pod starts.
  async "a team's healthy canary is no error"(page) {
    const member = await logIn(page, 'shop', 'team');
    const web = fs.readFileSync(path.join(WORK, 'web.yaml'), 'utf8').split('---')[0];
    const version = (/** @type {string} */ cpu) => ({
      'web.yaml': web.replace('{name: web}', '{name: web, namespace: shop}').replace('50m', cpu),
    });
    await row(member, `${short(push('shop', 'Add web', version('10m')))} Healthy`).waitFor();
    push('shop', 'Try more CPU\n\nDeploy-Canary: 10%:manual', version('20m'));
    await row(member, 'web canary').getByText('10%', { exact: true }).waitFor();
    assert.deepEqual(await member.locator('.notice.bad').allInnerTexts(), []);
    await member.getByLabel('Latest commit').getByRole('link', { name: 'shop', exact: true }).click();
    await hasState(member, 'Health', 'Progressing');
    await row(member, 'web canary').waitFor();
    await member.close();
  },
};

async function main() {
  assert(PAGE && WORK && MAINSTAY && CLUSTER, 'PAGE, WORK, MAINSTAY and CLUSTER must be set');
  const browser = await start();
  try {
    await runChecks((await enter(browser, PAGE)).page, checks);
  } finally {
    await browser.close();
  }
}

main();
