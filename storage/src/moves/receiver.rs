//! Brings a page of gained slots up to this replica's watermark, and converts it into writes.

use std::collections::BTreeMap;

use bytes::Bytes;
use encoding::deltas::add_to_columns;
use protocol::Timestamp;
use protocol::delivery::DeliveredTransaction;
use protocol::key::{deleted_range, table_of};
use protocol::slots::slot_of;
use protocol::transaction::DecidedTransaction;
use xxhash_rust::xxh3::xxh3_64;

use super::{Mutation, PageError, PageRequest, SlotPage, Versions};
use crate::apply::GARBAGE_RECORD_BYTES;
use crate::engine::{EngineError, KvEngine, Space, WriteBatch};
use crate::layout::{GarbageKind, encode_garbage, latest_header, timed_key};
use crate::range_deletions::DeletionSet;
use crate::undo::Superseded;

/// The most bytes of commits that are kept for one page. Beyond that, the page is requested again.
const KEPT_BYTES_MAX: usize = 128 << 20;

/// A page that was requested, and the commits that were applied since.
pub struct PendingPage {
    pub request: PageRequest,
    commits: Vec<DeliveredTransaction>,
    bytes: usize,
}

/// The rows of a page as of the replica's watermark.
pub struct CurrentPage {
    rows: BTreeMap<Bytes, Versions>,
    pub next: Option<Bytes>,
    pub since: Timestamp,
}

impl PendingPage {
    pub fn new(request: PageRequest) -> PendingPage {
        PendingPage { request, commits: Vec::new(), bytes: 0 }
    }

    /// Keeps a commit that was applied. Returns `false` if too much is kept.
    pub fn keep(&mut self, commit: &DeliveredTransaction) -> bool {
        self.bytes += size_of::<DecidedTransaction>() + commit.size_bytes();
        self.commits.push(commit.clone());
        self.bytes <= KEPT_BYTES_MAX
    }

    /// Checks the donor's answer, and replays the kept commits onto it.
    pub fn complete(self, page: SlotPage) -> Result<CurrentPage, PageError> {
        let (request, SlotPage { rows, next, since, .. }) = (&self.request, page);
        let is_inside = |key: &[u8]| {
            *key >= request.from[..]
                && next.as_ref().is_none_or(|next| *key < next[..])
                && slot_of(key).is_some_and(|slot| request.slots.contains(slot))
        };
        let is_ordered = |versions: &Versions| {
            versions.is_sorted_by(|older, newer| older.0 < newer.0)
                && versions.last().is_some_and(|(at, _)| *at <= request.tau)
        };
        if since > request.tau || next.as_ref().is_some_and(|next| *next <= request.from) {
            return Err(PageError::Invalid("it does not continue the copy"));
        }
        if !rows.iter().all(|(key, versions)| is_inside(key) && is_ordered(versions)) {
            return Err(PageError::Invalid("it has versions that were not requested"));
        }
        let mut rows = BTreeMap::from_iter(rows);
        for commit in self.commits.iter().filter(|_| !Mutation::SkipsReplay.is_active()) {
            replay(commit, &mut rows, is_inside)?;
        }
        Ok(CurrentPage { rows, next, since })
    }
}

fn add_version(versions: &mut Versions, tau: Timestamp, value: Option<Bytes>) {
    versions.pop_if(|(at, _)| *at == tau);
    if value.is_some() || versions.last().is_some_and(|(_, last)| last.is_some()) {
        versions.push((tau, value));
    }
}

/// Applies a commit to the rows of a page, by the rules of [`crate::apply`].
fn replay(
    commit: &DecidedTransaction,
    rows: &mut BTreeMap<Bytes, Versions>,
    is_inside: impl Fn(&[u8]) -> bool,
) -> Result<(), PageError> {
    let tau = commit.tau_commit;
    for write in &commit.writes {
        if is_inside(write.key) {
            let versions = rows.entry(Bytes::copy_from_slice(write.key)).or_default();
            add_version(versions, tau, write.value.map(Bytes::copy_from_slice));
        } else if let Some(prefix) = deleted_range(write.key)
            && write.value.is_some()
            && table_of(prefix).is_some()
        {
            let covered = rows.range_mut(Bytes::copy_from_slice(prefix)..);
            for (_, versions) in covered.take_while(|(key, _)| key.starts_with(prefix)) {
                if versions.last().is_some_and(|(at, _)| *at < tau) {
                    add_version(versions, tau, None);
                }
            }
        }
    }
    for row_delta in commit.row_deltas.iter().filter(|row_delta| is_inside(&row_delta.key)) {
        let versions = rows.entry(row_delta.key.clone()).or_default();
        let deltas = row_delta.deltas.iter().map(|delta| (delta.column, delta.amount));
        let row = versions.last().and_then(|(_, row)| row.as_ref());
        let sum = row.and_then(|row| add_to_columns(row, deltas).ok());
        let sum = sum.ok_or(PageError::Invalid("it lacks the row of a delta"))?;
        add_version(versions, tau, Some(sum.into()));
    }
    Ok(())
}

impl CurrentPage {
    /// The writes that store the rows. The engine must have none of them in `Latest`.
    pub fn batch(
        &self,
        engine: &dyn KvEngine,
        deletions: Option<&DeletionSet>,
        watermark: Timestamp,
    ) -> Result<WriteBatch, EngineError> {
        let (mut batch, mut garbage) = (WriteBatch::new(), Vec::new());
        // The records sort after the part of the queue that is collected. Their hash keeps them apart
        // from those of other pages at the same watermark.
        let close = |garbage: &mut Vec<u8>, batch: &mut WriteBatch| {
            let (time, hash) = (timed_key(watermark.next(), u32::MAX), xxh3_64(garbage));
            batch.put_prefixed(Space::Garbage, &time, &hash.to_be_bytes(), &[garbage]);
            garbage.clear();
        };
        for (key, versions) in &self.rows {
            let Some((tau, value)) = versions.last() else { continue };
            let mut jumps = None;
            for ((tau, value), (at, _)) in versions.iter().zip(&versions[1..]) {
                let old = Superseded { key, tau: *tau, value: value.as_deref(), jumps };
                jumps = Some(old.store(*at, engine, &mut batch)?);
            }
            for deletion in deletions.into_iter().flat_map(|set| set.over(key)) {
                if deletion.tau <= *tau && !Mutation::LeavesRangeUnmixed.is_active() {
                    deletion.note_write();
                    deletion.store(&mut batch);
                }
            }
            let header = latest_header(*tau, value.as_deref());
            batch.put(Space::Latest, key, &[&header, value.as_deref().unwrap_or_default()]);
            if value.is_none() {
                encode_garbage(GarbageKind::Tombstone, key, *tau, &mut garbage);
            }
            if garbage.len() >= GARBAGE_RECORD_BYTES.get() {
                close(&mut garbage, &mut batch);
            }
        }
        if !garbage.is_empty() {
            close(&mut garbage, &mut batch);
        }
        Ok(batch)
    }
}
