//! The paged engine: keeps each key space as a tree of packed pages, stored in a base engine.
//!
//! ```text
//!  write ──▶ leaf: page + delta (dirty, in memory) ──checkpoint──▶ base engine: one record per page
//!  read  ──▶ root ▶ inner nodes ▶ leaf             ◀──page cache──              and per delta
//! ```
//!
//! A leaf is an immutable page of sorted pairs and a small *delta* of later changes. A write changes
//! only the delta, until the delta is large enough to be merged into new pages. A checkpoint stores
//! a changed delta without its page. The journals are the write-ahead log, so the engine has none.
//!
//! # Rules
//!
//! 1. A clean node equals its records in the base engine, and no checkpoint changes those while the
//!    node is part of the current trees. The same holds for the *separate page* of a dirty leaf. All
//!    else of a dirty node is in memory.
//! 2. A checkpoint is one atomic batch of the base engine, and holds whole batches of this engine.
//!    After a crash, the trees are those of one checkpoint.
//! 3. A view holds the roots and a view of the base engine, taken together. The writer copies the
//!    nodes that a view refers to before it changes them.
//! 4. Until [`KvEngine::enable_pages`] is called, all calls pass through to the base engine, which
//!    then has the *row layout*: one key for each pair. A restore writes that layout.
//! 5. Dirty nodes have a memory limit. A batch that would exceed it is [written through](write_through).
//!    So is a large value, which is then in a file before the next one enters the memory.
//! 6. The writes to a node that cannot be read may be [kept aside](aside).
//!
//! Locks are taken in the order `checkpointing`, `writer`, `current`.

mod areas;
mod aside;
mod cache;
mod checkpoint;
mod columns;
mod conversion;
mod filter;
mod holes;
mod live_rows;
mod node;
mod page;
mod range_drop;
mod read_ahead;
pub mod read_counts;
mod read_pool;
mod records;
mod repair;
mod sample;
mod scan;
#[cfg(test)]
mod scattered_tests;
#[cfg(test)]
mod tests;
mod update;
mod view;
mod write_through;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use protocol::key::table_of;
use protocol::storage::ExpectedReads;

use self::areas::Areas;
use self::cache::{Admission, Cache};
pub(crate) use self::holes::{Contents, Holes};
use self::node::{Child, Epoch, Tree};
use self::read_ahead::ReadAhead;
use self::read_pool::ReadPool;
use self::records::Loader;
use self::repair::LostNode;
pub use self::sample::PageSample;
use self::update::{Changes, Room, Updater};
use self::view::{PagedView, Snapshot};
use self::write_through::FrozenBase;
use super::disk::DiskEngine;
use super::{EngineError, KeyRange, KvEngine, KvView, Space, ValueSink, WriteBatch};

/// The writer itself runs a checkpoint at no more than this multiple of the sizes that request one.
const DIRTY_LIMIT: usize = 3;
/// The cache has this many *shares*. The last one is kept for a batch that begins just below the limit.
const CACHE_SHARES: usize = 6;
/// However small the cache is, dirty nodes may take this much memory before a checkpoint.
const DIRTY_BYTES_MIN: usize = 16 << 20;
/// However large it is, they take at most this multiple of `PageOptions::checkpoint_bytes`. A replay
/// must load them all again.
const DIRTY_BYTES_PER_WRITTEN_BYTE: usize = 4;

/// The sizes of the paged engine. They may change between starts.
#[derive(Clone, Debug)]
pub struct PageOptions {
    /// The capacity of the page cache, which includes the dirty nodes.
    pub cache_bytes: usize,
    /// The largest page that holds more than one pair.
    pub page_bytes: usize,
    /// A larger delta is merged into its page.
    pub delta_bytes: usize,
    /// The most children of an inner node; at least 2.
    pub fanout: usize,
    /// A checkpoint is requested after writes of this size, which bounds the replay after a crash. It
    /// is also requested when dirty nodes take two thirds of the cache.
    pub checkpoint_bytes: usize,
    /// A batch with a larger value is written through, unless the disk is full.
    pub large_value_bytes: usize,
    /// Whether scans keep copies of the [live rows](live_rows) among many tombstones.
    pub copies_live_rows: bool,
    /// The most threads that [read pages ahead](read_ahead). With zero, each caller reads its own.
    pub read_threads: usize,
    /// The most threads that share the work for one batch, by key range.
    pub write_threads: usize,
    /// The least number of keys for each of them.
    pub keys_per_thread: usize,
}

impl Default for PageOptions {
    fn default() -> PageOptions {
        PageOptions {
            cache_bytes: 64 << 20,
            page_bytes: 16 << 10,
            delta_bytes: 2 << 10,
            fanout: 64,
            checkpoint_bytes: 128 << 20,
            large_value_bytes: usize::MAX,
            copies_live_rows: true,
            read_threads: 0,
            write_threads: 1,
            keys_per_thread: 2_048,
        }
    }
}

impl PageOptions {
    /// The number of threads that are worth starting for `keys`, if `most` are available.
    fn threads_for(&self, keys: usize, most: usize) -> usize {
        (keys / self.keys_per_thread).min(most).max(1)
    }

    /// The memory of dirty nodes at which a checkpoint is requested.
    fn dirty_bytes(&self) -> usize {
        let most = self.checkpoint_bytes.saturating_mul(DIRTY_BYTES_PER_WRITTEN_BYTE);
        (self.cache_bytes / 3 * 2).max(self.dirty_share()).min(most)
    }

    /// The memory of dirty nodes at which the next batch waits for a checkpoint.
    fn dirty_limit(&self) -> usize {
        let shares = self.cache_bytes / CACHE_SHARES * (CACHE_SHARES - 1);
        shares.max(DIRTY_LIMIT * self.dirty_share()).min(DIRTY_LIMIT * self.dirty_bytes())
    }

    /// The memory that one batch may add beyond [`PageOptions::dirty_limit`].
    fn dirty_share(&self) -> usize {
        (self.cache_bytes / CACHE_SHARES).max(self.checkpoint_bytes.min(DIRTY_BYTES_MIN))
    }

    /// Sizes for tests and simulations, with which a few rows already cause splits, evictions and
    /// checkpoints.
    pub fn tiny() -> PageOptions {
        PageOptions {
            cache_bytes: 16 << 10,
            page_bytes: 384,
            delta_bytes: 160,
            fanout: 4,
            checkpoint_bytes: 16 << 10,
            large_value_bytes: usize::MAX,
            copies_live_rows: true,
            read_threads: 0,
            write_threads: 1,
            keys_per_thread: 2_048,
        }
    }
}

/// How much of the data is in pages.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Rows,
    /// The pairs below `key` of `space`, and those of all earlier spaces, are in pages.
    Converting {
        space: Space,
        key: Bytes,
    },
    /// All pairs are in pages, but the base engine may still hold converted rows.
    Cleaning,
    Pages,
}

impl Stage {
    fn is_paged(&self, space: Space, key: &[u8]) -> bool {
        match self {
            Stage::Rows => false,
            Stage::Converting { space: next, key: first } => (space, key) < (*next, &first[..]),
            Stage::Cleaning | Stage::Pages => true,
        }
    }

    fn has_rows(&self) -> bool {
        matches!(self, Stage::Rows | Stage::Converting { .. })
    }
}

/// One state of the engine.
#[derive(Clone, Default)]
struct Roots {
    trees: [Option<Tree>; Space::COUNT],
    stage: Stage,
    areas: Areas,
    /// The last checkpoint that the state includes.
    stored: Epoch,
    frozen: Option<FrozenBase>,
    /// The nodes that wait for a [`repair`]. Their ranges refuse writes, except within holes.
    lost: Vec<Arc<LostNode>>,
    /// `None` if there are no holes.
    holes: Option<Arc<Holes>>,
}

impl Roots {
    fn trees(&self) -> impl Iterator<Item = (Space, &Tree)> {
        Space::paged().filter_map(|space| Some((space, self.trees[space.index()].as_ref()?)))
    }

    #[inline]
    fn hole_at(&self, space: Space, key: &[u8]) -> Option<Contents> {
        self.holes.as_ref()?.at(space, key)
    }

    /// See [`Holes::redirect`].
    fn redirect(&self, batch: &WriteBatch) -> Option<WriteBatch> {
        self.holes.as_ref()?.redirect(batch)
    }

    fn is_dirty(&self) -> bool {
        self.trees.iter().flatten().any(|tree| matches!(tree.root, Child::Dirty(_)))
    }
}

/// The part of the engine that its views need too.
struct Shared {
    base: Arc<dyn KvEngine>,
    cache: Cache,
    /// See [`PageOptions::page_bytes`].
    page_bytes: usize,
    /// See [`PageOptions::copies_live_rows`].
    copies_live_rows: bool,
    pool: ReadPool,
    /// How often a batch was written through. A reader that is older than such a batch trusts only
    /// its view.
    through_writes: AtomicU64,
}

impl Shared {
    fn loader(&self, roots: &Roots) -> Loader<'_> {
        let (stored, areas) = (roots.stored, roots.areas.clone());
        Loader {
            shared: self,
            stored,
            areas,
            view: None,
            admission: Admission::Clock,
            before_load: None,
        }
    }
}

struct Writer {
    epoch: Epoch,
    /// The changes that no checkpoint has stored yet.
    changes: Changes,
    /// Whether a checkpoint has panicked. No later one may store that state.
    is_torn: bool,
    /// Set while a checkpoint or a write-through runs. It stays set after a panic there.
    is_storing: bool,
}

impl Writer {
    /// Fails after a panic in a checkpoint, which may have lost track of what the base engine
    /// holds. The caller must hold `checkpointing`.
    fn check_for_storing(&mut self) -> Result<(), EngineError> {
        self.is_torn |= self.is_storing;
        self.check()
    }

    fn check(&self) -> Result<(), EngineError> {
        match self.is_torn {
            true => Err(EngineError::Fatal("an earlier write has failed".to_owned())),
            false => Ok(()),
        }
    }
}

/// The engine that stores packed pages in a base engine.
pub struct PagedEngine {
    shared: Arc<Shared>,
    options: PageOptions,
    /// Held while the base engine is written.
    checkpointing: Mutex<()>,
    writer: Mutex<Writer>,
    current: RwLock<Arc<Roots>>,
    wants_checkpoint: AtomicBool,
    needs_checkpoint: AtomicBool,
    /// How many parts of checkpoints the base engine has taken.
    stored_parts: AtomicU64,
    /// The memory of the nodes that the last batch made dirty.
    dirtied_bytes: AtomicUsize,
    /// Whether this process has begun to remove the converted rows that remain.
    is_removing_rows: AtomicBool,
}

impl PagedEngine {
    /// Opens the data in `base`, which may have either layout.
    pub fn open(
        base: Arc<dyn KvEngine>,
        options: &PageOptions,
    ) -> Result<PagedEngine, EngineError> {
        let roots = records::read_root(base.as_ref())?;
        let writer = Writer {
            epoch: roots.stored + 1,
            changes: Changes::default(),
            is_torn: false,
            is_storing: false,
        };
        let engine = PagedEngine {
            shared: Arc::new(Shared {
                base,
                cache: Cache::new(options.cache_bytes),
                page_bytes: options.page_bytes,
                copies_live_rows: options.copies_live_rows,
                pool: ReadPool::new(options.read_threads),
                through_writes: AtomicU64::new(0),
            }),
            options: options.clone(),
            checkpointing: Mutex::default(),
            writer: Mutex::new(writer),
            current: RwLock::new(Arc::new(roots)),
            wants_checkpoint: AtomicBool::new(false),
            needs_checkpoint: AtomicBool::new(false),
            stored_parts: AtomicU64::new(0),
            dirtied_bytes: AtomicUsize::new(0),
            is_removing_rows: AtomicBool::new(false),
        };
        if engine.roots().trees[Space::Aside.index()].is_some() {
            engine.load_holes()?;
        }
        Ok(engine)
    }

    /// The number of threads that should prepare a batch for `keys`.
    pub(crate) fn threads_for(&self, keys: usize) -> usize {
        self.options.threads_for(keys, self.options.write_threads)
    }

    fn roots(&self) -> Arc<Roots> {
        Arc::clone(&self.current.read())
    }

    /// Makes `roots` the current state. The caller must hold the writer lock.
    fn publish(&self, roots: Roots) {
        let replaced = std::mem::replace(&mut *self.current.write(), Arc::new(roots));
        drop(replaced);
    }

    fn snapshot(&self) -> Snapshot {
        Snapshot::new(&self.shared, &self.current.read())
    }

    fn updater(&self, roots: &Roots, writer: &Writer) -> Updater<'_> {
        let (loader, changes) = (self.shared.loader(roots), Changes::default());
        let (options, epoch) = (&self.options, writer.epoch);
        Updater { engine: self, loader, options, epoch, changes, room: None, threads: 1 }
    }

    fn record(&self, writer: &mut Writer, changes: Changes) {
        writer.changes.add(changes);
        self.note_dirty_bytes(writer);
    }

    fn note_dirty_bytes(&self, writer: &Writer) {
        let Changes { pinned_bytes, written_bytes, .. } = writer.changes;
        let (options, dirty_bytes) = (&self.options, pinned_bytes + written_bytes);
        let fill =
            (written_bytes / options.checkpoint_bytes).max(dirty_bytes / options.dirty_bytes());
        let is_at_limit = written_bytes / options.checkpoint_bytes >= DIRTY_LIMIT
            || dirty_bytes >= options.dirty_limit();
        self.wants_checkpoint.store(fill >= 1, Ordering::Relaxed);
        self.needs_checkpoint.store(is_at_limit, Ordering::Relaxed);
        self.shared.cache.set_dirty_bytes(dirty_bytes);
    }

    /// Bounds the memory of dirty nodes: waits for the running checkpoint, or runs one.
    fn limit_dirty_bytes(&self) -> Result<(), EngineError> {
        if self.needs_checkpoint.load(Ordering::Relaxed) {
            let checkpointing = self.checkpointing.lock();
            if self.needs_checkpoint.load(Ordering::Relaxed) {
                self.checkpoint(&checkpointing)?;
            }
        }
        Ok(())
    }

    /// Needs no disk space until the dirty nodes reach their limit, so a node can replay its journals
    /// on a full disk.
    fn write_pages(&self, batch: &WriteBatch) -> Result<(), EngineError> {
        self.limit_dirty_bytes()?;
        if batch.has_value_above(self.options.large_value_bytes)
            && self.check_space(batch.size_bytes() as u64).is_ok()
        {
            self.dirtied_bytes.store(batch.size_bytes(), Ordering::Relaxed);
        } else if self.write_in_memory(batch)? {
            return Ok(());
        }
        metrics::counter!("quorate_storage_streamed_batches_total").increment(1);
        let checkpointing = self.checkpointing.lock();
        let stage = self.current.read().stage.clone();
        self.write_through(batch, stage, &checkpointing)
    }

    /// Returns `false`, and changes nothing, if the nodes that `batch` changes take too much memory.
    fn write_in_memory(&self, batch: &WriteBatch) -> Result<bool, EngineError> {
        let mut writer = self.writer.lock();
        writer.check()?;
        let Changes { pinned_bytes, written_bytes, .. } = writer.changes;
        let room_bytes = self.options.dirty_limit().saturating_sub(pinned_bytes + written_bytes)
            + self.options.dirty_share();
        if batch.size_bytes() > room_bytes {
            self.dirtied_bytes.store(batch.size_bytes(), Ordering::Relaxed);
            return Ok(false);
        }
        let mut roots = Roots::clone(&self.roots());
        let (room, threads) = (Room::new(room_bytes), self.options.write_threads);
        let mut updater = Updater { room: Some(&room), threads, ..self.updater(&roots, &writer) };
        let redirected = roots.redirect(batch);
        updater.write(&mut roots, redirected.as_ref().unwrap_or(batch).writes(), None)?;
        self.dirtied_bytes.store(updater.changes.pinned_bytes, Ordering::Relaxed);
        if updater.is_out_of_room() {
            return Ok(false);
        }
        self.publish(roots);
        self.record(&mut writer, updater.changes);
        Ok(true)
    }
}

impl KvEngine for PagedEngine {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let current = self.current.read();
        if current.stage == Stage::Rows && current.frozen.is_none() {
            return self.shared.base.get(space, key);
        }
        if current.stage.is_paged(space, key) && current.hole_at(space, key).is_none() {
            let Some(tree) = &current.trees[space.index()] else { return Ok(None) };
            if let Some(value) = tree.root.with_leaf(key, &|leaf| leaf.get(key)) {
                read_counts::note_hit(space, key);
                return Ok(value);
            }
        }
        drop(current);
        self.snapshot().get(space, key)
    }

    fn get_ascending(
        &self,
        space: Space,
        keys: &[&[u8]],
        found: ValueSink<'_>,
    ) -> Result<bool, EngineError> {
        let snapshot = self.snapshot();
        if snapshot.roots.holes.is_some()
            && keys.iter().any(|key| snapshot.roots.hole_at(space, key).is_some())
        {
            keys.iter().try_for_each(|key| found(snapshot.get(space, key)?.as_deref()))?;
            return Ok(true);
        }
        let tree = snapshot.roots.trees[space.index()].as_ref();
        let Some(tree) = tree.filter(|_| !snapshot.roots.stage.has_rows()) else {
            return Ok(false);
        };
        let ahead = ReadAhead::new(self, space, keys);
        let before_load = |name: &[u8]| ahead.before_load(name);
        let loader = Loader { before_load: Some(&before_load), ..snapshot.loader() };
        for keys in keys.chunk_by(|one, next| table_of(one) == table_of(next)) {
            read_counts::counted(space, keys[0], keys.len(), || {
                loader.get_ascending(&tree.root, tree.place(space), keys, found)
            })?;
        }
        Ok(true)
    }

    fn load_pages(&self, reads: ExpectedReads<'_>) {
        read_ahead::load_pages(self, reads);
    }

    fn view(&self) -> Box<dyn KvView> {
        Box::new(PagedView(Arc::new(self.snapshot())))
    }

    fn write(&self, batch: &WriteBatch) -> Result<(), EngineError> {
        if self.current.read().stage.has_rows() {
            let checkpointing = self.checkpointing.lock();
            let stage = self.current.read().stage.clone();
            match stage {
                Stage::Rows => return self.shared.base.write(batch),
                Stage::Converting { .. } => {
                    return self.write_through(batch, stage, &checkpointing);
                }
                Stage::Cleaning | Stage::Pages => {}
            }
        }
        self.write_pages(batch).inspect(|()| self.extend_holes())
    }

    fn check_space(&self, bytes: u64) -> Result<(), EngineError> {
        self.shared.base.check_space(bytes)
    }

    fn persist(&self) -> Result<(), EngineError> {
        let checkpointing = self.checkpointing.lock();
        self.checkpoint(&checkpointing)?;
        drop(checkpointing);
        self.shared.base.persist()
    }

    fn should_persist(&self) -> bool {
        self.wants_checkpoint.load(Ordering::Relaxed)
    }

    fn dirty_bytes(&self) -> u64 {
        let Changes { pinned_bytes, written_bytes, .. } = self.writer.lock().changes;
        (pinned_bytes + written_bytes) as u64
    }

    fn checkpoint_steps(&self) -> u64 {
        self.stored_parts.load(Ordering::Relaxed)
    }

    fn dirtied_percent(&self) -> usize {
        self.dirtied_bytes.load(Ordering::Relaxed) / self.options.cache_bytes.div_ceil(100).max(1)
    }

    fn enable_pages(&self) -> Result<(), EngineError> {
        self.begin_conversion()
    }

    fn has_pages(&self) -> bool {
        self.current.read().stage != Stage::Rows
    }

    fn drop_files(&self, space: Space, start: &[u8], end: &[u8]) -> Result<u64, EngineError> {
        match self.has_pages() {
            true => self.drop_leaves(space, start, end).inspect(|_| self.extend_holes()),
            false => self.shared.base.drop_files(space, start, end),
        }
    }

    fn is_congested(&self) -> bool {
        self.shared.base.is_congested()
    }

    fn compact(&self) -> Result<bool, EngineError> {
        let has_more = self.convert()?;
        Ok(self.shared.base.compact()? || has_more)
    }

    fn reclaim(&self, proceed: &mut dyn FnMut() -> bool) -> Result<(), EngineError> {
        self.checkpoint(&self.checkpointing.lock()).or_else(EngineError::unless_full)?;
        self.shared.base.reclaim(proceed)
    }

    fn approximate_bytes(&self) -> u64 {
        self.shared.base.approximate_bytes()
    }

    fn free_bytes(&self) -> Option<u64> {
        self.shared.base.free_bytes()
    }

    fn as_disk(&self) -> Option<&DiskEngine> {
        self.shared.base.as_disk()
    }

    fn as_paged(&self) -> Option<&PagedEngine> {
        Some(self)
    }

    fn check_trusted(&self) -> Result<(), EngineError> {
        self.shared.base.check_trusted()
    }

    fn corruption(&self) -> Option<String> {
        self.shared.base.corruption()
    }

    fn verify(&self, proceed: &mut dyn FnMut(u64) -> bool) -> Result<(), EngineError> {
        self.shared.base.verify(proceed)
    }

    fn verify_range(&self, range: &KeyRange) -> Result<(), EngineError> {
        let (Some(disk), roots) = (self.as_disk(), self.roots()) else { return Ok(()) };
        if roots.stage.has_rows() {
            let end = range.end.as_deref().unwrap_or(conversion::LAST_KEY);
            disk.verify_keys(range.space, &(range.start.to_vec()..end.to_vec()))?;
        }
        let aside = roots.holes.as_ref().map(|_| KeyRange::all(Space::Aside));
        for range in std::iter::once(range).chain(&aside) {
            let Some(tree) = &roots.trees[range.space.index()] else { continue };
            records::record_ranges(range, tree.height)
                .try_for_each(|keys| disk.verify_keys(Space::Pages, &keys))?;
        }
        Ok(())
    }

    fn name(&self) -> &'static str {
        self.shared.base.name()
    }
}
