'use strict';
// What several scripts need to check the web UI.

const assert = require('node:assert/strict');
const fs = require('node:fs');

/** @import { Page } from 'playwright-core' */

const axe = fs.readFileSync(require.resolve('axe-core/axe.min.js'), 'utf8');

/** The time for a rollout or the first metrics, on a busy machine. */
const WAIT_MS_MAX = 60_000;

/** @type {string[]} */
const errors = [];

/**
 * Makes the run fail if the page reports an error.
 * @param {Page} page
 */
function watch(page) {
  page.setDefaultTimeout(WAIT_MS_MAX);
  page.on('pageerror', (error) => errors.push(error.message));
  // Pods come and go between two requests, and the browser reports each such response.
  const isError = (message) => message.type() === 'error' && !message.text().startsWith('Failed to load resource');
  page.on('console', (message) => isError(message) && errors.push(message.text()));
  return page;
}

/**
 * Checks that the open view has no markup from objects, is accessible in both color schemes, and fits a phone.
 * @param {Page} page
 */
async function inspect(page) {
  assert.equal(await page.locator('main b').count(), 0);
  for (const [colorScheme, width] of Object.entries({ dark: 390, light: 1280 })) {
    await page.setViewportSize({ width, height: 800 });
    await page.emulateMedia({ colorScheme });
    await page.waitForFunction(() => document.documentElement.scrollWidth <= innerWidth);
    const { violations } = await page.evaluate(`${axe}; axe.run({ resultTypes: ['violations'] })`);
    const serious = violations.filter(({ impact }) => ['serious', 'critical'].includes(impact));
    assert.equal(serious.map(({ id, nodes }) => `${id}: ${nodes[0].html}`).join('\n'), '');
  }
}

/**
 * Opens the server's own page as a ServiceAccount, whose token the administrator's page creates.
 * @type {(page: Page, namespace: string, account: string) => Promise<Page>}
 */
async function logIn(page, namespace, account) {
  const token = await page.evaluate(async (address) => {
    const body = JSON.stringify({ apiVersion: 'authentication.k8s.io/v1', kind: 'TokenRequest', spec: {} });
    const response = await fetch(address, { method: 'POST', body, headers: { 'content-type': 'application/json' } });
    return (await response.json()).status.token;
  }, `../api/v1/namespaces/${namespace}/serviceaccounts/${account}/token`);
  const other = watch(await page.context().browser().newPage({ ignoreHTTPSErrors: true }));
  await other.goto(process.env.SERVER);
  await other.getByLabel('Token').fill(token);
  await other.keyboard.press('Enter');
  await other.getByRole('heading', { name: 'Overview' }).waitFor();
  return other;
}

/**
 * Runs checks in their order, up to the first that fails.
 * @param {Page} page
 * @param {Record<string, (page: Page) => Promise<void>>} checks
 */
async function runChecks(page, checks) {
  watch(page);
  for (const [name, check] of Object.entries(checks)) {
    const began = Date.now();
    try {
      await check(page);
      console.error(`ok ${name} (${Date.now() - began} ms)`);
    } catch (error) {
      const last = page.context().browser().contexts().at(-1).pages()[0];
      console.error(`FAILED ${name}: ${error.stack}\n${await last.innerText('body').catch(() => '')}`);
      process.exitCode = 1;
      break;
    }
  }
  assert.deepEqual(errors, [], 'the page reports errors');
}

module.exports = { inspect, logIn, runChecks, watch };
