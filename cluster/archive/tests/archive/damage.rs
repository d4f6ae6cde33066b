//! Deletes and corrupts each object of a small archive in turn, and checks restores and repairs.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use archive::restore::with_pin;
use archive::verify::{check_complete, check_objects};
use archive::{Archive, Error, OnGap, Result, Scrubber, Summary, Target, WallTime};
use protocol::Timestamp;
use rand::SeedableRng;
use rand::rngs::StdRng;

use crate::database::{DAY, Database, current_shape, pairs, read_image, settle};
use crate::store::TestStore;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Corruption {
    Delete,
    Flip,
}

fn corrupt(store: &TestStore, name: &str, how: Corruption) {
    let mut objects = store.objects.lock();
    let mut bytes = objects.remove(name).expect("exists").to_vec();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    objects.extend((how == Corruption::Flip).then(|| (name.to_owned(), bytes.into())));
}

fn open(store: &Arc<TestStore>) -> Archive {
    Archive::open(store.clone(), None, None).expect("opens")
}

fn time(at: Timestamp) -> Target {
    Target::Time(WallTime::from_nanos(at.0))
}

struct Sample {
    database: Database,
    random: StdRng,
    store: Arc<TestStore>,
    /// The restore targets to test (times, named snapshots and `latest`), each with the timestamp
    /// that it should resolve to.
    targets: Vec<(Target, Timestamp)>,
}

impl Sample {
    /// Builds an archive with two checkpoints. There are appends, merges and a named snapshot both
    /// before and after the second checkpoint.
    fn new() -> Sample {
        let (mut database, mut random) = (Database::empty(), StdRng::seed_from_u64(3));
        database.work(&mut random, 20, 1);
        let (store, mut targets) = (Arc::<TestStore>::default(), Vec::new());
        let archiver = database.claim(store.clone(), OnGap::Refuse).expect("claims");
        archiver.describe(current_shape(), Duration::ZERO).expect("describes");
        let archive = archiver.archive();
        for name in ["early", "late"] {
            for round in 0..5 {
                database.work(&mut random, 2, 1);
                settle(&archiver, DAY).expect("settles");
                targets.extend((round % 2 == 0).then(|| (time(database.now), database.now)));
                if round == 1 {
                    archive.create_snapshot(name, database.now).expect("created");
                    targets.push((Target::Name(name.to_owned()), database.now));
                }
            }
            while !store.objects.lock().contains_key("checkpoints/00000000000000000033") {
                archive.unpin("padding").expect("committed");
            }
        }
        Scrubber::default().run(archive).expect("checks");
        archive.protect_end().expect("committed");
        assert_eq!(Summary::of(archive).warnings(), [""; 0]);
        targets.push((Target::Latest, database.now));
        Sample { database, random, store, targets }
    }

    /// Lists every combination of a stored object and a way to corrupt it.
    fn corruptions(&self) -> Vec<(String, Corruption)> {
        let objects = self.store.objects.lock();
        objects
            .keys()
            .flat_map(|name| {
                [Corruption::Delete, Corruption::Flip].map(|harm| (name.clone(), harm))
            })
            .collect()
    }

    /// Restores `target`, asserts that its rows match the model, and returns its timestamp.
    fn restore(&self, archive: &Archive, target: &Target) -> Result<Timestamp> {
        let at = archive.resolve(target)?;
        let rows = with_pin(archive, "r", at, read_image)?;
        assert_eq!(rows, pairs(self.database.state_at(at)), "{target:?}");
        Ok(at)
    }

    /// Asserts that each target either restores correctly, or is refused with the nearest
    /// restorable time. Returns the targets that restore.
    fn restorable(&self, store: &TestStore, case: &str) -> Vec<(Target, Timestamp)> {
        let store = store.copy();
        *store.is_read_only.lock() = true;
        let (archive, mut exact, mut refused) = (open(&store), Vec::new(), Vec::new());
        for (target, at) in &self.targets {
            match self.restore(&archive, target) {
                Ok(restored) => {
                    assert_eq!(restored, *at, "{case}: {target:?}");
                    exact.push((target.clone(), *at));
                }
                Err(Error::Unrestorable { nearest, .. }) => refused.push((target, *at, nearest)),
                Err(other) => panic!("{case}: {target:?}: {other}"),
            }
        }
        for (target, at, nearest) in refused {
            let offered = nearest.map(|nearest| {
                let restored = self.restore(&archive, &Target::Time(nearest));
                restored.unwrap_or_else(|error| panic!("{case}: {nearest}: {error}"))
            });
            let distance = offered.map_or(u64::MAX, |offered| offered.0.abs_diff(at.0));
            let is_nearer = |(other, other_at): &(Target, Timestamp)| {
                matches!(other, Target::Time(_)) && other_at.0.abs_diff(at.0) + 2_000 < distance
            };
            // The time that the error suggests must be the nearest restorable one. Skip this check
            // if the target is a named snapshot and the archive's manifest has lost an edit. The
            // lost edit may have held the snapshot's timestamp.
            let has_time =
                !matches!(target, Target::Name(_)) || archive.manifest().loss().is_none();
            assert!(!has_time || !exact.iter().any(is_nearer), "{case}: {target:?}: {nearest:?}");
        }
        exact
    }

    /// Deletes the edit after the edit `name`, and with it the copy of `name`. Returns whether there
    /// is such an edit, other than the last one.
    fn delete_copy(&self, store: &TestStore, name: &str) -> bool {
        let mut objects = store.objects.lock();
        let next = objects.keys().find(|other| other.as_str() > name).cloned();
        let is_copy = |next: &String| next.starts_with("edits") && *next != self.last_edit();
        name.starts_with("edits")
            && next.filter(is_copy).is_some_and(|it| objects.remove(&it).is_some())
    }

    fn last_edit(&self) -> String {
        let objects = self.store.objects.lock();
        objects.keys().rfind(|name| name.starts_with("edits")).expect("an edit").clone()
    }
}

#[test]
fn damaged_archive_restores_correctly_or_suggests_the_nearest_time() {
    let sample = Sample::new();
    for loses_copy in [false, true] {
        let (all, mut refusals) = (sample.targets.len(), 0);
        for (name, how) in sample.corruptions() {
            let (store, case) = (sample.store.copy(), format!("{name} {how:?} {loses_copy}"));
            if loses_copy && !sample.delete_copy(&store, &name) {
                continue;
            }
            corrupt(&store, &name, how);
            let exact = sample.restorable(&store, &case);
            refusals += all - exact.len();
            if name.starts_with("layers") {
                continue;
            }
            assert!(exact.iter().any(|one| one.0 == Target::Name("early".into())), "{case}");
            if (&name, how) == (&sample.last_edit(), Corruption::Flip) {
                assert_eq!(exact, sample.targets[..all - 1], "{case}");
                assert!(Summary::of(&open(&store)).warnings()[0].contains("last good edit"));
                assert!(check_complete(&open(&store)).is_err_and(|error| error.is_damage()));
            } else if !loses_copy {
                assert_eq!(exact, sample.targets, "{case}");
            }
        }
        assert!(refusals > all);
    }
}

#[test]
fn named_snapshots_restore_after_all_manifest_edits_and_checkpoints_are_lost() {
    let sample = Sample::new();
    for folders in [&["edits"][..], &["checkpoints"], &["edits", "checkpoints"]] {
        let store = sample.store.copy();
        store.objects.lock().retain(|name, _| !folders.iter().any(|one| name.starts_with(one)));
        let exact = sample.restorable(&store, &folders.join(" "));
        assert_eq!(exact.iter().filter(|one| matches!(one.0, Target::Name(_))).count(), 2);
    }
    open(&sample.store).unpin("late").expect("deleted");
    assert_eq!(
        sample.store.objects.lock().keys().filter(|name| name.starts_with("pins")).count(),
        1
    );
}

/// The lost edits include the one that recorded the snapshot.
#[test]
fn named_snapshot_restores_after_the_newest_manifest_edits_are_lost() {
    let sample = Sample::new();
    let (name, at) = (Target::Name("last".to_owned()), sample.database.now);
    open(&sample.store).create_snapshot("last", at).expect("created");
    (0..2).for_each(|_| corrupt(&sample.store, &sample.last_edit(), Corruption::Delete));
    assert_eq!(sample.restore(&open(&sample.store), &name), Ok(at));
    let archiver = sample.database.claim(sample.store.clone(), OnGap::Refuse).expect("claims");
    Scrubber::default().run(archiver.archive()).expect("checks");
    assert_eq!(sample.restore(&open(&sample.store), &name), Ok(at));
}

#[test]
fn orphaned_archive_files_reveal_deleted_manifest_edits() {
    let sample = Sample::new();
    assert_eq!(open(&sample.store).has_files_beyond_end(), Ok(false));
    while open(&sample.store).resolve(&Target::Latest) == Ok(sample.database.now) {
        corrupt(&sample.store, &sample.last_edit(), Corruption::Delete);
    }
    assert_eq!(open(&sample.store).has_files_beyond_end(), Ok(true));
}

#[test]
fn archive_scrubber_detects_and_repairs_damage_to_any_object() {
    let mut sample = Sample::new();
    for (name, how) in sample.corruptions() {
        let (store, case) = (sample.store.copy(), format!("{name} {how:?}"));
        let archiver = sample.database.claim(store.clone(), OnGap::Refuse).expect("claims");
        corrupt(&store, &name, how);
        let layer_bytes = store.bytes("layers");
        Scrubber::default().run(archiver.archive()).expect(&case);
        assert_eq!(store.bytes("layers"), layer_bytes, "{case}");
        // Deleting an object whose name starts with a prefix in `spare` causes no warning. Such
        // an object is either rewritten silently or not needed.
        let spare = ["pins", "archive-copy", "checkpoints/00000000000000000001"];
        let is_spare = how == Corruption::Delete && spare.iter().any(|one| name.starts_with(one));
        assert_eq!(Summary::of(archiver.archive()).warnings().is_empty(), is_spare, "{case}");
        if name.starts_with("layers") {
            sample.database.work(&mut sample.random, 1, 1);
            settle(&archiver, DAY).expect(&case);
            assert!(!Summary::of(archiver.archive()).is_end_damaged, "{case}");
            assert_eq!(sample.restore(&open(&store), &Target::Latest), Ok(sample.database.now));
        } else {
            let archive = open(&store);
            check_objects(&archive).expect(&case);
            assert_eq!(archive.manifest().windows(), open(&sample.store).manifest().windows());
            assert_eq!(Summary::of(&archive).backups.len(), 2, "{case}");
        }
    }
}

/// The damage is one corrupt manifest edit, with or without its copy.
#[test]
fn archiver_takeover_of_a_damaged_archive_preserves_restore_points() {
    for loses_copy in [false, true] {
        let mut sample = Sample::new();
        let mut corruptions = sample.corruptions();
        corruptions.retain(|(name, how)| {
            *how == Corruption::Flip
                && ("edits/00000000000000000034".."edits0").contains(&name.as_str())
        });
        assert!(corruptions.len() > 5);
        for (name, how) in corruptions {
            let (store, case) = (sample.store.copy(), format!("{name} {loses_copy}"));
            if loses_copy && !sample.delete_copy(&store, &name) {
                continue;
            }
            corrupt(&store, &name, how);
            let mut before = sample.restorable(&store, &case);
            before.retain(|(target, _)| *target != Target::Latest);
            let archiver = sample.database.claim(store.clone(), OnGap::Refuse).expect(&case);
            sample.database.work(&mut sample.random, 1, 1);
            settle(&archiver, DAY).expect(&case);
            Scrubber::default().run(archiver.archive()).expect(&case);
            assert!(!Summary::of(archiver.archive()).warnings().is_empty(), "{case}");
            let archive = open(&store);
            assert_eq!(Summary::of(&archive).damage, [""; 0], "{case}");
            for (target, at) in before.into_iter().chain([(Target::Latest, sample.database.now)]) {
                assert_eq!(sample.restore(&archive, &target), Ok(at), "{case}");
            }
            // The archive's manifest has lost an edit, and a new archiver has taken over. A time
            // after the lost edit may or may not be restorable. A restore that succeeds must give
            // the right rows, which `restore` asserts.
            for (target, _) in &sample.targets {
                let restored = sample.restore(&archive, target);
                assert_matches!(
                    restored,
                    Ok(_) | Err(Error::Unrestorable { .. } | Error::Invalid(_))
                );
            }
        }
    }
}

/// A temporary clone opens without a pin.
#[test]
fn archive_with_a_corrupt_manifest_edit_allows_only_temporary_clones() {
    let sample = Sample::new();
    let last_edit =
        sample.store.objects.lock().keys().filter(|name| name.starts_with("edits/")).max().cloned();
    corrupt(&sample.store, &last_edit.expect("there are edits"), Corruption::Flip);
    let (archive, at) = (open(&sample.store), sample.targets[0].1);
    assert!(archive.manifest().loss().is_some());
    let folder = tempfile::tempdir().expect("a temporary directory");
    let engine = storage::DiskEngine::open(folder.path(), &Default::default()).expect("opens");
    assert!(archive::restore::clone(&archive, "lasting", at, &engine).is_err());
    archive::restore::clone_as(&archive, "temporary", archive::PinKind::Restore, at, &engine)
        .expect("clones");
    let engine = archive::open_clone_at(&archive, at, Arc::new(engine)).expect("opens");
    assert_eq!(crate::database::read_engine(engine), pairs(sample.database.state_at(at)));
}
