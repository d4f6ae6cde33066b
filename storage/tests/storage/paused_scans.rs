//! A scan that waits for its caller keeps no engine view, and still returns its snapshot.
//!
//! Checks: I2

use std::assert_matches;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use protocol::delivery::DeliverySink;
use protocol::key::prefix;
use protocol::slots::SlotSet;
use protocol::storage::{Direction, ReadError, ReadStorage, ScanCursor, ScanRequest, StoredRow};
use protocol::{TableId, Timestamp};
use storage::engine::{KvView, Pairs, Space, WriteBatch};
use storage::scattered::{ReplicaRequest, ReplicaResponse, Replicas, Scattered};
use storage::{
    Applied, EngineError, KvEngine, Maintenance, MaintenanceEvents, MemoryEngine, Storage,
};

use crate::support::*;

const ROWS: u64 = 600;

/// A memory engine whose open views and lookups can be counted.
#[derive(Default)]
struct Counting {
    memory: MemoryEngine,
    /// Each view holds a reference.
    lookups: Arc<AtomicUsize>,
}

struct CountedView(Box<dyn KvView>, Arc<AtomicUsize>);

impl KvView for CountedView {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.1.fetch_add(1, Ordering::Relaxed);
        self.0.get(space, key)
    }

    fn range(&self, space: Space, start: Bound<&[u8]>, end: Bound<&[u8]>, way: Direction) -> Pairs {
        self.0.range(space, start, end, way)
    }
}

impl Counting {
    fn open_views(&self) -> usize {
        Arc::strong_count(&self.lookups) - 1
    }
}

impl KvEngine for Counting {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.memory.get(space, key)
    }

    fn view(&self) -> Box<dyn KvView> {
        Box::new(CountedView(self.memory.view(), Arc::clone(&self.lookups)))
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
        "counting"
    }

    storage::engine_without_files!();
}

fn key(row: u64) -> Vec<u8> {
    [&prefix(TableId(2_000), 1)[..], &[1], &(row << 12).to_be_bytes()].concat()
}

fn write_all(storage: &Storage, tau: u64) {
    let writes = (0..ROWS).map(|row| write(&key(row), Some(&tau.to_be_bytes()))).collect();
    storage.apply(&delivery(vec![transaction(tau, writes)], tau, tau)).expect("applies");
}

fn loaded() -> (Arc<Counting>, Arc<Storage>) {
    let engine = Arc::new(Counting::default());
    let storage = open_storage(engine.clone(), short_retention(1_000));
    write_all(&storage, 10);
    (engine, storage)
}

fn open(storage: &dyn ReadStorage, direction: Direction) -> Box<dyn ScanCursor> {
    let (start, end, tau) = (key(0).into(), key(ROWS).into(), Timestamp(10));
    storage
        .scan(ScanRequest { start, end, tau, direction, filter: None, limit: None })
        .expect("opens")
}

fn assert_whole(mut rows: Vec<StoredRow>, direction: Direction) {
    if direction == Direction::Descending {
        rows.reverse();
    }
    assert!(rows.iter().map(|row| row.key.to_vec()).eq((0..ROWS).map(key)));
    assert!(rows.iter().all(|row| row.value[..] == 10_u64.to_be_bytes()));
}

#[test]
fn scan_that_has_not_begun_or_has_ended_holds_no_view() {
    let (engine, storage) = loaded();
    let (mut cursor, mut rows) = (open(&*storage, Direction::Ascending), Vec::new());
    assert_eq!(engine.open_views(), 0);
    while cursor.next_batch(&mut rows, 7).expect("reads") {}
    assert_eq!(engine.open_views(), 0);
    assert_whole(rows, Direction::Ascending);
}

#[test]
fn released_scan_resumes_at_its_snapshot_after_garbage_collection() {
    for direction in [Direction::Ascending, Direction::Descending] {
        let (engine, storage) = loaded();
        let (mut cursor, mut rows, mut tau) = (open(&*storage, direction), Vec::new(), 10);
        while cursor.next_batch(&mut rows, 70).expect("reads") {
            storage.release_paused_scans();
            assert_eq!(engine.open_views(), 0);
            tau += 5_000;
            write_all(&storage, tau);
            storage.collect(u64::MAX).expect("collects");
        }
        assert_whole(rows, direction);
        storage.collect(u64::MAX).expect("collects");
        assert_matches!(storage.get(&key(0), Timestamp(10)), Err(ReadError::TooOld { .. }));
    }
}

#[test]
fn batch_of_wide_rows_is_bounded_in_bytes() {
    let storage = open_storage(Arc::new(Counting::default()), short_retention(1_000));
    let writes = (0..20).map(|row| write(&key(row), Some(&vec![7; 1 << 20]))).collect();
    storage.apply(&delivery(vec![transaction(10, writes)], 10, 10)).expect("applies");
    let (mut cursor, mut rows) = (open(&*storage, Direction::Ascending), Vec::new());
    assert!(cursor.next_batch(&mut rows, 1_000).expect("reads"));
    assert_eq!(rows.len(), 4);
    while cursor.next_batch(&mut rows, 1_000).expect("reads") {}
    assert_eq!(rows.len(), 20);
}

struct Ignored;

impl MaintenanceEvents for Ignored {
    fn durable(&self, _: &Applied) {}

    fn failed(&self, error: &EngineError) {
        panic!("{error}");
    }
}

#[test]
fn maintenance_releases_the_view_of_a_paused_scan_on_an_idle_node() {
    let (engine, storage) = loaded();
    let _maintenance = Maintenance::start(storage.clone(), Ignored).expect("starts");
    let (mut cursor, began) = (open(&*storage, Direction::Ascending), Instant::now());
    for _ in 0..2 {
        assert!(cursor.next_batch(&mut Vec::new(), 1).expect("reads"));
        while engine.open_views() > 0 {
            assert!(began.elapsed() < Duration::from_secs(60), "the view is still open");
            std::thread::yield_now();
        }
    }
}

struct Other(Arc<Storage>);

impl Replicas for Other {
    fn holders(&self, _: u64) -> Vec<(u32, SlotSet)> {
        vec![(1, SlotSet::ALL)]
    }

    fn ask(
        &self,
        tau: Timestamp,
        requests: Vec<(u32, ReplicaRequest)>,
    ) -> Vec<Result<ReplicaResponse, ReadError>> {
        requests.into_iter().map(|(_, request)| self.0.find(tau, request)).collect()
    }
}

#[test]
fn released_scan_continues_on_another_replica_after_its_slots_are_dropped() {
    for direction in [Direction::Ascending, Direction::Descending] {
        let (here, other) = (loaded().1, loaded().1);
        let scattered = Scattered { here: here.clone(), replicas: Arc::new(Other(other)) };
        let (mut cursor, mut local) = (open(&scattered, direction), open(&*here, direction));
        let mut rows = Vec::new();
        assert!(cursor.next_batch(&mut rows, 100).expect("reads"));
        here.set_slots((0..128).collect()).expect("drops");
        while !here.slots().dropping().is_empty() {
            here.delete_dropped(1 << 20).expect("deletes");
        }
        here.release_paused_scans();
        while cursor.next_batch(&mut rows, 100).expect("reads") {}
        assert_whole(rows, direction);
        assert_matches!(local.next_batch(&mut Vec::new(), 1), Err(ReadError::NotHeld));
    }
}

/// Each commit is large enough to be applied as a bulk change.
#[test]
fn old_version_of_a_row_that_bulk_changes_update_is_found_in_few_steps() {
    const STEP_NANOS: u64 = 3_000_000;
    let (engine, storage) = loaded();
    let _pin = storage.pin_snapshot(Timestamp(10));
    (1..400).for_each(|commit| write_all(&storage, commit * STEP_NANOS));
    engine.lookups.store(0, Ordering::Relaxed);
    let found = storage.get(&key(7), Timestamp(10)).expect("reads");
    assert_eq!(found.as_deref(), Some(&10_u64.to_be_bytes()[..]));
    assert!(engine.lookups.load(Ordering::Relaxed) < 100);
}
