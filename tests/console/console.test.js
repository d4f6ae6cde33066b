// The console in headless Chromium, on a live demo of three regions. The tests run in order and share the demo,
// except the last two.

import assert from "node:assert/strict";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, afterEach, before, test } from "node:test";

import { MARKUP, NARROW, startBrowser, startDemo, startInsecureNode, Tab, WIDE } from "./harness.js";

const PAGES = ["Overview", "Topology", "Resources", "Events", "Statements and sessions", "Conflicts and locks", "Backups and jobs", "Schema and SQL"];

/** @type {Awaited<ReturnType<typeof startDemo>>} */
let demo;
/** @type {import("playwright-core").Browser} */
let browser;
/** @type {Tab} */
let admin;
/** @type {Tab} */
let intern;

before(async () => {
  [demo, browser] = await Promise.all([startDemo(["--latency", "20ms"]), startBrowser()]);
  [admin, intern] = await Promise.all([Tab.open(browser, demo.url), Tab.open(browser, demo.url)]);
});

afterEach(() => assert.deepEqual([...admin.problems.splice(0), ...intern.problems.splice(0)], []));

after(() => Promise.all([browser?.close(), demo?.stop()]));

test("signing in needs the role's password", async () => {
  await admin.signIn("admin", "wrong");
  await admin.see('password authentication failed for user "admin"');
  assert.equal(await admin.page.getByRole("navigation").count(), 0);
  await admin.signIn("admin", demo.password);
  await admin.see("Survives the loss of any node or a whole region");
});

test("the overview shows live throughput and latency", async () => {
  await admin.see("3 of 3 nodes up");
  await admin.press("Start workload");
  await admin.page.locator(".tile", { hasText: /per second, [1-9][\d.]* writing/ }).waitFor();
  await admin.card("Commit latency").locator(".u-series", { hasText: /Mean[\d.]+ m?s/ }).waitFor();
});

test("the topology shows regions, leaders, round trips, clocks and query processors", async () => {
  await admin.visit("Topology");
  for (const [at, region] of ["eu-west", "us-east", "ap-south"].entries()) {
    await admin.card(region).getByRole("heading", { name: `Node ${at + 1}` }).waitFor();
    const trips = await admin.row("Round-trip times", region, /ms.*ms/);
    const times = (await trips.getByRole("cell").allInnerTexts()).filter((text) => text.endsWith(" ms"));
    assert.ok(times.every((time) => parseFloat(time) >= 20), `${times}`);
    await admin.row("Clocks", region, /ms/);
    await admin.row("Placement", region, "all");
    await admin.row("Query processors", region, "serving");
  }
  await admin.row("Journals", /eu-west|us-east|ap-south/, "1, 2, 3");
  await admin.photograph("topology");
});

test("each node has a line for CPU, memory and disk", async () => {
  await admin.visit("Resources");
  for (const node of [1, 2, 3]) {
    for (const [title, unit] of [["CPU", "%"], ["Memory", " [MG]iB"], ["Disk", "%"]]) {
      await admin.card(title).locator(".u-series", { hasText: new RegExp(`Node ${node}[\\d.]+${unit}`) }).waitFor();
    }
  }
  await admin.photograph("resources");
});

test("the workload's statements, sessions and hot key show up", async () => {
  await admin.visit("Statements and sessions");
  await admin.row("Statements", "UPDATE accounts", "3 nodes");
  await admin.row("Sessions", "demo workload", /^3\d{6}/);
  assert.doesNotMatch(await admin.card("Statements").innerText(), /console_view/);
  await admin.photograph("activity");
  await admin.visit("Conflicts and locks");
  await admin.row("Hot keys", "public.accounts", "(1)");
  await admin.row("Latest conflicts", "public.accounts", "demo workload");
  await admin.photograph("contention");
  await admin.visit("Overview");
  await admin.page.getByLabel("Range").selectOption("1 minute");
  await admin.photograph("overview");
  await admin.press("Stop workload");
  await admin.see("workload stopped");
});

test("the editor runs scripts, keeps a transaction and draws plans", async () => {
  await admin.visit("Schema and SQL");
  await admin.press("accounts");
  await admin.row("public.accounts", "balance", "numeric(12,2)");
  await admin.row("public.accounts", "CREATE INDEX accounts_region_idx");
  assert.match(await admin.run("BEGIN; DELETE FROM accounts WHERE id = 7; SELECT null AS a, '' AS b"), /DELETE 1 in the open transaction\s+a\s+b\s+NULL/);
  await admin.see("transaction open in postgres");
  assert.match(await admin.run("ROLLBACK; SELECT count(*) FROM accounts"), /999/);
  assert.match(await admin.run("SELECT generate_series(1, 1200)"), /showing 1,000 rows; 200 more rows did not fit/);
  assert.match(await admin.run("SELECT region, count(*) FROM accounts GROUP BY 1", "Explain analyze"), /Aggregate.*Scan.*accounts.*999/s);
  await admin.photograph("schema");
  assert.match(await admin.run("SELECT nothing"), /42703.*"nothing" does not exist/);
  await admin.submit("SELECT pg_sleep(600)");
  await admin.page.getByRole("button", { name: "Cancel" }).click({ delay: 200 });
  assert.match(await admin.output(), /57014/);
});

test("markup in names, values, errors and query text stays text", async () => {
  await admin.commit(`CREATE TABLE "${MARKUP}" ("${MARKUP}" text DEFAULT '${MARKUP}'); INSERT INTO "${MARKUP}" DEFAULT VALUES`);
  await admin.press(MARKUP);
  await admin.row(`public.${MARKUP}`, `'${MARKUP}'`);
  await admin.press("Add a SELECT to the editor");
  await admin.page.keyboard.press("Control+Enter");
  assert.equal((await admin.output()).split(MARKUP).length, 3);
  assert.equal(await admin.page.locator("main img, main b").count(), 0);
  assert.ok((await admin.run(`SELECT '${MARKUP}'::int`)).includes(MARKUP));
  assert.equal(await admin.page.locator("main img, main b").count(), 0);
  await admin.visit("Statements and sessions");
  await admin.row("Statements", MARKUP);
  await admin.row("Sessions", MARKUP);
  assert.equal(await admin.page.locator("main img, main b").count(), 0);
  await admin.visit("Events");
  await admin.row("Schema and roles", "CREATE TABLE", MARKUP);
  await admin.row("Cluster", "node 3 joined");
  assert.equal(await admin.page.locator("main img, main b").count(), 0);
  await admin.photograph("events");
});

test("a conflict in another database shows both sides, as far as the role may read them", async () => {
  await admin.visit("Schema and SQL");
  await admin.commit(`CREATE DATABASE "${MARKUP}"`);
  await admin.commit("CREATE ROLE clerk LOGIN PASSWORD 'clerk-password'");
  const clerk = await Tab.open(browser, demo.url);
  await clerk.signIn("clerk", "clerk-password");
  await clerk.visit("Schema and SQL");
  for (const tab of [admin, clerk]) await tab.choose("Database", MARKUP);
  await admin.commit(`CREATE TABLE "${MARKUP}" (id text PRIMARY KEY, won int, lost int);
    INSERT INTO "${MARKUP}" VALUES ('${MARKUP}'); GRANT UPDATE ON "${MARKUP}" TO clerk`);
  // On a busy machine, a change of leader can abort the transaction before the conflict does.
  for (let attempt = 0; attempt < 5; attempt++) {
    await Promise.all([admin.choose("Node", "2"), clerk.choose("Node", "3")]);
    await clerk.run(`BEGIN; SET application_name = '${MARKUP}'; COMMIT; BEGIN; UPDATE "${MARKUP}" SET lost = 1`);
    await admin.commit(`UPDATE "${MARKUP}" SET won = 1`);
    await clerk.run("COMMIT");
    if (/row conflict/.test(await admin.run("SELECT cause FROM sys.conflicts WHERE role_name = 'clerk'"))) break;
  }

  await admin.visit("Conflicts and locks");
  const row = await admin.row("Latest conflicts", "row conflict", "40001", /SET lost.*clerk.*ap-south.*SET won.*admin.*us-east/);
  // The database, the table, the key, both statements, and the loser's application.
  assert.equal((await row.innerText()).split(MARKUP).length - 1, 6);
  await admin.choose("Database", MARKUP);
  await admin.choose("Node", "1");
  await admin.see("No conflicts.");
  await admin.choose("Node", "3");
  await admin.row("Hot keys", `(${MARKUP})`);
  await admin.row("Latest conflicts", "clerk");
  assert.doesNotMatch(await admin.page.locator("main").innerText(), /accounts/);
  assert.equal(await admin.page.locator("main img, main b").count(), 0);
  assert.equal(await admin.page.getByLabel("Range").inputValue(), "60", "the range that was chosen on the overview");
  await admin.photograph("conflict");
  for (const name of ["Node", "Database"]) await admin.choose(name, "All");

  await clerk.visit("Conflicts and locks");
  await clerk.see("one database at a time");
  await clerk.choose("Database", MARKUP);
  await clerk.row("Latest conflicts", /SET lost.*<insufficient privilege>admin/);
  assert.doesNotMatch(await clerk.page.locator("main").innerText(), /SET won|\(id\)=\(<img/);
  await admin.visit("Schema and SQL");
  await admin.commit("GRANT pg_monitor TO clerk");
  await clerk.choose("Database", "All");
  await clerk.row("Latest conflicts", "SET won");
  assert.deepEqual(clerk.problems, []);
  await clerk.page.close();
});

test("statements can be filtered and sorted, and a slow one shows its plan", async () => {
  await admin.visit("Schema and SQL");
  await admin.choose("Node", "2");
  await admin.commit(`SET LOCAL auto_explain.log_min_duration = '10ms'; SELECT pg_sleep(0.02) FROM "${MARKUP}" WHERE won = 1`);
  await admin.commit(`INSERT INTO "${MARKUP}" SELECT generate_series(1, 776)`);
  await admin.commit(`SELECT sum(won) FROM "${MARKUP}"`);
  await admin.choose("Node", "1");
  await admin.choose("Database", "postgres");

  await admin.visit("Statements and sessions");
  await admin.choose("Database", MARKUP);
  await admin.choose("Node", "3");
  await admin.card("Sessions").getByText(/^2\d{6}$/).first().waitFor({ state: "detached" });
  await admin.row("Statements", "SET lost", "clerk");
  await admin.see("No plans.");
  await admin.choose("Node", "2");
  await admin.choose("Sort by", "Rows read");
  await admin.card("Statements").locator("tbody tr:first-child", { hasText: /sum\(won\).*777/ }).waitFor();
  await admin.row("Slow statements", "us-east", "pg_sleep", /Scan on "?<img src=x/);
  await admin.row("Sessions", /^2\d{6}/, "sum(won)");
  assert.doesNotMatch(await admin.page.locator("main").innerText(), /SET lost|accounts/);
  assert.equal(await admin.page.locator("main img, main b").count(), 0);
  await admin.photograph("statements");
  for (const name of ["Node", "Database"]) await admin.choose(name, "All");
});

test("backups show the restorable window, and jobs their result", async () => {
  await admin.visit("Schema and SQL");
  await admin.commit("CREATE INDEX ASYNC by_owner ON accounts (owner)");
  await admin.visit("Backups and jobs");
  await admin.row("Restorable window", /\d{4}-\d\d-\d\dT.*\d{4}-\d\d-\d\dT/);
  await admin.row("Jobs", "by_owner", "succeeded", "100%");
  await admin.photograph("backups");
});

test("an unprivileged role has only its own privileges", async () => {
  await admin.visit("Schema and SQL");
  await admin.commit("CREATE ROLE intern LOGIN PASSWORD 'intern-password'");
  await admin.commit("SELECT pg_advisory_lock(-42), 'confidential'");
  await intern.signIn("intern", "intern-password");
  await intern.see("3 of 3 nodes up");
  assert.equal(await intern.card("Demo controls").count(), 0);
  const status = await intern.page.evaluate(async () => {
    const headers = { "Content-Type": "application/json", Authorization: `Bearer ${JSON.parse(sessionStorage["quorate.session"]).token}` };
    return (await fetch("/console/api/demo", { method: "POST", headers, body: '{"action":"kill","node":1}' })).status;
  });
  assert.equal(status, 403);

  await intern.visit("Statements and sessions");
  const session = await intern.row("Sessions", "admin", "<insufficient privilege>");
  await session.getByRole("button", { name: "Cancel" }).click();
  await intern.see("42501");
  assert.doesNotMatch(await intern.page.locator("main").innerText(), /confidential|UPDATE accounts/);
  await intern.visit("Conflicts and locks");
  assert.doesNotMatch(await (await intern.row("Hot keys", "public.accounts")).innerText(), /\(id\)/);
  await intern.visit("Schema and SQL");
  assert.match(await intern.run("SELECT * FROM accounts"), /42501.*permission denied/);
});

test("a lock wait shows up, and its statement can be cancelled", async () => {
  await intern.submit("SELECT pg_advisory_lock(-42)");
  await admin.visit("Conflicts and locks");
  await admin.row("Lock waits", "advisory -42", /ExclusiveLock\d{7}/);
  await admin.visit("Statements and sessions");
  await (await admin.row("Sessions", "intern", "pg_advisory_lock")).getByRole("button", { name: "Cancel" }).click();
  assert.match(await intern.output(), /57014/);
});

test("signing out ends the session", async () => {
  await intern.press("Sign out");
  await intern.page.getByLabel("Password").waitFor();
  await admin.card("Sessions").locator("tr", { hasText: "intern" }).first().waitFor({ state: "detached" });
});

test("a session whose password is no longer accepted asks to sign in again", async () => {
  assert.equal(await intern.page.getByRole("alert").count(), 0);
  await intern.signIn("intern", "intern-password");
  await intern.visit("Schema and SQL");
  await intern.commit("BEGIN");
  await admin.visit("Schema and SQL");
  await admin.commit("ALTER ROLE intern PASSWORD 'changed'");
  await intern.page.locator("form.login").getByText("sign in again").waitFor();
  await intern.signIn("intern", "changed");
  await intern.see("its transaction in postgres was rolled back");
  await intern.press("Sign out");
  await intern.page.getByLabel("Password or token").waitFor();
  assert.equal(await intern.page.getByRole("alert").count(), 0);
});

test("every page fits a narrow screen and can be reached by keyboard", async () => {
  await admin.page.setViewportSize(NARROW);
  for (const title of PAGES) {
    await admin.page.getByRole("link", { name: title }).press("Enter");
    await admin.page.locator("h1:focus", { hasText: title }).waitFor();
    await admin.page.waitForFunction(() => document.documentElement.scrollWidth === document.documentElement.clientWidth);
  }
  await admin.page.setViewportSize(WIDE);
});

test("a killed node shows up, the console goes on, and the node comes back", async () => {
  await admin.visit("Overview");
  await admin.press("Kill: node 1");
  await admin.row("Nodes", "eu-west", "stopped");
  await admin.see("2 of 3 nodes up");
  await admin.see("one more node failure may stop it");
  await admin.visit("Schema and SQL");
  assert.match(await admin.run("SELECT 1"), /new SQL session.*nothing was run/s);
  await admin.commit("UPDATE accounts SET owner = 'survivor' WHERE id = 5");
  await admin.visit("Conflicts and locks");
  await admin.see("Node 1 did not report its conflicts.");
  await admin.row("Latest conflicts", "clerk");
  await admin.visit("Overview");
  await admin.press("Restart: node 1");
  await admin.see("Survives the loss of any node or a whole region");
});

test("a cut link shows up and heals", async () => {
  await admin.visit("Topology");
  await admin.press("Cut link");
  await admin.row("Round-trip times", "eu-west", /via 3|no answer/);
  await admin.press("Heal links");
  await admin.card("Round-trip times").locator(".badge").first().waitFor({ state: "detached" });
});

test("a standby shows its lag, and a switchover makes it the primary", async () => {
  await Promise.all([admin.page.close(), intern.page.close(), demo.stop()]);
  demo = await startDemo(["--regions", "1", "--standbys", "1", "--empty"]);
  admin = await Tab.open(browser, demo.url);
  await admin.signIn("admin", demo.password);
  await admin.see("1 of 1 standby cluster replicating");
  await admin.visit("Topology");
  await admin.row("Standby clusters", "standby", /[\d.]+ m?s$/);
  await admin.press("Switch over: node 2");
  await admin.see("now accepts writes");
  await admin.row("Standby clusters", "standby", "eu-west");
});

test("an insecure node needs no password, and its page says when the node is gone", async (context) => {
  const folder = mkdtempSync(join(tmpdir(), "quorate-console-"));
  const node = await startInsecureNode(folder);
  context.after(() => node.stop().then(() => rmSync(folder, { recursive: true })));
  admin = await Tab.open(browser, node.url);
  await admin.see("Single node: it survives no failure");
  assert.equal(await admin.card("Demo controls").count(), 0);
  await node.stop();
  await admin.see(/No answer from .* This page shows the state at/);
});
