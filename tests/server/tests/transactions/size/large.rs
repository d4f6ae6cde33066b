//! Tests large transactions, whose writes spill to disk and are staged before the commit: reads of
//! their own writes, constraints and conflicts.

use std::sync::atomic::{AtomicBool, Ordering};

use tests::command::assert_intact;
use tests::connect::{connect, failure, rows};
use tests::server::metric;
use tests::{Options, Server, forming, global};
use tokio_postgres::Client;

use super::{isolated, run, spilling, value, wait_for_metric};

const TABLES: &str =
    "create table t (id int primary key, code text unique, n bigint not null with (merge = delta));
    create index on t (n);
    create table child (id int primary key, parent int references t);";

fn insert(first: u32, last: u32) -> String {
    format!("insert into t select g, 'c' || g, 0 from generate_series({first}, {last}) g")
}

#[tokio::test]
async fn large_commit_moves_many_blocks_with_each_of_its_commits() {
    let server = Server::start(Options::default().with(&["--transaction-memory", "1MiB"]));
    let client = connect(&server).await;
    run(&client, "create table t (id int primary key, v text)").await;
    let commits = || metric(&server, "quorate_storage_applied_transactions_total").unwrap_or(0.0);
    let before = commits();
    run(&client, "insert into t select g, repeat('x', 1000) from generate_series(1, 4000) g").await;
    assert_eq!(metric(&server, "quorate_txn_staged_total"), Some(1.0));
    assert!(commits() - before < 50.0, "{} commits for 250 blocks", commits() - before);
}

#[tokio::test]
async fn savepoints_cursors_and_constraints_work_with_spilled_writes() {
    let server = Server::start(spilling());
    let client = connect(&server).await;
    run(&client, TABLES).await;
    run(&client, &format!("begin; {}; savepoint s", insert(1, 900))).await;
    assert_eq!(failure(&client, "insert into t values (0, 'c7', 0)").await, "23505");
    run(&client, "rollback to s; declare old cursor for select sum(n), count(*) from t").await;
    run(&client, "update t set id = id + 1000, n = 1").await;
    assert_eq!(value(&client, "fetch old").await, "0|900");
    assert_eq!(value(&client, "select min(id), count(*) from t where n = 1").await, "1001|900");
    run(
        &client,
        "rollback to s; delete from t where id % 3 = 0; update t set n = n + 2 where id > 450",
    )
    .await;
    run(
        &client,
        "insert into child select g, g from generate_series(1, 900) g where g % 3 > 0; savepoint s",
    )
    .await;
    assert_eq!(failure(&client, "insert into child values (0, 3)").await, "23503");
    run(&client, "rollback to s").await;
    assert_eq!(rows(&client, "select id from t order by id desc limit 2").await, ["899", "898"]);
    run(&client, "create table more as select * from t; notify done; commit").await;
    assert_eq!(value(&client, "select count(*), sum(n) from t natural join more").await, "600|600");
    wait_for_metric(&server, "quorate_txn_staged_total", 1.0).await;

    let nested = "create function audit() returns trigger language plpgsql as $$ begin
            begin insert into more values (new.id); if new.id % 2 = 0 then raise 'no'; end if;
            exception when others then null; end; return new; end $$;
        create trigger audit before update on t for each row execute function audit();
        update t set n = 5 from generate_series(1, 2) twice";
    run(&client, nested).await;
    assert_eq!(value(&client, "select count(*) from more where n is null").await, "300");
    run(&client, "create temp table gone (id int primary key) on commit delete rows; create temp table kept (id int)").await;
    run(
        &client,
        "insert into gone select generate_series(1, 500); insert into kept select * from gone",
    )
    .await;
    assert_eq!(
        value(&client, "select (select count(*) from gone), count(*) from kept").await,
        "0|500"
    );
    assert_intact(&server);
}

/// Runs the SQL `large` in a transaction on `one`, and the SQL `other` on `two` while that
/// transaction is open. Then commits the transaction, and returns `ok` or the SQLSTATE of the
/// failure.
async fn commit_after(one: &Client, two: &Client, large: &str, other: &str) -> String {
    run(one, &format!("begin; {large}")).await;
    run(two, other).await;
    one.batch_execute("commit")
        .await
        .map_or_else(|error| tests::connect::sqlstate(&error), |()| "ok".to_owned())
}

/// Checks: I1
#[tokio::test]
async fn large_transaction_conflicts_only_on_its_own_keys() {
    let server = Server::start(isolated(spilling()));
    let (one, two) = (connect(&server).await, connect(&server).await);
    run(&one, &format!("{TABLES} {}", insert(1, 600))).await;
    let (even, children) = (
        "update t set n = id where id % 2 = 0",
        "delete from child; insert into child select g, g from generate_series(301, 600) g",
    );
    let serializable =
        "set transaction isolation level serializable; update t set n = 1 where id % 2 = 0";
    for (large, other, expected) in [
        (even, "update t set n = 7 where id = 301", "ok"),
        (even, "update t set n = 7 where id = 300", "40001"),
        (even, "select from t where id = 300 for update", "40001"),
        (even, "insert into child values (1, 2)", "ok"),
        (even, "create index on t (code, n)", "40001"),
        (serializable, "insert into t values (-1, 'phantom', 0)", "40001"),
        (serializable, "insert into child values (2, 2)", "ok"),
        (&insert(601, 900), "insert into t values (0, 'c700', 0)", "40001"),
        ("delete from t where id between 3 and 300", "insert into child values (3, 3)", "40001"),
        (children, "delete from t where id = 600", "40001"),
        (&children.replace("600", "599"), "update t set n = 9 where id = 500", "ok"),
        (&format!("lock table t; {even}"), "select 1", "ok"),
    ] {
        assert_eq!(
            commit_after(&one, &two, large, other).await,
            expected,
            "{large} beside {other}"
        );
    }
    // Now test the reverse order: a small transaction is open while a large one commits.
    let parents = "insert into child select g, g from generate_series(10, 299) g";
    for (small, large, expected) in [
        ("update t set n = 3 where id = 301", "update t set n = -id where id % 2 = 0", "ok"),
        ("update t set n = 3 where id = 300", even, "40001"),
        ("delete from t where id = 50", parents, "40001"),
        ("insert into t values (777, 'x', 0)", &insert(701, 999), "40001"),
    ] {
        assert_eq!(
            commit_after(&one, &two, small, large).await,
            expected,
            "{small} beside {large}"
        );
    }
    assert_intact(&server);
}

/// Runs `sql`, and repeats it after each serialization failure (40001).
async fn commit(client: &Client, sql: &str) {
    while let Err(error) = client.batch_execute(sql).await {
        assert_eq!(tests::connect::sqlstate(&error), "40001", "{sql}: {error:?}");
    }
}

/// Checks: D2, I1
#[tokio::test(flavor = "multi_thread")]
async fn large_commit_is_atomic_on_other_nodes_and_loses_no_update() {
    let gateway = isolated(spilling()).with(&["--role", "gateway"]);
    let mut nodes = forming::nodes_of(vec![spilling(); 3], None);
    nodes.extend(forming::join(&nodes[0], vec![gateway]));
    let (large, small) = (connect(&nodes[3]).await, connect(&nodes[1]).await);
    let (forward, backward) = (connect(&nodes[2]).await, connect(&nodes[3]).await);
    run(&large, "create table t (id int primary key, round int, own int, pad text)").await;
    run(&large, "insert into t select g, 0, 0, repeat('x', 2000) from generate_series(0, 600) g")
        .await;
    let is_done = AtomicBool::new(false);
    let writing = async {
        for round in 1..=4 {
            commit(&large, &format!("update t set round = {round} where id > 0")).await;
        }
        is_done.store(true, Ordering::Relaxed);
    };
    // As soon as a large update is visible, this task writes to one of its rows. The write thus
    // happens before all of the update's staged rows have been moved into the table.
    let following = async {
        let (mut commits, mut seen) = (0, "0".to_owned());
        while !is_done.load(Ordering::Relaxed) {
            let round = value(&small, "select round from t where id = 600").await;
            let id = if std::mem::replace(&mut seen, round.clone()) == round { 0 } else { 600 };
            commit(&small, &format!("update t set own = own + 1 where id = {id}")).await;
            commits += 1;
        }
        commits
    };
    let reading = async |client: &Client, order: &str| {
        let sql = format!(
            "select count(*), count(distinct round) from (select * from t where id > 0 order by id {order} limit 999) t"
        );
        while !is_done.load(Ordering::Relaxed) {
            assert_eq!(value(client, &sql).await, "600|1");
        }
    };
    let ((), commits, (), ()) =
        tokio::join!(writing, following, reading(&forward, "asc"), reading(&backward, "desc"));
    assert_eq!(
        value(&forward, "select sum(round), sum(own) from t").await,
        format!("2400|{commits}")
    );
    assert_eq!(metric(&nodes[1], "quorate_txn_staged_total"), None);
    wait_for_metric(&nodes[3], "quorate_txn_staged_total", 5.0).await;
}

#[tokio::test]
async fn large_values_and_keys_survive_a_restart() {
    let mut server =
        Server::start(tests::Options::default().with(&["--transaction-memory", "8MiB"]));
    let client = connect(&server).await;
    run(&client, "create table t (k text primary key, v text)").await;
    run(&client, "insert into t values (repeat('k', 2700), repeat('0123456789', 2000000))").await;
    assert_eq!(failure(&client, "insert into t values (repeat('k', 2705))").await, "54000");
    server.kill();
    server.restart();
    let client = connect(&server).await;
    assert_eq!(value(&client, "select length(k), octet_length(v) from t").await, "2700|20000000");
}

/// A large transaction must not stage the rows of temporary tables, because staged rows reach
/// standbys and backups.
#[tokio::test]
async fn large_transaction_commits_temporary_table_rows_without_staging_them() {
    for options in [spilling(), isolated(spilling())] {
        let server = Server::start(options);
        let (client, other) = (connect(&server).await, connect(&server).await);
        run(
            &client,
            "create table shared (id int primary key, n int); insert into shared values (1, 0)",
        )
        .await;
        run(&client, "create temp table own (id int primary key, n int); create index on own (n)")
            .await;
        run(&client, "insert into own select generate_series(1, 5000), 0").await;
        run(&client, "begin; savepoint s; delete from own; rollback to s; commit").await;
        assert_eq!(metric(&server, "quorate_txn_staged_total").unwrap_or(0.0), 0.0);
        let both = "update own set n = n + 1 where id > 4000; update shared set n = n + 1";
        assert_eq!(commit_after(&client, &other, both, "update shared set n = 10").await, "40001");
        let totals = "select count(*), sum(n), (select count(*) from own where n = 1), (select n from shared) from own";
        assert_eq!(value(&client, totals).await, "5000|0|0|10");
        run(&client, both).await;
        assert_eq!(value(&client, totals).await, "5000|1000|1000|11");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn open_large_transaction_is_aborted_by_a_switchover_but_not_by_adding_a_standby() {
    let primary = Server::start(spilling());
    let (standby, client) = (global::standby(&primary, spilling()), connect(&primary).await);
    run(&client, TABLES).await;
    run(&client, &format!("begin; {}", insert(1, 900))).await;
    let second = global::standby(&primary, spilling());
    run(&client, "commit").await;
    assert_eq!(global::converge(&primary, &second, "select count(*) from t").await, ["900"]);

    run(&client, &format!("begin; {}", insert(1_001, 1_900))).await;
    global::switchover(&standby);
    global::wait_role(&primary, "standby", 2);
    global::switchover(&primary);
    assert_eq!(failure(&client, "commit").await, "40001");
    assert_eq!(value(&client, "select count(*) from t").await, "900");
}
