//! Applies a batch and stores the resulting trees in one step, in bounded memory.
//!
//! The trees are changed in key order. Each node is written as soon as its last change is made, and
//! may then be evicted, so only the path to one leaf is dirty. The base engine makes all these
//! records visible and durable at once, like a checkpoint.
//!
//! This applies the batches that change more pages than fit in memory, and all batches during the
//! [conversion](super::conversion). Readers continue meanwhile, on the old trees and on a view of the
//! base engine from before the write.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use protocol::threshold::Threshold;

use super::checkpoint::{Checkpointing, clean, clean_node, encode, encode_below};
use super::node::{Child, Place};
use super::update::{Changes, Updater};
use super::{PagedEngine, Roots, Stage, Writer};
use crate::engine::{EngineError, KvView, PartSink, Space, WriteBatch};

/// The size at which records are passed on to the base engine.
pub(super) const PART_BYTES: Threshold = Threshold::new(1 << 20, 256..=16 << 10);

/// The view of the base engine that readers use during [`PagedEngine::write_through`], and
/// `Shared::through_writes` when it was opened.
pub(super) type FrozenBase = (Arc<dyn KvView>, u64);

/// Collects the records of finished nodes, and passes them on in parts.
pub(super) struct Parts<'a> {
    records: WriteBatch,
    sink: PartSink<'a>,
}

impl Parts<'_> {
    /// Stores `child`, which the batch must not visit again: its records cannot be read yet.
    pub fn store(
        &mut self,
        updater: &mut Updater<'_>,
        child: &mut Child,
        place: Place<'_>,
    ) -> Result<(), EngineError> {
        // A new node may have the name of a freed one, so the removals go first.
        self.remove(&std::mem::take(&mut updater.changes.freed));
        encode_below(child, place, &updater.loader, updater.epoch, &mut self.records, self.sink)?;
        let (cache, mut slots) = (&updater.loader.shared.cache, Vec::new());
        clean_node(child, updater.epoch, cache, &mut slots);
        cache.admit(slots);
        Ok(())
    }

    fn remove(&mut self, freed: &[Vec<u8>]) {
        freed.iter().for_each(|key| self.records.remove(Space::Pages, key));
    }
}

impl PagedEngine {
    /// Applies `batch` and moves on to `stage`, with one atomic write to the base engine. If that
    /// fails, nothing has changed.
    pub(super) fn write_through(
        &self,
        batch: &WriteBatch,
        stage: Stage,
        _: &Checkpointing<'_>,
    ) -> Result<(), EngineError> {
        let mut writer = self.writer.lock();
        writer.check_for_storing()?;
        writer.is_storing = true;
        let before = Roots::clone(&self.roots());
        let frozen =
            (self.shared.base.view().into(), self.shared.through_writes.load(Ordering::SeqCst));
        self.publish(Roots { frozen: Some(frozen), ..before.clone() });
        // The records may become visible in any order, so readers must use their views.
        self.shared.through_writes.fetch_add(1, Ordering::SeqCst);
        let mut roots = Roots { stage, ..before.clone() };
        let mut produce = |sink: PartSink<'_>| self.produce(batch, &mut roots, &writer, sink);
        let written = self.shared.base.write_parts(&mut produce);
        if let Err(error) = written {
            self.publish(before);
            writer.is_storing = false;
            return Err(error);
        }
        let slots = clean(&mut roots, writer.epoch, &self.shared.cache);
        debug_assert!(!roots.is_dirty(), "a write-through stores every dirty node");
        self.publish(roots);
        drop(before);
        (writer.epoch, writer.changes) = (writer.epoch + 1, Changes::default());
        writer.is_storing = false;
        self.note_dirty_bytes(&writer);
        self.shared.cache.admit(slots);
        Ok(())
    }

    /// Applies `batch` to `roots`, and passes the writes that store the result to `sink`.
    fn produce(
        &self,
        batch: &WriteBatch,
        roots: &mut Roots,
        writer: &Writer,
        sink: PartSink<'_>,
    ) -> Result<(), EngineError> {
        let (stage, mut updater) = (roots.stage.clone(), self.updater(roots, writer));
        let mut parts = Parts { records: WriteBatch::new(), sink };
        parts.remove(&writer.changes.freed);
        let redirected = roots.redirect(batch);
        let batch = redirected.as_ref().unwrap_or(batch);
        let paged = batch.writes().filter(|write| stage.is_paged(write.space, write.key));
        updater.write(roots, paged, Some(&mut parts))?;
        let Parts { mut records, sink } = parts;
        for write in batch.writes().filter(|write| !stage.is_paged(write.space, write.key)) {
            match write.value {
                Some(value) => records.put(write.space, write.key, &[value]),
                None => records.remove(write.space, write.key),
            }
        }
        encode(roots, &updater.changes.freed, writer.epoch, records, sink)
    }
}
