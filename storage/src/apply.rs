//! Merges a slice of the [write buffer](crate::buffer) into one engine batch, in key order.
//!
//! Each write moves the key's newest version to the [superseded ones](crate::undo), and puts
//! the new version in `Latest`.
//!
//! | newest version | write | effect |
//! | --- | --- | --- |
//! | none | value | value to `Latest` |
//! | none | deletion | nothing |
//! | deletion | deletion | nothing |
//! | anything else | value or deletion | newest is superseded, write to `Latest` |
//! | value | delta | newest is superseded, sum to `Latest` |
//! | lost | value or deletion | an undo record says so, write to `Latest` |
//! | lost | delta | an undo record says so, the delta is [kept](crate::repair::deltas) |
//!
//! A row of the lock log has no older version, and expires.
//! A commit that supersedes many bytes is [written in parts](early). Many keys are divided
//! [among threads](parallel).

mod early;
mod parallel;

use std::borrow::Cow;
use std::cmp::Ordering;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

use encoding::deltas::add_to_columns;
use protocol::Timestamp;
use protocol::threshold::Threshold;

pub(crate) use self::early::{EarlyWrites, revert_delta_results};
use crate::buffer::segment::{Change, Commit, Entry, Segment, Version};
use crate::engine::{EngineError, KvEngine, SHARED_VALUE_BYTES, Space, WriteBatch};
use crate::layout::{
    GarbageKind, LATEST_HEADER_BYTES, encode_garbage, latest_header, split_latest, timed_key,
};
use crate::range_deletions::{DeletionSet, RangeDeletion};
use crate::repair::{Mutation, deltas};
use crate::sorted_reads;
use crate::undo::{Jumps, Superseded, Updating, store_lost};

/// The most bytes of superseded versions in a batch. A slice with more is divided, unless all its
/// commits have one timestamp.
pub const BATCH_BYTES: Threshold = Threshold::new(8 << 20, 256..=8_192);
/// A commit with this many writes is a bulk change.
pub const BULK_WRITES: Threshold = Threshold::new(512, 2..=16);
/// The size at which a record of the garbage collection queue is finished and a new one begins. The
/// limit keeps each step of garbage collection small.
pub const GARBAGE_RECORD_BYTES: Threshold = Threshold::new(8 << 10, 32..=512);
/// Reading this many keys counts as progress, so that a long merge is not taken for a stalled disk.
const KEYS_PER_STEP: usize = 16;
/// A batch reserves this many bytes for the headers of each write, and room for this many further writes.
const OVERHEAD_BYTES: usize = 48;
const META_RECORDS: usize = 16;

/// What `Latest` has for the key that is being merged.
enum Stored<'v> {
    Read(Option<&'v [u8]>),
    Lost,
}

/// The newest version of the key that is being merged.
struct Newest<'v> {
    tau: Timestamp,
    value: Option<Cow<'v, [u8]>>,
    /// The jumps of the undo record that this version's commit wrote, if that is in this batch.
    jumps: Option<Jumps>,
    /// Whether the current batch wrote this version.
    is_new: bool,
}

/// A version for the garbage collection queue.
struct Queued<'a> {
    /// The commit from which on no read needs it.
    at: Timestamp,
    kind: GarbageKind,
    key: &'a [u8],
    tau: Timestamp,
}

/// The writes of a slice.
pub struct MergedSlice {
    pub batch: WriteBatch,
    pub superseded_bytes: usize,
}

/// The versions of `entry` from `first` to `last`, newest first.
fn versions_between<'a>(
    segment: &'a Segment,
    entry: &Entry,
    (first, last): (Timestamp, Timestamp),
) -> impl Iterator<Item = Version<'a>> + use<'a> {
    let older = segment.versions(entry).skip_while(move |version| version.tau > last);
    older.take_while(move |version| version.tau >= first)
}

/// An error that only ends the reads.
fn stop_reading() -> EngineError {
    EngineError::Unavailable(String::new())
}

/// Converts consecutive commits of a segment into one [`WriteBatch`].
pub struct SliceMerge<'a> {
    engine: &'a dyn KvEngine,
    deletions: Option<&'a DeletionSet>,
    segment: &'a Segment,
    commits: &'a [Commit],
    times: RangeInclusive<Timestamp>,
    version_count: usize,
    batch: WriteBatch,
    early: EarlyWrites<'a>,
    /// The range tombstones that the slice adds, or under which it writes.
    changed_deletions: Vec<&'a Arc<RangeDeletion>>,
    garbage: Vec<Queued<'a>>,
    updating: Updating,
    superseded_bytes: usize,
    /// Whether this merges only one key range of the slice, and so must write nothing.
    is_range: bool,
}

impl<'a> SliceMerge<'a> {
    /// For the commits of `segment` with these indexes: at least one, and all of their timestamps.
    pub fn new(
        engine: &'a dyn KvEngine,
        deletions: Option<&'a DeletionSet>,
        (segment, commits): (&'a Segment, Range<usize>),
        early: EarlyWrites<'a>,
    ) -> SliceMerge<'a> {
        let version_count = segment.versions_in(commits.clone());
        let commits = &segment.commits()[commits];
        let times = commits[0].tau..=commits[commits.len() - 1].tau;
        let added = segment.deletions.iter().filter(|deletion| times.contains(&deletion.tau));
        SliceMerge {
            engine,
            deletions,
            segment,
            commits,
            changed_deletions: added.collect(),
            times,
            version_count,
            batch: WriteBatch::new(),
            early,
            garbage: Vec::new(),
            updating: Updating::default(),
            superseded_bytes: 0,
            is_range: false,
        }
    }

    /// Returns `None`, and has written nothing, if the slice must be divided.
    pub fn run(mut self) -> Result<Option<MergedSlice>, EngineError> {
        let (segment, first, last) = (self.segment, *self.times.start(), *self.times.end());
        let versions_of = |entry: &Entry| versions_between(segment, entry, (first, last));
        let written =
            segment.between(&[], None).filter(|entry| versions_of(entry).next().is_some());
        let (mut entries, mut keys): (Vec<&Entry>, Vec<&[u8]>) =
            written.map(|one| (one, segment.key(one))).unzip();
        let bytes = entries.iter().zip(&keys).map(|(entry, key)| {
            let value = versions_of(entry).next().and_then(|version| version.change.value());
            let inline = value.filter(|value| value.len() < SHARED_VALUE_BYTES.get());
            key.len() + inline.map_or(0, <[u8]>::len) + OVERHEAD_BYTES
        });
        // The old versions are about as large as the new ones. Unused room is never touched.
        let (bytes, count) = (bytes.sum::<usize>(), self.commits.len() + META_RECORDS);
        let room_bytes = bytes + bytes.min(BATCH_BYTES.get()) + count * OVERHEAD_BYTES;
        self.batch.reserve(2 * keys.len() + count, room_bytes);
        if let Some(lost) = sorted_reads::lost(self.engine, &keys)? {
            let mut lost = lost.into_iter();
            for entry in entries.extract_if(.., |_| lost.next() == Some(true)) {
                self.merge_key(
                    segment.key(entry),
                    Stored::Lost,
                    &Vec::from_iter(versions_of(entry)),
                )?;
            }
            keys = entries.iter().map(|entry| segment.key(entry)).collect();
        } else if self.merge_in_parallel(&entries, &keys, bytes)? {
            return Ok((!self.is_too_large()).then(|| self.finish()));
        }
        let read = self.merge_keys(&entries, &keys, |this| match this.is_too_large() {
            true => Err(stop_reading()),
            false => this.early.write_if_full(),
        });
        if self.is_too_large() {
            return Ok(None);
        }
        read?;
        self.early.write()?;
        Ok(Some(self.finish()))
    }

    /// Merges the versions of `entries`, which have these `keys`. Calls `after_key` after each.
    fn merge_keys(
        &mut self,
        entries: &[&Entry],
        keys: &[&'a [u8]],
        mut after_key: impl FnMut(&mut Self) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        let (mut done, mut versions) = (0_usize, Vec::new());
        let times = (*self.times.start(), *self.times.end());
        sorted_reads::visit(self.engine, keys, |stored| {
            versions.clear();
            versions.extend(versions_between(self.segment, entries[done], times));
            self.merge_key(keys[done], Stored::Read(stored), &versions)?;
            done += 1;
            if done.is_multiple_of(KEYS_PER_STEP) {
                self.early.progress.step();
            }
            after_key(self)
        })
    }

    fn is_too_large(&self) -> bool {
        self.superseded_bytes >= BATCH_BYTES.get() && self.times.start() < self.times.end()
    }

    /// Whether parts of this commit are [written before its atomic batch](early).
    fn writes_early(&self) -> bool {
        self.superseded_bytes >= BATCH_BYTES.get() && !self.is_too_large() && !self.is_range
    }

    /// Applies `versions`, which are newest first, to the key's `stored` version. The superseded versions
    /// come before the new one in the batch, because a reader may see only a prefix of it.
    fn merge_key(
        &mut self,
        key: &'a [u8],
        stored: Stored<'_>,
        versions: &[Version<'a>],
    ) -> Result<(), EngineError> {
        if let Version { tau, change: Change::Write(value), expires: true } = versions[0] {
            self.queue(tau, GarbageKind::Expiring, key, tau);
            self.put_latest(key, tau, value);
            return Ok(());
        }
        for deletion in self.deletions.into_iter().flat_map(|set| set.over(key)) {
            let is_known = self.changed_deletions.iter().any(|one| Arc::ptr_eq(one, deletion));
            if deletion.tau <= versions[0].tau && !is_known {
                self.changed_deletions.push(deletion);
            }
        }
        let (mut newest, later) = match stored {
            // The row may have been given up with its dropped table.
            Stored::Read(None) if self.adds_to_hole(key, versions) => {
                self.replace_lost(key, versions)
            }
            Stored::Read(stored) => {
                let newest = stored.map(split_latest).transpose()?.map(|(tau, value)| Newest {
                    tau,
                    value: value.map(Cow::Borrowed),
                    jumps: None,
                    is_new: false,
                });
                (newest, versions)
            }
            Stored::Lost => self.replace_lost(key, versions),
        };
        for version in later.iter().rev() {
            newest = newest.map(|old| self.apply_deletions(key, old, version.tau)).transpose()?;
            newest = self.apply_version(key, newest, version)?;
        }
        let Some(Newest { tau, value, is_new: true, .. }) = newest else { return Ok(()) };
        // If a crash loses the batch, a row that was written before it must be restored from its undo
        // record at `tau`. That record is certain to hold the stored row only if all changes are deltas.
        let is_early = self.writes_early()
            && versions.iter().all(|version| matches!(version.change, Change::Deltas(_)));
        // A large old version leaves the memory before the new one is copied.
        self.early.write_if_full()?;
        match value {
            Some(row) if is_early => self.early.put_delta_result(key, tau, &row),
            value => self.put_latest(key, tau, value.as_deref()),
        }
        Ok(())
    }

    /// Whether the oldest of `versions` is a delta, and `key` is in a hole.
    fn adds_to_hole(&self, key: &[u8], versions: &[Version<'_>]) -> bool {
        let holes = || self.engine.as_paged()?.holes();
        versions.last().is_some_and(|oldest| matches!(oldest.change, Change::Deltas(_)))
            && holes().is_some_and(|holes| holes.at(Space::Latest, key).is_some())
    }

    /// Applies the oldest of `versions` to a lost row, up to the first that replaces it. Returns that
    /// version, and the later ones.
    fn replace_lost<'s>(
        &mut self,
        key: &'a [u8],
        versions: &'s [Version<'a>],
    ) -> (Option<Newest<'a>>, &'s [Version<'a>]) {
        let write = versions.iter().rposition(|one| matches!(one.change, Change::Write(_)));
        for same in versions[write.unwrap_or(0)..].chunk_by(|one, next| one.tau == next.tau) {
            if !Mutation::HidesLostVersions.is_active() {
                store_lost(key, same[0].tau, &mut self.batch);
            }
            let added = same.iter().flat_map(|one| match one.change {
                Change::Deltas(deltas) => deltas,
                Change::Write(_) => &[],
            });
            if write.is_none() {
                deltas::keep(key, same[0].tau, added, &mut self.batch);
            }
        }
        let Some(write) = write else { return (None, &[]) };
        let (tau, value) = (versions[write].tau, versions[write].change.value().map(Cow::Borrowed));
        if value.is_none() {
            self.queue(tau, GarbageKind::Tombstone, key, tau);
        }
        (Some(Newest { tau, value, jumps: None, is_new: true }), &versions[..write])
    }

    fn put_latest(&mut self, key: &[u8], tau: Timestamp, value: Option<&[u8]>) {
        self.batch.put(
            Space::Latest,
            key,
            &[&latest_header(tau, value), value.unwrap_or_default()],
        );
    }

    /// If a range tombstone up to `tau` has deleted `old`, replaces it by a tombstone for this key alone.
    fn apply_deletions<'v>(
        &mut self,
        key: &'a [u8],
        old: Newest<'v>,
        tau: Timestamp,
    ) -> Result<Newest<'v>, EngineError> {
        let deletions = self.deletions.filter(|_| old.value.is_some());
        let Some(deletion) = deletions.and_then(|set| set.deleting(key, old.tau, tau)) else {
            return Ok(old);
        };
        let jumps = self.supersede(key, &old, deletion.tau, true)?;
        self.queue(deletion.tau, GarbageKind::Tombstone, key, deletion.tau);
        Ok(Newest { tau: deletion.tau, value: None, jumps, is_new: true })
    }

    fn apply_version<'v>(
        &mut self,
        key: &'a [u8],
        old: Option<Newest<'v>>,
        &Version { tau, change, .. }: &Version<'v>,
    ) -> Result<Option<Newest<'v>>, EngineError> {
        let row = old.as_ref().and_then(|old| old.value.as_deref());
        let value = match change {
            Change::Write(None) if row.is_none() => return Ok(old),
            Change::Write(value) => value.map(Cow::Borrowed),
            Change::Deltas(deltas) => {
                let corrupt = |why: &dyn std::fmt::Display| {
                    EngineError::Corrupt(format!("a delta at {tau} found {why}"))
                };
                let amounts = deltas.iter().map(|delta| (delta.column, delta.amount));
                let sum = add_to_columns(row.ok_or_else(|| corrupt(&"no row"))?, amounts);
                Some(Cow::Owned(sum.map_err(|error| corrupt(&error))?))
            }
        };
        let jumps = match old.map(|old| (old.tau.cmp(&tau), old)) {
            None => None,
            Some((Ordering::Less, old)) => self.supersede(key, &old, tau, value.is_none())?,
            // A transaction may write a key twice, and two journals may each commit a delta at one
            // timestamp. No read sees the value between them.
            Some((Ordering::Equal, old)) if old.is_new => old.jumps,
            Some((Ordering::Equal | Ordering::Greater, old)) => {
                return Err(EngineError::Corrupt(format!(
                    "a version at {tau} is older than the stored version at {}",
                    old.tau
                )));
            }
        };
        if value.is_none() {
            self.queue(tau, GarbageKind::Tombstone, key, tau);
        }
        Ok(Some(Newest { tau, value, jumps, is_new: true }))
    }

    /// Stores `old`, until now the key's newest version, as superseded by the commit at `at`.
    /// Returns the jumps of its undo record, if it has some.
    fn supersede(
        &mut self,
        key: &'a [u8],
        old: &Newest<'_>,
        at: Timestamp,
        is_deleted: bool,
    ) -> Result<Option<Jumps>, EngineError> {
        let (value, is_new) = (old.value.as_deref(), old.is_new);
        self.superseded_bytes += key.len() + LATEST_HEADER_BYTES + value.map_or(0, <[u8]>::len);
        let old = Superseded { key, tau: old.tau, value, jumps: old.jumps };
        // Jumps cost a look-up, which bulk changes avoid for the rows that have no chain yet.
        let is_bulk = self.version_count >= BULK_WRITES.get() * self.commits.len();
        let has_jumps = !is_bulk
            || is_new
            || !is_deleted && old.is_recent(at) && self.updating.includes(self.engine, old.tau)?;
        let batch = if self.writes_early() { &mut self.early.part } else { &mut self.batch };
        if has_jumps {
            return old.store(at, self.engine, batch).map(Some);
        }
        old.store_without_jumps(at, batch);
        Ok(None)
    }

    /// Queues a version that no read from `at` on needs. The queue takes no record before the slice.
    fn queue(&mut self, at: Timestamp, kind: GarbageKind, key: &'a [u8], tau: Timestamp) {
        self.garbage.push(Queued { at: at.max(*self.times.start()), kind, key, tau });
    }

    /// Adds the records of the garbage collection queue, and the range tombstones.
    fn finish(mut self) -> MergedSlice {
        self.garbage.sort_by_key(|queued| queued.at);
        let (mut record, mut number) = (Vec::new(), 0);
        for (index, Queued { at, kind, key, tau }) in self.garbage.iter().enumerate() {
            encode_garbage(*kind, key, *tau, &mut record);
            // The versions that were superseded before a range tombstone must be removed before the
            // rows that it covers, so no record spans one.
            let is_apart = |next: &Queued<'_>| {
                self.changed_deletions.iter().any(|one| (*at..next.at).contains(&one.tau))
            };
            if record.len() >= GARBAGE_RECORD_BYTES.get()
                || self.garbage.get(index + 1).is_none_or(is_apart)
            {
                self.batch.put(Space::Garbage, &timed_key(*at, number), &[&record]);
                record.clear();
                number += 1;
            }
        }
        self.changed_deletions.iter().for_each(|deletion| deletion.store(&mut self.batch));
        self.early.finish(&mut self.batch);
        MergedSlice { batch: self.batch, superseded_bytes: self.superseded_bytes }
    }
}
