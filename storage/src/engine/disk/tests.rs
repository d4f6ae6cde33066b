//! Tests of the disk engine's files: their size, their number, and what other readers make of them.

use std::assert_matches;
use std::collections::BTreeMap;
use std::ops::Bound::Unbounded;
use std::time::{Duration, Instant};

use protocol::storage::Direction;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tempfile::TempDir;

use super::compaction::choose;
use super::merge::Merge;
use super::output::{Layout, Output};
use super::tree::Run;
use super::*;

const LIMIT: Duration = Duration::from_mins(2);
const FILE_BYTES: u64 = 128 << 10;

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

fn options() -> DiskOptions {
    DiskOptions {
        memtable_bytes: 256 << 10,
        file_bytes: FILE_BYTES,
        reserve_bytes: 0,
        ..DiskOptions::default()
    }
}

fn folder() -> TempDir {
    tempfile::tempdir().expect("a temporary directory can be made")
}

fn open(folder: &Path) -> DiskEngine {
    DiskEngine::open(folder, &options()).expect("opens")
}

/// The engine's files without its compaction thread.
fn open_store(folder: &Path) -> Store {
    open_store_with(folder, &options())
}

fn open_store_with(folder: &Path, options: &DiskOptions) -> Store {
    let opened = folder::open(folder, options).expect("opens");
    Store::new(folder, options, opened).expect("opens")
}

fn noise(seed: u32, bytes: usize) -> Vec<u8> {
    let mut noise = vec![0; bytes];
    StdRng::seed_from_u64(seed.into()).fill(&mut noise[..]);
    noise
}

/// Stores values of `bytes` under `keys`, or removes the keys if `bytes` is zero.
fn store(engine: &DiskEngine, keys: impl Iterator<Item = u32>, bytes: usize) {
    let mut batch = WriteBatch::new();
    for key in keys {
        match bytes {
            0 => batch.remove(Space::Pages, &key.to_be_bytes()),
            _ => batch.put(Space::Pages, &key.to_be_bytes(), &[&noise(key, bytes)]),
        }
    }
    engine.write(&batch).and_then(|()| engine.persist()).expect("written");
}

/// Adds a run in which each key has a value of the given size, or a tombstone if that is zero.
fn add_run(store: &Store, seqno: u64, entries: impl Iterator<Item = (u32, usize)>) {
    let mut output = Output::new(store, Layout::new(store, 0, 0));
    for (key, bytes) in entries {
        let stored = spaced(Space::Pages, &key.to_be_bytes());
        let kind = [lsm_tree::ValueType::Value, lsm_tree::ValueType::Tombstone];
        let (value, kind) = (noise(key + seqno as u32, bytes), kind[usize::from(bytes == 0)]);
        let entry = lsm_tree::InternalValue::from_components(stored, value, seqno, kind);
        output.write(entry).expect("written");
    }
    let run = Run::new(store.new_id(), output.finish().expect("written"));
    store.install(false, |runs| runs.insert(0, run)).expect("installed");
}

fn contents(view: &dyn KvView) -> Model {
    let mut pairs = view.range(Space::Pages, Unbounded, Unbounded, Direction::Ascending);
    let mut found = Model::new();
    while let Some((key, value)) = pairs.next().expect("reads") {
        assert_eq!(view.get(Space::Pages, key).expect("reads").as_deref(), Some(value));
        found.insert(key.to_vec(), value.to_vec());
    }
    found
}

fn stored_contents(store: &Store) -> Model {
    let (tree, corruption) = (store.tree(), Arc::clone(&store.corruption));
    contents(&DiskView { tree, visible: SeqNo::MAX, has_long_keys: false, corruption })
}

fn disk_bytes(folder: &Path) -> u64 {
    let files = folder.join("keyspaces/1/tables").read_dir().expect("exists");
    files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).sum()
}

fn wait_until_at_most(folder: &Path, bytes: u64) {
    let begun = Instant::now();
    while disk_bytes(folder) > bytes {
        assert!(begun.elapsed() < LIMIT, "{} bytes are left", disk_bytes(folder));
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn idle_engine_frees_the_space_of_removed_and_replaced_values() {
    let folder = folder();
    let engine = open(folder.path());
    store(&engine, 0..2_000, 4_000);
    for first in (0..2_000).step_by(100) {
        store(&engine, (first..first + 100).filter(|key| key % 4 > 0), first as usize / 100 % 2);
    }
    drop(engine);
    let engine = open(folder.path());
    wait_until_at_most(folder.path(), 2_000_000 * 5 / 4);
    assert_eq!(contents(engine.view().as_ref()).len(), 500 + 750);
}

#[test]
fn steady_overwrites_keep_files_runs_and_memtables_bounded() {
    let folder = folder();
    let (engine, mut random) = (open(folder.path()), StdRng::seed_from_u64(1));
    store(&engine, 0..1_000, 4_000);
    for _ in 0..300 {
        store(&engine, (0..40).map(|_| random.random_range(0..1_000)), 4_000);
        let tree = engine.store.tree();
        assert!(tree.runs.len() <= 64 && tree.memtable_bytes() <= options().memtable_bytes);
    }
    wait_until_at_most(folder.path(), 4_000_000 * 3 / 2);
}

#[test]
fn view_keeps_only_the_files_and_the_memtable_of_its_time() {
    let folder = folder();
    let engine = open(folder.path());
    store(&engine, 0..250, 4_000);
    let view = engine.view();
    let expected = contents(view.as_ref());
    store(&engine, 0..1, 1);
    let later = Arc::downgrade(&engine.store.tree().active);
    (1..20).for_each(|bytes| store(&engine, 0..250, 4_000 + bytes));
    store(&engine, 0..250, 0);
    engine.reclaim(&mut || true).expect("merges");
    assert_eq!(later.strong_count(), 0);
    assert!((1_000_000..1_100_000).contains(&disk_bytes(folder.path())));
    assert_eq!(contents(view.as_ref()), expected);
    drop(view);
    assert_eq!(disk_bytes(folder.path()), 0);
}

/// After each step, the merge may be given up, as at a crash or on a full disk.
#[test]
fn every_step_of_a_merge_leaves_the_same_contents_and_needs_little_room() {
    let mut random = StdRng::seed_from_u64(2);
    let folder = folder();
    let mut store = open_store(folder.path());
    for (seqno, share) in [(1, 0.9), (2, 0.5), (3, 0.02), (4, 0.3)] {
        let size = |key| Some((key, [0, 300, 3_000][random.random_range(0..3)]));
        let mut entries: Vec<_> = (0..2_000).filter_map(size).collect();
        entries.retain(|_| random.random_bool(share));
        add_run(&store, seqno, entries.into_iter());
    }
    let (expected, before) = (stored_contents(&store), disk_bytes(folder.path()));
    let mut merge = Merge::new(&store, &store.tree().runs, true);
    for step in 1.. {
        let has_more = merge.step(&store, u64::MAX).expect("merges");
        assert!(stored_contents(&store) == expected, "after step {step}");
        assert!(disk_bytes(folder.path()) < before + 5 * FILE_BYTES);
        if !has_more {
            break;
        } else if [2, 3, 9].contains(&step) {
            drop((merge, store));
            store = open_store(folder.path());
            merge = Merge::new(&store, &store.tree().runs, true);
        }
    }
    assert_eq!(store.tree().runs.len(), 1);
    let live: usize = expected.values().map(Vec::len).sum();
    assert!(disk_bytes(folder.path()) < live as u64 * 11 / 10);
}

#[test]
fn merge_rewrites_only_the_files_that_other_runs_overlap() {
    let folder = folder();
    let store = open_store(folder.path());
    add_run(&store, 1, (0..2_000).map(|key| (key, 4_000)));
    let ids = |store: &Store| store.tree().files().map(|file| file.id()).collect::<Vec<_>>();
    let before = ids(&store);
    add_run(&store, 2, [(0, 10), (1_000, 0), (5_000, 10)].into_iter());
    let mut merge = Merge::new(&store, &store.tree().runs, true);
    while merge.step(&store, u64::MAX).expect("merges") {}
    let after = ids(&store);
    let rewritten = before.iter().filter(|id| !after.contains(id)).count();
    assert!(before.len() > 50 && rewritten <= 3, "{rewritten} of {}", before.len());
    assert_eq!(stored_contents(&store).len(), 2_000);
}

/// A start opens each file, and the manifest lists each. Files of the first size would be 512 at the end.
/// A merge keeps files of a quarter of the size, and the tree then grows fourfold before their next
/// merge. That gives up to 4 × (1 + 1/2 + 1/3 + 1/4) times `tree_files`.
#[test]
fn number_of_files_stays_constant_while_the_tree_grows_sixteenfold() {
    let folder = folder();
    let options = DiskOptions { file_bytes: 32 << 10, tree_files: 16, ..options() };
    let store = open_store_with(folder.path(), &options);
    for number in 0..64 {
        add_run(&store, (number + 1).into(), (0..64).map(|key| (number * 64 + key, 4_000)));
        let sizes = || store.tree().runs.iter().map(|run| Some(run.bytes)).collect::<Vec<_>>();
        while let Some(range) = choose(&sizes()) {
            let is_deepest = range.end == sizes().len();
            let mut merge = Merge::new(&store, &store.tree().runs[range], is_deepest);
            while merge.step(&store, u64::MAX).expect("merges") {}
        }
        let files = store.tree().files().count() as u64;
        assert!(files <= 8 * options.tree_files, "{files} files after run {number}");
    }
    let copy = folder.path().join("keyspaces/1").join(manifest::COPY);
    assert!(copy.metadata().expect("exists").len() < 3_000);
    assert_eq!(stored_contents(&store).len(), 64 * 64);
}

/// Two runs interleave, and hide nothing. A step can write half of the free space.
#[test]
fn merge_of_grown_files_fits_in_the_room_that_the_engine_asks_for() {
    let folder = folder();
    let options = DiskOptions { file_bytes: 16 << 10, tree_files: 2, ..options() };
    let store = open_store_with(folder.path(), &options);
    let merge_room = || store.merge_room.load(Ordering::Relaxed);
    add_run(&store, 1, (10_000..10_400).map(|key| (key, 4_000)));
    assert_eq!(merge_room(), 0);
    for first in 0..2 {
        add_run(&store, (2 + first).into(), (first..1_000).step_by(2).map(|key| (key, 4_000)));
    }
    let disk = disk_bytes(folder.path()) + merge_room() + 4 * options.file_bytes;
    let mut merge = Merge::new(&store, &store.tree().runs, true);
    let room = || disk.saturating_sub(disk_bytes(folder.path())) / 2;
    while merge.step(&store, room()).expect("merges") {
        assert!(room() > 0, "the merge has filled the disk");
    }
    assert_eq!(stored_contents(&store).len(), 1_400);
}

/// Runs one merge for garbage, and returns the size of the new files.
fn merge_garbage(store: &Store, span_bytes: u64) -> u64 {
    let before = store.tree();
    let garbage = garbage::estimate(&before.runs, span_bytes, 1).expect("reads");
    let mut merge = Merge::of_span(store, &before.runs[garbage.kept_runs..], garbage.fullest);
    while merge.step(store, u64::MAX).expect("merges") {}
    let after = store.tree();
    let new = after.files().filter(|file| before.files().all(|old| old.id() != file.id()));
    new.map(tree::file_bytes).sum()
}

/// As after a checkpoint of random keys, the newest run replaces nine tenths of the older one.
#[test]
fn merge_for_garbage_does_not_rewrite_the_run_that_hides_it() {
    let folder = folder();
    let store = open_store(folder.path());
    add_run(&store, 1, (0..1_000).map(|key| (key, 4_000)));
    add_run(&store, 2, (0..1_000).filter(|key| key % 10 > 0).map(|key| (key, 4_000)));
    let expected = stored_contents(&store);
    let written = merge_garbage(&store, u64::MAX);
    assert!(written < 500_000 && store.tree().file_bytes() < 4_400_000, "{written} bytes");
    assert!(stored_contents(&store) == expected);
}

/// The middle run has a fifth of the garbage, which is only a seventh of its size.
#[test]
fn merge_for_garbage_leaves_a_run_with_tolerable_garbage_to_the_next_merge() {
    let folder = folder();
    let store = open_store(folder.path());
    add_run(&store, 1, (0..1_000).step_by(2).map(|key| (key, 4_000)));
    add_run(&store, 2, (0..1_000).map(|key| (key, 4_000)));
    add_run(&store, 3, (0..140).map(|key| (key, 4_000)));
    let expected = stored_contents(&store);
    let written = merge_garbage(&store, u64::MAX);
    assert!(written < 100_000 && store.tree().file_bytes() < 4_800_000, "{written} bytes");
    merge_garbage(&store, u64::MAX);
    assert!(store.tree().file_bytes() < 4_200_000);
    assert!(stored_contents(&store) == expected);
}

/// A tenth of the keys has most of the garbage, and a newer run overlaps every file.
#[test]
fn merge_for_garbage_rewrites_as_much_in_a_tree_of_four_times_the_size() {
    const SPAN_BYTES: u64 = 8 * FILE_BYTES;
    for keys in [1_000, 4_000] {
        let folder = folder();
        let store = open_store(folder.path());
        add_run(&store, 1, (0..keys).map(|key| (key, 4_000)));
        add_run(&store, 2, (0..keys).step_by(25).map(|key| (key, 4_000)));
        add_run(&store, 3, (300..500).map(|key| (key, 0)));
        let (expected, before) = (stored_contents(&store), store.tree());
        let (written, after) = (merge_garbage(&store, SPAN_BYTES), store.tree());
        assert!(written < 3 * SPAN_BYTES / 2, "{written} bytes for {keys} keys");
        assert!(after.file_bytes() + 400_000 < before.file_bytes() && after.runs.len() <= 3);
        assert!(stored_contents(&store) == expected);
    }
}

#[test]
fn merge_keeps_or_drops_the_files_of_large_values_without_rewriting_them() {
    const LARGE: usize = 20 << 10;
    let folder = folder();
    let options = DiskOptions { large_value_bytes: LARGE - 1, ..options() };
    let store = open_store_with(folder.path(), &options);
    add_run(&store, 1, [(1, 9), (2, LARGE), (3, LARGE), (4, LARGE), (5, 9), (6, 9)].into_iter());
    add_run(&store, 2, [(0, 9), (2, LARGE), (3, 0), (5, LARGE), (7, 9)].into_iter());
    let large_files = || -> BTreeMap<_, _> {
        let tree = store.tree();
        let oldest_first = tree.runs.iter().rev().flat_map(|run| run.files.iter());
        oldest_first
            .filter(|file| tree::file_bytes(file) > LARGE as u64)
            .map(|file| (tree::first_key(file)[4], file.id()))
            .collect()
    };
    let (mut expected, contents) = (large_files(), stored_contents(&store));
    assert!(expected.remove(&3).is_some());
    let mut merge = Merge::new(&store, &store.tree().runs, true);
    while merge.step(&store, u64::MAX).expect("merges") {}
    assert_eq!((large_files(), store.tree().runs.len()), (expected, 1));
    assert!(stored_contents(&store) == contents);
}

/// Runs are added and merges are given up between the steps, as flushes and crashes do.
#[test]
fn every_step_of_merges_of_random_spans_leaves_the_same_contents() {
    let mut random = StdRng::seed_from_u64(4);
    let folder = folder();
    let store = open_store_with(
        folder.path(),
        &DiskOptions { file_bytes: 8 << 10, large_value_bytes: 2_000, ..options() },
    );
    let (mut model, mut merge) = (Model::new(), None::<Merge>);
    for seqno in 1..200 {
        if seqno < 4 || random.random_bool(0.08) {
            let size = |key| {
                let is_large = key % 50 == 0 && random.random_bool(0.7);
                (key, if is_large { 3_000 } else { [0, 0, 30, 600][random.random_range(0..4)] })
            };
            let mut entries: Vec<_> = (0..400).map(size).collect();
            entries.retain(|_| random.random_bool(0.3));
            for (key, bytes) in entries.iter().copied() {
                model.insert(u32::to_be_bytes(key).to_vec(), noise(key + seqno, bytes));
            }
            model.retain(|_, value| !value.is_empty());
            add_run(&store, seqno.into(), entries.into_iter());
        }
        let mut running = merge.take().unwrap_or_else(|| {
            let first = random.random_range(0..400_u32);
            let [start, end] = [first, first + random.random_range(0..200)]
                .map(|key| (key % 5 > 0).then(|| spaced(Space::Pages, &key.to_be_bytes()).into()));
            let runs = &store.tree().runs;
            let kept = random.random_range(0..runs.len());
            Merge::of_span(&store, &runs[kept..], garbage::KeySpan { start, end })
        });
        let has_more = running.step(&store, u64::MAX).expect("merges");
        merge = (has_more && random.random_bool(0.97)).then_some(running);
        assert!(stored_contents(&store) == model, "after step {seqno}");
    }
}

#[test]
fn idle_engine_frees_the_garbage_of_one_span_after_another() {
    let folder = folder();
    let engine = DiskEngine::open(folder.path(), &DiskOptions { tree_files: 32, ..options() });
    let engine = engine.expect("opens");
    store(&engine, 0..2_000, 4_000);
    store(&engine, (0..2_000).step_by(2), 0);
    drop(engine);
    let engine = DiskEngine::open(folder.path(), &DiskOptions { tree_files: 32, ..options() });
    wait_until_at_most(folder.path(), 4_000_000 * 7 / 5);
    assert_eq!(contents(engine.expect("opens").view().as_ref()).len(), 1_000);
}

#[test]
fn garbage_is_measured_in_bytes_whatever_the_sizes_of_the_values() {
    let size = |key: u32| if key.is_multiple_of(100) { 200_000 } else { 100 };
    for (hides_large, expected) in [(true, 0.85..1.0), (false, 0.0..0.1)] {
        let folder = folder();
        let store = open_store(folder.path());
        add_run(&store, 1, (0..5_000).map(|key| (key, size(key))));
        assert_eq!(garbage::estimate(&store.tree().runs, u64::MAX, 0).expect("reads").bytes, 0);
        let hidden = (0..5_000).filter(|key| (size(*key) > 100) == hides_large);
        add_run(&store, 2, hidden.map(|key| (key, 1)));
        let garbage = garbage::estimate(&store.tree().runs, u64::MAX, 1).expect("reads").bytes;
        let share = garbage as f64 / store.tree().file_bytes() as f64;
        assert!(expected.contains(&share), "{share}");
    }
}

#[test]
fn merges_keep_few_runs_and_rewrite_each_byte_logarithmically_often() {
    let mut random = StdRng::seed_from_u64(3);
    for spread in [1, 2, 12] {
        let (mut runs, mut flushed, mut rewritten) = (Vec::new(), 0, 0);
        for _ in 0..10_000 {
            let bytes: u64 = (16 << 20) >> random.random_range(0..spread);
            runs.insert(0, Some(bytes));
            flushed += bytes;
            while let Some(range) = choose(&runs) {
                let merged: u64 = runs.drain(range.clone()).flatten().sum();
                runs.insert(range.start, Some(merged));
                rewritten += merged;
            }
            assert!(runs.len() < 16);
        }
        assert!(rewritten < 8 * flushed, "{} times", rewritten / flushed);
    }
    let small = Some(1 << 20);
    assert_eq!(choose(&[small, small, small, small, Some(100 << 20)]), Some(0..4));
    assert_eq!(choose(&[small, small, None, small, small]), None);
}

#[test]
fn failed_step_leaves_no_file_behind() {
    let folder = folder();
    let store = open_store(folder.path());
    (1..3).for_each(|seqno| add_run(&store, seqno, (0..200).map(|key| (key, 4_000))));
    let (expected, before) = (stored_contents(&store), disk_bytes(folder.path()));
    let next_manifest = folder.path().join("keyspaces/1/v.current");
    std::os::unix::fs::symlink("/dev/full", &next_manifest).expect("linked");
    let failed = Merge::new(&store, &store.tree().runs, true).step(&store, u64::MAX);
    assert_matches!(failed, Err(EngineError::Full { .. }));
    assert_eq!(disk_bytes(folder.path()), before);
    std::fs::remove_file(next_manifest).expect("removed");
    let mut merge = Merge::new(&store, &store.tree().runs, true);
    while merge.step(&store, u64::MAX).expect("merges") {}
    assert!(stored_contents(&store) == expected && disk_bytes(folder.path()) < before * 6 / 10);
}

#[test]
fn flush_without_room_keeps_its_batches_and_succeeds_later() {
    let folder = folder();
    let engine = open(folder.path());
    let next_manifest = folder.path().join("keyspaces/1/v.current");
    std::os::unix::fs::symlink("/dev/full", &next_manifest).expect("linked");
    for (key, bytes) in [(1, 10), (2, 10), (3, 1 << 20)] {
        let mut batch = WriteBatch::new();
        batch.put(Space::Pages, &[key], &[&vec![key; bytes]]);
        assert_eq!(engine.write(&batch).is_ok(), key < 3);
        assert_matches!(engine.persist(), Err(EngineError::Full { .. }));
    }
    assert_eq!((contents(engine.view().as_ref()).len(), disk_bytes(folder.path())), (2, 0));
    std::fs::remove_file(next_manifest).expect("removed");
    engine.persist().expect("persists");
    drop(engine);
    assert_eq!(contents(open(folder.path()).view().as_ref()).len(), 2);
}

#[test]
fn batch_in_many_parts_takes_effect_at_once_or_not_at_all() {
    let folder = folder();
    let engine = open(folder.path());
    store(&engine, 0..10, 100);
    let (before, bytes) = (contents(engine.view().as_ref()), disk_bytes(folder.path()));
    for fails in [true, false] {
        let written = engine.write_parts(&mut |sink| {
            for number in 0..300_u32 {
                let mut part = WriteBatch::new();
                part.put(Space::Pages, &(number + 5).to_be_bytes(), &[&noise(number, 40_000)]);
                part.put(Space::Pages, b"last", &[&number.to_be_bytes()]);
                part.remove(Space::Pages, &(number % 3).to_be_bytes());
                sink(&part)?;
            }
            assert!(contents(engine.view().as_ref()) == before);
            if fails { Err(EngineError::Unavailable("a page".into())) } else { Ok(()) }
        });
        assert_eq!((written.is_err(), disk_bytes(folder.path()) == bytes), (fails, fails));
    }
    assert!(engine.store.tree().runs.len() <= 16);
    drop(engine);
    let found = contents(open(folder.path()).view().as_ref());
    assert_eq!((found.len(), &found[&b"last"[..]][..]), (303, &299_u32.to_be_bytes()[..]));
}

#[test]
fn batch_in_ascending_parts_becomes_one_run() {
    let folder = folder();
    let engine = open(folder.path());
    let written = engine.write_parts(&mut |sink| {
        (0..100_u32).try_for_each(|number| {
            let mut part = WriteBatch::new();
            part.put(Space::Pages, &number.to_be_bytes(), &[&noise(number, 40_000)]);
            sink(&part)
        })
    });
    written.expect("written");
    assert_eq!((engine.store.tree().runs.len(), contents(engine.view().as_ref()).len()), (1, 100));
}

#[test]
fn manifest_keeps_the_order_of_few_and_of_many_runs() {
    for runs in [2, 9] {
        let folder = folder();
        let store = open_store(folder.path());
        (1..=runs).for_each(|seqno| add_run(&store, seqno, [(0, seqno as usize)].into_iter()));
        let stored = stored_contents(&store);
        drop(store);
        assert!(stored_contents(&open_store(folder.path())) == stored);
    }
}

#[test]
fn merge_keeps_compressed_inputs_compressed() {
    let folder = folder();
    let store = open_store(folder.path());
    let layout = Layout { is_compressed: true, ..Layout::new(&store, 0, 0) };
    let mut output = Output::new(&store, layout);
    for key in (0..100_u32).map(|key| spaced(Space::Pages, &key.to_be_bytes())) {
        let kind = lsm_tree::ValueType::Value;
        let entry = lsm_tree::InternalValue::from_components(key, [7; 1_000], 1, kind);
        output.write(entry).expect("written");
    }
    let run = Run::new(store.new_id(), output.finish().expect("written"));
    let merged = Merge::new(&store, std::slice::from_ref(&run), false).finish_apart(&store);
    assert!(merged.expect("merges").bytes < 20_000);
}
