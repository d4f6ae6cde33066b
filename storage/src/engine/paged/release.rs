//! Drops whole pages of a key range, and later the base engine's files that held them.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use protocol::threshold::Threshold;

use super::node::{Child, Place};
use super::records::{Loader, page_key};
use super::relocation::Area;
use super::update::Pruning;
use super::{PagedEngine, Roots};
use crate::engine::{Dropped, EngineError, Space, WriteBatch};

/// The most leaves that are dropped while writes wait.
const STEP_LEAVES: Threshold = Threshold::new(4 << 10, 1..=16);
/// The base engine's files are dropped for a range once it has lost this many leaves.
const RELEASED_LEAVES: Threshold = Threshold::new(256, 4..=64);

/// A key range from which leaves were dropped.
pub(super) struct Released {
    space: Space,
    area: Area,
    start: Bytes,
    end: Bytes,
    leaves: usize,
}

/// The running drop of the base engine's files. It may wait long for a compaction.
#[derive(Default)]
pub(super) struct FileDrop {
    /// Held during the drop. It is taken after `PagedEngine::checkpointing`.
    running: Mutex<()>,
    /// The ranges of record keys whose files the drop removes.
    ranges: Mutex<Vec<(Vec<u8>, Vec<u8>)>>,
}

impl FileDrop {
    /// Waits for the end of the drop if it could remove a record that `batch` stores. The caller
    /// must hold the checkpoint lock.
    pub(super) fn wait_if_written(&self, batch: &WriteBatch) {
        let ranges = self.ranges.lock().clone();
        let mut stored = batch.writes().filter(|w| w.space == Space::Pages && w.value.is_some());
        let is_dropped =
            |key: &[u8]| ranges.iter().any(|(start, end)| start[..] <= *key && *key < end[..]);
        if !ranges.is_empty() && stored.any(|write| is_dropped(write.key)) {
            drop(self.running.lock());
        }
    }
}

impl PagedEngine {
    /// Drops the leaves within `start..end`.
    pub(super) fn drop_leaves(
        &self,
        space: Space,
        start: &[u8],
        end: &[u8],
    ) -> Result<Dropped, EngineError> {
        let mut pruning = Pruning { start, end, leaves_left: 0, pairs: 0 };
        let mut leaves = 0;
        while pruning.leaves_left == 0 {
            self.limit_dirty_bytes()?;
            pruning.leaves_left = STEP_LEAVES.get();
            let mut writer = self.writer.lock();
            writer.check()?;
            let mut roots = Roots::clone(&self.roots());
            let mut updater = self.updater(&roots, &writer);
            updater.prune(&mut roots, space, &mut pruning)?;
            if pruning.leaves_left < STEP_LEAVES.get() {
                leaves += STEP_LEAVES.get() - pruning.leaves_left;
                self.publish(roots);
                self.record(&mut writer, updater.changes);
            }
            MutexGuard::unlock_fair(writer);
        }
        let bytes = (leaves * self.options.page_bytes * 3 / 4) as u64;
        for area in self.roots().areas.in_use(space) {
            self.note_released((space, area), start, end, leaves);
        }
        Ok(Dropped { pairs: pruning.pairs, bytes })
    }

    /// Marks the files of a range that has lost its leaves, to be dropped by
    /// [`PagedEngine::release_files`].
    pub(super) fn release(&self, space: Space, area: Area, start: &[u8], end: &[u8]) {
        self.note_released((space, area), start, end, RELEASED_LEAVES.get());
    }

    fn note_released(&self, (space, area): (Space, Area), start: &[u8], end: &[u8], lost: usize) {
        // A range with the start of an earlier one continues it, as the ranges of `Undo` do.
        let mut released = self.released.lock();
        let is_continued =
            |one: &mut Released| (one.space, one.area) == (space, area) && one.start == start;
        let leaves =
            lost + released.extract_if(.., is_continued).map(|one| one.leaves).sum::<usize>();
        if leaves >= RELEASED_LEAVES.get() || start.is_empty() {
            let (start, end) = (Bytes::copy_from_slice(start), Bytes::copy_from_slice(end));
            released.push(Released { space, area, start, end, leaves });
        }
    }

    /// Marks the base engine's files whose range has no leaf any more, as after a large DELETE, to be
    /// dropped by [`PagedEngine::release_files`].
    pub(super) fn release_unused_files(&self) -> Result<(), EngineError> {
        let snapshot = self.snapshot();
        if snapshot.roots.stage.has_rows() {
            return Ok(());
        }
        let (loader, mut files) = (snapshot.loader(), self.shared.base.file_ranges(Space::Pages));
        files.sort();
        let mut unused: Vec<Released> = Vec::new();
        let first_areas = Space::ALL.into_iter().map(|space| (space, Area::First));
        for (space, area) in first_areas.chain([(Space::Latest, Area::Second)]) {
            let prefix = page_key(area, Place { space, height: 0, name: &[] });
            for (first, last) in &files {
                let names = first.strip_prefix(&prefix[..]).zip(last.strip_prefix(&prefix[..]));
                let Some((start, last)) = names else { continue };
                let covers =
                    |one: &Released| (one.space, one.area) == (space, area) && last < &one.end[..];
                if unused.last().is_some_and(covers) {
                    continue;
                }
                // The range extends to the next leaf, so that one drop covers adjacent files.
                let end = first_leaf_in(&loader, &snapshot.roots, (space, area), start)?;
                let end = end.unwrap_or_else(|| [last, &[u8::MAX]].concat());
                if last < &end[..] {
                    let (start, leaves) = (Bytes::copy_from_slice(start), RELEASED_LEAVES.get());
                    unused.push(Released { space, area, start, end: end.into(), leaves });
                }
            }
        }
        self.released.lock().extend(unused);
        Ok(())
    }

    /// Drops the base engine's files that hold only dropped pages. The removal of a page is tiny, so
    /// compaction alone may take very long to free its space.
    pub(super) fn release_files(&self) -> Result<(), EngineError> {
        // During the conversion, writes store pages without a checkpoint.
        if self.roots().stage.has_rows() || self.file_drop.running.is_locked() {
            return Ok(());
        }
        let is_due = |one: &mut Released| one.leaves >= RELEASED_LEAVES.get();
        let due: Vec<Released> = self.released.lock().extract_if(.., is_due).collect();
        if due.is_empty() {
            return Ok(());
        }
        let checkpointing = self.checkpointing.lock();
        let stored = self.checkpoint(&checkpointing)?;
        let mut unused = Vec::new();
        for Released { space, area, start, end, .. } in due {
            let first =
                first_leaf_in(&self.shared.loader(&stored), &stored, (space, area), &start)?;
            let end = first.as_deref().map_or(&end[..], |first| first.min(&end));
            let key = |name| page_key(area, Place { space, height: 0, name });
            unused.extend((start[..] < *end).then(|| (key(&start), key(end))));
        }
        // No further checkpoint may store a page in these ranges before the files are dropped.
        let _running = self.file_drop.running.lock();
        self.file_drop.ranges.lock().clone_from(&unused);
        drop(checkpointing);
        let dropped = self.shared.base.persist().and_then(|()| {
            self.shared.file_drops.fetch_add(1, Ordering::SeqCst);
            unused.iter().try_for_each(|(start, end)| {
                self.shared.base.drop_files(Space::Pages, start, end).map(drop)
            })
        });
        self.file_drop.ranges.lock().clear();
        dropped
    }
}

/// The lowest name at or above `start` among the leaves that are stored in `area`.
fn first_leaf_in(
    loader: &Loader<'_>,
    roots: &Roots,
    (space, area): (Space, Area),
    start: &[u8],
) -> Result<Option<Vec<u8>>, EngineError> {
    let Some(tree) = &roots.trees[space.index()] else { return Ok(None) };
    // An area has either the leaves below the boundary, or those from the boundary on.
    let boundary = roots.areas.boundary.as_deref().filter(|boundary| start < *boundary);
    for start in std::iter::once(start).chain(boundary) {
        let first = first_leaf_from(loader, &tree.root, tree.place(space), start)?;
        let is_in_area = |name: &Vec<u8>| roots.areas.of(Place { space, height: 0, name }) == area;
        if let Some(name) = first.filter(is_in_area) {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

/// The lowest name at or above `start` among the leaves below `child`.
fn first_leaf_from(
    loader: &Loader<'_>,
    child: &Child,
    place: Place<'_>,
    start: &[u8],
) -> Result<Option<Vec<u8>>, EngineError> {
    if place.height == 0 {
        return Ok((place.name >= start).then(|| place.name.to_vec()));
    }
    let node = loader.node(child, place)?;
    for index in node.child_at(start)..node.children.len() {
        let below = place.child(node.page.key(index));
        if let Some(name) = first_leaf_from(loader, &node.children[index], below, start)? {
            return Ok(Some(name));
        }
    }
    Ok(None)
}
