// One graph. uPlot draws the lines on a canvas; the legend and the commit marks are ordinary elements,
// so that they work with a keyboard and a screen reader.

import { draw, h } from '../draw.js';
import { hrefs } from '../parts.js';
import { clock, short } from '../text.js';
import uPlot from '../vendor/uplot.js';
import { colours, extent, tickLabel } from './data.js';

/** @import { Graphs, Mark, Measure, Series } from './data.js' */

/** The width of a mark's label. Marks that are closer together show only their symbols. */
const LABEL_PIXELS = 61;

/** Distances between time ticks. uPlot's own jump from 1 to 5 minutes, which can leave a single tick. */
const TICK_SECONDS = [
  ...[0.25, 0.5, 1, 2, 5, 10, 15, 30].map((minutes) => minutes * 60),
  ...[1, 2, 3, 6, 12, 24, 48, 96, 168, 360].map((hours) => hours * 3600),
];

/** @param {string} name */
const cssValue = (name) => getComputedStyle(document.documentElement).getPropertyValue(name);

/** @param {Mark} mark */
export const kindOf = (mark) => (mark.isRollback ? 'Revert' : 'Commit');

/**
 * A dot for a commit, and an arrowhead that points back for a revert.
 * @param {Mark} mark
 */
export const symbol = (mark) => h('span', { class: `symbol ${kindOf(mark).toLowerCase()}` });

/**
 * @param {HTMLElement} parent
 * @param {string} className
 */
const addDiv = (parent, className) =>
  parent.appendChild(Object.assign(document.createElement('div'), { className }));

export class Chart {
  element = document.createElement('div');
  #area = addDiv(this.element, 'plot');
  #marks = addDiv(this.#area, 'marks');
  #legend = addDiv(this.element, 'legend');
  #measure;
  #knownColours;
  /** @type {uPlot | undefined} */
  #plot;
  /** @type {Graphs | undefined} */
  #data;
  /** @type {Series[]} */
  #series = [];
  /** @type {string[]} */
  #colours = [];
  /** The name of the series that is shown alone, if any. */
  #only = '';

  /**
   * @param {Measure} measure
   * @param {Map<string, number>} knownColours Shared by all charts of the view.
   * @param {AbortSignal} signal Releases the chart.
   */
  constructor(measure, knownColours, signal) {
    this.#measure = measure;
    this.#knownColours = knownColours;
    const observer = new ResizeObserver(() => this.#plot?.setSize(this.#size()));
    observer.observe(this.#area);
    const scheme = matchMedia('(prefers-color-scheme: dark)');
    scheme.addEventListener('change', () => this.#plot?.redraw(), { signal });
    signal.addEventListener('abort', () => {
      observer.disconnect();
      this.#plot?.destroy();
    });
  }

  /**
   * @param {Graphs} data
   * @param {Series[]} series The part of `data` for this chart.
   */
  update(data, series) {
    if (data === this.#data) return;
    const [before, after] = [this.#series, series].map((all) => all.map(({ name }) => name).join());
    this.#data = data;
    this.#series = series;
    const times = Array.from({ length: data.points }, (_, index) => data.start + index * data.step);
    /** @type {uPlot.AlignedData} */
    const columns = [times, ...series.map(({ values }) => values)];
    if (this.#plot && before === after) {
      this.#plot.setData(columns);
      return;
    }
    if (!series.some(({ name }) => name === this.#only)) this.#only = '';
    this.#colours = colours(series, this.#knownColours);
    this.#plot?.destroy();
    this.#plot = new uPlot(this.#options(), columns, this.#area);
  }

  /** The area has no size until it is in the document. */
  #size() {
    return { width: this.#area.clientWidth || 300, height: this.#area.clientHeight || 200 };
  }

  /** @returns {uPlot.Options} */
  #options() {
    const { format, least, ticks, isStepped } = this.#measure;
    const axis = { stroke: () => cssValue('--quiet'), font: '11px system-ui', ticks: { show: false } };
    return {
      ...this.#size(),
      padding: [26, 22, 0, 0],
      legend: { show: false },
      cursor: { y: false, drag: { x: false }, sync: { key: 'graphs' }, points: { size: 7 } },
      scales: {
        x: { range: () => (this.#data ? extent(this.#data) : [0, 1]) },
        y: { range: (_plot, _min, max) => [0, Math.max(least, max ?? 0) * 1.08] },
      },
      axes: [
        {
          ...axis,
          size: 24,
          space: 60,
          incrs: TICK_SECONDS,
          grid: { show: false },
          values: (_plot, times, _axis, _space, distance) => times.map((at) => tickLabel(at, distance)),
        },
        {
          ...axis,
          ...(ticks && { incrs: ticks }),
          size: 54,
          space: 26,
          grid: { stroke: () => cssValue('--raised'), width: 1 },
          values: (_plot, values) => values.map(format),
        },
      ],
      series: [
        {},
        ...this.#colours.map((colour, index) => ({
          show: this.#isShown(index),
          width: 2,
          pxAlign: 0,
          stroke: () => cssValue(colour),
          fill: () => `${cssValue(colour)}12`,
          points: { show: false, size: 5, fill: () => cssValue(colour), filter: () => this.#isolated(index) },
          ...(isStepped && { paths: uPlot.paths.stepped?.({ align: 1 }) }),
        })),
      ],
      hooks: {
        draw: [(plot) => this.#drawMarks(plot), (plot) => this.#drawLegend(plot)],
        setCursor: [(plot) => this.#drawLegend(plot)],
      },
    };
  }

  /** @param {number} index */
  #isShown(index) {
    return !this.#only || this.#only === this.#series[index].name;
  }

  /**
   * The points of a series that have no neighbour, and so are on no line.
   * @param {number} index
   */
  #isolated(index) {
    const known = this.#series[index].values.map((value) => value !== null);
    return [...known.keys()].filter((at) => known[at] && !known[at - 1] && !known[at + 1]);
  }

  /** @param {uPlot} plot */
  #drawMarks(plot) {
    const commits = this.#data?.commits ?? [];
    const lefts = commits.map(({ at }) => plot.bbox.left / uPlot.pxRatio + plot.valToPos(at, 'x'));
    const links = commits.map((mark, index) => {
      const label = `${kindOf(mark)} ${short(mark.commit)}: ${mark.subject}`;
      const hasRoom = (lefts[index + 1] ?? plot.width + 16) - lefts[index] >= LABEL_PIXELS;
      const attributes = {
        key: `${mark.source} ${mark.commit} ${mark.at}`,
        class: `id ${kindOf(mark).toLowerCase()}`,
        href: hrefs.commit(mark.commit, mark.source),
        title: `${label} (${clock(mark.at * 1000)})`,
        'aria-label': label,
        // The table below the graphs has one tab stop for each commit, instead of six.
        tabindex: '-1',
      };
      return h('a', attributes, symbol(mark), hasRoom && short(mark.commit));
    });
    draw(this.#marks, links);
    // The content security policy forbids `style` attributes, but not this.
    this.#marks.querySelectorAll('a').forEach((link, index) => (link.style.left = `${lefts[index]}px`));
  }

  /**
   * Shows the values under the cursor, or else the latest ones.
   * @param {uPlot} plot
   */
  #drawLegend(plot) {
    const lasts = this.#series.map(({ values }) => values.findLastIndex((value) => value !== null));
    const point = plot.cursor.idx ?? Math.max(0, ...lasts);
    const entries = this.#series.map(({ name, values }) => {
      const value = values[point] ?? null;
      const onclick = () => {
        this.#only = this.#only === name ? '' : name;
        this.#series.forEach((_, index) => plot.setSeries(index + 1, { show: this.#isShown(index) }));
      };
      return h(
        'button',
        { type: 'button', key: name, title: name, 'aria-pressed': String(this.#only === name), onclick },
        h('span', name),
        h('strong', value === null ? '–' : this.#measure.format(value)),
      );
    });
    draw(this.#legend, h('time', clock(plot.data[0][point] * 1000)), entries);
    this.#legend.querySelectorAll('button').forEach((button, index) => {
      button.style.setProperty('--tone', `var(${this.#colours[index]})`);
    });
  }
}
