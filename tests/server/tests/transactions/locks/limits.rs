//! Transactions that exceed the row lock limit or spill their locks.

use tests::connect::{connect, failure};
use tests::server::metric;
use tests::{Options, Server};

use super::{locking, run, value};

#[tokio::test(flavor = "multi_thread")]
async fn rows_beyond_the_lock_limit_are_still_validated() {
    let server = Server::start(locking(Options::default()));
    let (large, small) = (connect(&server).await, connect(&server).await);
    // Long keys reach the limit with few rows.
    run(&large, "create table t (id int, pad text default repeat('x', 2600), n int default 0, primary key (id, pad));
        insert into t (id) select generate_series(1, 3500)").await;
    assert_eq!(
        failure(&large, "select count(*) from (select from t for update skip locked) s").await,
        "53200"
    );
    run(&large, "begin; select count(*) from (select from t order by id for update) s").await;
    assert_eq!(failure(&small, "select from t where id = 1 for update nowait").await, "55P03");
    assert!(metric(&server, "quorate_lock_table_bytes").is_none_or(|bytes| bytes < 10e6));
    run(&small, "update t set n = 1 where id = 3500").await;
    assert_eq!(value(&large, "select n from t where id = 3500").await, "1");
    assert_eq!(failure(&large, "commit").await, "40001");
}

#[tokio::test(flavor = "multi_thread")]
async fn spilled_share_locks_conflict_with_writers_only() {
    let server =
        Server::start(locking(Options::default().with(&["--transaction-memory", "48KiB"])));
    let (large, small) = (connect(&server).await, connect(&server).await);
    run(&large, "create table t (id int primary key, n int); create table filler (id int)").await;
    run(&large, "insert into t values (1, 0)").await;
    run(&small, "set quorate.concurrency = optimistic").await;
    const BEGIN: &str =
        "begin; select from t for share; insert into filler select generate_series(1, 400)";
    run(&large, BEGIN).await;
    run(&small, "select from t for share").await;
    run(&large, "commit").await;
    assert!(metric(&server, "quorate_txn_spills_total").is_some_and(|spills| spills > 0.0));
    run(&large, BEGIN).await;
    run(&small, "update t set n = 1").await;
    assert_eq!(failure(&large, "commit").await, "40001");
}

/// Checks: I1
#[tokio::test(flavor = "multi_thread")]
async fn spilled_row_lock_conflicts_only_with_writes_after_it_was_taken() {
    let server = Server::start(locking(Options::default()));
    let (large, small) = (connect(&server).await, connect(&server).await);
    run(
        &small,
        "create table filler (id int, pad text default repeat('x', 2600), primary key (id, pad));
        create table parent (id int primary key, n int);
        create table child (parent int references parent);
        insert into parent values (1, 0), (2, 0); set quorate.concurrency = optimistic",
    )
    .await;
    // This statement writes more than 8 MiB of keys, so the transaction spills.
    const FILL: &str = "insert into filler (id) select generate_series(1, 3400)";

    run(&large, &format!("begin; {FILL}")).await;
    run(&small, "insert into parent values (3, 0)").await;
    run(&large, "insert into child values (3)").await;
    run(&small, "delete from parent where id = 3").await;
    assert_eq!(failure(&large, "commit").await, "40001");

    run(&large, &format!("begin; update parent set n = n + 1 where id = 1; {FILL}")).await;
    run(&small, "update parent set n = n + 1 where id = 1").await;
    run(&large, "select 1 from parent").await;
    assert_eq!(failure(&large, "commit").await, "40001");

    run(&large, &format!("begin; {FILL}")).await;
    run(&small, "update parent set n = n + 1 where id = 2").await;
    run(&large, "update parent set n = n + 1 where id = 2").await;
    run(&large, "commit").await;
    assert_eq!(value(&small, "select n from parent where id = 2").await, "2");
}
