//! Advisory locks, row and table locks, transaction modes and the outcome of a lost COMMIT.

mod fencing;
mod leases;
mod limits;
mod loads;
mod modes;
mod outcome;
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

/// Three nodes that keep their locks through a stall of the machine.
fn stable_cluster(options: Options) -> Vec<Server> {
    forming::nodes(3, &forming::stall_tolerant(options))
}

async fn run(client: &Client, sql: &str) {
    client.batch_execute(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
}

async fn value(client: &Client, sql: &str) -> String {
    rows(client, sql).await.remove(0)
}

/// Runs the scripts in both protocols and both kinds of query processor.
async fn check(scripts: &[Script]) {
    for (options, protocol) in
        [(Options::default(), Protocol::Simple), (in_processes(), Protocol::Extended)]
    {
        let found = deviations(&Server::start(options), scripts, protocol).await;
        assert!(found.is_empty(), "{found:#?}");
    }
}
