// The fault controls of `quorate demo`.

/** @import { DemoNode, DemoState, Snapshot } from "./types.js" */

import * as api from "./api.js";
import { globalView } from "./cluster.js";
import { actionButton, badge, button, h, onAction, render, setOptions } from "./dom.js";

/** @param {() => void} refresh */
export function demoPanel(refresh) {
  const nodes = h("div", { class: "demo-nodes" });
  const workload = h("span");
  const outcome = h("p", { class: "muted", role: "status" });
  const [left, right] = ["First node", "Second node"].map((label) => h("select", { "aria-label": label }));
  const partition = button("Cut link", () => act({ action: "partition", node: Number(left.value), other: Number(right.value) }));
  const tools = h(
    "div",
    { class: "toolbar" },
    workload,
    h("span", { class: "toolbar" }, left, "↔", right, partition),
    actionButton("Heal links", { action: "heal" }),
  );
  const heading = h("header", {}, h("h2", {}, "Demo controls"), outcome, tools);
  const element = h("section", { class: "card demo", "aria-label": "Demo controls" }, heading, nodes);

  /** @param {object} action */
  async function act(action) {
    outcome.className = "muted";
    outcome.textContent = "Working…";
    try {
      outcome.textContent = await api.controlDemo(action);
    } catch (error) {
      outcome.className = "error";
      outcome.textContent = api.describe(error).message;
    }
    refresh();
  }
  onAction(element, act);

  return {
    element,
    /** @param {Snapshot} snapshot */
    show(snapshot) {
      const { demo } = snapshot;
      if (!demo) return;
      const standbys = globalView(snapshot).clusters.filter((cluster) => cluster.role === "standby");
      const onStandby = new Set(standbys.flatMap((cluster) => cluster.nodes.map((node) => node.http_addr)));
      render(nodes, ...demo.nodes.map((node) => nodeControls(node, demo, onStandby.has(node.http_addr))));
      const [label, action] = demo.is_workload_running ? ["Stop workload", "stop_workload"] : ["Start workload", "start_workload"];
      render(workload, actionButton(label, { action }, { class: !demo.is_workload_running && "primary" }));
      /** @type {[string, string][]} */
      const options = demo.nodes.map((node) => [String(node.number), `node ${node.number}`]);
      setOptions(left, options);
      setOptions(right, options, right.value || "2");
      partition.disabled = options.length < 2;
    },
  };
}

/**
 * @param {DemoNode} node
 * @param {DemoState} demo
 * @param {boolean} isStandby
 */
function nodeControls({ number, region, is_running: isRunning }, demo, isStandby) {
  const cut = demo.cut_links.filter((link) => link.includes(number)).map(([one, other]) => (one === number ? other : one));
  /**
   * @param {string} label
   * @param {string} action
   */
  const control = (label, action) => actionButton(label, { action, node: number }, { "aria-label": `${label}: node ${number}` });
  return h(
    "div",
    { class: "demo-node" },
    h("span", {}, h("strong", {}, `Node ${number}`), " ", h("span", { class: "muted" }, region)),
    isRunning ? cut.length > 0 && badge(`cut from ${cut.sort((a, b) => a - b).join(", ")}`, "warning") : badge("stopped", "bad"),
    h(
      "span",
      { class: "toolbar" },
      isRunning ? control("Kill", "kill") : control("Restart", "restart"),
      isRunning && cut.length < demo.nodes.length - 1 && control("Isolate", "isolate"),
      isRunning && isStandby && control("Switch over", "switchover"),
    ),
  );
}
