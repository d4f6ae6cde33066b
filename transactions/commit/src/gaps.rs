//! Validates in storage a *gap*: the range of index entries that the check of an exclusion
//! constraint has read. Entries may have been deleted since then, but none may have been added.
//!
//! The exclusion check scans down only to the nearest entry below the new range, its *neighbour*,
//! because a range that begins earlier cannot extend past the neighbour. Once the neighbour is
//! deleted, such a range can overlap the new one. So the gap then grows down to the next entry:
//!
//! ```text
//! checked   [─a─)    [─b─)      [─new─)      from b on
//! later     [─a─)  [───────c───────)         b is deleted; c is found from a on
//! ```
//!
//! Upholds: I1

use bytes::Bytes;
use encoding::index_entry::indexed_part;
use protocol::Timestamp;
use protocol::storage::{Direction, ReadError, ReadStorage, ScanRequest};
use protocol::transaction::Gap;

use crate::claim::data_conflict;
use crate::revalidation::{Invalid, rows_of};

/// How many index entries are read at a time when an exclusion constraint's range is checked again.
/// The number is small because most such ranges hold only one entry, the nearest one below the new
/// row.
const BATCH_ENTRIES: usize = 4;

/// Checks that no index entry was added to a gap between the timestamps `before` and `after`. A gap
/// is the key range in which an exclusion constraint's check found no conflict. Returns the gap's
/// start key as of `after`. The start moves lower if the entry that bounded the gap was deleted.
///
/// Entries are compared without the primary keys of their rows, since a new primary key changes
/// nothing for the constraint.
pub fn validate(
    storage: &dyn ReadStorage,
    Gap { floor, range }: &Gap,
    (before, after): (Timestamp, Timestamp),
) -> Result<Bytes, Invalid> {
    let entries = |tau| {
        let (start, end, direction) = (floor.clone(), range.end.clone(), Direction::Descending);
        let cursor =
            storage.scan(ScanRequest { start, end, tau, direction, filter: None, limit: None })?;
        Ok::<_, ReadError>(rows_of(cursor, BATCH_ENTRIES).map(|row| {
            let row = row?;
            let indexed = indexed_part(&row.key, &row.value).map(|part| row.key.slice_ref(part));
            indexed.map_err(|error| ReadError::Filter(Box::new(error)))
        }))
    };
    compare(entries(before)?, entries(after)?, floor, &range.start)
}

/// Rechecks an index range in which an exclusion constraint found no conflict, by comparing the
/// index entries at two timestamps. Fails if an entry was added to the range. Otherwise returns the
/// range's new start, which is lower than `start` if the entry at `start` was deleted.
///
/// `before` and `after` yield the entries in descending order, from the end of the range down to
/// `floor`, the lowest key that could conflict.
fn compare(
    mut before: impl Iterator<Item = Result<Bytes, ReadError>>,
    mut after: impl Iterator<Item = Result<Bytes, ReadError>>,
    floor: &Bytes,
    start: &Bytes,
) -> Result<Bytes, Invalid> {
    let (mut old, mut is_neighbour_gone) = (before.next().transpose()?, false);
    loop {
        let new = after.next().transpose()?;
        while old > new && old.as_ref() >= Some(start) {
            is_neighbour_gone |= old.as_ref() == Some(start);
            old = before.next().transpose()?;
        }
        if new.as_ref() < Some(start) && !is_neighbour_gone {
            return Ok(start.clone());
        }
        let Some(new) = new else { return Ok(floor.clone()) };
        while old.as_ref() > Some(&new) {
            old = before.next().transpose()?;
        }
        if old.as_ref() != Some(&new) {
            return Err(Invalid::Refused(data_conflict(&new, None)));
        }
        if new < *start {
            return Ok(new);
        }
        old = before.next().transpose()?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Test helper that runs `compare` with one-letter keys. `before` and `after` list the index
    /// entries at the two timestamps, and `0` is the lowest possible key. Returns the new start of
    /// the checked range, or `None` on a conflict.
    fn new_start(before: &str, after: &str, start: char) -> Option<char> {
        let key = |letter: char| Bytes::from(vec![letter as u8]);
        let entries =
            |all: &str| all.chars().rev().map(key).map(Ok).collect::<Vec<_>>().into_iter();
        let start = compare(entries(before), entries(after), &key('0'), &key(start));
        start.ok().map(|start| char::from(start[0]))
    }

    /// Deleted index entries do not fail the recheck.
    #[test]
    fn exclusion_constraint_recheck_fails_only_on_new_index_entries() {
        for (before, after, start, expected) in [
            ("bdf", "bdf", 'd', Some('d')),
            ("bdf", "cd", 'd', Some('d')),
            ("bdf", "bdef", 'd', None),
            ("bd", "bdd", 'd', None),
            ("bd", "ab", 'd', Some('b')),
            ("abd", "a", 'd', Some('a')),
            ("bd", "", 'd', Some('0')),
            ("bd", "bc", 'd', None),
            ("bd", "a", 'd', None),
            // The checked range starts at `d`, an index entry that the transaction itself has
            // written but not committed. So `d` is in neither `before` nor `after`.
            ("b", "a", 'd', Some('d')),
            ("bd", "b", '0', Some('0')),
            ("", "b", '0', None),
        ] {
            assert_eq!(new_start(before, after, start), expected, "{before} to {after}");
        }
    }
}
