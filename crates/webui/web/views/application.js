// One source, unit or Helm release: its health, history, objects and actions.

import * as actions from '../actions.js';
import { releaseCard, releases } from '../canary.js';
import { crashReport } from '../crashes.js';
import { h } from '../draw.js';
import {
  applicationState,
  applicationTone,
  commitLink,
  firstOf,
  hrefs,
  objectLink,
  problems,
  search,
  section,
  sourceLink,
  state,
  table,
  title,
  tone,
  worstFirst,
} from '../parts.js';
import { reportPath } from '../scope.js';
import { get } from '../server.js';
import { matches, short, stateWord } from '../text.js';
import { TYPES, applicationTable, matching, nameOf, readiness } from './applications.js';
import { blockedNotice } from './commit.js';
import { commitRows } from './commits.js';

/** @import { Fields } from '../resources/api.js' */
/** @import { Application } from './applications.js' */

/**
 * @typedef {object} Report
 * @property {Application} application
 * @property {Fields[]} [problems]
 * @property {Fields[]} [warnings]
 * @property {Fields[]} [commits] The newest first.
 * @property {Fields[]} [objects]
 * @property {Application[]} [children] Its units or Helm releases.
 */

/** @typedef {{ parts: string[], values: URLSearchParams, data: Report }} Open */

/** Most commits on this page; the view of commits has the others. */
const COMMITS_MAX = 10;

export const application = {
  name: 'Application',
  /** @param {Open} open */
  load: ({ parts: [source, ...release] }) => get(reportPath('application', { source, release: release.join('/') })),
  /**
   * @param {Open} open
   * @param {() => void} redraw
   */
  draw(open, redraw) {
    const { application: own, problems: errors = [], warnings = [], commits = [], objects = [], children = [] } = open.data;
    const latest = commits.find(({ commit }) => commit === own.latestCommit);
    const blocked = commits.filter((line) => line.blockedRollback).map((line) => blockedNotice(line, own));
    return [
      title(
        h('span', h('span', { class: 'kind' }, TYPES[own.type]), ' ', nameOf(own)),
        search(own.units ? 'Search units' : 'Search objects', open, redraw),
        buttons(own, latest),
      ),
      blocked.length ? h('div', { class: 'notices', key: 'notices' }, blocked) : null,
      health(own, latest),
      facts(own, latest),
      canaries(own, objects).map(releaseCard),
      errors.length ? section('Problems', problems(errors)) : null,
      warnings.length ? section('Warnings', problems(warnings, 'Warnings')) : null,
      own.units ? null : section('History', history(commits, own.source)),
      children.length
        ? section(own.units ? 'Units' : 'Helm releases', applicationTable(open, redraw, matching(open, children)))
        : null,
      own.units ? null : section('Objects', objectRows(open, own, objects)),
    ];
  },
};

/**
 * @param {Application} own
 * @param {Fields} [latest]
 */
function buttons(own, latest) {
  const mayPromote = own.actions.includes('promote');
  return h(
    'span',
    { class: 'buttons' },
    actions.sync(own),
    actions.revert(own),
    latest && actions.approve(own, latest),
    mayPromote ? h('a', { class: 'button', href: hrefs.branches(own.source) }, 'Branches') : null,
  );
}

/**
 * @param {Application} own
 * @param {Fields} [latest]
 */
const health = (own, latest) =>
  h(
    'section',
    { class: `card ${applicationTone(own.state)}`, key: 'health', 'aria-label': 'Health' },
    h('div', { class: 'headline' }, applicationState(own.state), h('span', `${readiness(own)} ready`)),
    // The crashes of a commit may be those of another release.
    own.type === 'HelmRelease' ? null : latest?.crashes?.map(crashReport),
    own.message ? h('p', { class: 'message' }, own.message) : null,
  );

/**
 * @param {Application} own
 * @param {Fields} [latest] A commit that was only fetched has no line, and no page.
 */
function facts({ type, source, parent, url, reference, path, chart, latestCommit, appliedCommit }, latest) {
  const owner = type === 'HelmRelease' ? source : parent;
  const all = {
    Source: owner && sourceLink(owner),
    Chart: chart && `${chart.name} ${chart.version}`,
    Repository: url && h('code', url),
    Follows: reference,
    Directory: path && h('code', path),
    'Applied commit': appliedCommit && commitLink(appliedCommit, source),
    'Latest commit':
      latestCommit &&
      latestCommit !== appliedCommit &&
      (latest ? commitLink(latestCommit, source) : h('code', short(latestCommit))),
  };
  const known = Object.entries(all).filter(([, value]) => value);
  return h(
    'dl',
    { class: 'facts', key: 'facts' },
    known.map(([name, value]) => h('div', { key: name }, h('dt', name), h('dd', value))),
  );
}

/**
 * The canary and blue-green releases of an application's Deployments.
 * @param {Application} own
 * @param {Fields[]} objects
 */
function canaries({ source }, objects) {
  const names = new Set(objects.filter(({ kind }) => kind === 'Deployment').map((one) => `${one.namespace}/${one.name}`));
  return releases().filter((one) => one.source === source && one.deployments.some((name) => names.has(name)));
}

/**
 * @param {Fields[]} commits
 * @param {string} source
 */
function history(commits, source) {
  if (!commits.length) return h('p', { class: 'empty' }, 'No commits yet.');
  return [
    commitRows(commits.slice(0, COMMITS_MAX), true, source),
    h('p', h('a', { href: hrefs.commits(source) }, `All commits of ${source}`)),
  ];
}

/**
 * @param {Open} open
 * @param {Application} own
 * @param {Fields[]} objects
 */
function objectRows(open, { source }, objects) {
  const wanted = open.values.get('filter') ?? '';
  const pathOf = (/** @type {Fields} */ { namespace = '', name }) => `${namespace}/${name}`;
  const found = objects.filter((line) => matches(wanted, line.kind, pathOf(line), stateWord(line.kind, line.state)));
  return table({
    caption: 'Objects',
    hidden: true,
    columns: ['Name', 'Kind', 'State', ['Reason', 'long'], 'Commit'],
    empty: wanted ? 'No matching objects.' : 'No objects.',
    rows: firstOf(open, worstFirst(found)).map((/** @type {any} */ line) => ({
      key: `${line.kind} ${pathOf(line)}`,
      cells: [
        objectLink(line),
        line.kind,
        state(tone(line), stateWord(line.kind, line.state)),
        line.message ?? '',
        line.commit ? commitLink(line.commit, source) : '',
      ],
    })),
  });
}
