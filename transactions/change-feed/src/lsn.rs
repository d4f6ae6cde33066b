//! Converts between [feed time](crate) and the log sequence numbers (LSNs) that consumers see.
//!
//! A transaction at the time τ has the commit LSN 2τ + 1 and ends at 2τ + 2. So its LSNs are
//! the same on every node and in every slot, which subscribers rely on when they compare the slot
//! of an initial copy with their main slot.
//!
//! A change is dated some nanoseconds before its commit: its *lead*. Its LSN is odd, and so never
//! equals the end of another transaction. The leads descend within a transaction. A later change
//! of a row gets a higher LSN, for one of two reasons:
//!
//! - A transaction that writes a row has seen the row's previous commit, and has then spent more
//!   time than the lead, which is a few nanoseconds for each change.
//! - Increments of a counter do not wait for each other, and can commit one nanosecond apart. They
//!   are sent last, with a lead that depends on the row alone if [`allows_counter_leads`].
//!
//! Changes do not share their commit's LSN, because Debezium resumes inside a transaction by LSN
//! and could skip them. To date its changes, a large transaction is counted before it is sent.

use pgoutput::Lsn;
use protocol::Timestamp;

/// No change is dated further before its commit, in nanoseconds. Half of it is for messages.
pub const MAXIMUM_LEAD: u64 = 500_000_000;
/// The number of different leads of increments, and the least of them.
const COUNTER_LEADS: u64 = 4_096;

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

/// The LSN of a change with this lead.
pub fn change(tau: Timestamp, lead: u64) -> Lsn {
    commit(tau.minus_nanos(lead))
}

/// The lead of a transaction's first change, if there are at most `most`.
pub fn first_lead(most: u64, has_counters: bool) -> u64 {
    // A consumer's stored offset may name one of these changes by a lead of up to `most`. It must
    // not name a later change, so the two ranges do not overlap.
    let lead = if has_counters { 2 * COUNTER_LEADS + 2 * most } else { most };
    lead.min(MAXIMUM_LEAD / 2)
}

/// The lead of every increment of the row with this key. The hash is FNV-1a, and must not change.
pub fn counter_lead(key: &[u8]) -> u64 {
    let add = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
    COUNTER_LEADS + u64::from(key.iter().fold(0x811c_9dc5, add)) % COUNTER_LEADS
}

/// Whether a transaction of at most `most` changes can give its increments these leads. They must
/// differ, because a consumer may resume after an LSN. They must also be above the leads up to
/// `most`, which a consumer's stored offset may name.
pub fn allows_counter_leads(mut leads: impl Iterator<Item = u64>, most: u64) -> bool {
    let mut seen = std::collections::HashSet::new();
    most < COUNTER_LEADS && leads.all(|lead| seen.insert(lead)) && !seen.is_empty()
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
        let changes = [3, 2, 1].map(|lead| change(TAU, lead));
        assert!(changes.is_sorted_by(|one, next| one < next) && changes[2] < commit(TAU));
        assert!(changes.iter().all(|lsn| *lsn != end(before(*lsn))));
    }

    #[test]
    fn increments_follow_the_other_changes_and_rarely_share_a_lead() {
        let leads = (0..256_u64).map(|id| counter_lead(&id.to_be_bytes()));
        let leads = std::collections::BTreeSet::from_iter(leads);
        assert_eq!(leads.len(), 256);
        assert!(leads.iter().all(|lead| (1..first_lead(600, true) - 600).contains(lead)));
        assert!(first_lead(u64::from(u32::MAX), true) < MAXIMUM_LEAD);
    }
}
