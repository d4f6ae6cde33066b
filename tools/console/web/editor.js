// The SQL editor. It starts a run only when it has the report of the previous one: see tools/console/src/editor.rs.

/** @import { Child } from "./dom.js" */
/** @import { RunId, RunMode, RunReport, ServerMessage, Transaction } from "./types.js" */

import * as api from "./api.js";
import { button, card, h, messageBox, render } from "./dom.js";
import { milliseconds } from "./format.js";
import { earlierRun, notRun, runElements, transactionBadge, unknownOutcome } from "./results.js";

/** @typedef {{ token?: string, pending?: RunId, transaction?: Transaction | null }} Memory What outlasts a reload and a sign-in. */

/** Command tags that cannot have changed the schema. */
const DATA_COMMANDS = /^(SELECT|INSERT|UPDATE|DELETE|MERGE|EXPLAIN|SHOW|SET|BEGIN|FETCH|COPY)\b/;
const RETRY_MS = 1000;
const NO_RUN = { number: 0, key: 0 };

/**
 * @param {() => api.Target} target
 * @param {() => unknown} onSchemaChange
 */
export function sqlEditor(target, onSchemaChange) {
  const text = h("textarea", { "aria-label": "SQL", rows: "7", spellcheck: "false", autocapitalize: "none", placeholder: "SELECT version();" });
  const [state, output] = [h("span", { class: "toolbar muted", role: "status" }), h("div", { class: "output" })];
  const starters = [
    starter("Run", () => submit("run"), { class: "primary" }),
    starter("Explain", () => submit("explain")),
    starter("Explain analyze", () => submit("analyze"), { title: "Runs the statement, and rolls it back" }),
  ];
  const cancel = button("Cancel", () => api.cancel().catch((error) => render(output, messageBox(api.describe(error)))));
  const rollBack = starter("Roll back", () => transaction && start("ROLLBACK", "run", transaction), { hidden: true });
  const token = api.session()?.token;
  let lastNumber = 0;
  /** @type {Transaction | null} */
  let transaction = null;
  let isBusy = false;

  /**
   * @param {boolean} busy
   * @param {string} note
   */
  function setState(busy, note) {
    isBusy = busy;
    [...starters, rollBack].forEach((one) => one.setAttribute("aria-disabled", String(busy)));
    cancel.disabled = !busy;
    rollBack.hidden = !transaction;
    render(state, transaction && transactionBadge(transaction), note);
  }

  /** @param {Memory} memory */
  function remember(memory) {
    sessionStorage.setItem(api.EDITOR_KEY, JSON.stringify({ token, transaction, ...memory }));
  }

  /**
   * @param {RunReport} report
   * @param {Child[]} elements
   */
  function finish(report, elements) {
    lastNumber = report.run.number;
    transaction = report.transaction;
    remember({});
    render(output, ...elements);
    setState(false, report.elapsed_ms > 0 ? milliseconds(report.elapsed_ms) : "");
    if (report.omitted_results > 0 || report.results.some((result) => !DATA_COMMANDS.test(result.tag))) onSchemaChange();
  }

  /**
   * Asks for the last report until the node answers. After that, `run` can no longer start.
   * @param {RunId} run
   */
  async function settle(run) {
    for (;;) {
      try {
        return await api.settle(run);
      } catch (error) {
        const hint = run === NO_RUN ? null : "The outcome of the last run is not known yet. This page keeps asking, and does not repeat the run.";
        render(output, messageBox({ ...api.describe(error), hint }));
        setState(true, "Waiting for the node…");
        await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
      }
    }
  }

  /**
   * Resolves to the run's report, if that has arrived at the first attempt.
   * @param {string} sql
   * @param {RunMode} mode
   * @param {api.Target} where
   */
  async function start(sql, mode, where) {
    if (isBusy) return null;
    const run = { number: lastNumber + 1, key: crypto.getRandomValues(new Uint32Array(1))[0] };
    remember({ pending: run });
    setState(true, "Running…");
    render(output);
    try {
      const report = await api.execute(run, sql, mode, where);
      finish(report, reportElements(report, run));
      return report;
    } catch (error) {
      const refusal = error instanceof api.NoAnswer ? undefined : api.describe(error);
      if (refusal) remember({});
      const report = await settle(run);
      finish(report, reportElements(report, run, refusal));
      return null;
    }
  }

  /** @param {RunMode} mode */
  async function submit(mode) {
    const from = text.selectionEnd > text.selectionStart ? text.selectionStart : 0;
    const sql = text.value.slice(from, text.selectionEnd > text.selectionStart ? text.selectionEnd : undefined);
    if (!sql.trim()) return;
    const position = (await start(sql, mode, target()))?.error?.position;
    if (position) moveCursor(text, from, position);
  }

  /** Takes up the SQL session as an earlier page has left it. */
  async function resume() {
    /** @type {Memory} */
    const memory = JSON.parse(sessionStorage.getItem(api.EDITOR_KEY) ?? "{}");
    const isSameSignIn = memory.token === token;
    const pending = isSameSignIn ? memory.pending : undefined;
    setState(true, "");
    const report = await settle(pending ?? NO_RUN);
    finish(report, pending ? reportElements(report, pending) : [!isSameSignIn && endedSignIn(memory), ...earlierRun(report)]);
  }

  text.addEventListener("keydown", (event) => {
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) {
      event.preventDefault();
      if (!event.repeat) submit("run");
    }
  });
  resume();
  const toolbar = h("div", { class: "toolbar" }, ...starters, cancel, rollBack, state);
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
 * A button that acts once for a double click, and once for a key that is held down.
 * @param {string} label
 * @param {() => unknown} act
 * @param {Record<string, string | boolean>} [attributes]
 */
function starter(label, act, attributes) {
  const element = button(label, (event) => event.detail <= 1 && act(), attributes);
  element.addEventListener("keydown", (event) => event.repeat && event.key === "Enter" && event.preventDefault());
  return element;
}

/**
 * What to show for `run`, given the last report, which may be that of another tab.
 * @param {RunReport} report
 * @param {RunId} run
 * @param {ServerMessage} [refusal] of the request, if the node has refused it
 */
function reportElements(report, run, refusal) {
  if (report.run.number === run.number && report.run.key === run.key) {
    return report.has_run ? runElements(report) : notRun(report.error ?? refusal ?? { message: "the request did not reach the node" });
  }
  const reason = "another tab has used this SQL session";
  const mayHaveRun = !refusal && report.run.number > run.number;
  return [...(mayHaveRun ? [unknownOutcome(`${reason} since`)] : notRun({ message: reason })), ...earlierRun(report)];
}

/** @param {Memory} memory of the previous sign-in, which ends with a restart of the node too */
function endedSignIn({ pending, transaction }) {
  if (pending) return unknownOutcome("the previous sign-in ended during a run");
  if (!transaction || transaction.status === "lost") return null;
  // The node has forgotten the sign-in, and this tab knows only its own runs.
  const fate = "was rolled back, unless you had committed it in a duplicate of this tab";
  return messageBox({ message: `The previous sign-in has ended, and its transaction in ${transaction.database} ${fate}.` });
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
