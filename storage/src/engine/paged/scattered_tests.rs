//! Checks the memory, the loads and the writes of the paged engine under scattered keys.

use std::assert_matches;
use std::ops::Bound;
use std::sync::atomic::AtomicUsize;

use protocol::storage::Direction;

use super::*;
use crate::engine::PartSource;
use crate::engine::memory::MemoryEngine;

/// A base engine that counts its work, and can fail a write in parts.
#[derive(Default)]
struct Counting {
    memory: MemoryEngine,
    reads: AtomicUsize,
    written_bytes: AtomicUsize,
    /// The size of the largest batch or part.
    largest_bytes: AtomicUsize,
    is_full: AtomicBool,
    /// Called between the write of all parts and the return of `write_parts`.
    after_parts: Mutex<Option<Box<dyn FnOnce() + Send>>>,
}

impl Counting {
    fn count(&self, batch: &WriteBatch) {
        self.written_bytes.fetch_add(batch.size_bytes(), Ordering::Relaxed);
        self.largest_bytes.fetch_max(batch.size_bytes(), Ordering::Relaxed);
    }
}

impl KvEngine for Counting {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.memory.get(space, key)
    }

    fn view(&self) -> Box<dyn KvView> {
        self.memory.view()
    }

    fn write(&self, batch: &WriteBatch) -> Result<(), EngineError> {
        self.count(batch);
        self.memory.write(batch)
    }

    fn write_parts(&self, source: PartSource<'_>) -> Result<(), EngineError> {
        let mut all = WriteBatch::new();
        source(&mut |part| {
            self.count(part);
            all.append(part);
            Ok(())
        })?;
        if self.is_full.load(Ordering::Relaxed) {
            return Err(EngineError::Full { free_bytes: 0, needed_bytes: 1 });
        }
        self.memory.write(&all)?;
        self.after_parts.lock().take().into_iter().for_each(|call| call());
        Ok(())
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

    crate::engine_without_files!();
}

fn options() -> PageOptions {
    PageOptions { cache_bytes: 1 << 20, checkpoint_bytes: 256 << 10, ..PageOptions::default() }
}

/// A value that does not compress.
fn noise(seed: u64, bytes: usize) -> Vec<u8> {
    let word =
        |at: u64| xxhash_rust::xxh3::xxh3_64_with_seed(&at.to_le_bytes(), seed).to_le_bytes();
    (0..).flat_map(word).take(bytes).collect()
}

fn batch_of(keys: impl Iterator<Item = u64>, value_bytes: usize) -> WriteBatch {
    let mut batch = WriteBatch::new();
    keys.for_each(|key| batch.put(Space::Latest, &key.to_be_bytes(), &[&noise(key, value_bytes)]));
    batch
}

/// An engine with `rows` stored rows, whose keys are the multiples of 1,000.
fn loaded(rows: u64, value_bytes: usize) -> (Arc<Counting>, Arc<PagedEngine>) {
    let base = Arc::new(Counting::default());
    let engine = PagedEngine::open(base.clone(), &options()).expect("opens");
    engine.enable_pages().expect("converts");
    while engine.compact().expect("converts") {}
    engine.write(&batch_of((0..rows).map(|row| row * 1_000), value_bytes)).expect("writes");
    engine.persist().expect("persists");
    for counter in [&base.reads, &base.written_bytes, &base.largest_bytes] {
        counter.store(0, Ordering::Relaxed);
    }
    (base, Arc::new(engine))
}

fn row_count(engine: &PagedEngine) -> usize {
    let all = Bound::Unbounded;
    let (mut pairs, mut count) =
        (engine.view().range(Space::Latest, all, all, Direction::Ascending), 0);
    while let Some((key, value)) = pairs.next().expect("reads") {
        let key = u64::from_be_bytes(key.try_into().expect("eight bytes"));
        assert_eq!(value, noise(key, value.len()));
        count += 1;
    }
    count
}

fn stored_row_count(base: &Arc<Counting>) -> usize {
    row_count(&PagedEngine::open(base.clone(), &options()).expect("opens"))
}

/// A leaf has two rows, and so no room for a delta.
#[test]
fn batch_that_rewrites_every_page_stays_within_the_memory_limit() {
    let (base, engine) = loaded(4_000, 7_000);
    engine.write(&batch_of((0..4_000).map(|row| row * 1_000 + 1), 0)).expect("writes");
    assert!(engine.shared.cache.used_bytes() <= 2 << 20);
    assert!(base.written_bytes.load(Ordering::Relaxed) > 28_000_000);
    assert!(base.largest_bytes.load(Ordering::Relaxed) < 2 << 20);
    assert_eq!((row_count(&engine), stored_row_count(&base)), (8_000, 8_000));
}

#[test]
fn batch_that_is_written_through_is_atomic_for_readers_and_on_a_full_disk() {
    let (base, engine) = loaded(1_000, 7_000);
    engine.write(&batch_of([5].into_iter(), 10)).expect("writes");
    let batch = batch_of((0..1_000).map(|row| row * 1_000 + 1), 0);
    base.is_full.store(true, Ordering::Relaxed);
    assert_matches!(engine.write(&batch), Err(EngineError::Full { .. }));
    assert_eq!((row_count(&engine), stored_row_count(&base)), (1_001, 1_000));

    base.is_full.store(false, Ordering::Relaxed);
    let reader = Arc::clone(&engine);
    *base.after_parts.lock() = Some(Box::new(move || assert_eq!(row_count(&reader), 1_001)));
    engine.write(&batch).expect("writes");
    assert!(base.after_parts.lock().is_none());
    assert_eq!((row_count(&engine), stored_row_count(&base)), (2_001, 2_001));
}

#[test]
fn rows_beside_large_rows_do_not_rewrite_them() {
    let (base, engine) = loaded(50, 200_000);
    for offset in [500, 1, 999] {
        (0..50).for_each(|row| {
            engine.write(&batch_of([row * 1_000 + offset].into_iter(), 10)).expect("writes");
        });
        engine.persist().expect("persists");
    }
    assert!(base.written_bytes.load(Ordering::Relaxed) < 100_000);
    assert_eq!((row_count(&engine), stored_row_count(&base)), (200, 200));
}

/// The pages take five times the cache. Each key is looked up before it is written, as MVCC does.
#[test]
fn random_inserts_beyond_the_cache_rarely_load_a_page() {
    const ROWS: u64 = 100_000;
    let (base, engine) = loaded(ROWS, 36);
    let key_of = |number: u64| number * 7_919 % ROWS * 1_000 + 1;
    for first in (0..20_000).step_by(50) {
        for number in first..first + 50 {
            assert_eq!(engine.get(Space::Latest, &key_of(number).to_be_bytes()), Ok(None));
        }
        engine.write(&batch_of((first..first + 50).map(key_of), 36)).expect("writes");
        assert!(engine.shared.cache.used_bytes() < 2 << 20);
    }
    let reads = base.reads.load(Ordering::Relaxed);
    assert!(reads < 4_000, "{reads} records were read for 20,000 rows");
    engine.persist().expect("persists");
    assert_eq!((row_count(&engine), stored_row_count(&base)), (120_000, 120_000));
}

/// The rows take two thirds of the cache, and each batch changes most of their leaves.
#[test]
fn random_load_within_the_cache_needs_few_checkpoints_in_small_parts() {
    const ROWS: u64 = 80_000;
    let base = Arc::new(Counting::default());
    let options =
        PageOptions { cache_bytes: 12 << 20, checkpoint_bytes: 5 << 20, ..PageOptions::default() };
    let engine = PagedEngine::open(base.clone(), &options).expect("opens");
    engine.enable_pages().expect("converts");
    let mut checkpoints = 0;
    for first in (0..ROWS).step_by(500) {
        let keys = (first..first + 500).map(|number| number * 7_919 % ROWS);
        engine.write(&batch_of(keys, 88)).expect("writes");
        assert!(engine.dirty_bytes() < 9 << 20);
        if engine.should_persist() {
            engine.persist().expect("persists");
            checkpoints += 1;
        }
    }
    engine.persist().expect("persists");
    let written_bytes = base.written_bytes.load(Ordering::Relaxed);
    assert!((1..=3).contains(&checkpoints), "{checkpoints} checkpoints");
    assert!(written_bytes < 3 * 100 * ROWS as usize, "{written_bytes} bytes");
    assert!(base.largest_bytes.load(Ordering::Relaxed) < 2 << 20);
    assert!(engine.checkpoint_steps() >= written_bytes as u64 >> 21, "each part shows as progress");
    assert_eq!((engine.dirty_bytes(), stored_row_count(&base)), (0, ROWS as usize));
}

/// The keys are far denser in the first half of the range.
#[test]
fn sample_of_leaves_estimates_the_rows_with_as_many_reads_in_a_larger_tree() {
    const WANTED: usize = 300;
    let options = PageOptions { page_bytes: 256, fanout: 16, ..options() };
    let [small, large] = [20_000_u64, 200_000].map(|rows| {
        let base = Arc::new(Counting::default());
        let engine = PagedEngine::open(base.clone(), &options).expect("opens");
        engine.enable_pages().expect("converts");
        let key = |row: u64| if row < rows / 2 { row } else { row << 20 };
        engine
            .write(&batch_of((0..rows).map(key), 8))
            .and_then(|()| engine.persist())
            .expect("stored");
        let engine = PagedEngine::open(base.clone(), &options).expect("opens");
        let [start, end] = [rows / 10, rows / 10 * 9].map(|row| key(row).to_be_bytes());
        base.reads.store(0, Ordering::Relaxed);
        let sample = engine.sample_leaves((&start, &end), WANTED).expect("reads").expect("large");
        let reads = base.reads.load(Ordering::Relaxed);
        let mut found = 0.0;
        for (first, after) in &sample.ranges {
            assert!(start[..] <= first[..] && first < after && after[..] <= end[..]);
            let (first, after) = (Bound::Included(&first[..]), Bound::Excluded(&after[..]));
            let mut pairs = engine.view().range(Space::Latest, first, after, Direction::Ascending);
            while pairs.next().expect("reads").is_some() {
                found += 1.0;
            }
        }
        assert!(sample.ranges.is_sorted_by(|left, right| left.1 <= right.0));
        assert!((WANTED * 3 / 4..WANTED * 5 / 4).contains(&sample.ranges.len()));
        assert!((0.65..0.95).contains(&(found / sample.share / rows as f64)), "{found}");
        assert!(engine.sample_leaves((&start, &end), 1 << 20).expect("reads").is_none());
        reads
    });
    assert!(small < WANTED && large < 2 * WANTED, "{small} and {large} reads");
}
