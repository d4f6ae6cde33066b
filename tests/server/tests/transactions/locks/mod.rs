//! Advisory locks, row and table locks, transaction modes and the outcome of a lost COMMIT.

mod changed_rows;
mod fencing;
mod guards;
mod leases;
mod limits;
mod loads;
mod modes;
mod outcome;
mod queues;
mod row_locks;
mod sequences;
mod visibility;
mod waits;

use std::time::Duration;

use tests::connect::rows;
use tests::script::{Protocol, Script, deviations};
use tests::{Options, Server, forming};
use tokio_postgres::Client;

/// The time limit for conditions that must become true. It is generous because the machine may be
/// busy.
const TIMEOUT: Duration = Duration::from_secs(90);

fn locking(options: Options) -> Options {
    options.with(&["--concurrency", "locking"])
}

fn in_processes() -> Options {
    Options::default().with(&["--qp-isolation", "process"])
}

/// Starts three nodes with long timeouts, so that the nodes keep their locks if the test machine
/// stalls.
fn stable_cluster(options: Options) -> Vec<Server> {
    forming::nodes(3, &forming::stall_tolerant(options))
}

async fn run(client: &Client, sql: &str) {
    client.batch_execute(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
}

async fn value(client: &Client, sql: &str) -> String {
    rows(client, sql).await.remove(0)
}

/// Runs the scripts twice: with the default options in the simple query protocol, and with query
/// processors as child processes in the extended protocol.
async fn check(scripts: &[Script]) {
    for (options, protocol) in
        [(Options::default(), Protocol::Simple), (in_processes(), Protocol::Extended)]
    {
        let found = deviations(&Server::start(options), scripts, protocol).await;
        assert!(found.is_empty(), "{found:#?}");
    }
}
