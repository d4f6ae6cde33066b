//! Stores batches: small ones in the memtable, and memtables and large batches as new runs.
//!
//! The thread that needs a flush runs it, so memtables cannot pile up.

use std::borrow::Cow;
use std::sync::Arc;

use lsm_tree::merge::Merger;
use lsm_tree::{InternalValue, Memtable, SeqNo, Slice, ValueType};
use parking_lot::MutexGuard;
use protocol::threshold::Threshold;

use super::compaction::choose;
use super::merge::Merge;
use super::output::{Layout, Output};
use super::store::MARGIN_BYTES;
use super::tree::Run;
use super::{DiskEngine, spaced, translate};
use crate::engine::{
    BatchWrite, EngineError, KvEngine, PairStream, PartSource, Space, WriteBatch, long_keys,
};

/// The size of the part of a sorted stream that becomes durable at once.
const STREAM_BYTES: Threshold = Threshold::new(64 << 20, 16_384..=262_144);
/// The runs of one batch are merged while there are more than this many.
const SPILLED_RUNS: usize = 8;

/// The proof that the caller holds `DiskEngine::flushing`.
type Flushing<'a> = MutexGuard<'a, ()>;
type Entries<'a> = Box<dyn Iterator<Item = lsm_tree::Result<InternalValue>> + 'a>;

fn stored_key<'a>(write: &BatchWrite<'a>) -> Cow<'a, [u8]> {
    match long_keys::is_long(write.key) {
        true => long_keys::stored_key(write.space, write.key).into(),
        false => write.spaced_key.into(),
    }
}

fn entry(write: &BatchWrite<'_>, seqno: SeqNo) -> InternalValue {
    let key = Slice::new(&stored_key(write));
    let value = match write.value {
        Some(value) if long_keys::is_long(write.key) => {
            Slice::new(&long_keys::stored_value(write.key, value))
        }
        Some(value) => write.shared.map_or_else(|| Slice::new(value), Slice::clone),
        None => return InternalValue::new_tombstone(key, seqno),
    };
    InternalValue::from_components(key, value, seqno, ValueType::Value)
}

/// The last write of `batch` to each key, in key order.
fn sorted(batch: &WriteBatch, seqno: SeqNo) -> Entries<'_> {
    let mut writes: Vec<_> = batch.writes().collect();
    writes.reverse();
    writes.sort_by(|left, right| stored_key(left).cmp(&stored_key(right)));
    writes.dedup_by_key(|write| write.spaced_key);
    Box::new(writes.into_iter().map(move |write| Ok(entry(&write, seqno))))
}

impl DiskEngine {
    pub(super) fn write_batch(&self, batch: &WriteBatch) -> Result<(), EngineError> {
        let options = &self.store.options;
        let bytes = batch.size_bytes() + batch.len() * size_of::<InternalValue>();
        let mut next = self.writing.lock();
        let tree = self.store.tree();
        if batch.len() < options.ingest_writes
            && tree.memtable_bytes() + bytes as u64 <= options.memtable_bytes
        {
            batch.writes().for_each(|write| _ = tree.active.insert(entry(&write, *next)));
            self.store.publish(*next);
            *next += 1;
            return Ok(());
        }
        drop((tree, next));
        let flushing = self.flushing.lock();
        self.flush_sealed(None, &flushing)?;
        let mut next = self.writing.lock();
        self.seal(&next);
        *next += 1;
        self.flush_sealed(Some((batch, *next - 1)), &flushing)?;
        metrics::counter!("quorate_storage_ingested_writes_total").increment(batch.len() as u64);
        Ok(())
    }

    /// Makes all batches so far durable. Writes continue meanwhile.
    pub(super) fn flush(&self, flushing: &Flushing<'_>) -> Result<(), EngineError> {
        // An earlier flush may have found no room.
        self.flush_sealed(None, flushing)?;
        self.seal(&self.writing.lock());
        self.flush_sealed(None, flushing)
    }

    fn seal(&self, _writing: &MutexGuard<'_, SeqNo>) {
        if !self.store.tree().active.is_empty() {
            self.store.update(|tree| {
                assert!(tree.sealed.is_none(), "a memtable is sealed after the previous flush");
                tree.sealed = Some(std::mem::replace(&mut tree.active, Arc::new(Memtable::new(0))));
            });
        }
    }

    /// Stores the sealed memtable, and the batch that follows it, as one run.
    fn flush_sealed(
        &self,
        batch: Option<(&WriteBatch, SeqNo)>,
        flushing: &Flushing<'_>,
    ) -> Result<(), EngineError> {
        let sealed = self.store.tree().sealed.clone();
        if sealed.is_none() && batch.is_none() {
            return Ok(());
        }
        self.compactor.limit_runs()?;
        self.add_runs(vec![self.write_run(sealed.as_deref(), batch)?], flushing)
    }

    /// Writes the files of a run, without adding it to the tree.
    fn write_run(
        &self,
        memtable: Option<&Memtable>,
        batch: Option<(&WriteBatch, SeqNo)>,
    ) -> Result<Run, EngineError> {
        let (mut sources, mut entries, mut bytes) = (Vec::<Entries<'_>>::new(), 0, 0);
        if let Some(memtable) = memtable {
            sources.push(Box::new(memtable.iter().map(Ok)));
            (entries, bytes) = (memtable.len(), memtable.size());
        }
        if let Some((batch, seqno)) = batch {
            sources.push(sorted(batch, seqno));
            (entries, bytes) = (entries + batch.len(), bytes + batch.size_bytes() as u64);
        }
        self.store.check_room(bytes + MARGIN_BYTES)?;
        let mut output = Output::new(&self.store, Layout::new(&self.store, entries as u64, bytes));
        let mut previous = None;
        for entry in Merger::new(sources) {
            // The newest entry of a key comes first.
            let entry = entry.map_err(translate)?;
            if previous.as_ref() != Some(&entry.key.user_key) {
                previous = Some(entry.key.user_key.clone());
                output.write(entry)?;
            }
        }
        Ok(Run::new(self.store.new_id(), output.finish()?))
    }

    /// Adds `newest` to the tree at once. If there is a sealed memtable, they must include it.
    fn add_runs(&self, newest: Vec<Run>, _: &Flushing<'_>) -> Result<(), EngineError> {
        let bytes = newest.iter().map(|run| run.bytes).sum();
        self.store.install(true, |runs| drop(runs.splice(..0, newest)))?;
        self.compactor.note_flush(bytes);
        Ok(())
    }

    fn take_seqno(&self) -> SeqNo {
        let mut next = self.writing.lock();
        *next += 1;
        *next - 1
    }

    /// Stores the parts of `source` as one batch. What does not fit a memtable is written to runs,
    /// which join the tree together at the end.
    pub(super) fn write_in_parts(&self, source: PartSource<'_>) -> Result<(), EngineError> {
        let (mut pending, mut runs, mut keys) = (WriteBatch::new(), Vec::new(), 0);
        source(&mut |part| {
            if pending.size_bytes() as u64 >= self.store.options.memtable_bytes {
                keys += pending.len();
                self.spill(&pending, &mut runs)?;
                pending.clear(self.store.options.memtable_bytes as usize);
            }
            pending.append(part);
            Ok(())
        })?;
        if runs.is_empty() {
            return self.write(&pending);
        }
        self.spill(&pending, &mut runs)?;
        self.store.change(|| {
            let flushing = self.flushing.lock();
            self.flush(&flushing)?;
            self.compactor.limit_runs()?;
            self.add_runs(runs, &flushing)
        })?;
        self.written_keys.increment((keys + pending.len()) as u64);
        Ok(())
    }

    /// Adds `batch` to `runs` as the newest, and merges them so that they stay few. A batch whose keys
    /// are above those of the newest run extends that run.
    fn spill(&self, batch: &WriteBatch, runs: &mut Vec<Run>) -> Result<(), EngineError> {
        self.admit(batch)?;
        self.store.change(|| {
            let run = self.write_run(None, Some((batch, self.take_seqno())))?;
            match runs.first_mut().filter(|newest| newest.is_below(&run)) {
                Some(newest) => {
                    *newest = Run::new(newest.id, [&newest.files[..], &run.files[..]].concat());
                }
                None => runs.insert(0, run),
            }
            let sizes = |runs: &[Run]| runs.iter().map(|run| Some(run.bytes)).collect::<Vec<_>>();
            while runs.len() > SPILLED_RUNS
                && let Some(range) = choose(&sizes(runs))
            {
                let inputs: Vec<Run> = runs.drain(range.clone()).collect();
                let merge = Merge::new(&self.store, &inputs, false);
                drop(inputs);
                runs.insert(range.start, merge.finish_apart(&self.store)?);
            }
            Ok(())
        })
    }

    /// Durably stores the next part of `pairs`, whose keys must ascend. Returns whether the stream
    /// may have more pairs.
    pub(crate) fn ingest(
        &self,
        space: Space,
        pairs: &mut dyn PairStream,
    ) -> Result<bool, EngineError> {
        let (most, mut long) = (STREAM_BYTES.get() as u64, WriteBatch::new());
        self.check_space(most)?;
        let has_more = self.store.change(|| {
            let flushing = self.flushing.lock();
            self.flush(&flushing)?;
            self.compactor.limit_runs()?;
            let seqno = self.take_seqno();
            let layout = Layout { is_filter_partitioned: true, ..Layout::new(&self.store, 0, 0) };
            let mut output = Output::new(&self.store, layout);
            while output.bytes < most
                && let Some((key, value)) = pairs.next()?
            {
                if long_keys::is_long(key) {
                    long.put(space, key, &[value]);
                    break;
                }
                let (key, kind) = (spaced(space, key), ValueType::Value);
                output.write(InternalValue::from_components(key, value, seqno, kind))?;
                self.written_keys.increment(1);
            }
            let has_more = output.bytes >= most;
            let run = Run::new(self.store.new_id(), output.finish()?);
            self.add_runs(vec![run], &flushing).map(|()| has_more)
        })?;
        if !long.is_empty() {
            self.write(&long)?;
            self.persist()?;
        }
        Ok(has_more || !long.is_empty())
    }
}
