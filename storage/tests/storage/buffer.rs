//! The write buffer with its background thread, and the overlap of page reads. Checks: I2.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};
use protocol::delivery::DeliverySink;
use protocol::key::{PRIMARY_INDEX, prefix, range_deletion_key};
use protocol::storage::{Direction, ReadError, ReadStorage};
use protocol::transaction::{DecidedTransaction, DecidedWrite, Delta, RowDelta};
use protocol::{TableId, Timestamp};
use storage::engine::{KvView, Space, WriteBatch};
use storage::{
    Applied, EngineError, KvEngine, Maintenance, MaintenanceEvents, MemoryEngine, PageOptions,
    PagedEngine, Storage, StorageOptions,
};
use types::{Datum, oid};

use crate::support::{
    delivery, id_of, open_storage, scan, short_retention, tiny_pages, transaction, write,
};

const ROWS: u32 = 20_000;
/// Rows this far apart are in different leaves.
const STEP: usize = 50;

thread_local! {
    static OWN_READS: Cell<usize> = const { Cell::new(0) };
}

/// A base engine whose page reads take a millisecond, or wait while it is stalled.
#[derive(Default)]
struct SlowDisk {
    memory: MemoryEngine,
    is_stalled: Mutex<bool>,
    resumed: Condvar,
    reads: AtomicUsize,
    running: AtomicUsize,
    /// The reads that began while no other one was running.
    lone_reads: AtomicUsize,
}

impl SlowDisk {
    fn stall(&self, is_stalled: bool) {
        *self.is_stalled.lock() = is_stalled;
        self.resumed.notify_all();
    }

    /// The number of reads since the last call, and of the lone ones among them.
    fn take_counts(&self) -> (usize, usize) {
        (self.reads.swap(0, Ordering::Relaxed), self.lone_reads.swap(0, Ordering::Relaxed))
    }
}

impl KvEngine for SlowDisk {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        OWN_READS.set(OWN_READS.get() + 1);
        self.reads.fetch_add(1, Ordering::Relaxed);
        let others = self.running.fetch_add(1, Ordering::Relaxed);
        self.lone_reads.fetch_add(usize::from(others == 0), Ordering::Relaxed);
        self.resumed.wait_while(&mut self.is_stalled.lock(), |is_stalled| *is_stalled);
        std::thread::sleep(Duration::from_millis(1));
        self.running.fetch_sub(1, Ordering::Relaxed);
        self.memory.get(space, key)
    }
    fn view(&self) -> Box<dyn KvView> {
        self.memory.view()
    }
    fn write(&self, batch: &WriteBatch) -> Result<(), EngineError> {
        self.memory.write(batch)
    }
    fn persist(&self) -> Result<(), EngineError> {
        Ok(())
    }
    fn approximate_bytes(&self) -> u64 {
        0
    }
    fn free_bytes(&self) -> Option<u64> {
        None
    }
    fn name(&self) -> &'static str {
        "slow"
    }

    storage::engine_without_files!();
}

struct NoEvents;

impl MaintenanceEvents for NoEvents {
    fn durable(&self, _: &Applied) {}

    fn failed(&self, error: &EngineError) {
        panic!("{error}");
    }
}

fn key(number: u32) -> Bytes {
    [&prefix(TableId(20_000), PRIMARY_INDEX)[..], &number.to_be_bytes()].concat().into()
}

fn row(counter: i64) -> Bytes {
    let mut bytes = Vec::new();
    encoding::encode_row(&[Datum::Int8(counter)], &[oid::INT8], &mut bytes).expect("fits");
    bytes.into()
}

fn addition(number: u32) -> RowDelta {
    RowDelta { key: key(number), deltas: vec![Delta { column: 0, amount: 1 }] }
}

fn commit(storage: &Storage, transaction: DecidedTransaction) {
    let tau = transaction.tau_commit.0;
    storage.apply(&delivery(vec![transaction], tau, tau)).expect("applies");
}

/// Opens storage with an empty cache.
fn open_on(disk: &Arc<SlowDisk>, buffer_bytes: usize) -> Arc<Storage> {
    let pages = PageOptions { page_bytes: 1 << 10, read_threads: 16, ..PageOptions::default() };
    let engine = Arc::new(PagedEngine::open(disk.clone(), &pages).expect("opens"));
    open_storage(engine, StorageOptions { buffer_bytes, ..StorageOptions::default() })
}

/// Storage with [`ROWS`] rows at timestamp 10, of which none is cached.
fn cold(buffer_bytes: usize) -> (Arc<SlowDisk>, Arc<Storage>) {
    let disk = Arc::new(SlowDisk::default());
    let loading = open_on(&disk, buffer_bytes);
    while loading.compact().expect("converts") {}
    let rows = (0..ROWS).map(|number| write(&key(number), Some(&row(0)))).collect();
    commit(&loading, transaction(10, rows));
    loading.persist().expect("persists");
    let storage = open_on(&disk, buffer_bytes);
    storage.apply(&delivery(Vec::new(), 11, 11)).expect("applies");
    disk.take_counts();
    OWN_READS.set(0);
    (disk, storage)
}

/// Adds to one row, deletes another and replaces a third, each in a leaf of its own.
fn scattered_commit(index: u32) -> DecidedTransaction {
    let [added, deleted, replaced] = [0, 1, 2].map(|at| (3 * index + at) * STEP as u32);
    let writes = vec![write(&key(deleted), None), write(&key(replaced), Some(&row(7)))];
    let row_deltas = vec![addition(added)];
    DecidedTransaction { row_deltas, ..transaction(20 + u64::from(index), writes) }
}

fn assert_scattered_commits(storage: &Storage, count: u32) {
    let keys: Vec<Bytes> = (0..ROWS).step_by(STEP).map(key).take(3 * count as usize).collect();
    let expected = [Some(row(1)), None, Some(row(7))].into_iter().cycle().take(keys.len());
    let read = |tau| storage.multi_get(&keys, tau).expect("reads");
    assert_eq!(read(storage.watermark()), expected.collect::<Vec<_>>());
    assert_eq!(read(Timestamp(19)), vec![Some(row(0)); keys.len()]);
}

#[test]
fn commits_are_applied_and_read_while_a_merge_waits_for_the_disk() {
    let (disk, storage) = cold(1 << 20);
    disk.stall(true);
    std::thread::scope(|scope| {
        commit(&storage, scattered_commit(0));
        let merge = scope.spawn(|| storage.merge());
        while disk.running.load(Ordering::Relaxed) == 0 {
            std::thread::yield_now();
        }
        (1..100).for_each(|index| commit(&storage, scattered_commit(index)));
        let replaced = storage.get(&key(299 * STEP as u32), Timestamp(119));
        let (outcome, own_reads) = (storage.outcome(id_of(119)), OWN_READS.get());
        disk.stall(false);
        assert_eq!(replaced.expect("reads"), Some(row(7)));
        assert_eq!((outcome.expect("reads"), own_reads), (Some(Timestamp(119)), 0));
        assert_eq!(merge.join().expect("no panic"), Ok(()));
    });
    assert_scattered_commits(&storage, 100);
    assert_eq!(storage.persist().expect("persists").watermark, Timestamp(119));
    assert_scattered_commits(&storage, 100);
}

#[test]
fn only_small_commits_of_rows_apply_at_once_and_only_while_the_buffer_has_room() {
    let (_, storage) = cold(64 << 10);
    let at_once =
        |writes| storage.applies_at_once(&delivery(vec![transaction(900, writes)], 900, 900));
    let rows = |count| (0..count).map(|number| write(&key(number), None)).collect::<Vec<_>>();
    let table = prefix(TableId(20_000), PRIMARY_INDEX);
    let deletion = || write(&range_deletion_key(&table), Some(b""));
    assert!(at_once(rows(1)) && !at_once(rows(1_000)) && !at_once(vec![deletion()]));
    commit(&storage, transaction(20, vec![write(&key(0), Some(&[0; 20 << 10]))]));
    assert!(!at_once(rows(1)));
    storage.merge().expect("merges");
    assert!(at_once(rows(1)));
    commit(&storage, transaction(21, vec![deletion()]));
    assert!(!at_once(rows(1)));
}

#[test]
fn applying_thread_reads_no_cold_page_even_if_the_buffer_is_full() {
    let (disk, storage) = cold(8 << 10);
    let _maintenance = Maintenance::start(storage.clone(), NoEvents).expect("starts");
    (0..130).for_each(|index| commit(&storage, scattered_commit(index)));
    assert_eq!(OWN_READS.get(), 0);
    assert!(disk.take_counts().0 > 600, "the commits have waited for merges");
    assert_scattered_commits(&storage, 130);
}

#[test]
fn merges_and_batched_reads_overlap_their_page_reads() {
    let assert_overlap = |disk: &SlowDisk| {
        let (reads, lone_reads) = disk.take_counts();
        // A leaf takes two reads, and none is loaded twice.
        assert!((780..900).contains(&reads) && lone_reads < reads / 2, "{lone_reads} of {reads}");
    };
    let (disk, storage) = cold(1 << 20);
    (0..130).for_each(|index| commit(&storage, scattered_commit(index)));
    storage.merge().expect("merges");
    assert_overlap(&disk);

    let (disk, storage) = cold(1 << 20);
    let keys: Vec<Bytes> = (0..ROWS).step_by(STEP).map(key).collect();
    let values = storage.multi_get(&keys, Timestamp(10)).expect("reads");
    assert_eq!(values, vec![Some(row(0)); keys.len()]);
    assert_overlap(&disk);
}

/// Makes the `deletions` at timestamp 20 garbage, and collects it from a stalled disk. Meanwhile row 0 is
/// written again, and merged.
fn collect_during_a_merge(deletions: Vec<DecidedWrite>) -> (Arc<SlowDisk>, Arc<Storage>) {
    const LATER: u64 = 1_000_000_000_000;
    let (disk, storage) = cold(1 << 20);
    commit(&storage, transaction(20, deletions));
    storage.persist().expect("persists");
    let storage = open_on(&disk, 1 << 20);
    // These calls load all pages but those of the other deleted rows.
    assert_eq!(storage.collect(u64::MAX), Ok(0));
    commit(&storage, transaction(LATER, vec![write(&key(1), Some(&row(1)))]));
    storage.merge().expect("merges");
    disk.take_counts();
    disk.stall(true);
    std::thread::scope(|scope| {
        let (storage, (sender, merged)) = (&storage, std::sync::mpsc::channel());
        scope.spawn(|| storage.collect(u64::MAX).expect("collects"));
        while disk.running.load(Ordering::Relaxed) == 0 {
            std::thread::yield_now();
        }
        commit(storage, transaction(LATER + 1, vec![write(&key(0), Some(&row(2)))]));
        scope.spawn(move || sender.send(storage.merge()).expect("the receiver exists"));
        let result = merged.recv_timeout(Duration::from_secs(20));
        disk.stall(false);
        assert_eq!(result, Ok(Ok(())), "the merge does not wait for garbage collection");
    });
    assert_eq!(storage.get(&key(0), Timestamp(LATER + 1)).expect("reads"), Some(row(2)));
    assert_eq!(storage.written_at(&key(STEP as u32)).expect("reads"), None);
    (disk, storage)
}

#[test]
fn row_is_merged_and_kept_while_garbage_collection_reads_its_tombstone() {
    let deleted = (0..ROWS).step_by(STEP).take(100).map(|number| write(&key(number), None));
    let (reads, lone_reads) = collect_during_a_merge(deleted.collect()).0.take_counts();
    assert!(reads >= 198 && lone_reads < reads / 2, "{lone_reads} of {reads}");
}

#[test]
fn row_is_merged_and_kept_while_its_deleted_range_is_purged() {
    // This prefix covers the first 256 rows.
    let range = range_deletion_key(&key(0)[..key(0).len() - 1]);
    let (_, storage) = collect_during_a_merge(vec![write(&range, Some(&[]))]);
    let rows = scan(&*storage, &key(0), &key(257), storage.watermark().0, Direction::Ascending, 9);
    let keys: Vec<Bytes> = rows.expect("reads").into_iter().map(|row| row.key).collect();
    assert_eq!(keys, [0, 1, 256].map(key));
}

/// The commit at τ adds 1 to each counter, and replaces the row of its predecessor with one of its own.
#[test]
fn reads_see_whole_commits_while_merges_and_garbage_collection_run() {
    const COUNTERS: u32 = 5;
    const LAST: u32 = 4_000;
    let options = StorageOptions { buffer_bytes: 16 << 10, ..short_retention(8) };
    let storage = open_storage(tiny_pages(Arc::new(MemoryEngine::new())), options);
    let own = |tau: u32| write(&key(COUNTERS + tau), Some(&row(tau.into())));
    let counters = (0..COUNTERS).map(|number| write(&key(number), Some(&row(1))));
    commit(&storage, transaction(1, counters.chain([own(1)]).collect()));
    let _maintenance = Maintenance::start(storage.clone(), NoEvents).expect("starts");
    let is_done = AtomicBool::new(false);
    let read = |tau: u64, direction| {
        let rows = scan(&*storage, &key(0), &key(u32::MAX), tau, direction, 4)?;
        let keys: Vec<Bytes> = (0..COUNTERS).chain([COUNTERS + tau as u32]).map(key).collect();
        let mut values = storage.multi_get(&keys, Timestamp(tau))?;
        values.push(storage.get(&keys[0], Timestamp(tau))?);
        values.extend(rows.into_iter().map(|row| Some(row.value)));
        Ok::<_, ReadError>(values)
    };
    std::thread::scope(|scope| {
        for (age, direction) in [(0, Direction::Ascending), (6, Direction::Descending)] {
            let (storage, is_done, read) = (&storage, &is_done, &read);
            scope.spawn(move || {
                while !is_done.load(Ordering::Relaxed) {
                    let tau = storage.watermark().0.saturating_sub(age).max(1);
                    match read(tau, direction) {
                        Err(ReadError::TooOld { .. }) => {}
                        found => assert_eq!(found.expect("reads"), vec![Some(row(tau as i64)); 13]),
                    }
                    if age > 0 {
                        storage.collect(u64::MAX).expect("collects");
                    }
                }
            });
        }
        let applied = (2..=LAST).try_for_each(|tau| {
            let writes = vec![write(&key(COUNTERS + tau - 1), None), own(tau)];
            let row_deltas = (0..COUNTERS).map(addition).collect();
            let one = DecidedTransaction { row_deltas, ..transaction(tau.into(), writes) };
            storage.apply(&delivery(vec![one], tau.into(), tau.into()))
        });
        is_done.store(true, Ordering::Relaxed);
        assert_eq!(applied, Ok(()));
    });
    let values = read(LAST.into(), Direction::Ascending).expect("reads");
    assert_eq!(values, vec![Some(row(LAST.into())); 13]);
}
