//! Delays a session's replies until the commits that it has read are past on every clock.
//!
//! A current snapshot in a cluster is the clock's `latest`, so it may include a commit whose timestamp is
//! still in the future. If a client saw that commit, a later transaction on a node with a slower clock could
//! get a snapshot without it. Most commits of a snapshot do not concern a given statement, so:
//!
//! 1. A snapshot waits at once only for the last change of the catalog.
//! 2. While the snapshot's last commit is not past, each key and range is noted before it is read, whether
//!    or not it has rows.
//! 3. Before any output leaves, the session waits until the last write to the noted keys is past.
//!
//! A reply is then the same at every timestamp from that write up to the snapshot. One of these timestamps
//! lies between the request and the reply, so the reads are linearizable. A commit needs no such wait: its
//! timestamp is above its snapshot, and the commit wait covers both.
//!
//! Upholds: L1

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::Timestamp;
use protocol::key::{PREFIX_BYTES, prefix_end};

use crate::{Committer, Mutation};

/// The most ranges that are noted between two replies. Beyond it, each is widened to its whole index.
const RANGES_MAX: usize = 32;

/// A range of keys. The end is exclusive.
pub type KeyRange = (Bytes, Bytes);

/// What one session has read from snapshots whose last commit may not be past yet.
#[derive(Default)]
pub struct UncertainReads {
    /// An upper bound on the last commit of those snapshots; zero once that is known to be past.
    last_commit: AtomicU64,
    noted: Mutex<Noted>,
}

#[derive(Default)]
struct Noted {
    ranges: Vec<KeyRange>,
    /// The timestamp that must pass because of reads that are not in `ranges`.
    must_pass: Timestamp,
}

/// The range of the indexes that `range` touches.
fn whole_indexes((start, end): &KeyRange) -> KeyRange {
    let after = end.get(..PREFIX_BYTES).filter(|_| end.len() > PREFIX_BYTES).and_then(prefix_end);
    (start.slice(..start.len().min(PREFIX_BYTES)), after.map_or_else(|| end.clone(), Bytes::from))
}

impl UncertainReads {
    /// Whether a read may see a commit that is not past. If not, there is nothing to note or wait for.
    pub fn is_uncertain(&self) -> bool {
        self.last_commit() != Timestamp::ZERO
    }

    fn last_commit(&self) -> Timestamp {
        Timestamp(self.last_commit.load(Ordering::Acquire))
    }

    pub(crate) fn note_snapshot(&self, last_commit: Timestamp) {
        self.last_commit.fetch_max(last_commit.0, Ordering::AcqRel);
    }

    pub fn note_key(&self, key: &[u8]) {
        let is_inside = |(start, end): &KeyRange| start[..] <= *key && *key < end[..];
        self.note(is_inside, || {
            let end = Bytes::from([key, &[0]].concat());
            (end.slice(..key.len()), end)
        });
    }

    pub fn note_range(&self, start: &Bytes, end: &Bytes) {
        if Mutation::NoteOnlyStartOfRange.is_active() {
            return self.note_key(start);
        }
        let is_inside = |known: &KeyRange| known.0 <= *start && *end <= known.1;
        self.note(is_inside, || (start.clone(), end.clone()));
    }

    /// Notes a read that may depend on any key.
    pub fn note_unlisted(&self) {
        self.noted.lock().must_pass = self.last_commit();
    }

    fn note(&self, is_inside: impl Fn(&KeyRange) -> bool, range: impl FnOnce() -> KeyRange) {
        let last_commit = self.last_commit();
        if last_commit == Timestamp::ZERO {
            return;
        }
        let noted = &mut *self.noted.lock();
        if noted.must_pass >= last_commit || noted.ranges.iter().any(is_inside) {
            return;
        }
        noted.ranges.push(range());
        if noted.ranges.len() > RANGES_MAX {
            noted.ranges = noted.ranges.iter().map(whole_indexes).collect();
            noted.ranges.sort_unstable();
            noted.ranges.dedup();
        }
        if noted.ranges.len() > RANGES_MAX {
            *noted = Noted { ranges: Vec::new(), must_pass: last_commit };
        }
    }
}

impl Committer {
    /// Waits until every commit that the noted reads may have seen is certainly in the past. If the
    /// future is dropped, the next call still waits for those commits.
    ///
    /// Only the task that takes the session's snapshots may call this. Its workers may note reads meanwhile.
    pub async fn wait_for_reads(&self, reads: &UncertainReads) {
        let (last_commit, earliest) = (reads.last_commit(), self.clock.now().earliest);
        if last_commit < earliest {
            reads.last_commit.store(0, Ordering::Release);
            reads.noted.lock().ranges.clear();
            return;
        }
        let (ranges, mut must_pass) = {
            let noted = reads.noted.lock();
            (noted.ranges.clone(), noted.must_pass)
        };
        if !ranges.is_empty() && !Mutation::ReplyBeforeReadsArePast.is_active() {
            let last_write = self.node.last_write(ranges.clone(), (earliest, last_commit)).await;
            must_pass = must_pass.max(last_write);
        }
        self.sleep_until_past(must_pass).await;
        reads.noted.lock().ranges.retain(|range| !ranges.contains(range));
    }
}

#[cfg(test)]
mod tests {
    use protocol::TableId;
    use protocol::key::prefix;

    use super::*;

    fn key(table: u32, row: u8) -> Vec<u8> {
        [&prefix(TableId(table), 1)[..], &[row]].concat()
    }

    #[test]
    fn reads_are_noted_only_while_the_snapshot_is_uncertain() {
        let reads = UncertainReads::default();
        reads.note_key(b"a");
        reads.note_snapshot(Timestamp(7));
        reads.note_key(b"b");
        reads.note_key(b"b");
        assert_eq!(reads.noted.lock().ranges, [(Bytes::from("b"), Bytes::from("b\0"))]);
    }

    #[test]
    fn many_reads_are_widened_to_their_indexes_and_then_to_all_keys() {
        let reads = UncertainReads::default();
        reads.note_snapshot(Timestamp(7));
        (0..200).for_each(|row| reads.note_key(&key(2_000, row)));
        let bound = |index| Bytes::copy_from_slice(&prefix(TableId(2_000), index));
        assert_eq!(reads.noted.lock().ranges, [(bound(1), bound(2))]);
        assert_eq!(reads.noted.lock().must_pass, Timestamp::ZERO);
        (3_000..3_100).for_each(|table| reads.note_key(&key(table, 0)));
        assert_eq!(reads.noted.lock().must_pass, Timestamp(7));
    }
}
