//! A transaction whose snapshot is older than the adjudicators' conflict history still commits, unless
//! it has a real conflict.

use tests::connect::{connect, failure};
use tests::server::metric;
use tests::{Options, Server};
use tokio_postgres::Client;

use super::{run, value, wait_for_metric};

const REVALIDATIONS: &str = "quorate_txn_revalidations_total";
/// The number of tables that are written only to fill the shards' conflict histories. Each table is
/// on one shard, which its table id determines.
const FILLERS: usize = 4;

/// Starts a node whose adjudicators keep at most 512 keys of conflict history each.
async fn server_with_short_history() -> (Server, Client, Client) {
    let options = ["--tiny-thresholds=3", "--lease=1min"];
    let server = Server::start(Options::default().with(&options));
    let (migration, other) = (connect(&server).await, connect(&server).await);
    for filler in 0..FILLERS {
        run(&other, &format!("create table filler_{filler} (id int primary key)")).await;
    }
    (server, migration, other)
}

/// Writes enough keys to one filler table to evict all earlier commits from its shard's conflict
/// history.
async fn evict_history(client: &Client, filler: usize) {
    for first in (0..600).step_by(10) {
        let ids = format!("generate_series({first}, {first} + 9)");
        run(client, &format!("insert into filler_{filler} select {ids}")).await;
    }
}

#[tokio::test]
async fn concurrent_nextval_does_not_abort_sequence_ddl() {
    let (server, migration, other) = server_with_short_history().await;
    run(&other, "create sequence dropped; create sequence restarted").await;
    run(&other, "create table t as select 1 n").await;
    run(&migration, "begin; alter table t add s serial; alter table t drop s").await;
    run(&migration, "drop sequence dropped; alter sequence restarted restart 1000").await;
    assert_eq!(value(&other, "select nextval('dropped'), nextval('restarted')").await, "1|1");
    for filler in 0..FILLERS {
        evict_history(&other, filler).await;
    }
    run(&migration, "commit").await;
    wait_for_metric(&server, REVALIDATIONS, 1.0).await;
    assert_eq!(value(&other, "select nextval('restarted')").await, "1000");
}

/// The transaction runs two DROP statements. Before the second one, the server validates the first
/// by sending an internal commit request on behalf of the transaction. One adjudicator shard
/// rejects that request, because the transaction's snapshot is too old. The transaction must still
/// commit.
#[tokio::test]
async fn ddl_transaction_commits_despite_a_snapshot_too_old_refusal() {
    let (server, migration, other) = server_with_short_history().await;
    // Use enough tables that their catalog rows are spread over several shards.
    let tables = ["a0", "a1", "a2", "a3", "a4", "a5", "a6", "a7"];
    for filler in 0..FILLERS {
        for table in tables.into_iter().chain(["b"]) {
            run(&migration, &format!("create table {table} (id int primary key)")).await;
        }
        run(&migration, &format!("begin; drop table {}", tables.join(", "))).await;
        evict_history(&other, filler).await;
        run(&migration, "drop table b; commit").await;
    }
    wait_for_metric(&server, REVALIDATIONS, 1.0).await;
}

#[tokio::test]
async fn ddl_transaction_with_a_too_old_snapshot_still_detects_conflicts() {
    let (_server, migration, other) = server_with_short_history().await;
    run(&other, "create table a (id int primary key); create table b (n int)").await;
    run(&migration, "begin; drop table a").await;
    run(&other, "insert into b values (null)").await;
    for filler in 0..FILLERS {
        evict_history(&other, filler).await;
    }
    assert_eq!(failure(&migration, "alter table b alter n set not null; commit").await, "40001");
    assert_eq!(value(&other, "select (select count(*) from a), count(*) from b").await, "0|1");
}

#[tokio::test]
async fn conflict_history_of_long_keys_follows_the_memory_limit() {
    const KEY_BYTES: usize = 2_000;
    /// Half of an eighth of `--max-memory`.
    const HISTORY_BYTES: usize = 16 << 20;
    let server = Server::start(Options::adjudicators(1).with(&["--max-memory=256MiB"]));
    let [loser, winner, other] =
        [connect(&server).await, connect(&server).await, connect(&server).await];
    run(&other, "create table long (id text primary key)").await;
    run(&other, "create table t (id int primary key, n int); insert into t values (1), (2)").await;
    run(&loser, "begin; update t set n = 1 where id = 1").await;
    run(&winner, "begin; update t set n = 1 where id = 2").await;
    run(&other, "update t set n = 2 where id = 1").await;
    for first in (0..10_000).step_by(200) {
        let ids = format!(
            "lpad(i::text, {KEY_BYTES}, 'x') from generate_series({first}, {first} + 199) i"
        );
        run(&other, &format!("insert into long select {ids}")).await;
    }
    assert_eq!(failure(&loser, "commit").await, "40001");
    run(&winner, "commit").await;
    assert_eq!(value(&other, "select array_agg(n order by id) from t").await, "{2,1}");
    wait_for_metric(&server, REVALIDATIONS, 1.0).await;
    let keys = metric(&server, "quorate_adjudicator_memory_keys").expect("a gauge") as usize;
    assert!((1..=HISTORY_BYTES / KEY_BYTES).contains(&keys), "{keys} keys");
}
