// The first view: the newest commit on its way, what is not healthy, all workloads and nodes.

import { actionsOn } from '../access.js';
import * as actions from '../actions.js';
import { releaseCard, releases } from '../canary.js';
import { cluster } from '../cluster.js';
import { h } from '../draw.js';
import { nodeTable } from '../node-table.js';
import {
  applicationTone,
  commitLink,
  commitState,
  commitTone,
  hrefs,
  mark,
  objectLink,
  problems,
  section,
  sourceLink,
  state,
  table,
  title,
  tone,
  when,
  worstFirst,
} from '../parts.js';
import { scope } from '../scope.js';
import { clock, count, grouped, span } from '../text.js';
import { blockedNotice, headline, steps } from './commit.js';
import { commitRows } from './commits.js';

/** Most workloads that are shown with their names; more of them are squares. */
const NAMED_MAX = 60;
/** Most rows of what is not healthy; the view of workloads has the others. */
const TROUBLES_MAX = 8;
/** Most workloads that are named above the newest commit. */
const DOWN_MAX = 3;
/** Most sources that have a notice; the list of applications has the others. */
const SOURCES_MAX = 3;
const COMMITS_MAX = 8;

export const overview = {
  name: 'Overview',
  look: 'wide',
  draw() {
    const { source, status, commits, workloads, others = [] } = cluster.overview;
    const running = commits.find((one) => one.running) ?? status.running;
    const target = { source, appliedCommit: running?.commit, actions: actionsOn(source) };
    // A release that is going well has its own card.
    const isTrouble = (line) => !line.settled && (line.state !== 'Canary' || tone(line) === 'bad');
    const troubles = worstFirst([...others, ...workloads.filter(isTrouble)]);
    return [
      title('Overview', h('span', { class: 'buttons' }, actions.sync(target), actions.revert(target), actions.freeze())),
      notices(status, commits, target),
      commits.length ? newest(commits[0], running, source) : first(status, source),
      releases().map(releaseCard),
      h(
        'div',
        { class: 'columns', key: 'columns' },
        h(
          'div',
          { class: 'apart' },
          troubles.length ? attention(troubles) : null,
          section('Workloads', tally(workloads), map(workloads)),
        ),
        h(
          'div',
          scope.isRestricted ? null : section('Nodes', nodeTable(status.nodes)),
          commits.length ? section('Recent commits', commitRows(commits.slice(0, COMMITS_MAX), false, source)) : null,
        ),
      ),
    ];
  },
};

/**
 * What comes before the newest commit: blocked rollbacks, workloads that are down, freezes, failing sources
 * and servers.
 */
function notices(status, commits, target) {
  const { unhealthy = [], freezes = [], log } = status;
  const down = unhealthy.filter(({ unavailableSince }) => unavailableSince).slice(0, DOWN_MAX);
  const silent = (log.members ?? []).filter(({ silentSeconds = 0 }) => silentSeconds >= 5);
  const lost = silent.map(({ address, silentSeconds }) => ({
    key: address,
    text: `Server ${address} has been unreachable for ${span(silentSeconds * 1000)}.`,
  }));
  const impaired = (log.members ?? [])
    .filter((member) => member.impaired)
    .map(({ address }) => ({
      key: `impaired ${address}`,
      text: `Server ${address} is unavailable: its disk is full, or its Raft log is being repaired.`,
    }));
  const all = [
    commits.filter((line) => line.blockedRollback).map((line) => blockedNotice(line, target)),
    down.map((line) =>
      h(
        'div',
        { class: 'notice bad', key: `down ${line.kind} ${line.namespace}/${line.name}` },
        mark('bad'),
        h('span', objectLink(line), ` is ${line.ready ? 'partially ' : ''}down: ${line.state}`),
      ),
    ),
    freezes.map(({ name, until, reason, only = [] }) =>
      h(
        'div',
        { class: 'notice held', key: `freeze ${name}` },
        mark('held'),
        h('span', `Frozen until ${clock(until)}: ${reason}`, only.length ? ` (${only.join(', ')})` : null),
        actions.thaw(name),
      ),
    ),
    sourceNotices(status, target.source, commits[0]),
    [...lost, ...impaired].map(({ key, text }) =>
      h('div', { class: 'notice bad', key }, mark('bad'), h('span', text)),
    ),
  ].flat();
  return all.length ? h('div', { class: 'notices', key: 'notices' }, all) : null;
}

/** The sources that fail or wait, the failing ones first. */
function sourceNotices({ sources, running }, shown, latest) {
  const isBad = ({ state: word }) => applicationTone(word) === 'bad';
  // The card below shows a commit of this source, or asks for the first push, before which there is no branch.
  const isOnCard = ({ name, state: word, reason }) => {
    if (name !== shown) return false;
    if (reason === 'ReferenceMissing') return !running;
    return word === 'Waiting' ? latest?.waiting : latest && word !== 'Unreachable';
  };
  const troubled = sources.filter((one) => (isBad(one) || one.state === 'Waiting') && !isOnCard(one));
  // An unreachable source explains the state of its units; otherwise the units explain the state of their source.
  const unreachable = new Set(troubled.filter((one) => one.state === 'Unreachable').map(({ name }) => name));
  const parents = new Set(troubled.map(({ parent }) => parent));
  const causes = troubled
    .filter(({ name, parent }) => !unreachable.has(parent) && (unreachable.has(name) || !parents.has(name)))
    .sort((a, b) => isBad(b) - isBad(a));
  const notice = (key, look, ...text) => h('div', { class: `notice ${look}`, key }, mark(look), h('p', text));
  const named = causes.slice(0, SOURCES_MAX).map(({ name, state: word, reason, message }) =>
    notice(`source ${name}`, applicationTone(word), 'Source ', sourceLink(name), `: ${message || reason || word}`),
  );
  if (causes.length <= SOURCES_MAX) return named;
  const more = h('a', { href: '#/applications' }, count(causes.length - SOURCES_MAX, 'more source'));
  return [...named, notice('sources', applicationTone(causes[SOURCES_MAX].state), 'Failing or waiting: ', more)];
}

/** The newest commit, and the one that runs if that is another one. */
function newest(line, running, source) {
  return h(
    'section',
    { class: `card ${commitTone(line)}`, key: 'newest', 'aria-label': 'Latest commit' },
    h(
      'div',
      { class: 'headline' },
      commitState(line),
      h('a', { class: 'subject', href: hrefs.commit(line.commit, source) }, line.subject),
    ),
    h(
      'p',
      { class: 'facts' },
      h('span', 'Source ', sourceLink(source)),
      commitLink(line.commit, source),
      h('span', line.author),
      line.signedBy ? h('span', `signed by ${line.signedBy}`) : null,
      when(line.seenAt ?? line.admittedAt),
    ),
    steps(line.steps),
    headline(line),
    line.problems.length ? problems(line.problems) : null,
    running && running.commit !== line.commit
      ? h(
          'p',
          { class: 'message' },
          'Applied commit: ',
          commitLink(running.commit, source),
          ` “${running.subject}”.`,
        )
      : null,
  );
}

function first({ sources }, source) {
  const known = sources.find(({ name }) => name === source);
  return h(
    'section',
    { class: 'card idle', key: 'newest' },
    h(
      'p',
      'No commit has been applied yet.',
      known ? [' Push manifests to ', h('code', known.reference), ' in ', h('code', known.url), '.'] : null,
    ),
  );
}

function attention(troubles) {
  const rows = troubles.slice(0, TROUBLES_MAX).map((line) => ({
    key: `${line.kind} ${line.namespace ?? ''}/${line.name}`,
    cells: [
      [h('span', { class: 'kind' }, line.kind), ' ', objectLink(line)],
      state(tone(line), line.state),
      line.message || `${line.ready} of ${line.desired} ready`,
    ],
  }));
  const more = troubles.length - rows.length;
  return section(
    'Unhealthy',
    table({
      caption: 'Unhealthy objects',
      hidden: true,
      columns: ['Object', 'State', ['Reason', 'long']],
      rows,
    }),
    more > 0 ? h('p', h('a', { href: '#/workloads?only=troubles' }, `${grouped(more)} more`)) : null,
  );
}

const tally = (workloads) => {
  const ready = workloads.filter(({ settled }) => settled).length;
  return h(
    'p',
    { class: 'tally' },
    h('strong', grouped(ready)),
    ` of ${count(workloads.length, 'workload')} ready`,
  );
};

/** Every workload at a glance, by namespace. The list of workloads says the same in words. */
function map(workloads) {
  const named = workloads.length <= NAMED_MAX;
  const groups = Map.groupBy(workloads, ({ namespace = '' }) => namespace);
  const one = (line) =>
    h(
      'a',
      {
        key: `${line.kind} ${line.name}`,
        href: hrefs.object(line),
        class: tone(line),
        tabindex: named ? null : '-1',
        title: `${line.kind} ${line.namespace}/${line.name}: ${line.ready}/${line.desired} ${line.state}`,
      },
      named
        ? [
            mark(tone(line)),
            h('span', line.name),
            h('span', { class: 'quiet' }, `${line.ready}/${line.desired}`),
          ]
        : null,
    );
  const group = ([namespace, lines]) =>
    h(
      'div',
      { key: namespace, class: 'group' },
      h('h3', namespace, h('span', { class: 'quiet' }, ` ${lines.length}`)),
      h('div', { class: 'cells' }, lines.map(one)),
    );
  return h(
    'div',
    { class: named ? 'map named' : 'map', 'aria-hidden': named ? null : 'true' },
    [...groups].sort(([a], [b]) => (a < b ? -1 : 1)).map(group),
  );
}
