//! Makes a server finish its deferred work, and waits until it is idle.

use std::thread;
use std::time::{Duration, Instant};

use super::kernel::{Usage, field, thread_statuses};
use super::metrics::NodeMetrics;
use super::session::Session;

/// A server is idle once its processor time and written bytes have stayed within the two limits
/// below for this long. The period covers the version retention (one second) and two passes of
/// storage's maintenance thread (one second each).
const QUIET_PERIOD: Duration = Duration::from_secs(3);
const QUIET_PROCESSOR_TIME: Duration = Duration::from_millis(30);
const QUIET_BYTES: u64 = 16 << 10;
const POLL: Duration = Duration::from_millis(250);
const WAIT_LIMIT: Duration = Duration::from_secs(1_800);

/// Creates the table into which `clean_up_quorate` inserts. Each insert advances the watermark, so
/// that the node can collect more garbage.
pub const CREATE_MARKERS: &str = "create table markers (id bigserial primary key)";
/// The minimum number of rounds in `clean_up_quorate`. A node waits five seconds before it deletes
/// the rows of a truncated or rewritten table. Each round takes at least [`QUIET_PERIOD`], so two
/// rounds last longer than that wait.
const ROUNDS_MIN: u32 = 2;
const ROUNDS_MAX: u32 = 20;
/// Garbage collection counts as finished if a round of `clean_up_quorate` collects at most this
/// many row versions. The limit allows for the garbage from the node's own background commits.
const BACKGROUND_VERSIONS: f64 = 16.0;

/// Waits until the server is idle.
pub fn wait(server: u32) -> Result<(), String> {
    let begun = Instant::now();
    let (mut quiet_since, mut usage_then) = (begun, Usage::of(server)?);
    while quiet_since.elapsed() < QUIET_PERIOD {
        if begun.elapsed() > WAIT_LIMIT {
            return Err(format!("the server is not idle after {WAIT_LIMIT:?}"));
        }
        thread::sleep(POLL);
        let usage = Usage::of(server)?;
        if !is_quiet(usage.since(usage_then)) || waits_for_disk(server) {
            (quiet_since, usage_then) = (Instant::now(), usage);
        }
    }
    Ok(())
}

fn is_quiet(used: Usage) -> bool {
    used.processor_time <= QUIET_PROCESSOR_TIME
        && used.written_bytes.is_none_or(|bytes| bytes <= QUIET_BYTES)
}

/// Whether a thread is in uninterruptible sleep, as it is during a long fsync.
fn waits_for_disk(server: u32) -> bool {
    let is_waiting = |status: &str| field(status, "State").is_some_and(|it| it.starts_with('D'));
    thread_statuses(server).iter().any(|(_, status)| is_waiting(status))
}

/// Makes a node collect the garbage of all commits so far, and waits until it is idle.
///
/// The horizon trails the watermark by the version retention, and only a commit advances the
/// watermark. Each round therefore commits one row after the retention has passed.
pub fn clean_up_quorate(server: u32, session: &Session, node: &NodeMetrics) -> Result<(), String> {
    wait(server)?;
    let first = node.collection()?;
    let mut collected = first.collected_versions;
    for round in 1..=ROUNDS_MAX {
        session.batch("insert into markers default values")?;
        wait(server)?;
        let now = node.collection()?;
        if round >= ROUNDS_MIN
            && now.horizon_seconds >= first.watermark_seconds
            && now.collected_versions - collected <= BACKGROUND_VERSIONS
        {
            return Ok(());
        }
        collected = now.collected_versions;
    }
    Err(format!("garbage collection has not finished after {ROUNDS_MAX} rounds"))
}

/// Does the work that PostgreSQL leaves to autovacuum and to the next checkpoint, and waits until
/// the server is idle.
pub fn clean_up_postgres(server: u32, session: &Session) -> Result<(), String> {
    session.batch("vacuum pgbench_accounts")?;
    session.batch("checkpoint")?;
    wait(server)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_that_uses_cpu_or_writes_to_disk_is_not_idle() {
        let used = |millis, written_bytes| Usage {
            processor_time: Duration::from_millis(millis),
            written_bytes,
        };
        assert!(is_quiet(used(10, Some(64))) && is_quiet(used(10, None)));
        assert!(!is_quiet(used(500, Some(0))));
        assert!(!is_quiet(used(0, Some(1 << 20))));
    }
}
