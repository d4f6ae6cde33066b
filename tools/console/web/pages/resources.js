// CPU, memory and disk of each node.

/** @import { Line } from "../chart.js" */
/** @import { Page, Report, ResourcePoint, Resources } from "../types.js" */

import { chart, rangePicker } from "../chart.js";
import { badge, card, h, render } from "../dom.js";
import * as format from "../format.js";
import { table } from "../table.js";

/** @param {number | null} value */
function percent(value) {
  return value === null ? format.MISSING : `${format.number(value)}%`;
}

/** @type {[title: string, note: string, key: keyof Resources, format: (value: number | null) => string][]} */
const CHARTS = [
  ["CPU", "Of one core, including query processors", "cpu_percent", percent],
  ["Memory", "Resident, including query processors", "memory_bytes", format.bytes],
  ["Disk", "Used space of the data directory's file system", "disk_percent", percent],
];

/**
 * @param {() => void} refresh
 * @returns {Page}
 */
export function resourcesPage(refresh) {
  const [chartRow, disks] = [h("div", { class: "columns" }), h("div")];
  /** @type {ReturnType<typeof chart>[]} */
  let charts = [];
  /** @type {Set<number>} The nodes that have lines. One that leaves keeps its line, so that the others keep their colours. */
  const nodes = new Set();
  return {
    element: h("div", { class: "stack" }, chartRow, card("Free space", "", disks)),
    controls: [rangePicker(refresh)],
    hasCharts: true,
    show({ reports, resources }) {
      const known = nodes.size;
      reports.forEach((report) => nodes.add(report.node));
      resources.forEach((point) => Object.keys(point.nodes).forEach((node) => nodes.add(Number(node))));
      if (nodes.size > known) {
        /** @type {Line[]} */
        const lines = [...nodes].sort((one, other) => one - other).map((node) => [`Node ${node}`, String(node)]);
        charts = CHARTS.map(([title, note, , formatValue]) => chart(title, note, lines, formatValue));
        chartRow.replaceChildren(...charts.map((one) => one.element));
      }
      charts.forEach((one, at) => one.show(resources.map((point) => byNode(point, CHARTS[at][2]))));
      render(disks, diskTable(reports));
    },
  };
}

/**
 * @param {ResourcePoint} point
 * @param {keyof Resources} key
 */
function byNode({ time, nodes }, key) {
  return { ...Object.fromEntries(Object.entries(nodes).map(([node, used]) => [node, used[key]])), time };
}

/** @param {Report[]} reports */
function diskTable(reports) {
  return table(
    "disks",
    [
      ["Node", (report) => String(report.node)],
      ["Health", ({ status: { disk } }) => (disk ? badge(disk.health, disk.health === "healthy" ? "good" : "warning") : null)],
      ["Free", ({ status }) => format.bytes(status.disk?.free_bytes), "number"],
      ["Size", ({ status }) => format.bytes(status.disk?.size_bytes), "number"],
      ["Storage", ({ status }) => format.bytes(status.storage.size_bytes), "number"],
    ],
    [...reports].sort((one, other) => one.node - other.node),
  );
}
