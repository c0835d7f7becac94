'use strict';
// A browser for the tests of the web page: Debian's Chromium, driven by Playwright.

const { execFileSync } = require('node:child_process');
const { chromium } = require('playwright-core');

/** Nothing of the browser's own may ask other hosts. */
const QUIET = [
  '--disable-background-networking',
  '--disable-component-update',
  '--disable-sync',
  '--disable-quic',
  '--no-first-run',
  '--disable-gpu',
];

/** Starts the browser, with a sandbox wherever it can have one: not as root. */
exports.start = () => {
  const program = execFileSync('sh', [
    '-c',
    'command -v chromium || command -v chromium-browser || command -v google-chrome',
  ]);
  return chromium.launch({
    executablePath: program.toString().trim(),
    args: QUIET,
    chromiumSandbox: process.getuid() !== 0,
  });
};

/** Opens the page by the address that `mainstay ui` has printed; returns the page and its own address. */
exports.enter = async (browser, entry) => {
  const page = await browser.newPage();
  // A pod that starts adds a network interface, on which Chromium aborts all requests.
  let isAborted = false;
  page.on('requestfailed', (request) => (isAborted ||= request.failure().errorText.includes('NETWORK_CHANGED')));
  await page.goto(entry);
  await page.waitForURL('**/ui/');
  for (let reloads = 0; isAborted && reloads < 5; reloads++) {
    isAborted = false;
    await page.reload();
  }
  return { page, home: page.url() };
};

/** Opens a view, and waits until it is there. */
exports.open = async (page, address) => {
  await page.evaluate((hash) => {
    if (location.hash === hash) return null;
    const opened = new Promise((done) => addEventListener('hashchange', done, { once: true }));
    location.hash = hash;
    return opened.then(() => null);
  }, address);
  await page.locator('main:not([aria-busy]) h1').waitFor();
};

/** The views of the page, each with its address. `object` is a workload of the cluster. */
exports.views = ({ commit, kind, namespace, name, node }) => ({
  overview: '#/',
  applications: '#/applications',
  application: '#/applications/main',
  graphs: '#/graphs',
  commits: '#/commits',
  commit: `#/commits/main/${commit}`,
  workloads: '#/workloads',
  object: `#/objects/${kind}/${namespace}/${name}`,
  resources: '#/resources',
  logs: `#/logs/${namespace}/${kind.toLowerCase()}%2F${name}`,
  tree: '#/tree',
  nodes: '#/nodes',
  node: `#/nodes/${node}`,
  branches: '#/branches',
  events: '#/events',
});

/** An overview with many workloads, made of the ones that a cluster has. */
exports.enlarged = (overview, number) => ({
  ...overview,
  workloads: Array.from({ length: number }, (_, at) => {
    const like = overview.workloads[at % overview.workloads.length];
    return { ...like, namespace: `team-${at % 20}`, name: `${like.name}-${at}` };
  }),
});
