//! Tests of clusters with a cut link, an absent or paused node, or no quorum.

mod cut_links;
mod disk_faults;
mod frozen_replicas;
mod host_names;
mod idle;
mod lagging;
mod long_pauses;
mod outbox;
mod preload;
mod proxy;
mod quorum;
mod regrouping;
mod retention;
mod slow_nodes;

use std::time::Duration;

use tests::connect::sqlstate;
use tests::wait::{poll, poll_async};
use tokio_postgres::Client;

const LIMIT: Duration = Duration::from_secs(90);

fn until(what: &str, mut condition: impl FnMut() -> bool) {
    assert!(poll(LIMIT, || condition().then_some(())).is_some(), "timed out: {what}");
}

/// Retries an idempotent statement until it succeeds. The only errors allowed are 40001, 57P03 and
/// 08007, which a change in the cluster can cause.
async fn retry(client: &Client, sql: &str) {
    let attempt = || async {
        let Err(error) = client.batch_execute(sql).await else { return Some(()) };
        assert!(["40001", "57P03", "08007"].contains(&&*sqlstate(&error)), "{sql}: {error:?}");
        None
    };
    assert!(poll_async(LIMIT, attempt).await.is_some(), "timed out: {sql}");
}
