'use strict';
// Pictures of the main views, wide, on a wall and on a telephone, in light and dark:
// `tests/run pictures` puts them into target/pictures.

const fs = require('node:fs');
const path = require('node:path');
const { enter, open, start, views, enlarged } = require('./browser.js');

const { PAGE, MAINSTAY_PICTURES: folder } = process.env;

const SIZES = { wide: [1440, 900], wall: [2560, 1440], narrow: [390, 844] };

async function main() {
  fs.mkdirSync(folder, { recursive: true });
  const browser = await start();
  const { page, home } = await enter(browser, PAGE);
  await page.locator('main h1').waitFor();
  const overview = await page.evaluate(async () => (await fetch('../mainstay/v1/overview')).json());
  const [{ kind, namespace, name }] = overview.workloads;
  const all = views({
    commit: overview.commits[0].commit,
    kind,
    namespace,
    name,
    node: overview.status.nodes[0].name,
  });
  const take = async (label) => {
    for (const [size, [width, height]] of Object.entries(SIZES)) {
      await page.setViewportSize({ width, height });
      for (const colorScheme of ['light', 'dark']) {
        await page.emulateMedia({ colorScheme });
        await page.screenshot({ path: path.join(folder, `${label}-${size}-${colorScheme}.png`) });
      }
    }
  };
  for (const [label, address] of Object.entries(all)) {
    await open(page, address);
    await page.getByText('Loading…').waitFor({ state: 'detached' });
    await take(label);
  }
  const body = JSON.stringify(enlarged(overview, 1000));
  await page.route('**/mainstay/v1/overview', (route) =>
    route.fulfill({ body, contentType: 'application/json' }),
  );
  await page.goto(home);
  await page.getByText('1,000 workloads').waitFor();
  await take('large');
  await browser.close();
}

main();
