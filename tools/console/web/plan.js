// Draws the output of EXPLAIN (FORMAT JSON) as an indented table.

/** @import { Column } from "./table.js" */

import { h } from "./dom.js";
import * as format from "./format.js";
import { table } from "./table.js";

/** @typedef {{ [field: string]: string | number | undefined } & { Plans?: PlanNode[] }} PlanNode */
/** @typedef {{ node: PlanNode, depth: number }} Step */

/** Fields that have a column or a place in the title, or that never vary. All others are listed below the title. */
const SHOWN_ELSEWHERE = new Set([
  "Node Type", "Relation Name", "Index Name", "Alias", "Plans", "Parent Relationship", "Parallel Aware", "Async Capable",
  "Startup Cost", "Total Cost", "Plan Rows", "Plan Width", "Actual Startup Time", "Actual Total Time", "Actual Rows", "Actual Loops",
]);

/**
 * @param {PlanNode} node
 * @param {number} depth
 * @returns {Step[]}
 */
function flatten(node, depth) {
  return [{ node, depth }, ...(node.Plans ?? []).flatMap((child) => flatten(child, depth + 1))];
}

/** @param {Step} step */
function operation({ node, depth }) {
  const [index, relation, alias] = [node["Index Name"], node["Relation Name"], node.Alias];
  const subject = [index && `using ${index}`, relation && `on ${relation}`, alias !== relation && alias].filter(Boolean).join(" ");
  const facts = Object.entries(node).filter(([name]) => !SHOWN_ELSEWHERE.has(name));
  const body = h(
    "div",
    {},
    h("div", {}, h("strong", {}, String(node["Node Type"])), ` ${subject}`),
    ...facts.map(([name, value]) => h("div", { class: "muted" }, `${name}: ${[value].flat().join(", ")}`)),
  );
  return h("div", { class: "step" }, ...Array.from({ length: depth }, () => h("span", { class: "indent" })), body);
}

/** @param {string} json */
export function planTable(json) {
  /** @type {[{ Plan: PlanNode, "Planning Time"?: number, "Execution Time"?: number }]} */
  const [{ Plan: root, "Planning Time": planning, "Execution Time": execution }] = JSON.parse(json);
  const steps = flatten(root, 0);
  const isAnalyzed = execution !== undefined;
  /** @param {PlanNode} node */
  const weight = (node) => (isAnalyzed ? Number(node["Actual Total Time"] ?? 0) * Number(node["Actual Loops"] ?? 1) : Number(node["Total Cost"]));
  const heaviest = String(steps.reduce((most, { node }) => Math.max(most, weight(node)), 0) || 1);
  /** @type {Column<Step>[]} */
  const estimates = [
    ["Operation", operation, "code"],
    ["Estimated rows", ({ node }) => format.number(node["Plan Rows"]), "number"],
  ];
  /** @type {Column<Step>[]} */
  const measures = isAnalyzed
    ? [
        ["Rows", ({ node }) => format.number(node["Actual Rows"]), "number"],
        ["Loops", ({ node }) => format.number(node["Actual Loops"]), "number"],
        ["Time", ({ node }) => format.milliseconds("Actual Total Time" in node ? weight(node) : null), "number"],
      ]
    : [["Cost", ({ node }) => format.number(weight(node)), "number"]];
  /** @type {Column<Step>} */
  const share = ["Share", ({ node }) => h("progress", { value: String(weight(node)), max: heaviest, "aria-label": "Share" })];
  const note = isAnalyzed
    ? `Planning ${format.milliseconds(planning)}, execution ${format.milliseconds(execution)}. Rows are per loop; times include children.`
    : "Costs are estimates and include children.";
  return h("div", { class: "plan" }, table("plan", [...estimates, ...measures, share], steps), h("p", { class: "muted" }, note));
}
