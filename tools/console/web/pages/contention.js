// Conflicts, hot keys and lock waits.

/** @import { Page, Row } from "../types.js" */

import { chart, rangePicker } from "../chart.js";
import { badge, card, h } from "../dom.js";
import * as format from "../format.js";
import { Scope } from "../scope.js";
import { statement, twoLines, viewPanel } from "../table.js";
import { conflictChart } from "./overview.js";

/**
 * @param {() => void} refresh
 * @returns {Page}
 */
export function contentionPage(refresh) {
  const scope = new Scope(refresh, "conflict");
  const charts = [
    conflictChart(),
    chart("Hot-key queue", "Waits for a contended row, per second", [["Waits", "hot_key_waits"]], format.number),
    chart("Time in the hot-key queue", "Per wait", [["Mean", "hot_key_wait_ms"]], format.milliseconds),
  ];
  const hotKeys = viewPanel("hot_keys", "No conflicts over rows.", [
    ["Database", (row) => row.database_name],
    ["Table", (row) => row.relation_name],
    ["Key", (row) => row.key, "code"],
    ["Conflicts", (row) => format.number(row.conflicts), "number"],
    ["Retried by the server", (row) => format.number(row.retried), "number"],
    ["Last", (row) => `${format.seconds(Math.round(Number(row.age_seconds)))} ago`, "number"],
  ]);
  const conflicts = viewPanel("conflicts", "No conflicts.", [
    ["Time", (row) => twoLines(format.timeOfDay(row.time), row.database_name)],
    ["Cause", (row) => twoLines(row.cause, row.retried === "t" ? badge("retried", "neutral") : badge("40001", "warning"))],
    ["Table and key", (row) => twoLines(row.relation_name && h("span", { class: "identifier" }, row.relation_name), row.key ?? row.detail), "code"],
    ["Loser", (row) => side(row, ""), "code"],
    ["Winner", (row) => side(row, "other_"), "code"],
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
      scope.notes,
      card("Lock waits", "On the selected nodes that answer", waits.element),
      card("Hot keys", "Among the last 1,000 conflicts of each selected node", hotKeys.element),
      card("Latest conflicts", "By the loser's node. Keys and statements are hidden unless you may read them.", conflicts.element),
    ),
    controls: [...scope.controls, rangePicker(refresh)],
    hasCharts: true,
    show(snapshot) {
      scope.show(snapshot);
      charts.forEach((one) => one.show(snapshot.points));
    },
    load: () => scope.load(waits, [hotKeys, conflicts]),
  };
}

/**
 * The statement and the session on one side of a conflict, if they are known.
 * @param {Row} row
 * @param {"" | "other_"} prefix of that side's columns
 */
function side(row, prefix) {
  const [pid, query, ...names] = ["pid", "query", "role_name", "application_name", "region"].map((name) => row[prefix + name]);
  return pid && twoLines(statement(query), [...names.filter(Boolean), `PID\u00a0${pid}`].join(" · "));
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
