//! The state that readers, the writer and compactions share: the current tree and its files.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use lsm_tree::{Cache, Checksum, DescriptorTable, Memtable, SeqNo, Table, TableId};
use parking_lot::{Mutex, RwLock};

use super::folder::{self, Cleanup, Opened};
use super::manifest::{Manifest, switch_failed};
use super::table_file::TREE;
use super::tree::{Run, Tree, file_bytes};
use super::{DiskOptions, guarded, translate};
use crate::engine::EngineError;
use crate::engine::corruption::CorruptionLatch;

/// The room that a flush or a step of a merge needs besides its entries: for indexes, filters and
/// the manifest.
pub(super) const MARGIN_BYTES: u64 = 1 << 20;
/// Files grow to at most this multiple of [`DiskOptions::file_bytes`], because a step of a merge and a
/// repair each rewrite a whole one.
const FILE_GROWTH_MAX: u64 = 128;
/// A grown file takes at most the free space divided by this number, so that later merges have room.
const FREE_BYTES_PER_FILE_BYTE: u64 = 32;
/// The reserve is enough to merge files of up to this multiple of [`DiskOptions::file_bytes`].
const RESERVED_FILE_FACTOR: u64 = 4;
/// While its files grow, a tree has this many spans. Smaller ones would spend more on splitting files.
const SPANS_PER_TREE: u64 = 8;

pub(super) struct Store {
    pub options: DiskOptions,
    pub corruption: Arc<CorruptionLatch>,
    /// See [`merge_room`].
    pub merge_room: Arc<AtomicU64>,
    folder: PathBuf,
    tables: PathBuf,
    cache: Arc<Cache>,
    descriptors: Arc<DescriptorTable>,
    /// `None` once the store is active.
    cleanup: Mutex<Option<Cleanup>>,
    /// The next id of a file or a run.
    next_id: AtomicU64,
    manifest: Mutex<Manifest>,
    tree: RwLock<Arc<Tree>>,
    /// The batches with lower sequence numbers are complete.
    visible: AtomicU64,
    failure: OnceLock<EngineError>,
    lock: Mutex<Option<File>>,
}

impl Store {
    pub fn new(folder: &Path, options: &DiskOptions, opened: Opened) -> Result<Store, EngineError> {
        let Opened { cache, descriptors, manifest, runs, next_id, cleanup, lock } = opened;
        let files: Vec<Table> = runs.iter().flatten().cloned().collect();
        let next_id = AtomicU64::new(next_id);
        let highest = files.iter().map(Table::get_highest_seqno).max();
        let run = |files| Run::new(next_id.fetch_add(1, Ordering::Relaxed), files);
        let runs = runs.into_iter().map(run).collect();
        let tree = Tree { active: Arc::new(Memtable::new(0)), sealed: None, runs };
        Ok(Store {
            options: options.clone(),
            corruption: Arc::new(CorruptionLatch::open(folder, files)?),
            merge_room: Arc::new(AtomicU64::new(merge_room(&tree.runs, options))),
            folder: folder.to_owned(),
            tables: manifest.folder.join(lsm_tree::file::TABLES_FOLDER),
            cache,
            descriptors,
            cleanup: Mutex::new(Some(cleanup)),
            next_id,
            manifest: Mutex::new(manifest),
            tree: RwLock::new(Arc::new(tree)),
            visible: AtomicU64::new(highest.unwrap_or(0) + 1),
            failure: OnceLock::new(),
            lock: Mutex::new(lock),
        })
    }

    /// Must be called before any file is changed.
    pub fn activate(&self) -> Result<(), EngineError> {
        let mut cleanup = self.cleanup.lock();
        if let Some(pending) = &*cleanup {
            let mut lock = self.lock.lock();
            if lock.is_none() {
                *lock = Some(folder::lock(&self.folder)?);
            }
            pending.run(&mut self.manifest.lock())?;
            self.corruption.activate();
        }
        *cleanup = None;
        Ok(())
    }

    pub fn is_active(&self) -> bool {
        self.cleanup.lock().is_none()
    }

    pub fn tree(&self) -> Arc<Tree> {
        Arc::clone(&self.tree.read())
    }

    /// The tree, and the sequence number below which it has every batch in full.
    pub fn snapshot(&self) -> (Arc<Tree>, SeqNo) {
        let tree = self.tree.read();
        (Arc::clone(&tree), self.visible.load(Ordering::Acquire))
    }

    /// Shows readers the batch `seqno`, which is in the active memtable.
    pub fn publish(&self, seqno: SeqNo) {
        let before = self.visible.swap(seqno + 1, Ordering::Release);
        assert!(before <= seqno, "batches become visible in the order of their sequence numbers");
    }

    /// Runs an action that changes the tree. After any failure but a full disk or a bad block, none
    /// runs again.
    pub fn change<T>(
        &self,
        action: impl FnOnce() -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        self.check_failure()?;
        guarded(action).inspect_err(|error| {
            self.corruption.observe(error);
            if matches!(error, EngineError::Corrupt(_) | EngineError::Fatal(_)) {
                self.failure.get_or_init(|| error.clone());
            }
        })
    }

    fn check_failure(&self) -> Result<(), EngineError> {
        self.failure.get().cloned().map_or(Ok(()), Err)
    }

    /// Replaces the tree with a changed copy. The old one is dropped outside the lock, because that
    /// may delete files.
    pub fn update(&self, change: impl FnOnce(&mut Tree)) {
        let mut current = self.tree.write();
        let mut tree = Tree::clone(&current);
        change(&mut tree);
        let replaced = std::mem::replace(&mut *current, Arc::new(tree));
        drop(current);
        drop(replaced);
    }

    /// Durably changes the runs. `is_flush` says that they then include the sealed memtable.
    pub fn install(
        &self,
        is_flush: bool,
        change: impl FnOnce(&mut Vec<Run>),
    ) -> Result<(), EngineError> {
        self.activate()?;
        let mut manifest = self.manifest.lock();
        self.check_failure()?;
        let before = self.tree();
        let mut runs = before.runs.clone();
        change(&mut runs);
        runs.retain(|run| !run.files.is_empty());
        manifest.prepare(&runs).map_err(translate)?;
        // After a failed switch, either manifest may be in effect, so the files of both must stay.
        set_deleted(&runs, false);
        if let Err(error) = manifest.switch() {
            return Err(self.failure.get_or_init(|| switch_failed(error)).clone());
        }
        // `before` refers to the files meanwhile, so none is deleted between these calls.
        set_deleted(&before.runs, true);
        set_deleted(&runs, false);
        self.merge_room.store(merge_room(&runs, &self.options), Ordering::Relaxed);
        self.update(|tree| {
            tree.runs = runs;
            tree.sealed.take_if(|_| is_flush);
        });
        drop(manifest);
        Ok(())
    }

    pub fn new_id(&self) -> u64 {
        self.next_id.fetch_add(1, Ordering::Relaxed)
    }

    pub fn path_of(&self, id: TableId) -> PathBuf {
        self.tables.join(id.to_string())
    }

    /// Opens a file that was just written. It is deleted when dropped, unless it is installed.
    pub fn open_file(&self, id: TableId, checksum: Checksum) -> Result<Table, EngineError> {
        let (cache, descriptors) = (Arc::clone(&self.cache), Some(Arc::clone(&self.descriptors)));
        let path = self.path_of(id);
        let file = Table::recover(path, checksum, 0, TREE, cache, descriptors, false, false);
        let file = file.map_err(translate)?;
        file.is_deleted.store(true, Ordering::Release);
        metrics::counter!("quorate_storage_file_written_bytes_total").increment(file_bytes(&file));
        Ok(file)
    }

    /// The size at which a new file ends.
    pub fn file_bytes(&self) -> u64 {
        let most = self.free_bytes().map_or(u64::MAX, |bytes| bytes / FREE_BYTES_PER_FILE_BYTE);
        self.grown_file_bytes().min(most).max(self.options.file_bytes)
    }

    fn grown_file_bytes(&self) -> u64 {
        let least = self.options.file_bytes;
        (self.tree().file_bytes() / self.options.tree_files).clamp(least, least * FILE_GROWTH_MAX)
    }

    /// The size of the key span that one merge for garbage rewrites. It stops growing when files do.
    pub fn span_bytes(&self) -> u64 {
        self.grown_file_bytes().max(2 * self.options.file_bytes) * self.options.tree_files
            / SPANS_PER_TREE
    }

    pub fn free_bytes(&self) -> Option<u64> {
        // A new folder does not exist before the first change.
        let device = self.folder.ancestors().find_map(|path| rustix::fs::statvfs(path).ok())?;
        Some(device.f_bavail.saturating_mul(device.f_frsize))
    }

    /// The most bytes that a step of a merge may write.
    pub fn room_for_step(&self) -> Result<u64, EngineError> {
        Ok(self.check_room(2 * MARGIN_BYTES)? / 2)
    }

    /// Returns the free space, and fails if that is less than `needed_bytes`.
    pub fn check_room(&self, needed_bytes: u64) -> Result<u64, EngineError> {
        match self.free_bytes().unwrap_or(u64::MAX) {
            free_bytes if free_bytes < needed_bytes => {
                Err(EngineError::Full { free_bytes, needed_bytes })
            }
            free_bytes => Ok(free_bytes),
        }
    }
}

/// The free space that a merge needs besides the reserve. It frees a file only after it has copied all
/// of it, and reads one file of each run at a time.
fn merge_room(runs: &[Run], options: &DiskOptions) -> u64 {
    let largest = runs.iter().filter_map(|run| run.files.iter().map(file_bytes).max());
    largest.filter(|bytes| *bytes > RESERVED_FILE_FACTOR * options.file_bytes).sum()
}

/// Sets whether the files are deleted when their last reference is dropped.
fn set_deleted(runs: &[Run], is_deleted: bool) {
    for file in runs.iter().flat_map(|run| run.files.iter()) {
        file.is_deleted.store(is_deleted, Ordering::Release);
    }
}
