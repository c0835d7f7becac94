'use strict';
// The main path through the web UI, for the gate. No pod starts meanwhile, so Chromium aborts no request.

const assert = require('node:assert/strict');
const { execFileSync } = require('node:child_process');
const { enter, open, start, views } = require('./browser.js');

/** The administrator's page, and a clone of the repository. */
const { PAGE, WORK } = process.env;

const WAIT_MS_MAX = 60_000;
const AUTHOR = ['-c', 'user.name=Test', '-c', 'user.email=test@example.org', '-c', 'commit.gpgsign=false'];

const git = (/** @type {string[]} */ ...args) =>
  execFileSync('git', [...AUTHOR, ...args], { cwd: WORK, encoding: 'utf8' }).trim();

async function main() {
  assert(PAGE && WORK, 'PAGE and WORK must be set');
  const browser = await start();
  try {
    const { page } = await enter(browser, PAGE);
    page.setDefaultTimeout(WAIT_MS_MAX);
    /** @type {Error[]} */
    const errors = [];
    page.on('pageerror', (error) => errors.push(error));
    const shows = (/** @type {string} */ text) => page.locator('main', { hasText: text }).waitFor();

    const commit = git('rev-parse', 'HEAD');
    const node = await page.evaluate(async () => (await (await fetch('../mainstay/v1/status')).json()).nodes[0].name);
    const all = views({ commit, kind: 'Deployment', namespace: 'default', name: 'web', node });
    const expected = {
      overview: commit.slice(0, 7),
      applications: '1 application',
      application: 'default/web',
      commit: 'Healthy',
      workloads: 'web',
      object: 'web.yaml',
      nodes: node,
    };
    for (const [name, address] of Object.entries(all)) {
      await open(page, address);
      if (name in expected) await shows(expected[name]);
    }

    await open(page, all.commits);
    git('commit', '--quiet', '--allow-empty', '--message', 'Pushed while the page is open');
    git('push', '--quiet', 'origin', 'HEAD:main');
    await shows('Pushed while the page is open');
    assert.deepEqual(errors, [], 'the page reports errors');
  } finally {
    await browser.close();
  }
}

main();
