//! Keeps the writes to [holes](super::holes) in a tree of their own, until the unreadable nodes are back.
//!
//! | key in `Aside` | value |
//! | --- | --- |
//! | 0 | the holes |
//! | space (1), key | 1 and the value, or only 0 for a key of a lost hole that was removed |
//! | 255, anything | belongs to the engine's user |
//!
//! # Rules
//!
//! 1. No write reaches a node under a hole. So its records stay as they are, and may yet be read again.
//! 2. A pair in `Aside` is newer than what the node has, and than what a repair has fetched for it.
//! 3. A scan fails at a lost hole. A point read fails there unless `Aside` has the key.
//! 4. A hole ends from its start on, in steps. Each step moves pairs and shortens the hole in one batch.
//! 5. The tree exists only while there are holes. A release without holes refuses a root record that has it.

mod reads;

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use protocol::storage::Direction;
use protocol::threshold::Threshold;

pub(super) use self::reads::Parts;
use super::holes::{Contents, Holes, NodeName};
use super::node::{Child, Place};
use super::records::Loader;
use super::scan::TreeScan;
use super::view::Snapshot;
use super::{PagedEngine, Roots};
use crate::engine::{EngineError, KeyRange, KvEngine, PairStream, Space, WriteBatch};
use crate::repair::Mutation;

const HOLES_KEY: &[u8] = &[0];
const REMOVED: &[u8] = &[0];
const PRESENT: &[u8] = &[1];
/// The size of the pairs that one step of [`PagedEngine::close`] reads from each of the two trees.
const STEP_BYTES: Threshold = Threshold::new(1 << 20, 256..=8_192);

fn aside_key(space: Space, key: &[u8]) -> Vec<u8> {
    [&[space as u8], key].concat()
}

/// The keys in `Aside` of the writes to `range`.
fn aside_range(range: &KeyRange) -> KeyRange {
    let end = range.end.as_ref().map(|end| aside_key(range.space, end));
    KeyRange {
        space: Space::Aside,
        start: aside_key(range.space, &range.start).into(),
        end: Some(end.unwrap_or_else(|| vec![range.space as u8 + 1]).into()),
    }
}

fn value_of(stored: &[u8]) -> Option<&[u8]> {
    stored.strip_prefix(PRESENT)
}

/// Scans the tree of `range` itself, whatever holes there are.
fn scan_tree(snapshot: &Arc<Snapshot>, range: &KeyRange, direction: Direction) -> TreeScan {
    let bounds = (range.start.to_vec(), range.end.as_deref().map(<[u8]>::to_vec));
    TreeScan::new(Arc::clone(snapshot), range.space, bounds, direction, None)
}

impl Holes {
    /// `batch` with its writes to holes moved to `Aside`; `None` if it has none.
    pub(super) fn redirect(&self, batch: &WriteBatch) -> Option<WriteBatch> {
        if self.is_empty() || batch.writes().all(|one| self.at(one.space, one.key).is_none()) {
            return None;
        }
        let mut redirected = WriteBatch::new();
        for write in batch.writes() {
            match (self.at(write.space, write.key), write.value) {
                (None, Some(value)) => redirected.put(write.space, write.key, &[value]),
                (None, None) => redirected.remove(write.space, write.key),
                (Some(_), Some(value)) => {
                    redirected.put(Space::Aside, write.spaced_key, &[PRESENT, value]);
                }
                (Some(Contents::Lost { .. }), None) if !Mutation::ForgetsRemovals.is_active() => {
                    redirected.put(Space::Aside, write.spaced_key, &[REMOVED]);
                }
                (Some(_), None) => redirected.remove(Space::Aside, write.spaced_key),
            }
        }
        Some(redirected)
    }
}

impl NodeName {
    pub(super) fn place(&self) -> Place<'_> {
        Place { space: self.space, height: self.height, name: &self.name }
    }

    /// The node and its range, if the tree still has it.
    fn find(
        &self,
        roots: &Roots,
        loader: &Loader<'_>,
    ) -> Result<Option<(Child, KeyRange)>, EngineError> {
        let Some(tree) = &roots.trees[self.space.index()] else { return Ok(None) };
        let (mut child, mut name) = (tree.root.clone(), Bytes::new());
        let mut range = KeyRange::all(self.space);
        for height in (self.height + 1..=tree.height).rev() {
            let node = loader.node(&child, Place { space: self.space, height, name: &name })?;
            let index = node.child_at(&self.name);
            range = node.range_of(index, &range);
            (child, name) = (node.children[index].clone(), node.page.shared_key(index));
        }
        Ok((tree.height >= self.height && name == self.name).then_some((child, range)))
    }
}

/// A change of the holes, and the writes that go with it.
struct Change<'a> {
    roots: &'a Roots,
    loader: Loader<'a>,
    holes: Holes,
    batch: WriteBatch,
}

impl Change<'_> {
    /// Makes holes for the part of a node's range that has none. The delta of a leaf is newer than its
    /// page, so its pairs stay readable if only the page is lost.
    fn cover(&mut self, node: &NodeName, (child, range): (Child, KeyRange), contents: Contents) {
        let delta = match child.in_memory() {
            Some(leaf) => leaf.delta.clone(),
            None => self.loader.delta(node.place()).unwrap_or_default(),
        };
        for (part, _) in self.holes.divide(&range).iter().filter(|(_, known)| known.is_none()) {
            self.holes.set(part, Some(contents));
            for (key, value) in delta.entries().filter(|(key, _)| part.contains(key)) {
                match value {
                    Some(value) => self.batch.put(node.space, key, &[value]),
                    None => self.batch.remove(node.space, key),
                }
            }
        }
    }
}

impl PagedEngine {
    pub(super) fn load_holes(&self) -> Result<(), EngineError> {
        let Some(stored) = self.get(Space::Aside, HOLES_KEY)? else { return Ok(()) };
        let holes = Some(Arc::new(Holes::decode(stored)?));
        self.publish(Roots { holes, ..Roots::clone(&self.roots()) });
        Ok(())
    }

    /// `None` if there are no holes.
    pub(crate) fn holes(&self) -> Option<Arc<Holes>> {
        self.current.read().holes.clone()
    }

    /// Changes the holes, and then applies the change's batch as any other, all in one step.
    fn change_holes(
        &self,
        change: impl FnOnce(&mut Change<'_>) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        let mut writer = self.writer.lock();
        writer.check()?;
        let before = self.roots();
        let (old, loader) = (before.holes.clone().unwrap_or_default(), self.shared.loader(&before));
        let (holes, batch) = (Holes::clone(&old), WriteBatch::new());
        let mut changed = Change { roots: &before, loader, holes, batch };
        change(&mut changed)?;
        let Change { holes, batch, .. } = changed;
        if holes == *old {
            return Ok(());
        }
        let (mut roots, mut batch) =
            (Roots::clone(&before), holes.redirect(&batch).unwrap_or(batch));
        match holes.is_empty() {
            true => batch.remove(Space::Aside, HOLES_KEY),
            false => batch.put(Space::Aside, HOLES_KEY, &[&holes.encode()]),
        }
        roots.holes = (!holes.is_empty()).then(|| Arc::new(holes));
        let mut updater = self.updater(&roots, &writer);
        updater.write(&mut roots, batch.writes(), None)?;
        self.publish(roots);
        self.record(&mut writer, updater.changes);
        Ok(())
    }

    /// Makes holes for the nodes in `spaces` that the last [`PagedEngine::repair`] has found to be lost.
    pub(crate) fn set_aside(&self, spaces: &[Space], lost: Contents) -> Result<(), EngineError> {
        self.change_holes(|change| {
            let roots = change.roots;
            let nodes = roots.lost.iter().map(|lost| lost.node());
            for node in nodes.filter(|node| spaces.contains(&node.space)) {
                let Some(found) = node.find(roots, &change.loader)? else { continue };
                change.cover(&node, found, lost);
                if !change.holes.nodes.contains(&node) {
                    change.holes.nodes.push(node);
                }
            }
            Ok(())
        })
    }

    /// A node takes over the range of a neighbour that has become empty. Extends the holes likewise.
    pub(super) fn extend_holes(&self) {
        if self.current.read().holes.is_none() || Mutation::KeepsHolesNarrow.is_active() {
            return;
        }
        let extended = self.change_holes(|change| {
            for node in std::mem::take(&mut change.holes.nodes) {
                let Some((child, range)) = node.find(change.roots, &change.loader)? else {
                    continue;
                };
                if change.holes.divide(&range).iter().any(|(_, contents)| contents.is_none()) {
                    let read = change.loader.node(&child, node.place());
                    match read.and_then(|read| change.loader.page(&read, node.place())) {
                        // It may have taken writes in its new range.
                        Ok(_) => continue,
                        Err(_) => change.cover(&node, (child, range), Contents::EMPTY),
                    }
                }
                change.holes.nodes.push(node);
            }
            Ok(())
        });
        // Until a later call succeeds, the reads of those keys fail.
        if let Err(error) = extended {
            tracing::debug!(%error, "could not extend a hole");
        }
    }

    /// Gives the lost holes within each of `ranges` the contents that come with it.
    pub(crate) fn vacate(&self, ranges: &[(KeyRange, Contents)]) -> Result<(), EngineError> {
        self.change_holes(|change| {
            for (range, vacant) in ranges {
                for (part, contents) in change.holes.divide(range) {
                    if matches!(contents, Some(Contents::Lost { .. })) {
                        change.holes.set(&part, Some(*vacant));
                    }
                }
            }
            Ok(())
        })
    }

    /// Whether `key` is in a lost hole, and has not been written since.
    pub(crate) fn is_lost(&self, space: Space, key: &[u8]) -> Result<bool, EngineError> {
        let contents = self.holes().and_then(|holes| holes.at(space, key));
        Ok(matches!(contents, Some(Contents::Lost { .. }))
            && self.get(Space::Aside, &aside_key(space, key))?.is_none())
    }

    /// The value of `key` in the node under its hole.
    pub(crate) fn get_below(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.snapshot().get_in_tree(space, key)
    }

    /// Up to `most` of the first keys in `range` that were written since it became a hole.
    pub(crate) fn keys_aside(
        &self,
        range: &KeyRange,
        most: usize,
    ) -> Result<Vec<Bytes>, EngineError> {
        let KeyRange { start, end, .. } = aside_range(range);
        let end = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let mut pairs =
            self.view().range(Space::Aside, Bound::Included(&start), end, Direction::Ascending);
        let mut keys = Vec::new();
        while keys.len() < most
            && let Some((key, _)) = pairs.next()?
        {
            keys.push(Bytes::copy_from_slice(&key[1..]));
        }
        Ok(keys)
    }

    /// Ends the first part of a hole, and returns the rest. Fails while its nodes cannot be read. The
    /// caller must be the engine's writer.
    pub(crate) fn close(
        &self,
        hole: &KeyRange,
        contents: Contents,
    ) -> Result<Option<KeyRange>, EngineError> {
        self.limit_dirty_bytes()?;
        let (snapshot, mut batch) = (Arc::new(self.snapshot()), WriteBatch::new());
        let step_end = |range: &KeyRange| {
            let (mut pairs, mut bytes) = (scan_tree(&snapshot, range, Direction::Ascending), 0);
            while let Some((key, value)) = pairs.next()? {
                if bytes >= STEP_BYTES.get() {
                    return Ok(Some(Bytes::copy_from_slice(key)));
                }
                bytes += key.len() + value.len();
            }
            Ok::<_, EngineError>(None)
        };
        let ends = [step_end(hole)?, step_end(&aside_range(hole))?.map(|key| key.slice(1..))];
        let end = ends.into_iter().flatten().min();
        let part = hole.clone().within(&[], end.as_deref());
        if matches!(contents, Contents::Vacant { .. }) && !Mutation::KeepsVacatedPairs.is_active() {
            let mut unneeded = scan_tree(&snapshot, &part, Direction::Ascending);
            while let Some((key, _)) = unneeded.next()? {
                batch.remove(hole.space, key);
            }
        }
        let mut newer = scan_tree(&snapshot, &aside_range(&part), Direction::Ascending);
        while let Some((key, stored)) = newer.next()? {
            match value_of(stored) {
                Some(value) => batch.put(hole.space, &key[1..], &[value]),
                None => batch.remove(hole.space, &key[1..]),
            }
            batch.remove(Space::Aside, key);
        }
        self.change_holes(|change| {
            for node in std::mem::take(&mut change.holes.nodes) {
                let found = node.find(change.roots, &change.loader)?;
                if found.is_some_and(|(_, range)| !range.overlaps(&part)) {
                    change.holes.nodes.push(node);
                }
            }
            change.holes.set(&part, None);
            change.batch = batch;
            Ok(())
        })?;
        self.extend_holes();
        Ok(end.map(|end| hole.clone().within(&end, None)))
    }
}
