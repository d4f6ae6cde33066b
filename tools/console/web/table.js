// Tables, and panels that fill them from SQL views.

/** @import { Child } from "./dom.js" */
/** @import { Row } from "./types.js" */

import * as api from "./api.js";
import { h, messageBox, placeholder, render } from "./dom.js";
import { MISSING, plural } from "./format.js";

/**
 * @template Item
 * @typedef {[title: string, cell: (item: Item) => Child, style?: "number" | "code" | "actions"]} Column
 */

/**
 * @template Item
 * @param {string} label
 * @param {Column<Item>[]} columns
 * @param {Item[]} items
 */
export function table(label, columns, items) {
  const titles = columns.map(([title, , style]) => h("th", { scope: "col", class: style ?? false }, title));
  const rows = items.map((item) =>
    h("tr", {}, ...columns.map(([, cell, style]) => h("td", { class: style ?? false }, cell(item) ?? MISSING))),
  );
  return scrollable(label, h("table", {}, h("thead", {}, h("tr", {}, ...titles)), h("tbody", {}, ...rows)));
}

/**
 * @param {Child} first
 * @param {Child} second
 */
export function twoLines(first, second) {
  return h("div", {}, h("div", {}, first || MISSING), h("div", { class: "muted" }, second));
}

/** @param {string | null} text */
export function statement(text) {
  return text ? h("div", { class: "clamp", title: text }, text) : null;
}

/**
 * A region that the keyboard can scroll.
 * @param {string} label
 * @param {HTMLElement} content
 */
export function scrollable(label, content) {
  return h("div", { class: "scroll", tabindex: "0", role: "group", "aria-label": label }, content);
}

/**
 * Shows an SQL view. After an error it shows the error, and not rows that may be outdated.
 * @param {string} name
 * @param {string} whenEmpty
 * @param {Column<Row>[]} columns
 */
export function viewPanel(name, whenEmpty, columns) {
  const element = h("div", {}, placeholder("Loading…"));
  /**
   * @param {api.Target} target
   * @param {api.Filter} [filter]
   */
  async function load(target, filter) {
    try {
      const { rows, omitted } = await api.view(name, target, filter);
      const content = rows.length > 0 ? table(name.replace("_", " "), columns, rows) : placeholder(whenEmpty);
      render(element, content, omitted > 0 && placeholder(`${plural(omitted, "more row")} not shown.`));
    } catch (error) {
      render(element, messageBox(api.describe(error)));
    }
  }
  return { element, load };
}
