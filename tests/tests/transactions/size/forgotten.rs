//! DDL commits after the adjudicators have forgotten its snapshot, unless it has a real conflict.

use tests::connect::{connect, failure};
use tests::{Options, Server};
use tokio_postgres::Client;

use super::{run, value, wait_for_metric};

const REVALIDATIONS: &str = "quorate_txn_revalidations_total";
/// Consecutive tables belong to different shards.
const SHARDS: usize = 4;

/// Its adjudicators remember at most 512 keys each.
async fn forgetful_server() -> (Server, Client, Client) {
    let options = ["--tiny-thresholds=3", "--large-commit-lease=1min", "--lock-lease=1min"];
    let server = Server::start(Options::default().with(&options));
    let (migration, other) = (connect(&server).await, connect(&server).await);
    for shard in 0..SHARDS {
        run(&other, &format!("create table filler_{shard} (id uuid primary key)")).await;
    }
    (server, migration, other)
}

/// Makes the shard of one table forget all earlier commits.
async fn overflow(client: &Client, shard: usize) {
    for _ in 0..60 {
        run(
            client,
            &format!(
                "insert into filler_{shard} select gen_random_uuid() from generate_series(1, 10)"
            ),
        )
        .await;
    }
}

#[tokio::test]
async fn values_drawn_from_a_sequence_do_not_abort_its_ddl() {
    let (server, migration, other) = forgetful_server().await;
    run(&other, "create sequence dropped; create sequence restarted").await;
    run(&other, "create table t as select 1 n").await;
    run(&migration, "begin; alter table t add s serial; alter table t drop s").await;
    run(&migration, "drop sequence dropped; alter sequence restarted restart 1000").await;
    assert_eq!(value(&other, "select nextval('dropped'), nextval('restarted')").await, "1|1");
    for shard in 0..SHARDS {
        overflow(&other, shard).await;
    }
    run(&migration, "commit").await;
    wait_for_metric(&server, REVALIDATIONS, 1.0).await;
    assert_eq!(value(&other, "select nextval('restarted')").await, "1000");
}

/// The second DROP validates the first, and is refused as too old by only one shard.
#[tokio::test]
async fn a_refused_barrier_does_not_abort_its_transaction() {
    let (server, migration, other) = forgetful_server().await;
    for shard in 0..SHARDS {
        run(&migration, "create table a (id int primary key); create table b (like a)").await;
        run(&migration, "begin; drop table a").await;
        overflow(&other, shard).await;
        run(&migration, "drop table b; commit").await;
    }
    wait_for_metric(&server, REVALIDATIONS, 1.0).await;
}

#[tokio::test]
async fn a_refused_barrier_hides_no_conflict() {
    let (_server, migration, other) = forgetful_server().await;
    run(&other, "create table a (id int primary key); create table b (n int)").await;
    run(&migration, "begin; drop table a").await;
    run(&other, "insert into b values (null)").await;
    for shard in 0..SHARDS {
        overflow(&other, shard).await;
    }
    assert_eq!(failure(&migration, "alter table b alter n set not null; commit").await, "40001");
    assert_eq!(value(&other, "select (select count(*) from a), count(*) from b").await, "0|1");
}
