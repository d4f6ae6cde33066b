//! Tests that stored sample archives of formats 1 and 3 stay readable. With `UPDATE_GOLDEN=1`, a
//! test creates a sample that is missing; existing samples are never changed.

use std::path::Path;
use std::time::Duration;

use archive::rotation::{add_key, retire_key};
use archive::{Archive, ClusterShape, Key, Location, OnGap, Parent, Target, WallTime};
use protocol::ClusterVersion;

use crate::database::{DAY, Database, SECOND, START, pairs, settle};

fn shape() -> ClusterShape {
    let parent =
        Some(Parent { cluster_id: uuid::Uuid::from_u128(7), time: WallTime::from_nanos(SECOND) });
    ClusterShape {
        adjudicators: 1,
        home_regions: vec!["us".into(), "eu".into()],
        version: ClusterVersion::V2,
        parent,
    }
}

fn run_round(database: &mut Database, round: u8) {
    for number in round * 3..round * 3 + 4 {
        database.now = database.now.plus_nanos(SECOND);
        database.write(0, number, Some([number.into(), round.into()]));
    }
    database.now = database.now.plus_nanos(SECOND);
    database.write(0, round + 1, None);
    database.increment(1, 0, 0, 5);
    database.increment(2, 0, 1, -7);
    database.deliver();
}

fn write(location: &Location, key: Option<Key>) -> archive::Result<()> {
    let mut database = Database::empty();
    database.key = key;
    run_round(&mut database, 0);
    let archiver = database.claim(location.connect()?, OnGap::Refuse)?;
    archiver.describe(shape(), Duration::from_secs(1))?;
    (1..4).try_for_each(|round| {
        run_round(&mut database, round);
        settle(&archiver, DAY)
    })?;
    archiver.archive().create_snapshot("golden", START.plus_nanos(12 * SECOND))?;
    // Add manifest edits to the unencrypted archive until it has a manifest checkpoint. The test
    // then reads that archive from a checkpoint, and the encrypted one from edits alone.
    if database.key.is_none() {
        (0..22).try_for_each(|_| archiver.archive().unpin("padding"))?;
    }
    run_round(&mut database, 4);
    settle(&archiver, DAY)
}

#[test]
fn archives_of_format_1_stay_readable() {
    let mut model = Database::empty();
    (0..5).for_each(|round| run_round(&mut model, round));
    for (name, key) in [("format-1", None), ("format-1-encrypted", Key::new(&[b'k'; 32]))] {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("golden").join(name);
        let location = Location::Directory(path.clone());
        if std::env::var_os("UPDATE_GOLDEN").is_some() && !path.exists() {
            write(&location, key.clone()).expect("written");
        }
        let archive =
            Archive::open(location.connect().expect("a directory"), key, None).expect("opens");
        assert_eq!(archive.manifest().windows(), [(START.plus_nanos(5 * SECOND), model.now)]);
        assert_eq!(*archive.manifest().shape(), shape());
        assert_eq!(
            archive.manifest().resolve(&Target::Name("golden".into())),
            Ok(START.plus_nanos(12 * SECOND))
        );
        model.assert_windows_restore(&archive);
        let image = archive.image(model.now).expect("restorable");
        for (key, row) in pairs(model.state_at(model.now)) {
            assert_eq!(image.row(&key), Ok(Some(row)));
        }
    }
}

/// Writes an archive with frames of formats 1 and 2 under its first key, and of format 3 under the
/// secrets before and after a rotation. A second rotation is left unfinished.
fn write_rotated(location: &Location, keys: [Key; 3]) -> archive::Result<()> {
    let open = |key: &Key| Archive::open(location.connect()?, Some(key.clone()), None);
    let mut database = Database::empty();
    for round in 0..5 {
        run_round(&mut database, round);
        if round == 3 {
            add_key(&open(&keys[0])?, &keys[1])?;
            retire_key(&open(&keys[1])?)?;
        }
        database.key = Some(keys[usize::from(round >= 3)].clone());
        let archiver = database.claim(location.connect()?, OnGap::Refuse)?;
        let version = if round < 2 { ClusterVersion::V3 } else { ClusterVersion::V4 };
        archiver.describe(ClusterShape { version, ..shape() }, Duration::from_secs(1))?;
        // Without later maintenance, no layer is rewritten under a newer secret.
        if round == 0 { settle(&archiver, DAY) } else { archiver.ship().map(drop) }?;
    }
    add_key(&open(&keys[1])?, &keys[2])
}

#[test]
fn archive_of_format_3_stays_readable() {
    let mut model = Database::empty();
    (0..5).for_each(|round| run_round(&mut model, round));
    let keys = b"klm".map(|byte| Key::new(&[byte; 32]).expect("long enough"));
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("golden/format-3-rotated");
    let location = Location::Directory(path.clone());
    if std::env::var_os("UPDATE_GOLDEN").is_some() && !path.exists() {
        write_rotated(&location, keys.clone()).expect("written");
    }
    let [retired, current @ ..] =
        keys.map(|key| Archive::open(location.connect().expect("a directory"), Some(key), None));
    assert!(retired.is_err_and(|error| error.to_string().contains("wrong key")));
    for archive in current.map(|opened| opened.expect("opens")) {
        assert_eq!(archive.manifest().windows(), [(START.plus_nanos(5 * SECOND), model.now)]);
        model.assert_windows_restore(&archive);
    }
}
