'use strict';
// What a person does with the web page, against a live cluster: tests/page/mod.rs starts both.

const assert = require('node:assert/strict');
const { execFileSync } = require('node:child_process');
const fs = require('node:fs');
const path = require('node:path');
const { enter, open, start, views, enlarged } = require('./browser.js');

/** The page of the administrator, that of the server itself, and a clone of the repository. */
const { PAGE, SERVER, WORK } = process.env;
const axe = fs.readFileSync(require.resolve('axe-core/axe.min.js'), 'utf8');

/** Milliseconds in which a push must be seen. */
const SEEN_MS_MAX = 1000;
/** Milliseconds in which the first view must be there, also on a machine that is busy with other tests. */
const FIRST_VIEW_MS_MAX = 5000;
const FIRST_VIEW_BYTES_MAX = 100_000;

const git = (...args) =>
  execFileSync('git', ['-C', WORK, ...args], { stdio: ['ignore', 'pipe', 'ignore'] })
    .toString()
    .trim();

/** Pushes a commit, with a changed file if one is named. */
function push(subject, file, text) {
  if (file) fs.writeFileSync(path.join(WORK, file), text);
  git('add', '.');
  git('commit', '-q', '-m', subject);
  git('push', '-q', 'origin', 'main');
  return git('rev-parse', 'HEAD');
}

const map = (name, value) =>
  `apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: ${name}\n  annotations: {note: ${JSON.stringify(value)}}\n`;

/** Text that becomes an element, and changes the title, if it is ever read as markup. */
const MARKUP = '<img src=x onerror="document.title=1"><b>bold</b>';

/** Pushes a new version of the Deployment as a canary; returns the commit and its card. */
function pushCanary(page, cpu) {
  const text = fs.readFileSync(path.join(WORK, 'web.yaml'), 'utf8').replace(/cpu: \w+/, `cpu: ${cpu}`);
  const commit = push(`Request ${cpu}\n\nDeploy-Canary: 10%:manual,50%:manual`, 'web.yaml', text);
  return { commit, card: page.getByRole('region', { name: `Canary release ${commit.slice(0, 7)}` }) };
}

/** Presses a button of a release and confirms it; returns the command that was sent. */
async function decide(card, name, reason) {
  const dialog = card.page().getByRole('dialog');
  await card.getByRole('button', { name, exact: true }).click();
  await dialog.getByLabel('Reason').fill(reason);
  const [request] = await Promise.all([
    card.page().waitForRequest(/\/v1\/canary\?/),
    dialog.getByRole('button', { name }).click(),
  ]);
  await dialog.getByText('Done.').waitFor();
  await dialog.getByRole('button', { name: 'Close' }).click();
  return request.postDataJSON();
}

const checks = {
  async 'a push is seen without reloading'({ page, home }) {
    await page.goto(home);
    await page.getByRole('heading', { name: 'Overview' }).waitFor();
    push('The first change', 'seen.yaml', map('seen', 'x'));
    const pushed = Date.now();
    await page.getByLabel('Latest commit').getByText('The first change').waitFor({ timeout: 10_000 });
    const took = Date.now() - pushed;
    assert(took < SEEN_MS_MAX, `the push was seen after ${took} ms`);
    return `${took} ms`;
  },

  async 'names from manifests stay text'({ page, home }) {
    const commit = push(`Title ${MARKUP}`, 'markup.yaml', map('markup', MARKUP));
    await page.getByLabel('Latest commit').getByText('onerror').waitFor();
    await page.goto(`${home}#/commits/main/${commit}`);
    await page.getByText('ConfigMap').first().waitFor();
    assert((await page.locator('main').innerText()).includes(MARKUP));
    assert.equal(await page.locator('main img, main b').count(), 0);
    assert.notEqual(await page.title(), '1');
  },

  async 'a revert by button is a commit by that user'({ page, home }) {
    await page.goto(`${home}#/`);
    await page.getByRole('button', { name: 'Revert' }).click();
    await page.getByRole('dialog').getByText(`restores the files of ${git('rev-parse', '--short=7', 'HEAD^')}`).waitFor();
    assert((await page.getByRole('dialog').innerText()).includes('ConfigMap'));
    await page.getByRole('dialog').getByRole('button', { name: 'Revert' }).click();
    await page.getByRole('dialog').getByText('Done').waitFor();
    await page.getByRole('dialog').getByRole('button', { name: 'Close' }).click();
    git('pull', '-q', '--ff-only', 'origin', 'main');
    assert.equal(git('log', '-1', '--format=%an'), 'kubernetes-admin');
    assert(!fs.existsSync(path.join(WORK, 'markup.yaml')));
  },

  async 'a deletion is approved by button'({ page, home }) {
    push('A namespace', 'old.yaml', 'apiVersion: v1\nkind: Namespace\nmetadata: {name: old}\n');
    fs.rmSync(path.join(WORK, 'old.yaml'));
    const commit = push('No namespace');
    await page.goto(`${home}#/commits/main/${commit}`);
    await page.getByRole('button', { name: 'Approve' }).click();
    await page.getByRole('dialog').getByLabel('Reason').fill('it is empty');
    await page.getByRole('dialog').getByRole('button', { name: 'Approve' }).click();
    await page.getByRole('dialog').getByRole('link').click();
    await page.getByRole('heading', { name: 'Approve "No namespace"' }).waitFor();
    await page.getByLabel('Stages').getByText('Admitted').waitFor();
    git('pull', '-q', '--ff-only', 'origin', 'main');
  },

  async 'a branch is planned, and promoted by button'({ page, home }) {
    git('checkout', '-q', '-b', 'next');
    fs.writeFileSync(path.join(WORK, 'next.yaml'), map('next', 'x'));
    git('add', '.');
    git('commit', '-q', '-m', 'Something new');
    git('push', '-q', 'origin', 'next');
    git('checkout', '-q', 'main');
    await page.goto(`${home}#/branches`);
    await page.getByRole('link', { name: 'next' }).click();
    await page.getByText('next.yaml:1').waitFor();
    await page.getByRole('button', { name: 'Promote' }).click();
    await page.getByRole('dialog').getByRole('button', { name: 'Promote' }).click();
    await page.getByRole('dialog').getByText('Done').waitFor();
    await page.getByRole('dialog').getByRole('button', { name: 'Close' }).click();
    git('pull', '-q', '--ff-only', 'origin', 'main');
    assert(fs.existsSync(path.join(WORK, 'next.yaml')));
  },

  async 'pods are scaled by a commit'({ page, home }) {
    await page.goto(`${home}#/objects/Deployment/default/web`);
    await page.getByRole('button', { name: 'Scale' }).click();
    await page.getByRole('dialog').getByLabel('Replicas').fill('2');
    await page.getByRole('dialog').getByRole('button', { name: 'Scale' }).click();
    await page.getByRole('dialog').getByText('Done').waitFor();
    git('pull', '-q', '--ff-only', 'origin', 'main');
    assert.match(fs.readFileSync(path.join(WORK, 'web.yaml'), 'utf8'), /replicas: 2/);
    await page.getByRole('dialog').getByRole('button', { name: 'Close' }).click();
    await page.getByText('2 of 2 ready').waitFor();
  },

  async 'a log comes as it is written'({ page, home }) {
    await page.getByRole('link', { name: 'Logs', exact: true }).click();
    await page.getByRole('log').getByText('serving').first().waitFor();
  },

  async 'keys lead through the page'({ page, home }) {
    await page.goto(`${home}#/`);
    await page.getByRole('heading', { name: 'Overview' }).waitFor();
    await page.keyboard.press('/');
    await page.getByLabel('Search workloads').fill('web');
    await page.keyboard.press('Escape');
    await page.keyboard.press('j');
    await page.keyboard.press('Enter');
    await page.getByRole('heading', { name: 'Deployment default/web' }).waitFor();
    await page.keyboard.press('?');
    await page.getByRole('dialog', { name: 'Keyboard shortcuts' }).waitFor();
    await page.keyboard.press('Escape');
    await page.goBack();
    assert.equal(await page.getByLabel('Search workloads').inputValue(), 'web');
  },

  async 'everybody can read the views'({ page, home }) {
    const commit = git('rev-parse', 'HEAD');
    const [node] = await page.evaluate(
      async () => (await (await fetch('../mainstay/v1/status')).json()).nodes,
    );
    const all = views({ commit, kind: 'Deployment', namespace: 'default', name: 'web', node: node.name });
    const wrong = [];
    for (const [name, address] of Object.entries(all)) {
      await open(page, address);
      for (const colorScheme of name === 'commit' || name === 'object' ? ['light', 'dark'] : ['light']) {
        await page.emulateMedia({ colorScheme });
        // Only the colours differ.
        const rules = colorScheme === 'dark' ? { runOnly: ['color-contrast'] } : {};
        const run = `${axe}; axe.run(${JSON.stringify({ ...rules, resultTypes: ['violations'] })})`;
        const { violations } = await page.evaluate(run);
        for (const { id, impact, nodes } of violations) {
          if (!['serious', 'critical'].includes(impact)) continue;
          wrong.push(`${name}, ${colorScheme}: ${id}: ${nodes[0].html} ${nodes[0].failureSummary}`);
        }
      }
    }
    assert.deepEqual(wrong, []);
  },

  async 'a user without the right sees no button and is refused'({ page, home, browser }) {
    await page.goto(home);
    const token = await page.evaluate(async () => {
      const body = JSON.stringify({ apiVersion: 'authentication.k8s.io/v1', kind: 'TokenRequest', spec: {} });
      const headers = { 'content-type': 'application/json' };
      const path = '../api/v1/namespaces/default/serviceaccounts/viewer/token';
      return (await (await fetch(path, { method: 'POST', body, headers })).json()).status.token;
    });
    const context = await browser.newContext({ ignoreHTTPSErrors: true });
    const other = await context.newPage();
    await other.goto(SERVER);
    await other.getByLabel('Token').fill(token);
    await other.getByRole('button', { name: 'Log in' }).click();
    await other.getByRole('heading', { name: 'Overview' }).waitFor();
    await other.getByText('system:serviceaccount:default:viewer').waitFor();
    assert.equal(await other.getByRole('button', { name: 'Revert' }).count(), 0);
    const refused = await context.request.post(new URL('../mainstay/v1/rollback', SERVER).href, {
      headers: { authorization: `Bearer ${token}` },
    });
    assert.equal(refused.status(), 403);
    await context.close();
  },

  async 'the first view of 1,000 workloads is small and quick'({ browser, page, home }) {
    const overview = await page.evaluate(async () => (await fetch('../mainstay/v1/overview')).json());
    const body = JSON.stringify(enlarged(overview, 1000));
    const sent = require('node:zlib').gzipSync(body).length;
    const state = await page.context().storageState();
    const context = await browser.newContext({ storageState: state });
    const first = await context.newPage();
    await first.route('**/mainstay/v1/overview', (route) =>
      route.fulfill({ body, contentType: 'application/json' }),
    );
    await first.goto(home);
    await first.getByText('1,000 workloads').waitFor();
    const files = await first.evaluate(() =>
      performance
        .getEntriesByType('resource')
        .concat(performance.getEntriesByType('navigation'))
        .filter(({ name }) => !name.includes('/mainstay/'))
        .filter(({ startTime }) => startTime < performance.getEntriesByName('first view')[0].startTime)
        .reduce((sum, { transferSize }) => sum + transferSize, 0),
    );
    assert(files + sent < FIRST_VIEW_BYTES_MAX, `${files} + ${sent} bytes`);
    const took = await first.evaluate(() => performance.getEntriesByName('first view')[0]?.startTime);
    assert(took < FIRST_VIEW_MS_MAX, `${took} ms`);
    await context.close();
    return `${files + sent} bytes, ${Math.round(took)} ms`;
  },

  async 'a canary is advanced and aborted by button'({ page, home }) {
    const { commit, card } = pushCanary(page, '60m');
    const share = (version, weight) =>
      card.getByRole('row', { name: `web ${version}` }).getByText(weight, { exact: true }).waitFor();
    await page.goto(`${home}#/`);
    await share('stable', '90%');
    await share('canary', '10%');
    await page.getByRole('heading', { name: 'Unhealthy' }).waitFor({ state: 'detached' });
    assert.equal((await decide(card, 'Promote', MARKUP)).commit, commit);
    await open(page, '#/objects/Deployment/default/web');
    await share('canary', '50%');
    await card.locator('[aria-current=step]').getByText('50%').waitFor();
    await card.getByText(`Advanced from 10% by kubernetes-admin: ${MARKUP}`).waitFor();
    assert.deepEqual((await page.evaluate(`${axe}; axe.run('.release')`)).violations, []);
    await open(page, `#/commits/main/${commit}`);
    await decide(card, 'Abort', 'too slow');
    await page.getByText('Reverted by:').waitFor();
    // The decisions outlast the second version.
    await card.getByRole('table').waitFor({ state: 'detached' });
    await card.getByText('Aborted at 50% by kubernetes-admin: too slow').waitFor();
    assert.equal(await card.getByRole('button').count(), 0);
    git('pull', '-q', '--ff-only', 'origin', 'main');
  },

  async 'a canary is fully promoted by button'({ page }) {
    const { card } = pushCanary(page, '70m');
    await open(page, '#/');
    await card.getByRole('link').first().click();
    await page.getByRole('heading', { name: 'Request 70m' }).waitFor();
    await decide(card, 'Promote fully', 'urgent');
    await card.getByText('Promoted', { exact: true }).waitFor();
  },
};

async function main() {
  const browser = await start();
  const { page, home } = await enter(browser, PAGE);
  const errors = [];
  page.on('pageerror', (error) => errors.push(error.message));
  page.on('console', (message) => message.type() === 'error' && errors.push(message.text()));
  page.setDefaultTimeout(15_000);
  for (const [name, check] of Object.entries(checks)) {
    const began = Date.now();
    try {
      const result = await check({ browser, page, home });
      console.error(`ok ${name} (${Date.now() - began} ms)${result ? `: ${result}` : ''}`);
    } catch (error) {
      console.error(
        `FAILED ${name}: ${error.message}\n${await page
          .locator('body')
          .innerText()
          .catch(() => '')}`,
      );
      process.exitCode = 1;
      break;
    }
  }
  await browser.close();
  assert.deepEqual(errors, [], 'the page reports errors');
}

main();
