//! Scenario tests of the archive, one for each hazard: rows that must not be archived, gaps, idle
//! time, damage, races and interrupted restores.

use std::assert_matches;
use std::sync::Arc;

use archive::restore::{clone, restore};
use archive::verify::{Digest, check_objects, check_restore};
use archive::{Archive, Archiver, Error, Key, OnGap, PinKind, Summary, open_clone};
use bytes::Bytes;
use protocol::TableId;
use protocol::delivery::{ApplyError, DeliveredTransaction, Delivery, DeliverySink};
use protocol::journal::JournalEntry;
use protocol::key::{FIRST_TEMPORARY_TABLE, prefix};
use protocol::storage::{ReadError, ReadStorage};
use protocol::transaction::{DecidedTransaction, DecidedWrite};
use rand::SeedableRng;
use rand::rngs::StdRng;
use storage::engine::overlay::base_name;
use storage::{DiskEngine, DiskOptions, MemoryEngine, Storage, StorageOptions};
use tempfile::TempDir;

use crate::database::{DAY, Database, KEYS, key, pairs, read_engine, read_image, settle};
use crate::store::{Fault, TestStore};

struct Fixture {
    database: Database,
    store: Arc<TestStore>,
    archiver: Arc<Archiver>,
    random: StdRng,
}

impl Fixture {
    /// Creates a database that already has rows, and then starts archiving it.
    fn new() -> Fixture {
        let (mut database, mut random) = (Database::empty(), StdRng::seed_from_u64(1));
        database.work(&mut random, 100, 1);
        let store = Arc::<TestStore>::default();
        let archiver = Arc::new(database.claim(store.clone(), OnGap::Refuse).expect("claims"));
        let mut fixture = Fixture { database, store, archiver, random };
        fixture.run(5, 4, 1);
        fixture
    }

    fn run(&mut self, rounds: usize, commits: u64, seconds: u64) {
        for _ in 0..rounds {
            self.database.work(&mut self.random, commits, seconds);
            settle(&self.archiver, DAY).expect("settles");
        }
    }

    fn open(&self) -> Archive {
        Archive::open(self.store.clone(), None, None).expect("opens")
    }
}

fn engine(folder: &TempDir) -> DiskEngine {
    DiskEngine::open(folder.path(), &DiskOptions::default()).expect("opens")
}

fn folder() -> TempDir {
    TempDir::new().expect("a directory")
}

#[test]
fn archived_range_tombstone_applies_to_every_later_restore_point() {
    let mut fixture = Fixture::new();
    for rounds in [0, 1, 3, 40] {
        fixture.run(2, 10, 1);
        let before = fixture.database.now;
        fixture.database.delete_all(0);
        fixture.database.deliver();
        settle(&fixture.archiver, DAY).expect("settles");
        let deleted = fixture.database.now;
        fixture.run(rounds, 5, 1);
        let (archive, database) = (fixture.open(), &fixture.database);
        for at in [before, deleted, database.now] {
            let (image, expected) =
                (archive.image(at).expect("archived"), pairs(database.state_at(at)));
            assert_eq!(read_image(&image).expect("readable"), expected);
            let row = |number| Some((key(number), image.row(&key(number)).expect("readable")?));
            assert_eq!(Vec::from_iter((0..KEYS).filter_map(row)), expected);
            let stored = Digest::of_storage(&*database.storage, at).expect("readable");
            assert_eq!(Digest::of_image(&image).expect("readable"), stored);
        }
    }
}

#[test]
fn backup_excludes_the_state_of_nodes_and_sessions() {
    let row =
        |(table, index, tag)| Bytes::from([&prefix(TableId(table), index)[..], &[tag]].concat());
    let mut kept =
        [(1, 1, 0), (2, 1, 0), (3, 2, 1), (4, 1, 0), (4, 1, 1), (4, 2, 2), (5, 1, 0), (8, 1, 0)]
            .map(row)
            .to_vec();
    // Two more rows must be archived. The first has a key so long that the disk engine stores it
    // separately. The second belongs to a table whose catalog descriptor is not committed yet.
    kept.extend([[&key(1)[..], &[1; 70_000]].concat().into(), row((3_000, 1, 0))]);
    let dropped = [
        (4, 1, 2),
        (6, 1, 0),
        (7, 1, 0),
        (9, 1, 0),
        (9, 2, 0),
        (10, 1, 0),
        (FIRST_TEMPORARY_TABLE, 1, 0),
    ]
    .map(row);
    let mut database = Database::empty();
    let before = database.claim(Arc::<TestStore>::default(), OnGap::Refuse).expect("claims");
    database.now = database.now.next();
    let writes = kept
        .iter()
        .chain(&dropped)
        .map(|key| DecidedWrite { key: key.clone(), value: Some(Bytes::new()) });
    database.commit(0, writes.collect(), Vec::new());
    database.deliver();
    let after = database.claim(Arc::<TestStore>::default(), OnGap::Refuse).expect("claims");
    for archiver in [before, after] {
        settle(&archiver, DAY).expect("settles");
        let target = folder();
        restore(archiver.archive(), "r", database.now, &engine(&target), &|_| true, &mut |_| {})
            .expect("restores");
        assert!(read_engine(Arc::new(engine(&target))).iter().map(|pair| &pair.0).eq(&kept));
    }
}

#[test]
fn restore_skips_unselected_tables_whatever_their_size() {
    let sizes = [(1, 2), (2_000, 3), (2_001, 2), (2_002, 10_100), (2_003, 2), (2_004, 1)];
    let keys = |(table, rows): (u32, u32)| {
        (0..rows).map(move |row| Bytes::from([table, row].map(u32::to_be_bytes).concat()))
    };
    let mut database = Database::empty();
    database.now = database.now.next();
    let writes =
        sizes.into_iter().flat_map(keys).map(|key| DecidedWrite { key, value: Some(Bytes::new()) });
    database.commit(0, writes.collect(), Vec::new());
    database.deliver();
    let archiver = database.claim(Arc::<TestStore>::default(), OnGap::Refuse).expect("claims");
    settle(&archiver, DAY).expect("settles");
    let (target, is_wanted) = (folder(), |table: TableId| [2_001, 2_003].contains(&table.0));
    restore(archiver.archive(), "r", database.now, &engine(&target), &is_wanted, &mut |_| {})
        .expect("restores");
    let restored = read_engine(Arc::new(engine(&target))).into_iter().map(|pair| pair.0);
    assert!(restored.eq(sizes.into_iter().step_by(2).flat_map(keys)));
}

#[test]
fn archiver_records_a_gap_and_takes_a_snapshot_after_journals_are_trimmed() {
    let mut fixture = Fixture::new();
    let before = fixture.database.now;
    fixture.database.work(&mut fixture.random, 10, 10);
    fixture.database.trim(&fixture.database.storage.applied().positions);
    assert_eq!(fixture.archiver.ship(), Err(Error::Trimmed));
    assert_eq!(
        fixture.database.claim(fixture.store.clone(), OnGap::Refuse).err(),
        Some(Error::Trimmed)
    );
    fixture.archiver =
        Arc::new(fixture.database.claim(fixture.store.clone(), OnGap::Skip).expect("claims"));
    fixture.run(3, 4, 1);
    let archive = fixture.open();
    assert!(matches!(archive.image(before.next()), Err(Error::Invalid(_))));
    assert!(Summary::of(&archive).warnings()[0].contains("gap"));
    fixture.database.assert_windows_restore(&archive);
}

#[test]
fn idle_cluster_extends_its_restorable_range_without_growing_the_archive() {
    let mut fixture = Fixture::new();
    let before = fixture.store.bytes("layers");
    fixture.run(500, 0, 3);
    assert_eq!(fixture.store.bytes("layers"), before);
    assert!(fixture.store.objects.lock().len() < 80);
    fixture.database.assert_restores(&fixture.open(), fixture.database.now);
    assert!(matches!(fixture.open().image(fixture.database.now.next()), Err(Error::Invalid(_))));
}

#[test]
fn archive_refuses_other_clusters_copied_clusters_and_wrong_keys() {
    let mut fixture = Fixture::new();
    let mut other = Database::empty();
    other.work(&mut fixture.random, 5, 100);
    let refusal = |other: &Database| {
        other.claim(fixture.store.clone(), OnGap::Skip).err().expect("refused").to_string()
    };
    assert!(refusal(&other).contains("another cluster"));
    other.id = fixture.database.id;
    assert!(refusal(&other).contains("is a copy"));
    other.key = Key::new(&[1; 32]);
    assert!(refusal(&other).contains("not encrypted"));
    fixture.run(1, 1, 1);
}

#[test]
fn damaged_or_missing_archive_object_never_yields_wrong_rows() {
    let mut fixture = Fixture::new();
    fixture.run(30, 2, 1);
    let (at, objects) = (fixture.database.now, fixture.store.objects.lock().clone());
    let expected = pairs(fixture.database.state_at(at));
    for (name, bytes) in &objects {
        let mut flipped = bytes.to_vec();
        flipped[bytes.len() / 2] ^= 1;
        let swapped = objects.values().rfind(|other| *other != bytes).cloned();
        for replacement in
            [None, Some(flipped.into()), Some(bytes.slice(..bytes.len() / 2)), swapped]
        {
            let store = fixture.store.copy();
            store.objects.lock().remove(name);
            store.objects.lock().extend(replacement.clone().map(|bytes| (name.clone(), bytes)));
            let open = || Archive::open(store.clone(), None, None);
            match open().and_then(|archive| read_image(&archive.image(at)?)) {
                Ok(rows) => assert!(rows == expected && !name.starts_with("layers"), "{name}"),
                Err(error) => assert!(!name.starts_with("checkpoints"), "{name}: {error}"),
            }
            if replacement.is_some() || name.starts_with("layers") {
                assert!(
                    open()
                        .and_then(|archive| check_objects(&archive))
                        .is_err_and(|error| error.is_damage()),
                    "{name}"
                );
            }
        }
    }
}

#[test]
fn archiver_takes_a_new_snapshot_when_archive_objects_are_missing() {
    let mut fixture = Fixture::new();
    fixture.store.objects.lock().retain(|name, _| !name.starts_with("layers"));
    fixture.run(6, 4, 1);
    fixture.database.assert_restores(&fixture.open(), fixture.database.now);
    assert!(Summary::of(&fixture.open()).damaged_until.is_some());
    fixture.run(30, 1, 3_600);
    assert!(
        check_objects(&fixture.open()).is_ok()
            && Summary::of(&fixture.open()).damaged_until.is_none()
    );
}

#[test]
fn stalled_archiver_cannot_corrupt_its_successors_archive() {
    for (requests, rounds) in (0..30).flat_map(|requests| [(requests, 1), (requests, 60)]) {
        let mut fixture = Fixture::new();
        fixture.database.work(&mut fixture.random, 4, 1);
        let (stalled, store) = (fixture.archiver.clone(), fixture.store.clone());
        let fixture = Arc::new(parking_lot::Mutex::new(fixture));
        let successor = fixture.clone();
        store.interrupt_after(requests, move || {
            let mut fixture = successor.lock();
            fixture.archiver = Arc::new(
                fixture.database.claim(fixture.store.clone(), OnGap::Refuse).expect("claims"),
            );
            fixture.run(rounds, 1, 1);
        });
        assert_matches!(settle(&stalled, DAY), Ok(()) | Err(Error::Fenced));
        store.heal();
        let mut fixture = fixture.lock();
        fixture.run(1, 1, 1);
        assert!(Summary::of(&fixture.open()).warnings().is_empty());
        fixture.database.assert_restores(&fixture.open(), fixture.database.now);
    }
}

#[test]
fn pinning_a_backup_while_it_expires_either_keeps_it_or_fails() {
    for requests in 0..2 {
        let mut fixture = Fixture::new();
        let (archive, at, store) = (fixture.open(), fixture.database.now, fixture.store.clone());
        let expected = pairs(fixture.database.state_at(at));
        store.interrupt_after(requests, move || fixture.run(100, 3, 3_600));
        let rows =
            archive.pin("late", PinKind::Clone, at).and_then(|()| read_image(&archive.image(at)?));
        assert!(if requests == 0 {
            matches!(rows, Err(Error::Invalid(_)))
        } else {
            rows == Ok(expected)
        });
    }
}

#[test]
fn interrupted_restore_pins_its_archive_data_and_resumes() {
    let mut fixture = Fixture::new();
    let large = (0..40)
        .map(|number| (Bytes::from(vec![0, 0, 9, 9, number]), Bytes::from(vec![number; 100_000])));
    let large: Vec<_> = large.collect();
    fixture.database.now = fixture.database.now.next();
    let writes = large.iter().cloned().map(|(key, value)| DecidedWrite { key, value: Some(value) });
    fixture.database.commit(0, writes.collect(), Vec::new());
    fixture.run(1, 0, 1);
    let (at, target, store) = (fixture.database.now, folder(), fixture.store.clone());
    let failed = restore(&fixture.open(), "r", at, &engine(&target), &|_| true, &mut |_| {
        store.fail_after(0, Fault::Lost)
    });
    assert_matches!(failed, Err(Error::Unavailable(_)));
    store.heal();
    fixture.open().pin("abandoned", PinKind::Restore, at.previous()).expect("pinned");
    fixture.run(2, 3, 2 * 86_400);
    let mut rows = 0;
    restore(&fixture.open(), "r", at, &engine(&target), &|_| true, &mut |progress| {
        rows = progress.rows
    })
    .expect("resumes");
    assert!((1..40).contains(&rows), "{rows} rows were loaded again");
    assert!(
        read_engine(Arc::new(engine(&target)))
            == [pairs(fixture.database.state_at(at)), large].concat()
    );
    assert_eq!(Summary::of(&fixture.open()).backups.len(), 1);
    fixture.run(1, 0, 4 * 86_400);
    assert!(Summary::of(&fixture.open()).backups.is_empty());
}

#[test]
fn restore_from_a_read_only_store_survives_archive_compaction() {
    let mut fixture = Fixture::new();
    let (archive, at, target) = (fixture.open(), fixture.database.now, folder());
    fixture.run(10, 3, 1);
    *fixture.store.is_read_only.lock() = true;
    restore(&archive, "r", at, &engine(&target), &|_| true, &mut |_| {}).expect("restores");
    assert_eq!(read_engine(Arc::new(engine(&target))), pairs(fixture.database.state_at(at)));
}

#[test]
fn verify_detects_a_restore_that_differs_from_the_cluster() {
    let fixture = Fixture::new();
    let at = fixture.database.now;
    let digest = Digest::of_storage(&*fixture.database.storage, at).expect("scans");
    let verify =
        |digest| check_restore(&fixture.open(), at, digest, engine(&folder()), &mut |_| {});
    assert_eq!((verify(Some(digest)), verify(None)), (Ok(digest), Ok(digest)));
    assert_matches!(verify(Some(Digest { hash: 0, ..digest })), Err(Error::Inconsistent(_)));
}

/// The rows stay deleted after garbage collection, after a restart and in a copy of the storage.
#[test]
fn rows_deleted_in_a_clone_do_not_reappear() {
    let mut fixture = Fixture::new();
    let (archive, at, target) = (fixture.open(), fixture.database.now, folder());
    clone(&archive, "c", at, &engine(&target)).expect("clones");
    let open = || open_clone(&archive, "c", Arc::new(engine(&target))).expect("opens");
    let mut cloned = Database::on(open(), at, fixture.database.state_at(at).clone());
    assert_matches!(cloned.storage.get(&key(0), at.previous()), Err(ReadError::TooOld { .. }));
    for number in 0..KEYS / 2 {
        cloned.now = cloned.now.next();
        cloned.write(0, number, None);
    }
    cloned.work(&mut fixture.random, 1, 3_600);
    cloned.storage.persist().expect("persists");
    let (copied, mut copy) = (Arc::new(MemoryEngine::new()), cloned.storage.copy_out());
    while let Some(chunk) = copy.next_chunk(100).expect("reads") {
        storage::copy::copy_in(&*copied, &chunk).expect("writes");
    }
    let expected = pairs(cloned.state_at(cloned.now));
    drop((copy, cloned));
    assert_eq!(
        (base_name(&*copied), base_name(&engine(&target))),
        (Ok(None), Ok(Some("c".to_owned())))
    );
    assert_eq!((read_engine(copied), read_engine(open())), (expected.clone(), expected));
}

/// Applying the same commit succeeds once the source archive is available again.
#[test]
fn clone_returns_a_retryable_error_while_its_archive_is_unavailable() {
    let fixture = Fixture::new();
    let (archive, at) = (fixture.open(), fixture.database.now);
    archive.pin("c", PinKind::Clone, at).expect("pinned");
    let engine = open_clone(&archive, "c", Arc::new(MemoryEngine::new())).expect("opens");
    let storage = Storage::open(engine, StorageOptions::default()).expect("opens");
    let entry = Arc::new(JournalEntry::Transactions(vec![DecidedTransaction {
        id: protocol::TransactionId(uuid::Uuid::nil()),
        tau_start: at,
        tau_commit: at.next(),
        writes: vec![DecidedWrite { key: key(KEYS / 2), value: None }].into(),
        row_deltas: Vec::new(),
    }]));
    let transactions =
        DeliveredTransaction::new(protocol::JournalId(0), entry, 0).into_iter().collect();
    let delivery = Delivery { transactions, watermark: at.next(), positions: Vec::new() };
    fixture.store.fail_after(0, Fault::Lost);
    assert_matches!(storage.apply(&delivery), Err(ApplyError::Retry { .. }));
    fixture.store.heal();
    assert_eq!(storage.apply(&delivery), Ok(()));
}
