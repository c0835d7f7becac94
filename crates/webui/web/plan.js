// The plan of a commit: the objects that it changes, and the pods that follow.

import { h } from './draw.js';
import { objectLink, problems, table } from './parts.js';

/** What a commit changes: objects, their fields, and the pods that follow. */
export function plan(report) {
  const rows = [
    ...report.added.map((line) => ({ sign: '+', line })),
    ...report.changed.map((line) => ({ sign: '~', line, fields: line.fields })),
    ...report.pruned.map((line) => ({ sign: '−', line })),
  ];
  const looks = { '+': ['added', 'added'], '~': ['changed', 'changed'], '−': ['removed', 'deleted'] };
  const change = ({ path, old, new: next }) =>
    h('li', { key: path }, h('code', path), ' ', h('del', value(old)), ' → ', h('ins', value(next)));
  const one = ({ sign, line, fields = [] }) =>
    h(
      'li',
      { key: `${sign}${line.object}`, class: looks[sign][0] },
      h('span', { class: 'sign', title: looks[sign][1] }, sign),
      ' ',
      line.object.split(' ')[0],
      ' ',
      objectLink(line.object),
      h('code', { class: 'quiet' }, ` ${line.file}:${line.line}`),
      fields.length ? h('ul', fields.map(change)) : null,
    );
  const deleted = new Set(report.deletedPods);
  const pods = (report.placed ?? []).map(({ object, node, pods: number }) => ({
    key: `${object} ${node}`,
    cells: [object, node, number],
  }));
  const nowhere = (report.unplaced ?? []).map(({ object, pods: number, reason }) => ({
    key: `${object} ${reason}`,
    cells: [object, `unschedulable: ${reason}`, number],
  }));
  return [
    report.problems.length ? [h('p', 'The cluster would reject this commit:'), problems(report.problems)] : null,
    report.warnings.length ? [h('p', 'Warnings:'), problems(report.warnings, 'Warnings')] : null,
    rows.length
      ? h('ul', { class: 'changes' }, rows.map(one))
      : report.problems.length
        ? null
        : h('p', { class: 'empty' }, 'No object changes.'),
    pods.length || nowhere.length
      ? table({
          caption: 'New pods',
          columns: ['Workload', 'Node', ['Pods', 'number']],
          rows: [...nowhere, ...pods],
        })
      : null,
    [
      ['Replaced pods', report.restarts.filter((pod) => !deleted.has(pod))],
      ['Deleted pods', [...deleted]],
      ['New, empty PVCs', report.emptyClaims ?? []],
      ['PVCs retained with their data, without a StatefulSet', report.retainedClaims ?? []],
    ].map(([what, names]) => (names.length ? h('p', `${what}: ${names.join(', ')}`) : null)),
  ];
}

/** Most characters of one value; the commit has the others. */
const VALUE_MAX = 200;

function value(any) {
  if (any === undefined) return '(none)';
  const text = JSON.stringify(any);
  return text.length > VALUE_MAX ? `${text.slice(0, VALUE_MAX)}…` : text;
}
