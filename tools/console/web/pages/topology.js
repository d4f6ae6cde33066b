// Topology: regions, leaders, placement, round-trip times, clocks, standbys and query processors.

/** @import { Cluster, Member } from "../cluster.js" */
/** @import { Column } from "../table.js" */
/** @import { Journal, Page, Snapshot, TopologyCluster } from "../types.js" */

import { clusters, globalView, numberOf, stateBadge } from "../cluster.js";
import { badge, card, h, placeholder, render } from "../dom.js";
import * as format from "../format.js";
import { table } from "../table.js";

/** @returns {Page} */
export function topologyPage() {
  const element = h("div", { class: "stack" });
  return {
    element,
    show(snapshot) {
      const all = clusters(snapshot);
      const members = all.flatMap((cluster) => cluster.members).sort((one, other) => one.number - other.number);
      const [first] = all;
      if (!first) return render(element, placeholder("No node answers."));
      const scope = all.length > 1 ? ` of cluster ${first.id.slice(0, 8)}` : "";
      render(
        element,
        h("div", { class: "regions" }, ...all.flatMap((cluster) => regions(cluster, snapshot))),
        first.members.length > 1 && placement(first, scope),
        replication(snapshot),
        h(
          "div",
          { class: "columns wide" },
          card("Round-trip times", `Between the nodes${scope}, each row as its node measures them`, roundTrips(first)),
          card("Clocks", `Offsets are from node ${numberOf(first, first.view.status.node_id)}; bounds are from cluster time`, clocks(first)),
        ),
        h(
          "div",
          { class: "columns wide" },
          card("Journals", `One Raft group per shard${scope}; its leader decides commits`, journals(first)),
          card("Query processors", "They are recycled at --qp-max-age; sessions move to the next", processors(members)),
        ),
      );
    },
  };
}

/**
 * @param {Cluster} cluster
 * @param {Snapshot} snapshot
 */
function regions(cluster, snapshot) {
  const known = globalView(snapshot).clusters;
  const role = known.length > 1 && known.find((one) => one.id === cluster.id)?.role;
  return [...new Set(cluster.members.map((node) => node.region))].map((region) => {
    const nodes = cluster.members.filter((node) => node.region === region);
    return card(region || "No region", role || "", ...nodes.map(nodeBox));
  });
}

/** @param {Member} node */
function nodeBox(node) {
  const { entry } = node;
  const leads = entry.leads.length > 0 ? `Leads ${entry.leads.length === 1 ? "journal" : "journals"} ${entry.leads.join(", ")}` : "Leads no journal";
  return h(
    "div",
    { class: `node ${node.tone}` },
    h("header", {}, h("h3", {}, `Node ${node.number}`), stateBadge(node)),
    h("p", { class: "muted" }, [entry.role, node.zone && `zone ${node.zone}`, entry.sql_addr].filter(Boolean).join(" · ")),
    h("p", {}, node.isUp ? leads : (entry.problem ?? "The process is not running")),
  );
}

/**
 * @param {Cluster} cluster
 * @param {string} scope
 */
function placement(cluster, scope) {
  const { status } = cluster.view;
  /** @param {number | undefined} slots */
  const pending = (slots) => (slots ? badge(`${slots} slots`, "warning") : null);
  /** @type {Column<Member>[]} */
  const columns = [
    ["Node", nodeName],
    ["Zone", (node) => node.zone || null],
    ["Rows", (node) => node.entry.share],
    ["To copy", (node) => pending(node.entry.slots_to_copy), "number"],
    ["To drop", (node) => pending(node.entry.slots_to_drop), "number"],
    ["Votes in", (node) => status.journals.filter((one) => one.voters.includes(node.entry.node_id)).map((one) => one.journal).join(", ") || null],
  ];
  const mode = status.placement === "auto" ? "automatically" : "manually";
  const note = `The 256 slots of rows${scope} are placed ${mode}${status.is_rebalancing ? "; rebalancing" : ""}`;
  return card("Placement", note, table("placement", columns, cluster.members));
}

/** @param {Snapshot} snapshot */
function replication(snapshot) {
  const { epoch, clusters: all } = globalView(snapshot);
  if (all.length < 2) return card("Standby clusters", `None. Add one with quorate ${snapshot.demo ? "demo --standbys 1" : "start --standby-of"}.`);
  /** @type {Column<TopologyCluster>[]} */
  const columns = [
    ["Cluster", (one) => h("span", { title: one.id }, one.id.slice(0, 8))],
    ["Role", (one) => badge(one.role, one.role === "primary" ? "good" : one.role === "standby" ? "neutral" : "warning")],
    ["Regions", (one) => [...new Set(one.nodes.map((node) => node.region))].join(", ") || null],
    ["Link", (one) => (one.connected ? "connected" : badge("disconnected", "bad"))],
    ["Nodes ready", (one) => (one.connected ? `${one.nodes.filter((node) => node.ready).length} of ${one.nodes.length}` : null), "number"],
    ["Lag", (one) => format.seconds(one.lag_seconds), "number"],
  ];
  return card("Standby clusters", `Epoch ${epoch}`, table("clusters", columns, all));
}

/** @param {Cluster} cluster */
function roundTrips(cluster) {
  /**
   * @param {Member} from
   * @param {Member} to
   */
  function cell(from, to) {
    if (from === to) return "";
    const entry = from.report?.status.nodes.find((node) => node.node_id === to.entry.node_id);
    if (!entry) return null;
    if (entry.round_trip_ms === null) return badge("no answer", "bad");
    const time = format.milliseconds(entry.round_trip_ms);
    return entry.relayed_through === null ? time : badge(`${time} via ${numberOf(cluster, entry.relayed_through)}`, "warning");
  }
  /** @type {Column<Member>[]} */
  const columns = cluster.members.map((to) => [`To ${to.number}`, (from) => cell(from, to), "number"]);
  return table("round-trip times", [["From", nodeName], ...columns], cluster.members);
}

/** @param {Member} node */
function nodeName(node) {
  return h("span", {}, `${node.number} `, h("span", { class: "muted" }, node.region));
}

/** @param {Cluster} cluster */
function clocks(cluster) {
  /** @type {Column<Member>[]} */
  const columns = [
    ["Node", nodeName],
    ["Offset", (node) => format.milliseconds(node.entry.clock_offset_ms), "number"],
    ["Error bound", (node) => format.milliseconds(node.entry.clock_bound_ms), "number"],
  ];
  return table("clocks", columns, cluster.members);
}

/** @param {Cluster} cluster */
function journals(cluster) {
  /** @param {number[]} ids */
  const list = (ids) => ids.map((id) => numberOf(cluster, id)).join(", ") || null;
  /** @param {Journal} journal */
  const leader = ({ leader: id }) => {
    const node = cluster.members.find((one) => one.entry.node_id === id);
    return node ? nodeName(node) : badge("none", "bad");
  };
  /** @type {Column<Journal>[]} */
  const columns = [
    ["Journal", (journal) => String(journal.journal)],
    ["Leader", leader],
    ["Voters", (journal) => h("span", {}, list(journal.voters), " ", journal.is_changing && badge("changing", "warning"))],
    ["Learners", (journal) => list(journal.learners)],
    ["Term", (journal) => format.number(journal.term), "number"],
  ];
  return table("journals", columns, cluster.view.status.journals);
}

/** @param {Member[]} members */
function processors(members) {
  const all = members.flatMap((node) => (node.report?.status.processors ?? []).map((processor) => ({ node, ...processor })));
  if (all.length === 0) return placeholder("No answering node serves SQL.");
  return table(
    "query processors",
    [
      ["Node", (one) => nodeName(one.node)],
      ["Process", (one) => String(one.pid)],
      ["State", (one) => badge(one.state, one.state === "serving" ? "good" : "warning")],
      ["Sessions", (one) => format.number(one.sessions), "number"],
      ["Age", (one) => format.seconds(one.age_seconds), "number"],
    ],
    all,
  );
}
