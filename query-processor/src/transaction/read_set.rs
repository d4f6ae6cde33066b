//! The read set, kept to decide whether the snapshot can be refreshed.
//!
//! A snapshot may move to a later timestamp if everything that the transaction has read is the same
//! at that timestamp. The transaction is then equivalent to one that began later. This is
//! CockroachDB's read refresh, but under snapshot isolation, and it compares values instead of
//! timestamps.

use bytes::{Bytes, BytesMut};
use protocol::Timestamp;
use protocol::storage::{Direction, ReadError, ReadStorage, ScanRequest, StoredRow};
use protocol::threshold::Threshold;

/// The maximum number of keys and ranges that are recorded as read. A transaction that reads more
/// cannot advance its snapshot, because it cannot show that its reads are unchanged.
const MAXIMUM_READS: Threshold = Threshold::new(1_024, 1..=16);
/// The maximum number of rows that are read again to check whether a transaction's scanned ranges
/// have changed. If those ranges hold more rows, the transaction cannot advance to a later
/// snapshot.
const MAXIMUM_ROWS: Threshold = Threshold::new(4_096, 1..=16);
/// The keys after the first `SEPARATE_KEYS` share buffers of `BUFFER_BYTES`.
const SEPARATE_KEYS: usize = 2;
const BUFFER_BYTES: usize = 512;

/// The result of comparing the reads at two timestamps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Comparison {
    Same,
    /// This key was read and has a different value.
    Changed(Bytes),
    /// The reads cannot be assumed to be unchanged: a range has different rows, or not all reads
    /// were recorded.
    Unknown,
}

/// The reads of one transaction.
pub struct ReadSet {
    keys: Vec<Bytes>,
    ranges: Vec<(Bytes, Bytes)>,
    /// The memory for the next keys.
    buffer: BytesMut,
    /// The numbers of keys and of ranges that finished statements have read.
    finished: (usize, usize),
    /// Whether every read of the finished statements was recorded.
    complete: bool,
    /// Whether reads are currently being recorded.
    tracks: bool,
    /// Some read was not recorded.
    has_missed: bool,
    /// Whether the snapshot must never move, because other transactions share it.
    is_fixed: bool,
}

impl ReadSet {
    /// If `tracks` is false, reads are not recorded. The snapshot can then advance only during the
    /// first statement. Afterwards, advancing would require checking that the unrecorded reads are
    /// unchanged.
    pub fn new(tracks: bool) -> ReadSet {
        ReadSet {
            keys: Vec::new(),
            ranges: Vec::new(),
            buffer: BytesMut::new(),
            finished: (0, 0),
            complete: true,
            tracks,
            has_missed: false,
            is_fixed: false,
        }
    }

    fn may_remember(&mut self) -> bool {
        let room = self.keys.len() + self.ranges.len() < MAXIMUM_READS.get();
        self.tracks &= room;
        self.has_missed |= !self.tracks;
        self.tracks
    }

    /// Starts recording reads. Does nothing if an earlier read was not recorded, because an
    /// incomplete read set is useless.
    pub fn track(&mut self) {
        self.tracks |= !self.has_missed;
    }

    /// Prevents the snapshot from advancing, because other transactions share the snapshot.
    /// Advancing is safe only if no row that was read has changed, and this read set does not hold
    /// the reads of the other transactions.
    pub fn fix(&mut self) {
        (self.is_fixed, self.has_missed, self.complete, self.tracks) = (true, true, false, false);
    }

    pub fn is_fixed(&self) -> bool {
        self.is_fixed
    }

    pub fn add_key(&mut self, key: &[u8]) {
        if !self.may_remember() {
            return;
        }
        if self.keys.len() < SEPARATE_KEYS {
            return self.keys.push(Bytes::copy_from_slice(key));
        }
        if self.buffer.capacity() < key.len() {
            self.buffer = BytesMut::with_capacity(BUFFER_BYTES.max(key.len()));
        }
        self.buffer.extend_from_slice(key);
        self.keys.push(self.buffer.split().freeze());
    }

    pub fn add_range(&mut self, start: &Bytes, end: &Bytes) {
        if self.may_remember() {
            self.ranges.push((start.clone(), end.clone()));
        }
    }

    /// Records that the running statement has succeeded. From now on, the snapshot may advance only
    /// if the rows that the statement read are unchanged.
    pub fn finish_statement(&mut self) {
        self.finished = (self.keys.len(), self.ranges.len());
        self.complete &= !self.has_missed;
    }

    /// Forgets the reads of the running statement. Called when the statement is undone before the
    /// client has seen any of its results.
    pub fn abandon_statement(&mut self) {
        self.keys.truncate(self.finished.0);
        self.ranges.truncate(self.finished.1);
    }

    /// All keys and ranges read so far, including those of the running statement. Returns `None` if
    /// some read was not recorded.
    pub fn recorded(&self) -> Option<(&[Bytes], &[(Bytes, Bytes)])> {
        (!self.has_missed).then_some((&self.keys, &self.ranges))
    }

    /// Checks whether the keys and ranges that finished statements have read have the same values
    /// at `before` and at `after`. Storage must have reached both timestamps.
    pub fn compare(
        &self,
        storage: &dyn ReadStorage,
        before: Timestamp,
        after: Timestamp,
    ) -> Result<Comparison, ReadError> {
        if !self.complete {
            return Ok(Comparison::Unknown);
        }
        self.compare_first(self.finished, storage, before, after)
    }

    /// As [`ReadSet::compare`], including the reads of the running statement.
    pub fn compare_all(
        &self,
        storage: &dyn ReadStorage,
        before: Timestamp,
        after: Timestamp,
    ) -> Result<Comparison, ReadError> {
        let Some((keys, ranges)) = self.recorded() else { return Ok(Comparison::Unknown) };
        self.compare_first((keys.len(), ranges.len()), storage, before, after)
    }

    fn compare_first(
        &self,
        (keys, ranges): (usize, usize),
        storage: &dyn ReadStorage,
        before: Timestamp,
        after: Timestamp,
    ) -> Result<Comparison, ReadError> {
        let keys = &self.keys[..keys];
        let old = storage.multi_get(keys, before)?;
        let new = storage.multi_get(keys, after)?;
        if let Some(changed) = (0..keys.len()).find(|position| old[*position] != new[*position]) {
            return Ok(Comparison::Changed(keys[changed].clone()));
        }
        let mut left = MAXIMUM_ROWS.get();
        for (start, end) in &self.ranges[..ranges] {
            let old = rows(storage, start, end, before, left)?;
            let new = rows(storage, start, end, after, left)?;
            match (old, new) {
                (Some(old), Some(new)) if old == new => left -= old.len(),
                _ => return Ok(Comparison::Unknown),
            }
        }
        Ok(Comparison::Same)
    }
}

/// The rows of a range; `None` if there are more than `limit`.
fn rows(
    storage: &dyn ReadStorage,
    start: &Bytes,
    end: &Bytes,
    tau: Timestamp,
    limit: usize,
) -> Result<Option<Vec<StoredRow>>, ReadError> {
    let mut cursor = storage.scan(ScanRequest {
        start: start.clone(),
        end: end.clone(),
        tau,
        direction: Direction::Ascending,
        filter: None,
        limit: Some(limit as u64 + 1),
    })?;
    let mut rows = Vec::new();
    while cursor.next_batch(&mut rows, 256)? {}
    Ok((rows.len() <= limit).then_some(rows))
}
