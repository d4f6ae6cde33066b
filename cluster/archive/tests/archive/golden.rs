//! Tests that stored sample archives of formats 1 and 3 stay readable.
//! The samples are never changed.

use std::path::Path;

use archive::{Archive, Key, Location, Parent, PinKind, Target, WallTime};

use crate::database::{Database, SECOND, START, pairs};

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

/// The unencrypted sample is read from a checkpoint, and the encrypted one from edits alone.
#[test]
fn archives_of_format_1_stay_readable() {
    let mut model = Database::empty();
    (0..5).for_each(|round| run_round(&mut model, round));
    for (name, key) in [("format-1", None), ("format-1-encrypted", Key::new(&[b'k'; 32]))] {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("golden").join(name);
        let location = Location::Directory(path);
        let archive =
            Archive::open(location.connect().expect("a directory"), key, None).expect("opens");
        assert_eq!(archive.manifest().windows(), [(START.plus_nanos(5 * SECOND), model.now)]);
        let shape = archive.manifest().shape().clone();
        let parent =
            Parent { cluster_id: uuid::Uuid::from_u128(7), time: WallTime::from_nanos(SECOND) };
        assert_eq!((shape.adjudicators, shape.version.0, shape.parent), (1, 2, Some(parent)));
        assert_eq!(shape.home_regions, ["us", "eu"]);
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

/// The cluster that writes the archive may still run, and reads no later format.
#[test]
fn pins_leave_an_archive_of_format_1_in_that_format() {
    const FORMAT_OFFSET: usize = 8;
    let copy = tempfile::tempdir().expect("a temporary directory");
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("golden/format-1/.");
    let copied = std::process::Command::new("cp").arg("-r").arg(sample).arg(copy.path()).status();
    assert!(copied.expect("cp runs").success());
    let store = Location::Directory(copy.path().to_owned()).connect().expect("a directory");
    let archive = Archive::open(store, None, None).expect("opens");
    let edits = || std::fs::read_dir(copy.path().join("edits")).expect("readable");
    let before = edits().count();
    for kind in [PinKind::Restore, PinKind::Clone] {
        archive.pin(kind.name(), kind, START.plus_nanos(12 * SECOND)).expect("pinned");
    }
    assert_eq!(edits().count(), before + 2);
    for edit in edits() {
        let frame = std::fs::read(edit.expect("listed").path()).expect("readable");
        assert_eq!(frame[FORMAT_OFFSET], 1);
    }
    assert!(!copy.path().join("pins").exists());
}

/// The sample has frames of formats 1 and 2 under its first key, and of format 3 under the secrets
/// before and after a rotation. A second rotation is unfinished.
#[test]
fn archive_of_format_3_stays_readable() {
    let mut model = Database::empty();
    (0..5).for_each(|round| run_round(&mut model, round));
    let keys = b"klm".map(|byte| Key::new(&[byte; 32]).expect("long enough"));
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("golden/format-3-rotated");
    let location = Location::Directory(path);
    let [retired, current @ ..] =
        keys.map(|key| Archive::open(location.connect().expect("a directory"), Some(key), None));
    assert!(retired.is_err_and(|error| error.to_string().contains("wrong key")));
    for archive in current.map(|opened| opened.expect("opens")) {
        assert_eq!(archive.manifest().windows(), [(START.plus_nanos(5 * SECOND), model.now)]);
        model.assert_windows_restore(&archive);
    }
}
