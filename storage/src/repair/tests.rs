//! Random commits on three replicas whose files get random damage. Reads and copies are compared with
//! the history, during the damage and after the repair.

mod holes;

use std::assert_matches;
use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use protocol::delivery::ApplyError;
use protocol::storage::{Direction, ReadError, ReadStorage, ScanRequest};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tempfile::TempDir;

use super::*;
use crate::copy::copy_in;
use crate::digest::{DigestRequest, END};
use crate::engine::Space;
use crate::moves::model::history::{History, SLOT_NEEDS};
use crate::scattered::{ReplicaRequest, ReplicaResponse, Replicas, Scattered};
use crate::{
    DiskEngine, DiskOptions, EngineError, MemoryEngine, PageOptions, PagedEngine, Storage,
    StorageOptions,
};

/// More seeds run until each of `CASES` has occurred, because merges make the files differ between runs.
const SEEDS: u64 = 3;
const LONG_SEEDS: u64 = 60;
const ROUNDS: usize = 6;
const CASES: [&str; 7] = [
    "repaired",
    "Latest",
    "Undo",
    "Outcomes",
    "blocked commit",
    "blocked compaction",
    "copied range",
];

fn open(folder: &TempDir, cache_bytes: usize) -> Arc<Storage> {
    let disk = DiskOptions {
        cache_bytes: 0,
        file_bytes: 64 << 10,
        reserve_bytes: 0,
        ..DiskOptions::default()
    };
    let disk = Arc::new(DiskEngine::open(folder.path(), &disk).expect("opens"));
    let pages = PageOptions { cache_bytes, page_bytes: 1 << 10, ..PageOptions::tiny() };
    let pages = Arc::new(PagedEngine::open(disk, &pages).expect("opens"));
    let options = StorageOptions {
        retention_nanos: 600,
        buffer_bytes: cache_bytes,
        ..StorageOptions::default()
    };
    let storage = Storage::open(pages, options).expect("opens");
    storage.release_tables_with(SLOT_NEEDS);
    while storage.compact().expect("converted to pages") {}
    repair(&storage).listen(Box::new(|| true));
    storage
}

fn repair(storage: &Storage) -> Repair<'_> {
    Repair::of(storage).expect("it has files")
}

/// A flipped bit. Dropping it flips the bit back.
struct Flip(File, u64);

impl Flip {
    fn new(folder: &TempDir, random: &mut StdRng) -> Option<Flip> {
        let files = folder.path().join("keyspaces/1/tables").read_dir().expect("listed").flatten();
        let mut files: Vec<_> =
            files.filter_map(|file| Some((file.path(), file.metadata().ok()?.len()))).collect();
        files.sort();
        // A merge may be writing the last file.
        files.retain(|(path, _)| sfa::Reader::new(path).is_ok());
        files.sort_by_key(|(path, _)| path.as_os_str().len());
        files.pop();
        let (path, size) = files.choose_weighted(random, |(_, size)| *size).ok()?;
        let file = File::options().read(true).write(true).open(path).ok()?;
        let start = if random.random_ratio(1, 6) { size.saturating_sub(2_000) } else { 0 };
        let flip = Flip(file, random.random_range(start..*size));
        flip.toggle();
        Some(flip)
    }

    fn toggle(&self) {
        let mut byte = [0];
        self.0.read_exact_at(&mut byte, self.1).expect("read");
        self.0.write_all_at(&[byte[0] ^ 1], self.1).expect("written");
    }
}

impl Drop for Flip {
    fn drop(&mut self) {
        self.toggle();
    }
}

struct Peers(Vec<Arc<Storage>>);

impl Peers {
    fn of(nodes: &[Arc<Storage>], own: usize) -> Peers {
        Peers([&nodes[..own], &nodes[own + 1..]].concat())
    }

    fn complete(&self, fetch: &mut Fetch) -> Result<(), FetchError> {
        // The first entry makes a range come from two donors.
        let holders = [(0, (0..128).collect()), (1, SlotSet::ALL), (0, SlotSet::ALL)];
        while let Some((node, request)) = fetch.next_request(&holders)? {
            fetch.receive(node, request.answer(&self.0[node as usize]));
        }
        Ok(())
    }
}

impl Replicas for Peers {
    fn holders(&self, _seed: u64) -> Vec<(u32, SlotSet)> {
        vec![(0, SlotSet::ALL), (1, SlotSet::ALL)]
    }

    fn ask(
        &self,
        tau: Timestamp,
        requests: Vec<(u32, ReplicaRequest)>,
    ) -> Vec<Result<ReplicaResponse, ReadError>> {
        requests
            .into_iter()
            .map(|(node, request)| self.0[node as usize].find(tau, request))
            .collect()
    }
}

struct Run<'a> {
    random: StdRng,
    history: History,
    nodes: Vec<Arc<Storage>>,
    coverage: &'a mut BTreeMap<String, u64>,
}

impl Run<'_> {
    fn count(&mut self, what: &str) {
        *self.coverage.entry(what.to_owned()).or_default() += 1;
    }

    /// Reads all rows at the newest timestamp and at an older one.
    fn read(
        &mut self,
        rows: &dyn ReadStorage,
        oldest: Timestamp,
        newest: Timestamp,
    ) -> Result<(), ReadError> {
        for tau in [newest, Timestamp(self.random.random_range(oldest.0..=newest.0))] {
            let mut expected = self.history.rows(tau);
            let direction =
                if self.random.random() { Direction::Ascending } else { Direction::Descending };
            if direction == Direction::Descending {
                expected.reverse();
            }
            let request = ScanRequest {
                start: Bytes::new(),
                end: END,
                tau,
                direction,
                filter: None,
                limit: None,
            };
            let (mut cursor, mut found) = (rows.scan(request)?, Vec::new());
            while cursor.next_batch(&mut found, 50)? {}
            assert!(found == expected, "{} rows for {} at {}", found.len(), expected.len(), tau.0);
            let (keys, values): (Vec<_>, Vec<_>) =
                expected.into_iter().map(|row| (row.key, Some(row.value))).unzip();
            assert!(rows.multi_get(&keys, tau)? == values, "wrong values at {}", tau.0);
        }
        Ok(())
    }

    /// Applies up to `count` commits and may collect garbage. A bad block only delays both.
    fn advance(&mut self, node: usize, count: usize) {
        for _ in 0..count {
            match self.history.try_deliver(&self.nodes[node], 1) {
                Err(ApplyError::Retry { .. }) => return self.count("blocked commit"),
                applied => applied.expect("applied"),
            }
        }
        let collected =
            self.nodes[node].collect(*[0, 5, u64::MAX].choose(&mut self.random).expect("three"));
        assert_matches!(collected, Ok(_) | Err(EngineError::BadBlock { .. }));
        self.nodes[node].persist().expect("flushed");
    }

    /// Returns `None` if the damage is in the replica's own metadata, if no donor has the rows, or if
    /// the copy cannot tell which keys it lacks.
    fn copy(&mut self, node: usize) -> Option<()> {
        let (mut copy, engine) = (self.nodes[node].copy_out(), Arc::new(MemoryEngine::new()));
        while let Some(chunk) = copy.next_chunk(4 << 10).transpose() {
            let Ok(chunk) = chunk else {
                let Some(mut fetch) = copy.fetch_lost().ok()? else {
                    assert!(copy.next_chunk(4 << 10).is_err(), "a copy does not skip a range");
                    self.count("ended copy");
                    return None;
                };
                Peers::of(&self.nodes, node).complete(&mut fetch).ok()?;
                copy.restore(fetch).ok()?;
                self.count("copied range");
                continue;
            };
            copy_in(engine.as_ref(), &chunk).expect("stored");
        }
        let copied = Storage::open(engine, StorageOptions::default()).expect("opens");
        self.read(copied.as_ref(), copied.latest_horizon(), copied.watermark()).expect("read");
        Some(())
    }

    /// Returns whether the replica was repaired.
    fn heal(&mut self, node: usize) -> bool {
        let storage = self.nodes[node].clone();
        for _ in 0..6 {
            let lost = repair(&storage).lost_ranges();
            assert_matches!(lost, Ok(_) | Err(EngineError::BadBlock { .. }));
            for range in lost.unwrap_or_default() {
                let space = range.space;
                let Ok((mut fetch, _pin)) = repair(&storage).fetch(range) else {
                    assert_eq!(space, Space::Meta);
                    self.count("lost metadata");
                    return false;
                };
                if Peers::of(&self.nodes, node).complete(&mut fetch).is_ok() {
                    self.advance(node, 1);
                    if repair(&storage).restore(fetch) == Ok(true) {
                        self.count(&format!("{space:?}"));
                    }
                }
            }
        }
        repair(&storage).damage().is_none()
    }

    fn round(&mut self, folders: &[TempDir]) {
        const COMMITS: usize = 24;
        self.history.commit_wide_rows(&mut self.random);
        (1..COMMITS).for_each(|_| self.history.commit(&mut self.random));
        (0..3).for_each(|node| self.advance(node, COMMITS / 2));
        let (first, damaged) = (self.random.random_range(0..3), self.random.random_range(1..=3));
        let order = [0, 1, 2].map(|offset| (first + offset) % 3);
        let flips: Vec<_> = order[..damaged]
            .iter()
            .map(|node| Flip::new(&folders[*node], &mut self.random))
            .collect();
        order.into_iter().zip([4, 8, COMMITS]).for_each(|(node, count)| self.advance(node, count));

        let rows = Scattered {
            here: self.nodes[first].clone(),
            replicas: Arc::new(Peers::of(&self.nodes, first)),
        };
        let oldest = self.nodes.iter().map(|node| node.latest_horizon()).max().expect("three");
        let newest = self.nodes.iter().map(|node| node.watermark()).min().expect("three");
        match self.read(&rows, oldest, newest) {
            Err(ReadError::Corrupt(_)) if damaged == 3 => self.count("refused read"),
            read => read.expect("another replica answers"),
        }
        self.copy(first);
        for node in order {
            if self.random.random_ratio(1, 4) && self.nodes[node].reclaim(&mut || true).is_err() {
                self.count("blocked compaction");
            }
            if self.nodes[node].verify(&mut |_| true).is_err() {
                let is_repaired = self.heal(node);
                self.count(if is_repaired { "repaired" } else { "not repaired" });
            }
            self.advance(node, COMMITS);
        }
        drop(flips);
        for node in order {
            assert!(self.heal(node), "its file is intact again");
            self.advance(node, COMMITS);
        }
    }

    fn assert_equal(&mut self) {
        let tau = self.history.now();
        let request = DigestRequest {
            start: Bytes::new(),
            end: END,
            tau,
            bytes: u32::MAX,
            listed: Vec::new(),
        };
        let contents = |node: &Storage| {
            let mut pairs = KeyRange::all(Space::Outcomes).pairs(node.view_with_state().0.as_ref());
            let outcomes =
                std::iter::from_fn(|| pairs.next().expect("read").map(|(key, _)| key.to_vec()));
            (request.answer(node).expect("hashed").slots, outcomes.collect::<Vec<_>>())
        };
        let expected = contents(&self.nodes[0]);
        for node in self.nodes.clone() {
            assert_eq!(node.verify(&mut |_| true), Ok(()));
            self.read(node.as_ref(), node.latest_horizon(), tau).expect("read");
            assert!(contents(&node) == expected);
        }
    }
}

#[test]
fn replicas_with_bad_blocks_answer_rightly_and_repair_each_other() {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    let usual = if std::env::var_os("QUORATE_LONG_TESTS").is_some() { LONG_SEEDS } else { SEEDS };
    let mut coverage = BTreeMap::<String, u64>::new();
    for seed in number("SEED").map_or(0..LONG_SEEDS, |seed| seed..seed + 1) {
        if seed >= usual && CASES.iter().all(|case| coverage.contains_key(*case)) {
            break;
        }
        eprintln!("SEED={seed} cargo test -p storage --lib bad_blocks");
        let folders = [(); 3].map(|()| tempfile::tempdir().expect("a folder"));
        let (random, history) = (StdRng::seed_from_u64(seed), History::default());
        let mut run = Run { random, history, nodes: Vec::new(), coverage: &mut coverage };
        if seed % 2 == 1 {
            run.history.set_replication_slot(true);
        }
        for round in 0..ROUNDS {
            if round % 3 == 0 {
                run.nodes.clear();
                let cache_bytes =
                    *[12 << 10, 48 << 10, 192 << 10].choose(&mut run.random).expect("three");
                run.nodes.extend(folders.iter().map(|folder| open(folder, cache_bytes)));
            }
            run.round(&folders);
            run.assert_equal();
        }
    }
    eprintln!("{coverage:?}");
    assert!(number("SEED").is_some() || CASES.iter().all(|case| coverage.contains_key(*case)));
}
