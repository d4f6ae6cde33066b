//! Random commits for the model test of moves, and every row version that they have written.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use encoding::deltas::add_to_columns;
use protocol::delivery::{ApplyError, DeliveredTransaction, Delivery, DeliverySink};
use protocol::journal::JournalEntry;
use protocol::key::{SLOT_TABLE, prefix, range_deletion_key};
use protocol::storage::{ReadStorage, StoredRow};
use protocol::transaction::{DecidedTransaction, DecidedWrite, Delta, RowDelta};
use protocol::{JournalId, TableId, Timestamp, TransactionId};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use types::{Datum, oid};

use crate::{SlotNeeds, Storage};

/// A system table, two user tables, and a user table whose whole keys are hashed.
const TABLES: [TableId; 4] = [TableId(900), TableId(2_000), TableId(2_001), TableId(0x2000_0007)];
pub const HELD_TABLE: TableId = TABLES[1];
pub const SLOT_NEEDS: SlotNeeds =
    SlotNeeds { all_tables_nanos: 0, held_tables: |_, _| Some([HELD_TABLE].into()) };
const ROWS_PER_TABLE: u64 = 40;
/// Enough writes for a transaction to be applied as a bulk run.
const BULK_ROWS: u64 = 520;

/// The commits with one timestamp.
type Round = (Timestamp, Vec<DecidedTransaction>);

#[derive(Default)]
pub struct History {
    rounds: Vec<Round>,
    versions: BTreeMap<Bytes, Vec<(Timestamp, Option<Bytes>)>>,
    truncations: Vec<(Timestamp, TableId)>,
}

/// Four adjacent keys share a slot.
fn key(table: TableId, number: u64) -> Bytes {
    [&prefix(table, 1)[..], &[1], &(number << 10).to_be_bytes()].concat().into()
}

fn random_value(random: &mut StdRng) -> Option<Bytes> {
    let mut row = Vec::new();
    encoding::encode_row(&[Datum::Int8(random.random())], &[oid::INT8], &mut row).expect("fits");
    random.random_ratio(3, 4).then(|| row.into())
}

impl History {
    /// A few keys are written far more often than the others.
    pub fn random_key(random: &mut StdRng) -> Bytes {
        let rows = if random.random_ratio(1, 3) { 2 } else { ROWS_PER_TABLE };
        key(*TABLES.choose(random).expect("four"), random.random_range(0..rows))
    }

    pub fn now(&self) -> Timestamp {
        self.rounds.last().map_or(Timestamp::ZERO, |(tau, _)| *tau)
    }

    /// Lets time pass without a commit.
    pub fn pass(&mut self, nanos: u64) {
        self.rounds.push((Timestamp(self.now().0 + nanos), Vec::new()));
    }

    pub fn get(&self, key: &[u8], tau: Timestamp) -> Option<Bytes> {
        self.versions.get(key)?.iter().rev().find(|(at, _)| *at <= tau)?.1.clone()
    }

    /// `None` if a range tombstone covers the key meanwhile, which storage need not report as a change.
    pub fn has_changed(&self, key: &[u8], before: Timestamp, after: Timestamp) -> Option<bool> {
        let covers = |(at, table): &(Timestamp, TableId)| {
            before < *at && *at <= after && key.starts_with(&prefix(*table, 1))
        };
        let (old, versions) = (self.get(key, before), self.versions.get(key).into_iter().flatten());
        let mut newer = versions.filter(|(at, _)| before < *at && *at <= after);
        (!self.truncations.iter().any(covers)).then(|| newer.any(|(_, value)| *value != old))
    }

    pub fn rows(&self, tau: Timestamp) -> Vec<StoredRow> {
        let row = |key: &Bytes| Some(StoredRow { key: key.clone(), value: self.get(key, tau)? });
        self.versions.keys().filter_map(row).collect()
    }

    fn set(&mut self, key: Bytes, tau: Timestamp, value: Option<Bytes>) {
        let versions = self.versions.entry(key).or_default();
        versions.pop_if(|(at, _)| *at == tau);
        versions.push((tau, value));
    }

    fn random_writes(
        &mut self,
        random: &mut StdRng,
        tau: Timestamp,
    ) -> BTreeMap<Bytes, Option<Bytes>> {
        let table = *TABLES[1..].choose(random).expect("three");
        let mut writes = BTreeMap::new();
        if random.random_ratio(1, 60) {
            // Most of the run deletes absent rows, which keeps the test's tables small.
            let value = |number, random: &mut StdRng| random_value(random).filter(|_| number < 120);
            writes.extend((0..BULK_ROWS).map(|number| (key(table, number), value(number, random))));
        }
        for _ in 0..random.random_range(0..8) {
            writes.insert(History::random_key(random), random_value(random));
        }
        let is_truncated = random.random_ratio(1, 20);
        if is_truncated {
            self.truncations.push((tau, table));
            let covered = self.rows(tau).into_iter().map(|row| row.key);
            for key in covered.filter(|key| key.starts_with(&prefix(table, 1))) {
                self.set(key, tau, None);
            }
        }
        writes.iter().for_each(|(key, value)| self.set(key.clone(), tau, value.clone()));
        if is_truncated {
            writes.insert(range_deletion_key(&prefix(table, 1)).into(), Some(Bytes::new()));
        }
        writes
    }

    /// Commits one transaction with writes, and up to two more with deltas at the same timestamp.
    pub fn commit(&mut self, random: &mut StdRng) {
        let tau = Timestamp(self.now().0 + random.random_range(1..20));
        let transaction =
            |number: u128, writes: Vec<DecidedWrite>, row_deltas| DecidedTransaction {
                id: TransactionId(uuid::Uuid::from_u128(u128::from(tau.0) * 4 + number)),
                tau_start: tau.previous(),
                tau_commit: tau,
                writes: writes.into(),
                row_deltas,
            };
        let written = self.random_writes(random, tau);
        let writes = written.clone().into_iter().map(|(key, value)| DecidedWrite { key, value });
        let mut commits = vec![transaction(0, writes.collect(), Vec::new())];
        let key = History::random_key(random);
        for number in 1..random.random_range(1..4) {
            let Some(row) = self.get(&key, tau).filter(|_| !written.contains_key(&key)) else {
                break;
            };
            let sum = add_to_columns(&row, [(0, 5)]).expect("a counter");
            self.set(key.clone(), tau, Some(sum.into()));
            let delta = RowDelta { key: key.clone(), deltas: vec![Delta { column: 0, amount: 5 }] };
            commits.push(transaction(number, Vec::new(), vec![delta]));
        }
        self.rounds.push((tau, commits));
    }

    /// Commits rows that lie between the others, and spread them over many blocks.
    pub fn commit_wide_rows(&mut self, random: &mut StdRng) {
        let mut rows = BTreeMap::<Bytes, Option<Bytes>>::new();
        for _ in 0..100 {
            let key = [&History::random_key(random)[..], &[random.random_range(0..3)]].concat();
            rows.insert(key.into(), Some(Bytes::copy_from_slice(&random.random::<[u8; 400]>())));
        }
        self.commit_rows(rows);
    }

    /// Creates a replication slot that needs the whole history of [`HELD_TABLE`], or drops it.
    pub fn set_replication_slot(&mut self, exists: bool) {
        let key = [&prefix(SLOT_TABLE, 1)[..], b"stalled"].concat();
        self.commit_rows([(key.into(), exists.then(|| Bytes::from_static(&[0; 8])))].into());
    }

    fn commit_rows(&mut self, rows: BTreeMap<Bytes, Option<Bytes>>) {
        let tau = self.now().next();
        rows.iter().for_each(|(key, value)| self.set(key.clone(), tau, value.clone()));
        let writes: Vec<_> =
            rows.into_iter().map(|(key, value)| DecidedWrite { key, value }).collect();
        let commit = DecidedTransaction {
            id: TransactionId(uuid::Uuid::from_u128(u128::from(tau.0) * 4)),
            tau_start: tau.previous(),
            tau_commit: tau,
            writes: writes.into(),
            row_deltas: Vec::new(),
        };
        self.rounds.push((tau, vec![commit]));
    }

    /// Delivers the next `count` rounds.
    pub fn deliver(&self, storage: &Storage, count: usize) {
        self.try_deliver(storage, count).expect("applied");
    }

    pub fn try_deliver(&self, storage: &Storage, count: usize) -> Result<(), ApplyError> {
        let next = self.rounds.partition_point(|(tau, _)| *tau <= storage.watermark());
        let rounds = self.rounds[next..].iter().take(count);
        let Some((watermark, _)) = rounds.clone().next_back() else { return Ok(()) };
        let delivered = |commit: &DecidedTransaction| {
            let entry = Arc::new(JournalEntry::Transactions(vec![commit.clone()]));
            DeliveredTransaction::new(JournalId(0), entry, 0)
        };
        let transactions = rounds.flat_map(|(_, commits)| commits).filter_map(delivered).collect();
        let delivery = Delivery { transactions, watermark: *watermark, positions: Vec::new() };
        storage.apply(&delivery)
    }

    pub fn catch_up(&self, storage: &Storage, tau: Timestamp) {
        while storage.watermark() < tau {
            self.deliver(storage, 1);
        }
    }
}
