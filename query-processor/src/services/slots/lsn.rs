//! Converts between commit timestamps and the log sequence numbers (LSNs) that consumers see.
//!
//! A transaction that committed at τ has the commit LSN 2τ + 1 and ends at 2τ + 2. So its LSNs are
//! the same on every node and in every slot, which subscribers rely on when they compare the slot
//! of an initial copy with their main slot. Its changes have ascending odd LSNs below the commit
//! LSN, and so never equal the end of another transaction.

use pgoutput::Lsn;
use protocol::Timestamp;

pub fn commit(tau: Timestamp) -> Lsn {
    Lsn(tau.0.saturating_mul(2).saturating_add(1))
}

/// The position after all commits up to `tau`.
pub fn end(tau: Timestamp) -> Lsn {
    Lsn(commit(tau).0.saturating_add(1))
}

/// The latest timestamp whose commit LSN is below `lsn`.
pub fn before(lsn: Lsn) -> Timestamp {
    Timestamp((lsn.0 / 2).saturating_sub(1))
}

/// The LSN of the change at `index` in a transaction with at most `most` changes.
pub fn change(tau: Timestamp, most: u64, index: u64) -> Lsn {
    commit(tau.minus_nanos(most.saturating_sub(index)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TAU: Timestamp = Timestamp(1_800_000_000_000_000_000);

    #[test]
    fn only_the_end_lsn_of_a_transaction_confirms_it() {
        assert_eq!(before(end(TAU)), TAU);
        assert_eq!(before(commit(TAU)), TAU.previous());
        assert_eq!(before(Lsn::INVALID), Timestamp::ZERO);
        assert!(end(TAU) < commit(TAU.next()));
    }

    #[test]
    fn change_lsns_ascend_to_the_commit_and_are_never_an_end() {
        let changes = [0, 1, 2].map(|index| change(TAU, 3, index));
        assert!(changes.is_sorted_by(|one, next| one < next) && changes[2] < commit(TAU));
        assert!(changes.iter().all(|lsn| *lsn != end(before(*lsn))));
        assert_eq!(change(TAU, 3, 9), commit(TAU));
    }
}
