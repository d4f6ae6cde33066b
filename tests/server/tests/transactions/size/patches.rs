//! Tests the updates that a large transaction stages as patches.
//!
//! Checks: D2, I1

use rustix::process::Signal;
use serde_json::Value;
use tests::command::assert_intact;
use tests::connect::{connect, failure, rows};
use tests::server::metric;
use tests::wait::{poll, poll_async};
use tests::{Options, Server, copies, forming, global};
use tokio::task::JoinHandle;
use tokio_postgres::Client;

use super::{LIMIT, isolated, run, spilling, value, wait_for_metric};

const PATCHES: &str = "quorate_txn_staged_patches_total";
const ROWS: u32 = 2_000;
/// Changes bytes in place, lengthens and shortens rows, replaces some entirely, and deletes others.
const CHANGE: &str = "update t set n = n + 1, tag = repeat('t', (id + n) % 9),
        pad = case when id % 11 = 0 then md5(pad) else pad end;
    delete from t where id % 100 = n";

fn load() -> String {
    format!(
        "create table t (id int primary key, n int, tag text, pad text);
         create index on t (n);
         insert into t select g, 0, 'tag', repeat(md5(g::text), 30) from generate_series(1, {ROWS}) g"
    )
}

/// The table's rows as a scan in each direction, a filter, an index and point reads show them.
async fn contents(client: &Client) -> Vec<String> {
    let queries = [
        "select md5(string_agg(t::text, ',')) from (select * from t order by id) t",
        "select md5(string_agg(t::text, ',')) from (select * from t order by id desc limit 1500) t",
        "select count(*) from t where tag = 'ttt'",
        "select md5(string_agg(pad, ',' order by id)) from t where n = 1",
        "select md5(t::text) from t where id = 1999",
        "select md5(string_agg(t::text, ',' order by id)) from t where id in (1, 2, 11, 101, 1998)",
    ];
    let mut found = Vec::new();
    for query in queries {
        found.push(value(client, query).await);
    }
    found
}

/// The contents after `statements`, on a node that stages nothing.
async fn expected(statements: &[&str]) -> Vec<Vec<String>> {
    let server = Server::start(Options::default());
    let (client, mut found) = (connect(&server).await, Vec::new());
    run(&client, &load()).await;
    for statement in statements {
        run(&client, statement).await;
        found.push(contents(&client).await);
    }
    found
}

#[tokio::test]
async fn updated_rows_pass_through_the_journal_once_also_with_a_standby() {
    let server = Server::start(Options::default().with(&["--transaction-memory", "1MiB"]));
    let (standby, client) = (global::standby(&server, Options::default()), connect(&server).await);
    run(&client, &load()).await;
    let logged = || metric(&server, "quorate_journal_written_bytes_total").expect("a metric");
    let before = logged();
    run(&client, "update t set tag = 'a longer tag'").await;
    assert!(logged() - before < 1.25 * 1_000.0 * f64::from(ROWS), "{}", logged() - before);
    assert_eq!(metric(&server, PATCHES), Some(f64::from(ROWS)));
    let changed =
        "select count(*) from t where tag = 'a longer tag' and pad = repeat(md5(id::text), 30)";
    assert_eq!(global::converge(&server, &standby, changed).await, [ROWS.to_string()]);
}

#[tokio::test]
async fn patches_give_the_same_rows_in_each_concurrency_mode() {
    let wanted = expected(&[CHANGE, CHANGE]).await;
    let server = Server::start(isolated(spilling()));
    let (client, other) = (connect(&server).await, connect(&server).await);
    run(&client, &load()).await;
    // The rows were changed after the patches' snapshot.
    run(&client, "begin; update t set tag = 'lost'").await;
    run(&other, "update t set pad = pad || 'x' where id = 900").await;
    assert_eq!(failure(&client, "commit").await, "40001");
    run(&other, "update t set pad = left(pad, -1) where id = 900").await;
    run(&client, CHANGE).await;
    assert_eq!(contents(&other).await, wanted[0]);
    run(&client, "set quorate.concurrency = locking").await;
    run(&client, &format!("begin isolation level read committed; {CHANGE}; commit")).await;
    assert_eq!(contents(&other).await, wanted[1]);
    assert_intact(&server);
}

/// Storage copies the old rows of a commit in memory, however few keys the commit has.
#[tokio::test]
async fn large_rows_are_deleted_and_shrunk_in_many_commits() {
    let server = Server::start(Options::default().with(&["--transaction-memory", "8MiB"]));
    let client = connect(&server).await;
    let applied =
        || metric(&server, "quorate_storage_applied_transactions_total").expect("a metric");
    for (table, change, left) in [
        ("table a", "update a set big = null", "100|0"),
        ("temp table b", "delete from b where id > 1", "1|1"),
    ] {
        let name = &table[table.len() - 1..];
        let load = "select g, repeat('x', 1000000) from generate_series(1, 100) g";
        run(&client, &format!("create {table} (id int primary key, big text)")).await;
        run(&client, &format!("insert into {name} {load}")).await;
        let before = applied();
        run(&client, change).await;
        // Staging and publishing take two commits, and the replaced rows need at least three more.
        assert!(applied() - before >= 5.0, "{change}: {}", applied() - before);
        assert_eq!(value(&client, &format!("select count(*), count(big) from {name}")).await, left);
    }
}

#[tokio::test]
async fn only_lost_bytes_make_a_small_transaction_staged() {
    let server = Server::start(Options::default().with(&["--transaction-memory", "1MiB"]));
    let client = connect(&server).await;
    let staged = || metric(&server, "quorate_txn_staged_total").unwrap_or(0.0);
    run(&client, "create table a as select 0 n, array(select generate_series(1, 2000)) list").await;
    run(&client, "select lo_from_bytea(7000, repeat('x', 3000000)::bytea)").await;
    let before = staged();
    run(&client, &"update a set n = n + 1;".repeat(60)).await;
    run(&client, "begin; table a; savepoint s; select lo_unlink(7000); rollback to s; commit")
        .await;
    assert_eq!(staged(), before);
    run(&client, "select lo_unlink(7000)").await;
    assert_eq!(staged(), before + 1.0);

    let digits = "repeat('1234567890', 13000)::numeric from generate_series(1, 60)";
    run(&client, &format!("create table numbers as select {digits}")).await;
    let before = staged();
    run(&client, "delete from numbers").await;
    assert_eq!(staged(), before + 1.0);
}

/// Stops the gateway's process once `CHANGE` is published. The task ends with the COMMIT.
async fn stop_after_commit_point(client: &Client, gateway: &Server) -> JoinHandle<()> {
    let changer = connect(gateway).await;
    let change = tokio::spawn(async move {
        let outcome = changer.batch_execute(CHANGE).await;
        eprintln!("the change has ended: {outcome:?}");
    });
    let is_published = || async {
        let has_ended = change.is_finished();
        let is_changed = value(client, "select n from t where id = 2").await != "0";
        (is_changed || has_ended).then_some(is_changed)
    };
    // With tiny thresholds, the change can take minutes on a busy machine.
    assert_eq!(poll_async(LIMIT * 4, is_published).await, Some(true), "{}", gateway.log());
    gateway.signal(Signal::STOP);
    change
}

fn gateway(node: &Server) -> Server {
    let flags = ["--role=gateway", "--tiny-thresholds=1", "--qp-isolation=thread"];
    let options = Options::default().with(&flags).with(&["--lease=2min"]);
    forming::join(node, vec![options]).remove(0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn unresolved_patches_are_read_restored_and_overwritten() {
    const SMALL: &str =
        "update t set tag = tag || '!' where id = 1999; delete from t where id = 1998";
    let wanted = expected(&[CHANGE, SMALL, CHANGE]).await;
    let folder = tempfile::tempdir().expect("a temporary directory");
    let archive = folder.path().join("archive");
    let node = Server::start(spilling().with(&["--archive", &archive.display().to_string()]));
    let (mut gateway, client) = (gateway(&node), connect(&node).await);
    run(&client, &load()).await;
    let change = stop_after_commit_point(&client, &gateway).await;
    gateway.kill();
    change.await.expect("does not panic");
    assert_eq!(contents(&client).await, wanted[0]);
    let restored = copies::restore_latest(&node, &archive).await.expect("restored");
    assert_eq!(contents(&connect(&restored).await).await, wanted[0]);
    assert_intact(&restored);

    let old = connect(&node).await;
    run(&old, "begin isolation level repeatable read; select from t limit 1").await;
    run(&client, SMALL).await;
    assert_eq!(contents(&client).await, wanted[1]);
    // These patches are made from rows that are still patched themselves.
    run(&client, CHANGE).await;
    assert_eq!(contents(&client).await, wanted[2]);
    assert_eq!(contents(&old).await, wanted[0]);
    assert_intact(&node);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn table_with_unresolved_patches_is_rewritten_and_decoded() {
    const REWRITE: &str = "alter table t alter n type bigint";
    let wanted = expected(&[CHANGE]).await;
    let node = Server::start(Options::default().with(&["--version-retention", "5s"]));
    let (mut gateway, client) = (gateway(&node), connect(&node).await);
    run(&client, &load()).await;
    run(&client, "select pg_create_logical_replication_slot('s', 'test_decoding')").await;
    let change = stop_after_commit_point(&client, &gateway).await;
    gateway.kill();
    change.await.expect("does not panic");
    let decoded = "select count(*) from pg_logical_slot_get_changes('s', null, null) join t
        on data = format('table public.t: UPDATE: id[integer]:%s n[integer]:%s tag[text]:%L pad[text]:%L',
                         id, n, tag, pad)";
    assert_eq!(rows(&client, decoded).await, rows(&client, "select count(*) from t").await);
    run(&client, REWRITE).await;
    assert_eq!(contents(&client).await, wanted[0]);
    // The garbage collector resolves the patches before it deletes the old copy of the table.
    run(&client, "select pg_drop_replication_slot('s')").await;
    wait_for_metric(&node, "quorate_reclaimed_ranges_total", 2.0).await;
    let is_finished = || metric(&node, "quorate_large_commits").filter(|open| *open == 0.0);
    assert!(poll(LIMIT, is_finished).is_some(), "{}", node.log());
    assert_eq!(contents(&client).await, wanted[0]);
    assert_intact(&node);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn patches_that_a_failover_loses_are_exported_as_rows() {
    for is_dropped in [false, true] {
        let mut node = Server::start(Options::default().with(&["--version-retention", "5s"]));
        let (mut gateway, client) = (gateway(&node), connect(&node).await);
        run(&client, &load()).await;
        let mut standby = global::standby(&node, Options::default());
        global::converge(&node, &standby, "select count(*) from t").await;
        standby.stop();
        let change = stop_after_commit_point(&client, &gateway).await;
        gateway.kill();
        change.await.expect("does not panic");
        let mut wanted = rows(&client, "select id, n, tag, pad from t").await;
        if is_dropped {
            run(&client, "drop table t").await;
            wait_for_metric(&node, "quorate_reclaimed_ranges_total", 1.0).await;
        }
        let (_, json) = global::export(&mut node, &mut standby);
        let lines = json.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
        let changes: Vec<Value> =
            lines.flat_map(|line| line["changes"].as_array().expect("a list").clone()).collect();
        let of = |operation| changes.iter().filter(move |change| change["operation"] == operation);
        let text = |change: &Value| {
            ["id", "n", "tag", "pad"]
                .map(|name| change["row"][name].as_str().expect("text"))
                .join("|")
        };
        // Blocks are resolved in any order, and their rows are exported in that order.
        let mut exported = Vec::from_iter(of("upsert").map(text));
        exported.sort_unstable();
        wanted.sort_unstable();
        assert_eq!(exported, wanted, "dropped: {is_dropped}");
        assert_eq!(of("delete").count(), ROWS as usize - wanted.len(), "dropped: {is_dropped}");
    }
}
