//! The disk engine: an LSM tree of sorted files, in the format of the lsm-tree library.
//!
//! ```text
//!  write ──▶ memtable ──flush──▶ newest run   ▭             a run is a list of files
//!                                             ▭ ▭           with disjoint key ranges
//!                                oldest run   ▭ ▭ ▭ ▭ ▭  ◀── merges of adjacent runs
//! ```
//!
//! The library reads and writes single files. Opening the [`folder`], flushes, compactions and the
//! manifest are the engine's own, because the library cannot compact in steps of a known size, and
//! does not survive a full disk. The first byte of each key identifies its `Space`.
//!
//! # Rules
//!
//! 1. The engine has no log. A flush stores whole batches, in their order, so a crash leaves a prefix
//!    of the batches. The Raft journals redeliver the rest.
//! 2. Files never change. A new set of files takes effect with the [`manifest`] that lists it.
//! 3. A replaced file is deleted as soon as no view refers to it.
//! 4. A flush or a step of a merge that finds no room changes nothing, and is tried again. Any other
//!    failed write is permanent, because the state of the disk is then unknown.
//! 5. A run with a bad block joins no merge until its [`damage`] is repaired.
//! 6. A file is compared with its checksum before its entries are copied; see [`identity`].
//! 7. Once a [`misplaced`] block is found, no rows are returned or sent.
//!
//! Example: the power fails after a merge has written a file, and before its manifest is in effect.
//! The previous manifest lists the merge's inputs, which are still there. The next start deletes the
//! new file, because no manifest lists it.
//!
//! Locks are taken in the order `flushing`, `writing`, the merges, the cleanup, the manifest, the tree.

mod compaction;
mod damage;
mod flush;
mod folder;
mod garbage;
mod identity;
mod manifest;
mod merge;
pub(super) mod misplaced;
mod output;
mod rebuild;
mod salvage;
mod split;
mod store;
mod table_file;
#[cfg(test)]
mod tests;
mod tree;
mod unread_log;
mod view;

use std::io::{self, ErrorKind};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use lsm_tree::SeqNo;
use parking_lot::Mutex;
use rustix::io::Errno;

use self::compaction::{CONGESTED_RUNS, Compactor};
pub(crate) use self::damage::Damage;
pub use self::misplaced::MisplacedBlocks;
pub use self::rebuild::rebuild_table_files;
use self::store::Store;
pub use self::unread_log::UnreadLog;
use self::view::DiskView;
use super::{EngineError, KvEngine, KvView, PartSource, Space, WriteBatch, long_keys};

/// Free space is checked after this many bytes are written, and on every write while the disk is
/// full.
const CHECK_SPACE_EVERY_BYTES: u64 = 4 << 20;

/// The disk engine's resource limits.
#[derive(Clone, Debug)]
pub struct DiskOptions {
    /// The size of the block cache.
    pub cache_bytes: u64,
    /// The most memory of all memtables. A batch that does not fit is written directly to a file.
    pub memtable_bytes: u64,
    /// A batch with at least this many writes is written directly to a file too.
    pub ingest_writes: usize,
    /// The size of a file in a small tree.
    pub file_bytes: u64,
    /// Once the tree would have this many files, they grow with it, up to 128 times `file_bytes`. That
    /// keeps the open files, the manifest and the work of a start about constant.
    pub tree_files: u64,
    /// A larger value gets a file of its own, which merges neither read nor write.
    pub large_value_bytes: usize,
    /// The free disk space below which writes are rejected. This reserve is for flushes and
    /// compactions.
    pub reserve_bytes: u64,
    /// The most data files that the engine keeps open.
    pub open_files: usize,
}

impl Default for DiskOptions {
    fn default() -> DiskOptions {
        DiskOptions {
            cache_bytes: 256 << 20,
            memtable_bytes: 16 << 20,
            ingest_writes: 16 << 10,
            file_bytes: 8 << 20,
            tree_files: 256,
            large_value_bytes: usize::MAX,
            reserve_bytes: 128 << 20,
            open_files: 900,
        }
    }
}

/// The LSM tree engine.
pub struct DiskEngine {
    compactor: Compactor,
    store: Arc<Store>,
    /// Held during a flush, so that runs are added in the order of their batches.
    flushing: Mutex<()>,
    /// The sequence number of the next batch. Held while a batch is written, so that a memtable is
    /// never sealed in the middle of one.
    writing: Mutex<SeqNo>,
    written_since_check: AtomicU64,
    full: AtomicBool,
    /// Whether any key has been too long for a file. Such keys are stored separately, in overflow
    /// areas, which scans must then read too. The flag is set before the first long key is written.
    has_long_keys: AtomicBool,
    written_keys: metrics::Counter,
    verified: Mutex<identity::Verified>,
}

impl DiskEngine {
    /// Opens or creates the engine in `folder`, which must contain nothing else. Opening needs no
    /// free space.
    pub fn open(folder: &Path, options: &DiskOptions) -> Result<DiskEngine, EngineError> {
        let engine = DiskEngine::open_unchanged(folder, options)?;
        engine.activate().map(|()| engine)
    }

    /// Repairs the manifests, deletes the files that they do not list, and lets compactions begin.
    pub fn activate(&self) -> Result<(), EngineError> {
        self.store.change(|| self.store.activate())
    }

    /// Like [`DiskEngine::open`], but changes no file until [`DiskEngine::activate`] or the first flush.
    pub fn open_unchanged(folder: &Path, options: &DiskOptions) -> Result<DiskEngine, EngineError> {
        let engine =
            guarded(|| DiskEngine::with_files(folder, options, folder::open(folder, options)?))?;
        engine.latch().check_trusted().map(|()| engine)
    }

    fn with_files(
        folder: &Path,
        options: &DiskOptions,
        opened: folder::Opened,
    ) -> Result<DiskEngine, EngineError> {
        let store = Arc::new(Store::new(folder, options, opened)?);
        let (tree, next) = store.snapshot();
        Ok(DiskEngine {
            has_long_keys: AtomicBool::new(tree.may_have_keys_from(long_keys::OVERFLOW_FLAG)),
            compactor: Compactor::start(Arc::clone(&store))?,
            store,
            flushing: Mutex::default(),
            writing: Mutex::new(next),
            written_since_check: AtomicU64::new(CHECK_SPACE_EVERY_BYTES),
            full: AtomicBool::new(false),
            written_keys: metrics::counter!("quorate_storage_written_keys_total"),
            verified: Mutex::default(),
        })
    }

    /// The free space that merges need besides the reserve, which the engine keeps up to date. It is zero
    /// until the files have grown. Without it, no garbage could be freed once the disk is full.
    pub fn merge_room(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.store.merge_room)
    }

    /// Must be called before `batch` is stored.
    fn admit(&self, batch: &WriteBatch) -> Result<(), EngineError> {
        if batch.writes().any(|write| long_keys::is_long(write.key)) {
            self.has_long_keys.store(true, Ordering::SeqCst);
        }
        self.check_space(batch.size_bytes() as u64)
    }

    fn disk_view(&self) -> DiskView {
        let (tree, visible) = self.store.snapshot();
        let has_long_keys = self.has_long_keys.load(Ordering::SeqCst);
        DiskView { tree, visible, has_long_keys, corruption: Arc::clone(&self.store.corruption) }
    }
}

/// Runs `action`, and turns a panic into a fatal error. Blocks that the LSM library caches
/// meanwhile are not charged to the calling statement's memory limit.
pub fn guarded<T>(action: impl FnOnce() -> Result<T, EngineError>) -> Result<T, EngineError> {
    limits::uncharged(|| catch_unwind(AssertUnwindSafe(action))).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("unknown");
        Err(EngineError::Fatal(format!("panic: {text}")))
    })
}

pub fn translate(error: lsm_tree::Error) -> EngineError {
    match error {
        lsm_tree::Error::Io(error) => error.downcast().unwrap_or_else(translate_io),
        _ => EngineError::Corrupt(error.to_string()),
    }
}

pub fn translate_io(error: io::Error) -> EngineError {
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
            EngineError::Full { free_bytes: 0, needed_bytes: store::MARGIN_BYTES }
        }
        // A file is truncated, or a length field in it is damaged.
        ErrorKind::UnexpectedEof | ErrorKind::InvalidData => {
            EngineError::Corrupt(error.to_string())
        }
        _ => EngineError::Fatal(error.to_string()),
    }
}

/// Whether a failed read means that the file is damaged. Other causes, such as permissions or a lack
/// of file descriptors, say nothing about the file.
pub fn is_damage(error: &io::Error) -> bool {
    use ErrorKind::{InvalidData, IsADirectory, NotFound, UnexpectedEof};
    // A bad sector, and a failed checksum or a damaged structure of the file system.
    let device = [Errno::IO, Errno::NODATA, Errno::ILSEQ, Errno::BADMSG, Errno::UCLEAN];
    matches!(error.kind(), NotFound | IsADirectory | UnexpectedEof | InvalidData)
        || Errno::from_io_error(error).is_some_and(|errno| device.contains(&errno))
}

fn damaged(path: &Path, problem: &str) -> EngineError {
    EngineError::Corrupt(format!("{} {problem}", path.display()))
}

fn unreadable(path: &Path, error: &io::Error) -> EngineError {
    if error.kind() == ErrorKind::NotFound {
        return damaged(path, "is missing");
    }
    let kind = if is_damage(error) { EngineError::Corrupt } else { EngineError::Fatal };
    kind(format!("{} cannot be read: {error}", path.display()))
}

fn read_file(path: &Path) -> Result<Vec<u8>, EngineError> {
    std::fs::read(path).map_err(|error| unreadable(path, &error))
}

fn spaced(space: Space, key: &[u8]) -> Vec<u8> {
    [&[space as u8], key].concat()
}

impl KvEngine for DiskEngine {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.disk_view().get(space, key)
    }

    fn view(&self) -> Box<dyn KvView> {
        Box::new(self.disk_view())
    }

    fn write(&self, batch: &WriteBatch) -> Result<(), EngineError> {
        self.admit(batch)?;
        self.store.change(|| self.write_batch(batch))?;
        self.written_keys.increment(batch.len() as u64);
        Ok(())
    }

    fn write_parts(&self, source: PartSource<'_>) -> Result<(), EngineError> {
        self.write_in_parts(source)
    }

    /// Fails if writing `batch_bytes` would leave less free disk space than `reserve_bytes`.
    fn check_space(&self, batch_bytes: u64) -> Result<(), EngineError> {
        let written = self.written_since_check.fetch_add(batch_bytes, Ordering::Relaxed);
        if written + batch_bytes < CHECK_SPACE_EVERY_BYTES && !self.full.load(Ordering::Relaxed) {
            return Ok(());
        }
        let checked = self.store.check_room(self.store.options.reserve_bytes + batch_bytes);
        self.full.store(checked.is_err(), Ordering::Relaxed);
        checked.map(|_| self.written_since_check.store(0, Ordering::Relaxed))
    }

    fn persist(&self) -> Result<(), EngineError> {
        self.store.change(|| self.flush(&self.flushing.lock()))
    }

    fn drop_files(&self, space: Space, start: &[u8], end: &[u8]) -> Result<u64, EngineError> {
        self.compactor.drop_files(&spaced(space, start), &spaced(space, end)).map(|()| 0)
    }

    fn is_congested(&self) -> bool {
        self.store.tree().runs.len() >= CONGESTED_RUNS
    }

    /// Compactions need no call, so this only reports their failure.
    fn compact(&self) -> Result<bool, EngineError> {
        self.store.change(|| Ok(false))
    }

    fn reclaim(&self, proceed: &mut dyn FnMut() -> bool) -> Result<(), EngineError> {
        // The merge may be what makes room for the flush.
        self.persist().or_else(EngineError::unless_full)?;
        self.compactor.merge_all(proceed)
    }

    fn approximate_bytes(&self) -> u64 {
        let tree = self.store.tree();
        tree.file_bytes() + tree.memtable_bytes()
    }

    fn free_bytes(&self) -> Option<u64> {
        self.store.free_bytes()
    }

    fn as_disk(&self) -> Option<&DiskEngine> {
        Some(self)
    }

    fn check_trusted(&self) -> Result<(), EngineError> {
        self.store.corruption.check_trusted()
    }

    fn corruption(&self) -> Option<String> {
        self.store.corruption.reason()
    }

    fn verify(&self, proceed: &mut dyn FnMut(u64) -> bool) -> Result<(), EngineError> {
        // Only one file is held at a time, so that a slow pass keeps no replaced files on disk.
        let ids: Vec<_> = self.store.tree().files().map(|file| file.id()).collect();
        let find = |id| self.store.tree().files().find(|file| file.id() == id).cloned();
        guarded(|| self.store.corruption.verify(ids.into_iter().filter_map(find), proceed))
    }

    fn name(&self) -> &'static str {
        "disk"
    }
}
