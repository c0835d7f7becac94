// The response of `/mainstay/v1/graphs`, and how its numbers are presented.

import { bytes } from '../text.js';

/**
 * @typedef {{ name: string, values: (number | null)[] }} Series
 * @typedef {{ source: string, commit: string, subject: string, at: number, isRollback: boolean }} Mark
 */

/**
 * @typedef {object} Graphs `report::graphs::Graphs`. Times are seconds since the Unix epoch.
 * @property {'memory' | 'prometheus'} source
 * @property {string} [warning]
 * @property {number} start
 * @property {number} step
 * @property {number} points
 * @property {{ id: string, series: Series[] }[]} graphs
 * @property {Mark[]} commits
 */

/**
 * @typedef {object} Measure
 * @property {string} id
 * @property {string} title
 * @property {string} unit
 * @property {(value: number) => string} format
 * @property {number} least The axis reaches at least this value, so that noise looks small.
 * @property {number[]} [ticks] The allowed distances between the ticks of the axis.
 * @property {boolean} [isStepped]
 * @property {string} empty The text that replaces a graph without data.
 */

/** The number of `--series-N` colours, which is also the most series in a graph. */
const COLOURS = 8;

/** The shortest time axis. */
const SECONDS_MIN = 60;

const POWERS_OF_TWO = Array.from({ length: 50 }, (_, power) => 2 ** power);

const digits = new Intl.NumberFormat('en', { maximumSignificantDigits: 3, notation: 'compact' }).format;

/** @type {Measure[]} */
export const MEASURES = [
  {
    id: 'requests',
    title: 'Requests',
    unit: 'per second',
    format: digits,
    least: 1,
    empty: 'No requests in this range. Traffic through an Ingress or an HTTPRoute appears here.',
  },
  {
    id: 'errors',
    title: 'Error rate',
    unit: '5xx responses',
    format: (share) => `${digits(share * 100)}%`,
    least: 0.04,
    empty: 'No requests in this range, so no errors.',
  },
  {
    id: 'latency',
    title: 'Latency',
    unit: 'mean',
    format: (seconds) => (seconds < 1 ? `${digits(seconds * 1000)} ms` : `${digits(seconds)} s`),
    least: 0.01,
    empty: 'No requests in this range to measure.',
  },
  {
    id: 'cpu',
    title: 'CPU usage',
    unit: 'cores',
    format: (cores) => (cores > 0 && cores < 1 ? `${digits(cores * 1000)}m` : digits(cores)),
    least: 0.004,
    empty: 'No measurements yet. A running pod appears within a minute.',
  },
  {
    id: 'memory',
    title: 'Memory usage',
    unit: 'working set',
    format: bytes,
    least: 2 ** 20,
    ticks: POWERS_OF_TWO,
    empty: 'No measurements yet. A running pod appears within a minute.',
  },
  {
    id: 'unready',
    title: 'Pods not ready',
    unit: 'by workload',
    format: digits,
    least: 2,
    ticks: POWERS_OF_TWO,
    isStepped: true,
    empty: 'No pods recorded in this range. Push a workload to see it here.',
  },
];

/**
 * The ends of the time axis. It starts at the first value or commit, so that the few minutes of a new
 * cluster fill the width, and it includes commits that are newer than the last point.
 * @param {Graphs} data
 * @returns {[number, number]}
 */
export function extent({ start, step, points, graphs, commits }) {
  const firsts = graphs
    .flatMap(({ series }) => series.map(({ values }) => values.findIndex((value) => value !== null)))
    .filter((index) => index >= 0)
    .map((index) => start + index * step);
  const marks = commits.map(({ at }) => at);
  const end = Math.max(start + (points - 1) * step, ...marks);
  return [Math.min(end - SECONDS_MIN, ...firsts, ...marks), end];
}

/**
 * The CSS variable with each series' colour. A name keeps its colour across graphs and refreshes,
 * unless another series of the same graph has it.
 * @param {Series[]} series
 * @param {Map<string, number>} known The colours so far; new names are added.
 */
export function colours(series, known) {
  const taken = new Set();
  return series.map(({ name }) => {
    let colour = known.get(name) ?? known.size % COLOURS;
    while (taken.has(colour) && taken.size < COLOURS) colour = (colour + 1) % COLOURS;
    taken.add(colour);
    if (!known.has(name)) known.set(name, colour);
    return `--series-${colour}`;
  });
}

/**
 * The label of a tick on the time axis.
 * @param {number} at
 * @param {number} distance The seconds between two ticks.
 */
export function tickLabel(at, distance) {
  const date = new Date(at * 1000);
  const time = date.toTimeString().slice(0, distance < 60 ? 8 : 5);
  return distance >= 86_400 || time === '00:00' ? date.toDateString().slice(4, 10) : time;
}
