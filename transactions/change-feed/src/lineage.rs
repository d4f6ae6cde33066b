//! Converts between a cluster's timestamps and feed time, and finds the positions that a failover
//! has lost.
//!
//! ```text
//!  feed time ──▶   term 1 ─────────┬┄┄┄┄ lost ┄┄┄┄
//!                                 fork ·· FAILOVER_GAP ·· term 2 ─────────▶
//! ```

use bytes::Bytes;
use protocol::Timestamp;
use protocol::key::{PRIMARY_INDEX, REPLICATION_TABLE, prefix};
use serde::{Deserialize, Serialize};
use types::{SqlError, SqlResult, sqlstate};

use crate::lsn;

/// How far feed time jumps at a failover. An isolated old primary can go on for this long before it
/// gives out LSNs that the new primary has used. Until then it also refuses the new primary's LSNs.
const FAILOVER_GAP_NANOS: u64 = 24 * 3_600 * 1_000_000_000;

/// The key of the row that a cluster has while it refuses writes.
pub fn read_only_key() -> Bytes {
    [&prefix(REPLICATION_TABLE, PRIMARY_INDEX)[..], b"read-only"].concat().into()
}

/// The last failover that made this cluster the primary, if the cluster had version 7 by then. The
/// row is neither replicated nor archived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failover {
    /// The epoch and the start of the term that the failover began.
    pub epoch: u64,
    pub start: Timestamp,
}

impl Failover {
    pub fn key() -> Bytes {
        [&prefix(REPLICATION_TABLE, PRIMARY_INDEX)[..], b"failover"].concat().into()
    }

    pub fn encode(self) -> Bytes {
        [self.epoch.to_be_bytes(), self.start.0.to_be_bytes()].concat().into()
    }

    pub fn decode(row: &[u8]) -> Option<Failover> {
        let ([epoch, start], []) = row.as_chunks() else { return None };
        let start = Timestamp(u64::from_be_bytes(*start));
        Some(Failover { epoch: u64::from_be_bytes(*epoch), start })
    }
}

/// The offset of a term that begins at the timestamp `start`. It takes over at the timestamp `fork`
/// of a term with the offset `previous`.
pub fn next_offset(previous: u64, fork: Timestamp, start: Timestamp, is_forced: bool) -> u64 {
    let least = fork.plus_nanos(previous).nanos_since(start);
    if is_forced { least.max(previous).saturating_add(FAILOVER_GAP_NANOS) } else { least }
}

/// The time during which one cluster is the primary. Its timestamps are that cluster's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Term {
    pub epoch: u64,
    /// Whether this cluster was the primary.
    pub is_own: bool,
    /// Whether the term began with a failover.
    pub is_forced: bool,
    /// The term's commits are after `start`, which is zero in the first term, and up to `end`.
    pub start: Timestamp,
    pub end: Timestamp,
    /// What is added to a timestamp to get its feed time.
    pub offset: u64,
}

/// The latest terms, oldest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage(pub Vec<Term>);

impl Default for Lineage {
    /// That of a cluster that has always been the primary.
    fn default() -> Lineage {
        let (start, end) = (Timestamp::ZERO, Timestamp::MAX);
        Lineage(vec![Term { epoch: 1, is_own: true, is_forced: false, start, end, offset: 0 }])
    }
}

impl Lineage {
    pub fn epoch(&self) -> u64 {
        self.0.last().map_or(0, |term| term.epoch)
    }

    /// The feed time of a timestamp of the present primary.
    pub fn present(&self, tau: Timestamp) -> Timestamp {
        tau.plus_nanos(self.0.last().map_or(0, |term| term.offset))
    }

    fn own(&self) -> impl Iterator<Item = &Term> {
        self.0.iter().filter(|term| term.is_own)
    }

    /// The feed time of this cluster's timestamp `tau`, if it was the primary then.
    pub fn feed_time(&self, tau: Timestamp) -> Option<Timestamp> {
        let term = self.own().find(|term| term.start < tau && tau <= term.end)?;
        Some(tau.plus_nanos(term.offset))
    }

    /// This cluster's timestamp for a feed time, if it was the primary then.
    pub fn timestamp(&self, time: Timestamp) -> Option<Timestamp> {
        self.own().find_map(|term| {
            Some(time.minus_nanos(term.offset)).filter(|tau| term.start < *tau && *tau <= term.end)
        })
    }

    /// The feed time after which a failover has lost the transactions, if a consumer at `time` has
    /// read beyond it. Its slot was last read in `read_epoch`, so no later primary has given it `time`.
    pub fn lost_after(&self, time: Timestamp, read_epoch: u64) -> Option<Timestamp> {
        // If the earliest terms are forgotten, any of them may have ended in a failover.
        if self.0.first().is_some_and(|first| read_epoch < first.epoch) {
            return Some(Timestamp::ZERO);
        }
        self.0.iter().zip(self.0.iter().skip(1)).find_map(|(previous, term)| {
            let fork = previous.end.plus_nanos(previous.offset);
            let is_foreign = time < term.start.plus_nanos(term.offset) || read_epoch < term.epoch;
            (term.is_forced && time > fork && is_foreign).then_some(fork)
        })
    }

    /// `time`, or the start of the failover's gap in which it lies. No transaction is between the two,
    /// but only the result may be given to a consumer.
    pub fn before_gap(&self, time: Timestamp) -> Timestamp {
        self.lost_after(time, u64::MAX).unwrap_or(time)
    }

    /// Fails if the consumer of `slot` has read beyond a failover; see [`Lineage::lost_after`].
    pub fn check_not_lost(&self, slot: &str, time: Timestamp, read_epoch: u64) -> SqlResult<()> {
        let Some(fork) = self.lost_after(time, read_epoch) else { return Ok(()) };
        let message = format!(
            "the consumer of replication slot \"{slot}\" has received changes that were lost in a failover"
        );
        let detail = format!(
            "It has read up to {}, but this cluster has the old primary's commits only up to {}.",
            lsn::end(time),
            lsn::end(fork)
        );
        Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .detail(detail)
            .hint("Drop the slot, create a new one, and copy the tables again."))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_position_beyond_the_fork_that_no_later_primary_gave_is_lost() {
        let (fork, start) = (Timestamp(500), Timestamp(100));
        let first = Term { end: fork, is_own: false, ..Lineage::default().0[0] };
        let offset = next_offset(0, fork, start, true);
        let second = Term { epoch: 2, is_forced: true, start, offset, ..Lineage::default().0[0] };
        let lineage = Lineage(vec![first, second]);
        let (began, later) = (lineage.present(start), lineage.present(start.next()));
        for (time, read_epoch, lost) in [
            (fork, 1, None),
            (fork.next(), 2, Some(fork)),
            (began, 2, None),
            (later, 2, None),
            (later, 1, Some(fork)),
        ] {
            assert_eq!(lineage.lost_after(time, read_epoch), lost, "{time:?} {read_epoch}");
        }
        assert_eq!([began.previous(), later].map(|time| lineage.before_gap(time)), [fork, later]);
        assert_eq!([fork, later].map(|time| lineage.timestamp(time)), [None, Some(start.next())]);
        let forgotten = Lineage(vec![second]);
        assert_eq!([1, 2].map(|epoch| forgotten.lost_after(fork, epoch).is_some()), [true, false]);
    }
}
