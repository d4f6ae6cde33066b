//! Tests what a slot retains, and how it ends: by age, by size, and with its session or database.

use tests::connect::{config, connect, connect_as, failure, rows};
use tests::server::metric;
use tests::wait::{poll, poll_async};
use tests::{Options, Server, forming};

use super::{LIMIT, create_slot, get_changes, wait_for};

const STATUS: &str = "select wal_status from pg_replication_slots";
const COUNT: &str = "select count(*) from pg_replication_slots";

/// Waits until the slot `s` is reported as invalid for this reason, in SQL and in the status.
async fn assert_invalidated(server: &Server, reason: &str) {
    wait_for(server, STATUS, "lost").await;
    let error = connect(server).await.batch_execute(&get_changes("s")).await.expect_err("invalid");
    let error = error.as_db_error().expect("an SQL error");
    assert_eq!(error.message(), "can no longer get changes from replication slot \"s\"");
    assert!(error.detail().is_some_and(|detail| detail.contains(reason)), "{error:?}");
    let messages = || forming::status(server)["messages"].to_string();
    let shown = poll(LIMIT, || messages().contains("Replication slot s is invalid").then_some(()));
    assert!(shown.is_some(), "{}", messages());
}

/// Writes until the row versions at `time` are garbage collected.
pub async fn wait_collected(server: &Server, time: &str) {
    let client = connect(server).await;
    let past = format!("select n from noise as of system time '{time}'");
    let is_collected = || async {
        rows(&client, "update noise set n = n + 1").await;
        (failure(&client, &past).await == "72000").then_some(())
    };
    assert!(poll_async(LIMIT, is_collected).await.is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn slot_keeps_old_rows_and_journal_entries_through_a_crash() {
    let mut server = Server::start(Options::default().with(&["--version-retention=1s"]));
    let client = connect(&server).await;
    let schema = "create table noise as select 0 n; create table t (id int primary key, v text);
                  alter table t replica identity full; insert into t values (1, 'old')";
    rows(&client, schema).await;
    let before = rows(&client, "select now()").await.remove(0);
    rows(&client, "select pg_sleep(0.01); update noise set n = 1").await;
    create_slot(&client, "s").await;
    rows(&client, "update t set v = 'new'").await;
    let after = rows(&client, "select now()").await.remove(0);
    rows(&client, "drop table t").await;
    server.kill();
    server.restart();
    // Garbage collection runs up to the slot, and has had the time to pass it.
    wait_collected(&server, &before).await;
    wait_for(&server, &format!("update noise set n = 0 returning now() - '{after}' > '4s'"), "t")
        .await;
    let client = connect(&server).await;
    let expected = "table public.t: UPDATE: old-key: id[integer]:1 v[text]:'old' \
                    new-tuple: id[integer]:1 v[text]:'new'";
    assert_eq!(rows(&client, &get_changes("s")).await[1], expected);
    wait_collected(&server, &after).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn abandoned_slot_is_invalidated_by_age_and_then_retains_nothing() {
    let options = ["--max-slot-age=5s", "--version-retention=1s"];
    let server = Server::start(Options::default().with(&options));
    let client = connect(&server).await;
    create_slot(&client, "s").await;
    let time = rows(&client, "create table noise as select 0 n; select now()").await.remove(0);
    assert_invalidated(&server, "--max-slot-age").await;
    assert_eq!(metric(&server, "quorate_replication_slots{state=\"invalid\"}"), Some(1.0));
    wait_collected(&server, &time).await;
    rows(&client, "select pg_drop_replication_slot('s')").await;
    assert_eq!(rows(&client, COUNT).await, ["0"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn slot_outlasts_a_quiet_period_while_peeks_find_nothing() {
    let options = ["--max-slot-age=5s", "--version-retention=1s"];
    let server = Server::start(Options::default().with(&options));
    let client = connect(&server).await;
    let schema = "create table t (id int primary key); create publication nothing;
                  create publication everything for all tables";
    rows(&client, schema).await;
    rows(&client, "select pg_create_logical_replication_slot('binary', 'pgoutput')").await;
    rows(&client, "insert into t values (1)").await;
    create_slot(&client, "text").await;
    create_slot(&client, "unused").await;
    let peek = |publication: &str| {
        format!(
            "select count(*) from pg_logical_slot_peek_binary_changes('binary', null, null,
             'proto_version', '1', 'publication_names', '{publication}')"
        )
    };
    let (text, nothing) =
        ("select data from pg_logical_slot_peek_changes('text', null, null)", peek("nothing"));
    let confirmed = "select confirmed_flush_lsn from pg_replication_slots order by slot_name";
    let (before, unused) =
        (rows(&client, confirmed).await, format!("{STATUS} where slot_name = 'unused'"));
    let is_over = || async {
        assert_eq!(rows(&client, text).await, [""; 0]);
        assert_eq!(rows(&client, &nothing).await, ["0"]);
        rows(&client, "select pg_sleep(0.2)").await;
        (rows(&client, &unused).await == ["lost"]).then_some(())
    };
    assert!(poll_async(LIMIT, is_over).await.is_some());
    assert_eq!(rows(&client, confirmed).await, before);
    // The peeks have not consumed what another publication has: BEGIN, Relation, INSERT, COMMIT.
    assert_eq!(rows(&client, &peek("everything")).await, ["4"]);
    rows(&client, "insert into t values (2)").await;
    assert_eq!(rows(&client, text).await[1], "table public.t: INSERT: id[integer]:2");
}

#[tokio::test(flavor = "multi_thread")]
async fn abandoned_slot_is_invalidated_when_the_journal_outgrows_its_limit() {
    let server = Server::start(Options::default().with(&["--max-slot-retention=1MiB"]));
    let client = connect(&server).await;
    rows(&client, "create table t (v text)").await;
    create_slot(&client, "s").await;
    let is_lost = || async {
        rows(&client, "insert into t select repeat('x', 4 << 20) from pg_sleep(0.05)").await;
        (rows(&client, STATUS).await == ["lost"]).then_some(())
    };
    assert!(poll_async(LIMIT, is_lost).await.is_some());
    assert_invalidated(&server, "--max-slot-retention").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn slot_finds_its_old_rows_after_they_have_moved_to_a_new_node() {
    let options = Options::default().with(&["--version-retention=3s"]);
    let nodes = forming::nodes(3, &options);
    let client = connect(&nodes[0]).await;
    let schema =
        "create table t (id bigint primary key, v text); alter table t replica identity full;
                  insert into t select g * 4096, 'old' from generate_series(1, 500) g";
    rows(&client, schema).await;
    create_slot(&client, "s").await;
    rows(&client, "update t set v = 'new'").await;
    let added = forming::join(&nodes[0], vec![options.with(&["--locality=region=here,zone=z0"])]);
    let divided = || forming::wait_placed(&added[0]).into_iter().find(|held| *held < 256);
    assert!(tests::wait::poll(forming::PLACED_LIMIT, divided).is_some());
    let updates = "select count(*) from pg_logical_slot_peek_changes('s', null, null)
                   where data like '%UPDATE: old-key:%old%new%'";
    for node in [&nodes[0], &added[0]] {
        wait_for(node, updates, "500").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn slots_end_with_their_session_or_database() {
    let server = Server::start(Options::default());
    let (client, owner) = (connect(&server).await, connect(&server).await);
    rows(&owner, "select pg_create_logical_replication_slot('temp', 'test_decoding', true)").await;
    assert_eq!(failure(&client, &get_changes("temp")).await, "55006");
    drop(owner);
    wait_for(&server, COUNT, "0").await;

    rows(&client, "create database other").await;
    let other = connect_as(&server, config(&server).dbname("other")).await.expect("connected");
    create_slot(&other, "theirs").await;
    assert_eq!(failure(&client, &get_changes("theirs")).await, "55000");
    rows(&client, "create table elsewhere as select 1").await;
    assert_eq!(rows(&other, &get_changes("theirs")).await, [""; 0]);
    rows(&client, "drop database other with (force)").await;
    wait_for(&server, COUNT, "0").await;
}
