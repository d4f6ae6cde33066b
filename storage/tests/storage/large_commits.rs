//! Commits that supersede more than fits in one batch, also with a failure after each part. Checks: I2.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use protocol::delivery::{ApplyError, DeliverySink};
use protocol::key::{PRIMARY_INDEX, prefix};
use protocol::storage::{Direction, ReadStorage};
use protocol::transaction::{DecidedTransaction, Delta, RowDelta};
use protocol::{TableId, Timestamp};
use storage::engine::{KvView, Space, WriteBatch};
use storage::{EngineError, KvEngine, MemoryEngine, Storage};
use types::{Datum, oid};

use crate::support::{delivery, id_of, open_storage, scan, short_retention, transaction, write};

const ROWS: u32 = 600;
const ROW_BYTES: usize = 24 << 10;

/// An engine whose disk is full after a number of batches.
#[derive(Default)]
struct Limited {
    memory: MemoryEngine,
    batches_left: AtomicUsize,
    largest_batch: AtomicUsize,
    write_millis: AtomicU64,
}

impl KvEngine for Limited {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.memory.get(space, key)
    }
    fn view(&self) -> Box<dyn KvView> {
        self.memory.view()
    }
    fn write(&self, batch: &WriteBatch) -> Result<(), EngineError> {
        if self.batches_left.load(Ordering::Relaxed) == 0 {
            return Err(EngineError::Full { free_bytes: 0, needed_bytes: 1 });
        }
        self.batches_left.fetch_sub(1, Ordering::Relaxed);
        self.largest_batch.fetch_max(batch.size_bytes(), Ordering::Relaxed);
        std::thread::sleep(Duration::from_millis(self.write_millis.load(Ordering::Relaxed)));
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
        "limited"
    }

    storage::engine_without_files!();
}

fn key(number: u32) -> Bytes {
    [&prefix(TableId(20_000), PRIMARY_INDEX)[..], &number.to_be_bytes()].concat().into()
}

fn row(counter: i64) -> Bytes {
    let (values, mut bytes) =
        ([Datum::Int8(counter), Datum::text("x".repeat(ROW_BYTES))], Vec::new());
    encoding::encode_row(&values, &[oid::INT8, oid::TEXT], &mut bytes).expect("fits");
    bytes.into()
}

fn counters(storage: &Storage, tau: u64) -> Vec<i64> {
    let rows = scan(storage, &key(0), &key(ROWS), tau, Direction::Ascending, 64).expect("reads");
    let counter =
        |value: &[u8]| match encoding::RowView::new(value).and_then(|row| row.get(0, oid::INT8)) {
            Ok(Datum::Int8(counter)) => counter,
            other => panic!("{other:?}"),
        };
    rows.iter().map(|row| counter(&row.value)).collect()
}

fn additions(numbers: std::ops::Range<u32>) -> DecidedTransaction {
    let add = |number| RowDelta { key: key(number), deltas: vec![Delta { column: 0, amount: 1 }] };
    DecidedTransaction { row_deltas: numbers.map(add).collect(), ..transaction(20, Vec::new()) }
}

fn loaded() -> (Arc<Limited>, Arc<Storage>) {
    let engine = Arc::new(Limited { batches_left: usize::MAX.into(), ..Limited::default() });
    let storage = open_storage(engine.clone(), short_retention(1_000));
    let rows = (0..ROWS).map(|number| write(&key(number), Some(&row(0)))).collect();
    storage.apply(&delivery(vec![transaction(10, rows)], 10, 10)).expect("applies");
    engine.largest_batch.store(0, Ordering::Relaxed);
    (engine, storage)
}

/// Applies commits at 20 with room for ever more batches. Storage is opened again after every other
/// failure. Returns the counters, and the size of the largest batch.
fn apply_with_failures(commits: Vec<DecidedTransaction>) -> (Vec<i64>, usize) {
    let ((engine, mut storage), commits) = (loaded(), delivery(commits, 20, 20));
    let mut buffered = Vec::new();
    for batches in 1.. {
        engine.batches_left.store(batches, Ordering::Relaxed);
        let result = storage.apply(&commits);
        assert_eq!(counters(&storage, 10), [0; ROWS as usize]);
        if result.is_ok() {
            assert!(batches > 2, "the commit is written in parts");
            break;
        }
        assert_matches!(result, Err(ApplyError::Retry { .. }));
        if batches % 2 == 0 {
            storage = open_storage(engine.clone(), short_retention(1_000));
            assert_eq!(storage.watermark(), Timestamp(10));
        } else {
            buffered = counters(&storage, 20);
        }
    }
    assert_eq!(buffered, counters(&storage, 20), "reads see a commit whose merge has failed");
    let storage = open_storage(engine.clone(), short_retention(1_000));
    storage.apply(&delivery(Vec::new(), 30, 30)).expect("nothing is left to revert");
    (counters(&storage, 30), engine.largest_batch.load(Ordering::Relaxed))
}

#[test]
fn deletion_of_many_large_rows_is_written_in_parts_and_is_atomic() {
    let sorted: Vec<_> = (1..ROWS).map(|number| write(&key(number), None)).collect();
    for writes in [sorted.iter().rev().cloned().collect(), sorted] {
        let (counters, largest) = apply_with_failures(vec![transaction(20, writes)]);
        assert_eq!(counters, [0]);
        assert!(largest < 9 << 20, "{largest}");
    }
}

#[test]
fn deltas_to_many_large_rows_are_written_in_parts_and_added_once() {
    let simultaneous = DecidedTransaction { id: id_of(999), ..additions(ROWS - 2..ROWS) };
    let (counters, largest) = apply_with_failures(vec![additions(0..ROWS), simultaneous]);
    assert_eq!(counters, [vec![1; ROWS as usize - 2], vec![2; 2]].concat());
    assert!(largest < 17 << 20, "{largest}");
}

/// Adds 1 to one row after another, in `count` commits from timestamp 20 on.
fn single_additions(count: u32) -> Vec<DecidedTransaction> {
    let commit = |number: u32| DecidedTransaction {
        row_deltas: additions(number % ROWS..number % ROWS + 1).row_deltas,
        ..transaction(20 + u64::from(number), Vec::new())
    };
    (0..count).map(commit).collect()
}

#[test]
fn maintenance_gets_the_writer_lock_between_the_slices_of_a_merge() {
    let (engine, storage) = loaded();
    let batches_left = || engine.batches_left.load(Ordering::Relaxed);
    let (commits, before) = (delivery(single_additions(3 * ROWS), 2_000, 20), batches_left());
    engine.write_millis.store(300, Ordering::Relaxed);
    let meanwhile = std::thread::scope(|scope| {
        scope.spawn(|| storage.apply(&commits).expect("applies"));
        while batches_left() == before {
            std::thread::yield_now();
        }
        storage.compact().expect("has no work");
        let meanwhile = batches_left();
        engine.write_millis.store(0, Ordering::Relaxed);
        meanwhile
    });
    assert!(batches_left() < meanwhile, "the merge had further slices");
    assert_eq!(counters(&storage, 2_000), [3; ROWS as usize]);
}

#[test]
fn small_commits_that_supersede_many_large_rows_are_merged_in_slices() {
    let (engine, storage) = loaded();
    storage.apply(&delivery(single_additions(ROWS), 1_000, 20)).expect("applies");
    assert_eq!(counters(&storage, 29), [vec![1; 10], vec![0; ROWS as usize - 10]].concat());
    assert_eq!(counters(&storage, 1_000), [1; ROWS as usize]);
    assert!(engine.largest_batch.load(Ordering::Relaxed) < 17 << 20);
}

#[test]
fn partly_written_commit_that_is_not_delivered_again_has_no_effect() {
    let (engine, storage) = loaded();
    engine.batches_left.store(2, Ordering::Relaxed);
    assert!(storage.apply(&delivery(vec![additions(0..ROWS)], 20, 20)).is_err());
    engine.batches_left.store(usize::MAX, Ordering::Relaxed);
    let storage = open_storage(engine, short_retention(1_000));
    storage.apply(&delivery(Vec::new(), 30, 30)).expect("applies");
    assert_eq!(counters(&storage, 30), [0; ROWS as usize]);
}

#[test]
fn repeated_delivery_adds_nothing_to_the_buffer_while_merges_fail() {
    let (engine, storage) = loaded();
    let commit =
        |number: u32| transaction(20 + u64::from(number), vec![write(&key(number), Some(&row(1)))]);
    let commits = delivery((0..ROWS).map(commit).collect(), 1_000, 20);
    engine.batches_left.store(0, Ordering::Relaxed);
    let watermarks = [(); 3].map(|()| {
        assert_matches!(storage.apply(&commits), Err(ApplyError::Retry { .. }));
        storage.watermark()
    });
    assert_eq!(watermarks, [watermarks[0]; 3]);
    engine.batches_left.store(usize::MAX, Ordering::Relaxed);
    storage.apply(&commits).expect("applies");
    assert_eq!(counters(&storage, 1_000), [1; ROWS as usize]);
}
