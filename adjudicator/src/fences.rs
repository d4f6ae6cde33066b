//! Fences: in-memory locks on the keys of the transactions that this shard has voted for.
//!
//! A fence stays until the shard learns the outcome. `machine::multi_shard` has the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use protocol::adjudication::{DecidingPart, Part};
use protocol::transaction::{ConflictClass, RangeCheck, SchemaUse};
use protocol::{ShardId, Timestamp, TransactionId};
use smallvec::SmallVec;

use crate::classes::{Relation, relation};
use crate::schema_history;
use crate::sorted_keys::SortedKeys;

/// The state of the fences that a yes vote has put on a transaction's keys. The state changes when
/// the deciding shard's decision becomes overdue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Phase {
    /// The shard is waiting for the decision. Conflicting transactions wait or abort.
    Held,
    /// The deciding shard's decision did not arrive by `tau_max`, so this shard assumes that the
    /// transaction wrote its keys at `tau_max`.
    Assumed,
}

/// The deciding shard's state for a transaction that is collecting votes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct VoteTally {
    pub part: DecidingPart,
    /// The range of commit timestamps, `(minimum, tau_max)`, that each yes vote permits. Includes
    /// this shard's own vote.
    pub votes: BTreeMap<ShardId, (Timestamp, Timestamp)>,
}

/// A transaction that this shard voted for.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Prepared {
    pub id: TransactionId,
    pub tau_start: Timestamp,
    pub deciding_shard: ShardId,
    pub part: Part,
    pub minimum: Timestamp,
    pub tau_max: Timestamp,
    pub phase: Phase,
    pub tally: Option<VoteTally>,
}

/// A fence that affects the transaction being validated. The fence either conflicts with that
/// transaction, or forces it to commit after the fence's holder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocker {
    pub holder: TransactionId,
    pub relation: Relation,
    /// The fenced key; empty for a fence on a table's schema.
    pub key: Bytes,
}

/// All fences of one shard.
#[derive(Clone, Debug, Default, Hash)]
pub struct Fences {
    prepared: BTreeMap<TransactionId, Prepared>,
    keys: BTreeMap<Bytes, SmallVec<(TransactionId, ConflictClass), 2>>,
    /// The keys of large transactions, which are not in `keys`.
    runs: BTreeMap<TransactionId, SortedKeys>,
    ranges: Vec<(TransactionId, RangeCheck)>,
    schema: Vec<(TransactionId, SchemaUse)>,
    deadlines: BTreeSet<(Timestamp, TransactionId)>,
}

impl Fences {
    pub fn len(&self) -> usize {
        self.prepared.len()
    }

    pub fn is_empty(&self) -> bool {
        self.prepared.is_empty()
    }

    pub fn get(&self, id: &TransactionId) -> Option<&Prepared> {
        self.prepared.get(id)
    }

    pub fn get_mut(&mut self, id: &TransactionId) -> Option<&mut Prepared> {
        self.prepared.get_mut(id)
    }

    pub fn all(&self) -> impl Iterator<Item = &Prepared> {
        self.prepared.values()
    }

    pub fn next_deadline(&self) -> Option<Timestamp> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    /// The fenced transaction whose decision is most overdue: the one with the earliest deadline,
    /// if that deadline is before `earliest`, the clock's lower bound.
    pub fn overdue(&self, earliest: Timestamp) -> Option<TransactionId> {
        self.deadlines.first().filter(|(deadline, _)| *deadline < earliest).map(|(_, id)| *id)
    }

    pub fn postpone(&mut self, id: TransactionId, from: Timestamp, to: Timestamp) {
        let was_due = self.deadlines.remove(&(from, id));
        assert!(was_due, "a vote's first deadline is its tau_max");
        self.deadlines.insert((to, id));
    }

    pub fn clear(&mut self) -> Vec<Prepared> {
        std::mem::take(self).prepared.into_values().collect()
    }

    /// Records the yes vote. Unless `mode` is `FenceMode::VoteOnly`, also fences the transaction's
    /// keys, ranges and tables.
    pub fn place(&mut self, prepared: Prepared, mode: FenceMode) {
        let (id, keys) = (prepared.id, &prepared.part.keys);
        match mode {
            FenceMode::Keys => {
                for (key, class) in keys.iter() {
                    self.keys.entry(keys.share(key)).or_default().push((id, class));
                }
            }
            FenceMode::Run => drop(self.runs.insert(id, SortedKeys::new(keys.clone()))),
            FenceMode::VoteOnly => {}
        }
        if mode != FenceMode::VoteOnly {
            self.ranges.extend(prepared.part.ranges.iter().map(|range| (id, range.clone())));
            self.schema.extend(prepared.part.schema.iter().map(|used| (id, *used)));
        }
        self.deadlines.insert((prepared.tau_max, id));
        self.prepared.insert(id, prepared);
    }

    /// Forgets the vote and releases its fences.
    pub fn remove(&mut self, id: &TransactionId) -> Option<Prepared> {
        let prepared = self.prepared.remove(id)?;
        if self.runs.remove(id).is_none() {
            for (key, _) in prepared.part.keys.iter() {
                if let Some(holders) = self.keys.get_mut(key) {
                    holders.retain(|(holder, _)| holder != id);
                    if holders.is_empty() {
                        self.keys.remove(key);
                    }
                }
            }
        }
        if !prepared.part.ranges.is_empty() {
            self.ranges.retain(|(holder, _)| holder != id);
        }
        if !prepared.part.schema.is_empty() {
            self.schema.retain(|(holder, _)| holder != id);
        }
        self.deadlines.retain(|(_, holder)| holder != id);
        if self.prepared.is_empty() {
            assert!(
                self.keys.is_empty()
                    && self.runs.is_empty()
                    && self.ranges.is_empty()
                    && self.schema.is_empty(),
                "no fence outlasts its vote"
            );
        }
        Some(prepared)
    }

    /// Adds to `found` the fences that affect an access to `key` with the conflict class `class`.
    pub fn find_key_blockers(&self, key: &[u8], class: ConflictClass, found: &mut Vec<Blocker>) {
        for (holder, theirs) in self.keys.get(key).into_iter().flatten() {
            add(found, *holder, relation(class, *theirs), key);
        }
        for (holder, keys) in &self.runs {
            for theirs in keys.classes_of(key) {
                add(found, *holder, relation(class, theirs), key);
            }
        }
        for (holder, range) in &self.ranges {
            if *key >= range.start[..] && *key < range.end[..] {
                add(found, *holder, relation(class, ConflictClass::Read), key);
            }
        }
    }

    /// Adds to `found` the fences that affect a read of `range`.
    pub fn find_range_blockers(&self, range: &RangeCheck, found: &mut Vec<Blocker>) {
        if range.start >= range.end {
            return;
        }
        let bounds = (Bound::Included(&range.start), Bound::Excluded(&range.end));
        for (key, holders) in self.keys.range::<Bytes, _>(bounds) {
            for (holder, theirs) in holders {
                add(found, *holder, relation(ConflictClass::Read, *theirs), key);
            }
        }
        for (holder, keys) in &self.runs {
            for (key, theirs) in keys.range(&range.start, &range.end) {
                add(found, *holder, relation(ConflictClass::Read, theirs), key);
            }
        }
    }

    /// Adds to `found` the fences that affect a use of a table's schema.
    pub fn find_schema_blockers(&self, used: SchemaUse, found: &mut Vec<Blocker>) {
        for (holder, theirs) in &self.schema {
            add(found, *holder, schema_history::relation(used, *theirs), &[]);
        }
    }
}

/// Adds a blocker, unless it has the same effect as the previous one.
fn add(found: &mut Vec<Blocker>, holder: TransactionId, relation: Relation, key: &[u8]) {
    let is_repeated =
        found.last().is_some_and(|last| (last.holder, last.relation) == (holder, relation));
    if relation != Relation::Free && !is_repeated {
        found.push(Blocker { holder, relation, key: Bytes::copy_from_slice(key) });
    }
}

/// Whether [`Fences::place`] fences the transaction's keys or only records the vote. `VoteOnly` is
/// used only by tests that inject a bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FenceMode {
    /// Each key gets its own entry.
    Keys,
    /// The keys are kept as one sorted run.
    Run,
    VoteOnly,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: u128) -> TransactionId {
        TransactionId(uuid::Uuid::from_u128(number))
    }

    fn prepared(number: u128, key: &'static [u8], class: ConflictClass, tau_max: u64) -> Prepared {
        Prepared {
            id: id(number),
            tau_start: Timestamp(1),
            deciding_shard: ShardId(0),
            part: Part {
                keys: [(key, class)].into_iter().collect(),
                ranges: vec![RangeCheck {
                    start: Bytes::from_static(b"m"),
                    end: Bytes::from_static(b"p"),
                }],
                schema: vec![],
            },
            minimum: Timestamp(2),
            tau_max: Timestamp(tau_max),
            phase: Phase::Held,
            tally: None,
        }
    }

    #[test]
    fn fenced_keys_block_conflicting_transactions_until_released() {
        [FenceMode::Keys, FenceMode::Run].into_iter().for_each(check_fences);
    }

    fn check_fences(mode: FenceMode) {
        let mut fences = Fences::default();
        fences.place(prepared(1, b"a", ConflictClass::KeyShare, 9), mode);
        fences.place(prepared(2, b"b", ConflictClass::Exclusive, 5), mode);
        let mut found = Vec::new();
        fences.find_key_blockers(
            &Bytes::from_static(b"a"),
            ConflictClass::NonKeyUpdate,
            &mut found,
        );
        assert!(found.is_empty());
        fences.find_key_blockers(&Bytes::from_static(b"a"), ConflictClass::Exclusive, &mut found);
        fences.find_key_blockers(&Bytes::from_static(b"n"), ConflictClass::Exclusive, &mut found);
        let relations: Vec<_> = found.iter().map(|blocker| blocker.relation).collect();
        assert_eq!(relations, [Relation::Conflict, Relation::Later, Relation::Later]);
        found.clear();
        let range = RangeCheck { start: Bytes::from_static(b"a"), end: Bytes::from_static(b"z") };
        fences.find_range_blockers(&range, &mut found);
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].holder, id(2));
        assert_eq!(fences.overdue(Timestamp(6)), Some(id(2)));
        fences.remove(&id(2));
        fences.remove(&id(1));
        assert!(fences.is_empty() && fences.keys.is_empty() && fences.ranges.is_empty());
        assert!(fences.runs.is_empty());
        assert_eq!(fences.next_deadline(), None);
    }
}
