// Limits a page to one node and one database, and says what its statistics lack.

/** @import { Cluster, Member } from "./cluster.js" */
/** @import { Row, Snapshot } from "./types.js" */

import * as api from "./api.js";
import { clusters } from "./cluster.js";
import { field, h, messageBox, render, setOptions } from "./dom.js";
import { plural } from "./format.js";

/** @typedef {{ load(target: api.Target, filter: api.Filter): Promise<void> }} Panel */

/** Each read of the statistics copies them from all nodes, so they are read less often than the rest of a page. */
const STATISTICS_PAUSE_MS = 5000;
/** After a slow read, the pause is this many times as long as the read. */
const PAUSE_FACTOR = 3;
const ROLES_WITHOUT_SQL = ["witness", "storage"];

export class Scope {
  #node = h("select", {}, h("option", { value: "" }, "All"));
  #database = h("select", {}, h("option", { value: "" }, "All"));
  /** @type {Cluster[]} */
  #clusters = [];
  /** @type {number[]} */
  #sqlNodes = [];
  #isChanged = true;
  #dueAt = 0;
  #refresh;
  #noun;
  controls = [field("Node", this.#node), field("Database", this.#database)];
  notes = h("div", { class: "stack" });

  /**
   * @param {() => void} refresh
   * @param {"conflict" | "statement"} noun what the page lists
   */
  constructor(refresh, noun) {
    this.#refresh = refresh;
    this.#noun = noun;
    this.watch(this.#node);
    this.watch(this.#database);
  }

  /**
   * Reloads the statistics when the selection changes.
   * @param {HTMLSelectElement} select
   */
  watch(select) {
    select.addEventListener("change", () => {
      this.#isChanged = true;
      this.#refresh();
    });
  }

  /** @param {Snapshot} snapshot */
  show(snapshot) {
    this.#clusters = clusters(snapshot).map((one) => ({ ...one, members: one.members.filter(({ entry }) => !ROLES_WITHOUT_SQL.includes(entry.role)) }));
    this.#sqlNodes = snapshot.sql_nodes;
    const members = this.#clusters.flatMap((cluster) => cluster.members);
    offer(this.#node, members.map(({ number, region }) => [String(number), region ? `${number} (${region})` : String(number)]));
  }

  /** Any node answers for its whole cluster. Only the demo has several clusters, and there "All" means the primary. */
  selection() {
    const chosen = this.#clusters.flatMap((one) => one.members).find(({ number }) => String(number) === this.#node.value);
    const cluster = this.#clusters.find(({ members }) => !chosen || members.includes(chosen));
    const node = this.#sqlNodes.find((one) => cluster?.members.some(({ number }) => number === one)) ?? chosen?.number;
    return {
      members: chosen ? [chosen] : (cluster?.members ?? []),
      target: { node, database: this.#database.value || undefined },
      filter: { only_node: chosen?.entry.node_id ?? 0, only_database: this.#database.value },
    };
  }

  /**
   * @param {Panel} live is loaded at every refresh
   * @param {Panel[]} statistics
   */
  async load(live, statistics) {
    const started = performance.now();
    const isDue = this.#isChanged || started >= this.#dueAt;
    this.#isChanged = false;
    const { members, target, filter } = this.selection();
    await live.load(target, filter);
    if (!isDue) return;
    for (const panel of statistics) await panel.load(target, filter);
    try {
      // The selected database may have been dropped.
      const databases = await api.view("databases", target).catch(() => api.view("databases", { node: target.node }));
      offer(this.#database, databases.rows.map((row) => [row.datname ?? "", row.datname ?? ""]));
      render(this.notes, ...gaps(members, (await api.view("coverage", target, filter)).rows, this.#noun));
    } catch (error) {
      render(this.notes, messageBox(api.describe(error)));
    }
    const now = performance.now();
    this.#dueAt = now + Math.max(STATISTICS_PAUSE_MS, (now - started) * PAUSE_FACTOR);
  }
}

/**
 * @param {HTMLSelectElement} select
 * @param {[value: string, label: string][]} options
 */
function offer(select, options) {
  setOptions(select, [["", "All"], ...options]);
}

/**
 * @param {Member[]} members the selected nodes
 * @param {Row[]} nodes the rows of `sys.statistics_info`
 * @param {string} noun
 */
function gaps(members, nodes, noun) {
  const missing = members.map(({ number, entry }) => {
    const row = nodes.find((node) => Number(node.node_id) === entry.node_id);
    return row?.reachable !== "t" && messageBox({ message: `Node ${number} did not report its ${noun}s.` }, "warning");
  });
  const dropped = nodes.reduce((sum, node) => sum + Number(node[`${noun}s_dropped`]), 0);
  const only = nodes[0]?.limited_to;
  return [
    ...missing,
    only && messageBox({ message: `Without pg_monitor, you see the ${noun}s of one database at a time. These are of ${only}.` }, "neutral"),
    dropped > 0 && messageBox({ message: `Dropped to make room, in all databases: ${plural(dropped, noun)}.` }, "neutral"),
  ];
}
