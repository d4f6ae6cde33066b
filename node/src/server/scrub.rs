//! Verifies this node's storage files and WAL, and compares the replicas, slowly and in the background.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use exit::{Code, Exit};
use membership::Member;
use storage::EngineError;
use storage::repair::Repair;

use crate::http::NodeStatus;

/// After each piece of work, a pass pauses this many times as long. So each of the two kinds takes less
/// than 1 % of a core and of the disk's time.
const PAUSE_PER_WORK: u32 = 120;
/// Limits the pause after a piece that has stalled.
const PAUSE_MAX: Duration = Duration::from_mins(5);
/// When the first passes begin, unless the interval is shorter.
const FIRST_VERIFICATION: Duration = Duration::from_secs(60);
const FIRST_COMPARISON: Duration = Duration::from_mins(10);
/// How long a failed node waits for a repair, and how often it looks.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(15);
const REPAIR_POLL: Duration = Duration::from_millis(100);

fn pause_after(work: Duration) -> Duration {
    work.saturating_mul(PAUSE_PER_WORK).min(PAUSE_MAX)
}

/// Starts the passes, which run until the runtime shuts down. `interval` is [`Duration::MAX`] for never.
pub fn start(status: Arc<NodeStatus>, interval: Duration) -> Result<(), Exit> {
    let member = status.member.clone();
    runtime::spawn(async move { member.recheck_damaged_wal().await });
    runtime::spawn(super::lost_rows::run(Arc::clone(&status)));
    if interval == Duration::MAX {
        return Ok(());
    }
    let ((running, stopped), member) = (mpsc::channel(), status.member.clone());
    runtime::spawn(async move {
        compare_replicas(member, interval).await;
        drop(running);
    });
    let thread = std::thread::Builder::new().name("scrub".to_owned());
    let started = thread.spawn(move || verify_files(&status, interval, &stopped));
    started.map(drop).map_err(|error| Exit::failure(format!("could not start a thread: {error}")))
}

fn verify_files(status: &NodeStatus, interval: Duration, stopped: &Receiver<()>) {
    let runs_after = |pause| stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout);
    let mut pause = interval.min(FIRST_VERIFICATION);
    while runs_after(pause) {
        let mut resumed = Instant::now();
        let mut proceed = |bytes: u64| {
            metrics::counter!("quorate_scrub_read_bytes_total").increment(bytes);
            let proceeds = runs_after(pause_after(resumed.elapsed()));
            resumed = Instant::now();
            proceeds
        };
        if let Err(reason) = status.member.verify_wal(&mut proceed) {
            tracing::warn!(reason, "could not verify the WAL");
        }
        let verified = verify(status, &mut proceed);
        // Storage has reported any damage itself.
        if let Err(EngineError::Fatal(reason)) = verified {
            tracing::warn!(reason, "could not verify the storage files");
        }
        pause = interval;
    }
}

/// Like [`storage::Storage::verify`], and records the time of a complete pass.
pub fn verify(
    status: &NodeStatus,
    proceed: &mut dyn FnMut(u64) -> bool,
) -> Result<(), EngineError> {
    let mut is_complete = true;
    let verified = status.member.storage().verify(&mut |bytes| {
        is_complete = proceed(bytes);
        is_complete
    });
    if is_complete && matches!(verified, Ok(()) | Err(EngineError::Corrupt(_))) {
        status.files_verified_at.store(status.member.clock().now().earliest.0, Ordering::Relaxed);
    }
    verified
}

/// Turns a failure during the repair of a bad block into a restart after that repair. Some steps of a
/// start read only this node's rows, and would fail in the same way each time.
pub async fn restart_after_repair(member: &Member, exit: Exit) -> Exit {
    let (storage, begun) = (member.storage(), Instant::now());
    let is_repairing = || {
        storage.corruption().is_none()
            && Repair::of(storage).is_some_and(|it| it.damage().is_some())
    };
    if !matches!(exit.code, Code::Failure | Code::Corrupt) || !is_repairing() {
        return exit;
    }
    while is_repairing() && begun.elapsed() < REPAIR_TIMEOUT {
        tokio::time::sleep(REPAIR_POLL).await;
    }
    if storage.corruption().is_some() { exit } else { Exit::new(Code::Restart, exit.message) }
}

async fn compare_replicas(member: Arc<Member>, interval: Duration) {
    tokio::time::sleep(interval.min(FIRST_COMPARISON)).await;
    loop {
        let mut comparison = member.compare_replicas();
        if comparison.is_due_here() {
            while let Some(work) = comparison.step().await {
                tokio::time::sleep(pause_after(work)).await;
            }
            comparison.finish().await;
        }
        tokio::time::sleep(interval).await;
    }
}
