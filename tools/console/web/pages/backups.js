// The restorable window, named backups and background jobs.

/** @import { Backup, Page, Row, Tone } from "../types.js" */

import { clusters, numberOf } from "../cluster.js";
import { badge, card, h, messageBox, placeholder, render, tile } from "../dom.js";
import * as format from "../format.js";
import { table, viewPanel } from "../table.js";

/** @type {Record<string, Tone | undefined>} */
const TONES = { ok: "good", succeeded: "good", lagging: "warning", cancelled: "warning", failing: "bad", failed: "bad" };

/** @returns {Page} */
export function backupsPage() {
  const backup = h("div", { class: "stack" });
  const jobs = viewPanel("jobs", "No jobs that this role may see.", [
    ["Job", (row) => row.job_id],
    ["Kind", (row) => row.kind],
    ["Description", (row) => h("div", {}, row.description, row.error && h("div", { class: "error" }, row.error)), "code"],
    ["State", (row) => stateBadge(row.state ?? "")],
    ["Progress", progress],
    ["Started", (row) => format.timestamp(row.created), "number"],
    ["Duration", (row) => format.seconds(row.seconds), "number"],
  ]);
  return {
    element: h("div", { class: "stack" }, backup, card("Jobs", "Index builds, constraint validations and table rewrites", jobs.element)),
    show(snapshot) {
      const all = clusters(snapshot);
      const cluster = all.find((one) => one.view.status.backup.enabled) ?? all.at(0);
      if (!cluster) return render(backup, placeholder("No node answers."));
      const status = cluster.view.status.backup;
      if (!status.enabled) return render(backup, card("Backup is off", "Turn it on with quorate cluster set --archive."));
      const archiver = status.archiver === null ? "no archiver yet" : `archived by node ${numberOf(cluster, status.archiver)}`;
      render(
        backup,
        status.error && messageBox({ message: status.error }),
        ...status.warnings.map((message) => messageBox({ message }, "warning")),
        figures(status, archiver),
        card("Restorable window", `Any instant in it can be restored or cloned from ${status.archive}`, windows(status)),
        card("Named snapshots and clones", "They are kept beyond the retention period", named(status)),
      );
    },
    load: () => jobs.load({}),
  };
}

/** @param {string} state */
function stateBadge(state) {
  return badge(state, TONES[state] ?? "neutral");
}

/** @param {Row} row */
function progress(row) {
  if (row.progress === null) return null;
  const percent = `${Math.floor(Number(row.progress) * 100)}%`;
  return h("span", { class: "toolbar" }, h("progress", { value: row.progress, "aria-label": "Progress" }), percent);
}

/** @param {string} time RFC 3339 */
function epochSeconds(time) {
  return Date.parse(time) / 1000;
}

/**
 * @param {Backup} status
 * @param {string} archiver
 */
function figures(status, archiver) {
  const covered = status.windows.reduce((sum, { from, to }) => sum + epochSeconds(to) - epochSeconds(from), 0);
  const gaps = Math.max(status.windows.length - 1, 0);
  return h(
    "dl",
    { class: "tiles" },
    tile("Backup", stateBadge(status.state), archiver),
    tile("Restorable", format.seconds(covered), gaps > 0 ? `with ${format.plural(gaps, "gap")}` : "without gaps"),
    tile("Lag", format.seconds(status.lag_seconds), "behind the present"),
    tile("Retention", format.seconds(status.retention_seconds)),
    tile("Archive size", format.bytes(status.size_bytes), status.encrypted ? "encrypted" : "not encrypted"),
  );
}

/** @param {Backup} status */
function windows(status) {
  if (status.windows.length === 0) return placeholder("Nothing can be restored until the first snapshot is complete.");
  // The times are exact, so that they can be pasted into quorate restore --to.
  return table(
    "restorable windows",
    [
      ["Earliest", (one) => one.from, "code"],
      ["Latest", (one) => one.to, "code"],
      ["Length", (one) => format.seconds(epochSeconds(one.to) - epochSeconds(one.from)), "number"],
    ],
    status.windows,
  );
}

/** @param {Backup} status */
function named(status) {
  if (status.backups.length === 0) return placeholder("None. Make one with quorate backup create NAME.");
  return table(
    "named backups",
    [
      ["Name", (one) => one.name],
      ["Kind", (one) => one.kind],
      ["Time", (one) => one.time, "code"],
      ["Size", (one) => format.bytes(one.size_bytes), "number"],
    ],
    status.backups,
  );
}
