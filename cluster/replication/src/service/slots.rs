//! Replication slots between clusters: the primary sends them, a standby stores them, and a switchover
//! or failover names those that it would lose. [`change_feed`] has the rules.

use archive::stream::StreamPosition;
use change_feed::lineage::Lineage;
use change_feed::record::{CommitPosition, FeedPosition, History, Invalidation, Slot};
use change_feed::standby::{SEED_BACK_NANOS, SentSlots, StandbySlots};
use change_feed::sweep::SlotLimits;
use protocol::Timestamp;
use protocol::storage::{ReadStorage, SnapshotPin};

use super::Replication;
use crate::batch::Changes;
use crate::command::{Operation, Report};
use crate::error::{Error, Result};
use crate::pending::Pending;
use crate::state::State;
use crate::store;
use crate::timeline::Checkpoint;

impl Replication {
    pub fn set_slot_limits(&self, limits: SlotLimits) {
        self.memory.lock().slot_limits = limits;
    }

    /// The terms of the primaries, as of the watermark of local storage.
    pub fn lineage(&self) -> Result<Lineage> {
        let storage = &*self.store.source.storage;
        let record = store::read(storage, storage.watermark())?;
        Ok(record.map_or_else(Lineage::default, |record| self.own_view(record).state.lineage()))
    }

    /// The timestamp up to which all standbys that follow this primary have stored its commits.
    pub fn replicated_up_to(&self) -> Option<Timestamp> {
        let record = self.record()?;
        self.memory.lock().peers.replicated_up_to(&record)
    }

    /// The slots to send with the commits up to `end`. They are read no earlier, so a standby knows
    /// of a slot before it applies a transaction that the slot needs.
    pub(super) async fn slots_to_send(&self, end: Timestamp) -> Result<SentSlots> {
        self.store.reach(end).await?;
        let storage = &*self.store.source.storage;
        let tau = storage.watermark();
        Ok(SentSlots::new(Slot::read_all(storage, tau).map_err(Error::unavailable)?, tau))
    }

    /// The position of the oldest slot, if a standby can be seeded from there and not from `present`.
    /// It then gets the slot's unread transactions from the stream.
    pub(super) async fn seed_position_for_slots(
        &self,
        state: &State,
        present: &StreamPosition,
    ) -> Option<(StreamPosition, SnapshotPin)> {
        let (source, term) = (&self.store.source, state.lineage().0.pop()?);
        let earliest = term.start.max(present.watermark.minus_nanos(SEED_BACK_NANOS));
        let mut slots = Slot::read_all(&*source.storage, present.watermark).ok()?;
        slots.retain(|slot| {
            let CommitPosition { history, watermark, .. } = slot.position;
            let is_valid = slot.defect().is_none() && history.cluster == self.cluster_id();
            is_valid && !slot.is_temporary && earliest < watermark && watermark < present.watermark
        });
        let oldest = slots.into_iter().min_by_key(|slot| slot.position.watermark);
        let CommitPosition { watermark, journals, .. } = oldest?.position;
        let pin = source.rows.pin_past_snapshot(watermark);
        // This node may have joined after the slot's position, and lack its row versions or entries.
        store::read(&*source.storage, watermark).ok()?;
        let position = StreamPosition { watermark, positions: journals, ..Default::default() };
        Some((self.store.with_heads(position).await.ok()?, pin))
    }

    fn stored_slots(&self, tau: Timestamp) -> Result<StandbySlots> {
        StandbySlots::read(&*self.store.source.storage, tau).map_err(Error::unavailable)
    }

    /// Adds the writes for the change feed to a commit that begins at the checkpoint `from`. Only a
    /// commit that moves the checkpoint writes a standby's slots, so they cannot change meanwhile.
    pub(super) fn add_slots(
        &self,
        pending: &mut Pending,
        state: &State,
        from: &Checkpoint,
    ) -> Result<()> {
        let StreamPosition { watermark, positions, .. } = self.store.source.position();
        let stored = self.stored_slots(watermark)?;
        let Some(offset) = state.feed_offset(from.timeline) else {
            return pending.changes.extend(stored.writes_to(&StandbySlots::default()));
        };
        let history = History { cluster: self.cluster_id(), epoch: from.timeline.epoch };
        let local = CommitPosition { history, watermark, journals: positions };
        let now = FeedPosition { local, time: from.position.watermark.plus_nanos(offset) };
        let limits = self.memory.lock().slot_limits.clone();
        pending.add_slots((&stored, &now), offset, &limits)
    }

    /// The changes that drop all slots when seeding begins, which leaves out transactions.
    pub(super) fn slot_deletions(&self, tau: Timestamp) -> Result<Changes> {
        let mut changes = Changes::default();
        changes.extend(self.stored_slots(tau)?.writes_to(&StandbySlots::default()))?;
        Ok(changes)
    }

    /// Adds to the report of a switchover or failover the slots that cannot be read after it. `lineage`
    /// includes the new term, if that begins with a failover.
    pub(super) fn name_lost_slots(&self, report: &mut Report, lineage: &Lineage) {
        let slots = match self.stored_slots(self.store.source.storage.watermark()) {
            Ok(stored) => stored.slots,
            Err(error) => {
                report.message += &format!("; could not check the replication slots: {error}");
                return;
            }
        };
        let limits = self.memory.lock().slot_limits.clone();
        for slot in slots.iter().filter(|slot| !slot.is_temporary) {
            let is_trimmed = limits.is_trimmed(&slot.position);
            let lost = lineage.lost_after(slot.progress.confirmed, slot.position.history.epoch);
            let cause = (slot.defect())
                .or(lost.map(|_| Invalidation::LostTransactions))
                .or(is_trimmed.then_some(Invalidation::Size));
            let reason = match cause {
                None => continue,
                Some(Invalidation::MissingTransactions) => {
                    "this cluster lacks its oldest unread changes"
                }
                Some(other) => other.reason(),
            };
            report.message +=
                &format!("; replication slot {} cannot be read here, because {reason}", slot.name);
            report.lost_slots.push(slot.name.clone());
        }
        let is_kept = |slot: &Slot| !slot.is_temporary && !report.lost_slots.contains(&slot.name);
        if report.operation == Operation::Failover && slots.iter().any(is_kept) {
            report.message += "; a slot's consumer that keeps no LSN of its own is not told if it \
                               has received a lost commit";
        }
    }
}
