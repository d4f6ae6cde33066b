//! A seeded model test of moving slots between three real replicas.
//!
//! Commits with deltas, range tombstones and bulk runs reach each replica at its own pace. Meanwhile
//! the wanted slots change, pages are requested, read and stored in separate steps, donors fail,
//! garbage is collected and replicas lose power. Every read is compared with a model that keeps all
//! versions, and one scan with an outdated map stays open across all that.
//!
//! Checks: I2, P1

pub(crate) mod history;
mod replica;
mod scripts;

use std::panic::catch_unwind;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::Timestamp;
use protocol::slots::{SlotSet, slot_of};
use protocol::storage::{
    Direction, ReadError, ReadStorage, ScanCursor, ScanRequest, SnapshotPin, StoredRow,
};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use self::history::History;
use self::replica::{RETENTION, Replica};
use super::{Mutation, PageError, PageRequest, RowHistory, SlotPage};
use crate::Storage;
use crate::scattered::{ReplicaRequest, ReplicaResponse, Replicas, Scattered};

const NODES: usize = 3;
const STEPS: usize = 1_500;
const SEEDS: u64 = 8;
/// The seeds under `cargo xtask test --long`.
const LONG_SEEDS: u64 = 40;
/// The most seeds that a mutation may survive.
const MUTATION_SEEDS: u64 = 300;

/// What a scan needs of the cluster.
struct Shared {
    history: History,
    storages: Vec<Arc<Storage>>,
}

/// The other replicas as one reader sees them, with a map that is never updated.
struct OutdatedMap {
    shared: Arc<Mutex<Shared>>,
    holders: Vec<(u32, SlotSet)>,
}

impl Replicas for OutdatedMap {
    fn holders(&self, _seed: u64) -> Vec<(u32, SlotSet)> {
        self.holders.clone()
    }

    fn ask(
        &self,
        tau: Timestamp,
        requests: Vec<(u32, ReplicaRequest)>,
    ) -> Vec<Result<ReplicaResponse, ReadError>> {
        let shared = self.shared.lock();
        let answer = |(node, request): (u32, ReplicaRequest)| {
            let storage = &shared.storages[node as usize];
            shared.history.catch_up(storage, tau);
            storage.find(tau, request)
        };
        requests.into_iter().map(answer).collect()
    }
}

/// A transaction on one replica that reads all slots at a pinned snapshot.
struct Reader {
    node: usize,
    tau: Timestamp,
    rows: Scattered,
    cursors: Vec<Box<dyn ScanCursor>>,
    expected: Vec<StoredRow>,
    found: Vec<StoredRow>,
    pins: Vec<SnapshotPin>,
}

/// How often the paths that the test is about were taken.
#[derive(Debug, Default)]
struct Coverage {
    gains: usize,
    drops: usize,
    replayed_pages: usize,
    long_histories: usize,
    crashes_in_gains: usize,
    reads_of_copied_history: usize,
    scans: usize,
}

struct World<'a> {
    random: StdRng,
    shared: Arc<Mutex<Shared>>,
    nodes: Vec<Replica>,
    reader: Option<Reader>,
    coverage: &'a mut Coverage,
}

fn whole_range(tau: Timestamp, direction: Direction) -> ScanRequest {
    let (start, end) = (Bytes::new(), Bytes::from_static(&[255]));
    ScanRequest { start, end, tau, direction, filter: None, limit: None }
}

/// Copies the versions that `page` lacks, as far as `donor` has them. Returns whether it copied any.
fn copy_history(
    (donor, receiver): (&Storage, &Storage),
    request: &PageRequest,
    page: &mut SlotPage,
) -> bool {
    let Some(mut history) = RowHistory::missing_from(page) else { return false };
    let mut bytes = 0;
    while let Some(older) = history.next_request(request, None) {
        let Ok(answer) = donor.read_page(&older) else { break };
        match receiver.store_history(&mut history, &answer) {
            Err(PageError::Outdated) => break,
            stored => bytes += stored.expect("stored"),
        }
    }
    history.complete(page);
    bytes > 0
}

impl World<'_> {
    fn new(seed: u64, coverage: &mut Coverage) -> World<'_> {
        let mut random = StdRng::seed_from_u64(seed);
        let nodes: Vec<Replica> =
            (0..NODES).map(|node| Replica::new(node == 0, &mut random)).collect();
        let storages = nodes.iter().map(|node| node.storage.clone()).collect();
        let shared = Arc::new(Mutex::new(Shared { history: History::default(), storages }));
        World { random, shared, nodes, reader: None, coverage }
    }

    fn step(&mut self) {
        let node = self.random.random_range(0..NODES);
        let storage = self.nodes[node].storage.clone();
        match self.random.random_range(0..100) {
            0..12 => self.shared.lock().history.commit(&mut self.random),
            12..30 => self.shared.lock().history.deliver(&storage, self.random.random_range(1..4)),
            30..32 => self.widen(node),
            32..35 => self.narrow(node),
            35..72 => self.advance_move(node),
            72..76 => self.nodes[node].publish(),
            76..79 => drop(storage.collect(self.random.random_range(1..200)).expect("collects")),
            79..80 => drop(storage.persist().expect("persists")),
            80..82 => self.crash(node),
            82..92 => self.check_reads(node),
            _ => self.advance_reader(node),
        }
    }

    fn random_slots(&mut self) -> SlotSet {
        let share = *[0.2, 0.6, 1.0].choose(&mut self.random).expect("three");
        SlotSet::ALL.iter().filter(|_| self.random.random_bool(share)).collect()
    }

    fn widen(&mut self, node: usize) {
        let slots = self.random_slots();
        self.nodes[node].wanted |= slots;
    }

    /// Gives up slots of which another replica has reported a copy that is old enough for the reader.
    fn narrow(&mut self, node: usize) {
        let pinned = self.reader.as_ref().map_or(Timestamp::MAX, |reader| reader.tau);
        let others = self.nodes.iter().enumerate().filter(|(other, _)| *other != node);
        let copies = others.map(|(_, other)| other).filter(|other| other.published.since <= pinned);
        let safe = copies.fold(SlotSet::NONE, |all, one| all | (one.published.slots & one.wanted));
        let slots =
            self.random_slots() & (safe | (SlotSet::ALL - self.nodes[node].published.slots));
        let node = &mut self.nodes[node];
        self.coverage.drops += usize::from(!(node.published.slots & slots).is_empty());
        node.wanted -= slots;
        node.published.slots -= slots;
    }

    /// Takes the next step of a move: deleting, requesting a page, reading it or storing it.
    fn advance_move(&mut self, node: usize) {
        let (storage, random) = (self.nodes[node].storage.clone(), &mut self.random);
        let donor = self.nodes.choose(random).expect("three").storage.clone();
        let (replica, history) = (&mut self.nodes[node], &self.shared.lock().history);
        if replica.page.is_none() || random.random_ratio(1, 10) {
            storage.set_slots(replica.wanted).expect("written");
            storage.delete_dropped(random.random_range(1..2_000)).expect("deletes");
        }
        match replica.page.take() {
            None => {
                let offered = donor.slots().held();
                let slots =
                    storage.slots().gains().map(|gain| gain & offered).find(|one| !one.is_empty());
                let bytes = *[8, 150, 600, 4_000].choose(random).expect("four");
                let request = slots.and_then(|slots| storage.request_page(slots, bytes));
                replica.page = request.map(|request| (request, None));
            }
            Some(_) if random.random_ratio(1, 20) => storage.cancel_page(),
            Some((request, None)) => {
                history.catch_up(&donor, request.tau);
                match donor.read_page(&request) {
                    Ok(mut page) => {
                        // Node 0 stores a page without its missing versions.
                        let is_paged =
                            node != 0 && copy_history((&donor, &storage), &request, &mut page);
                        self.coverage.long_histories += usize::from(is_paged);
                        replica.page = Some((request, Some(page)));
                    }
                    Err(ReadError::NotHeld) if random.random_ratio(3, 4) => {
                        replica.page = Some((request, None));
                    }
                    Err(ReadError::NotHeld | ReadError::TooOld { .. }) => storage.cancel_page(),
                    Err(error) => panic!("the donor failed: {error}"),
                }
            }
            Some((request, Some(page))) => match storage.store_page(&request, page) {
                Ok(_) => {
                    self.coverage.replayed_pages += usize::from(storage.watermark() > request.tau);
                    if storage.slots().held().includes(request.slots) {
                        self.coverage.gains += 1;
                        replica.gained_at = storage.watermark();
                    }
                }
                Err(PageError::Outdated) => {}
                Err(error) => panic!("the page was not stored: {error}"),
            },
        }
    }

    fn crash(&mut self, node: usize) {
        let replica = &mut self.nodes[node];
        self.coverage.crashes_in_gains +=
            usize::from(!replica.storage.slots().gaining().is_empty());
        self.reader.take_if(|reader| reader.node == node);
        replica.crash(&mut self.random);
        let held = replica.storage.slots().held();
        assert!(held.includes(replica.published.slots), "a reported copy was lost");
        self.shared.lock().storages[node] = replica.storage.clone();
        if let Some(reader) = &mut self.reader {
            reader.pins.push(replica.storage.pin_for_peer(reader.tau));
        }
    }

    /// A replica must read exactly the slots that it claims, and refuse the others.
    fn check_reads(&mut self, node: usize) {
        let (replica, history) = (&self.nodes[node], &self.shared.lock().history);
        let (storage, watermark) = (&replica.storage, replica.storage.watermark());
        let tau = watermark.minus_nanos(self.random.random_range(0..RETENTION * 3 / 2));
        let held = storage.slots().held_at(tau);
        let mut cursor = match storage.scan_slots(whole_range(tau, Direction::Ascending), held) {
            Err(ReadError::TooOld { .. }) if watermark.nanos_since(tau) > RETENTION => return,
            Err(ReadError::TooOld { .. }) if replica.has_crashed => return,
            // The table horizons may be those of a donor that is further ahead.
            Err(ReadError::TooOld { oldest })
                if oldest > storage.horizon() && history.now().nanos_since(oldest) >= RETENTION =>
            {
                return;
            }
            cursor => cursor.expect("the held slots are readable"),
        };
        let (mut found, mut expected) = (Vec::new(), history.rows(tau));
        while cursor.next_batch(&mut found, 20).expect("scans") {}
        expected.retain(|row| held.has(&row.key));
        assert_eq!(found, expected, "node {node} at {tau}");
        self.coverage.reads_of_copied_history += usize::from(
            tau < replica.gained_at && held == storage.slots().held() && !found.is_empty(),
        );
        for key in (0..8).map(|_| History::random_key(&mut self.random)) {
            match storage.get(&key, tau) {
                Err(ReadError::NotHeld) => assert!(!held.has(&key)),
                value => {
                    assert_eq!(value.expect("reads"), history.get(&key, tau), "{key:?} at {tau}")
                }
            }
        }
    }

    /// Reads a row at any time in the past. Returns whether that was refused as too old.
    fn check_old_read(&mut self) -> bool {
        let storage = &self.nodes.choose(&mut self.random).expect("three").storage;
        let tau = Timestamp(self.random.random_range(0..=storage.watermark().0));
        let key = History::random_key(&mut self.random);
        let table = protocol::key::table_of(&key).expect("a row");
        match storage.get(&key, tau) {
            Err(ReadError::NotHeld) => {}
            Err(ReadError::TooOld { .. }) if table > history::HELD_TABLE => return true,
            value => assert_eq!(value.expect("reads"), self.shared.lock().history.get(&key, tau)),
        }
        false
    }

    fn begin_reader(&mut self, node: usize) -> Reader {
        let direction =
            if self.random.random() { Direction::Ascending } else { Direction::Descending };
        let others = (0..NODES).filter(|other| *other != node);
        let holders =
            others.map(|other| (other as u32, self.nodes[other].published.slots)).collect();
        let replicas = Arc::new(OutdatedMap { shared: self.shared.clone(), holders });
        let rows = Scattered { here: self.nodes[node].storage.clone(), replicas };
        let shared = self.shared.lock();
        let tau = shared.history.now();
        shared.history.catch_up(&rows.here, tau);
        let pins = shared.storages.iter().map(|storage| storage.pin_for_peer(tau)).collect();
        let mut expected = shared.history.rows(tau);
        if direction == Direction::Descending {
            expected.reverse();
        }
        let cursors = vec![rows.scan(whole_range(tau, direction)).expect("opens")];
        Reader { node, tau, rows, cursors, expected, found: Vec::new(), pins }
    }

    /// Reads a few more rows. No move and no crash of another replica may make that fail.
    fn advance_reader(&mut self, node: usize) {
        let Some(mut reader) = self.reader.take() else {
            self.reader = Some(self.begin_reader(node));
            return;
        };
        let keys: Vec<Bytes> = (0..8).map(|_| History::random_key(&mut self.random)).collect();
        let (before, after) = (reader.tau, reader.rows.watermark());
        let values = reader.rows.multi_get(&keys, before).expect("reads");
        let changed = reader.rows.changed_keys(&keys, before, after).expect("compares");
        for (position, (key, value)) in keys.iter().zip(values).enumerate() {
            let history = &self.shared.lock().history;
            assert_eq!(value, history.get(key, before));
            let is_listed = changed.iter().any(|one| one.position == position);
            let has_changed = history.has_changed(key, before, after);
            assert_ne!(Some(!is_listed), has_changed, "{key:?} from {before} to {after}");
        }
        let Some(mut cursor) = reader.cursors.pop() else {
            assert_eq!(reader.found, reader.expected, "the scan at {before}");
            self.coverage.scans += 1;
            return;
        };
        if cursor.next_batch(&mut reader.found, self.random.random_range(1..60)).expect("scans") {
            let parts = if self.random.random_ratio(1, 4) { 2 } else { 1 };
            reader.cursors.extend(cursor.split(parts).expect("splits").into_iter().rev());
        }
        self.reader = Some(reader);
    }

    /// Without faults, every replica must reach its wanted slots, and keep nothing else.
    fn finish(mut self) {
        self.reader = None;
        self.shared.lock().history.pass(2 * RETENTION);
        for round in 0.. {
            assert!(round < 20_000, "the moves do not end");
            let is_done = |one: &Replica| {
                let slots = one.storage.slots();
                slots.held() == one.wanted && (slots.dropping() | slots.gaining()).is_empty()
            };
            if self.nodes.iter().all(is_done) {
                break;
            }
            self.shared.lock().history.deliver(&self.nodes[round % NODES].storage, usize::MAX);
            self.advance_move(round % NODES);
        }
        self.shared.lock().history.pass(2 * RETENTION);
        let history = &self.shared.lock().history;
        for replica in &self.nodes {
            history.deliver(&replica.storage, usize::MAX);
            replica.storage.collect(u64::MAX).expect("collects");
            let mut expected = history.rows(history.now());
            expected
                .retain(|row| slot_of(&row.key).is_none_or(|slot| replica.wanted.contains(slot)));
            assert_eq!(replica.stored_rows(), expected);
        }
    }
}

fn run(seed: u64, coverage: &mut Coverage) {
    let mut world = World::new(seed, coverage);
    (0..STEPS).for_each(|_| world.step());
    world.finish();
}

#[test]
fn moving_slots_matches_the_model() {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect("a number"));
    let usual = if std::env::var_os("QUORATE_LONG_TESTS").is_some() { LONG_SEEDS } else { SEEDS };
    let seeds = number("SEEDS").unwrap_or(if number("SEED").is_some() { 1 } else { usual });
    let (first, mut coverage) = (number("SEED").unwrap_or(0), Coverage::default());
    let is_covered = |coverage: &Coverage| {
        let counts = [
            coverage.gains,
            coverage.drops,
            coverage.replayed_pages,
            coverage.long_histories,
            coverage.crashes_in_gains,
            coverage.reads_of_copied_history,
            coverage.scans,
        ];
        seeds < SEEDS || counts.iter().all(|count| *count as u64 >= seeds)
    };
    // Long histories are rare, so further seeds may be needed.
    for seed in first..first + 4 * seeds {
        if seed >= first + seeds && is_covered(&coverage) {
            break;
        }
        eprintln!("SEED={seed} cargo test -p storage --lib moving_slots");
        run(seed, &mut coverage);
    }
    eprintln!("{coverage:?}");
    assert!(is_covered(&coverage), "{coverage:?}");
}

#[test]
fn stalled_slot_keeps_the_history_of_its_table_through_moves_and_crashes() {
    let (mut refusals, mut coverage) = (0, Coverage::default());
    let is_long = std::env::var_os("QUORATE_LONG_TESTS").is_some();
    for seed in 0..if is_long { LONG_SEEDS } else { SEEDS / 2 } {
        eprintln!("seed {seed}");
        let mut world = World::new(seed, &mut coverage);
        world.shared.lock().history.set_replication_slot(true);
        for _ in 0..STEPS {
            world.step();
            refusals += (0..8).filter(|_| world.check_old_read()).count();
        }
        world.shared.lock().history.set_replication_slot(false);
        world.finish();
    }
    assert!(refusals > 0 && coverage.gains > 0, "{refusals} refusals, {coverage:?}");
}

#[test]
fn model_catches_every_unscripted_mutation_of_moves() {
    for mutation in [
        Mutation::AppliesBeyondCursor,
        Mutation::DiscardsBelowCursor,
        Mutation::ReadsAtDonorTime,
        Mutation::SkipsReplay,
        Mutation::StoresCursorApart,
        Mutation::ReadsBelowSince,
        Mutation::ReportsBeforeDurable,
        Mutation::CopiesUnderRangeTombstone,
        Mutation::LeavesRangeUnmixed,
    ] {
        Mutation::inject(Some(mutation));
        let fails = |seed: &u64| catch_unwind(|| run(*seed, &mut Coverage::default())).is_err();
        let caught = (0..MUTATION_SEEDS).find(fails);
        Mutation::inject(None);
        let seed = caught.unwrap_or_else(|| panic!("{mutation:?} was not caught"));
        eprintln!("{mutation:?} was caught by seed {seed}");
        run(seed, &mut Coverage::default());
    }
}
