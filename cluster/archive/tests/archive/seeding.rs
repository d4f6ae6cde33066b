//! Tests restores to a time at which the cluster was a standby that was seeding.

use std::sync::Arc;
use std::time::Duration;

use archive::{Archiver, OnGap, Target, WallTime, restore};
use bytes::Bytes;
use protocol::Timestamp;
use protocol::transaction::DecidedWrite;
use storage::{DiskEngine, DiskOptions};

use crate::database::{Database, SECOND, settle};
use crate::store::TestStore;

fn set_seeding(database: &mut Database, archiver: &Archiver, is_seeding: bool) -> Timestamp {
    let write = DecidedWrite { key: archive::seeding_key(), value: is_seeding.then(Bytes::new) };
    database.now = database.now.plus_nanos(SECOND);
    let at = database.now;
    database.commit(0, vec![write], Vec::new());
    database.now = at.plus_nanos(SECOND);
    database.deliver();
    settle(archiver, Duration::from_hours(1)).expect("archives");
    at
}

#[test]
fn restore_during_seeding_names_the_last_time_before_it() {
    let mut database = Database::empty();
    let archiver = database.claim(Arc::<TestStore>::default(), OnGap::Refuse).expect("claims");
    for is_seeding in [false, true, false] {
        set_seeding(&mut database, &archiver, is_seeding);
    }
    let began = set_seeding(&mut database, &archiver, true);
    let (archive, folder) = (archiver.archive(), tempfile::tempdir().expect("a folder"));
    let engine = DiskEngine::open(folder.path(), &DiskOptions::default()).expect("opens");
    let restore = |target| {
        let at = archive.resolve(&target).expect("in the window");
        restore::restore(archive, "test", at, &engine, &|_| true, &mut |_| {})
    };
    let before = WallTime::from_nanos(began.0 - 1_000);
    let error = restore(Target::Latest).expect_err("the rows are inconsistent").to_string();
    assert!(error.ends_with(&format!("before that is {before}")), "{error}");
    assert_eq!(restore(Target::Time(before)), Ok(()));
}
