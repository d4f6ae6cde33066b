//! Continuous backup, restore and clones, on a directory and on an S3 server.

mod campaign;
mod clones;
mod commands;
mod failures;
mod hardened;
mod keys;
mod large_transactions;
mod restored_state;
mod rollback;
mod store;
mod tables;

use std::time::Duration;

use serde_json::Value;
use tests::command::Finished;
use tests::connect::{connect, rows};
use tests::wait::poll_with_backoff;
use tests::{Server, forming};

const LIMIT: Duration = Duration::from_mins(2);

async fn sql(server: &Server, statements: &str) -> Vec<String> {
    rows(&connect(server).await, statements).await
}

/// Waits until the node's backup status satisfies `condition`, and returns it.
#[track_caller]
fn status_when(server: &Server, condition: impl Fn(&Value) -> bool) -> Value {
    let status = || forming::status(server)["backup"].take();
    let Some(status) = poll_with_backoff(LIMIT, || Some(status()).filter(&condition)) else {
        panic!("{:#}", status())
    };
    status
}

/// Waits until everything committed so far can be restored. Returns a time after those commits, in
/// the format of `now()`.
async fn archived(server: &Server) -> String {
    let client = connect(server).await;
    let now = rows(&client, "select now()").await.remove(0);
    let query =
        format!("select 1 from sys.backups where kind = 'continuous' and latest >= '{now}'");
    let found = tests::wait::poll_async(LIMIT, || async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        rows(&client, &query).await.pop()
    });
    assert!(found.await.is_some(), "{:#}", forming::status(server)["backup"]);
    now
}

/// Asserts that the command succeeded. Returns its output as JSON, or null if the output is not
/// JSON.
#[track_caller]
fn succeeded(finished: Finished) -> Value {
    assert_eq!(finished.code, Some(0), "{finished:?}");
    serde_json::from_str(&finished.stdout).unwrap_or_default()
}

#[track_caller]
fn refused(finished: Finished, code: i32, message: &str) {
    assert!(finished.code == Some(code) && finished.stderr.contains(message), "{finished:?}");
}

#[track_caller]
fn start_refused(server: &mut Server, code: i32, message: &str) {
    server.spawn();
    let exit = server.wait_exit();
    let log = server.log();
    assert!(exit.code() == Some(code) && log.contains(message), "{exit}: {log}");
}
