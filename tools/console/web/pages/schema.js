// The schema browser, beside the SQL editor.

/** @import { Column } from "../table.js" */
/** @import { Page, Row } from "../types.js" */

import * as api from "../api.js";
import { nodePicker } from "../cluster.js";
import { actionButton, badge, button, card, field, h, messageBox, onAction, placeholder, render, setOptions } from "../dom.js";
import { sqlEditor } from "../editor.js";
import { plural } from "../format.js";
import { table } from "../table.js";

/** @type {Record<string, string | undefined>} */
const KINDS = { r: "table", p: "partitioned table", v: "view", m: "materialized view" };

/** @returns {Page} */
export function schemaPage() {
  const [database, filter] = [h("select"), h("input", { type: "search", placeholder: "Filter", "aria-label": "Filter relations" })];
  const [list, details] = [h("div", { class: "relations" }, placeholder("Loading…")), h("div", { class: "details" })];
  const picker = nodePicker(() => reload());
  const target = () => ({ node: picker.node(), database: database.value });
  const editor = sqlEditor(target, () => reload());
  /** @type {{ rows: Row[], omitted: number }} */
  let relations = { rows: [], omitted: 0 };
  let selected = "";
  let isLoaded = false;

  const showList = () => render(list, ...relationList(relations, filter.value, selected));

  // The catalog is read when something may have changed it, and not at every refresh.
  async function reload() {
    try {
      const { rows } = await api.view("databases", { node: picker.node() });
      offerDatabases(database, rows.map((row) => row.datname ?? ""));
      relations = await api.view("relations", target());
      showList();
      await showDetails();
      isLoaded = true;
    } catch (error) {
      isLoaded = false;
      render(list, messageBox(api.describe(error)));
    }
  }

  async function showDetails() {
    const relation = relations.rows.find((row) => row.oid === selected);
    if (!relation) return render(details);
    const [columns, definitions] = await Promise.all(["columns", "definitions"].map((name) => api.view(name, target(), { relation: selected })));
    if (relation.oid === selected) render(details, relationCard(relation, columns.rows, definitions.rows));
  }

  const initial = sessionStorage.getItem(api.DATABASE_KEY) ?? api.session()?.database ?? "";
  setOptions(database, [[initial, initial]]);
  database.addEventListener("change", () => {
    sessionStorage.setItem(api.DATABASE_KEY, database.value);
    reload();
  });
  filter.addEventListener("input", showList);
  onAction(list, (/** @type {{ oid: string }} */ { oid }) => {
    selected = oid === selected ? "" : oid;
    showList();
    showDetails().catch((error) => render(details, messageBox(api.describe(error))));
  });
  onAction(details, (/** @type {{ sql: string }} */ { sql }) => editor.append(sql));

  const browser = card("Relations", "", h("div", { class: "toolbar" }, filter, button("Reload", reload)), list);
  return {
    element: h("div", { class: "schema" }, browser, h("div", { class: "stack" }, editor.element, details)),
    controls: [picker.element, field("Database", database)],
    show: picker.show,
    load: async () => (isLoaded ? undefined : reload()),
  };
}

/**
 * Keeps the selected database even if it is gone, because statements would otherwise run in another one.
 * @param {HTMLSelectElement} select
 * @param {string[]} names
 */
function offerDatabases(select, names) {
  const offered = names.includes(select.value) ? names : [select.value, ...names];
  setOptions(select, offered.map((name) => [name, names.includes(name) ? name : `${name} (not available)`]));
}

/**
 * @param {{ rows: Row[], omitted: number }} relations
 * @param {string} filter
 * @param {string} selected
 */
function relationList({ rows, omitted }, filter, selected) {
  const shown = rows.filter((row) => `${row.schema}.${row.name}`.toLowerCase().includes(filter.toLowerCase()));
  const items = shown.flatMap((row, at) => [
    row.schema !== shown[at - 1]?.schema && h("h3", {}, row.schema),
    actionButton(row.name ?? "", { oid: row.oid }, { title: KINDS[row.kind ?? ""] ?? false, "aria-pressed": String(row.oid === selected) }),
  ]);
  return [...items, shown.length === 0 && placeholder("No tables or views."), omitted > 0 && placeholder(`${plural(omitted, "more relation")} not shown.`)];
}

/**
 * @param {Row} relation
 * @param {Row[]} columns
 * @param {Row[]} definitions
 */
function relationCard(relation, columns, definitions) {
  /** @type {Column<Row>[]} */
  const columnFields = [
    ["Column", (row) => row.name],
    ["Type", (row) => row.type],
    ["Nullable", (row) => (row.not_null === "t" ? "not null" : "")],
    ["Default", columnDefault, "code"],
  ];
  /** @type {Column<Row>[]} */
  const definitionFields = [["Kind", (row) => row.kind], ["Name", (row) => row.name], ["Definition", (row) => row.definition, "code"]];
  const select = actionButton("Add a SELECT to the editor", { sql: `SELECT * FROM ${relation.quoted} LIMIT 100;` });
  return card(
    `${relation.schema}.${relation.name}`,
    KINDS[relation.kind ?? ""] ?? "",
    h("div", { class: "toolbar" }, relation.may_select === "t" ? select : badge("no SELECT privilege", "warning")),
    table("columns", columnFields, columns),
    definitions.length > 0 && table("constraints and indexes", definitionFields, definitions),
  );
}

/** @param {Row} column */
function columnDefault({ identity, generated, expression }) {
  if (identity) return `generated ${identity === "a" ? "always" : "by default"} as identity`;
  return generated ? `generated always as (${expression})` : (expression ?? "");
}
