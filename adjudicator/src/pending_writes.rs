//! Lists the keys that a shard's leader has appended, so that its node can read above the watermark.
//!
//! The list is complete for an interval of timestamps, and any other timestamp counts as a write of every key:
//!
//! | bound | value | why no commit is missing |
//! | --- | --- | --- |
//! | lower | the highest used timestamp when the list began | the commits of earlier leaders are not above it |
//! | upper | the last closed timestamp, if all its commits are appended | neither this leader nor a later one commits at or below it |
//!
//! A new leadership needs a new list, because another leader may have committed in between. An entry that
//! never becomes durable stays listed, which only makes a reader wait.
//!
//! Upholds: I2, L1

use bytes::Bytes;
use protocol::Timestamp;
use protocol::adjudication::PushedClosedTimestamp;
use protocol::journal::JournalEntry;
use protocol::recent_writes::RecentWrites;

pub(crate) struct PendingWrites {
    writes: RecentWrites,
    /// The highest commit timestamp that is listed, or the lower bound.
    last_appended: Timestamp,
    complete_up_to: Timestamp,
}

impl PendingWrites {
    pub fn after(highest_used: Timestamp) -> PendingWrites {
        PendingWrites {
            writes: RecentWrites::listing_after(highest_used),
            last_appended: highest_used,
            complete_up_to: Timestamp::ZERO,
        }
    }

    pub fn note_append(&mut self, entry: &JournalEntry) {
        let JournalEntry::Transactions(all) = entry else { return };
        for one in all {
            self.writes.note(one);
            self.last_appended = self.last_appended.max(one.tau_commit);
        }
    }

    pub fn note_closed(&mut self, pushed: &PushedClosedTimestamp) {
        // Commits that still wait for their append are not listed. They are above `last_appended`.
        let up_to = match pushed.in_flight_up_to <= self.last_appended {
            true => pushed.closed.up_to,
            false => pushed.closed.up_to.min(self.last_appended),
        };
        self.complete_up_to = self.complete_up_to.max(up_to);
    }

    /// An upper bound on the last commit in `from..=up_to` that writes a key of `ranges`, durable or not.
    pub fn last_write(
        &self,
        ranges: &[(Bytes, Bytes)],
        (from, up_to): (Timestamp, Timestamp),
    ) -> Timestamp {
        match up_to <= self.complete_up_to {
            true => self.writes.last_write(ranges, (from, up_to)),
            false => up_to,
        }
    }
}

#[cfg(test)]
mod tests {
    use protocol::adjudication::ClosedTimestamp;
    use protocol::journal::Position;
    use protocol::transaction::{DecidedTransaction, DecidedWrite};
    use protocol::{JournalId, TransactionId};

    use super::*;

    fn entry(tau: u64, key: &[u8]) -> JournalEntry {
        let write = DecidedWrite { key: Bytes::copy_from_slice(key), value: None };
        JournalEntry::Transactions(vec![DecidedTransaction {
            id: TransactionId(uuid::Uuid::from_u128(tau.into())),
            tau_start: Timestamp::ZERO,
            tau_commit: Timestamp(tau),
            writes: std::iter::once(write).collect(),
            row_deltas: Vec::new(),
        }])
    }

    fn closed(up_to: u64, in_flight_up_to: u64) -> PushedClosedTimestamp {
        let closed =
            ClosedTimestamp { journal: JournalId(0), up_to: Timestamp(up_to), after: Position(0) };
        PushedClosedTimestamp { closed, in_flight_up_to: Timestamp(in_flight_up_to) }
    }

    fn last_write_of_a(pending: &PendingWrites, up_to: u64) -> u64 {
        let range = (Bytes::from("aaaaaa"), Bytes::from("aaaaab"));
        pending.last_write(&[range], (Timestamp(1), Timestamp(up_to))).0
    }

    #[test]
    fn timestamps_that_the_list_does_not_cover_count_as_writes() {
        let mut pending = PendingWrites::after(Timestamp(10));
        pending.note_append(&entry(20, b"aaaaaa"));
        pending.note_append(&entry(30, b"bbbbbb"));
        assert_eq!(last_write_of_a(&pending, 25), 25, "nothing is closed");
        pending.note_closed(&closed(50, 40));
        assert_eq!(last_write_of_a(&pending, 45), 45, "the commit at 40 is not appended yet");
        assert_eq!([5, 15, 30].map(|tau| last_write_of_a(&pending, tau)), [5, 10, 20]);
        pending.note_append(&entry(40, b"bbbbbb"));
        pending.note_closed(&closed(60, 40));
        assert_eq!([60, 61].map(|tau| last_write_of_a(&pending, tau)), [20, 61]);
    }
}
