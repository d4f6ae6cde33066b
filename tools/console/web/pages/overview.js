// Overview: what failure the cluster survives now, and how busy it is.

/** @import { Cluster, Member } from "../cluster.js" */
/** @import { Page, Point, Snapshot, Tone } from "../types.js" */

import { chart, rangePicker } from "../chart.js";
import { clusters, globalView, stateBadge } from "../cluster.js";
import { card, h, placeholder, render, tile } from "../dom.js";
import * as format from "../format.js";
import { table } from "../table.js";

/**
 * @param {() => void} refresh
 * @returns {Page}
 */
export function overviewPage(refresh) {
  const [verdict, tiles, nodes] = [h("div", { role: "status" }), h("dl", { class: "tiles" }), h("div")];
  const charts = [
    chart("Throughput", "Transactions per second", [["Read-only", "reads"], ["Writing", "writes"], ["Rolled back", "rollbacks"], ["Refused", "refusals"]], format.number),
    chart("Commit latency", "p99 is estimated from a histogram", [["Mean", "commit_mean_ms"], ["p99", "commit_p99_ms"]], format.milliseconds),
    conflictChart(),
  ];
  const chartRow = h("div", { class: "columns" }, ...charts.map((one) => one.element));
  return {
    element: h("div", { class: "stack" }, verdict, tiles, chartRow, card("Nodes", "", nodes)),
    controls: [rangePicker(refresh)],
    hasCharts: true,
    show(snapshot) {
      const all = clusters(snapshot);
      const members = all.flatMap((cluster) => cluster.members);
      render(verdict, verdictBox(snapshot, all[0]));
      render(tiles, ...figures(snapshot));
      render(nodes, members.length > 0 ? nodeTable(members) : placeholder("No node answers."));
      charts.forEach((one) => one.show(snapshot.points));
    },
  };
}

export function conflictChart() {
  /** @type {[string, keyof Point][]} */
  const lines = [["Data", "data_conflicts"], ["Schema", "schema_conflicts"], ["Before commit", "early_conflicts"]];
  return chart("Conflicts", "Per second, including retried ones", lines, format.number);
}

/**
 * @param {Snapshot} snapshot
 * @param {Cluster | undefined} cluster
 */
function verdictBox(snapshot, cluster) {
  if (!cluster) return h("div", { class: "verdict bad" }, h("h2", {}, "No node answers"));
  const [tone, headline] = judge(cluster);
  const { status } = cluster.view;
  const up = cluster.members.filter((node) => node.isUp).length;
  const spare = status.fault_tolerance.max_node_failures_without_losing_data;
  const facts = [
    `${up} of ${format.plural(cluster.members.length, "node")} up.`,
    spare > 0 ? `Committed data survives the loss of ${format.plural(spare, "running node")}.` : "Losing a running node's disk could lose committed data.",
    replicationSummary(snapshot, cluster),
  ];
  const others = cluster.members.filter((node) => node.report !== cluster.view);
  const ofOthers = others.flatMap(({ number, report }) => (report?.status.protection_warnings ?? []).map((one) => `Node ${number}: ${one.message}`));
  const messages = [...status.messages, ...ofOthers].map((message) => h("li", {}, message));
  return h(
    "div",
    { class: `verdict ${tone === "good" && (messages.length > 0 || up < cluster.members.length) ? "warning" : tone}` },
    h("h2", {}, headline),
    h("p", {}, facts.join(" ")),
    messages.length > 0 && h("ul", {}, ...messages),
  );
}

/**
 * @param {Cluster} cluster
 * @returns {[Tone, string]}
 */
function judge({ view: { status, survives }, members }) {
  if (!survives.nothing || status.state === "without quorum" || status.state === "missing rows") return ["bad", `Unavailable, as seen from node ${members.find((node) => node.entry.node_id === status.node_id)?.number}`];
  if (status.lost_commits_on?.length) return ["bad", "Commits were lost"];
  if (status.journals.some((journal) => journal.leader === null)) return ["warning", "Electing leaders"];
  const spare = status.fault_tolerance.max_node_failures_without_losing_availability;
  if (members.length === 1) return ["neutral", "Single node: it survives no failure"];
  if (spare === 0) return ["warning", "Available, but one more node failure may stop it"];
  const nodes = spare === 1 ? "any node" : `any ${spare} nodes`;
  if (survives.any_region) return ["good", `Survives the loss of ${nodes} or a whole region`];
  return ["good", `Survives the loss of ${nodes}${survives.any_zone ? " or a whole zone" : ""}`];
}

/**
 * @param {Snapshot} snapshot
 * @param {Cluster} cluster
 */
function replicationSummary(snapshot, cluster) {
  const all = globalView(snapshot).clusters;
  const own = all.find((one) => one.id === cluster.id);
  if (!own || all.length < 2) return "";
  if (own.role !== "primary") return `This cluster accepts no writes (${own.role}).`;
  const connected = all.filter((one) => one.role === "standby" && one.connected).length;
  return `${connected} of ${format.plural(all.length - 1, "standby cluster")} replicating.`;
}

/** @param {Snapshot} snapshot */
function figures({ points, reports }) {
  const now = reports.length > 0 ? points.at(-1) : undefined;
  const sessions = reports.reduce((sum, report) => sum + report.status.sessions, 0);
  const sizes = reports.map((report) => report.status.storage.size_bytes);
  const answering = `on ${format.plural(reports.length, "answering node")}`;
  return [
    tile("Transactions", format.number(now && now.reads + now.writes), `per second, ${format.number(now?.writes)} writing`),
    tile("Commit latency", format.milliseconds(now?.commit_mean_ms), `mean; p99 ${format.milliseconds(now?.commit_p99_ms)}`),
    tile("Conflicts", format.number(now && now.data_conflicts + now.schema_conflicts + now.early_conflicts), "per second"),
    tile("Sessions", format.number(sessions), answering),
    tile("Storage", format.bytes(sizes.length > 0 ? Math.max(...sizes) : null), "on the largest node"),
  ];
}

/** @param {Member[]} members */
function nodeTable(members) {
  return table(
    "nodes",
    [
      ["Node", (node) => String(node.number)],
      ["State", stateBadge],
      ["Region", (node) => node.region || null],
      ["Role", (node) => node.entry.role],
      ["SQL address", (node) => node.entry.sql_addr || null],
      ["Version", (node) => node.entry.version],
      ["Sessions", (node) => format.number(node.report?.status.sessions), "number"],
      ["Storage", (node) => format.bytes(node.report?.status.storage.size_bytes), "number"],
      ["Uptime", (node) => format.seconds(node.report?.status.uptime_seconds), "number"],
    ],
    [...members].sort((one, other) => one.number - other.number),
  );
}
