//! Tests of opening a folder whose files are unfinished or damaged.

use std::collections::BTreeMap;

use tempfile::TempDir;

use super::*;
use crate::engine::disk::{DiskEngine, MisplacedBlocks, rebuild_table_files};
use crate::engine::{KvEngine, Space, WriteBatch};

type Files = BTreeMap<PathBuf, Vec<u8>>;

const TABLES: &str = "keyspaces/1/tables";
const CURRENT: &str = "keyspaces/1/current";
const COPY: &str = "keyspaces/1/v.copy";

fn options() -> DiskOptions {
    DiskOptions { reserve_bytes: 0, cache_bytes: 1 << 20, ..DiskOptions::default() }
}

fn store(folder: &Path, value: &[u8]) {
    let (engine, mut batch) = (DiskEngine::open(folder, &options()).unwrap(), WriteBatch::new());
    batch.put(Space::Latest, b"key", &[value]);
    engine.write(&batch).and_then(|()| engine.persist()).unwrap();
}

fn read(folder: &Path) -> Result<Vec<u8>, EngineError> {
    let value = DiskEngine::open(folder, &options())?.get(Space::Latest, b"key")?;
    Ok(value.unwrap_or_default().to_vec())
}

fn files(folder: &Path) -> Files {
    let (mut found, mut rest) = (Files::new(), vec![folder.to_owned()]);
    while let Some(path) = rest.pop() {
        if path.is_dir() {
            rest.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
        } else {
            found.insert(path.strip_prefix(folder).unwrap().into(), fs::read(&path).unwrap());
        }
    }
    found
}

fn folder_of(files: &Files) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    for (name, bytes) in files {
        let path = folder.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).and_then(|()| fs::write(path, bytes)).unwrap();
    }
    folder
}

/// The files after the value `old` was stored, and after `new` has replaced it.
fn two_states(old: &[u8], new: &[u8]) -> [Files; 2] {
    let folder = tempfile::tempdir().unwrap();
    [old, new].map(|value| {
        store(folder.path(), value);
        files(folder.path())
    })
}

fn with(files: &Files, name: impl Into<PathBuf>, bytes: Option<Vec<u8>>) -> Files {
    let mut files = files.clone();
    match bytes {
        Some(bytes) => files.insert(name.into(), bytes),
        None => files.remove(&name.into()),
    };
    files
}

fn flipped(bytes: &[u8], at: usize) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    bytes[at] ^= 0x80;
    bytes
}

#[test]
fn interrupted_creation_of_a_storage_engine_starts_over() {
    let steps = [LOCK, "0.jnl", "keyspaces/0/v0", "keyspaces/1/v1", "keyspaces/1/v.current"];
    for count in 0..=steps.len() {
        let folder = folder_of(&steps[..count].iter().map(|name| (name.into(), vec![])).collect());
        store(folder.path(), b"new");
        assert_eq!(read(folder.path()).unwrap(), b"new", "{:?}", &steps[..count]);
    }
}

#[test]
fn any_one_damaged_file_without_rows_is_repaired() {
    let [old, new] = two_states(b"old", b"new");
    for (name, bytes) in new.iter().filter(|(name, _)| !name.starts_with(TABLES)) {
        let misplaced = new[Path::new(if name == CURRENT { COPY } else { CURRENT })].clone();
        let mut damages = vec![None, Some(misplaced), old.get(name).cloned()];
        damages.extend([vec![0; bytes.len()], bytes[..bytes.len() / 2].to_vec()].map(Some));
        let places = [0, 10].into_iter().filter(|at| *at < bytes.len());
        damages.extend(places.map(|at| Some(flipped(bytes, at))));
        for (number, damage) in damages.into_iter().enumerate() {
            let folder = folder_of(&with(&new, name, damage));
            assert_eq!(read(folder.path()), Ok(b"new".to_vec()), "{name:?}, damage {number}");
            let state =
                inspect(folder.path(), &options(), SmallFiles::Checked).unwrap().cleanup.state;
            assert!(matches!(state, State::Intact), "{name:?}, damage {number}");
        }
    }
}

#[test]
fn engine_that_cannot_open_names_the_file_and_changes_nothing() {
    let ([old, new], [_, other]) = (two_states(b"old", b"new"), two_states(b"odd", b"net"));
    let mut tables = new.iter().filter(|(name, _)| name.starts_with(TABLES));
    let ((_, first), (table, bytes)) = (tables.next().unwrap(), tables.next().unwrap());
    let mut damages = vec![None, Some(vec![]), Some(first.clone()), Some(other[table].clone())];
    damages.extend((bytes.len() - 200..bytes.len() - 8).map(|at| Some(flipped(bytes, at))));
    let mut cases: Vec<_> = damages.into_iter().map(|damage| (table.as_path(), damage)).collect();
    cases.push((Path::new(CURRENT), None));
    let outdated = old[Path::new(CURRENT)].clone();
    cases.push((Path::new(CURRENT), Some(outdated)));
    let base = with(&with(&new, COPY, None), format!("{TABLES}/99"), Some(b"unlisted".to_vec()));
    for (name, damage) in cases {
        let before = with(&with(&base, LOCK, None), name, damage);
        let folder = folder_of(&before);
        let Err(EngineError::Corrupt(reason)) = read(folder.path()) else { panic!("{name:?}") };
        let named = if name == table { name } else { Path::new(COPY) };
        assert!(reason.contains(named.to_str().unwrap()), "{reason}");
        assert!(files(folder.path()) == before, "{reason}");
    }
}

#[test]
fn flipped_bit_never_counts_as_a_misplaced_block() {
    let [intact, _] = two_states(b"old", b"new");
    let (table, bytes) = intact.iter().find(|(name, _)| name.starts_with(TABLES)).unwrap();
    let folder = folder_of(&intact);
    let counts_as_misplaced = |at: &usize| {
        fs::write(folder.path().join(table), flipped(bytes, *at)).unwrap();
        matches!(MisplacedBlocks::find(folder.path()), Ok(Some(_)))
    };
    assert_eq!(Vec::from_iter((0..bytes.len()).filter(counts_as_misplaced)), [0; 0]);
}

#[test]
fn engine_deletes_nothing_until_it_is_activated() {
    let [mut before, new] = two_states(b"old", b"new");
    before.extend(new.into_iter().filter(|(name, _)| name.starts_with(TABLES)));
    let folder = folder_of(&before);
    let engine = DiskEngine::open_unchanged(folder.path(), &options()).unwrap();
    assert!(files(folder.path()) == before);
    engine.activate().unwrap();
    assert_eq!(files(folder.path()).len(), before.len() - 1);
}

#[test]
fn rows_are_found_in_the_last_keyspace() {
    let folder = folder_of(&two_states(b"old", b"new")[1]);
    let keyspace = |number: &str| folder.path().join(KEYSPACES).join(number);
    fs::rename(keyspace("1"), keyspace("3")).unwrap();
    fs::create_dir(keyspace("1")).unwrap();
    assert_eq!(read(folder.path()).unwrap(), b"new");
}

#[test]
fn table_file_is_rebuilt_exactly_or_left_as_it_is() {
    for value in [&[7; 3][..], &[7; 300]] {
        let [intact, _] = two_states(value, b"new");
        let (table, bytes) = intact.iter().find(|(name, _)| name.starts_with(TABLES)).unwrap();
        let reader = sfa::Reader::from_reader(&mut io::Cursor::new(bytes)).unwrap();
        let sections = reader.toc().iter().filter(|section| section.len() > 1);
        let mut cases: Vec<_> = sections
            .map(|it| (flipped(bytes, (it.pos() + it.len() - 1) as usize), it.name() != b"data"))
            .collect();
        cases.extend([(bytes[..bytes.len() - 100].to_vec(), true), (bytes[..99].to_vec(), false)]);
        for (number, (damage, is_rebuilt)) in cases.into_iter().enumerate() {
            let before = with(&intact, table, Some(damage));
            let folder = folder_of(&before);
            assert_eq!(rebuild_table_files(folder.path()), is_rebuilt, "damage {number}");
            assert!(&files(folder.path()) == if is_rebuilt { &intact } else { &before });
        }
    }
}
