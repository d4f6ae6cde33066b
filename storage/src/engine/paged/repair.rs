//! Finds the nodes whose records are in bad blocks, and gives them new records.
//!
//! A node that a cache still has is stored again, and an inner node is made again from the names of its
//! children's records. Any other is *lost*: its key range refuses writes
//! until the caller [restores](PagedEngine::restore) its pairs, or has them [kept aside](super::aside). Once
//! no node needs a bad block, the base engine discards those blocks.
//!
//! An inner node is also lost if a bad block may hold one of its children. Only a
//! [salvage](PagedEngine::rebuild_inner_nodes) goes on without them.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::holes::NodeName;
use super::node::{Child, Place};
use super::page::Entry;
use super::records::{Loader, delta_key, page_key, page_ranges, put_root, record_ranges};
use super::update::Renewal;
use super::{PagedEngine, Roots, Stage};
use crate::engine::disk::Damage;
use crate::engine::{EngineError, KeyRange, KvEngine, Space, WriteBatch};
use crate::layout::APPLIED_KEY;

/// With more lost nodes than this, copying the whole replica is cheaper.
const LOST_NODES_MAX: usize = 16 << 10;

#[derive(Clone)]
pub(super) struct LostNode {
    range: KeyRange,
    height: u8,
    name: Bytes,
    error: EngineError,
}

impl LostNode {
    pub fn node(&self) -> NodeName {
        NodeName { space: self.range.space, height: self.height, name: self.name.clone() }
    }

    /// Fails if one of the ascending `writes` to `space` is within the node's range.
    pub fn refuse(&self, space: Space, writes: &[Entry<'_>]) -> Result<(), EngineError> {
        let first = writes.get(writes.partition_point(|(key, _)| **key < self.range.start[..]));
        match space == self.range.space && first.is_some_and(|(key, _)| self.range.contains(key)) {
            true => Err(self.error.clone()),
            false => Ok(()),
        }
    }
}

/// One search of the trees for the nodes with lost records.
struct Search<'a> {
    engine: &'a PagedEngine,
    damage: &'a Damage<'a>,
    loader: Loader<'a>,
    lost: Vec<LostNode>,
    /// Whether an inner node was made again. Its children are then still to be searched.
    has_relinked: bool,
    /// In a salvage, the ranges in which a node that was made again may lack leaves.
    incomplete: Option<&'a mut Vec<KeyRange>>,
}

impl Search<'_> {
    /// Makes an inner node again, unless a bad block may hold a child. A node's name is within its range,
    /// and a checkpoint removes the records of the nodes that are gone.
    fn relink(&mut self, place: Place<'_>, range: &KeyRange) -> Result<bool, EngineError> {
        let Some(mut height) = place.height.checked_sub(1) else { return Ok(false) };
        let first_lost_name = |height| {
            let keys = page_ranges(range, height, &self.loader.areas).into_iter();
            let firsts = keys.filter_map(|keys| self.damage.first_in_gap(Space::Pages, &keys));
            firsts.map(|key| key[2..].to_vec()).min()
        };
        if first_lost_name(height).is_some() {
            let first_leaf = first_lost_name(0);
            let incomplete = self.incomplete.as_mut().filter(|_| place.space == Space::Latest);
            let Some(incomplete) = incomplete else { return Ok(false) };
            incomplete.extend(first_leaf.map(|name| range.clone().within(&name, None)));
            height = 0;
        }
        self.engine.checkpoint(&self.engine.checkpointing.lock())?;
        let holes = self.engine.holes().unwrap_or_default();
        let key_of = |place| page_key(self.loader.areas.of(place), place);
        let mut names = Vec::new();
        for keys in page_ranges(range, height, &self.loader.areas) {
            let under_holes = holes.nodes.iter().map(|node| key_of(node.place()));
            let under_holes = under_holes.filter(|key| keys.contains(key));
            for key in self.damage.stored_keys(Space::Pages, &keys)?.into_iter().chain(under_holes)
            {
                let child = Place { height, name: &key[2..], ..place };
                // A child that is known to be lost stays in the tree, so that its reads fail.
                if key == page_key(self.loader.areas.of(child), child)
                    && (self.damage.is_lost(Space::Pages, &key)?
                        || self.engine.shared.base.get(Space::Pages, &key)?.is_some())
                {
                    names.push(child.name.to_vec());
                }
            }
        }
        names.sort();
        names.dedup();
        let renewal = Renewal::Relink { range, height, names: &names };
        Ok(!names.is_empty() && self.engine.renew(place, renewal, Vec::new())?)
    }

    fn visit(
        &mut self,
        child: &Child,
        place: Place<'_>,
        range: KeyRange,
    ) -> Result<(), EngineError> {
        if record_ranges(&range, place.height)
            .all(|keys| self.damage.first_in_gap(Space::Pages, &keys).is_none())
        {
            return Ok(());
        }
        let inner = (place.height > 0).then(|| self.loader.node(child, place)).transpose();
        let is_lost = |key: Vec<u8>| self.damage.is_lost(Space::Pages, &key) != Ok(false);
        if is_lost(page_key(self.loader.areas.of(place), place))
            || place.height == 0 && is_lost(delta_key(place))
        {
            match self.engine.renew(place, Renewal::Rewrite, Vec::new()) {
                Err(EngineError::BadBlock { .. }) if self.relink(place, &range)? => {
                    self.has_relinked = true;
                    return Ok(());
                }
                Err(EngineError::BadBlock { .. }) if self.lost.len() == LOST_NODES_MAX => {
                    return Err(EngineError::Corrupt("too many pages are lost".to_owned()));
                }
                Err(error @ EngineError::BadBlock { .. }) => {
                    let (height, name) = (place.height, Bytes::copy_from_slice(place.name));
                    self.lost.push(LostNode { range, height, name, error });
                    return Ok(());
                }
                rewritten => rewritten?,
            };
        }
        let Some(node) = inner? else { return Ok(()) };
        node.children.iter().enumerate().try_for_each(|(index, child)| {
            self.visit(child, place.child(node.page.key(index)), node.range_of(index, &range))
        })
    }
}

impl PagedEngine {
    fn survey(&self) -> Result<Damage<'_>, EngineError> {
        self.as_disk().expect("only an engine with files is repaired").survey()
    }

    /// Renews the nodes that can be, and returns the others.
    fn search(
        &self,
        damage: &Damage<'_>,
        mut incomplete: Option<&mut Vec<KeyRange>>,
    ) -> Result<Vec<LostNode>, EngineError> {
        if !damage.is_empty() && self.roots().stage != Stage::Pages {
            return Err(EngineError::Corrupt("the rows are not converted to pages yet".to_owned()));
        }
        loop {
            let snapshot = self.snapshot();
            let mut search = Search {
                engine: self,
                damage,
                loader: snapshot.loader(),
                lost: Vec::new(),
                has_relinked: false,
                incomplete: incomplete.as_deref_mut(),
            };
            for (space, tree) in snapshot.roots.trees() {
                search.visit(&tree.root, tree.place(space), KeyRange::all(space))?;
            }
            if !search.has_relinked {
                return Ok(search.lost);
            }
        }
    }

    /// Whether the last [`PagedEngine::repair`] has found an inner node of the rows to be lost.
    pub(crate) fn has_lost_inner_nodes(&self) -> bool {
        self.roots().lost.iter().any(|node| node.height > 0 && node.range.space == Space::Latest)
    }

    /// Makes each lost inner node of the rows again from the intact leaves. A leaf that only a bad block has is then
    /// absent **without an error**, and `incomplete` gets the ranges in which that can happen.
    pub(crate) fn rebuild_inner_nodes(
        &self,
        incomplete: &mut Vec<KeyRange>,
    ) -> Result<(), EngineError> {
        self.search(&self.survey()?.without_listing_limit(), Some(incomplete)).map(drop)
    }

    /// Repairs all that needs no other replica, and returns the ranges of the lost nodes. If there are
    /// none, the damaged files have been replaced. [`EngineError::Corrupt`] means that this cannot work.
    pub(crate) fn repair(&self) -> Result<Vec<KeyRange>, EngineError> {
        let damage = self.survey()?;
        let lost = self.search(&damage, None)?;
        let ranges: Vec<KeyRange> = lost.iter().map(|node| node.range.clone()).collect();
        let writer = self.writer.lock();
        self.publish(Roots {
            lost: lost.into_iter().map(Into::into).collect(),
            ..Roots::clone(&self.roots())
        });
        drop(writer);
        if damage.is_empty() {
            return Ok(ranges);
        }
        let unused = if ranges.is_empty() { damage.lost_keys()? } else { Vec::new() };
        self.store_without(&damage, unused)?;
        if ranges.is_empty() {
            damage.discard()?
        } else {
            self.shared.base.persist()?
        }
        Ok(ranges)
    }

    /// Runs a checkpoint, and then removes those of `unused` that are still lost. A later leaf with the
    /// same name would otherwise find an old delta whose removal was in a bad block.
    fn store_without(
        &self,
        damage: &Damage<'_>,
        unused: Vec<(Space, Vec<u8>)>,
    ) -> Result<(), EngineError> {
        let checkpointing = self.checkpointing.lock();
        let (stored, mut batch) = (self.checkpoint(&checkpointing)?, WriteBatch::new());
        // The pages sort after the deltas, and must go first; see `Loader::read`.
        for (space, key) in unused.into_iter().rev() {
            if (space, &key[..]) != (Space::Meta, APPLIED_KEY) && damage.is_lost(space, &key)? {
                batch.remove(space, &key);
            }
        }
        if damage.is_lost(Space::Meta, APPLIED_KEY) != Ok(false) {
            put_root(&stored, self.roots().stored, &mut batch);
        }
        if batch.is_empty() { Ok(()) } else { self.shared.base.write(&batch) }
    }

    /// Gives a range that [`PagedEngine::repair`] has returned its pairs back. Returns `false`, and
    /// changes nothing, if the lost node has another range by now.
    pub(crate) fn restore(
        &self,
        range: &KeyRange,
        pairs: &BTreeMap<Bytes, Bytes>,
    ) -> Result<bool, EngineError> {
        let lost = self.roots().lost.iter().find(|node| node.range == *range).cloned();
        let Some(lost) = lost else { return Ok(false) };
        let mut descendants = Vec::new();
        if let Some(height) = lost.height.checked_sub(1) {
            let damage = self.survey()?;
            for keys in record_ranges(range, height) {
                descendants.extend(damage.stored_keys(Space::Pages, &keys)?);
            }
        }
        assert!(pairs.keys().all(|key| range.contains(key)), "a node gets only keys of its range");
        let pairs: Vec<_> = pairs.iter().map(|(key, value)| (&key[..], Some(&value[..]))).collect();
        let place = Place { space: range.space, height: lost.height, name: &lost.name };
        self.renew(place, Renewal::Replace(range, &pairs), descendants)
    }

    /// Renews the node at `place` if it exists, and then also removes the records `freed`.
    fn renew(
        &self,
        place: Place<'_>,
        renewal: Renewal<'_>,
        freed: Vec<Vec<u8>>,
    ) -> Result<bool, EngineError> {
        self.limit_dirty_bytes()?;
        let mut writer = self.writer.lock();
        writer.check()?;
        let mut roots = Roots::clone(&self.roots());
        let mut updater = self.updater(&roots, &writer);
        if !updater.renew(&mut roots, place, renewal)? {
            return Ok(false);
        }
        if let Renewal::Replace(range, _) = renewal {
            roots.lost.retain(|node| node.range != *range);
        }
        updater.changes.freed.extend(freed);
        self.publish(roots);
        self.record(&mut writer, updater.changes);
        Ok(true)
    }
}
