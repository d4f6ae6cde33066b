//! Validates in storage the gap that an exclusion check has read: entries may have been deleted
//! since, but none may have been added.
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
use executor::rows::indexed_part;
use protocol::Timestamp;
use protocol::storage::{Direction, ReadError, ReadStorage, ScanRequest};
use protocol::transaction::Gap;

use crate::services::claim::data_conflict;
use crate::services::commit::revalidation::{Invalid, rows_of};

/// Most gaps hold only their neighbour.
const BATCH_ENTRIES: usize = 4;

/// Checks that no entry was added to `gap` between the timestamps `before` and `after`. Returns the
/// key at which the gap starts from `after` on, which is lower if its neighbour was deleted.
///
/// Entries are compared without the keys of their rows, since a new primary key changes nothing for
/// the constraint.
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
            indexed_part(&row.key, &row.value).map_err(|error| ReadError::Filter(Box::new(error)))
        }))
    };
    compare(entries(before)?, entries(after)?, floor, &range.start)
}

/// Both lists descend from the end of the gap to `floor`.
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

    /// Each letter is an entry, and `0` the floor.
    fn new_start(before: &str, after: &str, start: char) -> Option<char> {
        let key = |letter: char| Bytes::from(vec![letter as u8]);
        let entries =
            |all: &str| all.chars().rev().map(key).map(Ok).collect::<Vec<_>>().into_iter();
        let start = compare(entries(before), entries(after), &key('0'), &key(start));
        start.ok().map(|start| char::from(start[0]))
    }

    #[test]
    fn exclusion_gap_conflicts_with_inserts_and_extends_past_deleted_entries() {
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
            // The neighbour is the transaction's own entry.
            ("b", "a", 'd', Some('d')),
            ("bd", "b", '0', Some('0')),
            ("", "b", '0', None),
        ] {
            assert_eq!(new_start(before, after, start), expected, "{before} to {after}");
        }
    }
}
