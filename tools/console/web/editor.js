// The SQL editor and its results.

/** @import { Column } from "./table.js" */
/** @import { Outcome, Table } from "./types.js" */

import * as api from "./api.js";
import { badge, button, card, h, messageBox, placeholder, render } from "./dom.js";
import { milliseconds, plural } from "./format.js";
import { planTable } from "./plan.js";
import { table } from "./table.js";

/** Command tags that cannot have changed the schema. */
const DATA_COMMANDS = /^(SELECT|INSERT|UPDATE|DELETE|MERGE|EXPLAIN|SHOW|SET|BEGIN|FETCH|COPY)\b/;

/**
 * @param {() => api.Target} target
 * @param {() => unknown} onSchemaChange
 */
export function sqlEditor(target, onSchemaChange) {
  const text = h("textarea", { "aria-label": "SQL", rows: "7", spellcheck: "false", autocapitalize: "none", placeholder: "SELECT version();" });
  const [state, output] = [h("span", { class: "toolbar muted", role: "status" }), h("div", { class: "output" })];
  const starters = [
    button("Run", () => submit("run"), { class: "primary" }),
    button("Explain", () => submit("explain")),
    button("Explain analyze", () => submit("analyze"), { title: "Runs the statement, including its writes" }),
  ];
  const cancel = button("Cancel", () => api.cancel().catch(showFailure), { disabled: true });
  /** @type {api.Target | null} Where a transaction is open. Statements go there until it ends. */
  let pinned = null;

  /** @param {unknown} error */
  function showFailure(error) {
    render(output, messageBox(api.describe(error)));
  }

  /** @param {boolean} isRunning */
  function setRunning(isRunning) {
    starters.forEach((starter) => starter.setAttribute("aria-disabled", String(isRunning)));
    cancel.disabled = !isRunning;
  }

  /** @param {"run" | "explain" | "analyze"} mode */
  async function submit(mode) {
    const start = text.selectionEnd > text.selectionStart ? text.selectionStart : 0;
    const sql = text.value.slice(start, text.selectionEnd > text.selectionStart ? text.selectionEnd : undefined);
    if (!sql.trim() || !cancel.disabled) return;
    const where = pinned ?? target();
    setRunning(true);
    render(state, "Running…");
    render(output);
    try {
      const outcome = await api.execute(sql, mode, where);
      pinned = outcome.transaction === "idle" ? null : where;
      render(state, transactionBadge(outcome, where), milliseconds(outcome.elapsed_ms));
      render(output, ...outcomeElements(outcome, mode !== "run"));
      if (outcome.error?.position) moveCursor(text, start, outcome.error.position);
      if (outcome.omitted_results > 0 || outcome.results.some((result) => !DATA_COMMANDS.test(result.tag))) onSchemaChange();
    } catch (error) {
      pinned = null;
      render(state);
      showFailure(error);
    }
    setRunning(false);
  }

  text.addEventListener("keydown", (event) => {
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) {
      event.preventDefault();
      submit("run");
    }
  });
  const toolbar = h("div", { class: "toolbar" }, ...starters, cancel, state);
  return {
    element: card("SQL", "Ctrl+Enter runs the selection, or all the text", text, toolbar, output),
    /** Adds a statement and selects it, so that it is what Run runs. @param {string} sql */
    append(sql) {
      text.value += (text.value && !text.value.endsWith("\n") ? "\n" : "") + sql;
      text.focus();
      text.setSelectionRange(text.value.length - sql.length, text.value.length);
    },
  };
}

/**
 * Puts the cursor at an error, unless that would drop a selection and so widen what the next run runs.
 * @param {HTMLTextAreaElement} text
 * @param {number} start of the submitted text
 * @param {number} position in characters from 1, as the server counts
 */
function moveCursor(text, start, position) {
  if (text.selectionEnd > text.selectionStart) return;
  const at = start + [...text.value.slice(start)].slice(0, position - 1).join("").length;
  text.focus();
  text.setSelectionRange(at, at);
}

/**
 * @param {Outcome} outcome
 * @param {api.Target} where
 */
function transactionBadge({ transaction }, { node, database }) {
  if (transaction === "idle") return null;
  const place = `in ${database} on node ${node}`;
  return transaction === "open" ? badge(`transaction open ${place}`, "warning") : badge(`transaction failed ${place}`, "bad");
}

/**
 * @param {Outcome} outcome
 * @param {boolean} isPlan
 */
function outcomeElements(outcome, isPlan) {
  const results = outcome.results.map((result) => (isPlan ? planResult(result) : queryResult(result)));
  if (outcome.omitted_results > 0) results.splice(-1, 0, placeholder(`${plural(outcome.omitted_results, "result")} not shown.`));
  return [
    ...outcome.notices.map((notice) => messageBox(notice, notice.severity === "WARNING" ? "warning" : "neutral")),
    outcome.omitted_notices > 0 && placeholder(`${plural(outcome.omitted_notices, "more notice")} not shown.`),
    ...results,
    outcome.error && messageBox(outcome.error),
  ];
}

/** @param {Table} result */
function planResult(result) {
  const json = result.rows[0]?.[0];
  return json ? planTable(json) : placeholder("The plan is too large to show.");
}

/** @param {Table} result */
function queryResult({ columns, rows, omitted_rows: omitted, tag }) {
  /** @type {Column<(string | null)[]>[]} */
  const fields = columns.map(({ name, is_numeric: isNumeric }, at) => [
    name,
    (row) => row[at] ?? h("span", { class: "null" }, "NULL"),
    isNumeric ? "number" : undefined,
  ]);
  const limit = omitted > 0 ? ` · showing ${plural(rows.length, "row")}; ${plural(omitted, "more row")} did not fit` : "";
  return h("div", { class: "result" }, columns.length > 0 && table("result", fields, rows), h("p", { class: "muted" }, tag + limit));
}
