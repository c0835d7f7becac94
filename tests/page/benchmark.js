'use strict';
// Measures the first view of the web UI on a new `mainstay dev` cluster with 1,000 Deployments. The argument is the
// path of the binary; benches/README.md has the whole command.

const assert = require('node:assert/strict');
const { execFileSync, spawn } = require('node:child_process');
const { once } = require('node:events');
const fs = require('node:fs');
const os = require('node:os');
const path = require('node:path');
const readline = require('node:readline');
const { enter, start } = require('./browser.js');

const WORKLOADS = 1000;
const NAMESPACES = 20;
const SAMPLES = 11;
const START_MS_MAX = 30_000;
/** Chromium draws the toolbar of a new window with about as much CPU time as the page needs. */
const NEW_WINDOW_MS = 2000;

/** @param {number} index */
const namespace = (index) => `apiVersion: v1\nkind: Namespace\nmetadata: {name: team-${index}}\n`;

/** @param {number} index */
const deployment = (index) => `apiVersion: apps/v1
kind: Deployment
metadata: {name: app-${index}, namespace: team-${index % NAMESPACES}}
spec:
  replicas: 0
  selector: {matchLabels: {app: app-${index}}}
  template:
    metadata: {labels: {app: app-${index}}}
    spec: {containers: [{name: app, image: "mainstay.test/testpod:1"}]}
`;

/** @type {(program: string, ...args: string[]) => string} */
const run = (program, ...args) => execFileSync(program, args, { stdio: 'pipe', encoding: 'utf8' }).trim();

/**
 * Pushes the workloads, and returns the commit.
 * @param {string} work
 * @param {string} repository
 */
function push(work, repository) {
  const git = (...args) => run('git', '-C', work, '-c', 'user.name=Ada', '-c', 'user.email=ada@example.org', ...args);
  const many = (length, manifest) => Array.from({ length }, (_, index) => manifest(index));
  const manifests = [...many(NAMESPACES, namespace), ...many(WORKLOADS, deployment)];
  run('git', 'init', '-b', 'main', work);
  fs.writeFileSync(path.join(work, 'all.yaml'), manifests.join('---\n'));
  git('add', '.');
  git('commit', '-m', 'Add the workloads');
  git('push', repository, 'main');
  return git('rev-parse', 'HEAD');
}

/** Runs in the page. Waiting with a locator instead would slow down what is measured. */
function observe() {
  window.sample = new Promise((done) => {
    const report = (drawn) => {
      const requests = performance.getEntries().filter((entry) => entry.transferSize && entry.startTime < drawn);
      const bytes = requests.reduce((sum, { transferSize }) => sum + transferSize, 0);
      done({ 'ms until drawn': drawn, 'ms until painted': performance.now(), bytes });
    };
    new PerformanceObserver((marks) => {
      const [mark] = marks.getEntriesByName('first view');
      if (mark) requestAnimationFrame(() => setTimeout(() => report(mark.startTime)));
    }).observe({ type: 'mark' });
  });
}

/** @param {string} address */
async function measure(address) {
  const browser = await start();
  try {
    const { page, home } = await enter(browser, address);
    const storageState = await page.context().storageState();
    await page.close();
    console.log(`load average: ${os.loadavg()[0]}`);
    const samples = [];
    while (samples.length < SAMPLES) {
      // Each page has its own empty cache.
      const cold = await browser.newPage({ storageState });
      await cold.addInitScript(observe);
      await cold.waitForTimeout(NEW_WINDOW_MS);
      await cold.goto(home);
      samples.push(await cold.evaluate(() => window.sample));
      await cold.getByText('1,000 of 1,000 workloads').waitFor();
      await cold.close();
    }
    for (const name of Object.keys(samples[0])) {
      const values = samples.map((sample) => Math.round(sample[name])).sort((a, b) => a - b);
      console.log(`${name}: median ${values[(SAMPLES - 1) / 2]} of ${values.join(' ')}`);
    }
  } finally {
    await browser.close();
  }
}

async function main() {
  const binary = process.argv[2];
  assert(binary, 'usage: node benchmark.js PATH_OF_MAINSTAY');
  const directory = fs.mkdtempSync(path.join(os.tmpdir(), 'first-view-'));
  const dev = path.join(directory, 'dev');
  let ui;
  run(binary, 'dev', '--detach', '--dir', dev);
  try {
    const commit = push(path.join(directory, 'work'), path.join(dev, 'repo.git'));
    run(binary, 'wait', '--commit', commit, '--dir', dev);
    ui = spawn(binary, ['ui', '--no-browser', '--port', '0', '--dir', dev]);
    const signal = AbortSignal.timeout(START_MS_MAX);
    const [address] = await once(readline.createInterface(ui.stdout), 'line', { signal });
    await measure(address);
  } finally {
    ui?.kill();
    run(binary, 'dev', 'stop', '--clean', '--dir', dev);
    fs.rmSync(directory, { recursive: true, force: true });
  }
}

main();
