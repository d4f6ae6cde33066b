//! The [announcements](locks::announcement) of a statement that [collects](super::collection) its locks.
//!
//! Such a statement searches the index of an exclusion constraint before it has announced its row. The
//! result stands if no other session has announced a conflicting row, and the searched entries have not
//! changed up to the commits of the sessions that have released theirs. COMMIT repeats the search.

use std::collections::HashSet;

use bytes::Bytes;
use commit::revalidation::Validator;
use executor::modify::exclusion::AnnouncedSearch;
use locks::{Owner, announcement};
use protocol::Timestamp;

use crate::execution::environment::StatementEnvironment;
use crate::transaction::held_locks::Collected;

/// The key with which `owner` announces `row`. The session's nonce keeps the keys of equal rows apart.
pub(super) fn key(owner: Owner, group: &[u8], row: &[u8]) -> Bytes {
    announcement::key(group, &[row, &owner.nonce.to_be_bytes()].concat())
}

/// The row that `key` announces. `None` if it stands for its whole group.
pub(super) fn row_of(key: &[u8]) -> Option<&[u8]> {
    Some(announcement::parts(key)?.1.split_last_chunk::<{ size_of::<u64>() }>()?.0)
}

/// Whether the statement would certainly have done the same if it had announced each row before its
/// search. `others` are the neighbours of the `collected` announcements.
pub(super) fn are_confirmed(
    environment: &StatementEnvironment,
    collected: &[Collected],
    searches: &[(AnnouncedSearch, Timestamp)],
    others: &[Bytes],
) -> bool {
    for other in others {
        let Some((group, _)) = announcement::parts(other) else { continue };
        let (whole, row) = (announcement::key(group, &[]), row_of(other));
        // An error is left to the next execution, which raises it in the right place.
        let may_conflict = |(search, _): &(AnnouncedSearch, Timestamp)| {
            search.group[..] == *group
                && row.is_none_or(|row| search.may_conflict_with(environment, row).unwrap_or(true))
        };
        if collected.iter().any(|one| one.lock.key == whole) || searches.iter().any(may_conflict) {
            return false;
        }
    }
    let (storage, latest) = (&environment.services.storage, environment.transaction.tau_start());
    let mut checked = HashSet::new();
    searches.iter().all(|(search, read_at)| {
        *read_at >= latest
            || !checked.insert((&search.range, *read_at))
            || Validator::new(storage, (*read_at, latest), &[]).check_range(&search.range).is_ok()
    })
}
