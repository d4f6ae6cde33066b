//! Decides whether a commit's task starts on the session's thread or on a worker thread.
//!
//! A small commit that is alone on a single node starts [inline](runtime::inline). The session's
//! thread then takes it through the adjudicator and Raft to the WAL's queue. After the sync, the
//! WAL's thread takes it on to storage's buffer. Overlapping commits use the worker threads, where they
//! share journal entries and leave the WAL's thread free for the next sync. So do all commits of a
//! cluster, whose Raft groups must send heartbeats on time.
//!
//! Only the WAL's thread syncs, and the crossbar's thread applies whatever may wait, so a stalled sync or
//! a slow apply holds up no task. One single-threaded runtime for the inline tasks would add two thread
//! changes to each commit. It would also put the conflict check of a large commit in front of every
//! other shard's work and of Raft's heartbeats.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use protocol::threshold::Threshold;
use protocol::transaction::CommitRequest;

/// A commit starts inline only if it has at most this many keys and ranges, and its writes have at
/// most this many bytes.
const INLINE_KEYS: Threshold = Threshold::new(128, 2..=16);
const INLINE_BYTES: Threshold = Threshold::new(64 << 10, 128..=4_096);

pub fn is_small(request: &CommitRequest) -> bool {
    let CommitRequest { writes, row_deltas, checks, ranges, .. } = request;
    let sizes = writes.iter().map(|one| one.key.len() + one.value.as_ref().map_or(0, |v| v.len()));
    writes.len() + row_deltas.len() + checks.len() + ranges.len() <= INLINE_KEYS.get()
        && sizes.sum::<usize>() <= INLINE_BYTES.get()
}

/// Counts the commits that are not decided yet.
#[derive(Default)]
pub struct UndecidedCommits {
    count: AtomicUsize,
    /// Whether the latest commit began while another was undecided.
    last_overlapped: AtomicBool,
}

/// Counts one commit as undecided until it is dropped.
pub struct Undecided {
    commits: Arc<UndecidedCommits>,
    /// Whether neither this commit nor the previous one began while another was undecided. The
    /// previous one counts because, under load, a sync often decides all commits at once.
    pub is_alone: bool,
}

impl UndecidedCommits {
    pub fn begin(self: &Arc<Self>) -> Undecided {
        let overlaps = self.count.fetch_add(1, Ordering::Relaxed) > 0;
        let last_overlapped = self.last_overlapped.swap(overlaps, Ordering::Relaxed);
        Undecided { commits: Arc::clone(self), is_alone: !overlaps && !last_overlapped }
    }
}

impl Drop for Undecided {
    fn drop(&mut self) {
        self.commits.count.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commit_is_alone_only_if_it_and_its_predecessor_overlap_no_other() {
        let commits = Arc::new(UndecidedCommits::default());
        let (first, second) = (commits.begin(), commits.begin());
        assert!(first.is_alone && !second.is_alone);
        drop((first, second));
        assert!(!commits.begin().is_alone);
        assert!(commits.begin().is_alone);
    }
}
