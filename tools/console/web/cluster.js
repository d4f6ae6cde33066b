// Combines the reports of single nodes into clusters.

/** @import { NodeEntry, Report, Snapshot, Tone, TopologyCluster } from "./types.js" */

import { badge, field, h, setOptions } from "./dom.js";

/**
 * @typedef {object} Member
 * @property {number} number its id, or its number in the demo
 * @property {NodeEntry} entry
 * @property {Report | undefined} report its own, if it answered
 * @property {string} region
 * @property {string} zone
 * @property {string} state
 * @property {Tone} tone
 * @property {boolean} isUp
 */

/**
 * @typedef {object} Cluster
 * @property {string} id
 * @property {Report} view the report that speaks for the cluster
 * @property {Member[]} members
 */

/** @param {Report} report */
function reach(report) {
  const heard = report.status.nodes.filter((node) => node.state !== "unreachable").length;
  return report.status.state === "ready" ? heard : heard - report.status.nodes.length - 1;
}

/**
 * The clusters that have an answering node, the primary first. A node's console shows that node's view. The demo's shows the
 * view of the node that reaches the most others.
 * @param {Snapshot} snapshot
 * @returns {Cluster[]}
 */
export function clusters(snapshot) {
  const primary = globalView(snapshot).clusters.find((cluster) => cluster.role === "primary");
  const found = [...new Set(snapshot.reports.map((report) => report.status.cluster_id))].map((id) => {
    const reports = snapshot.reports.filter((report) => report.status.cluster_id === id);
    const view = snapshot.demo ? reports.reduce((best, one) => (reach(one) > reach(best) ? one : best)) : reports[0];
    return { id, view, members: view.status.nodes.map((entry) => member(snapshot, reports, entry)) };
  });
  return found.sort((one, other) => Number(other.id === primary?.id) - Number(one.id === primary?.id));
}

/**
 * The primary and its standbys. Of several views the one with the highest epoch counts, and among those the primary's.
 * @param {Snapshot} snapshot
 * @returns {{ epoch: number, clusters: TopologyCluster[] }}
 */
export function globalView(snapshot) {
  /** @param {Report} report */
  const rank = ({ topology, status }) => {
    const own = topology?.clusters.find((cluster) => cluster.id === status.cluster_id);
    return (topology?.epoch ?? -1) * 4 + Number(own?.role === "primary") * 2 + Number(status.state === "ready");
  };
  const [best] = [...snapshot.reports].sort((one, other) => rank(other) - rank(one));
  return best?.topology ?? { epoch: 0, clusters: [] };
}

/**
 * @param {Snapshot} snapshot
 * @param {Report[]} reports
 * @param {NodeEntry} entry
 * @returns {Member}
 */
function member(snapshot, reports, entry) {
  const report = reports.find((one) => one.status.node_id === entry.node_id);
  const inDemo = snapshot.demo?.nodes.find((node) => node.http_addr === entry.http_addr);
  const [, region = "", zone = ""] = /^region=(.*),zone=(.*)$/.exec(entry.locality) ?? [];
  const isUp = entry.state !== "unreachable" && inDemo?.is_running !== false;
  const [state, tone] = isUp ? stateOfRunning(entry, report) : [inDemo?.is_running === false ? "stopped" : "unreachable", BAD];
  return { number: inDemo?.number ?? entry.node_id, entry, report, region, zone, state, tone, isUp };
}

/** @type {Tone} */
const BAD = "bad";

/**
 * @param {NodeEntry} entry
 * @param {Report | undefined} report
 * @returns {[string, Tone]}
 */
function stateOfRunning(entry, report) {
  if (entry.standing !== "member") return [entry.standing, "warning"];
  if (!report) return entry.round_trip_ms === null ? ["not answering", "warning"] : ["reachable", "good"];
  return [report.status.state, report.status.state === "ready" ? "good" : "warning"];
}

/** @param {Member} node */
export function stateBadge(node) {
  return badge(node.state, node.tone);
}

/**
 * The number under which the console shows a node id of this cluster.
 * @param {Cluster} cluster
 * @param {number} id
 */
export function numberOf(cluster, id) {
  return cluster.members.find((node) => node.entry.node_id === id)?.number ?? id;
}

/**
 * Chooses the node that runs a page's SQL, and leaves one that has stopped. Only the demo has more than one to offer.
 * @param {() => unknown} onChange
 */
export function nodePicker(onChange) {
  const select = h("select");
  const element = field("Node", select);
  select.addEventListener("change", onChange);
  return {
    element,
    node: () => (select.value ? Number(select.value) : undefined),
    /** @param {Snapshot} snapshot */
    show({ sql_nodes: nodes, demo }) {
      const selected = nodes.includes(Number(select.value)) ? select.value : String(nodes[0]);
      const label = (/** @type {number} */ number) => {
        const region = demo?.nodes.find((node) => node.number === number)?.region;
        return region ? `${number} (${region})` : String(number);
      };
      const sorted = [...nodes].sort((one, other) => one - other);
      setOptions(select, sorted.map((number) => [String(number), label(number)]), selected);
      select.disabled = nodes.length < 2;
    },
  };
}
