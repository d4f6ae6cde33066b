//! Checkpoints, which write the dirty nodes to the base engine in one atomic batch.
//!
//! A checkpoint ends the current epoch and writes the trees as they were then. Writes continue in
//! the next epoch meanwhile. The nodes that have not changed again then become clean.
//!
//! The records are passed on in parts, so a checkpoint needs little memory of its own. They ascend by
//! key, apart from the removals at the end, so the base engine need not merge the parts.

use std::collections::HashSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use parking_lot::MutexGuard;

use super::areas::Areas;
use super::cache::{Cache, Slot};
use super::node::{Child, Epoch, Node, Place};
use super::page::Page;
use super::records::{Loader, RecordWriter, delta_key, page_key, put_root};
use super::update::Changes;
use super::write_through::PART_BYTES;
use super::{PagedEngine, Roots};
use crate::engine::{EngineError, PartSink, Space, WriteBatch};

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

        let written = self.shared.base.write_parts(&mut |sink| {
            encode(&roots, &freed, epoch, WriteBatch::new(), &mut |part| {
                sink(part).inspect(|()| _ = self.stored_parts.fetch_add(1, Ordering::Relaxed))
            })
        });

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

/// Passes `first` and the checkpoint of `roots` to `sink`.
pub(super) fn encode(
    roots: &Roots,
    freed: &[Vec<u8>],
    epoch: Epoch,
    mut first: WriteBatch,
    sink: PartSink<'_>,
) -> Result<(), EngineError> {
    assert!(epoch > roots.stored, "a checkpoint has a later epoch than the stored one");
    let mut dirty = Vec::new();
    for (space, tree) in roots.trees() {
        list_dirty(&tree.root, tree.place(space), &mut dirty);
    }
    put_root(roots, epoch, &mut first);
    let stored = (&roots.areas, roots.stored);
    encode_nodes(dirty, freed, stored, epoch, &mut first, sink)?;
    sink(&first)
}

/// Adds the records of the dirty nodes at and below `child` to `part`, which goes to `sink` when it is full.
pub(super) fn encode_below(
    child: &Child,
    place: Place<'_>,
    loader: &Loader<'_>,
    epoch: Epoch,
    part: &mut WriteBatch,
    sink: PartSink<'_>,
) -> Result<(), EngineError> {
    let mut dirty = Vec::new();
    list_dirty(child, place, &mut dirty);
    encode_nodes(dirty, &[], (&loader.areas, loader.stored), epoch, part, sink)
}

/// `stored` is the last checkpoint that the base engine has. A new node may have the name of a freed
/// one. No key is written twice, because a reader could find the key's old value between the two writes.
///
/// A delta is removed only after its page is replaced or removed; see `Loader::read`.
fn encode_nodes(
    dirty: Vec<(Place<'_>, &Node)>,
    freed: &[Vec<u8>],
    (areas, stored): (&Areas, Epoch),
    epoch: Epoch,
    part: &mut WriteBatch,
    sink: PartSink<'_>,
) -> Result<(), EngineError> {
    let (mut records, mut merged) = (Vec::new(), Vec::new());
    for (place, node) in dirty {
        debug_assert!(node.changed <= epoch, "a checkpoint holds no change of a later epoch");
        debug_assert!(place.height == 0 || node.delta.is_empty(), "only a leaf has a delta");
        if node.packed > stored {
            assert!(node.separate.is_none(), "only a stored page is separate");
            let is_by_columns = place.height == 0 && place.space == Space::Outcomes;
            let record = if is_by_columns { Record::Columns } else { Record::Page };
            records.push((page_key(areas.of(place), place), record(&node.page)));
        }
        if !node.delta.is_empty() {
            records.push((delta_key(place), Record::Delta(&node.delta)));
        } else if node.may_have_stored_delta {
            merged.push(delta_key(place));
        }
    }
    records.sort_unstable_by(|left, right| left.0.cmp(&right.0));
    let mut writer = RecordWriter::new(epoch);
    for (key, record) in &records {
        match record {
            Record::Page(page) => writer.put(part, key, page.bytes()),
            Record::Columns(page) => writer.put_columns(part, key, page),
            Record::Delta(delta) => writer.put_plain(part, key, delta.bytes()),
        }
        if part.size_bytes() >= PART_BYTES.get() {
            sink(part)?;
            part.clear(PART_BYTES.get());
        }
    }
    let mut written: HashSet<&[u8]> = HashSet::new();
    if !freed.is_empty() {
        written.extend(records.iter().map(|(key, _)| key).chain(&merged).map(|key| &key[..]));
    }
    let removed = freed.iter().filter(|key| written.insert(&key[..])).chain(&merged);
    removed.for_each(|key| part.remove(Space::Pages, key));
    Ok(())
}

enum Record<'a> {
    Page(&'a Page),
    Columns(&'a Page),
    Delta(&'a Page),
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
