//! The system rows that store a large transaction, and the *fences* of its tables. A fence is a
//! reserved table id through which other commits detect conflicts with the transaction.
//!
//! ```text
//!  staged ‖ 0x0001 ‖ id               its [`State`]
//!  staged ‖ 0x0101 ‖ id ‖ last key    a block of writes and locks, sorted by key
//!  staged ‖ 0x0201 ‖ id               the decision key: locked, never written
//!
//!  staged contents ‖ 0x0002 ‖ salt ‖ id ‖ number    the writes and locks of a block, if stored apart
//! ```
//!
//! The mapping of keys to shards ignores the high byte of the index number (the second key part).
//! So the first three kinds of keys are in one shard, and most of a large transaction's commits involve
//! only that shard.

use bytes::Bytes;
use protocol::key::{
    PREFIX_BYTES, PRIMARY_INDEX, STAGED_CONTENT_TABLE, STAGED_TABLE, SystemIndex, prefix,
    prefix_end,
};
use protocol::slots::slot_of;
use protocol::storage::{Direction, ReadError, ReadStorage, ScanRequest};
use protocol::transaction::{Check, ConflictClass, Write};
use protocol::{TableId, Timestamp, TransactionId};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::Mutation;
use crate::staged::blocks::Kind;

/// The first of `FENCES` reserved table ids, through which commits detect conflicts with large
/// transactions. Each table maps to one of these ids, called its fence. A large transaction claims
/// the fences of its tables, in the same way that DDL claims a table definition. Other commits
/// check those fences. Many tables map to the same fence, which bounds the adjudicators' memory.
const FIRST_FENCE: u32 = 0xFFFF_F000;
const FENCES: u32 = 4_096;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    Staging,
    Prepared,
    Published,
    Aborted,
    /// Validated, and writing the rows of its undo blocks to their tables.
    Inserting,
    /// Aborted after `Inserting`.
    Undoing,
}

impl Phase {
    /// Whether the transaction can still be published or aborted.
    pub fn is_open(self) -> bool {
        matches!(self, Phase::Staging | Phase::Prepared | Phase::Inserting)
    }

    /// Whether the transaction is open, and other commits must not conflict with its blocks.
    pub fn is_prepared(self) -> bool {
        matches!(self, Phase::Prepared | Phase::Inserting)
    }

    /// The blocks whose writes are merged over the tables in reads.
    pub fn overlay(self) -> Option<Kind> {
        match self {
            Phase::Staging | Phase::Prepared | Phase::Aborted => None,
            Phase::Inserting | Phase::Undoing => Some(Kind::Undo),
            Phase::Published => Some(Kind::Redo),
        }
    }

    /// Whether the transaction is decided, and has writes that must still reach their tables.
    pub fn needs_resolving(self) -> bool {
        matches!(self, Phase::Published | Phase::Undoing)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    pub id: TransactionId,
    pub phase: Phase,
    /// The node that runs the transaction's session.
    pub node: u32,
    /// When the large transaction's lease ends, in microseconds since 2000-01-01 UTC. After that,
    /// any node may abort the transaction if it is unpublished. If it is published, any node may
    /// move its staged writes into their tables.
    pub lease_until: i64,
    /// The tables that the large transaction writes or locks, in ascending order. Set when the
    /// transaction is prepared.
    pub tables: Vec<TableId>,
    /// A lower bound for the last keys of the transaction's remaining blocks of staged writes.
    /// Readers start at this key, to skip the tombstones of the blocks that were already removed.
    pub first_key: Bytes,
}

fn key(index: u16, id: TransactionId, rest: &[u8]) -> Bytes {
    [&prefix(STAGED_TABLE, index)[..], id.0.as_bytes(), rest].concat().into()
}

fn id_in(key: &[u8], index: u16) -> Option<TransactionId> {
    let id = key.strip_prefix(&prefix(STAGED_TABLE, index))?.first_chunk()?;
    Some(TransactionId(Uuid::from_bytes(*id)))
}

pub fn block_key(id: TransactionId, last_key: &[u8]) -> Bytes {
    key(SystemIndex::StagedBlocks.number(), id, last_key)
}

/// The key for the contents of the block `number`. Its salt puts it into `slot`. It is not in the
/// primary index, so nothing takes it for a table's row.
pub fn contents_key(id: TransactionId, number: u64, slot: u8) -> Bytes {
    let start = prefix(STAGED_CONTENT_TABLE, PRIMARY_INDEX + 1);
    let mut key = [&start[..], &[0; 2], id.0.as_bytes(), &number.to_be_bytes()].concat();
    for salt in 0..=u16::MAX {
        key[PREFIX_BYTES..][..2].copy_from_slice(&salt.to_be_bytes());
        if slot_of(&key) == Some(slot) {
            break;
        }
    }
    key.into()
}

pub fn is_block(key: &[u8]) -> bool {
    id_in(key, SystemIndex::StagedBlocks.number()).is_some()
}

/// If a commit with this write inserts rows in place, returns their large transaction.
pub fn inserted_by(key: &[u8], value: Option<&[u8]>) -> Option<TransactionId> {
    let id = id_in(key, PRIMARY_INDEX)?;
    State::decode(value?).is_ok_and(|state| state.phase == Phase::Inserting).then_some(id)
}

/// Extracts the last row key of a block of staged writes from `block_key`, the key under which the
/// block is stored.
pub fn last_key_of(block_key: &Bytes) -> Bytes {
    block_key.slice(PREFIX_BYTES + size_of::<Uuid>()..)
}

/// The conflict check on the decision key of the large transaction `id`. This key is locked but
/// never written. Both a commit that publishes the transaction and a commit that aborts it include
/// this check, so only one of the two can succeed.
pub fn decision(id: TransactionId) -> Check {
    Check {
        key: key(SystemIndex::StagedDecisions.number(), id, &[]),
        class: ConflictClass::Exclusive,
    }
}

/// If `key` is the key that a commit locks in order to publish or abort a large transaction,
/// returns that transaction's id.
pub fn decided_by(key: &[u8]) -> Option<TransactionId> {
    id_in(key, SystemIndex::StagedDecisions.number())
}

pub fn fence_of(table: TableId) -> TableId {
    TableId(FIRST_FENCE + table.0 % FENCES)
}

pub fn is_fence(id: TableId) -> bool {
    id.0 >= FIRST_FENCE
}

impl State {
    pub fn decode(row: &[u8]) -> Result<State, ReadError> {
        postcard::from_bytes(row).map_err(|error| {
            ReadError::Corrupt(format!("invalid state of a large transaction: {error:?}"))
        })
    }

    pub fn read(
        storage: &dyn ReadStorage,
        id: TransactionId,
        tau: Timestamp,
    ) -> Result<Option<State>, ReadError> {
        storage.get(&key(PRIMARY_INDEX, id, &[]), tau)?.as_deref().map(State::decode).transpose()
    }

    pub fn read_all(storage: &dyn ReadStorage, tau: Timestamp) -> Result<Vec<State>, ReadError> {
        let start = prefix(STAGED_TABLE, PRIMARY_INDEX).to_vec();
        let end = prefix_end(&start).expect("not the last key").into();
        let (start, direction) = (start.into(), Direction::Ascending);
        let request =
            ScanRequest { start, end, tau, direction, filter: None, limit: Some(u64::MAX) };
        let (mut cursor, mut rows) = (storage.scan(request)?, Vec::new());
        while cursor.next_batch(&mut rows, 64)? {}
        rows.iter().map(|row| State::decode(&row.value)).collect()
    }

    pub fn has_table(&self, table: TableId) -> bool {
        self.tables.binary_search(&table).is_ok()
    }

    pub fn write(&self) -> Write {
        let value = postcard::to_vec(self).expect("plain data").into();
        Write { value: Some(value), ..self.deletion() }
    }

    /// Like [`State::write`], for steps that may be in flight together. Their class conflicts with
    /// every write of the row except its own kind.
    pub(super) fn shared_write(&self) -> Write {
        let class = (!Mutation::UncheckedStep.is_active()).then_some(ConflictClass::Delta);
        Write { class, ..self.write() }
    }

    pub fn deletion(&self) -> Write {
        let class = Some(ConflictClass::Exclusive);
        Write { key: key(PRIMARY_INDEX, self.id, &[]), value: None, class }
    }
}

#[cfg(test)]
mod tests {
    use protocol::key::ShardMap;

    use super::*;

    #[test]
    fn staging_keys_of_a_large_transaction_belong_to_one_shard() {
        let (map, id) = (ShardMap::new(256), TransactionId(Uuid::from_u128(u128::MAX / 7)));
        let shard = map.shard_of(&key(PRIMARY_INDEX, id, &[]));
        assert_eq!(map.shard_of(&block_key(id, b"row")), shard);
        assert_eq!(map.shard_of(&decision(id).key), shard);
        assert_eq!(decided_by(&decision(id).key), Some(id));
        assert_eq!(last_key_of(&block_key(id, b"row")), "row");
    }
}
