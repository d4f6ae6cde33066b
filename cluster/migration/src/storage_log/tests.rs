//! Tests of the conversion, on folders that fjall has written.

use std::assert_matches;
use std::collections::BTreeMap;

use fjall::PersistMode;
use storage::engine::{KeyRange, Space, WriteBatch};
use storage::{DiskEngine, DiskOptions, KvEngine};
use tempfile::TempDir;

use super::*;

type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

/// A folder with rows in a table file, and with updates and deletions of them in the log.
fn written_by_fjall() -> (TempDir, Rows) {
    let (folder, mut expected) = (tempfile::tempdir().unwrap(), Rows::new());
    let database = open(folder.path()).unwrap();
    let rows = database.keyspace(ROWS, options).unwrap();
    for round in 1..=4 {
        for key in (0..200).step_by(round.into()) {
            let spaced = [Space::Latest as u8, key];
            if round == 3 {
                rows.remove(spaced).unwrap();
                expected.remove(&vec![key]);
            } else {
                rows.insert(spaced, [round]).unwrap();
                expected.insert(vec![key], vec![round]);
            }
        }
        if round == 1 {
            rows.tree.rotate_memtable();
            rows.tree.flush(&rows.tree.get_flush_lock(), 0).unwrap();
        }
    }
    database.persist(PersistMode::SyncAll).unwrap();
    (folder, expected)
}

fn open_engine(folder: &Path) -> Result<DiskEngine, EngineError> {
    DiskEngine::open(folder, &DiskOptions { reserve_bytes: 0, ..DiskOptions::default() })
}

fn converted_rows(folder: &Path) -> Rows {
    convert(folder).unwrap();
    let (engine, mut rows) = (open_engine(folder).unwrap(), Rows::new());
    let mut pairs = KeyRange::all(Space::Latest).pairs(&*engine.view());
    while let Some((key, value)) = pairs.next().unwrap() {
        rows.insert(key.to_vec(), value.to_vec());
    }
    rows
}

#[test]
fn engine_opens_only_after_the_conversion_and_later_writes_replace_the_logged_ones() {
    let (folder, mut expected) = written_by_fjall();
    assert!(matches!(open_engine(folder.path()), Err(EngineError::Fatal(_))));
    assert_eq!(converted_rows(folder.path()), expected);
    let (engine, mut batch) = (open_engine(folder.path()).unwrap(), WriteBatch::new());
    batch.put(Space::Latest, &[196], &[b"later"]);
    expected.insert(vec![196], b"later".to_vec());
    engine.write(&batch).unwrap();
    engine.reclaim(&mut || true).unwrap();
    drop(engine);
    assert_eq!(converted_rows(folder.path()), expected);
}

#[test]
fn conversion_is_repeated_after_a_crash_before_the_log_is_emptied() {
    let (folder, expected) = written_by_fjall();
    flush(folder.path(), &UnreadLog::find(folder.path()).unwrap().unwrap()).unwrap();
    assert_eq!(converted_rows(folder.path()), expected);
}

#[test]
fn rows_in_a_later_keyspace_are_converted_without_the_marker_and_the_list() {
    let (folder, expected) = written_by_fjall();
    remove_folder(&folder.path().join(LIST)).unwrap();
    fs::remove_file(folder.path().join(MARKER)).unwrap();
    assert_eq!(converted_rows(folder.path()), expected);

    let folder = tempfile::tempdir().unwrap();
    let database = open(folder.path()).unwrap();
    database.keyspace("unfinished", options).unwrap();
    database.keyspace(ROWS, options).unwrap().insert([Space::Latest as u8, 1], [2]).unwrap();
    database.persist(PersistMode::SyncAll).unwrap();
    drop(database);
    remove_folder(&folder.path().join("keyspaces/1")).unwrap();
    remove_folder(&folder.path().join(LIST)).unwrap();
    assert_eq!(converted_rows(folder.path()), Rows::from([(vec![1], vec![2])]));
}

#[test]
fn damaged_manifest_stops_the_conversion_before_anything_is_deleted() {
    let (folder, expected) = written_by_fjall();
    let current = folder.path().join("keyspaces/1/current");
    let intact = fs::read(&current).unwrap();
    fs::write(&current, vec![0; intact.len()]).unwrap();
    assert_matches!(convert(folder.path()), Err(EngineError::Corrupt(_)));
    fs::write(&current, intact).unwrap();
    assert_eq!(converted_rows(folder.path()), expected);
}

#[test]
fn folder_with_only_a_blank_log_opens_empty() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("0.jnl"), [0; 100]).unwrap();
    assert_eq!(converted_rows(folder.path()), Rows::new());
}
