// Sessions, with cancel and terminate; statement statistics; and the plans of slow statements.

/** @import { Column } from "../table.js" */
/** @import { Page, Row } from "../types.js" */

import * as api from "../api.js";
import { actionButton, badge, card, field, h, messageBox, onAction, render, setOptions } from "../dom.js";
import * as format from "../format.js";
import { Scope } from "../scope.js";
import { statement, twoLines, viewPanel } from "../table.js";

/** A process id names its node. */
const PIDS_PER_NODE = 1_000_000;

/** @type {[value: string, label: string][]} */
const ORDERS = [
  ["total_time", "Execution time"],
  ["max_time", "Maximum time"],
  ["calls", "Calls"],
  ["errors", "Errors"],
  ["rows_read", "Rows read"],
  ["conflicts", "Conflicts"],
  ["retries", "Retries"],
  ["lock_time", "Lock waits"],
  ["commit_time", "Commit waits"],
  ["snapshot_time", "Snapshot waits"],
  ["region_time", "Cross-region waits"],
];

/** @type {Column<Row>[]} */
const STATEMENT_COLUMNS = [
  ["Statement", (row) => twoLines(statement(row.query), `${row.role_name ?? format.MISSING} · ${row.database_name ?? format.MISSING} · ${format.plural(Number(row.nodes), "node")}`), "code"],
  ["Calls\nErrors", pair(format.number, "calls", "errors"), "number"],
  ["Execution", (row) => format.milliseconds(row.total_time), "number"],
  ["Mean\nMax", pair(format.milliseconds, "mean_time", "max_time"), "number"],
  ["Rows\nRows read", pair(format.number, "rows", "rows_read"), "number"],
  ["Conflicts\nRetries", pair(format.number, "conflicts", "retries"), "number"],
  ["Lock wait", (row) => format.milliseconds(row.lock_time), "number"],
  ["Commit wait\nSnapshot wait", pair(format.milliseconds, "commit_time", "snapshot_time"), "number"],
  ["Cross-region", (row) => twoLines(format.milliseconds(row.region_time), format.plural(Number(row.region_waits), "wait")), "number"],
];

/**
 * @param {() => void} refresh
 * @returns {Page}
 */
export function activityPage(refresh) {
  const scope = new Scope(refresh, "statement");
  const order = h("select");
  setOptions(order, ORDERS);
  scope.watch(order);
  const outcome = h("div", { role: "status" });
  const sessions = viewPanel("sessions", "No other sessions.", [
    ["PID", (row) => h("span", { title: `node ${Math.floor(Number(row.pid) / PIDS_PER_NODE)}` }, row.pid)],
    ["Role", (row) => twoLines(row.usename, row.datname)],
    ["Client", (row) => twoLines(row.application_name, row.client)],
    ["State", (row) => row.state && twoLines(stateBadge(row.state), `for ${format.seconds(row.state_seconds)}`)],
    ["Transaction", (row) => format.seconds(row.transaction_seconds), "number"],
    ["Current or last statement", (row) => statement(row.query), "code"],
    ["Actions", signalButtons, "actions"],
  ]);
  const statements = viewPanel("statements", "No statements yet.", STATEMENT_COLUMNS);
  const slow = viewPanel("slow_statements", "No plans. Set auto_explain.log_min_duration to record them.", [
    ["Time", (row) => format.timeOfDay(row.time)],
    ["Duration", (row) => format.milliseconds(row.slow_exec_time), "number"],
    ["Node", (row) => twoLines(row.node_id, row.region)],
    ["Role", (row) => twoLines(row.role_name, row.database_name)],
    ["Statement and plan", (row) => h("div", {}, statement(row.query), h("pre", {}, row.slow_plan)), "code"],
  ]);

  onAction(sessions.element, async (/** @type {{ signal: "cancel" | "terminate", pid: number }} */ { signal, pid }) => {
    if (signal === "terminate" && !confirm(`Terminate session ${pid}? Its open transaction is rolled back.`)) return;
    try {
      const isFound = await api.signalSession(signal, pid, scope.selection().target);
      const message = isFound ? `Sent ${signal} to session ${pid}.` : `Session ${pid} has ended, or its node does not answer.`;
      render(outcome, messageBox({ message }, isFound ? "neutral" : "warning"));
    } catch (error) {
      render(outcome, messageBox(api.describe(error)));
    }
    refresh();
  });

  return {
    element: h(
      "div",
      { class: "stack" },
      scope.notes,
      card("Sessions", "On the selected nodes that answer", outcome, sessions.element),
      card("Statements", "The top 100, summed over the selected nodes since they started or were reset. Execution includes failed calls, but not an implicit commit.", field("Sort by", order), statements.element),
      card("Slow statements", "The latest 20, each with the last plan that its node logged. Only a superuser sees all plans.", slow.element),
    ),
    controls: scope.controls,
    show: (snapshot) => scope.show(snapshot),
    load: () => scope.load(sessions, [{ load: (target, filter) => statements.load(target, { ...filter, order: order.value }) }, slow]),
  };
}

/**
 * A cell with two columns of a row, one above the other.
 * @param {(value: format.Value) => string} show
 * @param {string} first
 * @param {string} second
 */
function pair(show, first, second) {
  return (/** @type {Row} */ row) => twoLines(show(row[first]), show(row[second]));
}

/** @param {string} state */
function stateBadge(state) {
  return badge(state, state === "active" ? "good" : state === "idle" ? "neutral" : "warning");
}

/**
 * A role that may not see a session's state may not signal it either, unless it has `pg_signal_backend`. The server decides.
 * @param {Row} row
 */
function signalButtons(row) {
  const pid = Number(row.pid);
  const hasNothingToCancel = row.state?.startsWith("idle") ?? false;
  return h(
    "span",
    { class: "toolbar" },
    actionButton("Cancel", { signal: "cancel", pid }, { "aria-label": `Cancel ${pid}`, disabled: hasNothingToCancel }),
    actionButton("Terminate", { signal: "terminate", pid }, { "aria-label": `Terminate ${pid}` }),
  );
}
