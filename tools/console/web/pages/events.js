// The event log: what happened to nodes and journals, and who changed the schema and roles.

/** @import { Page, Tone } from "../types.js" */

import { nodePicker } from "../cluster.js";
import { badge, card, h } from "../dom.js";
import * as format from "../format.js";
import { viewPanel } from "../table.js";

/** @type {Record<string, Tone>} */
const TONES = { quorum: "bad", silence: "bad", disk: "warning", repair: "warning", join: "good", return: "good" };

/**
 * @param {() => void} refresh
 * @returns {Page}
 */
export function eventsPage(refresh) {
  const picker = nodePicker(refresh);
  const cluster = viewPanel("cluster_events", "No events.", [
    ["Time", (row) => format.timestamp(row.time)],
    ["Kind", (row) => badge(String(row.kind), TONES[String(row.kind)] ?? "neutral")],
    ["Event", (row) => row.description],
  ]);
  const definitions = viewPanel("definition_events", "No changes that you may see.", [
    ["Time", (row) => format.timestamp(row.time)],
    ["Role", (row) => row.role_name],
    ["Database", (row) => row.database_name],
    ["Change", (row) => row.description, "code"],
  ]);
  return {
    element: h(
      "div",
      { class: "stack" },
      card("Cluster", "The newest 200 events of nodes, journals and disks; sys.events has more", cluster.element),
      card("Schema and roles", "The newest 200 committed changes. Those of other roles need pg_monitor.", definitions.element),
    ),
    controls: [picker.element],
    show(snapshot) {
      picker.show(snapshot);
    },
    async load() {
      for (const panel of [cluster, definitions]) await panel.load({ node: picker.node() });
    },
  };
}
