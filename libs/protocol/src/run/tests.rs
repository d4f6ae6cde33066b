//! Tests of the packed runs, and of their encodings against the derived ones.

use std::fmt::Debug;
use std::hash::{BuildHasher, RandomState};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::*;
use crate::transaction::{Check, DecidedWrite};

fn write(key: &[u8], value: Option<&[u8]>, class: Option<ConflictClass>) -> Write {
    Write { key: Bytes::copy_from_slice(key), value: value.map(Bytes::copy_from_slice), class }
}

fn samples() -> Vec<Write> {
    vec![
        write(b"", None, None),
        write(b"b", Some(b""), Some(ConflictClass::Exclusive)),
        write(b"d", None, Some(ConflictClass::Read)),
        write(&[b'f'; 200], Some(&[0xFF; 20_000]), Some(ConflictClass::NonKeyUpdate)),
    ]
}

fn assert_same_encoding<T>(packed: &T, derived: &impl Serialize)
where
    T: Serialize + DeserializeOwned + PartialEq + Debug,
{
    let bytes = postcard::to_vec(derived).unwrap();
    assert_eq!(postcard::to_vec(packed).unwrap(), bytes);
    assert_eq!(&postcard::from_bytes::<T>(&bytes).unwrap(), packed);
    assert!(postcard::from_bytes::<T>(&bytes[..bytes.len() - 1]).is_err());
    let json = serde_json::to_string(derived).unwrap();
    assert_eq!(serde_json::to_string(packed).unwrap(), json);
    assert_eq!(&serde_json::from_str::<T>(&json).unwrap(), packed);
}

#[test]
fn runs_are_encoded_like_vectors_of_their_elements() {
    for count in 0..=samples().len() {
        let writes = samples()[..count].to_vec();
        let run = Run::from(writes.clone());
        assert_same_encoding(&run, &writes);
        let decided: Vec<DecidedWrite> = (writes.iter().cloned())
            .map(|write| DecidedWrite { key: write.key, value: write.value })
            .collect();
        assert_same_encoding(&DecidedRun::from(run), &decided);
        let checks: Vec<Check> = (writes.into_iter())
            .filter_map(|write| Some(Check { key: write.key, class: write.class? }))
            .collect();
        let packed: CheckRun = checks.iter().map(|check| (&check.key[..], check.class)).collect();
        assert_same_encoding(&packed, &checks);
    }
}

#[test]
fn run_is_sorted_only_if_its_keys_strictly_ascend() {
    let run = |keys: &[u8]| keys.iter().map(|key| write(&[*key], None, None)).collect::<Run>();
    assert!(run(b"").is_sorted() && run(b"a").is_sorted() && run(b"abc").is_sorted());
    assert!(!run(b"abb").is_sorted() && !run(b"bac").is_sorted());
}

#[test]
fn inserted_write_keeps_a_run_sorted_and_leaves_its_clones_unchanged() {
    let original = Run::from(samples());
    for (key, position) in [(b"a", 1), (b"c", 2), (b"z", 4), (b"d", 4)] {
        let (mut run, mut expected) = (original.clone(), samples());
        let added = write(key, Some(b"value"), None);
        run.insert(&added);
        expected.insert(position, added);
        assert_eq!(run, Run::from(expected));
        assert_eq!(run.is_sorted(), key != b"d");
    }
    assert_eq!(original, Run::from(samples()));
}

#[test]
fn decided_run_shares_the_buffer_and_ignores_conflict_classes() {
    let run = Run::from(samples());
    let decided = DecidedRun::from(run.clone());
    assert!(std::ptr::eq(run.get(3).unwrap().key, decided.get(3).unwrap().key));
    let without_classes: DecidedRun = decided.iter().collect();
    let state = RandomState::new();
    assert_eq!(decided, without_classes);
    assert_eq!(state.hash_one(&decided), state.hash_one(&without_classes));
    let one = |value| DecidedRun::from(Run::from(vec![write(b"k", value, None)]));
    assert_ne!(one(None), one(Some(b"")));
}

#[test]
fn system_writes_are_found_in_sorted_and_unsorted_runs() {
    let of = |table: u32| write(&table.to_be_bytes(), None, None);
    for tables in [[1, 2, FIRST_USER_TABLE], [1, FIRST_USER_TABLE, 2]] {
        let run: Run = tables.into_iter().map(of).collect();
        let found: Vec<u8> = run.system_writes().map(|write| write.key[3]).collect();
        assert_eq!(found, [1, 2]);
    }
}
