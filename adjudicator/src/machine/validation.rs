//! Conflict detection: whether a transaction may commit on this shard.
//!
//! | order | check | result |
//! | --- | --- | --- |
//! | 1 | `tau_start` is below the floor, or for an index range below that of the entry log | refuse as *too old* |
//! | 2 | a key, table or range has a conflicting commit since `tau_start` | refuse |
//! | 3 | a key, table or range is fenced by an undecided transaction | wait if this transaction is the older one, else refuse |
//!
//! Upholds: I1, I3

use bytes::Bytes;
use protocol::key::table_of;
use protocol::transaction::{ConflictClass, RangeCheck, Refusal, SchemaUse};
use protocol::{TableId, Timestamp, TransactionId};

use super::Adjudicator;
use crate::classes::Relation;
use crate::config::Mutation;
use crate::fences::{Blocker, Phase};
use crate::index_entries::ENTRY_CLASS;

/// The result of validating a transaction.
pub(super) enum Validation {
    Pass,
    Refuse(Refusal),
    Wait(TransactionId),
}

/// Whether a transaction involves one shard or several. With several, it may hold fences on other
/// shards while it waits on this one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    SingleShard,
    MultiShard,
}

/// The inputs of validation, apart from the transaction's keys.
pub(super) struct Footprint<'a> {
    pub id: TransactionId,
    pub tau_start: Timestamp,
    pub ranges: &'a [RangeCheck],
    pub schema: &'a [SchemaUse],
    pub scope: Scope,
}

impl Adjudicator {
    /// Checks a transaction against the floor, the commits since its snapshot, and the fences.
    /// `entries` are the index entries that it writes without a conflict class.
    pub(super) fn validate<'a>(
        &mut self,
        footprint: &Footprint<'_>,
        keys: impl Iterator<Item = (&'a [u8], ConflictClass)> + Clone,
        entries: impl Iterator<Item = &'a [u8]>,
    ) -> Validation {
        let floor = match self.config.is_mutated(Mutation::IgnoreEntryFloor) {
            true => self.floor,
            false => self.floor.max(self.entries.floor_for(footprint.ranges)),
        };
        if footprint.tau_start < floor {
            return Validation::Refuse(Refusal::TooOld { floor });
        }
        let skip = self.config.is_mutated(Mutation::SkipWriteCheck);
        let checked = keys.clone().filter(move |(_, class)| !skip || *class == ConflictClass::Read);
        let min_run_keys = self.config.min_run_keys;
        if let Some((key, found)) =
            self.history.first_conflict(checked, footprint.tau_start, min_run_keys)
        {
            let key = Bytes::copy_from_slice(key);
            return Validation::Refuse(data_conflict(key, Some(found.writer)));
        }
        for used in footprint.schema {
            if self.schema.conflicts(*used, footprint.tau_start) {
                return Validation::Refuse(Refusal::Schema { table: used.table() });
            }
        }
        for range in footprint.ranges {
            let found = self.history.check_range(&range.start, &range.end, footprint.tau_start);
            if let Some((key, found)) = found {
                return Validation::Refuse(data_conflict(key.into(), Some(found.writer)));
            }
        }
        if let Some((key, writer)) =
            self.entries.first_conflict(footprint.ranges, footprint.tau_start)
            && !self.config.is_mutated(Mutation::IgnoreIndexEntries)
        {
            return Validation::Refuse(data_conflict(Bytes::copy_from_slice(key), Some(writer)));
        }
        if self.fences.is_empty() {
            return Validation::Pass;
        }
        self.check_fences(footprint, keys.chain(entries.map(|key| (key, ENTRY_CLASS))))
    }

    fn check_fences<'a>(
        &self,
        footprint: &Footprint<'_>,
        keys: impl Iterator<Item = (&'a [u8], ConflictClass)>,
    ) -> Validation {
        let mut found = Vec::new();
        keys.for_each(|(key, class)| self.fences.find_key_blockers(key, class, &mut found));
        footprint
            .ranges
            .iter()
            .for_each(|range| self.fences.find_range_blockers(range, &mut found));
        footprint
            .schema
            .iter()
            .for_each(|used| self.fences.find_schema_blockers(*used, &mut found));
        let mut wait = Validation::Pass;
        for blocker in found {
            match self.wait_or_die(footprint, &blocker) {
                Validation::Pass => {}
                Validation::Wait(holder) => wait = Validation::Wait(holder),
                refuse => return refuse,
            }
        }
        wait
    }

    /// Applies wait-die to a transaction that is blocked by a fence. In general, the transaction
    /// waits if it is older than the fence's holder, and aborts if it is younger.
    fn wait_or_die(&self, footprint: &Footprint<'_>, blocker: &Blocker) -> Validation {
        let Some(holder) = self.fences.get(&blocker.holder) else {
            return Validation::Pass;
        };
        if footprint.tau_start >= holder.tau_max || holder.id == footprint.id {
            return Validation::Pass;
        }
        let older = (footprint.tau_start, footprint.id) < (holder.tau_start, holder.id);
        match (holder.phase, blocker.relation) {
            (_, Relation::Free) => Validation::Pass,
            // The fence's holder never got a decision on this shard, so it is assumed to have
            // written the key at its `tau_max`. The transaction being validated only has to commit
            // after that timestamp. It will, because every new commit timestamp is already above
            // `tau_max`.
            (Phase::Assumed, Relation::Later) => {
                invariant!(
                    self,
                    self.highest_used >= holder.tau_max,
                    "new commits are above an assumed write"
                );
                Validation::Pass
            }
            (Phase::Held, _) if older => Validation::Wait(holder.id),
            // A single-shard transaction holds no fences while it waits, so it cannot deadlock.
            (Phase::Held, Relation::Later) if footprint.scope == Scope::SingleShard => {
                Validation::Wait(holder.id)
            }
            _ => Validation::Refuse(Refusal::Fenced {
                table: table_of(&blocker.key).unwrap_or(TableId(0)),
                key: blocker.key.clone(),
                holder: holder.id,
            }),
        }
    }

    /// Whether an abort by this adjudicator is final. It is final if no earlier or later leader of
    /// the shard can commit a transaction with this `tau_start`.
    pub(super) fn has_abort_authority(&self, tau_start: Timestamp) -> bool {
        self.leading && self.floor <= tau_start && tau_start < self.ceiling
    }

    /// Whether the shard must raise its ceiling above `tau_start` before it sends `refusal`. A
    /// later leader's floor starts from the ceiling. With a lower ceiling, that leader could still
    /// accept a snapshot at `tau_start`, and commit a duplicate of the refused request.
    pub(super) fn must_raise_ceiling_to_abort(
        &self,
        tau_start: Timestamp,
        refusal: &Refusal,
    ) -> bool {
        !matches!(refusal, Refusal::TooOld { .. }) && tau_start >= self.ceiling
    }
}

fn data_conflict(key: Bytes, winner: Option<TransactionId>) -> Refusal {
    Refusal::Data { table: table_of(&key).unwrap_or(TableId(0)), key, winner }
}
