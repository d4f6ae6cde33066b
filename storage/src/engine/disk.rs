//! The engine on disk: one fjall keyspace.
//!
//! All spaces share one keyspace and are told apart by the first byte of the key. A memtable of a single keyspace holds
//! whole batches, so what survives a crash is always a prefix of the batches, without relying on the order in which
//! several memtables are flushed and the journal is synced; and there is one memtable to flush instead of six.
//!
//! Rules from our measurements of fjall 3.1: no `clear`, no FIFO compaction, no separation of keys and values; a poisoned
//! database or a panic inside it is fatal for the process, which then starts again from what is on disk and lets the
//! journals deliver the rest. A full disk must not get that far, because fjall poisons itself when a write fails: below
//! a reserve of free bytes writes are refused before fjall sees them.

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
use super::{EngineError, KvEngine, KvView, Space, WriteBatch};

/// How often free space is asked for: after this many bytes written, and at every write while the disk is full.
const CHECK_SPACE_EVERY_BYTES: u64 = 4 << 20;

/// Room taken for each of fjall's journal files, which are sparse otherwise: as many bytes as fjall gives them.
const FJALL_JOURNAL_BYTES: u64 = 64 << 20;

/// Rows that are read from disk, and looked up in the cache, together.
const BLOCK_BYTES: u32 = 16 << 10;
/// Keys stored whole among those that share a beginning with the one before. A whole key need not be put together when it
/// is read, and a look-up in a block ends at it.
const RESTART_INTERVAL: u8 = 4;
/// Whether the index and the filter of a file are written in parts, by level. Files are compressed from level 2 on, so one may
/// hold gigabytes of rows. Until an index is written, each of its keys keeps the block that it was read from in memory.
const IS_PARTITIONED: [bool; 3] = [false, false, true];

/// Keys no longer than this are looked up without allocating.
const SHORT_KEY_BYTES: usize = 256;

/// How much is verified to explain a failed write. The process cannot exit before that is done.
const DIAGNOSIS_BYTES: u64 = 2 << 30;

/// How the disk engine uses the machine.
#[derive(Clone, Debug)]
pub struct DiskOptions {
    /// Blocks of rows and indexes kept in memory.
    pub cache_bytes: u64,
    /// Size at which the newest writes are sorted out to a file.
    pub memtable_bytes: u64,
    /// A batch with this many writes goes straight to a file.
    pub ingest_writes: usize,
    /// Threads that flush and compact.
    pub worker_threads: usize,
    /// Writes are refused when the device has less free than this. Room for flushing and compacting what is accepted.
    pub reserve_bytes: u64,
    /// Data files that are kept open.
    pub open_files: usize,
}

impl Default for DiskOptions {
    fn default() -> DiskOptions {
        DiskOptions {
            cache_bytes: 256 << 20,
            memtable_bytes: 64 << 20,
            ingest_writes: 16 << 10,
            // With two or more, fjall's first one spins while the others compact.
            worker_threads: 1,
            reserve_bytes: 128 << 20,
            open_files: 900,
        }
    }
}

/// See the module.
pub struct DiskEngine {
    load_compaction: LoadCompaction,
    database: Database,
    tree: Keyspace,
    folder: PathBuf,
    memtable_bytes: u64,
    ingest_writes: usize,
    reserve_bytes: u64,
    /// Keeps maintenance from writing in the middle of a batch.
    write_lock: Mutex<()>,
    /// Bytes written to fjall's journal since it last sealed a memtable, which is when it trims that journal.
    journal_bytes: AtomicU64,
    /// A batch was ingested since the last call of `compact`.
    is_loading: AtomicBool,
    /// A batch was ingested since compaction was last requested.
    needs_compaction: AtomicBool,
    written_since_check: AtomicU64,
    full: AtomicBool,
    /// Journal files of fjall that have their room.
    roomy: Mutex<HashSet<PathBuf>>,
    memtables: Memtables,
    /// Whether scans must look into the overflow areas. Set before the first long key is written.
    has_long_keys: AtomicBool,
    corruption: Arc<CorruptionLatch>,
}

impl DiskEngine {
    /// Opens or creates the engine in `folder`, which it owns alone.
    pub fn open(folder: &Path, options: &DiskOptions) -> Result<DiskEngine, EngineError> {
        let fatal = |error: std::io::Error| EngineError::Fatal(error.to_string());
        let is_new = folder::prepare(folder).map_err(fatal)?;
        guarded(|| {
            let database = Database::builder(folder)
                .cache_size(options.cache_bytes)
                .max_cached_files(Some(options.open_files))
                .worker_threads(options.worker_threads)
                // Nothing is lost by keeping a batch in the process: until `persist` the journals hold it anyway.
                .manual_journal_persist(true)
                .open()
                .map_err(translate)?;
            let tree = database
                .keyspace("versions", || {
                    KeyspaceCreateOptions::default()
                        .max_memtable_size(u64::MAX) // See `begin_memtable_when_full`.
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
                roomy: Mutex::default(),
                memtables: Memtables::default(),
            };
            engine.take_room_for_journals();
            Ok(engine)
        })
    }

    /// A compaction that meets a corrupt block only poisons fjall, without a reason. So the files are searched for one.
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

    /// Fills the holes of fjall's journal files, so that a disk that somebody else fills from one moment to the next
    /// cannot fail a write that was admitted before.
    fn take_room_for_journals(&self) {
        let mut roomy = self.roomy.lock();
        let files = self.journal_files();
        roomy.retain(|path| files.contains(path));
        for path in files {
            if roomy.contains(&path) {
                continue;
            }
            let flags = rustix::fs::FallocateFlags::KEEP_SIZE;
            let taken = File::options()
                .write(true)
                .open(&path)
                .map(|file| rustix::fs::fallocate(&file, flags, 0, FJALL_JOURNAL_BYTES));
            // A file system without this call, or a full disk: the next check tries again.
            if matches!(taken, Ok(Ok(()))) {
                roomy.insert(path);
            }
        }
    }

    /// Has the system write out fjall's journal. Only to save time: errors show in fjall's own sync.
    fn sync_journal_files(&self) {
        for path in self.journal_files() {
            let _ = File::open(path).and_then(|file| file.sync_data());
        }
    }

    /// Has the next memtable written when this one is full; the more wait for the disk, the larger it may become.
    ///
    /// fjall would leave it to its worker and send it a message with every write until then. A worker that compacts for long
    /// finds its queue full, waits for room in it to ask itself for the flush, and nothing is flushed any more.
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

    /// Refuses when the device is nearly full.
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
        self.take_room_for_journals();
        Ok(())
    }
}

/// The memtables that fjall uses, held so that it never is the last to let go of one.
///
/// It lets go while it has the lock that every read takes, and to free 64 MiB of small rows takes a quarter of a second; the
/// more so if several come together, because an old snapshot had needed them.
#[derive(Default)]
struct Memtables(Mutex<Vec<Arc<dyn Any + Send + Sync>>>);

impl Memtables {
    /// Takes note of the one that is written next, and has those that fjall does not use any more freed elsewhere.
    fn hold(&self, active: Arc<dyn Any + Send + Sync>) {
        let mut held = self.0.lock();
        if !held.last().is_some_and(|last| Arc::ptr_eq(last, &active)) {
            held.push(active);
        }
        let unused: Vec<_> = held.extract_if(.., |one| Arc::strong_count(one) == 1).collect();
        drop(held);
        if !unused.is_empty() {
            // Without a thread they are freed here.
            let _ = std::thread::Builder::new().name("memtables".into()).spawn(|| drop(unused));
        }
    }
}

/// Runs something of fjall's; a panic in it leaves locks poisoned, so it is fatal. Blocks that it caches are not charged to
/// the calling statement.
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
        // A truncated file, or a damaged length in one.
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

/// Calls `action` with the key behind its space's byte.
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
        .map_err(|error| self.diagnose(error))
    }

    fn persist(&self) -> Result<(), EngineError> {
        guarded(|| {
            // fjall syncs under the lock that writers need. Most of the waiting is done before, without the lock.
            self.database.persist(PersistMode::Buffer).map_err(translate)?;
            self.sync_journal_files();
            self.database.persist(PersistMode::SyncAll).map_err(translate)?;
            // fjall's only worker does not flush while it compacts. Memtables would pile up until writes stall.
            let tree = &self.tree.tree;
            if tree.sealed_memtable_count() > usize::from(self.database.active_compactions() == 0) {
                tree.flush(&tree.get_flush_lock(), 0).map_err(|error| translate(error.into()))?;
            }
            Ok(())
        })
        .map_err(|error| self.diagnose(error))
    }

    fn drop_files(&self, space: Space, start: &[u8], end: &[u8]) -> Result<(), EngineError> {
        let range = spaced(space, start)..spaced(space, end);
        guarded(|| self.tree.tree.drop_range(range).map_err(|error| translate(error.into())))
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

    /// Long enough for thousands of writes, more than fjall's worker has room for messages.
    const BUSY: Duration = Duration::from_secs(1);
    const LIMIT: Duration = Duration::from_secs(60);

    #[test]
    fn memtables_are_written_and_let_go_although_the_worker_was_busy_for_long() {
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

    #[test]
    fn a_detached_view_and_its_streams_do_not_keep_later_memtables() {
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
