//! Checkpoints, which write the dirty nodes to the base engine in one atomic batch.
//!
//! A checkpoint ends the current epoch and writes the trees as they were then. Writes continue in
//! the next epoch meanwhile. The nodes that have not changed again then become clean.

use std::collections::HashSet;
use std::sync::{Arc, Weak};

use parking_lot::MutexGuard;

use super::areas::Areas;
use super::cache::{Cache, Slot};
use super::node::{Child, Epoch, Node, Place};
use super::records::{Loader, RecordWriter, delta_key, page_key, put_root};
use super::update::Changes;
use super::{PagedEngine, Roots};
use crate::engine::{EngineError, Space, WriteBatch};

/// The room that a batch reserves for the root record.
const ROOT_RECORD_BYTES: usize = 256;

/// The proof that the caller holds `PagedEngine::checkpointing`.
pub(super) type Checkpointing<'a> = MutexGuard<'a, ()>;

impl PagedEngine {
    /// Stores all changes so far, and returns the trees as they are stored.
    pub(super) fn checkpoint(&self, _: &Checkpointing<'_>) -> Result<Arc<Roots>, EngineError> {
        let mut writer = self.writer.lock();
        writer.check_for_storing()?;
        let roots = self.roots();
        if !roots.is_dirty() && writer.changes.freed.is_empty() {
            return Ok(roots);
        }
        writer.is_storing = true;
        let (epoch, freed) = (writer.epoch, std::mem::take(&mut writer.changes.freed));
        let Changes { pinned_bytes, written_bytes, .. } = writer.changes;
        writer.epoch += 1;
        drop(writer);

        let mut batch = WriteBatch::new();
        encode(&roots, &freed, epoch, &mut batch);
        let written = self.shared.base.write(&batch);
        drop(batch);

        let mut writer = self.writer.lock();
        if let Err(error) = written {
            // The removal of a page must stay before that of its delta.
            writer.changes.freed.splice(0..0, freed);
            writer.is_storing = false;
            return Err(error);
        }
        assert_eq!(writer.epoch, epoch + 1, "one checkpoint runs at a time");
        assert!(
            writer.changes.pinned_bytes >= pinned_bytes
                && writer.changes.written_bytes >= written_bytes,
            "changes count as dirty until their checkpoint is stored"
        );
        writer.changes.pinned_bytes -= pinned_bytes;
        writer.changes.written_bytes -= written_bytes;
        // The frozen trees share their nodes with the current ones, so they are cleaned as a copy,
        // while readers continue.
        let mut current = Roots::clone(&self.roots());
        let slots = clean(&mut current, epoch, &self.shared.cache);
        self.publish(current);
        writer.is_storing = false;
        self.note_dirty_bytes(&writer);
        drop(writer);
        self.shared.cache.admit(slots);
        Ok(roots)
    }
}

/// Adds the checkpoint of `roots` to `batch`. A new node may have the name of a freed one. No key is
/// written twice, because a reader could find the key's old value between the two writes.
///
/// A delta is removed only after its page is replaced or removed; see `Loader::read`.
pub(super) fn encode(roots: &Roots, freed: &[Vec<u8>], epoch: Epoch, batch: &mut WriteBatch) {
    assert!(epoch > roots.stored, "a checkpoint has a later epoch than the stored one");
    let mut dirty = Vec::new();
    for (space, tree) in Space::ALL.into_iter().zip(&roots.trees) {
        if let Some(tree) = tree {
            list_dirty(&tree.root, tree.place(space), &mut dirty);
        }
    }
    encode_nodes(dirty, freed, (&roots.areas, roots.stored), epoch, batch);
    put_root(roots, epoch, batch);
}

/// Adds the records of the dirty nodes at and below `child` to `batch`.
pub(super) fn encode_below(
    child: &Child,
    place: Place<'_>,
    loader: &Loader<'_>,
    epoch: Epoch,
    batch: &mut WriteBatch,
) {
    let mut dirty = Vec::new();
    list_dirty(child, place, &mut dirty);
    encode_nodes(dirty, &[], (&loader.areas, loader.stored), epoch, batch);
}

/// `stored` is the last checkpoint that the base engine has.
fn encode_nodes(
    dirty: Vec<(Place<'_>, &Node)>,
    freed: &[Vec<u8>],
    (areas, stored): (&Areas, Epoch),
    epoch: Epoch,
    batch: &mut WriteBatch,
) {
    let (mut pages, mut deltas, mut merged) = (Vec::new(), Vec::new(), Vec::new());
    for (place, node) in dirty {
        debug_assert!(node.changed <= epoch, "a checkpoint holds no change of a later epoch");
        debug_assert!(place.height == 0 || node.delta.is_empty(), "only a leaf has a delta");
        if node.packed > stored {
            assert!(node.separate.is_none(), "only a stored page is separate");
            pages.push((page_key(areas.of(place), place), node.page.bytes()));
        }
        if !node.delta.is_empty() {
            deltas.push((delta_key(place), node.delta.bytes()));
        } else if node.may_have_stored_delta {
            merged.push(delta_key(place));
        }
    }
    let records = pages.iter().chain(&deltas);
    let mut written: HashSet<&[u8]> = HashSet::new();
    if !freed.is_empty() {
        written.extend(
            records.clone().map(|(key, _)| &key[..]).chain(merged.iter().map(|key| &key[..])),
        );
    }
    let removed: Vec<_> =
        freed.iter().filter(|key| written.insert(&key[..])).chain(&merged).collect();
    let sizes = records.map(|(key, page)| key.len() + page.len() + size_of::<Epoch>());
    let bytes: usize = sizes.chain(removed.iter().map(|key| key.len())).sum();
    batch.reserve(pages.len() + deltas.len() + removed.len() + 1, bytes + ROOT_RECORD_BYTES);
    let mut writer = RecordWriter::new(batch, epoch);
    pages.iter().for_each(|(key, page)| writer.put(key, page));
    deltas.iter().for_each(|(key, delta)| writer.put_plain(key, delta));
    removed.into_iter().for_each(|key| batch.remove(Space::Pages, key));
}

fn list_dirty<'a>(child: &'a Child, place: Place<'a>, dirty: &mut Vec<(Place<'a>, &'a Node)>) {
    let Child::Dirty(node) = child else { return };
    dirty.push((place, node));
    for (index, child) in node.children.iter().enumerate() {
        if matches!(child, Child::Dirty(_)) {
            list_dirty(child, place.child(node.page.key(index)), dirty);
        }
    }
}

/// Records that the checkpoint `epoch` is stored. Returns the slots of the nodes that became clean.
pub(super) fn clean(roots: &mut Roots, epoch: Epoch, cache: &Cache) -> Vec<Weak<Slot>> {
    let mut slots = Vec::new();
    roots.stored = epoch;
    for tree in roots.trees.iter_mut().flatten() {
        clean_node(&mut tree.root, epoch, cache, &mut slots);
    }
    slots
}

/// A parent is queued after its children, so that the cache evicts it after them.
pub(super) fn clean_node(
    child: &mut Child,
    epoch: Epoch,
    cache: &Cache,
    slots: &mut Vec<Weak<Slot>>,
) {
    let Child::Dirty(node) = child else { return };
    if !node.children.is_empty() {
        let children = &mut Arc::make_mut(node).children;
        children.iter_mut().for_each(|child| clean_node(child, epoch, cache, slots));
    }
    if node.changed <= epoch {
        let slot = cache.slot_of(Arc::clone(node));
        slots.push(Arc::downgrade(&slot));
        *child = Child::Clean(slot);
    }
}
