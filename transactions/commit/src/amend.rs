//! What is added to a commit request after its transaction has built it from its writes and reads.
//!
//! | when | addition | purpose |
//! | --- | --- | --- |
//! | once, by [`for_transaction`] | the state row and the decision key of a large transaction | publishes its staged writes |
//! | | the outcome record | answers `pg_xact_status` |
//! | | checks on the session's advisory lock lease | refuses the commit if the locks were lost |
//! | to each attempt, by [`for_attempt`] | a row of the [`lock_log`] | lets others revalidate |
//! | | the [`previous_definitions`] | lets the commit be exported after a failover |
//! | | a check of each table's fence | orders the commit against large transactions |
//!
//! Revalidation checks the first group again, like the rest of the request. The second group is
//! derived from the request, so a resubmission does not carry it.
//!
//! One check is added further down. A standby's write fence reads a row at the snapshot and adds the
//! check that covers the time since, for these requests and for the node's own.

use protocol::TableId;
use protocol::key::{FIRST_TEMPORARY_TABLE, FIRST_USER_TABLE, table_of};
use protocol::run::RunWrite;
use protocol::storage::ReadStorage;
use protocol::transaction::{Check, CommitRequest, SchemaUse};
use smallvec::SmallVec;

use crate::outcome::{Undecided, records};
use crate::staged::staging::StagedCommit;
use crate::staged::state::{fence_of, inserted_by, is_block};
use crate::{Mutation, lock_log, previous_definitions};

/// What a session's commit needs beside the writes and checks of its transaction.
#[derive(Default)]
pub struct Additions<'a> {
    /// The staged writes that the commit publishes.
    pub staged: Option<&'a StagedCommit>,
    /// The id that the transaction has shown to its client.
    pub xid: Option<Undecided>,
    /// The checks that fail if the session has lost its advisory locks.
    pub lock_checks: Option<[Check; 2]>,
}

pub fn for_transaction(request: &mut CommitRequest, additions: Additions<'_>) {
    let Additions { staged, xid, lock_checks } = additions;
    if let Some((state, checks)) = staged.map(StagedCommit::publication) {
        state.iter().for_each(|state| request.writes.insert(state));
        request.checks.extend(checks);
    }
    if let Some(Undecided { xid, at }) = xid {
        assert_eq!(at, request.tau_start, "a later abort conflicts with the outcome record");
        request.writes.insert(&records::committed(xid));
    }
    request.checks.extend(lock_checks.into_iter().flatten());
}

/// Returns the user tables on which the request may conflict with a large transaction.
pub(crate) fn for_attempt(
    request: &mut CommitRequest,
    storage: &dyn ReadStorage,
) -> SmallVec<TableId, 8> {
    if let Some(write) = lock_log::write_of(request) {
        request.writes.insert(&write);
    }
    if let Some(write) = previous_definitions::write_of(request, storage) {
        request.writes.insert(&write);
    }
    // A commit that stages or resolves blocks, or inserts rows in place, changes no query result.
    // So it needs no check against large transactions.
    let inserts = |write: RunWrite<'_>| inserted_by(write.key, write.value).is_some();
    if writes_block(request) || request.writes.system_writes().any(inserts) {
        return SmallVec::new();
    }
    let tables = tables_of(request);
    // A large transaction claims the fences of its tables when it prepares. No other session uses a
    // temporary table, or a table of which the request checks no key.
    let shared = tables.iter().filter(|(table, is_checked)| {
        *is_checked && table.0 < FIRST_TEMPORARY_TABLE && !Mutation::NoFence.is_active()
    });
    request.schema.extend(shared.map(|(table, _)| SchemaUse::Rows(fence_of(*table))));
    tables.into_iter().map(|(table, _)| table).collect()
}

/// The user tables that a request touches. Each comes with a flag that says whether the request has
/// a conflict check on any key of that table.
fn tables_of(request: &CommitRequest) -> SmallVec<(TableId, bool), 8> {
    let writes = request.writes.iter().map(|write| (write.key, write.class.is_some()));
    let checked = (request.row_deltas.iter().map(|row_delta| &row_delta.key))
        .chain(request.checks.iter().map(|check| &check.key))
        .chain(request.ranges.iter().map(|range| &range.start));
    let mut tables = SmallVec::<(TableId, bool), 8>::new();
    for (key, is_checked) in writes.chain(checked.map(|key| (&key[..], true))) {
        let Some(table) = table_of(key).filter(|table| table.0 >= FIRST_USER_TABLE) else {
            continue;
        };
        match tables.iter_mut().rfind(|(known, _)| *known == table) {
            Some((_, was_checked)) => *was_checked |= is_checked,
            None => tables.push((table, is_checked)),
        }
    }
    tables
}

/// Whether the request writes or removes a block. The block is its last write or, if the writes are
/// sorted, one of the system rows at their start.
fn writes_block(request: &CommitRequest) -> bool {
    let is_system = |key| table_of(key).is_some_and(|table| table.0 < FIRST_USER_TABLE);
    let keys = || request.writes.iter().map(|write| write.key);
    keys().take_while(|key| is_system(key)).chain(keys().next_back()).any(is_block)
}
