// Shows the report of a run of the SQL editor: its results, and what has become of their writes.

/** @import { Column } from "./table.js" */
/** @import { Fate, RunMode, RunReport, ServerMessage, Table, Tone, Transaction } from "./types.js" */

import { badge, h, messageBox, placeholder } from "./dom.js";
import { plural } from "./format.js";
import { planTable } from "./plan.js";
import { statement, table } from "./table.js";

/** @type {Record<Fate, [label: string, tone: Tone]>} */
const FATES = {
  committed: ["committed", "good"],
  rolled_back: ["rolled back", "bad"],
  open: ["in the open transaction", "warning"],
  failed: ["in the failed transaction", "bad"],
  partial: ["may be partly committed", "warning"],
  unknown: ["outcome unknown", "warning"],
};
const HOW_TO_CHECK = "Before you run it again, select the rows that it would have changed.";

/** @param {Transaction} transaction */
export function transactionBadge({ status, database, node }) {
  return badge(`transaction ${status} in ${database} on node ${node}`, status === "open" ? "warning" : "bad");
}

/** @param {ServerMessage} reason */
export function notRun(reason) {
  return [messageBox(reason), h("p", {}, badge("nothing was run", "neutral"))];
}

/** @param {string} reason */
export function unknownOutcome(reason) {
  return messageBox({ message: `Your last run may or may not have committed: ${reason}.`, hint: HOW_TO_CHECK }, "warning");
}

/**
 * A run that this page did not start.
 * @param {RunReport} report
 */
export function earlierRun(report) {
  return report.has_run ? [h("div", { class: "muted" }, "The last run of this SQL session:", statement(report.excerpt)), ...runElements(report)] : [];
}

/** @param {RunReport} report */
export function runElements(report) {
  const results = report.results.map((result) => (report.mode === "run" ? queryResult(result) : planResult(result, report.mode)));
  if (report.omitted_results > 0) {
    const fates = Object.entries(report.omitted_fates).map(([fate, count]) => ` · ${count} ${FATES[/** @type {Fate} */ (fate)][0]}`);
    results.splice(-1, 0, placeholder(`${plural(report.omitted_results, "result")} not shown${fates.join("")}`));
  }
  const fate = report.unfinished_fate;
  return [
    ...report.notices.map((notice) => messageBox(notice, notice.severity === "WARNING" ? "warning" : "neutral")),
    report.omitted_notices > 0 && placeholder(`${plural(report.omitted_notices, "more notice")} not shown.`),
    ...results,
    report.error && messageBox(report.error),
    fate && h("p", {}, badge(...FATES[fate]), " ", explanation(fate, report.error)),
  ];
}

/**
 * @param {Fate} fate of a statement that has failed
 * @param {ServerMessage | null} error
 */
function explanation(fate, error) {
  switch (fate) {
    case "rolled_back":
      return "The failed statement and its transaction have changed nothing.";
    case "failed":
      return "Roll it back, wholly or to a savepoint.";
    case "partial":
      return "This kind of statement can commit in stages. The stages that it has committed, if any, remain.";
    case "unknown":
      return `It may or may not have committed. ${error?.code === "08007" ? "The hint says how to find out." : HOW_TO_CHECK}`;
    case "committed":
    case "open":
      return "";
  }
}

/**
 * @param {Table} result
 * @param {RunMode} mode
 */
function planResult(result, mode) {
  const json = result.rows[0]?.[0];
  const note = mode === "analyze" && h("p", { class: "muted" }, "The statement ran, and was rolled back.");
  return h("div", {}, json ? planTable(json) : placeholder("The plan is too large to show."), note);
}

/** @param {Table} result */
function queryResult({ columns, rows, omitted_rows: omitted, tag, fate }) {
  /** @type {Column<(string | null)[]>[]} */
  const fields = columns.map(({ name, is_numeric: isNumeric }, at) => [
    name,
    (row) => row[at] ?? h("span", { class: "null" }, "NULL"),
    isNumeric ? "number" : undefined,
  ]);
  const limit = omitted > 0 ? ` · showing ${plural(rows.length, "row")}; ${plural(omitted, "more row")} did not fit` : "";
  const summary = h("p", { class: "muted" }, `${tag}${limit} `, fate && badge(...FATES[fate]));
  return h("div", { class: "result" }, columns.length > 0 && table("result", fields, rows), summary);
}
