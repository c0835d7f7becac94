// Traffic and resource usage over time, with the commits that may have changed them.

import { h } from '../draw.js';
import { Chart, kindOf, symbol } from '../graphs/chart.js';
import { MEASURES } from '../graphs/data.js';
import { commitLink, mark, table, title } from '../parts.js';
import { namespaceFilter, namespaceOf } from '../resources/filters.js';
import { keepValue } from '../routes.js';
import { Refusal, get, query } from '../server.js';
import { loadStyles } from '../styles.js';
import { clock } from '../text.js';

/** @import { Graphs, Mark, Measure } from '../graphs/data.js' */

/**
 * @typedef {{ path: string, graphs?: Graphs, problem?: string }} Loaded
 * @typedef {{ values: URLSearchParams, ended: AbortController, data?: Loaded, charts?: Chart[] }} Open
 * @typedef {(name: string, value: string) => void} Choose
 * @typedef {{ target: { value: string } }} Change
 */

const HOUR = 3600;
const DEFAULT_RANGE = { id: '1h', label: 'Last hour', seconds: HOUR };
const RANGES = [
  { id: '5m', label: 'Last 5 minutes', seconds: 300 },
  { id: '15m', label: 'Last 15 minutes', seconds: 900 },
  DEFAULT_RANGE,
  { id: '6h', label: 'Last 6 hours', seconds: 6 * HOUR },
  { id: '24h', label: 'Last 24 hours', seconds: 24 * HOUR },
  { id: '7d', label: 'Last 7 days', seconds: 7 * 24 * HOUR },
  { id: '30d', label: 'Last 30 days', seconds: 30 * 24 * HOUR },
];

await Promise.all(['vendor/uplot.css', 'graphs/graphs.css'].map(loadStyles));

/** @param {Open} open */
const rangeOf = ({ values }) => RANGES.find(({ id }) => id === values.get('range')) ?? DEFAULT_RANGE;

/** @param {Open} open */
const pathOf = (open) =>
  `mainstay/v1/graphs${query({ seconds: rangeOf(open).seconds, namespace: namespaceOf(open) })}`;

/**
 * Never fails, so that the controls stay and the user can choose something else.
 * @param {Open} open
 * @returns {Promise<Loaded | undefined>}
 */
async function load(open) {
  const path = pathOf(open);
  const loaded = await get(path, { signal: open.ended.signal }).then(
    (graphs) => ({ path, graphs }),
    (error) => {
      const keepsOld = open.data?.path === path && !(error instanceof Refusal && error.status < 500);
      return { ...(keepsOld && open.data), path, problem: `Cannot load the graphs: ${error.message}` };
    },
  );
  // A slow response must not replace that of a later choice.
  return path === pathOf(open) ? loaded : open.data;
}

export const graphs = {
  name: 'Graphs',
  every: 15_000,
  load,
  /**
   * @param {Open} open
   * @param {() => void} redraw
   */
  draw(open, redraw) {
    const refresh = async () => {
      open.data = await load(open);
      redraw();
    };
    /** @type {Choose} */
    const choose = (name, value) => {
      keepValue(open.values, name, value);
      refresh();
    };
    const colours = new Map();
    const charts = (open.charts ??= MEASURES.map((each) => new Chart(each, colours, open.ended.signal)));
    const { graphs: data, problem } = open.data ?? {};
    const isCutOff = data?.source === 'memory' && rangeOf(open).seconds > HOUR;
    const notices = [problem, data?.warning, isCutOff && 'Without Prometheus, only the last hour is available.'];
    return [
      title(
        'Graphs',
        namespaceFilter(open, refresh),
        rangeChoice(open, choose),
        h('button', { type: 'button', onclick: refresh }, 'Refresh'),
      ),
      notices
        .filter(Boolean)
        .map((text) => h('p', { class: 'notice busy', role: 'status', key: text }, mark('busy'), h('span', text))),
      data && [
        h(
          'div',
          { class: 'graphs', key: 'graphs' },
          MEASURES.map((measure, index) => panel(measure, charts[index], data)),
        ),
        commitTable(data.commits),
        h('p', { class: 'quiet', key: 'source' }, sourceNote(data)),
      ],
    ];
  },
};

/**
 * @param {Open} open
 * @param {Choose} choose
 */
function rangeChoice(open, choose) {
  const onchange = (/** @type {Change} */ { target }) => choose('range', target.value);
  const options = RANGES.map(({ id, label }) => h('option', { value: id, selected: id === rangeOf(open).id }, label));
  return h('label', { class: 'choice' }, 'Range', h('select', { onchange }, options));
}

/**
 * @param {Measure} measure
 * @param {Chart} chart
 * @param {Graphs} data
 */
function panel(measure, chart, data) {
  const series = data.graphs.find(({ id }) => id === measure.id)?.series ?? [];
  if (series.length) chart.update(data, series);
  const mount = (/** @type {HTMLElement} */ node) => node.append(chart.element);
  return h(
    'section',
    { class: 'graph', key: measure.id, 'aria-label': measure.title },
    h('h2', measure.title, ' ', h('span', { class: 'kind' }, measure.unit)),
    series.length ? h('div', { key: chart, mount }) : h('p', { class: 'empty' }, measure.empty),
  );
}

/** @param {Mark[]} commits */
const commitTable = (commits) =>
  table({
    caption: 'Commits in this range',
    hidden: true,
    columns: ['Commit', 'Type', ['Subject', 'long'], ['Applied', 'number']],
    empty: 'No commits were applied in this range.',
    rows: commits.toReversed().map((each) => ({
      key: `${each.source} ${each.commit} ${each.at}`,
      cells: [
        commitLink(each.commit, each.source),
        [symbol(each), ' ', kindOf(each)],
        each.subject,
        clock(each.at * 1000),
      ],
    })),
  });

/** @param {Graphs} data */
const sourceNote = ({ source }) =>
  source === 'prometheus'
    ? 'Data from Prometheus.'
    : [
        'This server keeps the last hour in memory. For a longer history and alerts, run ',
        h('code', 'mainstay monitoring enable'),
        '.',
      ];
