//! Tests that sharded replicas return the same rows as one full replica, even if they fail at
//! random.
//!
//! Checks: I2

use std::assert_matches;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::delivery::{DeliveredTransaction, Delivery, DeliverySink};
use protocol::journal::JournalEntry;
use protocol::key::prefix;
use protocol::slots::SlotSet;
use protocol::storage::{Direction, ReadError, ReadStorage, ScanRequest, StoredRow};
use protocol::storage_shard::StorageShard;
use protocol::transaction::{DecidedTransaction, DecidedWrite};
use protocol::{JournalId, TableId, Timestamp, TransactionId};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use storage::copy::copy_in;
use storage::scattered::{LATE, ReplicaRequest, ReplicaResponse, Replicas, Scattered};
use storage::{MemoryEngine, Storage, StorageOptions};

/// The storage shards of the test's replicas: two halves and four quarters. Every hash slot is
/// therefore in exactly two shards.
const SHARES: [&str; 6] = ["1/2", "2/2", "1/4", "2/4", "3/4", "4/4"];
const COMMITS: u64 = 10;

/// Test replicas that fail at random. Each call of `holders` lists them in a new random order, and
/// chooses one of them to be unreachable.
struct Unreliable {
    replicas: Vec<Arc<Storage>>,
    state: Mutex<(StdRng, u32)>,
}

impl Replicas for Unreliable {
    fn holders(&self, _seed: u64) -> Vec<(u32, SlotSet)> {
        let (random, failing) = &mut *self.state.lock();
        let mut holders: Vec<_> =
            (0..).zip(self.replicas.iter().map(|one| one.slots().held())).collect();
        *failing = holders.choose(random).expect("some").0;
        holders.shuffle(random);
        holders
    }

    fn ask(
        &self,
        tau: Timestamp,
        questions: Vec<(u32, ReplicaRequest)>,
    ) -> Vec<Result<ReplicaResponse, ReadError>> {
        let answer = |(node, wanted): (u32, ReplicaRequest)| match node == self.state.lock().1 {
            true => Err(ReadError::Unreachable("dead".to_owned())),
            false => self.replicas[node as usize].find(tau, wanted),
        };
        questions.into_iter().map(answer).collect()
    }
}

/// A random key of a system table or of one of two user tables. The keys are spaced so that eight
/// fall into each stripe, a block of adjacent keys that is hashed to a shard as a unit.
fn key(random: &mut StdRng) -> Bytes {
    let table = TableId(*[4, 2_000, 2_001].choose(random).expect("three"));
    let number = random.random_range(0..800_u64) << 9;
    [&prefix(table, 1)[..], &[1], &number.to_be_bytes()].concat().into()
}

fn commit(random: &mut StdRng, tau: u64) -> Delivery {
    let write = |_| {
        let bytes = if random.random_ratio(1, 40) { 100_000 } else { 4 };
        let value = random.random_ratio(4, 5).then(|| vec![random.random(); bytes].into());
        DecidedWrite { key: key(random), value }
    };
    let entry = Arc::new(JournalEntry::Transactions(vec![DecidedTransaction {
        id: TransactionId(uuid::Uuid::from_u128(tau.into())),
        tau_start: Timestamp(tau - 1),
        tau_commit: Timestamp(tau),
        writes: (0..300).map(write).collect(),
        row_deltas: Vec::new(),
    }]));
    let transactions = DeliveredTransaction::new(JournalId(0), entry, 0).into_iter().collect();
    Delivery { transactions, watermark: Timestamp(tau), positions: Vec::new() }
}

fn copy(of: &Storage, share: StorageShard) -> Arc<Storage> {
    let (engine, mut copy) = (Arc::new(MemoryEngine::default()), of.copy_out_slots(share.into()));
    while let Some(chunk) = copy.next_chunk(1 << 16).expect("readable") {
        copy_in(engine.as_ref(), &chunk).expect("taken");
    }
    Storage::open(engine, StorageOptions { share, ..StorageOptions::default() }).expect("opens")
}

/// Creates one full replica, and one replica for each storage shard in `shares`. The shard replicas
/// are copied from the full replica after it has applied half of the test's commits.
fn world(random: &mut StdRng, shares: &[&str]) -> (Arc<Storage>, Scattered) {
    let whole =
        Storage::open(Arc::new(MemoryEngine::default()), StorageOptions::default()).expect("opens");
    (1..=COMMITS / 2).for_each(|tau| whole.apply(&commit(random, tau)).expect("applied"));
    let replicas: Vec<_> =
        shares.iter().map(|share| copy(&whole, share.parse().expect("a share"))).collect();
    let here = copy(&whole, StorageShard::NONE);
    for tau in COMMITS / 2 + 1..=COMMITS {
        let delivery = commit(random, tau);
        replicas
            .iter()
            .chain([&whole, &here])
            .for_each(|one| one.apply(&delivery).expect("applied"));
    }
    for replica in &replicas {
        assert_matches!(read(&**replica, everything()), Err(ReadError::NotHeld));
    }
    let state = Mutex::new((StdRng::from_rng(random), 0));
    (whole, Scattered { here, replicas: Arc::new(Unreliable { replicas, state }) })
}

fn everything() -> ScanRequest {
    let (start, end, tau) = (Bytes::new(), Bytes::from_static(&[255]), Timestamp(COMMITS));
    ScanRequest { start, end, tau, direction: Direction::Ascending, filter: None, limit: None }
}

fn read(storage: &dyn ReadStorage, request: ScanRequest) -> Result<Vec<StoredRow>, ReadError> {
    let (mut cursor, mut rows) = (storage.scan(request)?, Vec::new());
    // Split the scan after it has started.
    if cursor.next_batch(&mut rows, 7)? {
        for mut part in cursor.split(3)? {
            while part.next_batch(&mut rows, 50)? {}
        }
    }
    Ok(rows)
}

#[test]
fn sharded_reads_equal_local_reads_despite_failures() {
    for seed in 0..4 {
        let random = &mut StdRng::seed_from_u64(seed);
        let (whole, scattered) = world(random, &SHARES);
        for _ in 0..30 {
            let tau = Timestamp(random.random_range(1..=COMMITS));
            let mut ends = [key(random), key(random)];
            ends.sort();
            let [start, end] = ends;
            let direction =
                if random.random() { Direction::Ascending } else { Direction::Descending };
            let limit = random.random_ratio(1, 3).then(|| random.random_range(0..200));
            let request = ScanRequest { start, end, tau, direction, filter: None, limit };
            let expected = read(&*whole, request.clone()).expect("readable");
            assert!(read(&scattered, request).expect("one is left") == expected, "seed {seed}");
            let keys: Vec<Bytes> =
                (0..random.random_range(0..1_500)).map(|_| key(random)).collect();
            let expected = whole.multi_get(&keys, tau).expect("readable");
            assert!(
                scattered.multi_get(&keys, tau).expect("one is left") == expected,
                "seed {seed}"
            );
        }
    }
}

#[test]
fn sharded_replicas_tell_which_keys_were_written_after_a_timestamp() {
    let random = &mut StdRng::seed_from_u64(0);
    let (whole, scattered) = world(random, &SHARES);
    let keys: Vec<Bytes> = (0..1_500).map(|_| key(random)).collect();
    let (since, tau) = (Timestamp(COMMITS - 2), Timestamp(COMMITS));
    let written = scattered.written_after(&keys, since, tau).expect("one is left");
    assert_eq!(written, whole.written_after(&keys, since, tau).expect("readable"));
    let changed = whole.changed_keys(&keys, since, tau).expect("readable");
    assert!(changed.iter().all(|one| written[one.position]));
    assert!(!changed.is_empty() && written.contains(&false));
}

#[test]
fn unavailable_storage_shard_fails_the_read() {
    let (_, scattered) = world(&mut StdRng::seed_from_u64(0), &SHARES[..2]);
    assert_matches!(read(&scattered, everything()), Err(ReadError::Unreachable(_)));
    let foreign = ReplicaRequest::Keys(vec![prefix(TableId(2_000), 1).to_vec().into()]);
    let answer = scattered.here.find(Timestamp(1), foreign);
    assert_matches!(answer, Ok(ReplicaResponse::NotHeld { .. }));
}

/// Three fake replicas. Replica 0 stores all rows, but answers only after some timeouts; the `u32`
/// is the number of timeouts. Replicas 1 and 2 each store half of the rows, and are always down.
struct LateOrDead(Arc<Storage>, Mutex<u32>);

impl Replicas for LateOrDead {
    fn holders(&self, _seed: u64) -> Vec<(u32, SlotSet)> {
        let slots = |share: &str| share.parse::<StorageShard>().expect("a share").into();
        (0..).zip(["1/1", "1/2", "2/2"].map(slots)).collect()
    }

    fn ask(
        &self,
        tau: Timestamp,
        questions: Vec<(u32, ReplicaRequest)>,
    ) -> Vec<Result<ReplicaResponse, ReadError>> {
        let answer = |(node, wanted): (u32, ReplicaRequest)| match (node, &mut *self.1.lock()) {
            (0, 0) => self.0.find(tau, wanted),
            (0, times) => {
                *times -= 1;
                Err(ReadError::Unreachable(LATE.to_owned()))
            }
            _ => Err(ReadError::Unreachable("dead".to_owned())),
        };
        questions.into_iter().map(answer).collect()
    }
}

#[test]
fn slow_replica_is_retried_when_the_others_are_down() {
    let (whole, scattered) = world(&mut StdRng::seed_from_u64(0), &SHARES[..1]);
    let read_with_late = |times| {
        let replicas = Arc::new(LateOrDead(whole.clone(), Mutex::new(times)));
        read(&Scattered { here: scattered.here.clone(), replicas }, everything()).ok()
    };
    assert!(read_with_late(1) == Some(read(&*whole, everything()).expect("readable")));
    assert!(read_with_late(u32::MAX).is_none());
}

fn deliver(storage: &Storage, transactions: Option<(u64, Vec<DecidedWrite>)>, watermark: u64) {
    let transaction = |(tau, writes): (u64, Vec<DecidedWrite>)| {
        let entry = JournalEntry::Transactions(vec![DecidedTransaction {
            id: TransactionId(uuid::Uuid::from_u128(tau.into())),
            tau_start: Timestamp(tau - 1),
            tau_commit: Timestamp(tau),
            writes: writes.into_iter().collect(),
            row_deltas: Vec::new(),
        }]);
        DeliveredTransaction::new(JournalId(0), Arc::new(entry), 0)
    };
    let transactions = transactions.into_iter().flat_map(transaction).collect();
    let delivery =
        Delivery { transactions, watermark: Timestamp(watermark), positions: Vec::new() };
    storage.apply(&delivery).expect("applied");
}

/// A replica with all rows, and the number of its requests.
struct Counted(Arc<Storage>, Mutex<usize>);

impl Replicas for Counted {
    fn holders(&self, _seed: u64) -> Vec<(u32, SlotSet)> {
        vec![(0, SlotSet::ALL)]
    }

    fn watermark_of(&self, _node: u32) -> Option<Timestamp> {
        Some(self.0.watermark())
    }

    fn ask(
        &self,
        tau: Timestamp,
        questions: Vec<(u32, ReplicaRequest)>,
    ) -> Vec<Result<ReplicaResponse, ReadError>> {
        *self.1.lock() += questions.len();
        questions.into_iter().map(|(_, wanted)| self.0.find(tau, wanted)).collect()
    }
}

/// A holder, and a node without rows that reads from it.
fn holder_and_reader() -> (Arc<Counted>, Scattered) {
    let open = |share| {
        let options = StorageOptions { share, ..StorageOptions::default() };
        Storage::open(Arc::new(MemoryEngine::default()), options).expect("opens")
    };
    let holder = Arc::new(Counted(open(StorageOptions::default().share), Mutex::new(0)));
    (holder.clone(), Scattered { here: open(StorageShard::NONE), replicas: holder })
}

fn inserts(numbers: impl IntoIterator<Item = u64>) -> Vec<DecidedWrite> {
    let key = |number: u64| [&prefix(TableId(2_000), 1)[..], &number.to_be_bytes()].concat().into();
    let write = |number| DecidedWrite { key: key(number), value: Some(Bytes::from_static(b"row")) };
    numbers.into_iter().map(write).collect()
}

#[test]
fn holder_answers_above_its_watermark_only_if_it_lacks_no_commit() {
    let (holder, reader) = holder_and_reader();
    let count = |tau| {
        let found = read(&reader, ScanRequest { tau: Timestamp(tau), ..everything() });
        found.ok().map(|rows| rows.len())
    };
    deliver(&holder.0, Some((5, inserts([1]))), 6);
    deliver(&reader.here, Some((5, inserts([1]))), 10);
    assert_eq!((count(4), count(10)), (Some(0), Some(1)));
    assert_eq!(reader.watermark_of_holders(), Timestamp(10));

    deliver(&reader.here, Some((12, inserts([2]))), 20);
    assert_eq!((count(12), count(20)), (None, None));
    assert_eq!(reader.watermark_of_holders(), Timestamp(6));

    deliver(&holder.0, Some((12, inserts([2]))), 12);
    assert_eq!(count(20), Some(2));
    deliver(&holder.0, Some((25, inserts([3]))), 30);
    assert_eq!(count(20), Some(2), "a holder that is ahead reads at the snapshot");
}

#[test]
fn page_ends_among_rows_that_are_newer_than_the_snapshot() {
    let (holder, reader) = holder_and_reader();
    deliver(&holder.0, Some((5, inserts([0, 20_000, 40_000]))), 5);
    deliver(&holder.0, Some((6, inserts(1..40_000))), 6);
    deliver(&reader.here, Some((5, inserts([0]))), 5);
    for direction in [Direction::Ascending, Direction::Descending] {
        let found = read(&reader, ScanRequest { tau: Timestamp(5), direction, ..everything() });
        assert_eq!(found.expect("readable").len(), 3);
        assert!(std::mem::take(&mut *holder.1.lock()) > 1);
    }
}
