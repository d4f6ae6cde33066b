//! A standby's copies of its primary's slots.
//!
//! The primary sends the state of all slots with each batch, so a lost or repeated message changes
//! nothing. A slot's journal positions mean nothing on the standby. So the standby remembers, in one
//! row, where its own journals were at some feed times, and gives each slot the last such position
//! that is not after the slot's.
//!
//! If there is none, as after seeding, the slot is marked as [missing](Slot::missing_after)
//! transactions. It still holds the earliest position, so the mark goes once its consumer gets there.

use std::collections::BTreeMap;

use bytes::Bytes;
use commit::errors::from_read;
use protocol::Timestamp;
use protocol::key::SystemIndex;
use protocol::storage::ReadStorage;
use protocol::transaction::Write;
use serde::{Deserialize, Serialize};
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::record::{CommitPosition, FeedPosition, History, Invalidation, Plugin, Progress, Slot};
use crate::sweep::SlotLimits;

/// Seeding goes back at most this far for a slot, because the standby then begins with that lag. It reads
/// all tables, so a slot holds them all for this long.
pub const SEED_BACK_NANOS: u64 = 3_600 * 1_000_000_000;
/// The most positions that a standby remembers, and the least time between two of them.
const MAXIMUM_POSITIONS: usize = 64;
const SPACING_NANOS: u64 = 1_000_000_000;

/// What a standby needs of a slot. It is sent between clusters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlotState {
    name: String,
    plugin: Plugin,
    database: Oid,
    is_temporary: bool,
    read_epoch: u64,
    time: Timestamp,
    progress: Progress,
    invalidation: Option<Invalidation>,
}

/// A cluster's slots at its timestamp `tau`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentSlots {
    pub tau: Timestamp,
    pub slots: Vec<SlotState>,
}

impl SentSlots {
    pub fn new(slots: Vec<Slot>, tau: Timestamp) -> SentSlots {
        let state = |slot: Slot| SlotState {
            plugin: slot.plugin,
            database: slot.database,
            is_temporary: slot.is_temporary,
            read_epoch: slot.position.history.epoch,
            time: slot.missing_after.unwrap_or(slot.time),
            progress: slot.progress,
            invalidation: slot.invalidation,
            name: slot.name,
        };
        SentSlots { tau, slots: slots.into_iter().map(state).collect() }
    }

    /// Whether a standby must record the transactions that it applies.
    pub fn has_valid(&self) -> bool {
        self.slots.iter().any(|slot| slot.invalidation.is_none())
    }
}

/// The rows of a standby's slot table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StandbySlots {
    pub slots: Vec<Slot>,
    /// In the order of the journals.
    positions: Vec<FeedPosition>,
}

fn positions_key() -> Bytes {
    Bytes::copy_from_slice(&SystemIndex::SlotPositions.prefix())
}

fn oldest_valid(slots: &[Slot]) -> Timestamp {
    let valid = slots.iter().filter(|slot| slot.invalidation.is_none());
    valid.map(|slot| slot.position.watermark).min().unwrap_or(Timestamp::MAX)
}

/// Drops the position that leaves the smallest gap for its age. A slot then retains only a fraction
/// more than it needs, however far behind it is.
fn thin(positions: &mut Vec<FeedPosition>, now: Timestamp) {
    let cost = |index: &usize| {
        let [before, after] = [index - 1, index + 1].map(|at| positions[at].local.watermark);
        let age = now.nanos_since(after).saturating_add(SPACING_NANOS);
        (u128::from(after.nanos_since(before)) << 32) / u128::from(age)
    };
    if positions.len() > MAXIMUM_POSITIONS
        && let Some(index) = (1..positions.len() - 1).min_by_key(cost)
    {
        positions.remove(index);
    }
}

impl StandbySlots {
    pub fn read(storage: &dyn ReadStorage, tau: Timestamp) -> SqlResult<StandbySlots> {
        let row = storage.get(&positions_key(), tau).map_err(from_read)?;
        let positions = row.map(|row| postcard::from_bytes(&row)).transpose().map_err(|_| {
            SqlError::new(sqlstate::DATA_CORRUPTED, "could not decode the positions of slots")
        })?;
        let slots = Slot::read_all(storage, tau)?;
        Ok(StandbySlots { slots, positions: positions.unwrap_or_default() })
    }

    /// The rows after a commit that applies the transactions that follow `now`. Positions beyond
    /// `limits` are given up.
    pub fn follow(
        &self,
        sent: &SentSlots,
        now: &FeedPosition,
        limits: &SlotLimits,
    ) -> StandbySlots {
        let (cluster, tau) = (now.local.history.cluster, now.local.watermark);
        let is_usable = |at: &FeedPosition| {
            at.local.history.cluster == cluster && limits.lets_standby_keep(&at.local, tau)
        };
        // Only what follows a valid slot has been recorded and retained.
        let oldest = oldest_valid(&self.slots);
        let mut positions = self.positions.clone();
        positions.retain(|at| at.local.watermark >= oldest && is_usable(at));
        if positions.last().is_none_or(|at| tau.nanos_since(at.local.watermark) >= SPACING_NANOS) {
            positions.push(now.clone());
        }
        let valid = self.slots.iter().filter(|slot| slot.invalidation.is_none());
        let held = Vec::from_iter(valid.map(Slot::feed_position).filter(is_usable));
        let nowhere = FeedPosition { local: CommitPosition::default(), time: Timestamp::ZERO };
        let copy = |state: &SlotState| {
            let known = || positions.iter().chain(&held);
            let before = known().filter(|at| at.time <= state.time);
            let found = match state.invalidation {
                None => before.max_by_key(|at| at.local.watermark),
                Some(_) => Some(&nowhere),
            };
            let at = found.or_else(|| known().min_by_key(|at| at.local.watermark)).unwrap_or(now);
            let history = History { cluster, epoch: state.read_epoch };
            let caught_up = tau.minus_nanos(sent.tau.nanos_since(state.progress.caught_up));
            // The conversion varies with the lag, which is no reason to write the row.
            let old = self.slots.iter().find(|slot| slot.name == state.name);
            let old = old.map(|slot| slot.progress.caught_up);
            let old = old.filter(|old| old.0.abs_diff(caught_up.0) < SPACING_NANOS);
            Slot {
                name: state.name.clone(),
                plugin: state.plugin,
                database: state.database,
                is_temporary: state.is_temporary,
                position: CommitPosition { history, ..at.local.clone() },
                owner: None,
                invalidation: state.invalidation,
                progress: Progress { caught_up: old.unwrap_or(caught_up), ..state.progress },
                time: state.time.max(at.time),
                missing_after: found.is_none().then_some(state.time),
            }
        };
        let slots = Vec::from_iter(sent.slots.iter().map(copy));
        let oldest = oldest_valid(&slots);
        positions.retain(|at| at.local.watermark >= oldest);
        thin(&mut positions, tau);
        StandbySlots { slots, positions }
    }

    /// The writes that turn these rows into `after`.
    pub fn writes_to(&self, after: &StandbySlots) -> Vec<Write> {
        let [old, new] = [self, after]
            .map(|rows| BTreeMap::from_iter(rows.slots.iter().map(|slot| (&slot.name, slot))));
        let dropped = old.keys().filter(|name| !new.contains_key(*name));
        let changed = new.iter().filter(|(name, slot)| old.get(*name) != Some(*slot));
        let mut writes = Vec::from_iter(dropped.map(|name| Slot::write(name, None)));
        writes.extend(changed.map(|(name, slot)| Slot::write(name, Some(slot))));
        if self.positions != after.positions {
            let encode = || postcard::to_vec(&after.positions).expect("plain data").into();
            let value = (!after.positions.is_empty()).then(encode);
            writes.push(Write { key: positions_key(), value, class: None });
        }
        writes
    }
}
