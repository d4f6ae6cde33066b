//! Changes the page trees in memory. A node that a view still refers to is copied first.

mod parallel;
mod replace;

use std::sync::Arc;

use bytes::Bytes;
use protocol::threshold::Threshold;

pub(super) use self::parallel::Room;
pub(super) use self::replace::Renewal;
use super::node::{Child, Deleted, Epoch, Node, Place, Tree};
use super::page::{Entry, Page, entry_bytes, merge};
use super::read_ahead::ReadAhead;
use super::records::{Loader, delta_key, page_key};
use super::repair::LostNode;
use super::write_through::Parts;
use super::{PageOptions, PagedEngine, Roots};
use crate::engine::{BatchWrite, EngineError, Space};

/// If a batch begins with this many ascending writes to a key space, only the others are sorted.
const ASCENDING_WRITES: Threshold = Threshold::new(128, 2..=8);

/// A row that fills a page gets a key range of its own if its key is at most this fraction of a page.
const KEYS_PER_PAGE: usize = 16;

/// A delta is merged when the rows that it removes or shortens waste this fraction of the page.
const BYTES_PER_WASTED_BYTE: usize = 6;

/// A child of an inner node.
struct Named {
    name: Bytes,
    /// The number of entries in the child's page.
    entries: [u8; 4],
    child: Child,
}

/// The name and the pairs of a leaf that is not packed yet.
type Cut<'p, 'e> = (Vec<u8>, &'p [Entry<'e>]);

/// The nodes that take the place of a child; `None` if the child keeps its place.
type Replacement = Option<Vec<Named>>;

/// What the next checkpoint must know about a series of changes.
#[derive(Default)]
pub(super) struct Changes {
    /// The keys of the records that no node uses any more.
    pub freed: Vec<Vec<u8>>,
    /// The memory of the nodes that became dirty, beyond `written_bytes`.
    pub pinned_bytes: usize,
    /// The size of the writes and of the keys in `freed`.
    pub written_bytes: usize,
    /// How much of these two sizes has been taken from the [`Room`].
    taken_bytes: usize,
}

impl Changes {
    pub fn add(&mut self, other: Changes) {
        self.freed.extend(other.freed);
        self.pinned_bytes += other.pinned_bytes;
        self.written_bytes += other.written_bytes;
        self.taken_bytes = self.taken_bytes.wrapping_add(other.taken_bytes);
    }
}

/// The unsorted writes to a key space, and its tree.
type SpaceWrites<'t, 'e> = (Space, &'t mut Option<Tree>, Vec<Entry<'e>>);

/// The progress of [`Updater::prune`].
pub(super) struct Pruning<'a> {
    pub start: &'a [u8],
    pub end: &'a [u8],
    /// How many more leaves may be removed.
    pub leaves_left: usize,
    /// About how many pairs the removed leaves had.
    pub pairs: u64,
}

pub(super) struct Updater<'a> {
    pub engine: &'a PagedEngine,
    pub loader: Loader<'a>,
    pub options: &'a PageOptions,
    pub epoch: Epoch,
    pub changes: Changes,
    /// [`Updater::write`] stops early once its changes take more memory than this.
    pub room: Option<&'a Room>,
    /// The most threads that it uses. With more than one, it needs a `room` and takes no `parts`.
    pub threads: usize,
}

impl Updater<'_> {
    /// Applies `writes`, of which the last one to a key wins. After an error, `roots` must be
    /// discarded. With `parts`, the changed
    /// nodes below the roots are stored there.
    pub fn write<'a>(
        &mut self,
        roots: &mut Roots,
        writes: impl Iterator<Item = BatchWrite<'a>>,
        mut parts: Option<&mut Parts<'_>>,
    ) -> Result<(), EngineError> {
        let mut spaces: [Vec<Entry<'a>>; Space::COUNT] = Default::default();
        writes.for_each(|write| spaces[write.space.index()].push((write.key, write.value)));
        let mut trees = roots.trees.each_mut().map(Some);
        let with_tree = |space: Space| {
            let tree = trees[space.index()].take().expect("each space comes once");
            (space, tree, std::mem::take(&mut spaces[space.index()]))
        };
        let spaces = Space::paged().rev().map(with_tree).filter(|one| !one.2.is_empty());
        let spaces = Vec::from_iter(spaces);
        let is_large = |one: &&SpaceWrites<'_, '_>| one.2.len() >= self.options.keys_per_thread;
        if self.threads > 1 && spaces.iter().filter(is_large).count() > 1 {
            return self.write_spaces_in_parallel(spaces, &roots.lost);
        }
        let write = |one| self.write_space(one, &roots.lost, parts.as_deref_mut());
        spaces.into_iter().try_for_each(write)
    }

    fn write_space(
        &mut self,
        (space, tree, mut entries): SpaceWrites<'_, '_>,
        lost: &[Arc<LostNode>],
        parts: Option<&mut Parts<'_>>,
    ) -> Result<(), EngineError> {
        // A bulk change is one long ascending part, followed by a few system rows.
        let ascending = 1 + entries.windows(2).take_while(|two| two[0].0 < two[1].0).count();
        if ascending < entries.len() {
            if ascending >= ASCENDING_WRITES.get() && parts.is_none() {
                self.write_sorted((space, tree), lost, &entries[..ascending], None)?;
                entries.drain(..ascending);
            }
            entries.reverse();
            entries.sort_by_key(|(key, _)| *key);
            entries.dedup_by_key(|(key, _)| *key);
        }
        self.write_sorted((space, tree), lost, &entries, parts)
    }

    /// Whether [`Updater::write`] may have stopped early. Its roots must then be discarded.
    pub fn is_out_of_room(&mut self) -> bool {
        let bytes = self.changes.pinned_bytes + self.changes.written_bytes;
        let taken = std::mem::replace(&mut self.changes.taken_bytes, bytes);
        self.room.is_some_and(|room| !room.take(bytes.wrapping_sub(taken)))
    }

    fn write_sorted(
        &mut self,
        (space, stored): (Space, &mut Option<Tree>),
        lost: &[Arc<LostNode>],
        entries: &[Entry<'_>],
        mut parts: Option<&mut Parts<'_>>,
    ) -> Result<(), EngineError> {
        lost.iter().try_for_each(|node| node.refuse(space, entries))?;
        self.changes.written_bytes += entries.iter().map(entry_bytes).sum::<usize>();
        let tree =
            stored.get_or_insert_with(|| Tree { height: 0, root: Child::Dirty(Arc::default()) });
        let place = tree.place(space);
        let replacement =
            self.apply_reading_ahead(&mut tree.root, place, entries, parts.as_deref_mut());
        if let Some(mut nodes) = replacement? {
            if let Some(parts) = parts {
                self.store_all(parts, &mut nodes, place)?;
            }
            *stored = self.tree_of(nodes, place);
        }
        Ok(())
    }

    fn apply_reading_ahead(
        &mut self,
        child: &mut Child,
        place: Place<'_>,
        writes: &[Entry<'_>],
        parts: Option<&mut Parts<'_>>,
    ) -> Result<Replacement, EngineError> {
        let ahead = ReadAhead::new(self.engine, place.space, writes);
        let before_load = |name: &[u8]| ahead.before_load(name);
        let loader = Loader { before_load: Some(&before_load), ..self.loader.clone() };
        let mut reading = Updater { loader, changes: std::mem::take(&mut self.changes), ..*self };
        let replacement = reading.apply(child, place, writes, parts);
        self.changes = reading.changes;
        replacement
    }

    /// Stores the nodes that replace the one at `place`.
    fn store_all(
        &mut self,
        parts: &mut Parts<'_>,
        nodes: &mut [Named],
        place: Place<'_>,
    ) -> Result<(), EngineError> {
        let (space, height) = (place.space, place.height);
        nodes.iter_mut().try_for_each(|Named { name, child, .. }| {
            parts.store(self, child, Place { space, height, name })
        })
    }

    /// Removes leaves whose whole range lies within that of `pruning`, without loading them.
    pub fn prune(
        &mut self,
        roots: &mut Roots,
        space: Space,
        pruning: &mut Pruning<'_>,
    ) -> Result<(), EngineError> {
        let stored = &mut roots.trees[space.index()];
        let Some(tree) = stored.as_mut().filter(|tree| tree.height > 0) else { return Ok(()) };
        let place = tree.place(space);
        if let Some(nodes) = self.prune_node(&mut tree.root, place, (&[], None), pruning)? {
            *stored = self.tree_of(nodes, place);
        }
        Ok(())
    }

    /// Builds the levels above `nodes`, which replace the root at `place`.
    fn tree_of(&mut self, mut nodes: Vec<Named>, mut place: Place<'_>) -> Option<Tree> {
        while nodes.len() > 1 {
            place.height += 1;
            let pieces = self.inner_nodes(nodes, place);
            nodes = pieces.into_iter().map(named).collect();
        }
        nodes.pop().map(|only| Tree { height: place.height, root: only.child })
    }

    fn make_dirty<'n>(
        &mut self,
        child: &'n mut Child,
        place: Place<'_>,
    ) -> Result<&'n mut Node, EngineError> {
        let was_clean = matches!(child, Child::Clean(_));
        if was_clean {
            *child = Child::Dirty(self.loader.node(child, place)?);
        }
        let Child::Dirty(node) = child else { unreachable!("the child was made dirty") };
        let node = Arc::make_mut(node);
        if was_clean {
            node.may_have_stored_delta = !node.delta.is_empty();
        }
        debug_assert_eq!(
            node.children.len(),
            if place.height == 0 { 0 } else { node.page.len() },
            "an inner node has a child for each name, and a leaf has none"
        );
        if node.changed != self.epoch {
            self.changes.pinned_bytes += node.memory_bytes();
        }
        (node.changed, node.deleted) = (self.epoch, Deleted::default());
        Ok(node)
    }

    fn apply(
        &mut self,
        child: &mut Child,
        place: Place<'_>,
        mut writes: &[Entry<'_>],
        mut parts: Option<&mut Parts<'_>>,
    ) -> Result<Replacement, EngineError> {
        if place.height == 0 {
            return self.apply_to_leaf(child, place, writes, parts);
        }
        let node = self.make_dirty(child, place)?;
        if self.options.threads_for(writes.len(), self.threads) > 1 {
            let replaced = self.apply_in_parallel(node, place, writes)?;
            return Ok(self.replace_children(node, place, replaced));
        }
        let mut replaced = Vec::new();
        while !writes.is_empty() && !self.is_out_of_room() {
            let (index, own) = take_first_child(node, &mut writes);
            let (child, below) = (&mut node.children[index], place.child(node.page.key(index)));
            let mut nodes = self.apply(child, below, own, parts.as_deref_mut())?;
            match (parts.as_deref_mut(), &mut nodes) {
                (Some(parts), Some(nodes)) => {
                    self.store_all(parts, nodes, below)?;
                    // Free the replaced node now, not when its parent is rebuilt.
                    *child = Child::Clean(Arc::default());
                }
                (Some(parts), None) => parts.store(self, child, below)?,
                (None, _) => {}
            }
            replaced.extend(nodes.map(|nodes| (index, nodes)));
        }
        Ok(self.replace_children(node, place, replaced))
    }

    /// Adds the writes to the leaf's delta, or packs new pages if the delta would be too large. A
    /// delta has fewer than half as many entries as its page, so a leaf is never empty.
    fn apply_to_leaf(
        &mut self,
        child: &mut Child,
        place: Place<'_>,
        writes: &[Entry<'_>],
        parts: Option<&mut Parts<'_>>,
    ) -> Result<Replacement, EngineError> {
        if let Some(key) = self.large_row_before(child, place, writes[0].0)? {
            return self.add_after_large_row(child, place, &key, writes, parts);
        }
        let pinned_bytes = self.changes.pinned_bytes;
        let node = self.make_dirty(child, place)?;
        let is_counted = self.changes.pinned_bytes == pinned_bytes;
        let counted_bytes = if is_counted { node.memory_bytes() } else { 0 };
        let delta = node.delta.merged(writes, self.options.delta_bytes);
        let (bytes, replacement) = if let Some(delta) = delta
            && 2 * delta.len() < node.page_entries()
            && !hides_much(node, writes, &delta)
        {
            (node.delta, node.may_have_stored_delta) = (delta, true);
            if !is_counted
                && node.separate.is_none()
                && node.packed <= self.loader.stored
                && node.page.search(writes[0].0).is_err()
            {
                self.loader.shared.cache.separate_page(node);
            }
            (node.memory_bytes(), None)
        } else {
            let mut pairs =
                Vec::with_capacity(node.page_entries() + node.delta.len() + writes.len());
            let (page, delta) = (self.loader.page(node, place)?, node.delta.clone());
            let merged = merge(page.entries(), merge(delta.entries(), writes.iter().copied()));
            pairs.extend(merged.filter(|(_, value)| value.is_some()));
            let mut cuts = self.cuts(&pairs, place);
            // Two leaves decide what becomes of the old one.
            let later = cuts.split_off(cuts.len().min(2));
            let first = cuts.into_iter().map(|(name, pairs)| (name, self.new_leaf(pairs)));
            let mut replacement = self.replace(node, place, first.collect());
            if let Some(leaves) = &mut replacement {
                self.add_leaves(leaves, later, place, parts)?;
            }
            (pairs.iter().map(entry_bytes).sum(), replacement)
        };
        let written_bytes: usize = writes.iter().map(entry_bytes).sum();
        self.changes.pinned_bytes =
            pinned_bytes + bytes.saturating_sub(counted_bytes + written_bytes);
        Ok(replacement)
    }

    /// Whether the pair fills a page, so that its leaf should cover no other key.
    fn is_large_row(&self, (key, value): &Entry<'_>) -> bool {
        let page_bytes = self.options.page_bytes;
        value.is_some_and(|value| value.len() > page_bytes)
            && key.len() <= page_bytes / KEYS_PER_PAGE
    }

    /// The key of the leaf's only pair, if that is a large row below `key`.
    fn large_row_before(
        &self,
        child: &Child,
        place: Place<'_>,
        key: &[u8],
    ) -> Result<Option<Vec<u8>>, EngineError> {
        let node = self.loader.node(child, place)?;
        if node.page_entries() != 1 {
            return Ok(None);
        }
        let page = self.loader.page(&node, place)?;
        let only = page.entry(0);
        let is_before = self.is_large_row(&only) && place.name <= only.0 && only.0 < key;
        Ok(is_before.then(|| only.0.to_vec()))
    }

    /// Puts `writes` into new leaves, and leaves the large row `key` as it is stored.
    fn add_after_large_row(
        &mut self,
        child: &Child,
        place: Place<'_>,
        key: &[u8],
        writes: &[Entry<'_>],
        parts: Option<&mut Parts<'_>>,
    ) -> Result<Replacement, EngineError> {
        let pairs: Vec<_> = writes.iter().copied().filter(|(_, value)| value.is_some()).collect();
        if pairs.is_empty() {
            return Ok(None);
        }
        let (name, entries) = (Bytes::copy_from_slice(place.name), 1_u32.to_le_bytes());
        let mut leaves = vec![Named { name, entries, child: child.clone() }];
        let cuts = self.cuts(&pairs, Place { name: &successor(key), ..place });
        self.add_leaves(&mut leaves, cuts, place, parts).map(|()| Some(leaves))
    }

    /// Packs a leaf for each cut. With `parts`, each is stored before the next is packed.
    fn add_leaves(
        &mut self,
        leaves: &mut Vec<Named>,
        cuts: Vec<Cut<'_, '_>>,
        place: Place<'_>,
        mut parts: Option<&mut Parts<'_>>,
    ) -> Result<(), EngineError> {
        for (name, pairs) in cuts {
            let mut leaf = [named((name, self.new_leaf(pairs)))];
            if let Some(parts) = parts.as_deref_mut() {
                self.store_all(parts, &mut leaf, place)?;
            }
            leaves.extend(leaf);
        }
        Ok(())
    }

    fn new_leaf(&self, pairs: &[Entry<'_>]) -> Node {
        debug_assert!(!pairs.is_empty(), "an empty page cannot be loaded again");
        debug_assert!(pairs.iter().all(|(_, value)| value.is_some()), "only a delta has removals");
        self.new_node(Page::pack(pairs), Vec::new())
    }

    /// Divides `pairs` into leaves of about equal size. An oversized pair gets a leaf of its own.
    fn cuts<'p, 'e>(&self, pairs: &'p [Entry<'e>], place: Place<'_>) -> Vec<Cut<'p, 'e>> {
        let total: usize = pairs.iter().map(entry_bytes).sum();
        let wanted = total.div_ceil(total.div_ceil(self.options.page_bytes).max(1));
        let (mut pieces, mut start) = (Vec::new(), 0);
        while start < pairs.len() {
            let (mut end, mut bytes) = (start + 1, entry_bytes(&pairs[start]));
            while let Some(next) = pairs.get(end).map(entry_bytes)
                && bytes < wanted
                && bytes + next <= self.options.page_bytes
            {
                (end, bytes) = (end + 1, bytes + next);
            }
            let name = match start {
                0 if end == pairs.len() => place.name.to_vec(),
                0 => place.name.min(pairs[0].0).to_vec(),
                _ if self.is_large_row(&pairs[start]) => pairs[start].0.to_vec(),
                _ if self.is_large_row(&pairs[start - 1]) => successor(pairs[start - 1].0),
                _ => separator(pairs[start - 1].0, pairs[start].0).to_vec(),
            };
            pieces.push((name, &pairs[start..end]));
            start = end;
        }
        pieces
    }

    /// Groups `children` into inner nodes of about equal size.
    fn inner_nodes(&self, children: Vec<Named>, place: Place<'_>) -> Vec<(Vec<u8>, Node)> {
        let count = children.len().div_ceil(self.options.fanout);
        let size = children.len().div_ceil(count.max(1));
        let (mut pieces, mut rest) = (Vec::with_capacity(count), children.into_iter());
        while rest.len() > 0 {
            let group: Vec<Named> = rest.by_ref().take(size).collect();
            let name = match pieces.len() {
                0 if count == 1 => place.name,
                0 => place.name.min(&group[0].name),
                _ => &group[0].name,
            };
            let names: Vec<Entry<'_>> =
                group.iter().map(|one| (&one.name[..], Some(&one.entries[..]))).collect();
            let (name, page) = (name.to_vec(), Page::pack(&names));
            pieces.push((
                name,
                self.new_node(page, group.into_iter().map(|one| one.child).collect()),
            ));
        }
        pieces
    }

    fn new_node(&self, page: Page, children: Vec<Child>) -> Node {
        Node { page, children, changed: self.epoch, packed: self.epoch, ..Node::default() }
    }

    /// Replaces `node` with `pieces`. A single piece always has the node's name.
    fn replace(
        &mut self,
        node: &mut Node,
        place: Place<'_>,
        mut pieces: Vec<(Vec<u8>, Node)>,
    ) -> Replacement {
        match pieces.first_mut().filter(|(name, _)| name == place.name) {
            Some((_, first)) => first.may_have_stored_delta = node.may_have_stored_delta,
            None => self.free(place),
        }
        if let [(_, only)] = &mut pieces[..] {
            std::mem::swap(node, only);
            return None;
        }
        Some(pieces.into_iter().map(named).collect())
    }

    /// Replaces some children of an inner node. `replaced` has their indexes in ascending order.
    fn replace_children(
        &mut self,
        node: &mut Node,
        place: Place<'_>,
        replaced: Vec<(usize, Vec<Named>)>,
    ) -> Replacement {
        if replaced.is_empty() {
            return None;
        }
        let mut children = Vec::with_capacity(node.children.len() + replaced.len());
        let mut replaced = replaced.into_iter().peekable();
        for (index, child) in node.children.iter().enumerate() {
            match replaced.next_if(|(at, _)| *at == index) {
                Some((_, nodes)) => children.extend(nodes),
                None => children.push(Named {
                    name: node.page.shared_key(index),
                    entries: entries_of(node, index),
                    child: child.clone(),
                }),
            }
        }
        let pieces = self.inner_nodes(children, place);
        self.replace(node, place, pieces)
    }

    /// Queues the removal of a node's records. The page goes first; see `Loader::read`.
    fn free(&mut self, place: Place<'_>) {
        self.changes.freed.push(page_key(self.loader.areas.of(place), place));
        if place.height == 0 {
            self.changes.freed.push(delta_key(place));
        }
        self.changes.written_bytes += 2 * (place.name.len() + size_of::<Vec<u8>>());
    }

    /// Prunes below an inner node whose range is `lower..upper`.
    fn prune_node(
        &mut self,
        child: &mut Child,
        place: Place<'_>,
        (lower, upper): (&[u8], Option<&[u8]>),
        pruning: &mut Pruning<'_>,
    ) -> Result<Replacement, EngineError> {
        let node = self.make_dirty(child, place)?;
        let mut replaced = Vec::new();
        for index in node.child_at(pruning.start)..=node.child_at(pruning.end) {
            if pruning.leaves_left == 0 {
                break;
            }
            let below = place.child(node.page.key(index));
            let lower = if index == 0 { lower } else { below.name };
            let upper = (index + 1 < node.page.len()).then(|| node.page.key(index + 1)).or(upper);
            if below.height > 0 {
                let nodes =
                    self.prune_node(&mut node.children[index], below, (lower, upper), pruning)?;
                replaced.extend(nodes.map(|nodes| (index, nodes)));
            } else if lower >= pruning.start && upper.is_some_and(|upper| upper <= pruning.end) {
                pruning.pairs += match node.children[index].in_memory() {
                    Some(leaf) => leaf.pair_count() as u64,
                    None => u32::from_le_bytes(entries_of(node, index)).into(),
                };
                pruning.leaves_left -= 1;
                self.free(below);
                replaced.push((index, Vec::new()));
            }
        }
        Ok(self.replace_children(node, place, replaced))
    }
}

/// Removes the first of `writes`, and all others for the same child of `node`. Returns them with its index.
fn take_first_child<'w, 'e>(node: &Node, writes: &mut &'w [Entry<'e>]) -> (usize, &'w [Entry<'e>]) {
    let index = node.child_at(writes[0].0);
    let count = match index + 1 < node.page.len() {
        true => writes.partition_point(|(key, _)| *key < node.page.key(index + 1)),
        false => writes.len(),
    };
    let (own, rest) = writes.split_at(count);
    *writes = rest;
    (index, own)
}

/// Whether `writes` shorten rows, and `delta` then leaves much of the leaf's page unused. A page that
/// is not in memory is not examined: a row is read before it is changed.
fn hides_much(leaf: &Node, writes: &[Entry<'_>], delta: &Page) -> bool {
    let examine = |page: &Page| {
        let wasted = |entry: &Entry<'_>| {
            let hidden = page.search(entry.0).map_or(0, |index| entry_bytes(&page.entry(index)));
            hidden.saturating_sub(entry_bytes(entry))
        };
        writes.iter().any(|write| wasted(write) * BYTES_PER_WASTED_BYTE > entry_bytes(write))
            && delta.entries().map(|entry| wasted(&entry)).sum::<usize>() * BYTES_PER_WASTED_BYTE
                > page.bytes().len()
    };
    match &leaf.separate {
        None => examine(&leaf.page),
        Some(page) => {
            writes.iter().any(|(key, _)| page.filter.may_contain(key))
                && page.slot.with_node(|node| examine(&node.page)) == Some(true)
        }
    }
}

fn named((name, node): (Vec<u8>, Node)) -> Named {
    let entries = (node.page.len() as u32).to_le_bytes();
    Named { name: name.into(), entries, child: Child::Dirty(Arc::new(node)) }
}

fn entries_of(parent: &Node, index: usize) -> [u8; 4] {
    parent.page.entry(index).1.and_then(|value| value.try_into().ok()).unwrap_or_default()
}

/// The lowest key above `key`.
fn successor(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

/// The shortest prefix of `right` that is above `left`, which must be below `right`.
fn separator<'a>(left: &[u8], right: &'a [u8]) -> &'a [u8] {
    &right[..=left.iter().zip(right).take_while(|(left, right)| left == right).count()]
}
