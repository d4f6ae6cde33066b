//! Probe transactions, which test whether one node can commit right now. All functions block.
//!
//! A probe writes to all shards, so a single journal without a leader stops it. It writes new keys,
//! so it has no conflicts.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tests::wait::poll;

use crate::connections::{RequestError, SqlTarget, execute_once};

/// The nodes that survive a fault must commit within this time, which is five times the slowest
/// allowed failover.
const COMMIT_LIMIT: Duration = Duration::from_secs(15);
/// The timeout for one execution of a probe statement. After it, the statement is retried on a new
/// connection.
const ATTEMPT_LIMIT: Duration = Duration::from_secs(5);
/// A node that cannot commit must return an error within this time.
const REFUSAL_LIMIT: Duration = Duration::from_secs(30);
/// After a fault, a node must commit again within this time.
const RECOVERY_LIMIT: Duration = Duration::from_secs(60);
const GAP: Duration = Duration::from_millis(100);
/// The number of random keys that one probe transaction inserts. It is large enough that the probe
/// almost always writes to every shard. With four shards, it misses a given shard once in ten
/// thousand times.
const KEYS: usize = 32;
const SCHEMA: &str = "create table if not exists probes (key bigint primary key)";

fn insert() -> String {
    let keys: Vec<String> = (0..KEYS).map(|_| format!("({})", rand::random::<i64>())).collect();
    format!("insert into probes values {}", keys.join(","))
}

/// Retries until the statement commits. Returns the total time, or the node's last error.
fn retry(node: &SqlTarget, limit: Duration, sql: fn() -> String) -> Result<Duration, String> {
    let begun = Instant::now();
    let mut message = "too late".to_owned();
    let done = poll(limit, || {
        execute_once(node, &sql(), ATTEMPT_LIMIT).map_err(|error| message = error.message).ok()
    });
    let took = done.map(|()| begun.elapsed()).filter(|took| *took <= limit);
    took.ok_or_else(|| format!("no commit at {} in {limit:?}: {message}", node.address))
}

/// Waits until a healthy node commits.
pub fn await_commit(node: &SqlTarget) -> Result<(), String> {
    retry(node, RECOVERY_LIMIT, || SCHEMA.to_owned())?;
    retry(node, RECOVERY_LIMIT, insert).map(drop)
}

/// Makes a node store its changed pages, which lets all nodes trim their WALs.
pub fn checkpoint(node: &SqlTarget) -> Result<(), String> {
    retry(node, RECOVERY_LIMIT, || "checkpoint".to_owned()).map(drop)
}

/// Commits repeatedly until `stop` is set, and then once more. Returns the duration of the slowest
/// commit, including its retries.
pub fn commit_until_stopped(node: &SqlTarget, stop: &AtomicBool) -> Result<Duration, String> {
    let mut longest = Duration::ZERO;
    loop {
        let is_last = stop.load(Ordering::Relaxed);
        longest = longest.max(retry(node, COMMIT_LIMIT, insert)?);
        if is_last {
            return Ok(longest);
        }
        std::thread::sleep(GAP);
    }
}

/// Requires the node to reject a write with one of `sqlstates`.
pub fn expect_rejection(node: &SqlTarget, sqlstates: &[&str]) -> Result<(), String> {
    let message = match execute_once(node, &insert(), REFUSAL_LIMIT) {
        Err(RequestError { sqlstate: Some(code), .. }) if sqlstates.contains(&&*code) => {
            return Ok(());
        }
        Err(error) => error.message,
        Ok(()) => "committed".to_owned(),
    };
    Err(format!("{} should refuse with {}: {message}", node.address, sqlstates.join(" or ")))
}
