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

use std::panic::{AssertUnwindSafe, resume_unwind};
use std::time::Duration;

use futures::FutureExt;
use tests::connect::rows;
use tests::script::{Protocol, Script, deviations};
use tests::{Options, Server, forming};
use tokio_postgres::Client;

/// For conditions that must become true, on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(90);

fn locking(options: Options) -> Options {
    options.with(&["--concurrency", "locking"])
}

fn in_processes() -> Options {
    Options::default().with(&["--qp-isolation", "process"])
}

/// Runs `test` on three nodes. A new leader has no locks, so a run that fails beside an election is repeated.
async fn with_stable_leaders(options: &Options, test: impl AsyncFn(&[Server])) {
    for attempts_left in (0..3).rev() {
        let servers = forming::nodes(3, options);
        let terms = || servers.iter().map(forming::terms).collect::<Vec<_>>();
        let before = terms();
        match AssertUnwindSafe(test(&servers)).catch_unwind().await {
            Ok(()) => return,
            Err(failure) if attempts_left == 0 || terms() == before => resume_unwind(failure),
            Err(_) => eprintln!("a leader changed; repeating the test on a new cluster"),
        }
    }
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
