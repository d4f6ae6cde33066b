//! Commits beside those of the workloads, which ask one node whether it serves now. All of this blocks.
//!
//! Each writes to all shards, so one journal without a leader is enough to stop it, and to new keys, so it has no conflicts.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tests::wait::poll;

use crate::session::{Entrance, Unserved, execute_once};

/// The survivors of a fault have to commit within this: five times what the worst failover may take.
const GO_ON_LIMIT: Duration = Duration::from_secs(15);
/// Then a client tries again on a new connection.
const ATTEMPT_LIMIT: Duration = Duration::from_secs(5);
/// A node that cannot serve has to say so within this.
const REFUSAL_LIMIT: Duration = Duration::from_secs(30);
/// After a fault a node has to serve again within this.
const RECOVERY_LIMIT: Duration = Duration::from_secs(60);
const GAP: Duration = Duration::from_millis(100);
/// So many random keys miss a given one of four shards once in ten thousand times.
const KEYS: usize = 32;
const SCHEMA: &str = "create table if not exists probes (key bigint primary key)";

fn insert() -> String {
    let keys: Vec<String> = (0..KEYS).map(|_| format!("({})", rand::random::<i64>())).collect();
    format!("insert into probes values {}", keys.join(","))
}

/// Tries until it is done: how long that took, or what the node said last.
fn insist(node: &Entrance, limit: Duration, sql: fn() -> String) -> Result<Duration, String> {
    let begun = Instant::now();
    let mut said = "too late".to_owned();
    let done = poll(limit, || {
        execute_once(node, &sql(), ATTEMPT_LIMIT).map_err(|unserved| said = unserved.said).ok()
    });
    let took = done.map(|()| begun.elapsed()).filter(|took| *took <= limit);
    took.ok_or_else(|| format!("no commit at {} in {limit:?}: {said}", node.address))
}

/// Waits until a node that nothing disturbs commits.
pub fn serves(node: &Entrance) -> Result<(), String> {
    insist(node, RECOVERY_LIMIT, || SCHEMA.to_owned())?;
    insist(node, RECOVERY_LIMIT, insert).map(drop)
}

/// Commits again and again, the last time after it was told to stop: the longest that one took, with all its attempts.
pub fn goes_on(node: &Entrance, stop: &AtomicBool) -> Result<Duration, String> {
    let mut longest = Duration::ZERO;
    loop {
        let is_last = stop.load(Ordering::Relaxed);
        longest = longest.max(insist(node, GO_ON_LIMIT, insert)?);
        if is_last {
            return Ok(longest);
        }
        std::thread::sleep(GAP);
    }
}

/// The node has to answer a write with one of these SQLSTATEs.
pub fn refuses(node: &Entrance, sqlstates: &[&str]) -> Result<(), String> {
    let said = match execute_once(node, &insert(), REFUSAL_LIMIT) {
        Err(Unserved { sqlstate: Some(code), .. }) if sqlstates.contains(&&*code) => return Ok(()),
        Err(unserved) => unserved.said,
        Ok(()) => "committed".to_owned(),
    };
    Err(format!("{} should refuse with {}: {said}", node.address, sqlstates.join(" or ")))
}
