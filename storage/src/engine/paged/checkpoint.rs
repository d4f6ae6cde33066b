//! Checkpoints, which write the dirty nodes to the base engine in one atomic batch.
//!
//! A checkpoint ends the current epoch and writes the trees as they were then. Writes continue in
//! the next epoch meanwhile. The nodes that have not changed again then become clean.

use std::collections::HashSet;
use std::sync::{Arc, Weak};

use parking_lot::MutexGuard;

use super::cache::{Cache, Slot};
use super::node::{Child, Epoch, Place};
use super::records::{delta_key, page_key, put_root};
use super::update::Changes;
use super::{PagedEngine, Roots};
use crate::engine::{EngineError, Space, WriteBatch};

/// The proof that the caller holds `PagedEngine::checkpointing`.
pub(super) type Checkpointing<'a> = MutexGuard<'a, ()>;

impl PagedEngine {
    /// Stores all changes so far, and returns the trees as they are stored.
    pub(super) fn checkpoint(&self, _: &Checkpointing<'_>) -> Result<Arc<Roots>, EngineError> {
        let mut writer = self.writer.lock();
        writer.check()?;
        let roots = self.roots();
        if !roots.is_dirty() && writer.changes.freed.is_empty() {
            return Ok(roots);
        }
        let (epoch, freed) = (writer.epoch, std::mem::take(&mut writer.changes.freed));
        let Changes { pinned_bytes, written_bytes, .. } = writer.changes;
        writer.epoch += 1;
        drop(writer);

        let mut batch = WriteBatch::new();
        batch.reserve(0, written_bytes);
        encode(&roots, &freed, epoch, &mut batch);
        self.file_drop.wait_if_written(&batch);
        let written = self.shared.base.write(&batch);
        drop(batch);

        let mut writer = self.writer.lock();
        if let Err(error) = written {
            writer.changes.freed.extend(freed);
            return Err(error);
        }
        writer.changes.pinned_bytes -= pinned_bytes;
        writer.changes.written_bytes -= written_bytes;
        // The frozen trees share their nodes with the current ones, so they are cleaned as a copy,
        // while readers continue.
        let mut current = Roots::clone(&self.roots());
        let slots = clean(&mut current, epoch, &self.shared.cache);
        self.publish(current);
        self.note_dirty_bytes(&writer);
        drop(writer);
        self.shared.cache.admit(slots);
        Ok(roots)
    }
}

/// Adds the checkpoint of `roots` to `batch`. A new node may have the name of a freed one. No key is
/// written twice, because a reader could find the key's old value between the two writes.
pub(super) fn encode(roots: &Roots, freed: &[Vec<u8>], epoch: Epoch, batch: &mut WriteBatch) {
    for (space, tree) in Space::ALL.into_iter().zip(&roots.trees) {
        if let Some(tree) = tree {
            encode_node(&tree.root, tree.place(space), (roots.stored, epoch), batch);
        }
    }
    if !freed.is_empty() {
        let records = batch.writes().filter(|write| write.space == Space::Pages);
        let mut written: HashSet<&[u8]> = records.map(|write| write.key).collect();
        let unused: Vec<usize> =
            (0..freed.len()).filter(|at| written.insert(&freed[*at])).collect();
        unused.into_iter().for_each(|at| batch.remove(Space::Pages, &freed[at]));
    }
    put_root(roots, epoch, batch);
}

fn encode_node(
    child: &Child,
    place: Place<'_>,
    (stored, epoch): (Epoch, Epoch),
    batch: &mut WriteBatch,
) {
    let Child::Dirty(node) = child else { return };
    if node.packed > stored {
        batch.put(Space::Pages, &page_key(place), &[node.page.bytes(), &epoch.to_le_bytes()]);
    }
    if !node.delta.is_empty() {
        batch.put(Space::Pages, &delta_key(place), &[node.delta.bytes(), &epoch.to_le_bytes()]);
    } else if node.may_have_stored_delta {
        batch.remove(Space::Pages, &delta_key(place));
    }
    for (index, child) in node.children.iter().enumerate() {
        if matches!(child, Child::Dirty(_)) {
            encode_node(child, place.child(node.page.key(index)), (stored, epoch), batch);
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
fn clean_node(child: &mut Child, epoch: Epoch, cache: &Cache, slots: &mut Vec<Weak<Slot>>) {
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
