'use strict';
// Rebuilds crates/webui/web/vendor from the locked packages: one bundle for each file of bundles/, and uPlot.
//
// Usage: node tests/javascript/vendor.js target/tools/javascript

const assert = require('node:assert/strict');
const fs = require('node:fs');
const path = require('node:path');

assert(process.argv[2], 'name the directory in which the packages of package.json are installed');
const tools = path.resolve(process.argv[2]);
const modules = path.join(tools, 'node_modules');
const vendor = path.join(__dirname, '../../crates/webui/web/vendor');
const esbuild = require(path.join(modules, 'esbuild'));

/** Packages that a library has already bundled, which esbuild therefore does not see. */
const EMBEDDED = { dagre: ['@dagrejs/graphlib'] };

/** @param {string[]} parts */
const read = (...parts) => fs.readFileSync(path.join(...parts), 'utf8');

/** @param {string} name */
const version = (name) => JSON.parse(read(modules, name, 'package.json')).version;

/** @param {string} name */
function bundle(name) {
  const { metafile } = esbuild.buildSync({
    stdin: { contents: read(__dirname, 'bundles', `${name}.mjs`), resolveDir: tools },
    absWorkingDir: tools,
    outfile: path.join(vendor, `${name}.js`),
    banner: { js: `/*! Versions, copyrights and licenses: see ${name}.LICENSE */` },
    bundle: true,
    format: 'esm',
    legalComments: 'none',
    metafile: true,
    minify: true,
  });
  const used = Object.keys(metafile.inputs).flatMap(
    (file) => file.match(/modules\/((@[^/]+\/)?[^/]+)/)?.[1] ?? [],
  );
  const packages = [...new Set([...used, ...(EMBEDDED[name] ?? [])])].sort();
  const notices = packages.map((one) => `${one} ${version(one)}\n\n${read(modules, one, 'LICENSE').trim()}\n`);
  fs.writeFileSync(path.join(vendor, `${name}.LICENSE`), notices.join('\n---\n\n').replaceAll('\r', ''));
}

for (const file of fs.readdirSync(path.join(__dirname, 'bundles'))) bundle(path.parse(file).name);

esbuild.buildSync({
  entryPoints: [path.join(modules, 'uplot/dist/uPlot.esm.js')],
  outfile: path.join(vendor, 'uplot.js'),
  banner: { js: `/*! uPlot ${version('uplot')}, (c) Leon Sorokin, MIT: see uplot.LICENSE */` },
  minify: true,
});
fs.copyFileSync(path.join(modules, 'uplot/dist/uPlot.min.css'), path.join(vendor, 'uplot.css'));
fs.copyFileSync(path.join(modules, 'uplot/LICENSE'), path.join(vendor, 'uplot.LICENSE'));
