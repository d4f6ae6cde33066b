//! Compares the paged engine with the memory engine under random writes, views, conversions and a
//! loss of power after every write to the base engine.

use std::assert_matches;
use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::atomic::AtomicUsize;

use protocol::Timestamp;
use protocol::storage::Direction;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::areas::Area;
use super::node::Place;
use super::records::{delta_key, page_key};
use super::*;
use crate::engine::Pairs;
use crate::engine::memory::MemoryEngine;
use crate::engine::overlay::{Base, OverlayEngine};
use crate::layout::{deleted_at, latest_header};

const ALL: Bound<&[u8]> = Bound::Unbounded;

/// A base engine that keeps a view of its state after each write, and can refuse writes.
#[derive(Default)]
struct Recording {
    memory: MemoryEngine,
    states: Mutex<Vec<Box<dyn KvView>>>,
    is_full: AtomicBool,
    panics: AtomicBool,
    reads: AtomicUsize,
    keys: AtomicUsize,
}

impl KvEngine for Recording {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.memory.get(space, key)
    }

    fn view(&self) -> Box<dyn KvView> {
        self.memory.view()
    }

    fn write(&self, batch: &WriteBatch) -> Result<(), EngineError> {
        assert!(!self.panics.swap(false, Ordering::Relaxed), "a broken invariant");
        self.check_space(0)?;
        self.memory.write(batch)?;
        self.keys.fetch_add(batch.len(), Ordering::Relaxed);
        self.states.lock().push(self.memory.view());
        Ok(())
    }

    fn check_space(&self, needed_bytes: u64) -> Result<(), EngineError> {
        match self.is_full.load(Ordering::Relaxed) {
            true => Err(EngineError::Full { free_bytes: 0, needed_bytes }),
            false => Ok(()),
        }
    }

    /// Drops everything in the range, which is the most that an engine may drop.
    fn drop_files(&self, space: Space, start: &[u8], end: &[u8]) -> Result<u64, EngineError> {
        let (start, end, mut batch) =
            (Bound::Included(start), Bound::Excluded(end), WriteBatch::new());
        let pairs = collect(self.view().range(space, start, end, Direction::Ascending));
        pairs.iter().for_each(|(key, _)| batch.remove(space, key));
        self.write(&batch).map(|()| 0)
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
        "recording"
    }

    fn corruption(&self) -> Option<String> {
        None
    }

    fn verify(&self, _proceed: &mut dyn FnMut(u64) -> bool) -> Result<(), EngineError> {
        Ok(())
    }
}

fn collect(mut pairs: Pairs) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut found = Vec::new();
    while let Some((key, value)) = pairs.next().expect("reads") {
        found.push((key.to_vec(), value.to_vec()));
    }
    found
}

fn contents(view: &dyn KvView) -> Vec<Vec<(Vec<u8>, Vec<u8>)>> {
    Space::ALL.map(|space| collect(view.range(space, ALL, ALL, Direction::Ascending))).into()
}

/// A base engine with the contents of `state`.
fn recovered(state: &dyn KvView) -> Arc<Recording> {
    let (base, mut batch) = (Recording::default(), WriteBatch::new());
    for space in Space::ALL.into_iter().chain([Space::Pages]) {
        for (key, value) in collect(state.range(space, ALL, ALL, Direction::Ascending)) {
            batch.put(space, &key, &[&value]);
        }
    }
    base.memory.write(&batch).expect("writes");
    Arc::new(base)
}

fn paged(options: &PageOptions) -> (Arc<Recording>, PagedEngine) {
    let base = Arc::new(Recording::default());
    let engine = PagedEngine::open(base.clone(), options).expect("opens");
    engine.enable_pages().expect("converts");
    while engine.compact().expect("converts") {}
    (base, engine)
}

fn random_key(random: &mut StdRng) -> Vec<u8> {
    let length = random.random_range(0..6);
    (0..length).map(|_| [0, 1, b'a', 0xFF][random.random_range(0..4)]).collect()
}

fn random_space(random: &mut StdRng) -> Space {
    match random.random_range(0..3) {
        0 => Space::ALL[random.random_range(0..Space::ALL.len())],
        _ => Space::Latest,
    }
}

/// Adds the keys of the records of `child` and of all nodes below it.
fn used_records(
    loader: &Loader<'_>,
    child: &Child,
    place: Place<'_>,
    keys: &mut BTreeSet<Vec<u8>>,
) {
    let node = loader.node(child, place).expect("loads");
    assert!(keys.insert(page_key(loader.areas.of(place), place)), "two nodes have one name");
    keys.extend((!node.delta.is_empty()).then(|| delta_key(place)));
    for (index, child) in node.children.iter().enumerate() {
        used_records(loader, child, place.child(node.page.key(index)), keys);
    }
}

struct World {
    random: StdRng,
    options: PageOptions,
    base: Arc<Recording>,
    engine: PagedEngine,
    oracle: MemoryEngine,
    /// The states that a crash may leave: the last durable one, and each one since.
    states: Vec<Box<dyn KvView>>,
    views: Vec<(Box<dyn KvView>, Box<dyn KvView>)>,
}

impl World {
    fn write(&mut self, batch: &WriteBatch) {
        match self.engine.write(batch) {
            Err(EngineError::Full { .. }) => {}
            written => {
                written.expect("writes");
                self.oracle.write(batch).expect("writes");
                self.states.push(self.oracle.view());
            }
        }
    }

    fn random_write(&mut self, removals: f64) {
        let (random, mut batch) = (&mut self.random, WriteBatch::new());
        for _ in 0..if random.random_bool(0.05) { 150 } else { random.random_range(1..6) } {
            let (space, key) = (random_space(random), random_key(random));
            let length = if random.random_bool(0.01) { 900 } else { random.random_range(0..24) };
            match random.random_bool(removals) {
                true => batch.remove(space, &key),
                false => batch.put(space, &key, &[&vec![random.random(); length]]),
            }
        }
        self.write(&batch);
    }

    /// Drops pages of a range, and then removes the range's other pairs.
    fn drop_range(&mut self) {
        let (space, end) = (random_space(&mut self.random), random_key(&mut self.random));
        let start = if self.random.random() { Vec::new() } else { random_key(&mut self.random) };
        if start >= end || !self.engine.has_pages() || self.base.check_space(0).is_err() {
            return;
        }
        self.engine.persist().expect("persists");
        self.check_crashes();
        self.engine.drop_files(space, &start, &end).expect("drops");
        let (start, end) = (Bound::Included(&start[..]), Bound::Excluded(&end[..]));
        let mut batch = WriteBatch::new();
        let pairs = collect(self.oracle.view().range(space, start, end, Direction::Ascending));
        let left = collect(self.engine.view().range(space, start, end, Direction::Ascending));
        assert!(left.iter().all(|pair| pairs.contains(pair)));
        left.iter().for_each(|(key, _)| batch.remove(space, key));
        self.engine.write(&batch).expect("writes");
        pairs.iter().for_each(|(key, _)| batch.remove(space, key));
        self.oracle.write(&batch).expect("writes");
        // A crash during the drop may leave any part of the range, so those states are not checked.
        self.engine.persist().expect("persists");
        self.base.states.lock().clear();
        self.states = vec![self.oracle.view()];
    }

    fn compare(&mut self, found: &dyn KvView, expected: &dyn KvView) {
        let random = &mut self.random;
        let (space, start, end) = (random_space(random), random_key(random), random_key(random));
        let (start, end) = (&start[..], &end[..]);
        assert_eq!(found.get(space, start), expected.get(space, start));
        let (start, end) = match random.random_range(0..4) {
            0 => (ALL, Bound::Excluded(end)),
            1 => (Bound::Excluded(start), Bound::Included(end)),
            2 => (Bound::Included(start), Bound::Excluded(end)),
            _ => (Bound::Included(start), ALL),
        };
        for direction in [Direction::Ascending, Direction::Descending] {
            let read = |view: &dyn KvView| collect(view.range(space, start, end, direction));
            assert_eq!(read(found), read(expected));
        }
    }

    /// Opens each state that the base engine had since the last call, and looks for it among the
    /// oracle's states, which may only move forward. The same contents can recur, so the earliest
    /// match counts.
    fn check_crashes(&mut self) {
        for state in std::mem::take(&mut *self.base.states.lock()) {
            let engine =
                PagedEngine::open(recovered(state.as_ref()), &self.options).expect("opens");
            let found = contents(engine.view().as_ref());
            let at = self.states.iter().position(|one| contents(one.as_ref()) == found);
            self.states.drain(..at.expect("a crash leaves a prefix of the batches"));
        }
    }

    fn check_persisted(&mut self) {
        self.check_crashes();
        let last = self.oracle.view();
        let is_durable = contents(self.states[0].as_ref()) == contents(last.as_ref());
        assert!(is_durable, "the last batch is durable");
        self.states = vec![last];
        let (roots, mut used) = (self.engine.roots(), BTreeSet::new());
        for (space, tree) in Space::ALL.into_iter().zip(&roots.trees) {
            if let Some(tree) = tree {
                used_records(
                    &self.engine.shared.loader(&roots),
                    &tree.root,
                    tree.place(space),
                    &mut used,
                );
            }
        }
        let stored = collect(self.base.view().range(Space::Pages, ALL, ALL, Direction::Ascending));
        assert_eq!(BTreeSet::from_iter(stored.into_iter().map(|(key, _)| key)), used);
    }

    fn crash(&mut self) {
        self.check_crashes();
        self.base = recovered(self.base.view().as_ref());
        self.engine = PagedEngine::open(self.base.clone(), &self.options).expect("opens");
        self.oracle = recovered(self.states[0].as_ref()).memory.clone();
        self.states = vec![self.oracle.view()];
    }

    fn step(&mut self, removals: f64) {
        let is_full = self.base.check_space(0).is_err();
        match self.random.random_range(0..200) {
            0..4 if self.views.len() < 4 => {
                self.views.push((self.engine.view(), self.oracle.view()))
            }
            4..8 if !self.views.is_empty() => {
                let (found, expected) = self.views.remove(0);
                (0..8).for_each(|_| self.compare(found.as_ref(), expected.as_ref()));
            }
            8..12 if self.engine.persist().is_ok() => self.check_persisted(),
            12 => self.crash(),
            13..15 => self.drop_range(),
            15 => self.base.is_full.store(true, Ordering::Relaxed),
            16..60 if is_full => self.base.is_full.store(false, Ordering::Relaxed),
            60..90 => {
                let (space, key) = (random_space(&mut self.random), random_key(&mut self.random));
                assert_eq!(self.engine.get(space, &key), self.oracle.get(space, &key));
                self.compare(self.engine.view().as_ref(), self.oracle.view().as_ref());
            }
            _ => self.random_write(removals),
        }
    }

    /// Moves the boundary past a few rows, which the engine's own steps are too large for.
    fn convert_some(&mut self) {
        let checkpointing = self.engine.checkpointing.lock();
        let (mut batch, stage) = (WriteBatch::new(), self.engine.roots().stage.clone());
        let stage = match stage {
            Stage::Rows => {
                self.engine.read_rows(Space::Meta, &[], usize::MAX, &mut batch).expect("reads");
                Stage::Converting { space: Space::Latest, key: Bytes::new() }
            }
            Stage::Converting { space, key } => {
                match self.engine.read_rows(space, &key, 600, &mut batch).expect("reads") {
                    Some(key) => Stage::Converting { space, key },
                    None => Space::from_byte(space as u8 + 1).map_or(Stage::Cleaning, |space| {
                        Stage::Converting { space, key: Bytes::new() }
                    }),
                }
            }
            Stage::Cleaning | Stage::Pages => return,
        };
        let written = self.engine.write_through(&batch, stage, &checkpointing);
        assert_matches!(written, Ok(()) | Err(EngineError::Full { .. }));
    }
}

#[test]
fn paged_engine_matches_the_memory_engine_through_conversion_and_crashes() {
    let seed: u64 = std::env::var("SEED").map_or(1, |seed| seed.parse().expect("a number"));
    eprintln!("replay: SEED={seed} cargo test -p storage --lib paged_engine_matches");
    for (round, cache_bytes) in [0, 8 << 10, 1 << 20].into_iter().enumerate() {
        let options = PageOptions { cache_bytes, fanout: 2 + round, ..PageOptions::tiny() };
        let (base, oracle) = (Arc::new(Recording::default()), MemoryEngine::new());
        let mut world = World {
            random: StdRng::seed_from_u64(seed ^ round as u64),
            engine: PagedEngine::open(base.clone(), &options).expect("opens"),
            states: vec![oracle.view()],
            views: Vec::new(),
            options,
            base,
            oracle,
        };
        for step in 0..1_500 {
            // The trees grow and shrink in turn.
            world.step([0.2, 0.95][step / 400 % 2]);
            if step > 100 && step % 8 == 0 {
                world.convert_some();
            }
            if step > 400 && step % 200 == 0 && world.base.check_space(0).is_ok() {
                world.engine.compact().expect("compacts");
            }
        }
        world.base.is_full.store(false, Ordering::Relaxed);
        while world.engine.compact().expect("converts") {}
        world.engine.persist().expect("persists");
        world.check_persisted();
        let rows = contents(world.base.view().as_ref()).concat();
        assert_eq!(rows.len(), 1, "only the root record remains of the row layout");
    }
}

fn fill(engine: &PagedEngine, numbers: impl Iterator<Item = u32>, tau: u64, value: Option<&[u8]>) {
    let (header, mut batch) = (latest_header(Timestamp(tau), value), WriteBatch::new());
    for number in numbers {
        batch.put(Space::Latest, &number.to_be_bytes(), &[&header, value.unwrap_or_default()]);
    }
    engine.write(&batch).expect("writes");
}

#[test]
fn large_value_is_stored_at_once_unless_the_disk_is_full() {
    let (base, engine) = paged(&PageOptions { large_value_bytes: 1 << 20, ..Default::default() });
    let value = vec![7; 2 << 20];
    fill(&engine, 0..1, 1, Some(&value));
    assert_eq!(engine.dirty_bytes(), 0);
    base.is_full.store(true, Ordering::Relaxed);
    fill(&engine, 1..2, 2, Some(&value));
    assert!(engine.dirty_bytes() > 2 << 20);
    let stored = collect(engine.view().range(Space::Latest, ALL, ALL, Direction::Ascending));
    assert!(stored.len() == 2 && stored.iter().all(|(_, stored)| stored.ends_with(&value)));
}

#[test]
fn no_checkpoint_follows_one_that_panicked() {
    let (base, engine) = paged(&PageOptions::default());
    fill(&engine, 0..100, 1, Some(&[7; 100]));
    base.panics.store(true, Ordering::Relaxed);
    assert!(std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| engine.persist())).is_err());
    assert_matches!(engine.persist(), Err(EngineError::Fatal(_)));
}

#[test]
fn checkpoint_stores_one_record_for_each_changed_leaf() {
    let (base, engine) = paged(&PageOptions::default());
    fill(&engine, 0..100_000, 1, Some(&[7; 100]));
    engine.persist().expect("persists");
    assert!(base.keys.swap(0, Ordering::Relaxed) < 1_000);
    (0..100).for_each(|number| fill(&engine, [number * 1_000].into_iter(), 2, Some(&[8; 100])));
    engine.persist().expect("persists");
    assert_eq!(base.keys.swap(0, Ordering::Relaxed), 101, "a delta each, and the root record");
    engine.persist().expect("persists");
    assert_eq!(base.keys.load(Ordering::Relaxed), 0);
}

#[test]
fn page_cache_and_dirty_nodes_stay_within_their_limits() {
    let options =
        PageOptions { cache_bytes: 1 << 20, checkpoint_bytes: 64 << 10, ..Default::default() };
    let (_, engine) = paged(&options);
    for first in (0..100_000).step_by(500) {
        fill(&engine, first..first + 500, 1, Some(&[7; 100]));
        assert!(engine.shared.cache.used_bytes() < 3 << 19);
    }
    let all = engine.view().range(Space::Latest, ALL, ALL, Direction::Descending);
    assert_eq!(collect(all).len(), 100_000);
    assert!(engine.shared.cache.used_bytes() <= 1 << 20);
}

#[test]
fn scan_of_a_large_table_leaves_other_pages_in_the_cache() {
    let (base, engine) = paged(&PageOptions { cache_bytes: 2 << 20, ..Default::default() });
    fill(&engine, 0..60_000, 1, Some(&[7; 100]));
    engine.persist().expect("persists");
    let base_reads = |work: &dyn Fn()| {
        base.reads.store(0, Ordering::Relaxed);
        work();
        base.reads.load(Ordering::Relaxed)
    };
    let look_up = || {
        let is_found = |number: u32| engine.get(Space::Latest, &number.to_be_bytes()) != Ok(None);
        assert!((0..2_000).all(is_found));
    };
    let scan = |first: u32| {
        let start = first.to_be_bytes();
        let start = Bound::Included(&start[..]);
        let rows = collect(engine.view().range(Space::Latest, start, ALL, Direction::Ascending));
        assert_eq!(rows.len(), 60_000 - first as usize);
    };
    scan(2_000);
    look_up();
    assert!(base_reads(&|| scan(2_000)) > 500);
    assert_eq!(base_reads(&look_up), 0);
    scan(58_000);
    assert_eq!(base_reads(&|| scan(58_000)), 0, "a small table stays in memory");
}

#[test]
fn scan_skips_deleted_pages_without_loading_them() {
    let (base, engine) = paged(&PageOptions { cache_bytes: 64 << 10, ..PageOptions::tiny() });
    fill(&engine, 0..20_000, 10, None);
    fill(&engine, [7_000].into_iter(), 5, Some(b"row"));
    engine.persist().expect("persists");
    let count = |direction, tau| {
        collect(engine.view().live_range(&[], &[0xFF], direction, Timestamp(tau))).len()
    };
    assert_eq!(count(Direction::Ascending, 10), 1);
    base.reads.store(0, Ordering::Relaxed);
    assert_eq!([count(Direction::Ascending, 10), count(Direction::Descending, 11)], [1, 1]);
    assert!(base.reads.load(Ordering::Relaxed) < 100);
    assert_eq!(count(Direction::Descending, 9), 20_000);
    fill(&engine, [15_000].into_iter(), 12, Some(b"late"));
    assert_eq!(count(Direction::Ascending, 12), 2);
}

#[test]
fn scan_of_few_live_rows_loads_no_more_pages_after_more_deletions() {
    let options = PageOptions { cache_bytes: 2 << 20, page_bytes: 4 << 10, ..Default::default() };
    for keys in [100_000, 400_000] {
        let (base, engine) = paged(&options);
        fill(&engine, 0..keys, 10, None);
        fill(&engine, (0..keys).step_by(keys as usize / 1_000), 5, Some(b"row"));
        engine.persist().expect("persists");
        let count = |tau| {
            collect(engine.view().live_range(&[], &[0xFF], Direction::Ascending, Timestamp(tau)))
                .len()
        };
        assert_eq!(count(10), 1_000);
        base.reads.store(0, Ordering::Relaxed);
        assert_eq!(count(10), 1_000);
        assert_eq!(base.reads.load(Ordering::Relaxed), 0);
        fill(&engine, [keys / 2 + 1].into_iter(), 12, Some(b"late"));
        fill(&engine, [0].into_iter(), 12, None);
        assert_eq!([count(12), count(11), count(9)], [1_000, 1_001, keys as usize]);
    }
}

#[test]
fn scans_among_tombstones_return_the_pairs_of_a_filter_at_any_timestamp() {
    let copies = scan_among_tombstones(true);
    assert!(copies > 100, "inner nodes had {copies} copies");
    assert_eq!(scan_among_tombstones(false), 0);
}

/// Returns the sum of [`joined_copies`] over all rounds.
fn scan_among_tombstones(copies_live_rows: bool) -> usize {
    const KEYS: u32 = 3_000;
    let mut random = StdRng::seed_from_u64(9);
    let options = PageOptions { cache_bytes: 96 << 10, page_bytes: 1 << 10, ..PageOptions::tiny() };
    let (_, engine) = paged(&PageOptions { copies_live_rows, ..options });
    fill(&engine, 0..KEYS, 1, None);
    let (mut views, mut copies) = (Vec::new(), 0);
    for tau in 2..300 {
        let value = random.random_bool(0.5).then_some(&b"row"[..]);
        let first = random.random_range(0..KEYS);
        fill(&engine, first..first + value.map_or(20, |_| 1), tau, value);
        if random.random_bool(0.1) {
            engine.persist().expect("persists");
            views.truncate(2);
            views.insert(0, engine.view());
        }
        for view in views.iter().chain([&engine.view()]) {
            let at = Timestamp(random.random_range(tau.saturating_sub(8)..=tau));
            let [start, end] = [0..KEYS / 2, KEYS / 3..2 * KEYS]
                .map(|keys| random.random_range(keys).saturating_sub(KEYS / 4).to_be_bytes());
            let direction =
                [Direction::Ascending, Direction::Descending][random.random_range(0..2)];
            let bounds = (Bound::Included(&start[..]), Bound::Excluded(&end[..]));
            let mut expected = collect(view.range(Space::Latest, bounds.0, bounds.1, direction));
            expected.retain(|(_, stored)| deleted_at(stored).is_none_or(|deleted| deleted > at));
            assert!(collect(view.live_range(&start, &end, direction, at)) == expected, "at {tau}");
        }
        copies += joined_copies(
            &engine.roots().trees[Space::Latest.index()].as_ref().expect("rows").root,
        );
    }
    copies
}

/// The number of inner nodes in memory that have a copy of their live rows.
fn joined_copies(child: &Child) -> usize {
    let Some(node) = child.in_memory().filter(|node| !node.children.is_empty()) else { return 0 };
    let below: usize = node.children.iter().map(joined_copies).sum();
    below + usize::from(child.deleted().live_rows().is_some())
}

#[test]
fn dropped_range_frees_its_records_and_keeps_its_neighbours() {
    let (base, engine) = paged(&PageOptions::tiny());
    fill(&engine, 0..30_000, 1, Some(b"row"));
    let (start, end) = (100_u32.to_be_bytes(), 29_900_u32.to_be_bytes());
    let dropped = engine.drop_files(Space::Latest, &start, &end).expect("drops");
    engine.persist().expect("persists");
    let reopened = PagedEngine::open(base.clone(), &PageOptions::tiny()).expect("opens");
    let left = collect(reopened.view().range(Space::Latest, ALL, ALL, Direction::Ascending));
    assert_eq!(left.len() as u64 + dropped, 30_000);
    let outside = left.iter().filter(|(key, _)| key[..] < start[..] || key[..] >= end[..]);
    assert!(outside.count() == 200 && left.len() < 250, "{} pairs are left", left.len());
    let stored = collect(base.view().range(Space::Pages, ALL, ALL, Direction::Ascending));
    assert!(stored.len() < 60, "{} records are left", stored.len());
}

#[test]
fn leaves_stay_in_the_areas_in_which_an_earlier_release_left_them() {
    let boundary = Bytes::copy_from_slice(&1_000_u32.to_be_bytes());
    for (target, boundary, in_second) in [
        (Area::First, Some(boundary.clone()), 0.6..0.7),
        (Area::Second, Some(boundary), 0.3..0.4),
        (Area::Second, None, 1.0..1.1),
    ] {
        let (base, engine) = paged(&PageOptions::tiny());
        engine
            .publish(Roots { areas: Areas { target, boundary }, ..Roots::clone(&engine.roots()) });
        fill(&engine, 0..3_000, 1, Some(b"row"));
        engine.persist().expect("persists");
        let engine = PagedEngine::open(base.clone(), &PageOptions::tiny()).expect("opens");
        fill(&engine, 0..3_000, 2, Some(b"a longer row"));
        engine.persist().expect("persists");
        let stored = collect(base.view().range(Space::Pages, ALL, ALL, Direction::Ascending));
        let count = |area| {
            let prefix = page_key(area, Place { space: Space::Latest, height: 0, name: &[] });
            stored.iter().filter(|(key, _)| key.starts_with(&prefix)).count() as f64
        };
        let share = count(Area::Second) / (count(Area::First) + count(Area::Second));
        assert!(in_second.contains(&share), "{share}");
        let reopened = PagedEngine::open(base, &PageOptions::tiny()).expect("opens");
        assert_eq!(contents(reopened.view().as_ref()), contents(engine.view().as_ref()));
    }
}

#[test]
fn page_is_packed_again_when_removals_leave_much_of_it_unused() {
    let (base, engine) = paged(&PageOptions::default());
    for number in 0..3_000_u32 {
        let mut row = [0; 500];
        StdRng::seed_from_u64(number.into()).fill(&mut row[..]);
        fill(&engine, [number].into_iter(), 1, Some(&row));
    }
    engine.persist().expect("persists");
    for number in (0..3_000).filter(|number| number % 5 < 2) {
        fill(&engine, [number].into_iter(), 2, None);
    }
    engine.persist().expect("persists");
    let stored = collect(base.view().range(Space::Pages, ALL, ALL, Direction::Ascending));
    let bytes: usize = stored.iter().map(|(_, record)| record.len()).sum();
    assert!(bytes < 1_800 * 500 * 13 / 10, "{bytes}");
}

#[test]
fn pages_are_stored_compressed_unless_that_saves_little() {
    let mut noise = vec![0; 1 << 20];
    StdRng::seed_from_u64(1).fill(&mut noise[..]);
    let (text, huge) = (b"some text ".repeat(noise.len() / 10), vec![7; 5 << 20]);
    let noise_then_text = [&noise[..], &text[..]].concat();
    for (values, size, stored_share) in [
        (&text, 500, 0.0..0.2),
        (&noise, 500, 1.0..1.1),
        (&noise_then_text, 500, 0.5..0.7),
        (&huge, huge.len(), 1.0..1.1),
    ] {
        let ((base, engine), mut batch) = (paged(&PageOptions::default()), WriteBatch::new());
        for (number, value) in (0_u32..).zip(values.chunks(size)) {
            batch.put(Space::Latest, &number.to_be_bytes(), &[value]);
        }
        engine.write(&batch).expect("writes");
        engine.persist().expect("persists");
        let stored = collect(base.view().range(Space::Pages, ALL, ALL, Direction::Ascending));
        let bytes: usize = stored.iter().map(|(_, record)| record.len()).sum();
        assert!(stored_share.contains(&(bytes as f64 / values.len() as f64)), "{bytes}");
        let reopened = PagedEngine::open(base, &PageOptions::default()).expect("opens");
        let rows = collect(reopened.view().range(Space::Latest, ALL, ALL, Direction::Ascending));
        assert!(rows.iter().map(|(_, value)| &value[..]).eq(values.chunks(size)));
    }
}

#[test]
fn checkpoint_writes_no_key_twice() {
    let (_, engine) = paged(&PageOptions { checkpoint_bytes: 1 << 30, ..PageOptions::tiny() });
    fill(&engine, 0..2_000, 1, Some(b"row"));
    engine.persist().expect("persists");
    let mut batch = WriteBatch::new();
    (0..2_000_u32).for_each(|number| batch.remove(Space::Latest, &number.to_be_bytes()));
    engine.write(&batch).expect("writes");
    fill(&engine, 0..2_000, 2, Some(b"row"));
    let (writer, mut batch) = (engine.writer.lock(), WriteBatch::new());
    assert!(!writer.changes.freed.is_empty());
    let mut sink = |part: &WriteBatch| {
        batch.append(part);
        Ok(())
    };
    let (roots, freed) = (engine.roots(), &writer.changes.freed);
    checkpoint::encode(&roots, freed, writer.epoch, WriteBatch::new(), &mut sink).expect("encodes");
    let keys: BTreeSet<_> = batch.writes().map(|write| write.spaced_key).collect();
    assert_eq!(keys.len(), batch.len());
}

#[test]
fn view_outlives_checkpoints_and_evictions_of_a_concurrent_writer() {
    let (_, engine) = paged(&PageOptions { cache_bytes: 4 << 10, ..PageOptions::tiny() });
    fill(&engine, 0..300, 0, Some(b"row"));
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            (1..300).for_each(|tau| fill(&engine, (0..300).step_by(7), tau, Some(b"row")))
        });
        let done = scope.spawn(|| (0..300).for_each(|_| engine.persist().expect("persists")));
        while !writer.is_finished() || !done.is_finished() {
            let pairs = collect(engine.view().range(Space::Latest, ALL, ALL, Direction::Ascending));
            assert_eq!(pairs.len(), 300);
            assert!(pairs.iter().step_by(7).all(|(_, value)| *value == pairs[0].1));
        }
    });
}

#[test]
fn clone_engine_is_full_when_its_local_engine_is() {
    struct Unread;

    impl Base for Unread {
        fn timestamp(&self) -> Timestamp {
            unreachable!()
        }

        fn get(&self, _: &[u8]) -> Result<Option<Bytes>, EngineError> {
            unreachable!()
        }

        fn range(&self, _: Vec<u8>, _: Option<Vec<u8>>, _: Direction) -> Pairs {
            unreachable!()
        }
    }

    let local = Arc::new(Recording::default());
    let clone = OverlayEngine::new(local.clone(), Arc::new(Unread));
    assert_eq!(clone.check_space(0), Ok(()));
    local.is_full.store(true, Ordering::Relaxed);
    assert_matches!(clone.check_space(0), Err(EngineError::Full { .. }));
}

#[test]
fn empty_engine_switches_to_pages_and_takes_writes_on_a_full_disk() {
    let base = Arc::new(Recording::default());
    base.is_full.store(true, Ordering::Relaxed);
    let engine = PagedEngine::open(base.clone(), &PageOptions::default()).expect("opens");
    engine.enable_pages().expect("needs no space");
    let mut batch = WriteBatch::new();
    batch.put(Space::Meta, b"k", &[b"v"]);
    engine.write(&batch).expect("stays in memory");
    base.is_full.store(false, Ordering::Relaxed);
    engine.persist().expect("persists");
    let reopened = PagedEngine::open(base, &PageOptions::default()).expect("opens");
    assert!(reopened.has_pages());
    assert_eq!(reopened.get(Space::Meta, b"k").expect("reads").as_deref(), Some(&b"v"[..]));
}
