//! Counts failed statements, and records each serialization failure for `sys.conflicts`.
//!
//! An error is sent to the client, hidden by a retry or caught by a function, and all three pass through
//! [`record_conflict`]. So no source of 40001 can be missed. A source that knows the key adds it with `Trace::explained`.

use std::sync::Arc;

use std::time::Instant;

use protocol::TableId;
use protocol::key::FIRST_USER_TABLE;
use protocol::transaction::Refusal;
use types::{SqlError, sqlstate};

use crate::execution::session_cell::SessionCell;
use crate::services::Services;
use crate::services::commit::relation_of;
use crate::session::Session;
use crate::statistics::conflicts::{Cause, Conflict, Finding, Party, Search};
use crate::transaction::Transaction;

const MAXIMUM_DETAIL_BYTES: usize = 256;

/// Records that the server runs a statement again after `error`.
pub fn record_retry(session: &mut Session, error: &SqlError) {
    session.cell.audit.retry();
    record(session, error, true);
}

pub fn record(session: &mut Session, error: &SqlError, is_retried: bool) {
    session.log.plan(&session.services, Some(error));
    session.cell.trace.fail(is_retried);
    if let Some(finding) = record_conflict(&session.services, &session.cell, error, is_retried) {
        let at = session.services.clock.now().latest;
        session.retry.losses.note_loss(&finding.key, finding.is_at_commit, at, Instant::now());
    }
}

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

/// What a refused commit says about its conflict.
pub fn finding_of(refusal: &Refusal, transaction: &Transaction) -> Finding {
    let (cause, table, key, winner) = match refusal {
        Refusal::Data { table, key, winner } => (Cause::Row, Some(*table), key.to_vec(), *winner),
        Refusal::Fenced { table, key, holder } => {
            (Cause::PendingCommit, Some(*table), key.to_vec(), Some(*holder))
        }
        Refusal::Schema { table } => {
            (Cause::Schema, Some(TableId(relation_of(*table))), Vec::new(), None)
        }
        Refusal::TooOld { .. } => (Cause::OldSnapshot, None, Vec::new(), None),
        Refusal::Expired => (Cause::CommitTimeout, None, Vec::new(), None),
        Refusal::KeyTooLong { .. }
        | Refusal::Unavailable { .. }
        | Refusal::ReadOnly
        | Refusal::DiskFull => (Cause::Other, None, Vec::new(), None),
    };
    let snapshot = transaction.tau_start();
    let loser = Some(transaction.id(snapshot));
    // Under READ COMMITTED, the key may have changed before the last snapshot.
    let snapshot = (winner.is_some() || !transaction.is_read_committed()).then_some(snapshot);
    Finding { cause, table, key, loser, winner, snapshot, is_at_commit: true }
}
