//! Opens and closes the holes of a storage: the lost ranges that take writes. [`crate::repair`] gives the rules.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use parking_lot::MutexGuard;
use protocol::Timestamp;
use protocol::storage::ReadStorage;

use super::repair::Repair;
use crate::engine::paged::Contents;
use crate::engine::{EngineError, KeyRange, KvEngine, Space, WriteBatch};
use crate::layout::{
    EARLY_DELTAS_KEY, HORIZON_KEY, decode_timestamp, encode_timestamp, latest_header,
};
use crate::repair::{Mutation, deltas};

/// The other key spaces are restored without a donor, or not at all.
const SPACES: [Space; 3] = [Space::Latest, Space::Undo, Space::Outcomes];

/// The timestamp from which on all vacant holes in `holes` can be read.
pub(super) fn vacant_since(holes: &[(KeyRange, Contents)]) -> Timestamp {
    let since = holes.iter().filter_map(|(_, contents)| match contents {
        Contents::Vacant { since } => Some(*since),
        Contents::Lost { .. } => None,
    });
    since.max().unwrap_or_default()
}

impl Repair<'_> {
    /// Lets the ranges of the last [`Repair::lost_ranges`] take writes. Their reads go on failing.
    pub fn set_aside(&self) -> Result<(), EngineError> {
        if Mutation::MakesNoHoles.is_active() {
            return Ok(());
        }
        let (storage, _writer) = (self.storage, self.storage.writer.lock());
        let early = self.pages.get(Space::Meta, EARLY_DELTAS_KEY)?;
        let early = early.map(|bytes| decode_timestamp(&bytes)).transpose()?.unwrap_or_default();
        let at = storage.buffer.merged().min(storage.changed_at()).max(early);
        storage.fail_on_panic(|| {
            let before = self.pages.holes().unwrap_or_default();
            self.pages.set_aside(&SPACES, Contents::Lost { at })?;
            if self.pages.holes().is_some_and(|holes| holes.all() != before.all()) {
                tracing::error!(
                    "a bad block has no intact copy: its keys can be written, but not read"
                );
                storage.mark_dirty();
            }
            let later = KeyRange::all(Space::Undo).within(&encode_timestamp(at.next()), None);
            self.pages.vacate(&[(later, Contents::EMPTY)])
        })
    }

    /// Whether [`Repair::lost_ranges`] should be called again later, even if there is no damage.
    pub fn has_holes(&self) -> bool {
        self.pages.holes().is_some()
    }

    /// The holes whose reads fail, each with the last commit that may have written what is lost.
    pub fn unreadable(&self) -> Vec<(KeyRange, Timestamp)> {
        let holes = self.pages.holes().unwrap_or_default();
        holes.lost().map(|(range, at)| (range.clone(), at)).collect()
    }

    /// The keys of up to `most` of the first rows in an unreadable range that a point read may find.
    pub fn readable_keys(&self, range: &KeyRange, most: usize) -> Result<Vec<Bytes>, EngineError> {
        self.storage.merge()?;
        self.pages.keys_aside(range, most)
    }

    /// Gives up the lost rows in `ranges`. The caller guarantees that no read from `tau` on needs them.
    pub fn give_up_rows(&self, ranges: &[KeyRange], tau: Timestamp) -> Result<(), EngineError> {
        let storage = self.storage;
        storage.merge()?;
        let _writer = storage.writer.lock();
        if storage.buffer.merged() < tau {
            return Err(EngineError::Unavailable("storage is behind".to_owned()));
        }
        // The horizon of an idle node stops at its last commit.
        let since = tau.min(storage.changed_at());
        self.vacate(ranges.iter().map(|range| (range.clone(), since)).collect())
    }

    /// Stores `rows` in the place of lost ones, as of the watermark. For a node that does not run.
    pub fn substitute(&self, rows: &[(Bytes, Bytes)]) -> Result<(), EngineError> {
        let (writer, mut batch) = (self.storage.writer.lock(), WriteBatch::new());
        for (key, value) in rows {
            let header = latest_header(writer.applied.watermark, Some(value));
            batch.put(Space::Latest, key, &[&header, value]);
        }
        self.pages.write(&batch)
    }

    /// The caller must hold the writer lock.
    fn vacate(&self, ranges: Vec<(KeyRange, Timestamp)>) -> Result<(), EngineError> {
        let Some(last) = ranges.iter().map(|(_, since)| *since).max() else { return Ok(()) };
        self.storage.vacated_at.fetch_max(last.0, Ordering::AcqRel);
        let vacant = |(range, since)| (range, Contents::Vacant { since });
        self.pages.vacate(&Vec::from_iter(ranges.into_iter().map(vacant)))?;
        self.storage.mark_dirty();
        Ok(())
    }

    /// Gives up the lost outcomes that have expired, and the lost rows that a range tombstone has deleted.
    fn give_up_unneeded(&self) -> Result<(), EngineError> {
        let (storage, _writer) = (self.storage, self.storage.writer.lock());
        let (merged, deletions) = (storage.buffer.merged(), storage.deletions.current());
        let expired = merged.minus_nanos(storage.options.outcome_retention_nanos);
        let mut unneeded = Vec::new();
        for (hole, at) in self.unreadable() {
            if hole.space == Space::Outcomes && at <= expired {
                unneeded.push((hole.clone(), Timestamp::ZERO));
            }
            for deletion in deletions.iter().flat_map(|set| set.all()) {
                let deleted = hole.clone().within(&deletion.start, Some(&deletion.end));
                let has_all = at < deletion.tau || !deletion.is_mixed();
                if hole.space == Space::Latest && deletion.tau <= merged && has_all {
                    unneeded.extend((!deleted.is_empty()).then_some((deleted, deletion.tau)));
                }
            }
        }
        self.vacate(unneeded)
    }

    /// Ends the holes whose nodes can be read again. A vacant hole stays while it must refuse old snapshots.
    pub(super) fn close_holes(&self) -> Result<(), EngineError> {
        if !self.has_holes() {
            return Ok(());
        }
        self.storage.merge_if_possible()?;
        self.give_up_unneeded()?;
        let before = self.pages.holes().unwrap_or_default();
        for (hole, _) in before.all() {
            match self.close(hole.clone()) {
                Ok(()) | Err(EngineError::BadBlock { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        if self.pages.holes().is_none_or(|after| after.all() != before.all()) {
            self.pages.persist()?;
        }
        Ok(())
    }

    fn close(&self, mut hole: KeyRange) -> Result<(), EngineError> {
        let (storage, pages) = (self.storage, self.pages);
        loop {
            let writer = storage.writer.lock();
            // A part of the hole may have become vacant since the last step.
            let parts = pages.holes().unwrap_or_default().divide(&hole);
            let Some((part, Some(contents))) = parts.into_iter().next() else { return Ok(()) };
            if let Contents::Vacant { since } = contents {
                let (horizon, mut batch) = (storage.horizon.get(), WriteBatch::new());
                if horizon < since {
                    return Ok(());
                }
                let stored = pages.get(Space::Meta, HORIZON_KEY)?;
                if stored.map_or(Ok(Timestamp::ZERO), |bytes| decode_timestamp(&bytes))? < since {
                    batch.put(Space::Meta, HORIZON_KEY, &[&encode_timestamp(horizon)]);
                    pages.write(&batch)?;
                }
            }
            if part.space != Space::Latest || !deltas::apply_next(pages, &part)? {
                let Some(rest) = pages.close(&part, contents)? else { return Ok(()) };
                hole = rest;
            }
            MutexGuard::unlock_fair(writer);
        }
    }
}
