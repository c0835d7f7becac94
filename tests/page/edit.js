'use strict';
// Reading, editing, restarting and deleting objects in the web UI of a new cluster: tests/page/mod.rs starts both.

const assert = require('node:assert/strict');
const { execFileSync } = require('node:child_process');
const fs = require('node:fs');
const path = require('node:path');
const { enter, open, start } = require('./browser.js');

/** @import { Page } from 'playwright-core' */

/** The administrator's page, the server's own, and a clone of the repository. */
const { PAGE, SERVER, WORK } = process.env;
const axe = fs.readFileSync(require.resolve('axe-core/axe.min.js'), 'utf8');

const WAIT_MS_MAX = 60_000;
const MARKUP = '<img src=x><b>bold</b>';
const SECRETS = ['correct-horse', 'battery-staple', 'new-pässword'];
const CART = 'apis/apps/v1/namespaces/shop/deployments/cart';

const base64 = (/** @type {string} */ text) => Buffer.from(text).toString('base64');

/** A ServiceAccount that is named after its role. */
const member = (/** @type {string} */ role) => `---
apiVersion: v1
kind: ServiceAccount
metadata: {name: ${role}, namespace: shop}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: ${role}, namespace: shop}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: ${role}}
subjects:
- {kind: ServiceAccount, name: ${role}, namespace: shop}
`;

/** The Secret's values are within the context of a diff of the ConfigMap. */
const FILES = {
  'shop.yaml': `apiVersion: v1
kind: Namespace
metadata: {name: shop}
${member('view')}${member('edit')}`,
  'config.yaml': `apiVersion: v1
kind: ConfigMap
metadata: {name: settings, namespace: shop}
data:
  banner: "${MARKUP}"
  enabled: "yes"
  color: red
---
stringData: {password: ${SECRETS[0]}, token: ${SECRETS[1]}}
apiVersion: v1
kind: Secret
metadata: {name: db, namespace: shop}
`,
  'cart/kustomization.yaml': `resources: [cart.yaml]
replicas:
- {name: cart, count: 2}
`,
  'cart/cart.yaml': `apiVersion: apps/v1
kind: Deployment
metadata: {name: cart, namespace: shop}
spec:
  selector: {matchLabels: {app: cart}}
  template:
    metadata: {labels: {app: cart}}
    spec:
      containers:
      - name: cart
        image: mainstay.test/testpod:1
        args: [serve, "8080"]
        env:
        - name: LEVEL
          value: info # or debug
        - name: REGION
          value: north
`,
  'widget.yaml': `apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.org}
spec:
  group: example.org
  scope: Cluster
  names: {kind: Widget, plural: widgets}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
---
apiVersion: example.org/v1
kind: Widget
metadata: {name: knob}
spec: {size: small}
`,
};

/** @param {string[]} args */
function git(...args) {
  const who = ['-c', 'user.name=Ada', '-c', 'user.email=ada@example.org'];
  return execFileSync('git', ['-C', WORK, ...who, ...args], { stdio: 'pipe', encoding: 'utf8' }).trim();
}

/** Pulls, and describes the newest commit. */
function head(format = '%H') {
  git('pull', '-q', '--ff-only', 'origin', 'main');
  return git('log', '-1', `--format=${format}`);
}

const read = (/** @type {string} */ file) => git('show', `${head()}:${file}`) + '\n';

/** @type {(subject: string, files: Record<string, string>) => string} */
function push(subject, files) {
  head();
  for (const [file, text] of Object.entries(files)) {
    fs.mkdirSync(path.dirname(path.join(WORK, file)), { recursive: true });
    fs.writeFileSync(path.join(WORK, file), text);
  }
  git('add', '.');
  git('commit', '-q', '-m', subject);
  git('push', '-q', 'origin', 'main');
  return head().slice(0, 7);
}

/** @type {(page: Page, route: string, method?: string, body?: object) => Promise<any>} */
const api = (page, route, method = 'GET', body = undefined) =>
  page.evaluate(
    async ([route, method, body]) => {
      const headers = { 'content-type': method === 'PATCH' ? 'application/merge-patch+json' : 'application/json' };
      const response = await fetch(`../${route}`, { method, headers, body });
      if (!response.ok) throw new Error(await response.text());
      return response.json();
    },
    [route, method, JSON.stringify(body)],
  );

const visit = (page, object, tab) => open(page, `#/objects/${object}${tab ? `?tab=${tab}` : ''}`);
const button = (scope, name) => scope.getByRole('button', { name, exact: true });
const dialog = (page) => page.getByRole('dialog');
const editor = (page) => page.getByRole('textbox', { name: 'YAML editor' });
const line = (scope, hasText) => scope.locator('.listing-line', { hasText });

/** Presses a button by keyboard. */
const press = (scope, name) => button(scope, name).press('Enter');

/** @param {Page} page */
async function draft(page) {
  // Only the visible lines are in the document, so this selects and copies all of them.
  await editor(page).press('Control+a');
  return editor(page).evaluate((node) => {
    const clipboardData = new DataTransfer();
    node.dispatchEvent(new ClipboardEvent('copy', { clipboardData }));
    return clipboardData.getData('text/plain');
  });
}

/** @type {(page: Page, from: string, to: string) => Promise<void>} */
async function replace(page, from, to) {
  await editor(page).getByText(from).first().waitFor();
  const text = await draft(page);
  assert(text.includes(from), text);
  await page.keyboard.insertText(text.replace(from, to));
}

const review = (/** @type {Page} */ page) => editor(page).press('Control+Enter');

/** Confirms the open dialog, and returns its outcome. */
async function confirm(page, name) {
  await press(dialog(page), name);
  const outcome = await dialog(page).locator('[role=status], [role=alert]').innerText();
  assert.match(outcome, /^Done/);
  await page.keyboard.press('Enter');
  await dialog(page).waitFor({ state: 'hidden' });
  return outcome;
}

/** Pushes a change of the Deployment, and waits until its open page has it. */
async function pushCart(page, from, to) {
  const id = push(`Use ${to}`, { 'cart/cart.yaml': read('cart/cart.yaml').replace(from, to) });
  await page.getByText(`changed by ${id}`).waitFor();
  return id;
}

/** @param {Page} page */
async function assertNoSecrets(page) {
  const text = (await page.content()) + (await editor(page).allTextContents());
  for (const secret of [...SECRETS, ...SECRETS.map(base64)]) assert(!text.includes(secret), `${secret} is shown`);
}

/** Checks accessibility and width on a phone and a desktop. `SCREENSHOTS` names a directory for pictures. */
async function inspect(page, name) {
  for (const [width, colorScheme] of [
    [390, 'dark'],
    [1280, 'light'],
  ]) {
    await page.setViewportSize({ width, height: 900 });
    await page.emulateMedia({ colorScheme });
    if (process.env.SCREENSHOTS)
      await page.screenshot({ path: `${process.env.SCREENSHOTS}/${name}-${width}.png` });
    await page.waitForFunction(() => document.documentElement.scrollWidth <= innerWidth);
    const { violations } = await page.evaluate(`${axe}; axe.run({ resultTypes: ['violations'] })`);
    const serious = violations.filter(({ impact }) => ['serious', 'critical'].includes(impact));
    assert.equal(serious.map(({ id, nodes }) => `${name}: ${id}: ${nodes[0].html}`).join('\n'), '');
  }
}

/** @type {string[]} */
const errors = [];

/** @param {Page} page */
function watch(page) {
  page.setDefaultTimeout(WAIT_MS_MAX);
  page.on('pageerror', (error) => errors.push(error.message));
  page.on('console', (message) => {
    // The checks provoke failed requests.
    if (message.type() === 'error' && !message.text().startsWith('Failed to load')) errors.push(message.text());
  });
}

/** Opens the Deployment as a member of its namespace. */
async function logIn(page, role) {
  const request = { apiVersion: 'authentication.k8s.io/v1', kind: 'TokenRequest', spec: {} };
  const { status } = await api(page, `api/v1/namespaces/shop/serviceaccounts/${role}/token`, 'POST', request);
  const other = await page.context().browser().newPage({ ignoreHTTPSErrors: true });
  watch(other);
  await other.goto(`${SERVER}#/objects/Deployment/shop/cart`);
  await other.getByLabel('Token').fill(status.token);
  await press(other, 'Log in');
  await other.getByRole('heading', { name: 'Deployment shop/cart' }).waitFor();
  return other;
}

/** @type {Record<string, (page: Page) => Promise<void>>} */
const checks = {
  async 'the summary loads no library'(page) {
    push('Open the shop', FILES);
    await visit(page, 'Deployment/shop/cart');
    await page.getByText('2 of 2 ready').first().waitFor();
    const loaded = await page.evaluate(() => performance.getEntriesByType('resource').map(({ name }) => name));
    assert.deepEqual(
      loaded.filter((name) => name.includes('vendor/')),
      [],
    );
  },

  async 'each field links to its line and its commit'(page) {
    const first = head().slice(0, 7);
    const second = await pushCart(page, 'north', 'south');
    await page.getByRole('link', { name: 'Live YAML' }).press('Enter');
    await line(page, 'image:').getByRole('link', { name: first }).waitFor();
    assert.equal(await line(page, 'dnsPolicy').getByRole('button').count(), 0);
    await inspect(page, 'live');
    await visit(page, 'Deployment/shop/cart', 'desired');
    assert.equal(
      await line(page, /: \S/)
        .filter({ hasNot: page.getByRole('link') })
        .count(),
      0,
    );
    await button(line(page, 'replicas: 2'), 'kustomization.yaml:3').waitFor();
    await press(line(page, 'value: south'), 'cart.yaml:17');
    await dialog(page).locator('.busy').getByText('value: south').waitFor();
    await inspect(page, 'origin');
    await page.keyboard.press('Escape');
    await line(page.getByRole('main'), 'value: south').getByRole('link', { name: second }).press('Enter');
    await page.getByRole('heading', { name: 'Use south' }).waitFor();
  },

  async 'the diff shows only what differs from Git'(page) {
    await visit(page, 'Deployment/shop/cart', 'diff');
    await page.getByText('No differences').waitFor();
    // The cluster corrects real drift too quickly.
    const json = await api(page, 'mainstay/v1/manifest?object=deployment.apps/cart&namespace=shop');
    json.comparable.live.spec.replicas = 5;
    await page.route('**/v1/manifest?*', (route) => route.fulfill({ json }));
    await page.reload();
    await line(page, '- replicas: 5').waitFor();
    await line(page, '+ replicas: 2').waitFor();
    await inspect(page, 'diff');
    await page.unrouteAll();
  },

  async 'an edit shows its diff and its plan, and becomes a commit'(page) {
    const before = head();
    await visit(page, 'Deployment/shop/cart', 'edit');
    await replace(page, 'value: info', 'value: warn');
    await review(page);
    await line(dialog(page), '+ value: warn # or debug').waitFor();
    await dialog(page).getByRole('region', { name: 'Plan' }).getByText('Replaced pods').waitFor();
    await inspect(page, 'review');
    const subject = await dialog(page).getByLabel('New commit').locator('strong').innerText();
    assert.equal(head(), before);
    assert.equal(await confirm(page, 'Commit'), `Done: commit ${head().slice(0, 7)}.`);
    assert.equal(head('%an: %s'), `kubernetes-admin: ${subject}`);
    assert.equal(git('diff', '--numstat', before), '1\t1\tcart/cart.yaml');
    await editor(page).getByText('value: warn').waitFor();
  },

  async 'errors, shortcuts and other views lose no typing'(page) {
    const before = head();
    for (const [from, to, error] of [
      ['replicas: 2', 'replicas: [2', /^Line \d+/],
      ['replicas: 2', 'replicas: -2', /spec.replicas/],
      ['replicas: 2', 'replikas: 2', /replikas/],
      ['namespace: shop', 'namespace: other', /cannot change/],
      ['replicas: 2', 'replicas: 2 # two', /No field has changed/],
    ]) {
      await replace(page, from, to);
      await review(page);
      await page.getByRole('alert').getByText(error).waitFor();
      await replace(page, to, from);
    }
    await page.keyboard.type('# new/green?');
    await page.keyboard.press('Tab');
    assert.equal(await page.locator(':focus').innerText(), 'Review changes');
    await open(page, '#/nodes');
    await page.goBack();
    await editor(page).getByText('# new/green?').waitFor();
    await press(page, 'Discard');
    await confirm(page, 'Discard');
    assert.doesNotMatch(await draft(page), /green/);
    assert.equal(head(), before);
  },

  async 'an edit survives a lost connection, a status update and a change of another field'(page) {
    await replace(page, 'value: warn', 'value: error');
    await review(page);
    await button(dialog(page), 'Commit').waitFor();
    await pushCart(page, 'south', 'west');
    await page.route(`**/${CART}?fieldManager*`, (route) => route.abort(), { times: 1 });
    await press(dialog(page), 'Commit');
    await dialog(page).getByRole('alert').waitFor();
    const race = async (route) => {
      await api(page, `${CART}/status`, 'PATCH', { status: { readyReplicas: 0, availableReplicas: 0 } });
      await route.continue();
    };
    await page.route(`**/${CART}?fieldManager*`, race, { times: 1 });
    await confirm(page, 'Commit');
    assert.match(read('cart/cart.yaml'), /value: error.*value: west/s);
  },

  async 'a change of the same field conflicts, and the user decides'(page) {
    await replace(page, 'value: error', 'value: mine');
    await review(page);
    await button(dialog(page), 'Commit').waitFor();
    await pushCart(page, 'error', 'theirs');
    await press(dialog(page), 'Commit');
    await dialog(page).getByText('Someone else changed').waitFor();
    await page.keyboard.press('Escape');
    await page.getByRole('row', { name: /env\[LEVEL\].value.*theirs.*mine/ }).waitFor();
    assert.match(read('cart/cart.yaml'), /value: theirs/);
    await inspect(page, 'conflict');
    await press(page, 'Review with my values');
    await line(dialog(page), '- value: theirs').waitFor();
    await confirm(page, 'Commit');
    assert.match(read('cart/cart.yaml'), /value: mine/);
  },

  async 'Secret values are hidden until asked for'(page) {
    const copy = JSON.stringify({ stringData: { password: SECRETS[0] } });
    const annotations = { 'kubectl.kubernetes.io/last-applied-configuration': copy };
    await api(page, 'api/v1/namespaces/shop/secrets/db', 'PATCH', { metadata: { annotations } });
    for (const tab of ['desired', 'diff', 'graph', 'events', '']) {
      await visit(page, 'Secret/shop/db', tab);
      await assertNoSecrets(page);
    }
    await press(page, 'Show password');
    await page.getByText(SECRETS[0]).waitFor();
    assert.equal(await page.getByText(SECRETS[1]).count(), 0);
    await inspect(page, 'secret');
    await visit(page, 'Secret/shop/db', 'yaml');
    await press(line(page, 'password:'), 'config.yaml:9');
    await dialog(page).getByText('Show the file').waitFor();
    await assertNoSecrets(page);
    await dialog(page).getByText('Show the file').press('Enter');
    await dialog(page).getByText(SECRETS[0]).waitFor();
    await page.keyboard.press('Escape');
    await press(page, 'Show values');
    await line(page, `password: ${base64(SECRETS[0])}`).waitFor();
  },

  async 'a Secret is edited without showing its values'(page) {
    await visit(page, 'Secret/shop/db', 'edit');
    await replace(page, 'token:', 'renamed:');
    await assertNoSecrets(page);
    await review(page);
    await page.getByText('renamed is a new key').waitFor();
    await replace(page, 'renamed:', 'token:');
    await page.keyboard.insertText(`stringData: {password: ${SECRETS[2]}}`);
    await review(page);
    await dialog(page).getByText('Show the file diff').waitFor();
    assert.equal(await page.locator(':focus').innerText(), 'Cancel');
    assert.doesNotMatch(
      await dialog(page).innerHTML(),
      new RegExp([...SECRETS, ...SECRETS.map(base64)].join('|')),
    );
    await confirm(page, 'Commit');
    await assertNoSecrets(page);
    const { data } = await api(page, 'api/v1/namespaces/shop/secrets/db');
    assert.deepEqual(data, { password: base64(SECRETS[2]), token: base64(SECRETS[1]) });
  },

  async 'a sealed Secret stays sealed'(page) {
    const secret = {
      apiVersion: 'v1',
      kind: 'Secret',
      metadata: { name: 'sealed' },
      stringData: { a: SECRETS[0] },
    };
    await api(page, 'api/v1/namespaces/shop/secrets', 'POST', secret);
    await visit(page, 'Secret/shop/sealed', 'diff');
    await page.getByText('No differences').waitFor();
    await visit(page, 'Secret/shop/sealed', 'edit');
    await replace(page, 'type: Opaque', `type: Opaque\nstringData: {b: ${SECRETS[1]}}`);
    await review(page);
    await confirm(page, 'Commit');
    assert.match(read('shop/secret-sealed.yaml'), /b: "?ENC\[/);
    const { data } = await api(page, 'api/v1/namespaces/shop/secrets/sealed');
    assert.deepEqual(data, { a: base64(SECRETS[0]), b: base64(SECRETS[1]) });
  },

  async 'text stays text, and a Secret in the same file stays hidden'(page) {
    await visit(page, 'ConfigMap/shop/settings', 'yaml');
    await press(line(page, 'color:'), 'config.yaml:7');
    await dialog(page).getByText(MARKUP).waitFor();
    assert.equal(await page.locator('b, img[src=x]').count(), 0);
    await assertNoSecrets(page);
    await visit(page, 'ConfigMap/shop/settings', 'edit');
    await replace(page, 'color: red', 'color: 2030-01-01');
    await review(page);
    await line(dialog(page), '- color: red').waitFor();
    await assertNoSecrets(page);
    await confirm(page, 'Commit');
    const { data } = await api(page, 'api/v1/namespaces/shop/configmaps/settings');
    assert.deepEqual(data, { banner: MARKUP, enabled: 'yes', color: '2030-01-01' });
  },

  async 'a cluster-scoped custom resource is edited'(page) {
    await visit(page, 'Widget.example.org/-/knob', 'desired');
    await button(line(page, 'size:'), 'widget.yaml:14').waitFor();
    await page.getByRole('link', { name: 'Edit' }).press('Enter');
    await replace(page, 'small', 'large');
    await review(page);
    await confirm(page, 'Commit');
    assert.match(read('widget.yaml'), /size: large/);
  },

  async 'a restart and a deletion say what they commit'(page) {
    await visit(page, 'Deployment/shop/cart');
    await press(page, 'Restart');
    await line(dialog(page), 'restartedAt').waitFor();
    await confirm(page, 'Restart');
    assert.match(read('cart/cart.yaml'), /restartedAt/);
    await visit(page, 'ConfigMap/shop/settings');
    await press(page, 'Delete');
    await line(dialog(page), '- kind: ConfigMap').waitFor();
    await assertNoSecrets(page);
    await inspect(page, 'delete');
    await press(dialog(page), 'Cancel');
    assert.match(read('config.yaml'), /ConfigMap/);
    await press(page, 'Delete');
    assert.equal(await confirm(page, 'Delete'), `Done: commit ${head().slice(0, 7)}.`);
    assert.doesNotMatch(read('config.yaml'), /ConfigMap/);
    await page.getByText('ConfigMap shop/settings does not exist').waitFor();
  },

  async 'a pod is deleted without a commit'(page) {
    const before = head();
    const { items } = await api(page, 'api/v1/namespaces/default/pods');
    await visit(page, `Pod/default/${items[0].metadata.name}`);
    await page.getByText('Not defined in Git').waitFor();
    await press(page, 'Delete');
    await dialog(page).getByText('Nothing is committed').waitFor();
    await confirm(page, 'Delete');
    await page.getByText('does not exist').waitFor();
    assert.equal(head(), before);
  },

  async 'a read-only user sees YAML, but no actions, files or Secrets'(page) {
    const viewer = await logIn(page, 'view');
    await viewer.getByRole('link', { name: 'Logs', exact: true }).waitFor();
    await visit(viewer, 'Deployment/shop/cart', 'desired');
    await line(viewer, 'image:').getByRole('button', { name: 'cart.yaml' }).press('Enter');
    await dialog(viewer).getByText('you need permission').waitFor();
    await viewer.keyboard.press('Escape');
    assert.equal(await viewer.getByText(/^(Edit|Scale|Restart|Delete)$/).count(), 0);
    await visit(viewer, 'Deployment/shop/cart', 'edit');
    await viewer.getByText('Editing requires permission').waitFor();
    for (const tab of ['', 'yaml', 'desired', 'diff', 'edit']) {
      await visit(viewer, 'Secret/shop/db', tab);
      await viewer.getByText('forbidden').waitFor();
      await assertNoSecrets(viewer);
    }
    await viewer.close();
  },

  async 'a team member is the author of their edit'(page) {
    const team = await logIn(page, 'edit');
    await team.getByRole('link', { name: 'Edit', exact: true }).press('Enter');
    await replace(team, 'replicas: 2', 'replicas: 3');
    await review(team);
    await line(dialog(team), '+ replicas: 3').waitFor();
    await confirm(team, 'Commit');
    assert.equal(head('%an'), 'system:serviceaccount:shop:edit');
    assert.match(read('cart/kustomization.yaml'), /count: 3/);
    await team.close();
  },

  async "a failing workload leads with its container's error, once"(page) {
    const text = FILES['cart/cart.yaml'].replaceAll('cart', 'pay').replace('serve, "8080"', 'cat, /etc/pay.conf');
    push('Add payments\n\nOn-Failure: ignore', { 'pay.yaml': `${text}  replicas: 2\n` });
    await visit(page, 'Deployment/shop/pay');
    const first = page.locator('.object-tab > :first-child');
    await first.getByText('No such file or directory').waitFor();
    await first.getByText('and 1 other pod').waitFor();
    assert.equal((await page.innerText('main')).match(/No such file/g).length, 1);
    await inspect(page, 'failure');
    await first.getByRole('link', { name: 'shop/pay-' }).press('Enter');
    await page.getByRole('heading', { name: 'Pod shop/pay-' }).waitFor();
    await first.getByText('No such file or directory').waitFor();
    assert.equal((await page.innerText('main')).match(/No such file/g).length, 1);
  },
};

async function main() {
  assert(PAGE && SERVER && WORK, 'PAGE, SERVER and WORK must be set');
  const browser = await start();
  const { page } = await enter(browser, PAGE);
  watch(page);
  for (const [name, check] of Object.entries(checks)) {
    const began = Date.now();
    try {
      await check(page);
      console.error(`ok ${name} (${Date.now() - began} ms)`);
    } catch (error) {
      const last = browser.contexts().at(-1).pages()[0];
      console.error(`FAILED ${name}: ${error.stack}\n${await last.innerText('body').catch(() => '')}`);
      process.exitCode = 1;
      break;
    }
  }
  await browser.close();
  assert.deepEqual(errors, [], 'the page reports errors');
}

main();
