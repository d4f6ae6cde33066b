//! Large and long transactions, with thresholds and time limits that are small enough to reach.

mod bulk;
mod committed_ahead;
mod crashes;
mod inserts;
mod large;
mod long;
mod old_snapshots;
mod packed;
mod patches;
mod scale_out;
mod scattered;

use std::time::Duration;

use tests::connect::rows;
use tests::server::metric;
use tests::wait::poll_async;
use tests::{Options, Server};
use tokio_postgres::Client;

const LIMIT: Duration = Duration::from_mins(2);

/// Options with so little transaction memory that a transaction spills to disk after about 150
/// writes.
fn spilling() -> Options {
    Options::default().with(&["--transaction-memory", "48KiB"])
}

fn isolated(options: Options) -> Options {
    options.with(&["--qp-isolation", "process"])
}

async fn run(client: &Client, sql: &str) {
    if let Err(error) = client.batch_execute(sql).await {
        panic!("{sql}: {error:?}");
    }
}

/// Runs `sql`, which must return exactly one row, and returns that row as text.
async fn value(client: &Client, sql: &str) -> String {
    let mut found = rows(client, sql).await;
    assert_eq!(found.len(), 1, "{sql}: {found:?}");
    found.remove(0)
}

async fn wait_for_metric(server: &Server, name: &str, at_least: f64) {
    let reached =
        poll_async(LIMIT, || async { metric(server, name).filter(|found| *found >= at_least) });
    assert!(reached.await.is_some(), "{name} is {:?}, not {at_least}", metric(server, name));
}
