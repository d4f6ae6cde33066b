//! The read contract of MVCC storage. Checks: I2.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crate::support::*;
use bytes::Bytes;
use parking_lot::Mutex;
use protocol::delivery::{ApplyError, DeliverySink};
use protocol::key::{DESCRIPTOR_TABLE, NAME_TABLE, PRIMARY_INDEX, prefix};
use protocol::storage::{Direction, Filtered, ReadError, ReadStorage, RowFilter, ScanRequest};
use protocol::transaction::{DecidedTransaction, DecidedWrite, Delta, RowDelta};
use protocol::{JournalId, TableId, Timestamp};
use storage::engine::{KeyRange, KvView, Space, WriteBatch};
use storage::{
    Applied, Condition, DiskEngine, DiskOptions, EngineError, KvEngine, Maintenance,
    MaintenanceEvents, MemoryEngine, PageOptions, PagedEngine, Storage, StorageOptions,
};

/// Runs `test` on both base engines, each directly and with pages.
fn on_all(test: impl Fn(Arc<dyn KvEngine>)) {
    for has_pages in [false, true] {
        let folder = tempfile::tempdir().expect("a folder");
        let options = DiskOptions { reserve_bytes: 0, ..Default::default() };
        let disk = Arc::new(DiskEngine::open(folder.path(), &options).expect("opens"));
        for base in [Arc::new(MemoryEngine::new()) as Arc<dyn KvEngine>, disk] {
            test(if has_pages { tiny_pages(base) } else { base });
        }
    }
}

fn open(engine: Arc<dyn KvEngine>) -> Arc<Storage> {
    open_storage(engine, short_retention(1_000))
}

fn put(storage: &Storage, tau: u64, writes: Vec<DecidedWrite>) {
    storage.apply(&delivery(vec![transaction(tau, writes)], tau, tau)).expect("applies");
}

fn value(storage: &Storage, key: &[u8], tau: u64) -> Option<Bytes> {
    storage.get(key, Timestamp(tau)).expect("reads")
}

#[test]
fn read_sees_the_version_at_its_timestamp() {
    on_all(|engine| {
        let storage = open(engine);
        put(&storage, 10, vec![write(b"a", Some(b"x"))]);
        put(&storage, 20, vec![write(b"a", Some(b"y")), write(b"a\0", Some(b"other"))]);
        put(&storage, 30, vec![write(b"a", None)]);
        put(&storage, 40, vec![write(b"never", None), write(b"a", Some(b"z"))]);
        let expected = [(9, None), (10, Some("x")), (19, Some("x")), (25, Some("y"))];
        for (tau, expected) in expected.into_iter().chain([(30, None), (40, Some("z"))]) {
            assert_eq!(value(&storage, b"a", tau).as_deref(), expected.map(str::as_bytes), "{tau}");
        }
        assert_matches!(
            storage.get(b"a", Timestamp(41)),
            Err(ReadError::NotYet { watermark: Timestamp(40) })
        );
        let keys = [Bytes::from_static(b"a\0"), Bytes::from_static(b"none")];
        let several = storage.multi_get(&keys, Timestamp(40)).expect("reads");
        assert_eq!(several, vec![Some(Bytes::from_static(b"other")), None]);
    });
}

#[test]
fn storage_reports_a_key_as_changed_even_if_the_change_was_reverted() {
    // `values[i]` is written to key `a` at timestamp `i + 1`.
    let (x, y) = (Some(&b"x"[..]), Some(&b"y"[..]));
    let values = [None, x, x, y, x, None, None, x, y, y];
    on_all(|engine| {
        let storage = open(engine);
        for (tau, value) in (1..).zip(values) {
            put(&storage, tau, vec![write(b"a", value), write(b"a\0", x)]);
        }
        let keys = [Bytes::from_static(b"absent"), Bytes::from_static(b"a")];
        for before in 0..values.len() {
            for after in before..values.len() {
                let changes =
                    values[before..=after].windows(2).filter(|two| two[0] != two[1]).count();
                let expected = (changes > 0).then_some((1, values[after].is_none(), changes > 1));
                let tau = |position: usize| Timestamp(position as u64 + 1);
                let found = storage.changed_keys(&keys, tau(before), tau(after)).expect("reads");
                let found = found.iter().map(|one| (one.position, one.is_deleted, one.is_repeated));
                assert_eq!(Vec::from_iter(found), Vec::from_iter(expected), "{before}..{after}");
            }
        }
    });
}

#[test]
fn idle_storage_stays_readable_after_gc_and_restart() {
    on_all(|engine| {
        let storage = open(engine.clone());
        put(&storage, 10, vec![write(b"a", Some(b"old"))]);
        put(&storage, 20, vec![write(b"a", Some(b"new"))]);
        storage.apply(&delivery(Vec::new(), 5_000, 20)).expect("applies");
        assert!(storage.collect(u64::MAX).expect("collects") > 0);
        let storage = open(engine);
        assert_eq!(value(&storage, b"a", storage.watermark().0).as_deref(), Some(&b"new"[..]));
    });
}

#[test]
fn applying_several_commits_at_once_keeps_every_version_of_a_key() {
    on_all(|engine| {
        let storage = open(engine);
        let all = (1..=5)
            .map(|tau| transaction(tau, vec![write(b"k", (tau != 3).then_some(&[tau as u8]))]));
        storage.apply(&delivery(all.collect(), 9, 1)).expect("applies");
        for tau in 1..=5u64 {
            let expected = (tau != 3).then(|| Bytes::copy_from_slice(&[tau as u8]));
            assert_eq!(value(&storage, b"k", tau), expected);
        }
        assert_eq!(value(&storage, b"k", 9).as_deref(), Some([5].as_slice()));
    });
}

#[test]
fn redelivered_transactions_are_skipped() {
    on_all(|engine| {
        let storage = open(engine.clone());
        let first = delivery(vec![transaction(10, vec![write(b"k", Some(b"1"))])], 10, 1);
        storage.apply(&first).expect("applies");
        storage.apply(&first).expect("skips");
        let both = vec![
            transaction(10, vec![write(b"k", Some(b"1"))]),
            transaction(11, vec![write(b"k", Some(b"2"))]),
        ];
        storage.apply(&delivery(both, 12, 2)).expect("applies the second");
        assert_eq!(value(&storage, b"k", 10).as_deref(), Some(b"1".as_slice()));
        assert_eq!(value(&storage, b"k", 12).as_deref(), Some(b"2".as_slice()));
        storage.apply(&delivery(vec![], 15, 3)).expect("moves the watermark only");
        drop(storage);
        let applied = open(engine).applied();
        assert_eq!(applied.watermark, Timestamp(12));
        assert_eq!(applied.positions[&JournalId(0)].0, 2);
    });
}

fn row(counter: i64) -> Bytes {
    let mut bytes = Vec::new();
    let values = [types::Datum::Int8(counter), types::Datum::text("name")];
    let types = [types::oid::INT8, types::oid::TEXT];
    encoding::encode_row(&values, &types, &mut bytes).expect("fits");
    bytes.into()
}

fn delta_transaction(tau: u64, key: &'static [u8], amount: i64) -> DecidedTransaction {
    let key = Bytes::from_static(key);
    let row_deltas = vec![RowDelta { key, deltas: vec![Delta { column: 0, amount }] }];
    DecidedTransaction { row_deltas, ..transaction(tau, Vec::new()) }
}

#[test]
fn deltas_apply_in_order_and_keep_each_version() {
    on_all(|engine| {
        let storage = open(engine.clone());
        put(&storage, 10, vec![write(b"k", Some(&row(100)))]);
        // Two journals each commit a delta at timestamp 12. No read can see one without the other.
        let other = DecidedTransaction { id: id_of(999), ..delta_transaction(12, b"k", 20) };
        let all = vec![
            delta_transaction(11, b"k", 1),
            delta_transaction(12, b"k", 2),
            other,
            delta_transaction(13, b"k", -200),
        ];
        storage.apply(&delivery(all.clone(), 13, 2)).expect("applies");
        storage.apply(&delivery(all, 13, 2)).expect("skips what is applied");
        storage.apply(&delivery(vec![delta_transaction(14, b"k", 7)], 14, 3)).expect("applies");
        put(&storage, 15, vec![write(b"k", None)]);
        drop(storage);
        let storage = open(engine);
        for (tau, sum) in [(10, 100), (11, 101), (12, 123), (13, -77), (14, -70)] {
            assert_eq!(value(&storage, b"k", tau), Some(row(sum)), "{tau}");
        }
        assert_eq!(value(&storage, b"k", 15), None);
        let failed = storage.apply(&delivery(vec![delta_transaction(16, b"k", 1)], 16, 5));
        assert!(matches!(failed, Err(ApplyError::Fatal { .. })), "a delta on a deleted row");
    });
}

#[test]
fn large_delivery_is_applied_in_several_batches() {
    on_all(|engine| {
        let storage = open(engine);
        let all: Vec<_> = (1..=20_000u64)
            .map(|tau| transaction(tau, vec![write(&(tau % 7_000).to_be_bytes(), Some(b"v"))]))
            .collect();
        storage.apply(&delivery(all, 30_000, 1)).expect("applies");
        assert_eq!(ReadStorage::watermark(&*storage), Timestamp(30_000));
        let rows =
            scan(&*storage, b"", b"\xff", 30_000, Direction::Ascending, 1_000).expect("scans");
        assert_eq!(rows.len(), 7_000);
    });
}

struct Even;

impl RowFilter for Even {
    fn apply(
        &self,
        key: &[u8],
        _: &[u8],
    ) -> Result<Filtered, Box<dyn std::error::Error + Send + Sync>> {
        match key[0] {
            200 => Err("division by zero".into()),
            byte if byte % 2 == 1 => Ok(Filtered::Drop),
            byte if byte % 4 == 0 => Ok(Filtered::Replace(Bytes::from_static(b"projected"))),
            _ => Ok(Filtered::Keep),
        }
    }
}

#[test]
fn scan_applies_filter_and_limit() {
    on_all(|engine| {
        let storage = open(engine);
        put(&storage, 10, (0..=200).map(|byte| write(&[byte], Some(b"row"))).collect());
        let request = |start: u8, limit, direction| ScanRequest {
            start: Bytes::copy_from_slice(&[start]),
            end: Bytes::from_static(&[201]),
            tau: Timestamp(10),
            direction,
            filter: Some(Arc::new(Even)),
            limit,
        };
        let mut rows = Vec::new();
        let mut cursor = storage.scan(request(0, Some(5), Direction::Ascending)).expect("opens");
        assert!(cursor.next_batch(&mut rows, 3).expect("reads"));
        assert_eq!(rows.len(), 3);
        assert!(!cursor.next_batch(&mut rows, 3).expect("reads"));
        let found: Vec<_> = rows.iter().map(|row| (row.key[0], row.value.as_ref())).collect();
        let projected = b"projected".as_slice();
        let row = b"row".as_slice();
        assert_eq!(found, vec![(0, projected), (2, row), (4, projected), (6, row), (8, projected)]);
        let mut cursor = storage.scan(request(0, None, Direction::Descending)).expect("opens");
        assert_matches!(cursor.next_batch(&mut rows, 3), Err(ReadError::Filter(_)));
    });
}

#[test]
fn parts_of_a_split_scan_return_the_unread_rows_in_order() {
    on_all(|engine| {
        let storage = open(engine);
        let key = |number: u32| (number * 7).to_be_bytes();
        put(&storage, 10, (0..1_000).map(|number| write(&key(number), Some(b"old"))).collect());
        put(&storage, 20, (0..500).map(|number| write(&key(number * 2), None)).collect());
        for (tau, wanted) in [(10, 1_000), (20, 500)] {
            for direction in [Direction::Ascending, Direction::Descending] {
                let whole = scan(&*storage, &[], &[0xFF], tau, direction, 64).expect("reads");
                assert_eq!(whole.len(), wanted);
                for before in [0, 1, 333] {
                    let request = ScanRequest {
                        start: Bytes::new(),
                        end: Bytes::from_static(&[0xFF]),
                        tau: Timestamp(tau),
                        direction,
                        filter: None,
                        limit: None,
                    };
                    let mut cursor = storage.scan(request).expect("opens");
                    let mut rows = Vec::new();
                    if before > 0 {
                        cursor.next_batch(&mut rows, before).expect("reads");
                    }
                    let parts = cursor.split(8).expect("splits");
                    assert!((4..=8).contains(&parts.len()), "{} parts", parts.len());
                    for mut part in parts {
                        while part.next_batch(&mut rows, 50).expect("reads") {}
                    }
                    assert_eq!(rows, whole);
                }
            }
        }
    });
}

#[test]
fn scan_is_unaffected_by_concurrent_writes_and_gc() {
    on_all(|engine| {
        let storage = open(engine);
        let write_all = |tau: u64| {
            let writes = (0..500u32).map(|key| write(&key.to_be_bytes(), Some(&tau.to_be_bytes())));
            put(&storage, tau, writes.collect());
        };
        write_all(1_000);
        let stop = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                for round in 1..60u64 {
                    write_all(1_000 + 50 * round);
                    storage.collect(u64::MAX).expect("collects");
                }
                stop.store(true, Ordering::Release);
            });
            let mut scans = 0;
            while !stop.load(Ordering::Acquire) || scans == 0 {
                let tau = ReadStorage::watermark(&*storage).0;
                let _pin = storage.pin_snapshot(Timestamp(tau));
                let direction =
                    if scans % 2 == 0 { Direction::Ascending } else { Direction::Descending };
                match scan(&*storage, b"", b"\xff", tau, direction, 7) {
                    Err(ReadError::TooOld { .. }) => continue,
                    found => {
                        let found = found.expect("scans");
                        assert_eq!(found.len(), 500);
                        let expected = tau.to_be_bytes();
                        assert!(found.iter().all(|row| row.value.as_ref() == expected));
                    }
                }
                for key in [0u32, 250, 499] {
                    let found = value(&storage, &key.to_be_bytes(), tau);
                    assert_eq!(found.as_deref(), Some(tau.to_be_bytes().as_slice()));
                }
                scans += 1;
            }
        });
    });
}

#[test]
fn gc_keeps_old_versions_only_while_a_pinned_snapshot_needs_them() {
    on_all(|engine| {
        let storage = open(engine.clone());
        for tau in (100..=1_000).step_by(100) {
            put(&storage, tau, vec![write(b"k", Some(&tau.to_be_bytes()))]);
        }
        put(&storage, 1_050, vec![write(b"k", None), write(b"other", Some(b"o"))]);
        let pin = storage.pin_snapshot(Timestamp(450));
        put(&storage, 3_000, vec![]);
        assert_eq!(storage.collect(u64::MAX).expect("collects"), 3, "the versions of 100 to 300");
        assert_eq!(value(&storage, b"k", 450).as_deref(), Some(400u64.to_be_bytes().as_slice()));
        assert_matches!(
            storage.get(b"k", Timestamp(449)),
            Err(ReadError::TooOld { oldest: Timestamp(450) })
        );
        assert!(scan(&*storage, b"", b"z", 449, Direction::Ascending, 9).is_err());
        drop(pin);
        assert_eq!(storage.collect(u64::MAX).expect("collects"), 8, "the rest and the deletion");
        assert_eq!(storage.collect(u64::MAX).expect("collects"), 0);
        assert_eq!(value(&storage, b"k", 3_000), None);
        for space in [Space::History, Space::Undo, Space::Garbage] {
            use std::ops::Bound::Unbounded;
            let mut left = engine.view().range(space, Unbounded, Unbounded, Direction::Ascending);
            assert!(left.next().expect("reads").is_none());
        }
        assert_eq!(engine.get(Space::Latest, b"k"), Ok(None), "the deletion is gone too");
        drop(storage);
        let storage = open(engine.clone());
        assert_matches!(storage.get(b"k", Timestamp(1_000)), Err(ReadError::TooOld { .. }));
    });
}

#[test]
fn hot_row_read_is_never_stale() {
    on_all(|engine| {
        let storage = open(engine);
        let write_at = |tau: u64| put(&storage, tau, vec![write(b"hot", Some(&tau.to_be_bytes()))]);
        write_at(1);
        std::thread::scope(|scope| {
            let writer = scope.spawn(|| (2..5_000).for_each(write_at));
            while !writer.is_finished() {
                let tau = ReadStorage::watermark(&*storage).0;
                assert_eq!(value(&storage, b"hot", tau).as_deref(), Some(&tau.to_be_bytes()[..]));
            }
        });
    });
}

#[test]
fn storage_reclaims_space_of_deleted_rows_after_restart() {
    [false, true].into_iter().for_each(reclaims_space_after_restart);
}

fn reclaims_space_after_restart(has_pages: bool) {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let open_disk = || {
        let options = DiskOptions { reserve_bytes: 0, ..Default::default() };
        let disk = Arc::new(DiskEngine::open(folder.path(), &options).expect("opens"));
        match has_pages {
            true => {
                open(Arc::new(PagedEngine::open(disk, &PageOptions::default()).expect("opens")))
            }
            false => open(disk),
        }
    };
    let table_bytes = || -> u64 {
        let files = folder.path().join("keyspaces/1/tables").read_dir().expect("exists");
        files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).sum()
    };
    let rows = |value: fn(u32) -> Option<Vec<u8>>| {
        (0..2_000_u32).map(|key| write(&key.to_be_bytes(), value(key).as_deref())).collect()
    };
    let storage = open_disk();
    put(&storage, 10, rows(|key| Some(noise(key, 4_400))));
    put(&storage, 20, rows(|_| None));
    storage.persist().expect("persists");
    drop(storage);
    assert!(table_bytes() > 8 << 20);

    let storage = open_disk();
    put(&storage, 1_000_000, vec![write(b"later", Some(b"v"))]);
    storage.collect(u64::MAX).expect("collects");
    storage.persist().expect("persists");
    // The engine finds the garbage in the background.
    let deadline = std::time::Instant::now() + Duration::from_secs(60);
    while table_bytes() > 1 << 20 {
        assert!(std::time::Instant::now() < deadline, "{} bytes are left", table_bytes());
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn row_layout_is_read_and_is_converted_by_the_first_write() {
    let (base, mut model) = (Arc::new(MemoryEngine::new()), Model::default());
    model.apply(&transaction(10, vec![write(b"k", Some(b"1"))]));
    model.apply(&transaction(20, vec![write(b"k", Some(b"2"))]));
    row_layout::store(&*base, &model, 20, 20);
    let storage = open(tiny_pages(base.clone()));
    assert_eq!(value(&storage, b"k", 10).as_deref(), Some(&b"1"[..]));
    assert_eq!(value(&open(base.clone()), b"k", 10).as_deref(), Some(&b"1"[..]));
    put(&storage, 30, vec![write(b"k", Some(b"3"))]);
    storage.persist().expect("persists");
    let refused = Storage::open(base.clone(), StorageOptions::default());
    assert_matches!(refused.err(), Some(EngineError::Corrupt(_)));

    // A copy has versions in both forms.
    let (copied, mut copy) = (Arc::new(MemoryEngine::new()), open(tiny_pages(base)).copy_out());
    while let Some(chunk) = copy.next_chunk(64).expect("reads") {
        storage::copy::copy_in(copied.as_ref(), &chunk).expect("writes");
    }
    let copied = open(copied);
    put(&copied, 40, vec![write(b"k", Some(b"4"))]);
    for (tau, expected) in [(19, b"1"), (20, b"2"), (39, b"3"), (40, b"4")] {
        assert_eq!(value(&copied, b"k", tau).as_deref(), Some(&expected[..]));
    }
    let changed = copied.changed_keys(&[Bytes::from_static(b"k")], Timestamp(10), Timestamp(30));
    assert!(changed.expect("reads")[0].is_repeated);
}

#[test]
fn catalog_change_timestamp_survives_restart() {
    on_all(|engine| {
        let storage = open(engine.clone());
        assert_eq!(storage.catalog_changed_at(), Timestamp::ZERO);
        let key = |table: TableId| [prefix(table, PRIMARY_INDEX).as_slice(), b"x"].concat();
        put(&storage, 10, vec![write(&key(DESCRIPTOR_TABLE), Some(b"d"))]);
        put(&storage, 20, vec![write(&key(TableId(5_000)), Some(b"row"))]);
        assert_eq!(storage.catalog_changed_at(), Timestamp(10));
        put(&storage, 30, vec![write(&key(NAME_TABLE), None)]);
        put(&storage, 40, vec![]);
        assert_eq!(storage.catalog_changed_at(), Timestamp(30));
        drop(storage);
        assert_eq!(open(engine).catalog_changed_at(), Timestamp(30));
    });
}

/// An engine whose writes return an injected error.
#[derive(Default)]
struct Failing {
    memory: MemoryEngine,
    failure: Mutex<Option<EngineError>>,
    largest_batch: AtomicU64,
}

impl KvEngine for Failing {
    fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.memory.get(space, key)
    }
    fn view(&self) -> Box<dyn KvView> {
        self.memory.view()
    }
    fn write(&self, batch: &WriteBatch) -> Result<(), EngineError> {
        self.largest_batch.fetch_max(batch.size_bytes() as u64, Ordering::Relaxed);
        match self.failure.lock().clone() {
            Some(error) => Err(error),
            None => self.memory.write(batch),
        }
    }
    fn persist(&self) -> Result<(), EngineError> {
        Ok(())
    }
    fn approximate_bytes(&self) -> u64 {
        0
    }
    fn free_bytes(&self) -> Option<u64> {
        Some(0)
    }
    fn name(&self) -> &'static str {
        "failing"
    }

    storage::engine_without_files!();
}

#[test]
fn deletions_of_large_rows_are_applied_in_several_batches() {
    let (engine, row) = (Arc::new(Failing::default()), vec![7; 1 << 20]);
    let storage = open(engine.clone());
    (1..=40u8).for_each(|key| put(&storage, key.into(), vec![write(&[key], Some(&row))]));
    let deletion = |key: u8| transaction(100 + u64::from(key), vec![write(&[key], None)]);
    storage.apply(&delivery((1..=40).map(deletion).collect(), 200, 200)).expect("applies");
    assert!(engine.largest_batch.load(Ordering::Relaxed) < 10 << 20);
    assert_eq!(
        (value(&storage, &[40], 100), value(&storage, &[40], 200)),
        (Some(row.into()), None)
    );
}

#[test]
fn full_disk_is_retryable_and_engine_failure_is_fatal() {
    let engine = Arc::new(Failing::default());
    let storage = open(engine.clone());
    put(&storage, 10, vec![write(b"k", Some(b"1"))]);
    let next = delivery(vec![transaction(20, vec![write(b"k", Some(b"2"))])], 20, 20);
    *engine.failure.lock() = Some(EngineError::Full { free_bytes: 0, needed_bytes: 1 });
    assert_matches!(storage.apply(&next), Err(ApplyError::Retry { .. }));
    assert_matches!(storage.condition(), Condition::Full { .. });
    assert_eq!(value(&storage, b"k", 10).as_deref(), Some(b"1".as_slice()));
    *engine.failure.lock() = None;
    storage.apply(&next).expect("applies");
    assert_eq!(storage.condition(), Condition::Healthy);
    assert_eq!(value(&storage, b"k", 20).as_deref(), Some(b"2".as_slice()));
    *engine.failure.lock() = Some(EngineError::Fatal("broken".to_owned()));
    let next = delivery(vec![transaction(30, vec![write(b"k", Some(b"3"))])], 30, 30);
    assert_matches!(storage.apply(&next), Err(ApplyError::Fatal { .. }));
    *engine.failure.lock() = None;
    assert!(
        matches!(storage.apply(&next), Err(ApplyError::Fatal { .. })),
        "the failure is permanent"
    );
    assert_eq!(value(&storage, b"k", 20).as_deref(), Some(b"2".as_slice()));
}

#[test]
fn invalid_records_are_reported_as_corruption() {
    let engine = Arc::new(MemoryEngine::new());
    let storage = open(engine.clone());
    put(&storage, 10, vec![write(b"k", Some(b"1"))]);
    let mut batch = WriteBatch::new();
    batch.put(Space::Latest, b"k", &[b"short"]);
    batch.put(Space::Meta, b"applied", &[b"\x07nonsense"]);
    engine.write(&batch).expect("writes");
    assert_matches!(storage.get(b"k", Timestamp(10)), Err(ReadError::Corrupt(_)));
    let opened = Storage::open(engine, StorageOptions::default());
    assert_matches!(opened.err(), Some(EngineError::Corrupt(_)));
}

/// These ids do not tell their time, so each is queued too.
#[test]
fn outcomes_take_space_for_the_commits_of_their_retention_however_many_rows_there_are() {
    let engine = tiny_pages(Arc::new(MemoryEngine::new()));
    let storage = open_storage(engine.clone(), short_retention(25));
    let kept = storage.options().outcome_retention_nanos;
    for tau in 1..=10 * kept {
        put(&storage, tau, vec![write(&tau.to_be_bytes(), Some(b"row"))]);
        if tau.is_multiple_of(kept) {
            storage.persist().and_then(|_| storage.collect(u64::MAX)).expect("collects");
            let mut bytes = 0;
            for space in [Space::Outcomes, Space::OutcomeTimes] {
                let mut pairs = KeyRange::all(space).pairs(engine.view().as_ref());
                while let Some((key, value)) = pairs.next().expect("reads") {
                    bytes += (key.len() + value.len()) as u64;
                }
            }
            assert!((24 * kept..=58 * kept).contains(&bytes), "{bytes} bytes at {tau}");
        }
    }
}

/// Records the events of the maintenance thread: the last position that it reported as durable, and
/// the number of its reports.
#[derive(Clone, Default)]
struct RecordedEvents(Arc<AtomicU64>, Arc<AtomicU64>);

impl MaintenanceEvents for RecordedEvents {
    fn durable(&self, applied: &Applied) {
        self.0.store(applied.positions[&JournalId(0)].0, Ordering::SeqCst);
        self.1.fetch_add(1, Ordering::SeqCst);
    }
    fn failed(&self, error: &EngineError) {
        panic!("{error}");
    }
}

/// Storage reports the positions only after writes and at shutdown.
#[test]
fn idle_storage_does_not_keep_reporting_durable_journal_positions() {
    on_all(|engine| {
        let options =
            StorageOptions { persist_every: Duration::from_millis(1), ..short_retention(1_000) };
        let storage = Storage::open(engine, options).expect("opens");
        let events = RecordedEvents::default();
        // The first round does not wait for a write, so it could otherwise report no position.
        put(&storage, 5, vec![write(b"k", Some(b"v"))]);
        let maintenance = Maintenance::start(storage.clone(), events.clone()).expect("starts");
        while events.0.load(Ordering::SeqCst) != 5 {
            std::thread::yield_now();
        }
        put(&storage, 6, vec![write(b"k", None)]);
        // A delivery without transactions advances the watermark in memory, but writes nothing to
        // the engine.
        storage.apply(&delivery(vec![], 7, 7)).expect("applies");
        assert_eq!(ReadStorage::watermark(&*storage), Timestamp(7));
        drop(maintenance);
        assert_eq!(events.0.load(Ordering::SeqCst), 6);
        assert!(events.1.load(Ordering::SeqCst) <= 3, "two rounds and the end");
    });
}

/// No pause ends during the test, so only the size of the writes can cause a checkpoint.
#[test]
fn checkpoint_follows_the_volume_of_the_writes() {
    let options = StorageOptions { persist_every: Duration::from_hours(1), ..Default::default() };
    let storage = open_storage(tiny_pages(Arc::new(MemoryEngine::new())), options);
    let events = RecordedEvents::default();
    let _maintenance = Maintenance::start(storage.clone(), events.clone()).expect("starts");
    put(&storage, 1, vec![write(b"small", Some(b"v"))]);
    assert_eq!(events.1.load(Ordering::SeqCst), 0);
    put(&storage, 2, vec![write(b"large", Some(&[7; 20 << 10]))]);
    while events.0.load(Ordering::SeqCst) != 2 {
        std::thread::yield_now();
    }
}

struct PanickingEvents(std::sync::mpsc::Sender<EngineError>);

impl MaintenanceEvents for PanickingEvents {
    fn durable(&self, _: &Applied) {
        panic!("a broken invariant")
    }
    fn failed(&self, error: &EngineError) {
        self.0.send(error.clone()).expect("the test waits");
    }
}

#[test]
fn panic_on_the_maintenance_thread_fails_storage() {
    let options =
        StorageOptions { persist_every: Duration::from_millis(1), ..short_retention(1_000) };
    let storage = Storage::open(Arc::new(MemoryEngine::new()), options).expect("opens");
    let (sender, failures) = std::sync::mpsc::channel();
    let _maintenance =
        Maintenance::start(storage.clone(), PanickingEvents(sender)).expect("starts");
    assert_eq!(failures.recv(), Ok(EngineError::Fatal("panic: a broken invariant".to_owned())));
    assert_matches!(storage.condition(), Condition::Failed { .. });
    assert!(storage.apply(&delivery(vec![], 7, 7)).is_err());
}
