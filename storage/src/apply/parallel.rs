//! Merges the key ranges of a large slice on several threads. Their batches are joined in key order, so the
//! result is that of one thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::{BATCH_BYTES, EarlyWrites, SliceMerge, stop_reading};
use crate::buffer::segment::Entry;
use crate::engine::{EngineError, WriteBatch};
use crate::threads;
use crate::undo::Updating;

/// Ranges differ in their cost, so there are more of them than threads.
const RANGES_PER_THREAD: usize = 8;
/// A range adds its superseded bytes to the total in steps of this fraction of [`BATCH_BYTES`].
const COUNTING_STEPS: usize = 64;

impl<'a> SliceMerge<'a> {
    /// Merges `entries`, whose new versions have about `bytes`, unless the slice turns out to be too large.
    /// Returns `false`, and changes nothing, if one thread must do that.
    pub(super) fn merge_in_parallel(
        &mut self,
        entries: &[&Entry],
        keys: &[&'a [u8]],
        bytes: usize,
    ) -> Result<bool, EngineError> {
        let threads = self.engine.as_paged().map_or(1, |pages| pages.threads_for(keys.len()));
        // A slice with one timestamp cannot be divided, and only one thread can write its parts early.
        let (limit, is_divisible) = (BATCH_BYTES.get(), self.times.start() < self.times.end());
        if threads == 1 || !is_divisible && 2 * bytes >= limit {
            return Ok(false);
        }
        let length = keys.len().div_ceil(threads * RANGES_PER_THREAD);
        let jobs = entries.chunks(length).zip(keys.chunks(length)).collect();
        let total = AtomicUsize::new(0);
        let has_room = |more: usize| total.fetch_add(more, Ordering::Relaxed) + more < limit;
        let ranges = threads::map(threads, jobs, |(entries, keys)| {
            let (mut range, mut counted) = (self.for_range(), 0);
            range.batch.reserve(2 * keys.len(), 2 * bytes / (threads * RANGES_PER_THREAD));
            let mut count = |range: &SliceMerge<'a>, least: usize| {
                let more = range.superseded_bytes - counted;
                if more < least {
                    return Ok(());
                }
                counted += more;
                has_room(more).then_some(()).ok_or_else(stop_reading)
            };
            count(&range, 0)?;
            range.merge_keys(entries, keys, |range| count(range, limit / COUNTING_STEPS))?;
            count(&range, 0).map(|()| range)
        });
        if !has_room(0) {
            self.superseded_bytes = if is_divisible { limit } else { 0 };
            return Ok(is_divisible);
        }
        for range in ranges {
            self.append(range?);
        }
        Ok(true)
    }

    fn for_range(&self) -> SliceMerge<'a> {
        SliceMerge {
            times: self.times.clone(),
            batch: WriteBatch::new(),
            early: EarlyWrites::new(self.engine, self.early.progress),
            changed_deletions: Vec::new(),
            garbage: Vec::new(),
            updating: Updating::default(),
            superseded_bytes: 0,
            is_range: true,
            ..*self
        }
    }

    fn append(&mut self, range: SliceMerge<'a>) {
        self.batch.append(&range.batch);
        self.garbage.extend(range.garbage);
        self.superseded_bytes += range.superseded_bytes;
        for deletion in range.changed_deletions {
            if !self.changed_deletions.iter().any(|known| Arc::ptr_eq(known, deletion)) {
                self.changed_deletions.push(deletion);
            }
        }
    }
}
