//! A model of storage: MVCC versions up to a watermark, of which only the flushed ones survive a
//! crash.

use std::collections::BTreeMap;

use bytes::Bytes;
use encoding::deltas::add_to_columns;
use protocol::JournalId;
use protocol::Timestamp;
use protocol::delivery::Delivery;
use protocol::journal::Position;
use protocol::transaction::DecidedTransaction;

/// A model of one node's storage, which holds a replica of all rows.
#[derive(Clone, Debug, Default)]
pub struct Replica {
    versions: BTreeMap<Bytes, Vec<(Timestamp, Option<Bytes>)>>,
    pub watermark: Timestamp,
    /// An upper bound on the last applied commit timestamp.
    pub changed_at: Timestamp,
    pub positions: BTreeMap<JournalId, Position>,
    durable_watermark: Timestamp,
    durable_positions: BTreeMap<JournalId, Position>,
}

impl Replica {
    /// Creates a replica that holds `rows` as of timestamp `start`, and has applied each journal's
    /// first entry.
    pub fn new(start: Timestamp, shards: u32, rows: &[(Bytes, Bytes)]) -> Replica {
        let mut replica = Replica::default();
        for (key, value) in rows {
            replica.versions.insert(key.clone(), vec![(start, Some(value.clone()))]);
        }
        replica.watermark = start;
        replica.positions = (0..shards).map(|shard| (JournalId(shard), Position(1))).collect();
        replica.persist();
        replica
    }

    pub fn apply(&mut self, delivery: &Delivery) {
        for one in &delivery.transactions {
            self.write(one);
        }
        self.watermark = delivery.watermark;
        self.positions.extend(delivery.positions.iter().copied());
    }

    /// Applies one transaction. If an injected bug delivers transactions out of order, reads return
    /// the version that arrived last.
    pub fn write(&mut self, one: &DecidedTransaction) {
        self.changed_at = self.changed_at.max(one.tau_commit);
        for write in &one.writes {
            let versions = self.versions.entry(Bytes::copy_from_slice(write.key)).or_default();
            versions.push((one.tau_commit, write.value.map(Bytes::copy_from_slice)));
        }
        for row_delta in &one.row_deltas {
            let versions = self.versions.entry(row_delta.key.clone()).or_default();
            let newest = versions.last().and_then(|(_, value)| value.clone());
            let deltas = row_delta.deltas.iter().map(|delta| (delta.column, delta.amount));
            // As in real storage, a delta must never be applied to a missing row. If that happens
            // here, the row stays missing, and the checkers notice it in later reads.
            let sum = newest.and_then(|row| add_to_columns(&row, deltas).ok()).map(Bytes::from);
            versions.push((one.tau_commit, sum));
        }
    }

    /// Makes everything applied so far survive a crash.
    pub fn persist(&mut self) {
        self.durable_watermark = self.watermark;
        self.durable_positions = self.positions.clone();
    }

    /// Simulates a crash: reverts the replica to its last flush. `keeps_rows` injects a bug, in
    /// which only the watermark and the journal positions revert, and the rows stay.
    pub fn crash(&mut self, keeps_rows: bool) {
        self.watermark = self.durable_watermark;
        self.positions = self.durable_positions.clone();
        if keeps_rows {
            return;
        }
        for versions in self.versions.values_mut() {
            versions.retain(|(tau, _)| *tau <= self.durable_watermark);
        }
        self.versions.retain(|_, versions| !versions.is_empty());
    }

    /// The value of a key as of `tau`, which is at or below the watermark.
    pub fn read(&self, key: &Bytes, tau: Timestamp) -> Option<Bytes> {
        let versions = self.versions.get(key)?;
        let visible = versions.iter().rev().find(|(at, _)| *at <= tau);
        visible.and_then(|(_, value)| value.clone())
    }

    /// All rows from `first` up to and including `last`.
    pub fn scan(&self, first: &Bytes, last: &Bytes, tau: Timestamp) -> Vec<(Bytes, Bytes)> {
        let keys = self.versions.range(first.clone()..=last.clone());
        keys.filter_map(|(key, _)| Some((key.clone(), self.read(key, tau)?))).collect()
    }

    /// Returns all rows as of `tau`. Every replica must return the same rows.
    pub fn contents(&self, tau: Timestamp) -> Vec<(Bytes, Bytes)> {
        let keys = self.versions.keys();
        keys.filter_map(|key| Some((key.clone(), self.read(key, tau)?))).collect()
    }
}
