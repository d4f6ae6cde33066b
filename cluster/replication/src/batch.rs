//! Splits the primary's commit stream into batches of whole transactions, and combines batches into
//! a single commit for the standby. No I/O.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use archive::stream::StreamPosition;
use bytes::Bytes;
use change_feed::applied::{is_decoded_marker, is_message, needs_own_commit};
use encoding::deltas::add_to_columns;
use protocol::key::{REPLICATION_TABLE, SystemIndex, deleted_range, table_of};
use protocol::transaction::{DecidedTransaction, Delta, RowDelta, Write};
use protocol::{JournalId, Timestamp, TransactionId};
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::store;
use crate::timeline::Checkpoint;

/// Once a batch has reached this size, the next commit with a later timestamp starts a new batch.
/// Commits with equal timestamps stay in one batch.
pub const BATCH_BYTES: usize = 1 << 20;
/// A standby that is behind combines the batches that it receives into one commit, up to this many
/// bytes.
const COMMIT_BYTES: usize = 4 << 20;
/// Bytes counted for each change in addition to its key and value.
const CHANGE_OVERHEAD: usize = 64;

/// Whether a key is replicated to standbys. Every key that backups include is replicated, except
/// the keys that hold the cluster's own replication state. So are the connection strings of
/// subscriptions, which a standby needs once it is promoted.
pub fn is_replicated(key: &[u8]) -> bool {
    table_of(key) != Some(REPLICATION_TABLE) && archive::is_archived(key)
        || key.starts_with(&SystemIndex::SubscriptionConnections.prefix())
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    Put(Bytes),
    Delete,
    /// Deltas to add to the row's `merge = delta` columns. Unlike the other changes, this one is
    /// not idempotent.
    Add(Vec<Delta>),
}

impl Change {
    fn size_bytes(&self, key: &[u8]) -> usize {
        CHANGE_OVERHEAD + key.len() + if let Change::Put(value) = self { value.len() } else { 0 }
    }

    fn then(&mut self, later: Change) -> Result<()> {
        let broken = |why: String| Error::Refused(format!("could not apply a delta: {why}"));
        match (self, later) {
            (Change::Add(sums), Change::Add(deltas)) => {
                for delta in deltas {
                    match sums.iter_mut().find(|sum| sum.column == delta.column) {
                        Some(sum) => sum.amount = sum.amount.wrapping_add(delta.amount),
                        None => sums.push(delta),
                    }
                }
            }
            (Change::Put(row), Change::Add(deltas)) => {
                let amounts = deltas.iter().map(|delta| (delta.column, delta.amount));
                *row =
                    add_to_columns(row, amounts).map_err(|error| broken(error.to_string()))?.into();
            }
            (Change::Delete, Change::Add(_)) => {
                return Err(broken("the row is deleted".to_owned()));
            }
            (earlier, later @ (Change::Put(_) | Change::Delete)) => *earlier = later,
        }
        Ok(())
    }
}

/// The replicated changes of a transaction, in the order in which storage applies them.
pub fn changes_of(commit: &DecidedTransaction) -> impl Iterator<Item = (Bytes, Change)> {
    let writes = commit.writes.iter().filter(|write| is_replicated(write.key));
    let row_deltas = commit.row_deltas.iter().filter(|row_delta| is_replicated(&row_delta.key));
    let share = |part| commit.writes.share(part);
    writes
        .map(move |write| {
            (share(write.key), write.value.map(share).map_or(Change::Delete, Change::Put))
        })
        .chain(
            row_deltas
                .map(|row_delta| (row_delta.key.clone(), Change::Add(row_delta.deltas.clone()))),
        )
}

/// The transactions that committed after the end of the previous batch, up to `end`. An empty batch
/// serves as a heartbeat.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Batch {
    pub changes: Vec<(Bytes, Change)>,
    pub commits: Vec<TransactionId>,
    /// The transactions as the change feed needs them, if the [`Batcher`] keeps them. They are sent
    /// in place of the two fields above.
    #[serde(skip)]
    pub transactions: Vec<DecidedTransaction>,
    pub end: Checkpoint,
}

/// The part of a commit that a standby needs to apply and to decode it; `None` if it is empty.
fn for_feed(commit: &DecidedTransaction) -> Option<DecidedTransaction> {
    let is_sent = |key| is_replicated(key) || is_decoded_marker(key);
    let deltas = commit.row_deltas.iter().filter(|row_delta| is_replicated(&row_delta.key));
    let sent = DecidedTransaction {
        writes: commit.writes.iter().filter(|write| is_sent(write.key)).collect(),
        row_deltas: deltas.cloned().collect(),
        ..*commit
    };
    (sent.keys() > 0).then_some(sent)
}

/// Splits a primary's commit stream into batches for a standby. It stops at the end of the current
/// timeline, which is the history that one primary writes between two switchovers or failovers.
pub struct Batcher {
    end: Checkpoint,
    until: Timestamp,
    is_over: bool,
    /// Whether to fill in [`Batch::transactions`]. A transaction that [`needs_own_commit`] then also
    /// gets its own batch.
    pub keeps_transactions: bool,
}

impl Batcher {
    pub fn new(from: Checkpoint, until: Option<Timestamp>) -> Batcher {
        let until = until.unwrap_or(Timestamp::MAX);
        Batcher { end: from, until, is_over: false, keeps_transactions: false }
    }

    /// The position in the primary's commit stream at which the last batch ended.
    pub fn end(&self) -> &Checkpoint {
        &self.end
    }

    /// Whether the stream to the standby has ended. It ends when a switchover or failover begins a
    /// new timeline, or when it reaches the timestamp `until`. Later commits in the journals must
    /// not be sent.
    pub fn is_over(&self) -> bool {
        self.is_over
    }

    /// Splits the next `commits` into batches. `reached` is the stream's position after those
    /// commits. Returns at least one batch.
    pub fn cut<'a>(
        &mut self,
        commits: impl IntoIterator<Item = (JournalId, &'a DecidedTransaction)>,
        reached: &StreamPosition,
    ) -> Result<Vec<Batch>> {
        let (mut batches, mut changes, mut ids, mut bytes) =
            (Vec::new(), Vec::new(), Vec::new(), 0);
        let mut kept = Vec::new();
        // Skip the commits that were already sent. If the checkpoint is in the middle of a journal
        // entry, the stream returns that whole entry again.
        let done = self.end.position.watermark;
        let commits = (commits.into_iter().filter(|(_, commit)| commit.tau_commit > done))
            .map(|(journal, commit)| Ok((journal, commit, store::state_written_by(commit)?)))
            .collect::<Result<Vec<_>>>()?;
        // Find the timestamp of the commit that starts the next timeline, if there is one. Other
        // commits with the same timestamp are not sent either, because a stream position covers
        // either all commits of a timestamp or none.
        let next_timeline_at = commits.iter().find_map(|(_, commit, state)| {
            (state.as_ref()?.timeline() != self.end.timeline).then_some(commit.tau_commit)
        });
        let apart = commits.iter().filter(|one| self.keeps_transactions && needs_own_commit(one.1));
        let apart = BTreeSet::from_iter(apart.map(|(_, commit, _)| commit.tau_commit));
        for (journal, commit, state) in commits {
            let tau = commit.tau_commit;
            if tau > self.until || Some(tau) == next_timeline_at {
                let watermark = &mut self.end.position.watermark;
                *watermark = tau.previous().min(self.until).max(*watermark);
                self.is_over = true;
                break;
            }
            let last = self.end.position.watermark;
            let is_apart = !kept.is_empty() && (apart.contains(&tau) || apart.contains(&last));
            if (bytes >= BATCH_BYTES || is_apart) && tau > last {
                let (changes, commits) = (std::mem::take(&mut changes), std::mem::take(&mut ids));
                let transactions = std::mem::take(&mut kept);
                batches.push(Batch { changes, commits, transactions, end: self.end.clone() });
                bytes = 0;
            }
            if self.keeps_transactions {
                kept.extend(for_feed(commit));
            }
            let messages = commit.writes.system_writes().filter(|write| is_message(write.key));
            let message_bytes: usize = messages.map(|write| write.key.len()).sum();
            bytes += message_bytes;
            let before = changes.len();
            changes.extend(
                changes_of(commit).inspect(|(key, change)| bytes += change.size_bytes(key)),
            );
            let has_changes = changes.len() > before;
            ids.extend(has_changes.then_some(commit.id));
            self.end.position.watermark = tau;
            self.end.position.last_commit = Some((commit.id, tau));
            self.end.position.heads.advance(journal, tau);
            let marker = state.map_or(self.end.marker, |new| new.marker());
            if has_changes || message_bytes > 0 || marker.is_some() && marker != self.end.marker {
                self.end.record_write();
            }
            self.end.marker = marker;
        }
        if !self.is_over {
            self.end.position.positions.clone_from(&reached.positions);
            self.end.position.watermark = reached.watermark.min(self.until).max(done);
            self.is_over = reached.watermark >= self.until;
        }
        batches.push(Batch { changes, commits: ids, transactions: kept, end: self.end.clone() });
        Ok(batches)
    }
}

/// The net effect of a sequence of changes: at most one for each key.
#[derive(Default)]
pub struct Changes {
    by_key: BTreeMap<Bytes, Change>,
    size_bytes: usize,
}

impl Changes {
    pub const NONE: &Changes = &Changes { by_key: BTreeMap::new(), size_bytes: 0 };

    pub fn push(&mut self, key: Bytes, change: Change) -> Result<()> {
        self.size_bytes += change.size_bytes(&key);
        // If `key` is a range tombstone, remove the earlier buffered changes in its range from the
        // buffer. The tombstone itself would not delete them: the standby applies the whole buffer
        // as one commit, and a range tombstone does not affect the writes of its own commit.
        if let Some(prefix) = deleted_range(&key) {
            self.by_key.retain(|key, _| !key.starts_with(prefix));
        }
        match self.by_key.entry(key) {
            Entry::Occupied(mut earlier) => return earlier.get_mut().then(change),
            Entry::Vacant(place) => place.insert(change),
        };
        Ok(())
    }

    pub fn extend(&mut self, writes: Vec<Write>) -> Result<()> {
        let change = |value: Option<Bytes>| value.map_or(Change::Delete, Change::Put);
        writes.into_iter().try_for_each(|write| self.push(write.key, change(write.value)))
    }

    pub fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.size_bytes >= COMMIT_BYTES
    }

    pub fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    /// Converts the changes to the writes and deltas of a commit request. The writes need no
    /// conflict checks: every commit of a standby also writes the row that records its replication
    /// position, so concurrent commits already conflict on that row.
    pub fn to_request(&self) -> (Vec<Write>, Vec<RowDelta>) {
        let (mut writes, mut row_deltas) = (Vec::new(), Vec::new());
        for (key, change) in &self.by_key {
            let key = key.clone();
            match change {
                Change::Put(row) => {
                    writes.push(Write { key, value: Some(row.clone()), class: None })
                }
                Change::Delete => writes.push(Write { key, value: None, class: None }),
                Change::Add(deltas) => row_deltas.push(RowDelta { key, deltas: deltas.clone() }),
            }
        }
        (writes, row_deltas)
    }
}

#[cfg(test)]
mod tests {
    use protocol::TableId;
    use protocol::key::{LOCK_TABLE, PRIMARY_INDEX, prefix};
    use protocol::transaction::DecidedWrite;
    use types::{Datum, oid};

    use super::*;
    use crate::state::State;
    use crate::timeline::TimelineId;

    fn key(table: TableId) -> Bytes {
        Bytes::copy_from_slice(&prefix(table, PRIMARY_INDEX))
    }

    fn commit(tau: u64, table: TableId, bytes: usize) -> DecidedTransaction {
        DecidedTransaction {
            id: TransactionId(uuid::Uuid::from_u128(tau.into())),
            tau_start: Timestamp::ZERO,
            tau_commit: Timestamp(tau),
            writes: vec![DecidedWrite { key: key(table), value: Some(vec![0; bytes].into()) }]
                .into(),
            row_deltas: Vec::new(),
        }
    }

    #[test]
    fn replication_batch_keeps_commits_with_equal_timestamps_together() {
        let at = |tau, position| StreamPosition {
            watermark: Timestamp(tau),
            positions: [(JournalId(0), protocol::journal::Position(position))].into(),
            ..StreamPosition::default()
        };
        let mut batcher =
            Batcher::new(Checkpoint::of_snapshot(TimelineId::default(), at(10, 1)), None);
        let user = |tau| commit(tau, TableId(2_000), BATCH_BYTES);
        let commits = [user(10), user(11), user(11), user(12), commit(13, LOCK_TABLE, 1)];
        let commits = commits.iter().map(|commit| (JournalId(0), commit));
        let batches = batcher.cut(commits, &at(20, 5)).expect("valid");
        let outline = |batch: &Batch| {
            let Checkpoint { position, last_write, .. } = &batch.end;
            (
                batch.changes.len(),
                last_write.0,
                position.watermark.0,
                position.positions[&JournalId(0)].0,
            )
        };
        assert_eq!(
            Vec::from_iter(batches.iter().map(outline)),
            [(2, 11, 11, 1), (1, 12, 12, 1), (0, 12, 20, 5)]
        );
    }

    #[test]
    fn replication_stream_ends_before_the_next_timeline_begins() {
        let start = StreamPosition { watermark: Timestamp(10), ..StreamPosition::default() };
        let state = State::first_primary(uuid::Uuid::from_u128(1), start.clone());
        let key = [&key(REPLICATION_TABLE)[..], b"state"].concat().into();
        let value = Some(serde_json::to_vec(&state).expect("plain data").into());
        let successor = DecidedTransaction {
            writes: vec![DecidedWrite { key, value }].into(),
            ..commit(12, LOCK_TABLE, 1)
        };
        let (earlier, tied) = (commit(11, LOCK_TABLE, 1), commit(12, LOCK_TABLE, 1));
        let commits = [(JournalId(0), &earlier), (JournalId(0), &tied), (JournalId(1), &successor)];
        let reached = StreamPosition { watermark: Timestamp(20), ..StreamPosition::default() };
        let mut batcher = Batcher::new(Checkpoint::of_snapshot(TimelineId::default(), start), None);
        batcher.cut(commits, &reached).expect("valid");
        let end = &batcher.end().position;
        assert!(batcher.is_over());
        assert_eq!(end.watermark, Timestamp(11));
        assert_eq!(end.last_commit, Some((earlier.id, Timestamp(11))));
    }

    /// A delta is added to the preceding delta or row write. A delta after a delete is an error.
    #[test]
    fn replication_merges_successive_changes_to_a_row() {
        let row = |value| {
            let mut bytes = Vec::new();
            encoding::encode_row(&[Datum::Int8(value)], &[oid::INT8], &mut bytes).expect("fits");
            Change::Put(bytes.into())
        };
        let add = |amount| Change::Add(vec![Delta { column: 0, amount }]);
        for (mut earlier, later, expected) in [
            (add(2), add(3), Some(add(5))),
            (row(2), add(3), Some(row(5))),
            (add(2), row(3), Some(row(3))),
            (add(2), Change::Delete, Some(Change::Delete)),
            (Change::Delete, add(1), None),
        ] {
            assert_eq!(earlier.then(later).ok().map(|()| earlier), expected);
        }
    }
}
