// Limits a page to one node and one database, and says what its statistics lack.

/** @import { Cluster } from "./cluster.js" */
/** @import { Row, Snapshot } from "./types.js" */

import * as api from "./api.js";
import { clusters } from "./cluster.js";
import { field, h, messageBox, render, setOptions } from "./dom.js";
import { plural } from "./format.js";

/** @typedef {{ load(target: api.Target, filter: api.Filter): Promise<void> }} Panel */

/** Each read of the statistics copies them from all nodes, so they are read less often than the rest of a page. */
const STATISTICS_PAUSE_MS = 5000;

export class Scope {
  #node = h("select", {}, h("option", { value: "" }, "All"));
  #database = h("select", {}, h("option", { value: "" }, "All"));
  /** @type {Cluster[]} */
  #clusters = [];
  /** @type {number[]} */
  #sqlNodes = [];
  #isChanged = true;
  #readAt = 0;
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
    this.#clusters = clusters(snapshot);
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
      target: { node, database: this.#database.value || undefined },
      filter: { only_node: chosen?.entry.node_id ?? 0, only_database: this.#database.value },
    };
  }

  /**
   * @param {Panel} live is loaded at every refresh
   * @param {Panel[]} statistics
   */
  async load(live, statistics) {
    const isDue = this.#isChanged || performance.now() - this.#readAt >= STATISTICS_PAUSE_MS;
    this.#isChanged = false;
    const { target, filter } = this.selection();
    await live.load(target, filter);
    if (!isDue) return;
    for (const panel of statistics) await panel.load(target, filter);
    try {
      const databases = await api.view("databases", target);
      offer(this.#database, databases.rows.map((row) => [row.datname ?? "", row.datname ?? ""]));
      render(this.notes, ...gaps((await api.view("coverage", target, filter)).rows, this.#noun));
    } catch (error) {
      render(this.notes, messageBox(api.describe(error)));
    }
    this.#readAt = performance.now();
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
 * @param {Row[]} nodes
 * @param {string} noun
 */
function gaps(nodes, noun) {
  const silent = nodes.filter((node) => node.reachable === "f");
  const dropped = nodes.reduce((sum, node) => sum + Number(node[`${noun}s_dropped`]), 0);
  const only = nodes[0]?.limited_to;
  return [
    ...silent.map((node) => messageBox({ message: `Node ${node.node_id} does not answer, so its ${noun}s are missing.` }, "warning")),
    only && messageBox({ message: `Without pg_monitor, you see the ${noun}s of one database at a time. These are of ${only}.` }, "neutral"),
    dropped > 0 && messageBox({ message: `Dropped to make room, in all databases: ${plural(dropped, noun)}.` }, "neutral"),
  ];
}
