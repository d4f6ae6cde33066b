//! Key rotation: what each key opens, with a crash at every request, and with a damaged key ring.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use archive::rotation::{add_key, check_key, retire_key};
use archive::{Archive, Archiver, Error, Key, KeySource, OnGap, Result, Scrubber, verify};
use rand::SeedableRng;
use rand::rngs::StdRng;

use crate::database::{DAY, Database, current_shape, settle};
use crate::store::{Fault, TestStore};

const OLD: [u8; 32] = [b'o'; 32];
const NEW: [u8; 32] = [b'n'; 32];

fn key(bytes: [u8; 32]) -> Key {
    Key::new(&bytes).expect("long enough")
}

fn open(store: &Arc<TestStore>, bytes: [u8; 32]) -> Result<Archive> {
    Archive::open(store.clone(), Some(key(bytes)), None)
}

fn is_invalid<T>(result: Result<T>, text: &str) -> bool {
    matches!(result, Err(Error::Invalid(message)) if message.contains(text))
}

fn ring_objects(store: &TestStore) -> Vec<String> {
    store.objects.lock().keys().filter(|name| name.starts_with("keys/")).cloned().collect()
}

struct Backup {
    database: Database,
    store: Arc<TestStore>,
    archiver: Archiver,
    random: StdRng,
}

impl Backup {
    /// An archive with some history, whose archiver has `key`.
    fn new(key: Key) -> Backup {
        let (mut database, store) = (Database::empty(), Arc::<TestStore>::default());
        database.key = Some(key);
        let archiver = database.claim(store.clone(), OnGap::Refuse).expect("claims");
        archiver.describe(current_shape(), Duration::ZERO).expect("described");
        let mut backup = Backup { database, store, archiver, random: StdRng::seed_from_u64(1) };
        (0..2).for_each(|_| backup.work().expect("archived"));
        backup
    }

    fn work(&mut self) -> Result<()> {
        self.database.work(&mut self.random, 3, 10);
        settle(&self.archiver, DAY)
    }

    fn assert_restores_all(&self, bytes: [u8; 32]) {
        let archive = open(&self.store, bytes).expect("opens");
        assert_eq!(archive.manifest().windows().last().map(|one| one.1), Some(self.database.now));
        assert!(self.database.assert_windows_restore(&archive) > 3);
    }
}

fn key_file(path: &Path, bytes: [u8; 32]) -> Key {
    std::fs::write(path, bytes).expect("written");
    Key::of(&KeySource::File(path.to_owned()))
}

#[test]
fn key_rotation_survives_a_crash_at_every_request() {
    let folder = tempfile::tempdir().expect("a directory");
    let path = folder.path().join("key");
    for fault in [Fault::Lost, Fault::Unacknowledged, Fault::Delayed] {
        for requests in 0.. {
            let mut backup = Backup::new(key_file(&path, OLD));
            let store = backup.store.clone();
            let add = |archive: &Archive| add_key(archive, &key(NEW));
            let steps: [(_, &dyn Fn(&Archive) -> Result<()>); 2] =
                [(OLD, &add), (NEW, &retire_key)];
            let mut has_crashed = false;
            for (bytes, step) in steps {
                let archive = open(&store, bytes).expect("opens");
                store.fail_after(requests, fault);
                has_crashed |= step(&archive).is_err();
                store.heal();
                backup.work().expect("the archiver continues");
                backup.assert_restores_all(bytes);
                step(&open(&store, bytes).expect("opens")).expect("the step can be repeated");
                // The archiver's key file is replaced between the steps.
                key_file(&path, NEW);
            }
            store.deliver_delayed();
            backup.work().expect("the archiver continues");
            Scrubber::default().run(backup.archiver.archive()).expect("scrubbed");
            assert_eq!(ring_objects(&store), ["keys/0000000003", "keys/0000000003-copy"]);
            assert!(is_invalid(open(&store, OLD), "wrong key"), "after {requests} requests");
            backup.assert_restores_all(NEW);
            if !has_crashed {
                break;
            }
        }
    }
}

#[test]
fn retired_key_with_a_copy_of_its_key_ring_cannot_read_what_is_written_later() {
    let mut backup = Backup::new(key(OLD));
    let store = backup.store.clone();
    add_key(&open(&store, OLD).expect("opens"), &key(NEW)).expect("added");
    let kept = store.copy();
    let running = open(&store, OLD).expect("opens");
    let (then, image) = (backup.database.now, running.image(backup.database.now).expect("known"));
    retire_key(&open(&store, NEW).expect("opens")).expect("retired");
    assert!(is_invalid(backup.work(), "wrong key"), "an archiver with the old key stops");
    backup.database.key = Some(key(NEW));
    backup.archiver = backup.database.claim(store.clone(), OnGap::Refuse).expect("claims");
    let before = store.copy();
    backup.archiver.ship().expect("archived");
    let expected = crate::database::pairs(backup.database.state_at(then));
    assert_eq!(crate::database::read_image(&image), Ok(expected), "a running clone continues");

    let mut objects = store.objects.lock().clone();
    let later = objects.iter().filter(|(name, _)| !before.objects.lock().contains_key(*name));
    let layers: Vec<_> = later.filter(|(name, _)| name.starts_with("layers/")).collect();
    assert!(!layers.is_empty() && layers.iter().all(|(_, frame)| frame[8..13] == [3, 3, 0, 0, 0]));
    objects.retain(|name, _| !name.starts_with("keys/"));
    objects.extend(ring_objects(&kept).into_iter().map(|name| {
        let bytes = kept.objects.lock()[&name].clone();
        (name, bytes)
    }));
    *kept.objects.lock() = objects;
    let refusal = open(&kept, OLD).err().expect("refused");
    assert!(refusal.to_string().contains("keys/0000000003") && !refusal.is_damage(), "{refusal}");
}

#[test]
fn key_rotation_refuses_steps_that_are_out_of_order() {
    let mut backup = Backup::new(key(OLD));
    let store = backup.store.clone();
    let with = |bytes| open(&store, bytes).expect("opens");
    assert!(is_invalid(add_key(&with(OLD), &key(OLD)), "the same"));
    add_key(&with(OLD), &key([b'x'; 32])).expect("a key that is then replaced");
    add_key(&with(OLD), &key(NEW)).expect("added");
    assert!(is_invalid(open(&store, [b'x'; 32]), "wrong key"));
    assert!(is_invalid(add_key(&with(NEW), &key([b'x'; 32])), "two keys"));
    assert!(is_invalid(retire_key(&with(OLD)), "old key"));
    assert!(is_invalid(check_key(&with(OLD)), "old key") && check_key(&with(NEW)).is_ok());
    backup.work().expect("the archiver continues");
    [OLD, NEW].into_iter().for_each(|bytes| backup.assert_restores_all(bytes));
}

#[test]
fn damaged_key_ring_is_read_from_its_copy_and_repaired_by_the_archiver() {
    let backup = Backup::new(key(OLD));
    let (store, names) = (&backup.store, ring_objects(&backup.store));
    let scrub = || Scrubber::default().run(backup.archiver.archive()).expect("scrubbed");
    for name in &names {
        store.objects.lock().insert(name.clone(), "not a key ring".into());
        backup.assert_restores_all(OLD);
        let found = verify::check_objects(&open(store, OLD).expect("opens"));
        assert!(found.is_err_and(|error| error.is_damage() && error.to_string().contains(name)));
        scrub();
        verify::check_objects(&open(store, OLD).expect("opens")).expect("intact");
    }
    store.objects.lock().retain(|name, _| !names.contains(name));
    let lost = open(store, OLD).err().expect("refused");
    assert!(lost.to_string().contains("key ring") && !lost.is_damage(), "{lost}");
    scrub();
    backup.assert_restores_all(OLD);
}

#[test]
fn key_command_runs_again_only_when_its_last_key_no_longer_opens_the_archive() {
    let folder = tempfile::tempdir().expect("a directory");
    let path = folder.path().join("key");
    std::fs::write(&path, OLD).expect("written");
    let command = Key::of(&KeySource::Command { command: format!("cat '{}'", path.display()) });
    let mut backup = Backup::new(command.clone());
    let store = backup.store.clone();
    std::fs::remove_file(&path).expect("the key service is down");
    add_key(&open(&store, OLD).expect("opens"), &key(NEW)).expect("added");
    backup.work().expect("the archiver continues");
    Archive::open(store.clone(), Some(command), None).expect("the key is known");
    std::fs::write(&path, NEW).expect("written");
    retire_key(&open(&store, NEW).expect("opens")).expect("retired");
    backup.work().expect("the archiver takes the new key");
    backup.assert_restores_all(NEW);
}
