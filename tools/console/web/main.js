// Signs in, draws the frame around the pages, and refreshes the open page.

/** @import { Mode, Page, Snapshot } from "./types.js" */

import * as api from "./api.js";
import { range, redrawCharts } from "./chart.js";
import { demoPanel } from "./demo.js";
import { badge, button, field, h, messageBox, render, setOptions } from "./dom.js";
import { timeOfDay } from "./format.js";
import { askForLogin } from "./login.js";
import { activityPage } from "./pages/activity.js";
import { backupsPage } from "./pages/backups.js";
import { contentionPage } from "./pages/contention.js";
import { eventsPage } from "./pages/events.js";
import { overviewPage } from "./pages/overview.js";
import { resourcesPage } from "./pages/resources.js";
import { schemaPage } from "./pages/schema.js";
import { topologyPage } from "./pages/topology.js";

const REFRESH_MS = 2000;
const THEME_KEY = "quorate.theme";
const SIGNED_OUT_KEY = "quorate.signed-out";

/** @type {{ id: string, title: string, create: (refresh: () => void) => Page, hasDemoControls?: boolean }[]} */
const ROUTES = [
  { id: "overview", title: "Overview", create: overviewPage, hasDemoControls: true },
  { id: "topology", title: "Topology", create: topologyPage, hasDemoControls: true },
  { id: "resources", title: "Resources", create: resourcesPage },
  { id: "events", title: "Events", create: eventsPage },
  { id: "activity", title: "Statements and sessions", create: activityPage },
  { id: "contention", title: "Conflicts and locks", create: contentionPage },
  { id: "backups", title: "Backups and jobs", create: backupsPage },
  { id: "schema", title: "Schema and SQL", create: schemaPage },
];

/** Shows one page at a time, and keeps the others, so that the editor does not lose its text. */
class Frame {
  /** @type {Map<string, Page>} */
  #pages = new Map();
  /** @type {Set<Page>} The pages whose SQL is under way. */
  #loading = new Set();
  #route = ROUTES[0];
  #timer = 0;
  #requests = 0;
  /** @type {{ snapshot: Snapshot, time: number } | null} */
  #last = null;
  #links = ROUTES.map(({ id, title }) => h("a", { href: `#${id}` }, title));
  #title = h("h1", { tabindex: "-1" });
  #controls = h("div", { class: "toolbar" });
  #problem = h("div", { class: "banner" });
  #content = h("div", { class: "stack" });
  #demo;

  /**
   * @param {Mode} mode
   * @param {api.Session} session
   */
  constructor(mode, session) {
    this.#demo = mode.is_demo && session.is_superuser ? demoPanel(() => this.#refresh()) : null;
    const heading = h("header", {}, this.#title, this.#controls);
    document.body.replaceChildren(
      button("Skip to content", () => this.#title.focus(), { class: "skip" }),
      h("div", { class: "frame" }, sidebar(mode, session, this.#links), h("main", {}, heading, this.#problem, this.#content)),
    );
    addEventListener("hashchange", () => {
      this.open();
      this.#title.focus();
    });
    document.addEventListener("visibilitychange", () => this.#refresh());
  }

  open() {
    const route = ROUTES.find(({ id }) => location.hash === `#${id}`) ?? ROUTES[0];
    const page = this.#pages.get(route.id) ?? route.create(() => this.#refresh());
    this.#pages.set(route.id, page);
    this.#route = route;
    document.title = `${route.title} · Quorate`;
    this.#title.textContent = route.title;
    this.#links.forEach((link, at) => link.setAttribute("aria-current", ROUTES[at] === route ? "page" : "false"));
    this.#controls.replaceChildren(...(page.controls ?? []));
    this.#content.replaceChildren(...(route.hasDemoControls && this.#demo ? [this.#demo.element] : []), page.element);
    if (this.#last) page.show(this.#last.snapshot);
    this.#refresh();
  }

  /** A hidden tab asks for nothing, so it costs nothing and its session expires. */
  async #refresh() {
    clearTimeout(this.#timer);
    const request = ++this.#requests;
    const page = this.#pages.get(this.#route.id);
    if (document.hidden || !page) return;
    try {
      const snapshot = await api.snapshot(page.hasCharts ? range() : undefined);
      if (request === this.#requests) this.#show(page, snapshot);
    } catch (error) {
      if (request === this.#requests) this.#showOutage(error);
    }
    if (request === this.#requests) this.#timer = window.setTimeout(() => this.#refresh(), REFRESH_MS);
  }

  /**
   * @param {Page} page
   * @param {Snapshot} snapshot
   */
  #show(page, snapshot) {
    this.#last = { snapshot, time: Date.now() / 1000 };
    render(this.#problem);
    this.#content.classList.remove("stale");
    this.#demo?.show(snapshot);
    page.show(snapshot);
    if (page.load && !this.#loading.has(page)) {
      this.#loading.add(page);
      page.load().finally(() => this.#loading.delete(page));
    }
  }

  /** @param {unknown} error */
  #showOutage(error) {
    const since = this.#last ? ` This page shows the state at ${timeOfDay(this.#last.time)}.` : "";
    const status = this.#last?.snapshot.demo ? undefined : this.#last?.snapshot.reports[0]?.status;
    const others = status?.nodes.filter((node) => node.node_id !== status.node_id).map((node) => node.http_addr) ?? [];
    const hint = others.length > 0 ? `The other nodes have consoles at ${others.join(", ")}.` : null;
    render(this.#problem, messageBox({ message: api.describe(error).message + since, hint }));
    this.#content.classList.add("stale");
  }
}

/**
 * @param {Mode} mode
 * @param {api.Session} session
 * @param {HTMLElement[]} links
 */
function sidebar(mode, session, links) {
  const theme = h("select");
  setOptions(theme, [["system", "System"], ["light", "Light"], ["dark", "Dark"]], document.documentElement.dataset.theme);
  theme.addEventListener("change", () => {
    localStorage.setItem(THEME_KEY, theme.value);
    document.documentElement.dataset.theme = theme.value;
    redrawCharts();
  });
  const signOut = button("Sign out", () => {
    sessionStorage.setItem(SIGNED_OUT_KEY, "yes");
    const reload = () => location.reload();
    api.signOut().then(reload, reload);
  });
  const logo = h("img", { src: "/console/assets/icon.svg", alt: "" });
  return h(
    "aside",
    {},
    h("p", { class: "brand" }, logo, "Quorate", mode.is_demo && badge("demo", "neutral"), !mode.is_secure && badge("insecure", "warning")),
    h("nav", { "aria-label": "Pages" }, ...links),
    h("footer", {}, field("Theme", theme), h("p", { class: "account" }, h("strong", { title: "Role" }, session.user), signOut)),
  );
}

/** @param {Mode} mode */
async function ensureSession(mode) {
  if (!api.session() && !mode.is_secure && !sessionStorage.getItem(SIGNED_OUT_KEY)) {
    // If this fails, the form asks for another role or database.
    await api.signIn("admin", "", "postgres").catch(() => undefined);
  }
  for (;;) {
    const session = api.session();
    if (session) return session;
    await askForLogin(mode);
  }
}

document.documentElement.dataset.theme = localStorage.getItem(THEME_KEY) ?? "system";
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", redrawCharts);
try {
  const mode = await api.getMode();
  new Frame(mode, await ensureSession(mode)).open();
} catch (error) {
  document.body.replaceChildren(h("main", { class: "centred" }, messageBox(api.describe(error))));
}
