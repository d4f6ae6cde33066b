//! The disk engine, which stores all data in one keyspace of the fjall LSM tree library.
//!
//! The first byte of each key identifies its `Space`. All spaces share one memtable, which holds
//! whole batches. So a crash always leaves a prefix of the batches, whatever the order of flushes
//! and journal syncs. There is also only one memtable to flush, rather than one per space.
//!
//! With fjall 3.1, the engine uses no `clear`, no FIFO compaction and no key-value separation. A
//! poisoned database or a panic in fjall is fatal: the process restarts from the data on disk, and
//! the Raft journals redeliver the later transactions. fjall poisons the database when a write
//! fails. To prevent that, the engine rejects writes once free space falls below a reserve.

mod folder;
mod ingest;
mod load_compaction;
mod partitioning;
mod reclaim;
mod view;

use std::any::Any;
use std::collections::HashSet;
use std::fs::File;
use std::io::ErrorKind;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use fjall::config::{BlockSizePolicy, PartitioningPolicy, RestartIntervalPolicy};
use fjall::{AbstractTree, Database, Keyspace, KeyspaceCreateOptions, PersistMode, Slice};
use parking_lot::Mutex;

use self::load_compaction::LoadCompaction;
use self::view::DiskView;
use super::corruption::{CorruptionLatch, verify_files};
use super::long_keys;
use super::{Dropped, EngineError, KvEngine, KvView, Space, WriteBatch};

/// Free space is checked after this many bytes are written, and on every write while the disk is
/// full.
const CHECK_SPACE_EVERY_BYTES: u64 = 4 << 20;

/// The disk space that is preallocated for each of fjall's journal files. fjall creates them as
/// sparse files of this length.
const FJALL_JOURNAL_BYTES: u64 = 64 << 20;

/// The size of a data block, the unit of disk reads and of the block cache.
const BLOCK_BYTES: u32 = 16 << 10;
/// One in this many keys of a block is stored without prefix compression. A short interval makes
/// scans and lookups within a block cheaper.
const RESTART_INTERVAL: u8 = 4;
/// For each LSM level, whether the index and the filter of an SSTable are partitioned into blocks.
/// They are partitioned from level 2 on, where files are compressed and one file may hold gigabytes
/// of rows. Partitioning saves memory while compaction builds such a file. Each index key points
/// into the input block that it was read from, and so keeps that block in memory until the key is
/// written. A partitioned index writes its keys one partition at a time, rather than all at the
/// end.
const IS_PARTITIONED: [bool; 3] = [false, false, true];

/// Keys no longer than this are looked up without allocating.
const SHORT_KEY_BYTES: usize = 256;

/// The maximum number of bytes that are checked for corruption after a failed write. The limit
/// exists because the check delays the process's exit.
const DIAGNOSIS_BYTES: u64 = 2 << 30;

/// The disk engine's resource limits.
#[derive(Clone, Debug)]
pub struct DiskOptions {
    /// The size of the block cache.
    pub cache_bytes: u64,
    /// The size at which a memtable is flushed.
    pub memtable_bytes: u64,
    /// A batch with at least this many writes bypasses the memtable, and is written directly as an
    /// SSTable.
    pub ingest_writes: usize,
    /// Threads that flush and compact.
    pub worker_threads: usize,
    /// The free disk space below which writes are rejected. This reserve is for flushing and
    /// compacting the writes that were already accepted.
    pub reserve_bytes: u64,
    /// The most data files that the engine keeps open.
    pub open_files: usize,
}

impl Default for DiskOptions {
    fn default() -> DiskOptions {
        DiskOptions {
            cache_bytes: 256 << 20,
            memtable_bytes: 64 << 20,
            ingest_writes: 16 << 10,
            // Use one worker thread. With two or more, fjall's first worker busy-waits while the
            // others compact.
            worker_threads: 1,
            reserve_bytes: 128 << 20,
            open_files: 900,
        }
    }
}

/// The LSM tree engine.
pub struct DiskEngine {
    load_compaction: LoadCompaction,
    database: Database,
    tree: Keyspace,
    folder: PathBuf,
    memtable_bytes: u64,
    ingest_writes: usize,
    reserve_bytes: u64,
    /// Held while a batch is written, so that maintenance work cannot write in the middle of the
    /// batch.
    write_lock: Mutex<()>,
    /// Bytes written to fjall's journal since a memtable was last sealed. fjall trims its journal
    /// only when it seals a memtable.
    journal_bytes: AtomicU64,
    /// Whether a large batch has been written since the last call of `compact`.
    is_loading: AtomicBool,
    /// Whether a batch has been ingested as an SSTable since compaction was last requested.
    needs_compaction: AtomicBool,
    written_since_check: AtomicU64,
    full: AtomicBool,
    /// The journal files of fjall that are already preallocated.
    preallocated: Mutex<HashSet<PathBuf>>,
    memtables: Memtables,
    /// Whether any key has been too long for fjall. Such keys are stored separately, in overflow
    /// areas, which scans must then read too. The flag is set before the first long key is written.
    has_long_keys: AtomicBool,
    corruption: Arc<CorruptionLatch>,
    written_keys: metrics::Counter,
}

impl DiskEngine {
    /// Opens or creates the engine in `folder`, which must contain nothing else.
    pub fn open(folder: &Path, options: &DiskOptions) -> Result<DiskEngine, EngineError> {
        let fatal = |error: std::io::Error| EngineError::Fatal(error.to_string());
        let is_new = folder::prepare(folder).map_err(fatal)?;
        guarded(|| {
            let database = Database::builder(folder)
                .cache_size(options.cache_bytes)
                .max_cached_files(Some(options.open_files))
                .worker_threads(options.worker_threads)
                // Let fjall buffer writes in memory instead of flushing its own journal after each
                // batch. This is safe, because the Raft journals keep each batch's transactions
                // until `persist` has made them durable.
                .manual_journal_persist(true)
                .open()
                .map_err(translate)?;
            let tree = database
                .keyspace("versions", || {
                    KeyspaceCreateOptions::default()
                        // Disable fjall's own size limit: `begin_memtable_when_full` seals full
                        // memtables instead.
                        .max_memtable_size(u64::MAX)
                        .index_block_partitioning_policy(PartitioningPolicy::new(IS_PARTITIONED))
                        .filter_block_partitioning_policy(PartitioningPolicy::new(IS_PARTITIONED))
                        .data_block_size_policy(BlockSizePolicy::all(BLOCK_BYTES))
                        .data_block_restart_interval_policy(RestartIntervalPolicy::all(
                            RESTART_INTERVAL,
                        ))
                })
                .map_err(translate)?;
            if is_new {
                folder::sync_created(folder).map_err(fatal)?;
            }
            let has_long_keys = tree.range([long_keys::OVERFLOW_FLAG]..).next().is_some();
            let engine = DiskEngine {
                load_compaction: LoadCompaction::start(database.clone(), tree.clone())?,
                has_long_keys: AtomicBool::new(has_long_keys),
                corruption: Arc::new(CorruptionLatch::open(folder, &tree)?),
                database,
                tree,
                folder: folder.to_owned(),
                memtable_bytes: options.memtable_bytes,
                ingest_writes: options.ingest_writes,
                reserve_bytes: options.reserve_bytes,
                write_lock: Mutex::default(),
                journal_bytes: AtomicU64::new(0),
                is_loading: AtomicBool::new(false),
                needs_compaction: AtomicBool::new(false),
                written_since_check: AtomicU64::new(CHECK_SPACE_EVERY_BYTES),
                full: AtomicBool::new(false),
                preallocated: Mutex::default(),
                memtables: Memtables::default(),
                written_keys: metrics::counter!("quorate_storage_written_keys_total"),
            };
            engine.preallocate_journals();
            Ok(engine)
        })
    }

    /// Searches the files for a corrupt block. Returns a corruption error if it finds one, and
    /// `error` otherwise. The search is needed because, when a compaction reads a corrupt block,
    /// fjall reports only that the database is poisoned.
    fn diagnose(&self, error: EngineError) -> EngineError {
        let mut total = 0;
        let verified = self.verify(&mut |bytes| {
            total += bytes;
            total < DIAGNOSIS_BYTES
        });
        verified.err().filter(|found| matches!(found, EngineError::Corrupt(_))).unwrap_or(error)
    }

    /// fjall's journal files.
    fn journal_files(&self) -> Vec<PathBuf> {
        let Ok(entries) = std::fs::read_dir(&self.folder) else {
            return Vec::new();
        };
        let paths = entries.filter_map(|entry| Some(entry.ok()?.path()));
        paths.filter(|path| path.extension().is_some_and(|end| end == "jnl")).collect()
    }

    /// Preallocates fjall's sparse journal files, so that an accepted write cannot fail when
    /// another process suddenly fills the disk.
    fn preallocate_journals(&self) {
        let mut preallocated = self.preallocated.lock();
        let files = self.journal_files();
        preallocated.retain(|path| files.contains(path));
        for path in files {
            if preallocated.contains(&path) {
                continue;
            }
            let flags = rustix::fs::FallocateFlags::KEEP_SIZE;
            let taken = File::options()
                .write(true)
                .open(&path)
                .map(|file| rustix::fs::fallocate(&file, flags, 0, FJALL_JOURNAL_BYTES));
            // Preallocation fails if the file system lacks `fallocate` or the disk is full. The
            // next space check then tries again.
            if matches!(taken, Ok(Ok(()))) {
                preallocated.insert(path);
            }
        }
    }

    /// Syncs fjall's journal files in advance. Errors are ignored, because fjall's own sync reports
    /// them.
    fn sync_journal_files(&self) {
        for path in self.journal_files() {
            let _ = File::open(path).and_then(|file| file.sync_data());
        }
    }

    /// Seals the active memtable when it is full. The size limit grows with the number of memtables
    /// that await a flush.
    ///
    /// This replaces fjall's own size check. Once the memtable is full, that check asks the worker
    /// thread to seal it, and repeats the request with every write. During a long compaction those
    /// requests fill the worker's queue. The worker then deadlocks when it adds a flush to its own
    /// queue.
    fn begin_memtable_when_full(&self) -> Result<(), fjall::Error> {
        let waiting = self.tree.sealed_memtable_count() as u64;
        let size = self.tree.tree.active_memtable().size();
        if size.max(self.journal_bytes.load(Ordering::Relaxed))
            > self.memtable_bytes * (waiting + 1)
        {
            self.seal_memtable()?;
        }
        Ok(())
    }

    fn seal_memtable(&self) -> Result<(), fjall::Error> {
        if self.tree.rotate_memtable()? {
            self.journal_bytes.store(0, Ordering::Relaxed);
            self.memtables.hold(self.tree.tree.active_memtable());
        }
        Ok(())
    }
}

/// Extra references to fjall's memtables, so that fjall never drops a memtable's last reference.
///
/// Otherwise fjall would free memtables under the lock that every read takes. Freeing 64 MiB of
/// small rows takes a quarter of a second, and several memtables may be freed at once when an old
/// snapshot ends.
#[derive(Default)]
struct Memtables(Mutex<Vec<Arc<dyn Any + Send + Sync>>>);

impl Memtables {
    /// Keeps a reference to the active memtable. Memtables that fjall no longer uses are freed on a
    /// separate thread.
    fn hold(&self, active: Arc<dyn Any + Send + Sync>) {
        let mut held = self.0.lock();
        if !held.last().is_some_and(|last| Arc::ptr_eq(last, &active)) {
            held.push(active);
        }
        let unused: Vec<_> = held.extract_if(.., |one| Arc::strong_count(one) == 1).collect();
        drop(held);
        if !unused.is_empty() {
            // If the thread cannot start, the memtables are freed here.
            let _ = std::thread::Builder::new().name("memtables".into()).spawn(|| drop(unused));
        }
    }
}

/// Runs a call into fjall. A panic becomes a fatal error, because it leaves fjall's locks poisoned.
/// Blocks that fjall caches are not charged to the calling statement's memory limit.
fn guarded<T>(action: impl FnOnce() -> Result<T, EngineError>) -> Result<T, EngineError> {
    limits::uncharged(|| catch_unwind(AssertUnwindSafe(action))).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("unknown");
        Err(EngineError::Fatal(format!("panic: {text}")))
    })
}

fn translate(error: fjall::Error) -> EngineError {
    match &error {
        fjall::Error::Locked => EngineError::Locked,
        fjall::Error::Poisoned => EngineError::Fatal(
            "the engine rejects writes after an earlier write failure".to_owned(),
        ),
        // These I/O errors mean corruption: a file is truncated, or a length field in it is
        // damaged.
        fjall::Error::Io(io) | fjall::Error::Storage(fjall::LsmError::Io(io))
            if matches!(io.kind(), ErrorKind::UnexpectedEof | ErrorKind::InvalidData) =>
        {
            EngineError::Corrupt(error.to_string())
        }
        fjall::Error::Io(_) | fjall::Error::KeyspaceDeleted => {
            EngineError::Fatal(error.to_string())
        }
        fjall::Error::Storage(inner) if std::error::Error::source(inner).is_some() => {
            EngineError::Fatal(error.to_string())
        }
        _ => EngineError::Corrupt(error.to_string()),
    }
}

/// Calls `action` with the key prefixed by its space's byte.
fn with_spaced_key<T>(space: Space, key: &[u8], action: impl FnOnce(&[u8]) -> T) -> T {
    let mut short = [0; SHORT_KEY_BYTES];
    if key.len() < SHORT_KEY_BYTES {
        short[0] = space as u8;
        short[1..=key.len()].copy_from_slice(key);
        return action(&short[..=key.len()]);
    }
    action(&spaced(space, key))
}

fn spaced(space: Space, key: &[u8]) -> Vec<u8> {
    let mut spaced = Vec::with_capacity(key.len() + 1);
    spaced.push(space as u8);
    spaced.extend_from_slice(key);
    spaced
}

fn look_up(
    space: Space,
    key: &[u8],
    get: impl FnOnce(&[u8]) -> fjall::Result<Option<Slice>>,
) -> Result<Option<Bytes>, EngineError> {
    let get = |key: &[u8]| guarded(|| get(key).map_err(translate));
    if !long_keys::is_long(key) {
        return Ok(with_spaced_key(space, key, get)?.map(|value| Bytes::copy_from_slice(&value)));
    }
    let Some(stored) = get(&long_keys::stored_key(space, key))? else { return Ok(None) };
    Ok(Some(Bytes::copy_from_slice(long_keys::split(&stored)?.1)))
}

impl KvEngine for DiskEngine {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        look_up(space, key, |key| self.tree.get(key))
            .inspect_err(|error| self.corruption.observe(error))
    }

    fn view(&self) -> Box<dyn KvView> {
        let snapshot = self.database.snapshot();
        let has_long_keys = self.has_long_keys.load(Ordering::SeqCst);
        let (tree, corruption) = (self.tree.clone(), Arc::clone(&self.corruption));
        Box::new(DiskView::new(snapshot, tree, has_long_keys, corruption))
    }

    fn write(&self, batch: &WriteBatch) -> Result<(), EngineError> {
        self.check_space(batch.size_bytes() as u64)?;
        guarded(|| {
            let _writing = self.write_lock.lock();
            if self.should_ingest(batch) {
                return self.ingest_batch(batch).map_err(translate);
            }
            self.is_loading
                .fetch_or(batch.size_bytes() >= ingest::LOAD_BATCH_BYTES, Ordering::Relaxed);
            let mut writes = self.database.batch();
            for write in batch.writes() {
                if long_keys::is_long(write.key) {
                    self.has_long_keys.store(true, Ordering::SeqCst);
                    let key = long_keys::stored_key(write.space, write.key);
                    match write.value.map(|value| long_keys::stored_value(write.key, value)) {
                        Some(value) => writes.insert(&self.tree, key, value),
                        None => writes.remove(&self.tree, key),
                    }
                    continue;
                }
                match write.value {
                    Some(value) => writes.insert(&self.tree, write.spaced_key, value),
                    None => writes.remove(&self.tree, write.spaced_key),
                }
            }
            self.begin_memtable_when_full().map_err(translate)?;
            self.memtables.hold(self.tree.tree.active_memtable());
            self.journal_bytes.fetch_add(batch.size_bytes() as u64, Ordering::Relaxed);
            writes.commit().map_err(translate)
        })
        .inspect(|()| self.written_keys.increment(batch.len() as u64))
        .map_err(|error| self.diagnose(error))
    }

    /// Fails if writing `batch_bytes` would leave less free disk space than `reserve_bytes`.
    fn check_space(&self, batch_bytes: u64) -> Result<(), EngineError> {
        let written = self.written_since_check.fetch_add(batch_bytes, Ordering::Relaxed);
        if written + batch_bytes < CHECK_SPACE_EVERY_BYTES && !self.full.load(Ordering::Relaxed) {
            return Ok(());
        }
        let Some(free_bytes) = self.free_bytes() else {
            return Ok(());
        };
        let needed_bytes = self.reserve_bytes + batch_bytes;
        let full = free_bytes < needed_bytes;
        self.full.store(full, Ordering::Relaxed);
        if full {
            return Err(EngineError::Full { free_bytes, needed_bytes });
        }
        self.written_since_check.store(0, Ordering::Relaxed);
        self.preallocate_journals();
        Ok(())
    }

    fn persist(&self) -> Result<(), EngineError> {
        guarded(|| {
            // fjall's own sync blocks writers while it runs. So sync most of the data first,
            // without holding fjall's lock, which leaves fjall's sync little to write.
            self.database.persist(PersistMode::Buffer).map_err(translate)?;
            self.sync_journal_files();
            self.database.persist(PersistMode::SyncAll).map_err(translate)?;
            // Flush the sealed memtables here if they are piling up. fjall's only worker does not
            // flush while it compacts, and writes would eventually stall.
            let tree = &self.tree.tree;
            if tree.sealed_memtable_count() > usize::from(self.database.active_compactions() == 0) {
                tree.flush(&tree.get_flush_lock(), 0).map_err(|error| translate(error.into()))?;
            }
            Ok(())
        })
        .map_err(|error| self.diagnose(error))
    }

    fn drop_files(&self, space: Space, start: &[u8], end: &[u8]) -> Result<Dropped, EngineError> {
        let range = spaced(space, start)..spaced(space, end);
        guarded(|| self.tree.tree.drop_range(range).map_err(|error| translate(error.into())))?;
        Ok(Dropped::default())
    }

    fn file_ranges(&self, space: Space) -> Vec<(Bytes, Bytes)> {
        let own = |key: &[u8]| key.strip_prefix(&[space as u8]).map(Bytes::copy_from_slice);
        let version = self.tree.tree.current_version();
        let ranges = version.iter_tables().map(|file| &file.metadata.key_range);
        ranges.filter_map(|keys| own(keys.min()).zip(own(keys.max()))).collect()
    }

    fn is_congested(&self) -> bool {
        let tree = &self.tree.tree;
        tree.l0_run_count() >= ingest::CONGESTED_RUNS || tree.sealed_memtable_count() >= 2
    }

    fn compact(&self) -> Result<bool, EngineError> {
        self.check_space(0)?;
        guarded(|| {
            self.load_compaction.check()?;
            self.compact_after_load().map_err(translate)
        })
        .map_err(|error| self.diagnose(error))
    }

    fn reclaim(&self, garbage_bytes: u64) -> Result<bool, EngineError> {
        self.check_space(0)?;
        guarded(|| self.compact_fully(garbage_bytes).map_err(translate))
            .map_err(|error| self.diagnose(error))
    }

    fn approximate_bytes(&self) -> u64 {
        self.database.disk_space().unwrap_or_else(|_| self.tree.disk_space())
    }

    fn free_bytes(&self) -> Option<u64> {
        let device = rustix::fs::statvfs(&self.folder).ok()?;
        Some(device.f_bavail.saturating_mul(device.f_frsize))
    }

    fn reserve_bytes(&self) -> u64 {
        self.reserve_bytes
    }

    fn corruption(&self) -> Option<String> {
        self.corruption.reason()
    }

    fn verify(&self, proceed: &mut dyn FnMut(u64) -> bool) -> Result<(), EngineError> {
        guarded(|| verify_files(&self.tree, proceed))
            .inspect_err(|error| self.corruption.observe(error))
    }

    fn name(&self) -> &'static str {
        "disk"
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Bound;
    use std::time::{Duration, Instant};

    use protocol::storage::Direction;

    use super::*;

    /// How long the test blocks flushes. This leaves time for thousands of writes, enough to
    /// overflow the queue of fjall's worker thread.
    const BUSY: Duration = Duration::from_secs(1);
    const LIMIT: Duration = Duration::from_secs(60);

    #[test]
    fn memtables_are_flushed_and_freed_once_flushing_resumes() {
        let folder = tempfile::tempdir().expect("a temporary directory can be made");
        let options =
            DiskOptions { memtable_bytes: 64 << 10, reserve_bytes: 0, ..Default::default() };
        let engine = DiskEngine::open(folder.path(), &options).expect("opened");
        let write = |number: u32| {
            let mut batch = WriteBatch::new();
            batch.put(Space::Latest, &number.to_be_bytes(), &[&[7; 4 << 10]]);
            engine.write(&batch).expect("written");
        };
        write(0);
        let first = Arc::downgrade(&engine.memtables.0.lock()[0]);
        let tree = engine.tree.clone();
        let busy = std::thread::spawn(move || {
            let _flushing = tree.tree.get_flush_lock();
            std::thread::sleep(BUSY);
        });
        let begun = Instant::now();
        for number in 1.. {
            write(number);
            if first.strong_count() == 0 {
                break;
            }
            assert!(begun.elapsed() < LIMIT, "the first is held after {number} writes");
        }
        busy.join().expect("the thread has ended");
    }

    /// The snapshot is first detached from the engine with `detach`.
    #[test]
    fn long_lived_snapshot_does_not_pin_newer_memtables() {
        let folder = tempfile::tempdir().expect("a temporary directory can be made");
        let options =
            DiskOptions { memtable_bytes: 64 << 10, reserve_bytes: 0, ..Default::default() };
        let engine = DiskEngine::open(folder.path(), &options).expect("opened");
        let write = |byte: u8| {
            let mut batch = WriteBatch::new();
            batch.put(Space::Latest, b"key", &[&[byte; 4 << 10]]);
            engine.write(&batch).expect("written");
        };
        write(1);
        let view = engine.view();
        let mut pairs =
            view.range(Space::Latest, Bound::Unbounded, Bound::Unbounded, Direction::Ascending);
        view.detach();
        (0..100).for_each(|_| write(2));
        let (later, begun) = (Arc::downgrade(&engine.tree.tree.active_memtable()), Instant::now());
        while later.strong_count() > 0 {
            write(2);
            assert!(begun.elapsed() < LIMIT, "a memtable from after the view is still held");
        }
        let first = [1; 4 << 10];
        assert_eq!(view.get(Space::Latest, b"key").expect("read").as_deref(), Some(&first[..]));
        assert_eq!(pairs.next().expect("read"), Some((&b"key"[..], &first[..])));
    }
}
