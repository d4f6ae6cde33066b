//! A slot that is hours behind holds the old row versions only of the tables that it may send.

use tests::connect::{config, connect, connect_as, failure, rows};
use tests::wait::poll_async;
use tests::wire::{PROTOCOL_3_0, Wire};
use tests::{Server, global};

use crate::LIMIT;
use crate::fake_kernel::{Daemon, FakeKernel};

const HOUR_MS: i64 = 3_600_000;
const SCHEMA: &str = "create schema s;
    create table listed (id int primary key, n int);
    create table s.in_schema (like listed including all);
    create table whole (like listed including all) partition by range (id);
    create table part partition of whole default;
    create table removed (like listed including all);
    create table added (like listed including all);
    create table unpublished (like listed including all);
    create publication p for table listed, whole, removed, tables in schema s";
const TABLES: [&str; 6] = ["listed", "s.in_schema", "part", "removed", "added", "unpublished"];
/// The kinds of the row changes in the feed, such as `U` for an update.
const CHANGES: &str = "select string_agg(kind, '') from (
    select chr(get_byte(data, 0)) kind from pg_logical_slot_peek_binary_changes(
        'stalled', null, null, 'proto_version', '1', 'publication_names', 'p')
    ) messages where kind in ('I', 'U', 'D', 'T')";

fn on_all_tables(statement: &str) -> String {
    TABLES.map(|table| statement.replace('?', table)).join(";")
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_slot_releases_unpublished_tables_and_still_sends_every_change() {
    let kernel = FakeKernel::new(Daemon::Timesyncd, 0);
    let mut server = Server::start(kernel.options().with(&["--version-retention=1s"]));
    let client = connect(&server).await;
    let in_other = async |server: &Server| {
        connect_as(server, config(server).dbname("other")).await.expect("connected")
    };
    rows(&client, "create database other").await;
    let other = in_other(&server).await;
    rows(&other, "create table t (id int primary key, n int); insert into t values (1, 0)").await;
    rows(&other, "select pg_create_logical_replication_slot('text', 'test_decoding')").await;
    rows(&client, SCHEMA).await;
    rows(&client, &on_all_tables("insert into ? values (1, 0), (2, 0)")).await;
    rows(&client, "select pg_create_logical_replication_slot('stalled', 'pgoutput')").await;
    let past = rows(&client, "select now()").await.remove(0);
    rows(&other, "update t set n = 1").await;
    rows(&client, &on_all_tables("update ? set n = 1 where id = 1")).await;
    rows(&client, &on_all_tables("delete from ? where id = 2")).await;
    rows(&client, "alter publication p drop table removed").await;
    rows(&client, "truncate listed").await;
    let mut expected = "UUUUDDDDT".to_owned();
    let mut past = format!("select n from unpublished as of system time '{past}'");

    for hours in [2, 4] {
        server.kill();
        kernel.set(Daemon::Timesyncd, hours * HOUR_MS);
        server.restart();
        let client = connect(&server).await;
        let is_released = || async {
            rows(&client, "update unpublished set n = n + 1").await;
            client.batch_execute(&past).await.err()
        };
        assert!(poll_async(LIMIT, is_released).await.is_some());
        assert_eq!(failure(&client, &past).await, "54000");
        assert_eq!(rows(&client, CHANGES).await, [expected.as_str()]);
        let text = "select data from pg_logical_slot_peek_changes('text', null, null)";
        let text = rows(&in_other(&server).await, text).await;
        assert_eq!(text[1], "table public.t: UPDATE: id[integer]:1 n[integer]:1");

        if hours == 2 {
            rows(&client, "alter publication p add table added").await;
            let now = rows(&client, "select now()").await.remove(0);
            past = format!("select n from unpublished as of system time '{now}'");
            rows(&client, "update added set n = 2").await;
            expected.push('U');
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn exported_snapshot_reads_unpublished_tables_until_the_next_replication_command() {
    let kernel = FakeKernel::new(Daemon::Timesyncd, 0);
    let server = Server::start(kernel.options().with(&["--version-retention=1s"]));
    let client = connect(&server).await;
    rows(&client, "create table t as select 0 n").await;
    rows(&client, "select pg_create_logical_replication_slot('older', 'pgoutput')").await;
    let before = rows(&client, "select now()").await.remove(0);
    rows(&client, "select pg_sleep(0.01); update t set n = 1").await;
    let mut feed = Wire::open(&server);
    let login = [("user", "admin"), ("database", "postgres"), ("replication", "database")];
    feed.start_up(PROTOCOL_3_0, &login);
    let created = feed.run("CREATE_REPLICATION_SLOT s LOGICAL pgoutput EXPORT_SNAPSHOT");
    let mut columns = created.iter().find(|one| one.kind == 'D').expect("a row").columns();
    let snapshot = String::from_utf8(columns.remove(2).expect("a snapshot")).expect("text");
    let import = format!(
        "begin isolation level repeatable read; set transaction snapshot '{snapshot}';
         select n from t; commit"
    );
    rows(&client, "update t set n = 2").await;
    kernel.set(Daemon::Timesyncd, 2 * HOUR_MS);
    let wait_released = async |read: &str| {
        let is_released = || async {
            let client = connect(&server).await;
            rows(&client, "update t set n = n + 1").await;
            (failure(&client, read).await == "54000").then_some(())
        };
        assert!(poll_async(LIMIT, is_released).await.is_some(), "{read}");
    };
    wait_released(&format!("select n from t as of system time '{before}'")).await;
    assert_eq!(rows(&connect(&server).await, &import).await, ["1"]);
    feed.run("IDENTIFY_SYSTEM");
    wait_released(&import).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn old_primary_with_a_stalled_slot_exports_lost_commits_of_released_tables() {
    let kernel = FakeKernel::new(Daemon::Timesyncd, 0);
    let mut old = Server::start(kernel.options().with(&["--version-retention=1s"]));
    let client = connect(&old).await;
    rows(&client, "create table t (id int primary key, v text); create table ticks (n int)").await;
    rows(&client, "select pg_create_logical_replication_slot('stalled', 'pgoutput')").await;
    let mut new = global::standby(&old, kernel.options());
    rows(&client, "insert into t values (1, 'replicated')").await;
    global::converge(&old, &new, "select v from t").await;
    new.kill();
    rows(&client, "update t set v = 'precious'").await;
    let past = rows(&client, "select now()").await.remove(0);
    let past = format!("select from t as of system time '{past}'");

    old.kill();
    kernel.set(Daemon::Timesyncd, 2 * HOUR_MS);
    old.restart();
    let is_released = || async {
        let client = connect(&old).await;
        rows(&client, "insert into ticks values (1)").await;
        client.batch_execute(&past).await.err()
    };
    assert!(poll_async(LIMIT, is_released).await.is_some());
    assert_eq!(failure(&connect(&old).await, &past).await, "54000");
    let (script, json) = global::export(&mut old, &mut new);
    assert!(script.contains("precious") && json.contains("precious"), "{script}");
}
