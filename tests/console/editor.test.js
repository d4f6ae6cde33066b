// The SQL editor runs a statement once, where its user sees it, and states the outcome. The tests share one node.

import assert from "node:assert/strict";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, afterEach, before, beforeEach, test } from "node:test";

import { startBrowser, startInsecureNode, Tab } from "./harness.js";

const SQL_ROUTE = "**/console/api/sql";
const SLEEPER = "FROM pg_stat_activity WHERE state = 'active' AND query LIKE '%pg_sleep(600)%' AND pid <> pg_backend_pid()";

const folder = mkdtempSync(join(tmpdir(), "quorate-editor-"));
/** @type {Awaited<ReturnType<typeof startInsecureNode>>} */
let node;
/** @type {import("playwright-core").Browser} */
let browser;
/** @type {Tab} */
let user;
/** Another sign-in, which sees only what is committed. @type {Tab} */
let witness;

const openEditor = async () => {
  const tab = await Tab.open(browser, node.url);
  await tab.visit("Schema and SQL");
  return tab;
};
const rows = async () => /<(.*)>/.exec(await witness.run("SELECT '<' || coalesce(string_agg(a::text, ' ' ORDER BY a), '') || '>' FROM t"))?.[1];
const status = () => user.card("SQL").getByRole("status").innerText();

async function waitForSleeper() {
  while (!(await witness.run(`SELECT 'asleep' ${SLEEPER}`)).includes("asleep"));
}

before(async () => {
  [node, browser] = await Promise.all([startInsecureNode(folder), startBrowser()]);
  witness = await openEditor();
  await witness.commit("CREATE TABLE t (a int)");
});

beforeEach(async () => {
  await witness.commit("DELETE FROM t");
  user = await openEditor();
});

afterEach(async () => {
  assert.deepEqual(user.problems, []);
  await user.page.close();
});

after(async () => {
  await Promise.all([browser?.close(), node?.stop()]);
  rmSync(folder, { recursive: true });
});

test("a double click and a held key each run a statement once", async () => {
  const { mouse, keyboard } = user.page;
  const run = user.page.getByRole("button", { name: "Run", exact: true });
  // Each repetition comes after the first run has ended, as it does with a fast statement.
  await user.run("INSERT INTO t VALUES (1)");
  await mouse.down({ clickCount: 2 });
  await mouse.up({ clickCount: 2 });
  await user.output();
  assert.equal(await rows(), "1");
  for (const [element, keys] of [[run, ["Enter"]], [user.page.getByRole("textbox", { name: "SQL" }), ["Control", "Enter"]]]) {
    await element.focus();
    for (const key of [...keys, "Enter", "Enter"]) {
      await keyboard.down(key);
      await user.output();
    }
    for (const key of keys) await keyboard.up(key);
  }
  assert.equal(await rows(), "1 1 1");
});

test("each write shows whether it is committed, and a plan changes nothing", async () => {
  const script = "INSERT INTO t VALUES (1); COMMIT; INSERT INTO t VALUES (2); SELECT 1 / 0";
  assert.match(await user.run(script), /INSERT 0 1 committed.*INSERT 0 1 rolled back.*22012.*rolled back/s);
  await user.photograph("outcomes");
  assert.match(await user.run("DELETE FROM t", "Explain analyze"), /ran, and was rolled back/);
  assert.match(await user.run("BEGIN; INSERT INTO t VALUES (3)"), /INSERT 0 1 in the open transaction/);
  await user.run("DELETE FROM t", "Explain analyze");
  assert.match(await user.run("COMMIT"), /COMMIT committed/);
  assert.equal(await rows(), "1 3");
});

test("an open transaction stays visible after a reload and a failed request", async () => {
  await user.run("BEGIN; INSERT INTO t VALUES (1)");
  await user.page.reload();
  await user.see("transaction open in postgres");
  await user.page.route(SQL_ROUTE, (route) => route.abort(), { times: 1 });
  assert.match(await user.run("COMMIT"), /did not reach the node\s+nothing was run/);
  assert.match(await user.run(`SELECT '${"x".repeat(1 << 20)}'`), /nothing was run/);
  assert.match(await status(), /transaction open in postgres/);
  await user.press("Roll back");
  assert.match(await user.output(), /ROLLBACK rolled back/);
  assert.doesNotMatch(await status(), /transaction/);
  assert.equal(await rows(), "");
});

test("the outcome of a run arrives after its reply was lost, or its page reloaded", async () => {
  await user.page.route("**/console/api/settle", (route) => route.abort());
  await user.page.route(SQL_ROUTE, (route) => route.fetch().then(() => route.abort()), { times: 1 });
  await user.submit("INSERT INTO t VALUES (1)");
  await user.see("The outcome of the last run is not known yet");
  await user.page.keyboard.press("Enter");
  await user.page.unrouteAll();
  assert.match(await user.output(), /INSERT 0 1 committed/);

  await user.submit("INSERT INTO t VALUES (2); SELECT pg_sleep(600)");
  await waitForSleeper();
  await user.page.reload();
  await user.see("its transaction have changed nothing");
  assert.equal(await rows(), "1");
});

test("a duplicated tab runs nothing in a transaction that it has not shown", async () => {
  await user.run("SELECT 1");
  const [page] = await Promise.all([user.page.waitForEvent("popup"), user.page.evaluate("void open(location.href)")]);
  const twin = new Tab(page, node.url);
  await twin.see("The last run of this SQL session");
  await twin.run("BEGIN");
  assert.match(await user.run("INSERT INTO t VALUES (1)"), /another tab.*nothing was run.*BEGIN/s);
  assert.match(await status(), /transaction open/);
  await user.run("ROLLBACK");
  assert.match(await twin.run("INSERT INTO t VALUES (2)"), /nothing was run/);
  assert.equal(await rows(), "");
  await page.close();
});

test("after a lost transaction, nothing runs until it is rolled back", async () => {
  await user.run("BEGIN; INSERT INTO t VALUES (1)");
  await user.submit("SELECT pg_sleep(600)");
  await waitForSleeper();
  await witness.run(`SELECT pg_terminate_backend(pid) ${SLEEPER}`);
  assert.match(await user.output(), /SQL session ended.*rolled back/s);
  await user.photograph("lost-transaction");
  for (const sql of ["INSERT INTO t VALUES (2)", "COMMIT"]) assert.match(await user.run(sql), /nothing was run/);
  assert.match(await status(), /transaction lost/);
  await user.run("ROLLBACK");
  assert.match(await user.run("INSERT INTO t VALUES (3)"), /committed/);
  assert.equal(await rows(), "3");
});

test("the chosen database stays chosen, even after it is dropped", async () => {
  await witness.commit("CREATE DATABASE shop");
  await user.press("Reload");
  await user.choose("Database", "shop");
  await user.run("BEGIN");
  await user.choose("Database", "postgres");
  assert.match(await user.run("INSERT INTO t VALUES (1)"), /open in database "shop".*nothing was run/s);
  await user.choose("Database", "shop");
  await user.page.reload();
  assert.match(await user.run("ROLLBACK; SELECT current_database()"), /current_database\s+shop/);
  await witness.commit("DROP DATABASE shop WITH (FORCE)");
  await user.press("Reload");
  await user.page.getByRole("option", { name: "shop (not available)" }).waitFor({ state: "attached" });
  for (const reason of [/SQL session ended/, /3D000/]) assert.match(await user.run("INSERT INTO t VALUES (2)"), reason);
  assert.equal(await rows(), "");
});

test("a restart of the node says what has become of a transaction and of a run", async () => {
  await witness.run("BEGIN");
  await user.page.route(SQL_ROUTE, () => undefined, { times: 1 });
  await user.submit("INSERT INTO t VALUES (1)");
  await node.kill();
  node = await startInsecureNode(folder, new URL(node.url).port);
  await witness.see("its transaction in postgres was rolled back, unless you had committed it in a duplicate");
  await user.see("Your last run may or may not have committed");
  await user.photograph("restart");
});
