//! Records serialization failures for `sys.conflicts`.
//!
//! An error is sent to the client, hidden by a retry or caught by a function, and all three pass through
//! [`record_conflict`]. So no source of 40001 can be missed. A source that knows the key adds it with
//! `Trace::explained`.

use std::sync::Arc;

use protocol::key::FIRST_USER_TABLE;
use types::{SqlError, sqlstate};

use crate::execution::session_cell::SessionCell;
use crate::services::Services;
use crate::statistics::conflicts::{Cause, Conflict, Finding, Party, Search};

const MAXIMUM_DETAIL_BYTES: usize = 256;

/// Records `error` if it is a serialization failure, and returns what is known about it.
pub fn record_conflict(
    services: &Arc<Services>,
    cell: &SessionCell,
    error: &SqlError,
    is_retried: bool,
) -> Option<Finding> {
    if error.sqlstate() != sqlstate::SERIALIZATION_FAILURE {
        return None;
    }
    let (finding, statement) = cell.trace.blame(error, cell.current_user().0);
    // The DETAIL of a conflict on a row has its key, which needs the reader's own privileges.
    let is_about_row = finding.cause != Cause::Schema
        && finding.table.is_some_and(|table| table.0 >= FIRST_USER_TABLE);
    let detail = error.fields().detail.as_deref().unwrap_or(error.message());
    let detail = &detail[..detail.floor_char_boundary(MAXIMUM_DETAIL_BYTES)];
    let (at, application) = (services.clock.now().latest, cell.trace.application());
    let search = |(key, snapshot)| Search { id: finding.winner, key, snapshot, until: at };
    let conflict = Conflict {
        at,
        database: cell.database_oid(),
        detail: (!is_about_row).then(|| detail.to_owned()),
        is_retried,
        loser: Party { process_id: cell.mailbox().process_id(), application, statement },
        winner: None,
        search: finding.digest().zip(finding.snapshot).map(search),
        finding: finding.clone(),
    };
    services.shared.monitor.record_conflict(services, conflict);
    Some(finding)
}
