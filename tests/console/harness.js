// Starts servers and a browser, and drives the console as a user would.

/** @import { Browser, Locator, Page } from "playwright-core" */

import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";

import { chromium } from "playwright-core";

/** For conditions that hold within seconds on an idle machine. */
const TIMEOUT_MS = 90_000;

export const MARKUP = "<img src=x onerror=alert(1)><b>";
export const WIDE = { width: 1360, height: 900 };
export const NARROW = { width: 375, height: 700 };

/**
 * Runs `quorate` until it has printed a line that contains `ready`.
 * @param {string[]} args
 * @param {string} input
 * @param {string} ready
 */
async function start(args, input, ready) {
  const child = spawn(process.env.QUORATE_BIN, args, { stdio: ["pipe", "pipe", "inherit"] });
  const exited = once(child, "exit");
  process.on("exit", () => child.kill());
  child.stdin.write(input);
  let printed = "";
  for await (const line of createInterface({ input: child.stdout })) {
    printed += `${line}\n`;
    if (line.includes(ready)) break;
  }
  if (!printed.includes(ready)) throw new Error(`quorate ${args[0]} ended early:\n${printed}`);
  child.stdout.resume();
  return {
    printed,
    async stop() {
      child.kill();
      await exited;
    },
    async kill() {
      child.kill("SIGKILL");
      await exited;
    },
  };
}

/** @param {string[]} options of `quorate demo` */
export async function startDemo(options) {
  // The shell answers only after the sample data is loaded.
  const { printed, stop } = await start(["demo", ...options], "\\demo\n", "demo ls |");
  const [, url, password] = /console: (\S+) \(role admin, password (\S+)\)/.exec(printed);
  return { url, password, stop };
}

/**
 * @param {string} folder for its data
 * @param {string} [httpPort] any free one by default
 */
export async function startInsecureNode(folder, httpPort = "0") {
  const addresses = Object.entries({ sql: "0", http: httpPort, node: "0" }).flatMap(([name, port]) => [`--${name}-addr`, `127.0.0.1:${port}`]);
  const { printed, stop, kill } = await start(["start", "--insecure", "--data-dir", folder, ...addresses], "", "console_url");
  const { console_url: url, sql_url: sqlUrl } = JSON.parse(printed);
  return { url, sqlUrl, stop, kill };
}

/** @returns {Promise<Browser>} */
export function startBrowser() {
  return chromium.launch({
    executablePath: process.env.CHROMIUM ?? execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim(),
    args: ["--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update", "--disable-sync"],
  });
}

/** One browser tab with the console or a report. */
export class Tab {
  /** Script errors, violations of the content security policy, and requests to other origins. @type {string[]} */
  problems = [];

  /**
   * @param {Browser} browser
   * @param {string} url
   */
  static async open(browser, url) {
    const tab = new Tab(await browser.newPage({ viewport: WIDE }), url);
    await tab.page.goto(url);
    return tab;
  }

  /**
   * @param {Page} page
   * @param {string} url
   */
  constructor(page, url) {
    this.page = page;
    page.setDefaultTimeout(TIMEOUT_MS);
    page.on("pageerror", (error) => this.problems.push(String(error)));
    page.on("request", (request) => request.url().startsWith(url) || this.problems.push(`requested ${request.url()}`));
    page.on("console", (message) => {
      const isRefusal = message.text().startsWith("Failed to load resource") && message.location().url.includes("/console/api/");
      if (message.type() === "error" && !isRefusal) this.problems.push(message.text());
    });
  }

  /**
   * @param {string} role
   * @param {string} password
   */
  async signIn(role, password) {
    await this.page.getByLabel("Role").fill(role);
    await this.page.getByLabel("Password").fill(password);
    await this.page.keyboard.press("Enter");
  }

  /** @param {string} title */
  async visit(title) {
    await this.page.getByRole("link", { name: title }).click();
    await this.page.getByRole("heading", { level: 1, name: title }).waitFor();
  }

  /**
   * Saves the page light and dark, wide and narrow, if CONSOLE_SCREENSHOTS names a folder.
   * @param {string} name
   */
  async photograph(name) {
    const folder = process.env.CONSOLE_SCREENSHOTS;
    if (!folder) return;
    for (const [size, viewport] of Object.entries({ narrow: NARROW, wide: WIDE })) {
      await this.page.setViewportSize(viewport);
      for (const colorScheme of ["dark", "light"]) {
        await this.page.emulateMedia({ colorScheme });
        await this.page.screenshot({ path: `${folder}/${name}-${colorScheme}-${size}.png`, fullPage: true });
      }
    }
  }

  /**
   * @param {string} name of a drop-down list
   * @param {string} option
   */
  choose(name, option) {
    return this.page.getByRole("combobox", { name, exact: true }).selectOption(option);
  }

  /** @param {string} name */
  press(name) {
    return this.page.getByRole("button", { name, exact: true }).click();
  }

  /**
   * @param {string} title
   * @returns {Locator}
   */
  card(title) {
    return this.page.getByRole("region", { name: title, exact: true });
  }

  /**
   * Waits for a table row of a card that contains all the texts.
   * @param {string} title
   * @param {(string | RegExp)[]} texts
   */
  async row(title, ...texts) {
    const row = texts.reduce((rows, hasText) => rows.filter({ hasText }), this.card(title).locator("tbody tr")).first();
    await row.waitFor();
    return row;
  }

  /** @param {string | RegExp} text */
  see(text) {
    return this.page.getByText(text).first().waitFor();
  }

  /**
   * @param {string} sql
   * @param {string} [button]
   */
  async submit(sql, button = "Run") {
    await this.page.getByRole("textbox", { name: "SQL" }).fill(sql);
    await this.press(button);
  }

  /** Waits for the editor's statement to end, and returns its output. */
  async output() {
    await this.card("SQL").getByRole("button", { name: "Cancel", disabled: true }).waitFor();
    return this.page.locator(".output").innerText();
  }

  /**
   * @param {string} sql
   * @param {string} [button]
   */
  async run(sql, button) {
    await this.submit(sql, button);
    return this.output();
  }

  /**
   * Runs a write until it commits. On a busy machine leaders change, which aborts transactions.
   * @param {string} sql
   */
  async commit(sql) {
    const deadline = Date.now() + TIMEOUT_MS;
    for (;;) {
      const output = await this.run(sql);
      if (!output.includes("ERROR")) return;
      if (!/ERROR (40001|57P03)/.test(output) || Date.now() > deadline) throw new Error(output);
    }
  }
}
