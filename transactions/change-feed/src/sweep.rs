//! Decides what a node's background job does to a slot: it renews the leases of the node's own
//! sessions, frees the slots of sessions that have ended, and invalidates slots that are too far
//! behind. No I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use commit::micros_of;
use protocol::journal::Position;
use protocol::{JournalId, Timestamp};

use crate::lineage::Lineage;
use crate::record::{CommitPosition, History, Invalidation, Slot};

/// How far behind a node lets a slot fall.
#[derive(Clone, Debug, Default)]
pub struct SlotLimits {
    pub history: History,
    /// For some journals, the oldest position that the node can afford to keep.
    pub oldest: BTreeMap<JournalId, Position>,
    pub max_age: Duration,
    /// The age then also counts while the consumer lacks only the last confirmation.
    pub is_space_low: bool,
}

impl SlotLimits {
    pub fn is_trimmed(&self, position: &CommitPosition) -> bool {
        let is_before = |(journal, at)| self.oldest.get(journal).is_some_and(|oldest| oldest > at);
        position.journals.iter().any(is_before)
    }

    /// A standby leaves the age of a slot to its primary, unless its own space is low.
    pub fn lets_standby_keep(&self, position: &CommitPosition, now: Timestamp) -> bool {
        let age = Duration::from_nanos(now.nanos_since(position.watermark));
        !(self.is_trimmed(position) || self.is_space_low && age > self.max_age)
    }
}

pub struct Sweep<'a> {
    pub node: u32,
    pub now: Timestamp,
    pub lease: Duration,
    pub limits: SlotLimits,
    pub lineage: Lineage,
    /// Whether this node has a session with the given process id.
    pub is_alive: &'a (dyn Fn(i32) -> bool + Sync),
}

pub fn lease_end(now: Timestamp, lease: Duration) -> i64 {
    micros_of(now.plus_nanos(u64::try_from(lease.as_nanos()).unwrap_or(u64::MAX)))
}

impl Sweep<'_> {
    /// The slot as it should be; `None` if it is to be dropped.
    pub fn apply(&self, mut slot: Slot) -> Option<Slot> {
        slot.invalidation = slot.defect().or_else(|| self.invalidation(&slot));
        slot.owner.take_if(|owner| match owner.node == self.node {
            true => !(self.is_alive)(owner.process_id),
            false => owner.lease_until < micros_of(self.now),
        });
        if let Some(owner) = slot.owner.as_mut().filter(|owner| owner.node == self.node)
            && owner.lease_until < lease_end(self.now, self.lease * 3 / 4)
        {
            owner.lease_until = lease_end(self.now, self.lease);
        }
        (slot.owner.is_some() || !slot.is_temporary).then_some(slot)
    }

    fn invalidation(&self, slot: &Slot) -> Option<Invalidation> {
        let (position, SlotLimits { history, max_age, is_space_low, .. }) =
            (&slot.position, &self.limits);
        let (confirmed, epoch) = (slot.progress.confirmed, position.history.epoch);
        if position.history.cluster != history.cluster {
            Some(Invalidation::OtherHistory)
        } else if self.lineage.lost_after(confirmed, epoch).is_some() {
            Some(Invalidation::LostTransactions)
        } else if self.limits.is_trimmed(position) {
            Some(Invalidation::Size)
        } else {
            let caught_up = if *is_space_low { Timestamp::ZERO } else { slot.progress.caught_up };
            let age = Duration::from_nanos(self.now.nanos_since(position.watermark.max(caught_up)));
            (age > *max_age).then_some(Invalidation::Age)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::{Owner, Plugin, Progress};

    const NOW: Timestamp = Timestamp(1_800_000_000_000_000_000);
    const LEASE: Duration = Duration::from_secs(10);

    fn slot(owner: Option<(u32, i32, i64)>) -> Slot {
        let journals = [(JournalId(0), Position(5))].into();
        let history = History { epoch: 1, ..History::default() };
        Slot {
            name: "s".to_owned(),
            plugin: Plugin::PgOutput,
            database: 5,
            is_temporary: false,
            position: CommitPosition { history, watermark: NOW, journals },
            owner: owner.map(|(node, process_id, seconds_left)| {
                let lease_until = micros_of(NOW) + seconds_left * 1_000_000;
                Owner { node, process_id, token: 1, lease_until, sender: None }
            }),
            invalidation: None,
            progress: Progress::at(NOW),
            time: NOW,
            missing_after: None,
        }
    }

    fn sweep() -> Sweep<'static> {
        let limits = SlotLimits { max_age: Duration::from_secs(60), ..SlotLimits::default() };
        let is_alive = &|process_id| process_id == 7;
        Sweep { node: 1, now: NOW, lease: LEASE, limits, lineage: Lineage::default(), is_alive }
    }

    #[test]
    fn slot_sweep_renews_own_leases_and_frees_slots_of_ended_sessions() {
        for (before, after) in [
            ((1, 7, 9), Some((1, 7, 9))),
            ((1, 7, -1), Some((1, 7, 10))),
            ((1, 8, 9), None),
            ((2, 8, 1), Some((2, 8, 1))),
            ((2, 7, -1), None),
        ] {
            assert_eq!(sweep().apply(slot(Some(before))), Some(slot(after)), "{before:?}");
            let temporary = Slot { is_temporary: true, ..slot(Some(before)) };
            assert_eq!(sweep().apply(temporary).is_some(), after.is_some(), "{before:?}");
        }
    }

    #[test]
    fn slot_of_a_consumer_that_has_caught_up_ages_only_while_space_is_low() {
        let (mut sweep, mut slot) = (sweep(), slot(None));
        sweep.now = NOW.plus_nanos(61_000_000_000);
        slot.progress.caught_up = sweep.now;
        assert_eq!(sweep.invalidation(&slot), None);
        sweep.limits.is_space_low = true;
        assert_eq!(sweep.invalidation(&slot), Some(Invalidation::Age));
    }

    #[test]
    fn slot_sweep_invalidates_by_size_age_and_cluster() {
        let verdict = |change: fn(&mut Sweep<'_>)| {
            let mut sweep = sweep();
            change(&mut sweep);
            sweep.apply(slot(None)).expect("kept").invalidation
        };
        assert_eq!(verdict(|one| one.limits.oldest = [(JournalId(0), Position(5))].into()), None);
        let size = verdict(|one| one.limits.oldest = [(JournalId(0), Position(6))].into());
        assert_eq!(size, Some(Invalidation::Size));
        let age = verdict(|one| one.now = NOW.plus_nanos(61_000_000_000));
        assert_eq!(age, Some(Invalidation::Age));
        let other = verdict(|one| one.limits.history.cluster = uuid::Uuid::max());
        assert_eq!(other, Some(Invalidation::OtherHistory));
    }
}
