// Conflicts, hot keys and lock waits.

/** @import { Page, Row } from "../types.js" */

import { chart, rangePicker } from "../chart.js";
import { nodePicker } from "../cluster.js";
import { card, h } from "../dom.js";
import * as format from "../format.js";
import { viewPanel } from "../table.js";
import { conflictChart } from "./overview.js";

/**
 * @param {() => void} refresh
 * @returns {Page}
 */
export function contentionPage(refresh) {
  const picker = nodePicker(refresh);
  const charts = [
    conflictChart(),
    chart("Hot-key queue", "Waits for a contended row, per second", [["Waits", "hot_key_waits"]], format.number),
    chart("Time in the hot-key queue", "Per wait", [["Mean", "hot_key_wait_ms"]], format.milliseconds),
  ];
  const hotKeys = viewPanel("hot_keys", "No conflicts over rows on this node.", [
    ["Table", (row) => row.relation_name],
    ["Key", (row) => row.key, "code"],
    ["Conflicts", (row) => format.number(row.conflicts), "number"],
    ["Last", (row) => `${format.seconds(Math.round(Number(row.age_seconds)))} ago`, "number"],
  ]);
  const conflicts = viewPanel("conflicts", "No conflicts on this node.", [
    ["Time", (row) => format.timeOfDay(row.time)],
    ["Kind", (row) => row.kind],
    ["Table", (row) => row.relation_name],
    ["Key", (row) => row.key, "code"],
    ["Losing PID", (row) => row.pid, "number"],
  ]);
  const waits = viewPanel("lock_waits", "No session waits for a lock.", [
    ["PID", (row) => row.pid],
    ["Lock", lockName, "code"],
    ["Mode", (row) => row.mode],
    ["Blocked by", (row) => row.blocked_by || null],
    ["Waiting", (row) => format.seconds(row.wait_seconds), "number"],
  ]);
  return {
    element: h(
      "div",
      { class: "stack" },
      h("div", { class: "columns" }, ...charts.map((one) => one.element)),
      card("Lock waits", "On all nodes of the cluster that answer", waits.element),
      h(
        "div",
        { class: "columns wide" },
        card("Hot keys", "Among the selected node's last 1,000 conflicts at COMMIT", hotKeys.element),
        card("Latest conflicts", "On the selected node. A key is hidden unless you may read its table.", conflicts.element),
      ),
    ),
    controls: [picker.element, rangePicker(refresh)],
    hasCharts: true,
    show(snapshot) {
      picker.show(snapshot);
      charts.forEach((one) => one.show(snapshot.points));
    },
    async load() {
      for (const panel of [waits, hotKeys, conflicts]) await panel.load({ node: picker.node() });
    },
  };
}

/**
 * `pg_locks` splits an advisory key into two unsigned halves.
 * @param {Row} row
 */
function lockName(row) {
  const table = row.is_here === "t" ? `table ${row.relation}` : "a table in another database";
  if (row.locktype === "relation") return table;
  if (row.locktype === "tuple") return `a row of ${table}`;
  if (row.locktype !== "advisory") return row.locktype;
  const [high, low] = [BigInt(row.classid ?? 0), BigInt(row.objid ?? 0)];
  if (row.objsubid === "1") return `advisory ${BigInt.asIntN(64, (high << 32n) | low)}`;
  return `advisory (${BigInt.asIntN(32, high)}, ${BigInt.asIntN(32, low)})`;
}
