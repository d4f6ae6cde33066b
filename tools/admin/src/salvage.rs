//! `quorate node salvage` makes a copy of a single node readable, although a bad block holds system records.
//!
//! It gives up the lost rows of the system tables, so that they read as absent. The lost rows of other tables
//! go on failing. The original directory is never changed, and the copy stays read-only.
//!
//! Upholds: R1

use std::path::PathBuf;

use check::lost_catalog::{allows_login, substitutes};
use clap::Args;
use data_directory::{copies, salvaged};
use exit::{Code, Exit};
use protocol::TableId;
use protocol::key::{DESCRIPTOR_TABLE, FIRST_USER_TABLE, SEQUENCE_TABLE, STAGED_TABLE};
use storage::engine::{KeyRange, Space};
use storage::repair::Repair;
use storage::{EngineError, Storage};

use crate::backup::print_line;
use crate::copies::{lock_any, open_all_rows, peers};

/// A search for the lost ranges starts over when it meets another bad block.
const SEARCHES_MAX: usize = 12;
/// The system tables whose loss can show in a dump.
const EFFECTS: [(TableId, &str); 3] = [
    (
        DESCRIPTOR_TABLE,
        "objects may have lost their definitions; dumps omit them and what needs them",
    ),
    (SEQUENCE_TABLE, "sequences may have lost their values; set them after the load"),
    (STAGED_TABLE, "a large transaction that was committing may be visible in part"),
];

#[derive(Debug, Args)]
pub struct SalvageOptions {
    /// A copy of the damaged data directory.
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
}

fn refused(reason: impl std::fmt::Display) -> Exit {
    Exit::new(Code::Corrupt, format!("nothing can be salvaged: {reason}; restore a backup"))
}

/// The key ranges of the system tables that are in bad blocks.
fn lost_system_rows(storage: &Storage, repair: &Repair<'_>) -> Result<Vec<KeyRange>, EngineError> {
    match storage.verify(&mut |_| true) {
        Ok(()) | Err(EngineError::Corrupt(_)) => {}
        Err(error) => return Err(error),
    }
    let mut searches = 1..SEARCHES_MAX;
    while let Err(error) = repair.lost_ranges() {
        if !matches!(error, EngineError::BadBlock { .. }) || searches.next().is_none() {
            return Err(error);
        }
    }
    repair.set_aside()?;
    let end = FIRST_USER_TABLE.to_be_bytes();
    let lost = repair.unreadable().into_iter().map(|(range, _)| range.within(&[], Some(&end)));
    Ok(lost.filter(|range| range.space == Space::Latest && !range.is_empty()).collect())
}

impl SalvageOptions {
    pub async fn run(self) -> Result<(), Exit> {
        let done = runtime::spawn_blocking(move || self.salvage()).await;
        done.map_err(|error| Exit::failure(error.to_string()))?
    }

    fn salvage(&self) -> Result<(), Exit> {
        let (path, shown) = (&self.data_dir, self.data_dir.display());
        let (_lock, identity) = lock_any(path)?;
        if !peers(path, &identity)?.is_empty() {
            let message = format!("{shown} belongs to a cluster, whose nodes repair each other");
            return Err(Exit::failure(message));
        }
        if copies::is_original(path)? {
            let message =
                format!("{shown} is not a copy; copy it with cp -a, and salvage the copy");
            return Err(Exit::failure(message));
        }
        let storage = open_all_rows(path).map_err(refused)?;
        let repair = Repair::of(&storage).expect("it was opened from files");
        let lost = lost_system_rows(&storage, &repair).map_err(refused)?;
        if lost.is_empty() {
            let message = format!("the system records of {shown} are intact; start it as it is");
            return Err(Exit::failure(message));
        }
        if !allows_login(&*storage) {
            return Err(refused("the first page of the catalog is lost, with the role admin"));
        }
        salvaged::mark(path)?;
        let failed =
            |error: EngineError| Exit::failure(format!("could not write storage: {error}"));
        repair.give_up_rows(&lost, storage.applied().watermark).map_err(failed)?;
        let was_lost = |key: &[u8]| {
            let row = KeyRange::all(Space::Latest).within(key, Some(&[key, &[0]].concat()));
            lost.iter().any(|range| range.overlaps(&row))
        };
        let rows = substitutes(&*storage, was_lost).map_err(refused)?;
        repair.substitute(&rows).and_then(|()| storage.persist()).map_err(failed)?;
        for (TableId(table), effect) in EFFECTS {
            let (start, end) = (table.to_be_bytes(), (table + 1).to_be_bytes());
            let rows = KeyRange::all(Space::Latest).within(&start, Some(&end));
            if lost.iter().any(|range| range.overlaps(&rows)) {
                print_line(&format!("warning   {effect}"));
            }
        }
        print_line(&format!(
            "start     quorate start --data-dir {shown}\n\
             then      dump this read-only copy, and load the dump into a new database"
        ));
        Ok(())
    }
}
