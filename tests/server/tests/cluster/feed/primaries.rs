//! Tests slots through switchovers and failovers.

use pgoutput::{Lsn, SenderMessage};
use serde_json::json;
use tests::connect::{config, connect, connect_as, failure, rows};
use tests::wire::frontend;
use tests::{Options, Server, global};

use super::streaming::{open, start, start_command, transaction};
use super::{check_lsns, create_slot, get_changes, wait_for};

const PEEK: &str = "select lsn || ' ' || xid || ' ' || data
                    from pg_logical_slot_peek_changes('s', null, null, 'include-timestamp', 'on')";
const SCHEMA: &str = "
    create table t (id int primary key, v text, u int unique); alter table t replica identity full;
    create table hits (id int primary key, n bigint default 0 with (merge = delta));
    insert into hits values (1); insert into t values (0, '', 0)";

async fn run(server: &Server, sql: &str) -> Vec<String> {
    rows(&connect(server).await, sql).await
}

/// Transactions of each kind that the decoder knows, most of them on the same rows.
async fn write_round(server: &Server, round: u32) {
    let client = connect(server).await;
    for step in 1..=12 {
        let id = round * 100 + step;
        for sql in [
            format!("insert into t values ({id}, 'new', {id})"),
            format!("update t set v = repeat('{id}', {}) where id = 0", step % 3 * 4_000),
            "update hits set n = n + 1".to_owned(),
            format!("update t set u = -u where id in (0, {id}); select pg_current_xact_id()"),
            format!("delete from t where id = {id} - 2"),
            format!("select pg_logical_emit_message({}, 'p', '{id}')", step % 2 == 0),
        ] {
            rows(&client, &sql).await;
        }
    }
    for sql in [
        "create table made as select 1 id",
        "alter table made add b int default 7",
        "update made set b = 8",
        "truncate made; insert into made values (2)",
        "alter table made alter b type text; insert into made values (3)",
        "insert into made select g, repeat('x', 4000) from generate_series(4, 900) g",
        "drop table made",
    ] {
        rows(&client, sql).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lagging_slot_sends_the_same_changes_after_each_change_of_primary() {
    let options = Options::adjudicators(2).with(&["--version-retention=2s"]);
    let mut east = Server::start(options.clone());
    run(&east, SCHEMA).await;
    create_slot(&connect(&east).await, "s").await;
    // The standby is seeded after these, and combines many of them when it catches up.
    write_round(&east, 1).await;
    let mut west = global::standby(&east, options.with(&["--qp-isolation=process"]));
    write_round(&east, 2).await;
    let take = "select count(*) from pg_logical_slot_get_changes('s', null, 20)";
    run(&east, take).await;
    let unread = run(&east, PEEK).await;
    assert_eq!(global::switchover(&west)["lost_slots"], json!([]));
    global::wait_role(&west, "primary", 2);
    assert!(run(&west, PEEK).await == unread);
    global::wait_role(&east, "standby", 2);
    assert_eq!(failure(&connect(&east).await, &get_changes("s")).await, "0A000");
    assert_eq!(
        failure(&connect(&east).await, "select pg_drop_replication_slot('s')").await,
        "25006"
    );

    write_round(&west, 3).await;
    west.kill();
    west.restart();
    run(&west, take).await;
    let unread = run(&west, PEEK).await;
    assert_eq!(global::switchover(&east)["lost_slots"], json!([]));
    global::wait_role(&east, "primary", 3);
    assert!(run(&east, PEEK).await == unread);

    write_round(&east, 4).await;
    let unread = run(&east, PEEK).await;
    run(&east, "create sequence last").await;
    global::converge(&east, &west, "select count(*) from pg_class where relname = 'last'").await;
    east.kill();
    assert_eq!(global::failover(&west)["lost_slots"], json!([]));
    global::wait_role(&west, "primary", 4);
    assert!(run(&west, PEEK).await == unread);
    run(&west, "update t set v = 'last' where id = 0").await;
    assert_eq!(run(&west, &get_changes("s")).await.len(), unread.len() + 3);
    run(&west, "insert into t values (1, 'more', 1)").await;
    assert_eq!(check_lsns(&connect(&west).await, "s").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn slot_survives_if_the_standby_hears_of_it_before_its_database() {
    let east = Server::start(Options::default());
    let mut west = global::standby(&east, Options::default());
    run(&east, "create table t (id int primary key)").await;
    global::converge(&east, &west, "select count(*) from t").await;
    west.kill();
    run(&east, "create database shop").await;
    let client = connect_as(&east, config(&east).dbname("shop")).await.expect("connected");
    rows(&client, "create table orders (id int primary key)").await;
    rows(&client, "insert into orders values (1)").await;
    create_slot(&client, "s").await;
    rows(&client, "insert into orders values (2)").await;
    run(&east, "insert into t values (1)").await;
    west.restart();
    global::converge(&east, &west, "select count(*) from t").await;
    assert_eq!(global::switchover(&west)["lost_slots"], json!([]));
    global::wait_role(&west, "primary", 2);
    let client = connect_as(&west, config(&west).dbname("shop")).await.expect("connected");
    let expected = ["BEGIN", "table public.orders: INSERT: id[integer]:2", "COMMIT"];
    assert_eq!(rows(&client, &get_changes("s")).await, expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn failover_refuses_only_a_consumer_that_has_received_a_lost_commit() {
    let mut old = Server::start(Options::default());
    run(&old, "create table t (id int primary key, v text); create publication p for table t")
        .await;
    let mut new = global::standby(&old, Options::default());
    run(&old, "select pg_create_logical_replication_slot('s', 'pgoutput')").await;
    run(&old, "insert into t values (1, 'first')").await;
    run(&old, "insert into t values (2, 'second')").await;
    let mut feed = open(&old);
    start(&mut feed, Lsn::INVALID);
    let (first, _) = (transaction(&mut feed).1, transaction(&mut feed));
    global::converge(&old, &new, "select count(*) from t").await;
    new.kill();
    let idle = loop {
        let frame = feed.receive().expect("the stream continues");
        if let Ok(SenderMessage::Keepalive { end, reply_requested: true, .. }) =
            SenderMessage::decode(&frame.body)
        {
            break end;
        }
    };
    run(&old, "insert into t values (3, 'lost')").await;
    let (_, lost) = transaction(&mut feed);
    old.kill();
    new.restart();
    global::failover(&new);
    global::wait_role(&new, "primary", 2);
    run(&new, "insert into t values (4, 'later')").await;

    for (from, expected) in [(first, "second"), (idle, "later")] {
        let mut feed = open(&new);
        feed.send(&frontend::query(&start_command(lost)));
        let answer = feed.receive().expect("an answer");
        assert_eq!(answer.kind, 'E');
        assert!(String::from_utf8_lossy(&answer.body).contains("were lost in a failover"));
        let mut feed = open(&new);
        start(&mut feed, from);
        let (inserted, end) = transaction(&mut feed);
        assert_eq!((&inserted[..], end > from), (expected.as_bytes(), true));
        drop(feed);
        wait_for(&new, "select active from pg_replication_slots", "f").await;
    }
    let advance = format!("select pg_replication_slot_advance('s', '{lost}')");
    assert_eq!(failure(&connect(&new).await, &advance).await, "55000");
}

#[tokio::test(flavor = "multi_thread")]
async fn switchover_names_a_slot_whose_unread_changes_the_standby_lacks() {
    let first = Server::start(Options::default());
    run(&first, "create table t (id int primary key)").await;
    let second = global::standby(&first, Options::default());
    for name in ["behind", "read"] {
        create_slot(&connect(&first).await, name).await;
    }
    run(&first, "insert into t values (1)").await;
    global::switchover(&second);
    global::wait_role(&second, "primary", 2);
    // Seeding cannot go back into an earlier epoch.
    let third = global::standby(&second, Options::default());
    let states = "select string_agg(wal_status, ' ' order by slot_name) from pg_replication_slots";
    wait_for(&third, states, "unreserved unreserved").await;
    assert_eq!(run(&second, &get_changes("read")).await.len(), 3);
    wait_for(&third, states, "unreserved reserved").await;
    run(&second, "insert into t values (2)").await;

    for more in [&["--dry-run"][..], &[]] {
        let arguments = [&["switchover", "--allow-different=slots"], more].concat();
        let (_, report) = global::run(&third, &arguments);
        assert_eq!(report["lost_slots"], json!(["behind"]));
        assert!(report["message"].to_string().contains("slot behind cannot be read"), "{report}");
    }
    global::wait_role(&third, "primary", 3);
    assert_eq!(failure(&connect(&third).await, &get_changes("behind")).await, "55000");
    assert_eq!(run(&third, &get_changes("read")).await[1], "table public.t: INSERT: id[integer]:2");
    wait_for(&third, states, "lost reserved").await;
    run(&third, "select pg_drop_replication_slot('behind')").await;
    wait_for(&first, states, "reserved").await;
}
