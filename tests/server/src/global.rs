//! Starts standby clusters, runs switchover and failover, and waits for their effects.

use std::path::Path;
use std::time::Duration;

use serde_json::Value;

use crate::connect::try_connect;
use crate::server::{Options, Server, http_get};
use crate::wait::{poll_async, poll_with_backoff};
use crate::{command, forming};

pub const LIMIT: Duration = Duration::from_secs(60);

/// The options of the first node of a standby of `primary`.
pub fn standby_of(primary: &Server, options: Options) -> Options {
    options.with(&["--standby-of", &primary.node_address().to_string()])
}

/// Starts a standby cluster of one node and waits until it serves reads. [`forming::join`] adds
/// more nodes.
pub fn standby(primary: &Server, options: Options) -> Server {
    Server::start(standby_of(primary, options))
}

/// The `replication` field of the status document; null if the node does not answer.
pub fn status(server: &Server) -> Value {
    forming::status(server)["replication"].take()
}

/// The topology document; null if the node does not answer.
pub fn topology(server: &Server) -> Value {
    let (_, body) = http_get(server.http_address(), "/api/v1/topology").unwrap_or_default();
    serde_json::from_str(&body).unwrap_or_default()
}

/// Waits for a condition on [`status`], and returns that status.
pub fn wait_status(server: &Server, condition: impl Fn(&Value) -> bool) -> Value {
    let met = poll_with_backoff(LIMIT, || Some(status(server)).filter(&condition));
    met.unwrap_or_else(|| panic!("the status stays {:#}; log:\n{}", status(server), server.log()))
}

/// Waits until the node is ready in this role and epoch.
pub fn wait_role(server: &Server, role: &str, epoch: u64) {
    wait_status(server, |status| {
        status["role"] == role
            && status["epoch"] == epoch
            && matches!(http_get(server.http_address(), "/readyz"), Ok((200, _)))
    });
}

/// Runs `quorate cluster ARGUMENTS --json` on the node. Returns the exit code and the report.
pub fn run(server: &Server, arguments: &[&str]) -> (i32, Value) {
    let finished =
        command::run(&server.data_directory(), &[&["cluster"], arguments, &["--json"]].concat());
    let report = serde_json::from_str(&finished.stdout).unwrap_or_else(|_| panic!("{finished:?}"));
    (finished.code.expect("no signal"), report)
}

fn done(server: &Server, arguments: &[&str]) -> Value {
    let (code, report) = run(server, arguments);
    assert!(code == 0 && report["outcome"] == "done", "{report:#}\nlog:\n{}", server.log());
    report
}

/// Makes the standby the primary, and returns the report.
pub fn switchover(standby: &Server) -> Value {
    done(standby, &["switchover"])
}

pub fn failover(standby: &Server) -> Value {
    done(standby, &["failover", "--allow-data-loss"])
}

/// Fails over to the stopped standby, and exports the commits that it missed. Returns the export as
/// an SQL script and as JSON lines.
pub fn export(old: &mut Server, new: &mut Server) -> (String, String) {
    // Stop the old primary cleanly, so that the results of its garbage collection are durable.
    old.stop();
    new.restart();
    failover(new);
    old.restart();
    let status = wait_status(old, |status| status["lost_transactions_file"].is_string());
    let file = Path::new(status["lost_transactions_file"].as_str().expect("a path"));
    let script = std::fs::read_to_string(file.with_extension("sql")).expect("the script");
    let json = std::fs::read_to_string(file).expect("the export");
    old.kill();
    (script, json)
}

/// The rows of a query with their columns joined by `|`; `None` if the node does not answer or the
/// query fails.
pub async fn try_rows(server: &Server, sql: &str) -> Option<Vec<String>> {
    let messages = try_connect(server).await.ok()?.simple_query(sql).await.ok()?;
    let rows = messages.iter().filter_map(|message| match message {
        tokio_postgres::SimpleQueryMessage::Row(row) => {
            Some(Vec::from_iter((0..row.len()).map(|at| row.get(at).unwrap_or_default())).join("|"))
        }
        _ => None,
    });
    Some(rows.collect())
}

/// Waits until the query's result on the standby equals its current result on the primary, and
/// returns the rows.
pub async fn converge(primary: &Server, standby: &Server, sql: &str) -> Vec<String> {
    let expected = try_rows(primary, sql).await.expect("the query runs on the primary");
    let is_same = || async { try_rows(standby, sql).await.filter(|rows| *rows == expected) };
    if poll_async(LIMIT, is_same).await.is_none() {
        let (found, status) = (try_rows(standby, sql).await, status(standby));
        panic!("{sql}: {found:?} instead of {expected:?}; {status:#}\nlog:\n{}", standby.log());
    }
    expected
}
