//! `quorate node salvage` makes a copy of a single node readable, although a bad block holds
//! system records, or a block is misplaced.
//!
//! It gives up the lost rows of the system tables, so that they read as absent. The lost rows of other tables
//! go on failing, unless the page that lists their page is lost too. The original directory is never changed,
//! and the copy stays read-only.
//!
//! Upholds: R1

use std::path::{Path, PathBuf};

use check::lost_catalog::{allows_login, substitutes};
use clap::Args;
use data_directory::{copies, salvaged};
use exit::{Code, Exit};
use protocol::TableId;
use protocol::key::{DESCRIPTOR_TABLE, FIRST_USER_TABLE, SEQUENCE_TABLE, STAGED_TABLE};
use storage::engine::{KeyRange, Space};
use storage::repair::Repair;
use storage::{EngineError, MisplacedBlocks, Storage};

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

/// The ranges of rows that are in bad blocks.
struct Losses {
    /// The unreadable rows of the system tables.
    system: Vec<KeyRange>,
    /// Rows in these ranges may be absent without an error.
    incomplete: Vec<KeyRange>,
}

/// Repeats `search` while it meets new bad blocks.
fn search_all<T>(mut search: impl FnMut() -> Result<T, EngineError>) -> Result<T, EngineError> {
    let mut searches = 1..SEARCHES_MAX;
    loop {
        match search() {
            Err(EngineError::BadBlock { .. }) if searches.next().is_some() => {}
            result => return result,
        }
    }
}

/// Finds the bad blocks, and repairs what can be repaired without a loss.
fn survey(storage: &Storage, repair: &Repair<'_>) -> Result<(), EngineError> {
    match storage.verify(&mut |_| true) {
        Ok(()) | Err(EngineError::Corrupt(_)) => search_all(|| repair.lost_ranges()).map(drop),
        Err(error) => Err(error),
    }
}

/// Returns whether there were any. Storage does not open with them.
fn give_up_misplaced_blocks(path: &Path) -> Result<bool, Exit> {
    let folder = path.join("storage");
    migration::storage_log::convert(&folder).map_err(refused)?;
    let Some(blocks) = MisplacedBlocks::find(&folder).map_err(refused)? else {
        return Ok(false);
    };
    let warning = match blocks.are_located() {
        true => "a misplaced block is now a bad block; rows written since the damage may be wrong",
        false => "an outdated block cannot be located; some rows may be outdated without an error",
    };
    salvaged::mark(path)?;
    blocks.give_up().map_err(refused)?;
    print_line(&format!("warning   {warning}"));
    Ok(true)
}

impl Losses {
    /// Call this after [`survey`]. It gives up rows if an inner node is lost.
    fn find(repair: &Repair<'_>) -> Result<Losses, EngineError> {
        let mut incomplete = Vec::new();
        if repair.has_lost_inner_nodes() {
            search_all(|| {
                repair.rebuild_inner_nodes(&mut incomplete).and_then(|()| repair.lost_ranges())
            })?;
        }
        repair.set_aside()?;
        let end = FIRST_USER_TABLE.to_be_bytes();
        let lost = repair.unreadable().into_iter().map(|(range, _)| range.within(&[], Some(&end)));
        let has_rows = |range: &KeyRange| range.space == Space::Latest && !range.is_empty();
        incomplete.retain(has_rows);
        Ok(Losses { system: lost.filter(has_rows).collect(), incomplete })
    }

    fn overlap(&self, start: &[u8], end: &[u8]) -> bool {
        let rows = KeyRange::all(Space::Latest).within(start, Some(end));
        self.system.iter().chain(&self.incomplete).any(|range| range.overlaps(&rows))
    }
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
        if salvaged::is_marked(path) {
            let message = format!("{shown} was salvaged before; to repeat that, make a new copy");
            return Err(Exit::failure(message));
        }
        let has_misplaced = give_up_misplaced_blocks(path)?;
        let storage = open_all_rows(path).map_err(refused)?;
        let repair = Repair::of(&storage).expect("it was opened from files");
        survey(&storage, &repair).map_err(refused)?;
        let rebuilds = repair.has_lost_inner_nodes();
        if rebuilds {
            salvaged::mark(path)?;
        }
        let lost = Losses::find(&repair).map_err(refused)?;
        if lost.system.is_empty() && !rebuilds && !has_misplaced {
            let message = format!("the system records of {shown} are intact; start it as it is");
            return Err(Exit::failure(message));
        }
        if !allows_login(&*storage) {
            return Err(refused("the first page of the catalog is lost, with the role admin"));
        }
        salvaged::mark(path)?;
        let failed =
            |error: EngineError| Exit::failure(format!("could not write storage: {error}"));
        repair.give_up_rows(&lost.system, storage.applied().watermark).map_err(failed)?;
        let was_lost = |key: &[u8]| lost.overlap(key, &[key, &[0]].concat());
        let rows = substitutes(&*storage, was_lost).map_err(refused)?;
        repair.substitute(&rows).and_then(|()| storage.persist()).map_err(failed)?;
        for (TableId(table), effect) in EFFECTS {
            if lost.overlap(&table.to_be_bytes(), &(table + 1).to_be_bytes()) {
                print_line(&format!("warning   {effect}"));
            }
        }
        if !lost.incomplete.is_empty() {
            print_line(
                "warning   the list of pages is lost, so the rows of the bad block are absent without \
                 an error; compare the row counts with what you expect",
            );
        }
        print_line(&format!(
            "start     quorate start --data-dir {shown}\n\
             then      dump this read-only copy, and load the dump into a new database"
        ));
        Ok(())
    }
}
