//! Tests historical reads on a single node: AS OF SYSTEM TIME and `quorate.max_staleness`. The
//! `cluster` tests cover historical reads after the loss of a quorum.

use tests::connect::{connect, failure, rows};
use tests::{Options, Server};
use tokio_postgres::Client;

async fn run(client: &Client, sql: &str) {
    if let Err(error) = client.batch_execute(sql).await {
        panic!("{sql}: {error:?}");
    }
}

/// Returns the current time, which is after all acknowledged commits and before all later ones.
async fn now(client: &Client) -> String {
    rows(client, "select clock_timestamp()::text").await.remove(0)
}

#[tokio::test]
async fn as_of_system_time_works_for_statements_and_transactions() {
    let server = Server::start(Options::verifying_plans());
    let client = connect(&server).await;
    run(&client, "create table t (id int primary key); insert into t values (1)").await;
    let before = now(&client).await;
    run(&client, "insert into t values (2); alter table t add column later int").await;
    let past = format!("as of system time '{before}'");
    assert_eq!(rows(&client, &format!("select * from t {past} where id > 0")).await, ["1"]);
    assert_eq!(rows(&client, "select id from t order by id").await, ["1", "2"]);
    let column = failure(&client, &format!("select later from t {past}")).await;
    assert_eq!(column, "42703", "the table is as it was, too");
    let counted = format!("select count(*) from (select id from t) x {past}");
    assert_eq!(client.query_one(&counted, &[]).await.expect("runs").get::<_, i64>(0), 1);

    run(&client, &format!("begin {past}")).await;
    assert_eq!(rows(&client, "select id from t").await, ["1"]);
    assert_eq!(rows(&client, &format!("select id from t {past}")).await, ["1"]);
    assert_eq!(failure(&client, "insert into t values (3)").await, "25006");
    run(&client, "rollback").await;
    run(&client, "begin").await;
    assert_eq!(failure(&client, &format!("select id from t {past}")).await, "25001");
    run(&client, "rollback").await;

    for (time, code) in
        [("'1 hour'", "22007"), ("now() + interval '1 hour'", "22023"), ("(select now())", "0A000")]
    {
        let query = format!("select id from t as of system time {time}");
        assert_eq!(failure(&client, &query).await, code, "{time}");
    }
    // Either the table did not exist then (42P01), or the snapshot is too old (72000).
    let ancient = failure(&client, "select id from t as of system time '-1 year'").await;
    assert!(["42P01", "72000"].contains(&ancient.as_str()), "{ancient}");
    let inner = format!("select * from (select id from t {past}) x");
    assert_eq!(failure(&client, &inner).await, "0A000");
}

#[tokio::test]
async fn as_of_system_time_uses_current_privileges() {
    let server = Server::start(Options::verifying_plans());
    let client = connect(&server).await;
    run(
        &client,
        "create table secret (id int); create role reader; grant select on secret to reader",
    )
    .await;
    let before = now(&client).await;
    run(&client, "revoke select on secret from reader; set role reader").await;
    let query = format!("select * from secret as of system time '{before}'");
    assert_eq!(failure(&client, &query).await, "42501");
}

#[tokio::test]
async fn session_with_max_staleness_can_write_and_sees_its_own_commits() {
    let server = Server::start(Options::verifying_plans());
    let client = connect(&server).await;
    run(&client, "create table t (id int primary key)").await;
    run(&client, "set quorate.max_staleness = '5s'").await;
    assert_eq!(rows(&client, "show quorate.max_staleness").await, ["5s"]);
    run(&client, "insert into t values (1)").await;
    assert_eq!(rows(&client, "select id from t").await, ["1"], "a session sees its own commits");
    let both = "select 1 from t; insert into t values (2)";
    run(&client, both).await;
    assert_eq!(rows(&client, "select id from t order by id").await, ["1", "2"]);
    run(&client, "begin read only").await;
    assert_eq!(failure(&client, "delete from t").await, "25006");
    run(&client, "rollback; begin; delete from t where id = 1; commit").await;
    assert_eq!(rows(&client, "select id from t").await, ["2"]);
}

#[tokio::test]
async fn lock_table_does_not_move_a_historical_snapshot() {
    let server = Server::start(Options::verifying_plans());
    let client = connect(&server).await;
    run(&client, "create table t (v int); insert into t values (1)").await;
    let before = now(&client).await;
    run(&client, "update t set v = 2").await;
    run(&client, &format!("begin as of system time '{before}'; lock table t")).await;
    assert_eq!(rows(&client, "select v from t").await, ["1"]);
}

/// After a conflict, a session's next transaction normally waits for the key and then moves its
/// snapshot.
#[tokio::test]
async fn imported_snapshot_does_not_move_after_a_conflict() {
    let server = Server::start(Options::verifying_plans());
    let (client, other) = (connect(&server).await, connect(&server).await);
    let begin = "begin isolation level repeatable read";
    run(&client, "create table t (id int primary key, v int); insert into t values (1, 1)").await;
    run(&client, begin).await;
    let name = rows(&client, "select pg_export_snapshot()").await.remove(0);
    run(&other, "update t set v = 2").await;
    assert_eq!(failure(&client, "update t set v = 3; commit").await, "40001");
    run(&client, "rollback").await;
    run(&client, &format!("{begin}; set transaction snapshot '{name}'")).await;
    assert_eq!(rows(&client, "select v from t").await, ["1"]);
}
