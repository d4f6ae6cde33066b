// Line charts of the history, drawn by uPlot.

import { card, field, h, setOptions } from "./dom.js";
import { timeOfDay } from "./format.js";
import uPlot from "./vendor/uplot/uPlot.esm.js";

const HEIGHT = 190;
const TICK_SECONDS = [10, 20, 30, 60, 120, 300, 600, 1200, 1800, 3600];
/** The server sends a point for every two seconds, but no more than this many. */
const MAXIMUM_POINTS = 150;

/** The number of `--series-` colours in style.css. More lines repeat them. */
const COLOURS = 8;

let rangeSeconds = 300;
/** @type {HTMLSelectElement[]} One for each page that has charts. */
const rangeSelects = [];

/** The length of the history that all charts show. */
export function range() {
  return rangeSeconds;
}

/** @param {() => void} onChange */
export function rangePicker(onChange) {
  const select = h("select");
  /** @type {[string, string][]} */
  const ranges = [["60", "1 minute"], ["300", "5 minutes"], ["900", "15 minutes"], ["3600", "1 hour"]];
  setOptions(select, ranges, String(rangeSeconds));
  rangeSelects.push(select);
  select.addEventListener("change", () => {
    rangeSeconds = Number(select.value);
    for (const other of rangeSelects) other.value = select.value;
    onChange();
  });
  return field("Range", select);
}

/**
 * Colours are read at each drawing, so they follow the theme.
 * @param {string} name
 */
function colour(name) {
  return () => getComputedStyle(document.documentElement).getPropertyValue(name);
}

/** Gives the charts on the page the colours of the current theme. */
export function redrawCharts() {
  document.querySelectorAll(".chart").forEach((container) => container.dispatchEvent(new Event("redraw")));
}

/** @typedef {[label: string, key: string]} Line */

/** @param {number} line */
function seriesColour(line) {
  return `--series-${(line % COLOURS) + 1}`;
}

/**
 * @param {Line[]} lines
 * @param {(value: number | null) => string} format
 * @returns {uPlot.Options}
 */
function options(lines, format) {
  const axis = { stroke: colour("--muted"), font: "11px system-ui, sans-serif", ticks: { show: false } };
  /** @type {uPlot.Series.Value} */
  const legendValue = (plot, value, series, index) => format(index === null ? (plot.data[series].at(-1) ?? null) : value);
  return {
    width: 0,
    height: HEIGHT,
    padding: [10, 24, 0, 0],
    cursor: { drag: { x: false, y: false }, y: false },
    scales: {
      x: { range: (_plot, _first, last) => [last - rangeSeconds, last] },
      y: { range: (_plot, _low, high) => [0, high > 0 ? high * 1.1 : 1] },
    },
    axes: [
      { ...axis, size: 28, space: 70, incrs: TICK_SECONDS, grid: { show: false }, values: (_plot, times) => times.map(timeOfDay) },
      { ...axis, size: 58, grid: { stroke: colour("--line"), width: 1 }, values: (_plot, ticks) => ticks.map(format) },
    ],
    series: [
      { label: "Time", value: (plot, time, _series, index) => timeOfDay(index === null ? plot.data[0].at(-1) : time) },
      ...lines.map(([label], at) => ({
        label,
        stroke: colour(seriesColour(at)),
        width: 1.75,
        value: legendValue,
        points: { show: true, size: 4, width: 0, fill: colour(seriesColour(at)), filter: isolatedPoints },
      })),
    ],
  };
}

/**
 * A value without neighbours has no line, so it gets a dot.
 * @param {uPlot} plot
 * @param {number} series
 */
function isolatedPoints(plot, series) {
  const values = Array.from(plot.data[series], (value) => typeof value === "number");
  return values.flatMap((isSet, at) => (isSet && !values[at - 1] && !values[at + 1] ? [at] : []));
}

/**
 * Breaks the lines where no node has samples.
 * @param {{ time: number }[]} points
 * @param {Line[]} lines
 * @returns {uPlot.AlignedData}
 */
function columns(points, lines) {
  const step = Math.max(2, rangeSeconds / MAXIMUM_POINTS);
  /** @type {Record<string, number | null>[]} */
  const withGaps = points.flatMap((point, at) =>
    at > 0 && point.time - points[at - 1].time > 2 * step ? [{ time: point.time - step }, point] : [point],
  );
  return [withGaps.map((point) => Number(point.time)), ...lines.map(([, key]) => withGaps.map((point) => point[key] ?? null))];
}

/**
 * @param {string} title
 * @param {string} note
 * @param {Line[]} lines
 * @param {(value: number | null) => string} format
 */
export function chart(title, note, lines, format) {
  const container = h("div", { class: "chart" });
  const plot = new uPlot(options(lines, format), columns([], lines), container);
  plot.ctx.canvas.setAttribute("role", "img");
  plot.ctx.canvas.setAttribute("aria-label", `${title} over time. The legend gives the latest values.`);
  new ResizeObserver(() => {
    if (container.clientWidth > 0) plot.setSize({ width: container.clientWidth, height: HEIGHT });
  }).observe(container);
  container.addEventListener("redraw", () => plot.redraw(false));
  return {
    element: card(title, note, container),
    /** @param {{ time: number }[]} points */
    show(points) {
      plot.setData(columns(points, lines));
      // The swatches of the legend are elements, which uPlot colours only once.
      container.querySelectorAll(".u-marker").forEach((marker, at) => {
        if (marker instanceof HTMLElement && at > 0) marker.style.borderColor = `var(${seriesColour(at - 1)})`;
      });
    },
  };
}
