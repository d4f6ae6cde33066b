//! The keys of a sequence, and which of its writers conflict.
//!
//! The last three columns give the conflict class with which each operation writes the key. A
//! *reservation* takes a block of values for one node. The *epoch* changes with every `setval` and
//! `RESTART`. The *fence* is a key without a row, which exists only to cause conflicts.
//!
//! | key | value | reservation | `setval` | `RESTART`, `DROP` |
//! | --- | --- | --- | --- | --- |
//! | counter | [`Counter`] | exclusive | exclusive | unchecked |
//! | epoch | random bytes; absent until first set | not written | unchecked; the counter's check covers it | unchecked |
//! | fence | none | read | read | exclusive |
//!
//! DDL overwrites the counter without reading it, so earlier reservations must not abort the DDL.
//! That includes reservations made by the DDL's own transaction. The fence aborts a reservation
//! only if it read the counter before the DDL committed and would itself commit afterwards.

use bytes::Bytes;
use commit::errors;
use commit::pending_reads::range_of_prefix;
use commit::uncertain_reads::KeyRange;
use protocol::Timestamp;
use protocol::key::{PRIMARY_INDEX, SEQUENCE_TABLE, prefix};
use protocol::storage::ReadStorage;
use protocol::transaction::{ConflictClass, Write};
use serde::{Deserialize, Serialize};
use types::{Oid, SqlResult};

use super::counter::{Counter, decode, encode};
use super::{Definition, Mutation};

/// Suffixes that are appended to the key of a sequence's counter to form two more keys. The `EPOCH`
/// key holds a value that `setval` and RESTART replace. The `FENCE` key has no row; it makes DDL
/// conflict with concurrent reservations of sequence values. The common prefix puts all three keys
/// in one shard.
const EPOCH: u8 = 1;
const FENCE: u8 = 2;

/// The prefix of the keys of all sequences.
pub fn common_prefix() -> Vec<u8> {
    [&prefix(SEQUENCE_TABLE, PRIMARY_INDEX)[..], &[1]].concat()
}

/// The sequence whose counter has this key.
pub fn sequence_of(counter_key: &[u8]) -> Option<Oid> {
    let oid = Oid::from_be_bytes(*counter_key.last_chunk()?);
    (key(oid)[..] == *counter_key).then_some(oid)
}

/// The key of a sequence's counter.
pub fn key(sequence: Oid) -> Bytes {
    let number = (u64::from(sequence) ^ (1 << 63)).to_be_bytes();
    [&prefix(SEQUENCE_TABLE, PRIMARY_INDEX)[..], &[1], &number].concat().into()
}

fn suffixed(sequence: Oid, suffix: u8) -> Bytes {
    [&key(sequence)[..], &[suffix]].concat().into()
}

/// All keys of a sequence.
pub(super) fn range(sequence: Oid) -> KeyRange {
    range_of_prefix(&key(sequence))
}

pub(super) fn range_of_epoch(sequence: Oid) -> KeyRange {
    range_of_prefix(&suffixed(sequence, EPOCH))
}

/// The writes that remove the counter of an earlier sequence with this OID, and invalidate its blocks.
/// Nobody else uses the OID, so they need no conflict check.
pub fn reset(sequence: Oid) -> Vec<Write> {
    vec![
        Write { key: key(sequence), value: None, class: None },
        Write { key: suffixed(sequence, EPOCH), value: Some(new_epoch()), class: None },
    ]
}

fn new_epoch() -> Bytes {
    Bytes::copy_from_slice(&rand::random::<[u8; 16]>())
}

/// The stored state of a sequence: its counter, and its epoch, a random value that every `setval`
/// and RESTART replaces. The default value stands for a sequence that is unused or dropped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Stored {
    counter: Option<Bytes>,
    epoch: Option<Bytes>,
}

impl Stored {
    pub fn read(storage: &dyn ReadStorage, sequence: Oid, tau: Timestamp) -> SqlResult<Stored> {
        let read = |key: Bytes| storage.get(&key, tau).map_err(errors::from_read);
        Ok(Stored { counter: read(key(sequence))?, epoch: read(suffixed(sequence, EPOCH))? })
    }

    /// Whether only reservations have changed the sequence since it had the state `earlier`.
    pub fn continues(&self, earlier: &Stored) -> bool {
        self.counter.is_some() && self.epoch == earlier.epoch
    }

    pub fn in_new_epoch(counter: Counter) -> Stored {
        Stored { counter: Some(encode(counter)), epoch: Some(new_epoch()) }
    }

    pub fn advanced_to(self, counter: Counter) -> Stored {
        Stored { counter: Some(encode(counter)), ..self }
    }

    pub fn counter(&self, definition: &Definition) -> SqlResult<Counter> {
        self.counter.as_deref().map_or_else(|| Ok(Counter::new(definition)), decode)
    }

    /// Whether the sequence's epoch at `tau` is still `self.epoch`. The epoch is a stored value
    /// that every `setval` and RESTART replaces.
    pub fn has_current_epoch(
        &self,
        storage: &dyn ReadStorage,
        sequence: Oid,
        tau: Timestamp,
    ) -> SqlResult<bool> {
        Ok(storage.get(&suffixed(sequence, EPOCH), tau).map_err(errors::from_read)? == self.epoch)
    }

    /// The writes of a reservation. They leave out the unchanged epoch, for whose pending writes
    /// every `nextval` waits.
    pub fn reservation(&self, sequence: Oid) -> Vec<Write> {
        let (mut writes, epoch) = (self.update(sequence), suffixed(sequence, EPOCH));
        writes.retain(|write| write.key != epoch);
        writes
    }

    /// The writes that store this sequence state outside DDL.
    pub fn update(&self, sequence: Oid) -> Vec<Write> {
        let is_checked = !Mutation::ReserveWithoutConflict.is_active();
        self.writes(sequence, is_checked.then_some(ConflictClass::Exclusive), ConflictClass::Read)
    }

    /// The writes with which DDL replaces the sequence's stored state.
    pub fn overwrite(&self, sequence: Oid) -> Vec<Write> {
        self.writes(sequence, None, ConflictClass::Exclusive)
    }

    fn writes(
        &self,
        sequence: Oid,
        counter: Option<ConflictClass>,
        fence: ConflictClass,
    ) -> Vec<Write> {
        vec![
            Write { key: key(sequence), value: self.counter.clone(), class: counter },
            Write { key: suffixed(sequence, EPOCH), value: self.epoch.clone(), class: None },
            Write { key: suffixed(sequence, FENCE), value: None, class: Some(fence) },
        ]
    }
}
