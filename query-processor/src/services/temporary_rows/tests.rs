//! Tests the store of local tables, mainly by comparing it with a map.

use std::collections::BTreeMap;

use bytes::Bytes;
use protocol::key::prefix;
use protocol::storage::Direction;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::services::temporary_tables::{FIRST_LOCAL_TABLE, local_keys};

const SESSION: i32 = 7;
const TABLES: u32 = 3;
const KEYS: u16 = 300;
const SHARE: Share = Share { role: 10, bytes: usize::MAX };

fn new_store(reserve_bytes: u64) -> TemporaryRows {
    TemporaryRows::new(Disk { directory: std::env::temp_dir(), reserve_bytes })
}

fn key(table: u32, index: u16, number: u16) -> Bytes {
    let prefix = prefix(TableId(FIRST_LOCAL_TABLE + table), index);
    [&prefix[..], &number.to_be_bytes()].concat().into()
}

fn contents(store: &TemporaryRows) -> BTreeMap<Bytes, Bytes> {
    let (start, end) = local_keys();
    let scan = |table: SharedTable| table.lock().scan((&start, &end), Direction::Ascending);
    let changes = store.tables_of(SESSION).into_iter().filter_map(scan).flatten();
    changes.map(|one| one.expect("read")).filter_map(|(key, value)| Some((key, value?))).collect()
}

fn random_rows(random: &mut StdRng) -> BTreeMap<Bytes, Option<Bytes>> {
    let count = random.random_range(1..60);
    let mut row = || {
        let (table, index) = (random.random_range(0..TABLES), random.random_range(1..=2));
        let value = Bytes::from(vec![random.random::<u8>(); random.random_range(0..40_000)]);
        (key(table, index, random.random_range(0..KEYS)), random.random_bool(0.8).then_some(value))
    };
    (0..count).map(|_| row()).collect()
}

#[test]
fn temporary_rows_equal_a_map_and_keep_bounded_memory_and_versions() {
    let mut random = StdRng::seed_from_u64(1);
    let (store, mut expected) = (new_store(0), BTreeMap::new());
    let update = |update| store.update(update).expect("updated");
    let mut largest_bytes = 0_usize;
    for commit in 0..150_u64 {
        let rows = Vec::from_iter(random_rows(&mut random));
        for part in rows.chunks(25) {
            update(Update::Write {
                process_id: SESSION,
                share: SHARE,
                commit,
                rows: part.to_vec(),
            });
        }
        if random.random_bool(0.2) {
            update(Update::Undo { process_id: SESSION, commit });
        } else {
            for (key, value) in rows.iter().cloned() {
                match value {
                    Some(value) => expected.insert(key, value),
                    None => expected.remove(&key),
                };
            }
        }
        // This commit failed before its first write, so there is nothing to undo.
        update(Update::Undo { process_id: SESSION, commit: u64::MAX });
        if commit % 50 == 25 {
            let prefix = key(0, 2, 0)[..if commit == 75 { 4 } else { 6 }].to_vec();
            expected.retain(|key, _| !key.starts_with(&prefix));
            update(Update::Remove { prefixes: vec![prefix] });
        }
        for (key, _) in &rows {
            let found = store.table(key).and_then(|table| table.lock().get(key).expect("read"));
            assert!(found.as_ref() == expected.get(key), "{key:?} after commit {commit}");
        }
        let tables = store.tables_of(SESSION);
        let bytes: usize = tables.iter().map(|table| table.lock().memory_bytes()).sum();
        assert!(bytes <= SESSION_BYTES.get());
        assert!(tables.iter().all(|table| table.lock().stored_versions() < 4 * usize::from(KEYS)));
        largest_bytes = largest_bytes.max(expected.values().map(Bytes::len).sum());
        assert!(
            !commit.is_multiple_of(25) || contents(&store) == expected,
            "after commit {commit}"
        );
    }
    assert!(largest_bytes > SESSION_BYTES.get(), "the rows must not fit in memory");

    store.end_session(SESSION + 1);
    assert!(contents(&store) == expected);
    store.end_session(SESSION);
    let tables = store.tables.read();
    assert!(tables.by_id.is_empty() && tables.by_session.is_empty());
}

#[test]
fn table_whose_first_commit_is_undone_is_removed() {
    let store = new_store(0);
    let rows = vec![(key(0, 1, 0), Some(Bytes::new()))];
    store
        .update(Update::Write { process_id: SESSION, share: SHARE, commit: 1, rows })
        .expect("written");
    assert_eq!(store.tables_of(SESSION).len(), 1);
    store.update(Update::Undo { process_id: SESSION, commit: 1 }).expect("undone");
    assert!(store.tables_of(SESSION).is_empty());
}

/// Writes a row of 600 kB to a table of the session `process_id`, whose role may keep 1 MiB. Returns the
/// table's memory.
fn write_large_row(store: &TemporaryRows, process_id: u16, role: Oid) -> SqlResult<usize> {
    let (row, share) = (key(process_id.into(), 1, 0), Share { role, bytes: 1 << 20 });
    let rows = vec![(row.clone(), Some(Bytes::from(vec![1_u8; 600_000])))];
    store.update(Update::Write { process_id: process_id.into(), share, commit: 1, rows })?;
    Ok(store.table(&row).expect("created").lock().memory_bytes())
}

#[test]
fn sessions_of_a_role_share_the_memory_for_temporary_rows() {
    let store = new_store(0);
    let spills = |session, role| write_large_row(&store, session, role).expect("written") == 0;
    assert_eq!([spills(1, 10), spills(2, 10), spills(3, 11)], [false, true, false]);
    store.update(Update::Remove { prefixes: vec![key(1, 1, 0)[..4].to_vec()] }).expect("removed");
    store.end_session(3);
    assert_eq!([spills(4, 10), spills(5, 11)], [false, false]);
}

#[test]
fn temporary_rows_do_not_spill_into_the_disk_reserve() {
    let store = new_store(u64::MAX);
    write_large_row(&store, 1, 10).expect("the row fits in memory");
    let error = write_large_row(&store, 2, 10).expect_err("the row must spill");
    assert_eq!(error.sqlstate(), "53100");
}

#[test]
fn spilled_tables_of_a_session_share_one_open_file() {
    let path = std::env::temp_dir().join(format!("temporary-rows-{}", std::process::id()));
    std::fs::create_dir_all(&path).expect("created");
    let path = path.canonicalize().expect("it exists");
    let open_files = || {
        let files = std::fs::read_dir("/proc/self/fd").expect("listed").flatten();
        let targets = files.filter_map(|file| std::fs::read_link(file.path()).ok());
        targets.filter(|target| target.starts_with(&path)).count()
    };
    let store = TemporaryRows::new(Disk { directory: path.clone(), reserve_bytes: 0 });
    let (share, mut expected) = (Share { role: 10, bytes: 0 }, BTreeMap::new());
    for table in 0..50_u8 {
        let (key, value) = (key(table.into(), 1, 0), Bytes::from(vec![table; SESSION_BYTES_MIN]));
        expected.insert(key.clone(), value.clone());
        let (commit, rows) = (table.into(), vec![(key, Some(value))]);
        store.update(Update::Write { process_id: SESSION, share, commit, rows }).expect("written");
    }
    assert_eq!(open_files(), 1);
    let (dropped, _) = expected.pop_first().expect("a row");
    store.update(Update::Remove { prefixes: vec![dropped[..4].to_vec()] }).expect("removed");
    assert!(contents(&store) == expected);
    store.end_session(SESSION);
    assert_eq!(open_files(), 0);
    std::fs::remove_dir(&path).expect("its files have no names");
}
