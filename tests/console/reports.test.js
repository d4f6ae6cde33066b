// The HTML reports of `quorate consistency` and `quorate bench`, opened as files in headless Chromium.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { pathToFileURL } from "node:url";

import { MARKUP, NARROW, startBrowser, startInsecureNode, Tab, WIDE } from "./harness.js";

/** It would also end an attribute, or the title of a shape. */
const NAME = `"></title>${MARKUP}`;

const folder = mkdtempSync(join(tmpdir(), "quorate-reports-"));
const history = join(folder, "history.jsonl");
/** @type {import("playwright-core").Browser} */
let browser;

before(async () => {
  const saved = readFileSync("write-skew.jsonl", "utf8");
  writeFileSync(history, saved.replaceAll(/eu-west|ap-south|serialize access/g, JSON.stringify(NAME).slice(1, -1)));
  browser = await startBrowser();
});

after(async () => {
  await browser?.close();
  rmSync(folder, { recursive: true });
});

/**
 * Runs `quorate`, opens its report, and checks what must hold for every report.
 * @param {string} name
 * @param {number} exitCode
 * @param {string[]} args
 */
async function report(name, exitCode, ...args) {
  const file = join(folder, `${name}.html`);
  const { status, stdout, stderr } = spawnSync(process.env.QUORATE_BIN, [...args, "--report", file], { encoding: "utf8" });
  assert.equal(status, exitCode, stdout + stderr);
  const tab = await Tab.open(browser, pathToFileURL(file).href);
  assert.equal(await tab.page.locator("script, link, img, b, [onerror]").count(), 0);
  for (const viewport of [NARROW, WIDE]) {
    await tab.page.setViewportSize(viewport);
    assert.equal(await tab.page.evaluate(() => document.documentElement.scrollWidth - document.documentElement.clientWidth), 0);
  }
  assert.deepEqual(tab.problems, []);
  await tab.photograph(`report-${name}`);
  return tab;
}

test("an anomaly is drawn and explained, faults are marked, and markup stays text", async () => {
  const tab = await report("invalid", 10, "consistency", "--recheck", history, "--model", "serializable");
  assert.match(await tab.page.locator(".verdict").innerText(), /^Invalid\s+.*serializable/);
  await tab.page.getByRole("link", { name: "Anomalies in list-append" }).click();
  const anomaly = tab.page.locator("section:target details");
  const cycle = anomaly.getByRole("img", { name: "Cycle of 2 transactions" });
  assert.deepEqual((await cycle.locator(".name").allTextContents()).sort(), ["T0", "T1"]);
  assert.equal(await cycle.getByText("read-write").count(), 2);
  const explanation = await anomaly.innerText();
  for (const text of ["G2-item", "T0 did not see", "T1 did not see", NAME]) assert.ok(explanation.includes(text), explanation);

  for (const name of ["Throughput", "Latency"]) {
    const chart = tab.page.getByRole("img", { name });
    assert.equal(await chart.locator(".fault").textContent(), `1. pause ${NAME}`);
    // The fault lasts from 1 s to 2 s, and the run ends at 2.54 s.
    const [axis, fault] = [await chart.locator(".grid").first().boundingBox(), await chart.locator(".fault").boundingBox()];
    assert.deepEqual([fault.x - axis.x, fault.width].map((pixels) => ((pixels / axis.width) * 2.54).toFixed(1)), ["1.0", "1.0"]);
  }
  await tab.row("Latency", NAME, /40\s*$/);
  await tab.row("Latency", "us-east", /70\s*$/);
  await tab.row("Errors", "40001", NAME);
});

test("a history without an anomaly is valid only if it has enough commits", async () => {
  for (const [verdict, exitCode, commits] of [["valid", 0, "2"], ["inconclusive", 11, "1000"]]) {
    const tab = await report(verdict, exitCode, "consistency", "--recheck", history, "--min-commits", commits);
    assert.equal(await tab.page.locator(".verdict strong").textContent(), verdict);
    assert.equal(await tab.page.locator("details").count(), 0);
  }
});

test("a benchmark has percentiles and charts for each mode", async (context) => {
  const node = await startInsecureNode(join(folder, "data"));
  context.after(node.stop);
  const options = "--init --keys 100 --clients 2 --rate 20 --duration 2s --warmup 0s --regions all --concurrency both";
  const tab = await report("bench", 0, "bench", "app", ...options.split(" "), "--url", node.sqlUrl);
  assert.equal(await tab.page.title(), "quorate bench app");
  for (const title of ["app, optimistic mode", "app, locking mode"]) {
    const cells = await (await tab.row(title, "overall")).locator(".number").allInnerTexts();
    const [count, ...latencies] = cells.map((text) => Number(text.replaceAll(",", "")));
    assert.ok(count > 0 && latencies.length === 5 && latencies.every((time, at) => time >= (latencies[at - 1] ?? 0)), `${cells}`);
    await tab.card(title).getByRole("img", { name: "Throughput" }).locator(".line").waitFor({ state: "attached" });
    assert.equal(await tab.card(title).getByRole("img", { name: "Latency" }).locator(".line").count(), 2);
  }
});
