//! Standby clusters: streaming, switchover and failover between real clusters.

mod copies;
mod failover;
mod lost_ids;
mod psql;
mod removal;
mod replay;
mod replay_conflicts;
mod rollback;
mod sessions;
mod streaming;
mod switchover;

use tests::connect::connect;
use tests::{Options, Server};

/// Options with two adjudicator shards. Two are enough to exercise multi-shard commits, and cost
/// half as much as the default.
fn small() -> Options {
    Options::adjudicators(2)
}

/// Runs `sql`, and retries after error 40001, which a change of journal leader can cause.
async fn run(server: &Server, sql: &str) {
    let client = connect(server).await;
    let attempt = || async {
        match client.batch_execute(sql).await {
            Err(error) if tests::connect::sqlstate(&error) == "40001" => None,
            result => Some(result),
        }
    };
    let result = tests::wait::poll_async(tests::global::LIMIT, attempt).await;
    assert!(matches!(result, Some(Ok(()))), "{sql}: {result:?}");
}

/// Waits until the standby has applied everything that the primary has committed. Replication is
/// ordered, so one marker row suffices.
async fn catch_up(primary: &Server, standby: &Server) {
    run(primary, "create table if not exists ticks (n serial); insert into ticks default values")
        .await;
    tests::global::converge(primary, standby, "select count(*), max(n) from ticks").await;
}

fn seeded_bytes(server: &Server) -> f64 {
    tests::server::metric(server, "quorate_replication_seeded_bytes_total").unwrap_or(0.0)
}
