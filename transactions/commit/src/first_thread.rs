//! Decides whether a commit's task starts on the session's thread or on a worker thread.
//!
//! A small commit starts [inline](runtime::inline). The session's thread then sends it to the leader, or
//! takes it through the adjudicator and Raft to the WAL's queue. Whichever thread learns that it is durable
//! takes it on to storage's buffer, and starts the next group of commits.
//!
//! Only the WAL's thread syncs, and the crossbar's thread applies whatever may wait, so a stalled sync or
//! a slow apply holds up no task. One single-threaded runtime for the inline tasks would add two thread
//! changes to each commit. It would also put the conflict check of a large commit in front of every
//! other shard's work and of Raft's heartbeats.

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
