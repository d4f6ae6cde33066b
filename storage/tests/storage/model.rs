//! Compares storage with a model, a plain map of all row versions, under random operations, garbage
//! collection and crashes.
//!
//! Checks: I2.

use std::collections::BTreeSet;
use std::ops::{Bound, RangeInclusive};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;

use crate::support::*;
use bytes::Bytes;
use protocol::delivery::DeliverySink;
use protocol::key::{deleted_range, range_deletion_key};
use protocol::storage::{Changed, Direction, ReadError, ReadStorage, ScanRequest, SnapshotPin};
use protocol::transaction::{DecidedTransaction, DecidedWrite};
use protocol::{JournalId, Timestamp};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use storage::engine::{KeyRange, Space, WriteBatch};
use storage::{
    DiskEngine, DiskOptions, KvEngine, MemoryEngine, PageOptions, PagedEngine, Storage,
    StorageOptions,
};

/// The operations of a long run, and the most that an injected bug may survive.
const OPERATIONS: usize = 100_000;
const RETENTION: u64 = 2_000;
/// Write buffers for about ten commits, and for about as many as the retention covers.
const SMALL_BUFFER: usize = 8 << 10;
const LARGE_BUFFER: usize = 128 << 10;

/// Chooses the length of a run: `long` under `cargo xtask test --long`.
fn length(short: usize, long: usize) -> usize {
    if std::env::var_os("QUORATE_LONG_TESTS").is_some() { long } else { short }
}

/// An injected bug, which the comparison with the model must detect.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Broken {
    /// Garbage collection removes a version that reads still need.
    Collector,
    /// A scan loses a row at the boundary between two batches of its results.
    Pages,
}

/// The state of a model test: the storage under test, the reference model, and all transactions
/// committed so far.
struct World {
    engine: Arc<dyn KvEngine>,
    broken: Option<Broken>,
    buffer_bytes: usize,
    storage: Arc<Storage>,
    model: Model,
    /// All committed transactions. The transaction at index `n` has journal position `n + 1`.
    journal: Vec<DecidedTransaction>,
    tau: u64,
    pins: Vec<(u64, SnapshotPin)>,
    /// Storage may reject reads below this timestamp as too old.
    may_refuse_below: u64,
    /// Until this timestamp, the test writes no keys in the range that was most recently deleted.
    unwritten_until: u64,
}

/// Opens storage on tiny pages. A large buffer gets a large cache, with which a merge has long slices.
fn open(base: Arc<dyn KvEngine>, buffer_bytes: usize) -> (Arc<dyn KvEngine>, Arc<Storage>) {
    let tiny = PageOptions::tiny();
    let pages = PageOptions { cache_bytes: tiny.cache_bytes.max(8 * buffer_bytes), ..tiny };
    let engine = Arc::new(PagedEngine::open(base, &pages).expect("opens"));
    let options = StorageOptions { buffer_bytes, ..short_retention(RETENTION) };
    (engine.clone(), Storage::open(engine, options).expect("opens"))
}

impl World {
    fn new(base: Arc<dyn KvEngine>, buffer_bytes: usize) -> World {
        let (engine, storage) = open(base, buffer_bytes);
        World {
            engine,
            broken: None,
            buffer_bytes,
            storage,
            model: Model::default(),
            journal: Vec::new(),
            tau: 100,
            pins: Vec::new(),
            may_refuse_below: 0,
            unwritten_until: 0,
        }
    }

    /// Begins with storage in the row layout, whose versions in `History` can still be read.
    fn from_row_layout(base: Arc<dyn KvEngine>, buffer_bytes: usize, random: &mut StdRng) -> World {
        let mut world = World::new(Arc::new(MemoryEngine::new()), buffer_bytes);
        while world.tau < 2 * RETENTION {
            world.commit(random);
        }
        row_layout::store(&*base, &world.model, world.tau, world.journal.len() as u64);
        world.reopen(base, random);
        world.check_everything();
        world
    }

    /// Delivers all transactions after `position`, in deliveries of random size.
    fn deliver_from(&mut self, mut position: usize, random: &mut StdRng) {
        while position < self.journal.len() {
            let end = (position + random.random_range(1..30)).min(self.journal.len());
            let part = self.journal[position..end].to_vec();
            let watermark = part.last().expect("not empty").tau_commit.0;
            self.storage.apply(&delivery(part, watermark, end as u64)).expect("applies");
            position = end;
        }
    }

    fn commit(&mut self, random: &mut StdRng) {
        let before = self.journal.len();
        for _ in 0..random.random_range(1..12) {
            self.tau += random.random_range(1..20);
            let mut writes = random_writes(random);
            if random.random_bool(0.000_5) {
                writes = bulk_writes(random);
            }
            if random.random_bool(0.002) {
                let key = range_deletion_key(if random.random() { b"inde" } else { b"index1" });
                // Keep few or no other writes in this transaction, so that the deleted range
                // sometimes stays unwritten for a while.
                writes.truncate(random.random_range(0..3));
                writes.insert(random.random_range(0..=writes.len()), write(&key, Some(b"")));
                self.unwritten_until = self.tau + random.random_range(0..3 * RETENTION);
            } else if self.tau < self.unwritten_until {
                writes.retain(|write| !write.key.starts_with(b"inde"));
            }
            let one = transaction(self.tau, writes);
            self.model.apply(&one);
            self.journal.push(one);
        }
        self.deliver_from(before, random);
    }

    fn collect(&mut self) {
        self.storage.collect(u64::MAX).expect("collects");
        if self.engine.has_pages() && self.engine.name() != "disk" {
            self.storage.compact().expect("compacts");
        }
        if self.broken == Some(Broken::Collector) {
            let (first, last) = (Bound::Unbounded, Bound::Unbounded);
            let mut versions =
                self.engine.view().range(Space::Undo, first, last, Direction::Ascending);
            if let Some((key, _)) = versions.next().expect("reads") {
                let mut batch = WriteBatch::new();
                batch.remove(Space::Undo, key);
                self.engine.write(&batch).expect("writes");
            }
        }
        let held = self.pins.iter().map(|(tau, _)| *tau).min().unwrap_or(u64::MAX);
        let horizon = self.tau.saturating_sub(RETENTION).min(held);
        self.may_refuse_below = self.may_refuse_below.max(horizon);
    }

    /// A random read timestamp: mostly recent, sometimes pinned, sometimes below the horizon.
    fn read_at(&self, random: &mut StdRng) -> u64 {
        match random.random_range(0..4) {
            0 => self.tau,
            1 if !self.pins.is_empty() => self.pins[random.random_range(0..self.pins.len())].0,
            2 => random.random_range(0..=self.tau),
            _ => random.random_range(self.tau.saturating_sub(RETENTION)..=self.tau),
        }
    }

    fn check<T: PartialEq + std::fmt::Debug>(
        &self,
        tau: u64,
        found: Result<T, ReadError>,
        expected: T,
    ) {
        match found {
            Ok(found) => assert_eq!(found, expected, "at {tau}"),
            Err(ReadError::TooOld { .. }) => assert!(tau < self.may_refuse_below, "at {tau}"),
            Err(error) => panic!("{error}"),
        }
    }

    fn read(&self, random: &mut StdRng) {
        if self.journal.is_empty() {
            return;
        }
        let tau = self.read_at(random);
        if random.random_bool(0.005) {
            let keys: BTreeSet<Vec<u8>> = (0..300).map(|_| random_key(random)).collect();
            let keys: Vec<Bytes> = keys.into_iter().rev().map(Bytes::from).collect();
            let expected = keys.iter().map(|key| self.model.get(key, tau)).collect();
            self.check(tau, self.storage.multi_get(&keys, Timestamp(tau)), expected);
        }
        if random.random_bool(0.02) {
            let keys: Vec<Bytes> = (0..12).map(|_| random_key(random).into()).collect();
            let after = random.random_range(tau..=self.tau);
            let found = self.storage.changed_keys(&keys, Timestamp(tau), Timestamp(after));
            let changed =
                |(position, key): (usize, &Bytes)| self.change(position, key, tau..=after);
            self.check(tau, found, keys.iter().enumerate().filter_map(changed).collect());
        }
        if random.random_bool(0.9) {
            let key = random_key(random);
            let found = self.storage.get(&key, Timestamp(tau));
            self.check(tau, found, self.model.get(&key, tau));
            return;
        }
        let (start, end) = (random_key(random), random_key(random));
        for direction in [Direction::Ascending, Direction::Descending] {
            let batch = random.random_range(1..50);
            let found = scan(&*self.storage, &start, &end, tau, direction, batch);
            self.check(tau, found, self.model.scan(&start, &end, tau, direction));
        }
    }

    /// How `key` has changed after the first of `times`, and up to the last.
    fn change(&self, position: usize, key: &[u8], times: RangeInclusive<u64>) -> Option<Changed> {
        let written = self.model.versions.get(key)?.iter().map(|(tau, _)| *tau);
        let times = [*times.start()].into_iter().chain(written.filter(|tau| times.contains(tau)));
        let mut values: Vec<_> = times.map(|tau| self.model.get(key, tau)).collect();
        values.dedup();
        let (is_deleted, is_repeated) = (values.last()?.is_none(), values.len() > 2);
        (values.len() > 1).then_some(Changed { position, is_deleted, is_repeated })
    }

    /// A scan that is interleaved with applies, garbage collection and other reads.
    fn interrupted_scan(&mut self, random: &mut StdRng) {
        if self.journal.is_empty() {
            return;
        }
        let tau = self.read_at(random);
        let (mut start, end) = (b"index1".to_vec(), b"index2".to_vec());
        if random.random_bool(0.5) {
            start.push(1);
        }
        let expected = self.model.scan(&start, &end, tau, Direction::Ascending);
        let request = ScanRequest {
            start: start.into(),
            end: end.into(),
            tau: Timestamp(tau),
            direction: Direction::Ascending,
            filter: None,
            limit: None,
        };
        let mut rows = Vec::new();
        let scanned = self.storage.scan(request).and_then(|mut cursor| {
            while cursor.next_batch(&mut rows, random.random_range(1..40))? {
                if self.broken == Some(Broken::Pages) {
                    rows.pop();
                }
                match random.random_range(0..4) {
                    0 => self.commit(random),
                    1 => self.collect(),
                    2 => (0..random.random_range(0..20)).for_each(|_| self.read(random)),
                    _ => self.storage.merge().expect("merges"),
                }
                if random.random_bool(0.5) {
                    self.storage.release_paused_scans();
                }
            }
            Ok(rows)
        });
        self.check(tau, scanned, expected);
    }

    fn check_everything(&self) {
        for key in self.model.versions.keys() {
            for age in [0, RETENTION / 2, RETENTION] {
                let tau = self.tau.saturating_sub(age);
                let found = self.storage.get(key, Timestamp(tau));
                self.check(tau, found, self.model.get(key, tau));
            }
        }
    }

    fn operation(&mut self, random: &mut StdRng) {
        match random.random_range(0..1_000) {
            0..200 => self.commit(random),
            200..210 => self.collect(),
            210..220 => {
                let tau = random.random_range(self.tau.saturating_sub(RETENTION)..=self.tau);
                self.pins.push((tau, self.storage.pin_snapshot(Timestamp(tau))));
            }
            220..230 if !self.pins.is_empty() => {
                self.pins.swap_remove(random.random_range(0..self.pins.len()));
            }
            230..240 => self.interrupted_scan(random),
            _ => self.read(random),
        }
    }

    /// Reopens storage on `base` and redelivers the lost transactions.
    fn reopen(&mut self, base: Arc<dyn KvEngine>, random: &mut StdRng) {
        self.pins.clear();
        (self.engine, self.storage) = open(base, self.buffer_bytes);
        let applied = self.storage.applied();
        let position = applied.positions.get(&JournalId(0)).map_or(0, |position| position.0);
        let exact = self.journal.partition_point(|one| one.tau_commit <= applied.watermark);
        // Only the last slice of a segment stores the new position.
        assert!(position as usize <= exact, "no position is ahead of the watermark");
        // Redelivering transactions that are already applied has no effect.
        let from = (position as usize).saturating_sub(random.random_range(0..20));
        self.deliver_from(from, random);
        assert_eq!(ReadStorage::watermark(&*self.storage), self.last());
    }

    fn last(&self) -> Timestamp {
        self.journal.last().map_or(Timestamp::ZERO, |one| one.tau_commit)
    }
}

/// The writes of a transaction that is large enough to be applied as a bulk change. It may have a
/// range tombstone, which sorts first.
fn bulk_writes(random: &mut StdRng) -> Vec<DecidedWrite> {
    let mut keys: BTreeSet<Vec<u8>> = (0..200).map(|_| random_key(random)).collect();
    keys.extend((0..520_u16).map(|number| [&b"bulk.1"[..], &number.to_be_bytes()].concat()));
    keys.extend(random.random_bool(0.1).then(|| range_deletion_key(b"index1").to_vec()));
    let value = [random.random(); 3];
    let is_put =
        |key: &[u8], random: &mut StdRng| deleted_range(key).is_some() || random.random_bool(0.7);
    keys.iter().map(|key| write(key, is_put(key, random).then_some(&value))).collect()
}

fn run(engine: Arc<dyn KvEngine>, buffer_bytes: usize, operations: usize) {
    let mut random = StdRng::seed_from_u64(seed());
    let mut world = World::from_row_layout(engine, buffer_bytes, &mut random);
    let first = world.journal.len();
    for _ in 0..operations {
        world.operation(&mut random);
    }
    world.pins.clear();
    world.collect();
    world.check_everything();
    let mut history = KeyRange::all(Space::History).pairs(&*world.engine.view());
    assert!(history.next().expect("reads").is_none(), "its versions have expired");
    let recent = world.journal.last().expect("there were commits").tau_commit;
    assert_eq!(world.storage.outcome(id_of(recent.0)).expect("reads"), Some(recent));
    let old = world.journal[first].tau_commit;
    assert_eq!(
        world.storage.outcome(id_of(old.0)).expect("reads"),
        None,
        "the outcome has expired"
    );
}

#[test]
fn storage_model_test_detects_injected_bugs() {
    for broken in [Broken::Collector, Broken::Pages] {
        let mut random = StdRng::seed_from_u64(seed());
        let mut world = World::new(Arc::new(MemoryEngine::new()), SMALL_BUFFER);
        world.broken = Some(broken);
        let compared = catch_unwind(AssertUnwindSafe(|| {
            (0..OPERATIONS).for_each(|_| world.operation(&mut random));
        }));
        assert!(compared.is_err(), "{broken:?}");
    }
}

#[test]
fn memory_engine_matches_the_model_at_every_timestamp() {
    run(Arc::new(MemoryEngine::new()), 0, length(10_000, OPERATIONS));
}

#[test]
fn write_buffer_matches_the_model_at_every_timestamp() {
    run(Arc::new(MemoryEngine::new()), LARGE_BUFFER, length(10_000, OPERATIONS));
}

/// Runs the comparison on the disk engine. The memtables are small, so that many reads go to
/// SSTables.
fn run_on_disk(options: DiskOptions, operations: usize) {
    let folder = tempfile::tempdir().expect("a folder");
    let options = DiskOptions { memtable_bytes: 256 << 10, reserve_bytes: 0, ..options };
    run(
        Arc::new(DiskEngine::open(folder.path(), &options).expect("opens")),
        SMALL_BUFFER,
        operations,
    );
}

#[test]
fn disk_engine_matches_the_model_at_every_timestamp() {
    run_on_disk(DiskOptions::default(), length(6_000, OPERATIONS));
}

/// This test uses a tenth of the usual operations, because every SSTable ingestion syncs several
/// files. It has no shorter form, because only the rare bulk changes are ingested.
#[test]
fn sstable_ingestion_matches_the_model_at_every_timestamp() {
    run_on_disk(DiskOptions { ingest_writes: 70, ..Default::default() }, OPERATIONS / 10);
}

#[test]
fn journal_replay_recovers_from_random_crashes() {
    let mut random = StdRng::seed_from_u64(seed());
    let mut engine = Arc::new(CrashEngine::new());
    let mut world = World::from_row_layout(engine.clone(), 4 * SMALL_BUFFER, &mut random);
    let operations = length(4_000, 20_000);
    for operation in 0..operations {
        world.operation(&mut random);
        if random.random_bool(0.01) {
            let durable = world.storage.persist().expect("persists");
            assert_eq!(durable.watermark, world.last(), "a checkpoint has the buffered commits");
        }
        // The first crash comes while `History` has versions.
        if operation % 400 == 39 {
            engine = Arc::new(engine.crashed(&mut random));
            world.reopen(engine.clone(), &mut random);
        }
    }
    world.collect();
    world.check_everything();
}

fn copy_folder(from: &Path, to: &Path) -> std::io::Result<()> {
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            std::fs::create_dir_all(&target)?;
            copy_folder(&entry.path(), &target)?;
        } else {
            std::fs::copy(entry.path(), &target)?;
        }
    }
    Ok(())
}

/// Copies the folder of a running engine as it is under one manifest, and adds the beginning of a file
/// that the manifest does not list.
fn copy_as_if_power_failed(from: &Path) -> tempfile::TempDir {
    let manifest = || std::fs::read(from.join("keyspaces/1/current")).expect("reads");
    loop {
        let (before, copy) = (manifest(), tempfile::tempdir().expect("a folder"));
        if copy_folder(from, copy.path()).is_ok() && manifest() == before {
            std::fs::write(copy.path().join("keyspaces/1/tables/999999"), "torn").expect("writes");
            return copy;
        }
    }
}

#[test]
fn journal_replay_recovers_from_torn_writes() {
    let mut random = StdRng::seed_from_u64(seed());
    let mut folder = tempfile::tempdir().expect("a folder");
    let options = DiskOptions { memtable_bytes: 32 << 10, reserve_bytes: 0, ..Default::default() };
    let open = |folder: &tempfile::TempDir| {
        Arc::new(DiskEngine::open(folder.path(), &options).expect("opens"))
    };
    let mut world = World::from_row_layout(open(&folder), SMALL_BUFFER, &mut random);
    for _ in 0..length(6, 16) {
        for operation in 0..300 {
            world.operation(&mut random);
            if operation == 150 {
                world.storage.persist().expect("persists");
            }
        }
        let copy = copy_as_if_power_failed(folder.path());
        world.reopen(open(&copy), &mut random);
        folder = copy;
        world.check_everything();
    }
}

#[test]
fn range_deletion_reclaims_disk_space() {
    [false, true].into_iter().for_each(reclaims_deleted_range);
}

fn reclaims_deleted_range(has_pages: bool) {
    let folder = tempfile::tempdir().expect("a folder");
    let options = DiskOptions { ingest_writes: 1_000, reserve_bytes: 0, ..Default::default() };
    let mut engine: Arc<dyn KvEngine> =
        Arc::new(DiskEngine::open(folder.path(), &options).expect("opens"));
    if has_pages {
        engine = Arc::new(PagedEngine::open(engine, &PageOptions::default()).expect("opens"));
    }
    let storage = Storage::open(engine, short_retention(RETENTION)).expect("opens");
    let apply = |tau, writes| {
        storage.apply(&delivery(vec![transaction(tau, writes)], tau, tau)).expect("applies")
    };
    let rows = |table: &[u8], count: u32| {
        let row = |number: u32| {
            write(&[table, &number.to_be_bytes()].concat(), Some(&noise(number, 200)))
        };
        (0..count).map(row).collect()
    };
    let file_bytes = || -> u64 {
        let files = std::fs::read_dir(folder.path().join("keyspaces/1/tables")).expect("a folder");
        files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).sum()
    };
    apply(10, rows(b"index1", 50_000));
    apply(20, rows(b"index2", 1_000));
    apply(30, vec![write(&range_deletion_key(b"index1"), Some(b""))]);
    let count = |tau| {
        scan(&*storage, b"index", b"indey", tau, Direction::Ascending, 999).expect("scans").len()
    };
    storage.collect(u64::MAX).expect("collects");
    assert_eq!([count(29), count(30)], [51_000, 1_000]);
    storage.persist().expect("persists");
    assert!(file_bytes() > 10_000_000);
    apply(30 + RETENTION, Vec::new());
    storage.reclaim(&mut || true).expect("reclaims");
    assert!(file_bytes() < 1_000_000, "{}", file_bytes());
    assert_eq!(count(30 + RETENTION), 1_000);
}

/// Uses an index as a queue: rows are appended, sometimes late and out of order, and deleted from
/// the front. Meanwhile scans run at old and new snapshots.
#[test]
fn ascending_scan_skips_tombstones_of_a_table_used_as_a_queue() {
    let key = |number: u32| [&b"index1"[..], &number.to_be_bytes()].concat();
    let mut random = StdRng::seed_from_u64(1);
    let mut world = World::new(Arc::new(MemoryEngine::new()), LARGE_BUFFER);
    let (start, end) = (b"index1".as_slice(), b"index2".as_slice());
    let mut next = 0_u32;
    for step in 0..length(1_200, 3_000) {
        let live = world.model.scan(start, end, world.tau, Direction::Ascending);
        let change = match random.random_range(0..40) {
            0 => write(&key(random.random_range(0..=next)), Some(b"late")),
            1..20 if !live.is_empty() => {
                write(&live[random.random_range(0..live.len().min(3))].key, None)
            }
            _ if live.len() > 5 => write(&live[0].key, None),
            _ => {
                next += 1;
                write(&key(next), Some(b"job"))
            }
        };
        world.tau += 5;
        let one = transaction(world.tau, vec![change]);
        world.model.apply(&one);
        world.journal.push(one);
        world.deliver_from(step, &mut random);
        if step % 500 == 0 {
            world.collect();
        }
        for tau in [world.read_at(&mut random), world.tau] {
            let found = scan(&*world.storage, start, end, tau, Direction::Ascending, 4);
            world.check(tau, found, world.model.scan(start, end, tau, Direction::Ascending));
        }
    }
    let request = ScanRequest {
        start: start.into(),
        end: end.into(),
        tau: Timestamp(world.tau),
        direction: Direction::Ascending,
        filter: None,
        limit: Some(1),
    };
    let visited = world.storage.scan(request).and_then(|mut all| all.visit(1, &mut |_, _| Ok(())));
    assert!(visited.expect("scans").looked_at <= 1);
}

/// Uses an index as a stack: rows are inserted at the top, or sometimes late and lower down, and
/// deleted from the top. Meanwhile scans run at old and new snapshots.
#[test]
fn descending_scan_skips_tombstones_of_a_table_used_as_a_stack() {
    let key = |number: u32| [&b"index1"[..], &number.to_be_bytes()].concat();
    let mut random = StdRng::seed_from_u64(1);
    let mut world = World::new(Arc::new(MemoryEngine::new()), LARGE_BUFFER);
    let (start, end) = (b"index1".as_slice(), b"index2".as_slice());
    let mut next = 0_u32;
    for step in 0..1_000 {
        let live = world.model.scan(start, end, world.tau, Direction::Descending);
        let change = match random.random_range(0..40) {
            0 => write(&key(random.random_range(0..=next)), Some(b"late")),
            1..20 if !live.is_empty() => {
                write(&live[random.random_range(0..live.len().min(3))].key, None)
            }
            _ if live.len() > 5 => write(&live[0].key, None),
            _ => {
                next += 1;
                write(&key(next), Some(b"job"))
            }
        };
        world.tau += 5;
        let one = transaction(world.tau, vec![change]);
        world.model.apply(&one);
        world.journal.push(one);
        world.deliver_from(step, &mut random);
        if step == 300 {
            world.collect();
        }
        for tau in [world.read_at(&mut random), world.tau] {
            let found = scan(&*world.storage, start, end, tau, Direction::Descending, 4);
            world.check(tau, found, world.model.scan(start, end, tau, Direction::Descending));
        }
    }
    let request = ScanRequest {
        start: start.into(),
        end: end.into(),
        tau: Timestamp(world.tau),
        direction: Direction::Descending,
        filter: None,
        limit: None,
    };
    let mut all = world.storage.scan(request).expect("scans");
    let visited = all.visit(usize::MAX, &mut |_, _| Ok(())).expect("scans");
    assert!(!visited.more && visited.looked_at <= 30, "{} of {next}", visited.looked_at);
}
