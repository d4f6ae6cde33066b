//! Snapshot transfer: copies a replica to a new node as a sequence of chunks.
//!
//! ```text
//! chunk   a sequence of pairs: u8 space │ u32 key length │ u32 value length │ key │ value     little endian
//! ```
//!
//! The copy is a consistent snapshot of the rows, superseded versions, outcomes and the [`Applied`]
//! record. That record comes last, in a chunk of its own, so an engine that has it has the whole
//! copy. The receiver starts with an empty engine. The chunks of a resumable copy (one with a
//! `Label`) also carry their [`Position`], so the receiver's engine records where to resume, even
//! after a crash.
//!
//! If the sender meets a bad block, it [fetches](CopyOut::fetch_lost) that range from other replicas, as
//! of the copy's watermark, and the copy continues. A chunk leaves only after the files that it was read
//! from are verified.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::key::prefix_end;
use protocol::slots::SlotSet;
use protocol::{TableId, Timestamp};
use serde::{Deserialize, Serialize};

use crate::engine::{EngineError, KeyRange, KvEngine, KvView, Pairs, Space, WriteBatch};
use crate::layout::{
    APPLIED_KEY, Applied, HORIZON_KEY, SLOTS_KEY, SNAPSHOT_POSITION_KEY, TABLE_HORIZONS_KEY,
    decode_timestamp, encode_timestamp, key_of_history, timed_key_tau,
};
use crate::range_deletions::RangeDeletions;
use crate::repair::Fetch;
use crate::slots::Slots;
use crate::storage::Storage;
use crate::table_horizons::TableHorizons;
use crate::undo::{LOST_RECORD, key_of_undo};

const PAIR_HEADER_BYTES: usize = 9;
/// A larger chunk grows as it is filled.
const RESERVED_BYTES_MAX: usize = 1 << 20;

/// Identifies one transfer of a storage snapshot: the id of the sending node, and a number that is
/// unique on that node.
pub type Label = (u64, u64);

/// The progress of a node that is receiving a copy of storage. It holds the last key that the node
/// has stored, and the key space that contains that key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub label: Label,
    space: u8,
    key: Vec<u8>,
}

impl Position {
    /// Reads from `engine` the progress of the storage snapshot that this node is receiving.
    /// Returns `None` if no transfer is in progress. Also returns `None` if the snapshot was sent
    /// without a `Label`, because such a transfer cannot be resumed.
    pub fn of(engine: &dyn KvEngine) -> Result<Option<Position>, EngineError> {
        let stored = engine.get(Space::Meta, SNAPSHOT_POSITION_KEY)?;
        Ok(stored.and_then(|bytes| {
            let (node, rest) = bytes.split_first_chunk()?;
            let (number, rest) = rest.split_first_chunk()?;
            let (space, key) = rest.split_first()?;
            let label = (u64::from_le_bytes(*node), u64::from_le_bytes(*number));
            Some(Position { label, space: *space, key: key.to_vec() })
        }))
    }

    fn encode(&self) -> Vec<u8> {
        let (node, number) = (self.label.0.to_le_bytes(), self.label.1.to_le_bytes());
        [&node[..], &number, &[self.space], &self.key].concat()
    }
}

/// The sending side of a copy of one node's storage to another node.
pub struct CopyOut {
    engine: Arc<dyn KvEngine>,
    view: Arc<dyn KvView>,
    /// The position of the last key-value pair sent. It is tracked only for a resumable copy, one
    /// made by `labelled` or `resumed`.
    position: Option<Position>,
    /// The key spaces that remain to be sent, in reverse order.
    spaces: Vec<Space>,
    /// If set, only the newest versions of this table's rows are sent.
    only: Option<TableId>,
    /// The slots whose rows are sent, as the receiver will hold them.
    slots: Slots,
    /// Whether the receiver stores `slots`. Otherwise they follow from its role.
    sends_slots: bool,
    pairs: Option<(Space, Pairs)>,
    applied: Option<Applied>,
    /// The range at which the copy has stopped, and why.
    lost: Option<(KeyRange, EngineError)>,
    /// The pairs that other replicas have supplied. They come before those of `pairs`.
    fetched: BTreeMap<Bytes, Bytes>,
    /// The horizon that the fetched and the lost pairs need, or zero. The resumed versions of the copy
    /// share it.
    horizon: Arc<AtomicU64>,
    /// The same for each table.
    table_horizons: Arc<Mutex<TableHorizons>>,
    /// Why a chunk was withheld. The copy cannot continue without it.
    failure: Option<EngineError>,
}

impl Storage {
    /// Begins a copy of the current state. It keeps an engine view open until it is dropped.
    pub fn copy_out(&self) -> CopyOut {
        self.begin_copy(SlotSet::ALL)
    }

    /// Like [`Storage::copy_out`], but copies only the rows of those of `wanted` that are here, with
    /// their earlier versions. The copy records which they are, and has all transaction outcomes.
    pub fn copy_out_slots(&self, wanted: SlotSet) -> CopyOut {
        CopyOut { sends_slots: true, ..self.begin_copy(wanted) }
    }

    fn begin_copy(&self, wanted: SlotSet) -> CopyOut {
        let (view, applied, slots) = self.view_with_state();
        let slots = slots.part(wanted);
        let complete_since = self.vacated_at().min(applied.watermark);
        CopyOut {
            engine: self.shared_engine(),
            view: view.into(),
            position: None,
            spaces: Space::ALL.into_iter().rev().collect(),
            only: None,
            sends_slots: slots.since() > Timestamp::ZERO || slots.held() != wanted,
            slots,
            pairs: None,
            applied: Some(applied),
            lost: None,
            fetched: BTreeMap::new(),
            horizon: Arc::new(complete_since.0.into()),
            table_horizons: Arc::default(),
            failure: None,
        }
    }

    /// Like [`Storage::copy_out`], for a replica that stores only `table`. The copy omits
    /// superseded row versions and the records of transaction outcomes.
    pub fn copy_out_of(&self, table: TableId) -> CopyOut {
        CopyOut { spaces: vec![Space::Latest], only: Some(table), ..self.begin_copy(SlotSet::NONE) }
    }
}

fn put(chunk: &mut Vec<u8>, space: Space, key: &[u8], value: &[u8]) -> Result<(), EngineError> {
    let length = |bytes: &[u8]| {
        let length = u32::try_from(bytes.len());
        length.map_err(|_| EngineError::Corrupt("key or value exceeds 4 GiB".to_owned()))
    };
    chunk.push(space as u8);
    chunk.extend_from_slice(&length(key)?.to_le_bytes());
    chunk.extend_from_slice(&length(value)?.to_le_bytes());
    chunk.extend_from_slice(key);
    chunk.extend_from_slice(value);
    Ok(())
}

impl CopyOut {
    /// Returns a resumable version of this copy, identified by `label`. It sends the same storage
    /// snapshot from the beginning. `self` must not have produced a chunk yet.
    pub fn labelled(&self, label: Label) -> CopyOut {
        self.resumed(Position { label, space: 0, key: Vec::new() })
    }

    /// Like [`CopyOut::labelled`], but the returned copy resumes at the key-value pair that follows
    /// `position`.
    pub fn resumed(&self, position: Position) -> CopyOut {
        let mut spaces = self.spaces.clone();
        spaces.retain(|space| *space as u8 >= position.space);
        let (view, applied) = (Arc::clone(&self.view), self.applied.clone());
        let (position, slots) = (Some(position), self.slots.clone());
        let (lost, fetched, horizon) = (None, BTreeMap::new(), Arc::clone(&self.horizon));
        CopyOut {
            engine: Arc::clone(&self.engine),
            failure: self.failure.clone(),
            view,
            position,
            spaces,
            slots,
            pairs: None,
            applied,
            lost,
            fetched,
            horizon,
            table_horizons: Arc::clone(&self.table_horizons),
            ..*self
        }
    }

    /// The keys of `space` that the copy has.
    fn range(&self, space: Space) -> KeyRange {
        let Some(table) = self.only.map(|table| table.0.to_be_bytes()) else {
            return KeyRange::all(space);
        };
        KeyRange::all(space).within(&table, prefix_end(&table).as_deref())
    }

    fn stored_horizon(&self) -> Result<Timestamp, EngineError> {
        let stored = self.view.get(Space::Meta, HORIZON_KEY)?;
        stored.map_or(Ok(Timestamp::ZERO), |bytes| decode_timestamp(&bytes))
    }

    /// After [`CopyOut::next_chunk`] has failed, begins to fetch the range that it could not read.
    /// Returns `None` if that cannot help.
    pub fn fetch_lost(&self) -> Result<Option<Fetch>, EngineError> {
        let (Some((range, _)), Some(applied)) = (&self.lost, &self.applied) else {
            return Ok(None);
        };
        let times = (self.stored_horizon()?, applied.watermark);
        let deletions = RangeDeletions::load(self.view.as_ref())?.current();
        Fetch::new(self.view.as_ref(), range.clone(), times, &self.slots, deletions.as_deref())
            .map(Some)
    }

    /// Lets the copy continue with the complete result of [`CopyOut::fetch_lost`].
    pub fn restore(&mut self, fetch: Fetch) -> Result<(), EngineError> {
        let KeyRange { space, end, .. } = fetch.range.clone();
        let deletions = RangeDeletions::load(self.view.as_ref())?.current();
        self.horizon.fetch_max(fetch.since.0, Ordering::Relaxed);
        let mut tables = self.table_horizons.lock();
        *tables = tables.merged(&fetch.table_horizons);
        drop(tables);
        (self.fetched, self.lost) = (fetch.into_pairs(&self.slots, deletions.as_deref())?, None);
        // Otherwise the failed stream stays, which has ended.
        if let Some(end) = end {
            self.pairs =
                Some((space, self.range(space).within(&end, None).pairs(self.view.as_ref())));
        }
        Ok(())
    }

    /// The next chunk, of about `bytes`; `None` at the end. After an error, it fails until
    /// [`CopyOut::restore`] has supplied the missing range.
    pub fn next_chunk(&mut self, bytes: usize) -> Result<Option<Vec<u8>>, EngineError> {
        self.failure.clone().map_or(Ok(()), Err)?;
        let chunk = self.read_chunk(bytes);
        if self.lost.is_none() {
            self.failure = chunk.as_ref().err().cloned();
        }
        chunk
    }

    fn read_chunk(&mut self, bytes: usize) -> Result<Option<Vec<u8>>, EngineError> {
        // In each key space, where the first and the last key are in the chunk.
        let mut sent = BTreeMap::<Space, [Range<usize>; 2]>::new();
        // The last pair ends beyond `bytes`.
        let capacity = bytes.min(RESERVED_BYTES_MAX) / 8 * 9;
        let (mut chunk, held) = (Vec::with_capacity(capacity), self.slots.held());
        while chunk.len() < bytes && self.lost.is_none() {
            let Some((space, pairs)) = &mut self.pairs else {
                let Some(space) = self.spaces.pop() else { break };
                let last = self.position.as_ref().filter(|last| last.space == space as u8);
                let start = last.map(|last| [&last.key[..], &[0]].concat()).unwrap_or_default();
                self.pairs =
                    Some((space, self.range(space).within(&start, None).pairs(self.view.as_ref())));
                continue;
            };
            let fetched = self.fetched.pop_first();
            let pair = match &fetched {
                Some((key, value)) => Ok(Some((&key[..], &value[..]))),
                None => pairs.next(),
            };
            let pair = match pair {
                Ok(pair) => pair,
                Err(error) => {
                    self.lost = Some((pairs.unread().ok_or_else(|| error.clone())?, error));
                    break;
                }
            };
            match pair {
                None => self.pairs = None,
                Some((key, _))
                    if *space == Space::Meta && [APPLIED_KEY, SLOTS_KEY].contains(&key) => {}
                Some((key, _)) if *space == Space::Latest && !held.has(key) => {}
                Some((key, _)) if *space == Space::History && !held.has(&key_of_history(key)) => {}
                Some((key, _)) if *space == Space::Undo && !held.has(key_of_undo(key)) => {}
                Some((key, LOST_RECORD)) if *space == Space::Undo => {
                    self.horizon.fetch_max(timed_key_tau(key)?.0, Ordering::Relaxed);
                }
                Some((key, value)) => {
                    let at = chunk.len() + PAIR_HEADER_BYTES;
                    let placed = at..at + key.len();
                    sent.entry(*space).or_insert([placed.clone(), 0..0])[1] = placed.clone();
                    put(&mut chunk, *space, key, value)?;
                    if let Some(last) = &mut self.position {
                        last.space = *space as u8;
                        key.clone_into(&mut last.key);
                    }
                }
            }
        }
        for (space, [first, last]) in sent {
            let end = [&chunk[last], &[0]].concat();
            let verified =
                self.engine.verify_range(&self.range(space).within(&chunk[first], Some(&end)));
            verified.inspect_err(|_| self.lost = None)?;
        }
        if let Some((_, error)) = self.lost.as_ref().filter(|_| chunk.is_empty()) {
            return Err(error.clone());
        }
        if let Some(position) = self.position.as_ref().filter(|_| !chunk.is_empty()) {
            put(&mut chunk, Space::Meta, SNAPSHOT_POSITION_KEY, &position.encode())?;
        }
        if chunk.is_empty()
            && let Some(applied) = self.applied.take()
        {
            let horizon = Timestamp(self.horizon.load(Ordering::Relaxed));
            if horizon > Timestamp::ZERO && horizon > self.stored_horizon()? {
                put(&mut chunk, Space::Meta, HORIZON_KEY, &encode_timestamp(horizon))?;
            }
            let fetched = self.table_horizons.lock().clone();
            if !fetched.is_empty() {
                let tables = TableHorizons::load(self.view.as_ref())?.merged(&fetched);
                put(&mut chunk, Space::Meta, TABLE_HORIZONS_KEY, &tables.encode())?;
            }
            if self.sends_slots {
                put(&mut chunk, Space::Meta, SLOTS_KEY, &self.slots.encode())?;
            }
            put(&mut chunk, Space::Meta, APPLIED_KEY, &applied.encode())?;
        }
        Ok((!chunk.is_empty()).then_some(chunk))
    }
}

/// Writes one chunk of a copy to an engine.
pub fn copy_in(engine: &dyn KvEngine, mut chunk: &[u8]) -> Result<(), EngineError> {
    let broken = || EngineError::Corrupt("invalid snapshot chunk".to_owned());
    let mut batch = WriteBatch::new();
    batch.reserve(0, chunk.len());
    while !chunk.is_empty() {
        let (header, rest) = chunk.split_at_checked(PAIR_HEADER_BYTES).ok_or_else(broken)?;
        let space = Space::from_byte(header[0]);
        let length = |at: usize| {
            let four = header[at..at + 4].try_into().expect("four bytes");
            u32::from_le_bytes(four) as usize
        };
        let (key, rest) = rest.split_at_checked(length(1)).ok_or_else(broken)?;
        let (value, rest) = rest.split_at_checked(length(5)).ok_or_else(broken)?;
        let space = space.ok_or_else(broken)?;
        batch.put(space, key, &[value]);
        if space == Space::Meta && key == APPLIED_KEY {
            batch.remove(Space::Meta, SNAPSHOT_POSITION_KEY);
        }
        chunk = rest;
    }
    engine.write(&batch)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use protocol::delivery::{DeliveredTransaction, Delivery, DeliverySink};
    use protocol::journal::{self, JournalEntry};
    use protocol::storage::ReadStorage;
    use protocol::transaction::{DecidedTransaction, DecidedWrite};
    use protocol::{JournalId, Timestamp, TransactionId};

    use super::*;
    use crate::{MemoryEngine, StorageOptions};

    /// The key of a row in table 7.
    const KEY: &[u8] = b"\0\0\0\x07row";

    fn apply(storage: &Storage, tau: u64, value: &'static [u8]) {
        let key = Bytes::from_static(KEY);
        let entry = Arc::new(JournalEntry::Transactions(vec![DecidedTransaction {
            id: TransactionId(uuid::Uuid::from_u128(tau.into())),
            tau_start: Timestamp(tau - 1),
            tau_commit: Timestamp(tau),
            writes: vec![DecidedWrite { key, value: Some(Bytes::from_static(value)) }].into(),
            row_deltas: Vec::new(),
        }]));
        let transactions = DeliveredTransaction::new(JournalId(0), entry, 0).into_iter().collect();
        let positions = vec![(JournalId(0), journal::Position(tau))];
        let delivery = Delivery { transactions, watermark: Timestamp(tau), positions };
        storage.apply(&delivery).expect("applied");
    }

    /// Checks: I2
    #[test]
    fn storage_copy_excludes_commits_made_during_the_copy() {
        let options = StorageOptions::default();
        let first = Storage::open(Arc::new(MemoryEngine::default()), options.clone());
        let first = first.expect("opens");
        apply(&first, 10, b"old");
        apply(&first, 20, b"new");
        let mut copy = first.copy_out();
        apply(&first, 30, b"later");
        let engine = Arc::new(MemoryEngine::default());
        let mut last = 0;
        while let Some(chunk) = copy.next_chunk(16).expect("readable") {
            let before = engine.get(Space::Meta, APPLIED_KEY).expect("readable");
            assert_eq!(before, None, "the Applied record comes last");
            copy_in(engine.as_ref(), &chunk).expect("taken");
            assert!(copy_in(engine.as_ref(), &chunk[..chunk.len() - 1]).is_err(), "cut short");
            last = chunk.len();
        }
        assert!(last > 0);
        let second = Storage::open(engine, options).expect("opens");
        let applied = second.applied();
        assert_eq!(
            (applied.watermark, applied.positions[&JournalId(0)]),
            (Timestamp(20), journal::Position(20))
        );
        for (tau, value) in [(10, &b"old"[..]), (20, b"new")] {
            let found = second.get(KEY, Timestamp(tau)).expect("readable");
            assert_eq!(found.as_deref(), Some(value));
            let id = TransactionId(uuid::Uuid::from_u128(tau.into()));
            assert_eq!(second.outcome(id).expect("readable"), Some(Timestamp(tau)));
        }
    }

    #[test]
    fn resumed_storage_copy_equals_uninterrupted_copy() {
        let storage = Storage::open(Arc::new(MemoryEngine::default()), StorageOptions::default());
        let storage = storage.expect("opens");
        (1..20).for_each(|round| apply(&storage, round * 10, b"row"));
        let (snapshot, engine) = (storage.copy_out(), Arc::new(MemoryEngine::default()));
        let whole = storage.copy_out().next_chunk(usize::MAX).expect("readable");
        apply(&storage, 500, b"later");
        let (mut copy, mut resumes) = (snapshot.labelled((1, 2)), 0);
        loop {
            let chunk = copy.next_chunk(70).expect("readable").expect("the last one ends the loop");
            copy_in(engine.as_ref(), &chunk).expect("taken");
            let Some(position) = Position::of(engine.as_ref()).expect("readable") else { break };
            assert_eq!(position.label, (1, 2));
            (copy, resumes) = (snapshot.resumed(position), resumes + 1);
        }
        let second = Storage::open(engine, StorageOptions::default()).expect("opens");
        assert_eq!(second.applied().watermark, Timestamp(190));
        assert_eq!(second.copy_out().next_chunk(usize::MAX).expect("readable"), whole);
        assert!(resumes > 10);
    }

    #[test]
    fn storage_copy_of_one_table_has_its_newest_rows_and_the_watermark() {
        let storage = Storage::open(Arc::new(MemoryEngine::default()), StorageOptions::default());
        let storage = storage.expect("opens");
        apply(&storage, 10, b"old");
        apply(&storage, 20, b"new");
        for (table, expected) in [(6, None), (7, Some(&b"new"[..])), (8, None)] {
            let engine = Arc::new(MemoryEngine::default());
            let mut copy = storage.copy_out_of(TableId(table));
            while let Some(chunk) = copy.next_chunk(16).expect("readable") {
                copy_in(engine.as_ref(), &chunk).expect("taken");
            }
            let copied = Storage::open(engine, StorageOptions::default()).expect("opens");
            assert_eq!(copied.applied().watermark, Timestamp(20));
            let found = copied.get(KEY, Timestamp(20)).expect("readable");
            assert_eq!(found.as_deref(), expected, "table {table}");
        }
    }
}
