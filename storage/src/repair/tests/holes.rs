//! A replica with bad blocks and no donor. It must apply every commit, never answer wrongly, and heal.
//!
//! Checks: R1

use std::assert_matches;
use std::panic::{AssertUnwindSafe, catch_unwind};

use protocol::TableId;
use protocol::key::{prefix, prefix_end};

use super::*;
use crate::engine::paged::Contents;
use crate::engine::{KvEngine, WriteBatch};

const CACHE_BYTES: usize = 48 << 10;
/// The first block of a file has storage's metadata.
const METADATA_BYTES: u64 = 12 << 10;

fn files(folder: &TempDir) -> Vec<std::path::PathBuf> {
    let files = folder.path().join("keyspaces/1/tables").read_dir().expect("listed").flatten();
    let mut files = Vec::from_iter(files.map(|file| file.path()));
    files.sort_by_key(|path| (path.as_os_str().len(), path.clone()));
    files
}

fn flip_at(path: &std::path::Path, at: u64) -> Flip {
    let flip = Flip(File::options().read(true).write(true).open(path).expect("opened"), at);
    flip.toggle();
    flip
}

struct Alone {
    random: StdRng,
    history: History,
    folder: TempDir,
    node: Option<Arc<Storage>>,
    donor: Arc<Storage>,
    /// What has occurred: the key spaces with holes, and the ways of healing.
    coverage: Vec<String>,
}

impl Alone {
    fn new(seed: u64) -> Alone {
        let options = StorageOptions { retention_nanos: 600, ..StorageOptions::default() };
        let donor = Storage::open(Arc::new(MemoryEngine::new()), options).expect("opens");
        let (random, folder) =
            (StdRng::seed_from_u64(seed), tempfile::tempdir().expect("a folder"));
        let (node, history) = (Some(open(&folder, CACHE_BYTES)), History::default());
        Alone { random, history, folder, node, donor, coverage: Vec::new() }
    }

    fn node(&self) -> Arc<Storage> {
        self.node.clone().expect("open")
    }

    /// Loses what no checkpoint has stored.
    fn restart(&mut self) {
        self.node = None;
        self.node = Some(open(&self.folder, CACHE_BYTES));
    }

    /// One attempt of the repair. Commits go on between a fetch and its restore.
    fn attempt(&mut self, has_donor: bool) {
        let node = self.node();
        for range in repair(&node).lost_ranges().or_else(EngineError::unless_bad_block).unwrap() {
            let (mut fetch, _pin) = repair(&node).fetch(range.clone()).expect("it can be fetched");
            let holders = Vec::from_iter(has_donor.then_some((0, SlotSet::ALL)));
            let is_complete = loop {
                match fetch.next_request(&holders) {
                    Ok(Some((id, request))) => fetch.receive(id, request.answer(&self.donor)),
                    ended => break ended.is_ok(),
                }
            };
            if !is_complete {
                self.coverage.push(format!("{:?}", range.space));
                continue;
            }
            if has_donor {
                self.commit(1);
                self.history.try_deliver(&node, 1).ok();
                node.merge_if_possible().expect("merged");
            }
            repair(&node).restore(fetch).expect("restored");
        }
        repair(&node).set_aside().expect("set aside");
    }

    /// A restored range may change that of the next lost node, which then takes another attempt.
    fn heal(&mut self, has_donor: bool) {
        let node = self.node();
        for _ in 0..40 {
            node.verify(&mut |_| true).ok();
            self.attempt(has_donor);
            self.catch_up();
            if repair(&node).damage().is_none() {
                return;
            }
        }
        panic!("not healed: {:?}", repair(&node).unreadable());
    }

    fn commit(&mut self, count: usize) {
        (0..count).for_each(|_| self.history.commit(&mut self.random));
        self.history.catch_up(&self.donor, self.history.now());
    }

    fn catch_up(&mut self) {
        let (node, mut attempts) = (self.node(), 0..8);
        while node.watermark() < self.history.now() || node.merge().is_err() {
            if self.history.try_deliver(&node, 3).is_err() || node.merge().is_err() {
                attempts.next().expect("every commit can be applied");
                self.attempt(false);
            }
        }
        node.collect(u64::MAX).or_else(EngineError::unless_bad_block).expect("collected");
    }

    /// Returns whether a read of the newest rows has failed.
    fn read(&mut self) -> bool {
        let (node, now) = (self.node(), self.history.now());
        let mut has_failed = false;
        for tau in [now, Timestamp(self.random.random_range(node.horizon().0..=now.0))] {
            let mut note = |error| {
                assert!(matches!(error, ReadError::Corrupt(_)), "{error}");
                has_failed |= tau == now;
            };
            let all = self.history.rows(tau);
            let absent = Vec::from_iter((0..100).map(|_| History::random_key(&mut self.random)));
            for key in all.iter().map(|row| &row.key).chain(&absent) {
                let found = node.get(key, tau);
                found.map_or_else(&mut note, |found| assert!(found == self.history.get(key, tau)));
            }
            for rows in all.chunks(9) {
                let (start, end) = (rows[0].key.clone(), rows[rows.len() - 1].key.clone());
                let mut expected = rows[..rows.len() - 1].to_vec();
                let mut direction = Direction::Ascending;
                if self.random.random() {
                    direction = Direction::Descending;
                    expected.reverse();
                }
                let request = ScanRequest { start, end, tau, direction, filter: None, limit: None };
                let (mut cursor, mut found) = (node.scan(request).expect("opened"), Vec::new());
                let mut scan = || {
                    while cursor.next_batch(&mut found, 4)? {}
                    Ok(())
                };
                scan().map_or_else(&mut note, |()| assert!(found == expected, "a wrong scan"));
            }
        }
        has_failed
    }

    fn damage(&mut self) -> Vec<Flip> {
        for _ in 0..2 {
            self.history.commit_wide_rows(&mut self.random);
            self.commit(10);
        }
        self.catch_up();
        self.node().reclaim(&mut || true).expect("merged");
        self.node = None;
        let mut flips = Vec::new();
        for path in files(&self.folder) {
            let data_bytes = path.metadata().expect("exists").len().saturating_sub(4 << 10);
            for _ in (0..2).filter(|_| data_bytes > METADATA_BYTES) {
                flips.push(flip_at(&path, self.random.random_range(METADATA_BYTES..data_bytes)));
            }
        }
        self.restart();
        flips
    }

    fn run(mut self) -> Vec<String> {
        let flips = self.damage();
        for round in 0..5 {
            self.commit(12);
            // The tombstones of the first rounds are then collected.
            if round == 3 {
                self.history.pass(1_000);
                self.commit(1);
            }
            self.catch_up();
            self.read();
            if self.random.random() {
                self.node().persist().expect("a checkpoint runs");
            }
            if self.random.random() {
                self.restart();
            }
        }
        self.catch_up();
        let has_donor = self.random.random();
        if repair(&self.node()).has_holes() {
            self.coverage.push(if has_donor { "donor" } else { "own block" }.to_owned());
        }
        let _kept = has_donor.then_some(flips);
        self.heal(has_donor);
        assert!(!self.read(), "all rows are back");
        self.history.pass(1_000);
        self.commit(1);
        self.catch_up();
        self.heal(has_donor);
        self.node().persist().expect("stored");
        self.restart();
        self.catch_up();
        assert!(!self.read() && !repair(&self.node()).has_holes());
        assert_eq!(self.node().verify(&mut |_| true), Ok(()));
        self.coverage
    }
}

fn seeds() -> std::ops::Range<u64> {
    let seed = std::env::var("SEED").ok().map(|text| text.parse().expect("a number"));
    seed.map_or(0..LONG_SEEDS, |seed| seed..seed + 1)
}

#[test]
fn replica_without_a_donor_applies_every_commit_and_heals_with_its_writes() {
    let cases = ["Latest", "Undo", "Outcomes", "donor", "own block"];
    let usual = if std::env::var_os("QUORATE_LONG_TESTS").is_some() { LONG_SEEDS } else { 8 };
    let mut coverage = Vec::<String>::new();
    let is_covered =
        |coverage: &[String]| cases.iter().all(|case| coverage.contains(&(*case).into()));
    for seed in seeds() {
        if seed >= usual && is_covered(&coverage) {
            break;
        }
        eprintln!("SEED={seed} cargo test -p storage --lib without_a_donor");
        coverage.extend(Alone::new(seed).run());
    }
    assert!(seeds().count() == 1 || is_covered(&coverage), "{coverage:?}");
}

fn is_caught(mutation: Mutation, test: impl FnOnce()) -> bool {
    MUTATION.set(Some(mutation));
    let is_caught = catch_unwind(AssertUnwindSafe(test)).is_err();
    MUTATION.set(None);
    is_caught
}

#[test]
fn each_mutation_of_holes_is_caught() {
    use Mutation::*;
    for mutation in
        [ScansLostHoles, HidesLostVersions, ForgetsRemovals, AddsDeltasTwice, MakesNoHoles]
    {
        let catches = |seed| is_caught(mutation, || drop(Alone::new(seed).run()));
        assert!((0..LONG_SEEDS).any(catches), "{mutation:?}");
    }
    assert!(is_caught(KeepsHolesNarrow, hole_grows_when_the_next_leaves_become_empty));
    for mutation in [KeepsVacatedPairs, ReadsBeforeVacating] {
        assert!(is_caught(mutation, dropped_rows_need_no_donor_and_never_return), "{mutation:?}");
    }
    for mutation in [MergesUnverified, SendsUnverified] {
        assert!(is_caught(mutation, outdated_block_is_neither_merged_nor_sent), "{mutation:?}");
    }
}

const TABLE: TableId = TableId(2_000);

fn row_key(number: u16) -> Bytes {
    [&prefix(TABLE, 1)[..], &number.to_be_bytes()].concat().into()
}

/// A replica with 400 rows, of which the 200th is in a hole.
fn with_hole() -> (Alone, Flip, KeyRange) {
    let (mut alone, mut batch, mut values) = (Alone::new(0), WriteBatch::new(), Vec::new());
    for number in 0..400 {
        let value: [u8; 200] = alone.random.random();
        let header = crate::layout::latest_header(Timestamp(1), Some(&value));
        batch.put(Space::Latest, &row_key(number), &[&header, &value]);
        values.push(value);
    }
    alone.node().engine().write(&batch).expect("written");
    alone.history.pass(10);
    alone.catch_up();
    alone.node().store_positions().and_then(|()| alone.node().reclaim(&mut || true)).unwrap();
    alone.node = None;
    let place = |path: std::path::PathBuf| {
        let bytes = std::fs::read(&path).expect("read");
        Some((path, bytes.windows(64).position(|found| *found == values[200][64..128])?))
    };
    let (path, at) = files(&alone.folder).into_iter().find_map(place).expect("the row is stored");
    let flip = flip_at(&path, at as u64);
    alone.restart();
    alone.catch_up();
    assert!(alone.node().verify(&mut |_| true).is_err());
    alone.attempt(false);
    let holes = repair(&alone.node()).unreadable();
    let end = holes.last().expect("a hole").0.end.clone();
    let range = KeyRange { end, ..holes[0].0.clone() };
    assert!(range.contains(&row_key(200)) && !range.contains(&row_key(399)));
    (alone, flip, range)
}

#[test]
fn hole_grows_when_the_next_leaves_become_empty() {
    let (alone, _flip, range) = with_hole();
    let (node, mut batch) = (alone.node(), WriteBatch::new());
    let others = Vec::from_iter((0..400).map(row_key).filter(|key| !range.contains(key)));
    others.iter().for_each(|key| batch.remove(Space::Latest, key));
    node.engine().write(&batch).expect("written");
    assert!(others.iter().all(|key| node.engine().get(Space::Latest, key) == Ok(None)));
    let holes = node.engine().as_paged().and_then(PagedEngine::holes).expect("holes");
    assert_eq!(holes.at(Space::Latest, &row_key(399)), Some(Contents::EMPTY));
}

#[test]
fn dropped_rows_need_no_donor_and_never_return() {
    for is_block_back in [false, true] {
        let (mut alone, flip, _) = with_hole();
        let before = alone.history.now();
        alone.history.commit_wide_rows(&mut alone.random);
        alone.catch_up();
        let (node, now, start) = (alone.node(), alone.history.now(), row_key(1));
        let rows = KeyRange::all(Space::Latest).within(&start, prefix_end(&start[..6]).as_deref());
        repair(&node).give_up_rows(&[rows], now).expect("given up");
        let _kept = (!is_block_back).then_some(flip);
        alone.heal(false);
        assert_eq!((node.verify(&mut |_| true), repair(&node).damage()), (Ok(()), None));
        assert_matches!(node.get(&row_key(200), before), Err(ReadError::Corrupt(_)));
        assert_matches!(node.get(&row_key(200), now), Ok(None));
        alone.history.pass(1_000);
        alone.catch_up();
        alone.attempt(false);
        assert!(!repair(&node).has_holes());
        assert_matches!(node.get(&row_key(200), alone.history.now()), Ok(None));
    }
}

#[test]
fn lost_inner_nodes_are_made_again_from_their_children() {
    let (folder, mut random) = (tempfile::tempdir().expect("a folder"), StdRng::seed_from_u64(0));
    let open = || {
        let disk =
            Arc::new(DiskEngine::open(folder.path(), &DiskOptions::default()).expect("opens"));
        let options = PageOptions { page_bytes: 9 << 10, fanout: 16, ..PageOptions::default() };
        PagedEngine::open(disk, &options).expect("opens")
    };
    let (pages, mut batch) = (open(), WriteBatch::new());
    pages.enable_pages().expect("enabled");
    let values: Vec<[u8; 900]> = (0..1_200).map(|_| random.random()).collect();
    (0..).zip(&values).for_each(|(key, value)| batch.put(Space::Latest, &row_key(key), &[value]));
    pages.write(&batch).and_then(|()| pages.persist()).expect("stored");
    // This removes some leaves, and moves the root and the last inner node to a newer file.
    let mut batch = WriteBatch::new();
    (400..800).chain(1_170..1_200).for_each(|key| batch.remove(Space::Latest, &row_key(key)));
    pages.write(&batch).and_then(|()| pages.persist()).expect("stored");
    drop(pages);
    let path = files(&folder).remove(0);
    let sections = sfa::Reader::new(&path).expect("read");
    let _flip = flip_at(&path, sections.toc().section(b"data").expect("data").len() - 100);
    let pages = open();
    assert!(pages.get(Space::Latest, &row_key(0)).is_err());
    assert_eq!(pages.repair(), Ok(Vec::new()));
    for (key, value) in (0..1_170).zip(&values) {
        let found = pages.get(Space::Latest, &row_key(key)).expect("read");
        assert!(found.as_deref() == (!(400..800).contains(&key)).then_some(&value[..]));
    }
    assert_eq!(pages.verify(&mut |_| true), Ok(()));
}

fn open_pages(folder: &TempDir, fanout: usize) -> PagedEngine {
    let disk = DiskEngine::open(folder.path(), &DiskOptions::default()).expect("opens");
    let options = PageOptions { page_bytes: 5 << 10, fanout, ..PageOptions::default() };
    PagedEngine::open(Arc::new(disk), &options).expect("opens")
}

/// Stores this many rows, and returns their values.
fn fill_pages(pages: &PagedEngine, rows: usize, random: &mut StdRng) -> Vec<[u8; 900]> {
    let (values, mut batch) =
        (Vec::from_iter((0..rows).map(|_| random.random::<[u8; 900]>())), WriteBatch::new());
    pages.enable_pages().expect("enabled");
    (0..).zip(&values).for_each(|(key, value)| batch.put(Space::Latest, &row_key(key), &[value]));
    pages.write(&batch).and_then(|()| pages.persist()).expect("stored");
    values
}

fn flip_last_block(path: &std::path::Path) -> Flip {
    let sections = sfa::Reader::new(path).expect("read");
    flip_at(path, sections.toc().section(b"data").expect("data").len() - 20)
}

#[test]
fn salvage_finds_the_intact_leaves_below_a_root_that_is_lost_with_its_last_leaf() {
    // The trees have one, two and three levels of inner nodes.
    for (fanout, rows) in [(64, 205), (8, 205), (4, 305)] {
        let folder = tempfile::tempdir().expect("a folder");
        let open = || open_pages(&folder, fanout);
        let values = fill_pages(&open(), rows, &mut StdRng::seed_from_u64(0));
        let _flip = flip_last_block(&files(&folder).pop().expect("a file"));
        let pages = open();
        assert!(pages.get(Space::Latest, &row_key(0)).is_err());
        assert_eq!(pages.repair(), Ok(vec![KeyRange::all(Space::Latest)]));
        assert!(pages.has_lost_inner_nodes());
        let mut incomplete = Vec::new();
        pages.rebuild_inner_nodes(&mut incomplete).expect("rebuilt");
        assert!(!incomplete.iter().any(|range| range.contains(&row_key(0))), "{incomplete:?}");
        assert_eq!(pages.repair(), Ok(Vec::new()));
        drop(pages);
        let (pages, mut absent) = (open(), 0);
        for (key, value) in (0..).zip(&values) {
            match pages.get(Space::Latest, &row_key(key)).expect("read") {
                Some(found) => assert_eq!(found, &value[..]),
                None => {
                    assert!(incomplete.iter().any(|range| range.contains(&row_key(key))), "{key}");
                    absent += 1;
                }
            }
        }
        assert!(absent <= 10, "{absent} rows are absent with a fanout of {fanout}");
    }
}

#[test]
fn salvage_keeps_a_lost_leaf_unreadable_if_it_has_a_hole() {
    let (folder, mut random) = (tempfile::tempdir().expect("a folder"), StdRng::seed_from_u64(0));
    let pages = open_pages(&folder, 64);
    let values = fill_pages(&pages, 205, &mut random);
    drop(pages);
    let path = files(&folder).pop().expect("a file");
    let _leaf = flip_at(&path, 90 << 10);
    let pages = open_pages(&folder, 64);
    let is_unreadable = |pages: &PagedEngine| {
        Vec::from_iter(
            (0..).zip(&values).map(|(key, _)| pages.get(Space::Latest, &row_key(key)).is_err()),
        )
    };
    let unreadable = is_unreadable(&pages);
    assert!(unreadable.contains(&true) && !pages.repair().expect("searched").is_empty());
    let lost = Contents::Lost { at: Timestamp(1) };
    pages.set_aside(&[Space::Latest], lost).and_then(|()| pages.persist()).expect("stored");
    drop(pages);
    let _root = flip_last_block(&path);
    let pages = open_pages(&folder, 64);
    assert!(pages.verify(&mut |_| true).is_err());
    pages.rebuild_inner_nodes(&mut Vec::new()).expect("rebuilt");
    assert!(!pages.repair().expect("searched").is_empty());
    assert_eq!(is_unreadable(&pages), unreadable);
}

#[test]
fn outdated_block_is_neither_merged_nor_sent() {
    let mut alone = Alone::new(0);
    let write_all = |alone: &mut Alone| {
        let (mut batch, node) = (WriteBatch::new(), alone.node());
        for number in 0..200 {
            let value: [u8; 900] = alone.random.random();
            let header = crate::layout::latest_header(Timestamp(1), Some(&value));
            batch.put(Space::Latest, &row_key(number), &[&header, &value]);
        }
        node.engine().write(&batch).and_then(|()| node.reclaim(&mut || true)).expect("stored");
        let size = |path: &std::path::PathBuf| path.metadata().expect("exists").len();
        let mut all = files(&alone.folder);
        all.retain(|path| size(path) > 60 << 10);
        // A block's header has 33 bytes, with the length of its data at 21.
        let bytes = std::fs::read(&all[0]).expect("read");
        let next = |at: &usize| {
            Some(at + 33 + u32::from_le_bytes(bytes[at + 21..][..4].try_into().unwrap()) as usize)
        };
        let ends = Vec::from_iter(std::iter::successors(Some(0), next).take(5));
        (all[0].clone(), ends[3], bytes[ends[3]..ends[4]].to_vec())
    };
    let (earlier, (path, at, block)) = (write_all(&mut alone).2, write_all(&mut alone));
    assert!(earlier.len() == block.len() && earlier != block);
    let file = File::options().write(true).open(&path).expect("opened");
    file.write_all_at(&earlier, at as u64).expect("written");
    let (node, mut batch) = (alone.node(), WriteBatch::new());
    (0..200).step_by(9).for_each(|number| batch.remove(Space::Latest, &row_key(number)));
    node.engine().write(&batch).expect("written");
    assert!(node.reclaim(&mut || true).is_err() && path.exists());
    assert!(node.verify(&mut |_| true).is_err());
    assert_matches!(node.get(&row_key(1), node.watermark()), Err(ReadError::Corrupt(_)));
    let mut copy = node.copy_out();
    assert!(copy.next_chunk(1 << 20).is_err() && copy.next_chunk(1 << 20).is_err());
    let (range, tau) = (KeyRange::all(Space::Latest), node.watermark());
    let request = RangeRequest { range, tau, slots: SlotSet::ALL, has_shared: true };
    assert_matches!(request.answer(&node), Err(ReadError::Corrupt(_)));
}
