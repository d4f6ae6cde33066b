//! Tests how many object store requests the archiver makes and when, and how it reports failed
//! jobs.

use std::sync::Arc;
use std::time::Duration;

use archive::{Archiver, Error, ExpiryClock, OnGap, PinKind, Scrubber, Summary};
use protocol::Timestamp;
use rand::SeedableRng;
use rand::rngs::StdRng;

use crate::database::{DAY, Database, current_shape, settle};
use crate::store::TestStore;

#[test]
fn archive_maintenance_failure_is_reported_until_a_job_succeeds() {
    let (mut database, store) = (Database::empty(), Arc::<TestStore>::default());
    database.work(&mut StdRng::seed_from_u64(1), 20, 1);
    let archiver = database.claim(store.clone(), OnGap::Refuse).expect("claims");
    let step = || (archiver.maintain(Timestamp::ZERO).is_ok(), archiver.has_failed_job());
    assert_eq!(step(), (true, false), "the first sweep");
    *store.is_read_only.lock() = true;
    assert_eq!(step(), (false, true), "the snapshot");
    *store.is_read_only.lock() = false;
    assert_eq!(step(), (true, true), "the sweep after it");
    assert_eq!(step(), (true, false), "the snapshot");
}

fn idle(database: &mut Database, seconds: u64) {
    database.now = database.now.plus_nanos(seconds * 1_000_000_000);
    database.deliver();
}

fn tip(archiver: &Archiver) -> Timestamp {
    archiver.archive().manifest().tip().expect("a tip").watermark
}

/// Builds an archive on a store that charges for requests. The database then idles for three
/// seconds after its last commit, and the archive is brought up to that time.
fn settled() -> (Database, Arc<TestStore>, Archiver) {
    let (mut database, store) = (Database::empty(), Arc::<TestStore>::default());
    *store.is_metered.lock() = true;
    database.work(&mut StdRng::seed_from_u64(1), 20, 1);
    let archiver = database.claim(store.clone(), OnGap::Refuse).expect("claims");
    archiver.describe(current_shape(), Duration::ZERO).expect("describes");
    settle(&archiver, DAY).expect("settles");
    idle(&mut database, 3);
    archiver.ship_if_due().expect("ships");
    assert_eq!(tip(&archiver), database.now);
    (database, store, archiver)
}

#[test]
fn refused_deletions_are_reported_and_delay_no_other_maintenance() {
    let (mut database, store, mut archiver) = settled();
    *store.refuses_deletes.lock() = true;
    let mut random = StdRng::seed_from_u64(2);
    for _ in 0..2 {
        for _ in 0..20 {
            database.work(&mut random, 2, 1);
            archiver.ship().expect("ships");
        }
        let before = store.bytes("layers");
        // Each new archiver begins with a sweep.
        archiver = database.claim(store.clone(), OnGap::Refuse).expect("claims");
        settle(&archiver, DAY).expect("settles");
        assert!(store.bytes("layers") > before, "no layers were merged");
    }
    assert!(archiver.deletion_error().is_some());
    *store.refuses_deletes.lock() = false;
    let with_orphans = store.bytes("layers");
    idle(&mut database, 60);
    archiver.ship().expect("ships");
    settle(&archiver, DAY).expect("settles");
    assert_eq!(archiver.deletion_error(), None);
    assert!(store.bytes("layers") < with_orphans);
}

#[test]
fn scrubber_finishes_its_round_if_the_store_keeps_the_copy_of_a_deleted_pin() {
    let (_database, store, archiver) = settled();
    let archive = archiver.archive();
    archive.pin("monday", PinKind::Snapshot, tip(&archiver)).expect("pinned");
    *store.refuses_deletes.lock() = true;
    archive.unpin("monday").expect("deleted");
    Scrubber::default().run(archive).expect("checks");
    assert!(store.bytes("pins") > 0);
    *store.refuses_deletes.lock() = false;
    Scrubber::default().run(archive).expect("checks");
    assert_eq!(store.bytes("pins"), 0);
}

#[test]
fn idle_archiver_makes_few_store_requests_and_archives_the_next_commit_at_once() {
    let (mut database, store, archiver) = settled();
    let (mut clock, mut scrubber) = (ExpiryClock::default(), Scrubber::default());
    let (before, mut scrub_at) = (*store.requests.lock(), Duration::ZERO);
    for now in (1..=2_880).map(|step| Duration::from_secs(30 * step)) {
        idle(&mut database, 30);
        archiver.ship_if_due().expect("ships");
        assert_eq!(archiver.checked_until(), database.now);
        assert!(database.now.nanos_since(tip(&archiver)) < 300 * 1_000_000_000);
        let cutoff = clock.cutoff(archiver.archive(), DAY, now).expect("a cutoff");
        while archiver.maintain(cutoff).expect("maintains") {}
        if now >= scrub_at {
            scrub_at = now + scrubber.run(archiver.archive()).expect("checks");
        }
    }
    // `requests` includes one request for each deleted object, because the test store counts every
    // deletion separately.
    let requests = *store.requests.lock() - before;
    assert!(requests < 2_500, "{requests}");
    idle(&mut database, 1);
    archiver.ship_if_due().expect("ships");
    let quiet = database.now;
    database.work(&mut StdRng::seed_from_u64(2), 3, 1);
    while archiver.ship_if_due().expect("ships") {}
    assert_eq!(tip(&archiver), database.now);
    for at in [quiet, database.now] {
        database.assert_restores(archiver.archive(), at);
    }
}

#[test]
fn idle_archiver_detects_missing_files_and_a_takeover_by_another_archiver() {
    let (mut database, store, archiver) = settled();
    let mut scrubber = Scrubber::default();
    assert_eq!(scrubber.run(archiver.archive()), Ok(Duration::from_secs(60)));
    store.objects.lock().retain(|name, _| !name.starts_with("layers"));
    scrubber.run(archiver.archive()).expect("checks");
    assert!(Summary::of(archiver.archive()).is_end_damaged);
    assert_eq!(archiver.archive().idle_interval(), None, "the new snapshot needs a recent tip");
    settle(&archiver, DAY).expect("settles");
    database.assert_restores(archiver.archive(), database.now);

    let _successor = database.claim(store.clone(), OnGap::Refuse).expect("claims");
    database.work(&mut StdRng::seed_from_u64(2), 3, 1);
    assert_eq!(archiver.ship_if_due(), Err(Error::Fenced));
}

#[test]
fn clock_offset_change_brings_an_idle_archive_up_to_date() {
    let (mut database, _, archiver) = settled();
    idle(&mut database, 30);
    archiver.ship_if_due().expect("ships");
    assert!(tip(&archiver) < database.now);
    let shape = archiver.archive().manifest().shape().clone();
    archiver.describe(shape, Duration::from_secs(20)).expect("describes");
    assert_eq!(tip(&archiver), database.now);
}
