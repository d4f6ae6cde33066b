//! A machine's simulated disk. Its storage engine tracks which writes are durable. This module also
//! provides WAL files whose fsync does nothing, which tests use to inject a deliberate bug.

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound;
use std::path::Path;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::slots::SlotSet;
use protocol::storage::Direction;
use runtime::files::{File, Files, SimulatedFiles};
use storage::engine::memory::MemoryEngine;
use storage::engine::paged::{PageOptions, PagedEngine};
use storage::engine::{EngineError, KvEngine, KvView, Space, WriteBatch};
use storage::{Storage, StorageOptions};

/// An in-memory engine that can crash. A crash keeps all persisted batches and a prefix of the
/// later ones.
#[derive(Clone, Default)]
pub struct SimulatedEngine {
    memory: MemoryEngine,
    saved: Arc<Mutex<Saved>>,
    /// Whether its contents do not match their checksums. Reads do not notice that.
    is_damaged: bool,
}

#[derive(Default)]
struct Saved {
    rows: BTreeMap<(Space, Vec<u8>), Bytes>,
    pending: Vec<WriteBatch>,
    /// The paged engine that the running process has opened on this engine.
    opened: Weak<PagedEngine>,
}

impl Saved {
    fn keep(&mut self, count: usize) {
        let kept = count.min(self.pending.len());
        for batch in self.pending.drain(..kept) {
            for write in batch.writes() {
                let key = (write.space, write.key.to_vec());
                match write.value {
                    Some(value) => self.rows.insert(key, Bytes::copy_from_slice(value)),
                    None => self.rows.remove(&key),
                };
            }
        }
    }
}

impl SimulatedEngine {
    pub fn new(is_damaged: bool) -> SimulatedEngine {
        SimulatedEngine { is_damaged, ..SimulatedEngine::default() }
    }

    /// The number of batches that a power loss may discard.
    pub fn unsaved(&self) -> usize {
        self.saved.lock().pending.len()
    }

    /// The engine after a power loss that keeps the first `keep` unpersisted batches.
    pub fn after_crash(&self, keep: usize) -> SimulatedEngine {
        let mut saved = self.saved.lock();
        saved.keep(keep);
        let rows = saved.rows.clone();
        let mut batch = WriteBatch::new();
        for ((space, key), value) in &rows {
            batch.put(*space, key, &[value]);
        }
        let memory = MemoryEngine::new();
        memory.write(&batch).expect("memory takes every batch");
        let saved = Arc::new(Mutex::new(Saved { rows, ..Saved::default() }));
        SimulatedEngine { memory, saved, is_damaged: self.is_damaged }
    }

    /// The slots that storage would hold after a power loss that keeps no unpersisted batch.
    pub fn durable_slots(&self) -> SlotSet {
        let engine = self.after_crash(0).open().expect("a checkpoint opens");
        Storage::open(engine, StorageOptions::default()).expect("a checkpoint opens").slots().held()
    }

    /// Opens this engine as a node does. Pages and cache are tiny, so that every simulation splits,
    /// evicts and loads pages.
    pub fn open(&self) -> Result<Arc<PagedEngine>, EngineError> {
        let engine = Arc::new(PagedEngine::open(Arc::new(self.clone()), &PageOptions::tiny())?);
        self.saved.lock().opened = Arc::downgrade(&engine);
        Ok(engine)
    }

    /// Injects a deliberate bug: removes the last key-value pair of `space` from the open engine.
    pub fn remove_last(&self, space: Space) {
        let Some(engine) = self.saved.lock().opened.upgrade() else { return };
        if let Some(key) = keys(engine.as_ref(), space).last() {
            let mut batch = WriteBatch::new();
            batch.remove(space, key);
            engine.write(&batch).expect("memory takes every batch");
        }
    }
}

pub fn keys(engine: &dyn KvEngine, space: Space) -> Vec<Bytes> {
    let mut all =
        engine.view().range(space, Bound::Unbounded, Bound::Unbounded, Direction::Ascending);
    let mut keys = Vec::new();
    while let Ok(Some((key, _))) = all.next() {
        keys.push(Bytes::copy_from_slice(key));
    }
    keys
}

impl KvEngine for SimulatedEngine {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.memory.get(space, key)
    }

    fn view(&self) -> Box<dyn KvView> {
        self.memory.view()
    }

    fn write(&self, batch: &WriteBatch) -> Result<(), EngineError> {
        self.memory.write(batch)?;
        self.saved.lock().pending.push(batch.clone());
        Ok(())
    }

    fn persist(&self) -> Result<(), EngineError> {
        self.memory.persist()?;
        self.saved.lock().keep(usize::MAX);
        Ok(())
    }

    fn approximate_bytes(&self) -> u64 {
        self.memory.approximate_bytes()
    }

    fn free_bytes(&self) -> Option<u64> {
        self.memory.free_bytes()
    }

    fn name(&self) -> &'static str {
        "simulated"
    }

    fn check_space(&self, _: u64) -> Result<(), EngineError> {
        Ok(())
    }

    fn corruption(&self) -> Option<String> {
        None
    }

    fn verify(&self, proceed: &mut dyn FnMut(u64) -> bool) -> Result<(), EngineError> {
        match proceed(self.approximate_bytes()) && self.is_damaged {
            true => Err(EngineError::Corrupt("a checksum does not match".to_owned())),
            false => Ok(()),
        }
    }
}

/// A deliberate bug: files whose `sync_data` reports success without syncing.
pub struct LyingFiles(pub SimulatedFiles);

struct LyingFile(Arc<dyn File>);

impl Files for LyingFiles {
    fn create_directory(&self, path: &Path) -> io::Result<()> {
        self.0.create_directory(path)
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(LyingFile(self.0.create(path)?)))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(LyingFile(self.0.open(path)?)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.0.remove(path)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<String>> {
        self.0.list(directory)
    }

    fn sync_directory(&self, directory: &Path) -> io::Result<()> {
        self.0.sync_directory(directory)
    }

    fn available_bytes(&self, directory: &Path) -> io::Result<u64> {
        self.0.available_bytes(directory)
    }
}

impl File for LyingFile {
    fn write_vectored_at(&self, slices: &[io::IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.0.write_vectored_at(slices, offset)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.0.read_at(buffer, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn sync_all(&self) -> io::Result<()> {
        self.0.sync_all()
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.0.set_len(bytes)
    }

    fn preallocate(&self, bytes: u64) -> io::Result<()> {
        self.0.preallocate(bytes)
    }

    fn size(&self) -> io::Result<u64> {
        self.0.size()
    }
}
