// Statements and sessions, with cancel and terminate.

/** @import { Page, Row } from "../types.js" */

import * as api from "../api.js";
import { nodePicker } from "../cluster.js";
import { actionButton, badge, card, h, messageBox, onAction, render } from "../dom.js";
import * as format from "../format.js";
import { viewPanel } from "../table.js";

/** A process id names its node. */
const PIDS_PER_NODE = 1_000_000;

/**
 * @param {() => void} refresh
 * @returns {Page}
 */
export function activityPage(refresh) {
  const picker = nodePicker(refresh);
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
  const statements = viewPanel("statements", "No statements yet.", [
    ["Statement", (row) => statement(row.query), "code"],
    ["Role", (row) => twoLines(row.role, row.datname)],
    ["Calls", (row) => format.number(row.calls), "number"],
    ["Total", (row) => format.milliseconds(row.total_exec_time), "number"],
    ["Mean", (row) => format.milliseconds(row.mean_exec_time), "number"],
    ["Max", (row) => format.milliseconds(row.max_exec_time), "number"],
    ["Rows", (row) => format.number(row.rows), "number"],
  ]);

  onAction(sessions.element, async (/** @type {{ signal: "cancel" | "terminate", pid: number }} */ { signal, pid }) => {
    if (signal === "terminate" && !confirm(`Terminate session ${pid}? Its open transaction is rolled back.`)) return;
    try {
      const isFound = await api.signalSession(signal, pid, { node: picker.node() });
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
      card("Sessions", "On all nodes of the cluster that answer", outcome, sessions.element),
      card("Statements", "The 100 with the most total time on the selected node, since it started or was reset", statements.element),
    ),
    controls: [picker.element],
    show: picker.show,
    async load() {
      await sessions.load({ node: picker.node() });
      await statements.load({ node: picker.node() });
    },
  };
}

/**
 * @param {Node | string | null} first
 * @param {string | null} second
 */
function twoLines(first, second) {
  return h("div", {}, h("div", {}, first || format.MISSING), h("div", { class: "muted" }, second));
}

/** @param {string | null} text */
function statement(text) {
  return text ? h("div", { class: "clamp", title: text }, text) : null;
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
