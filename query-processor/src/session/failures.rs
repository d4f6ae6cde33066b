//! Counts failed statements and their conflicts.

use std::time::Instant;

use protocol::TableId;
use protocol::transaction::Refusal;
use types::SqlError;

use crate::execution::conflicts::record_conflict;
use crate::services::commit::relation_of;
use crate::session::Session;
use crate::statistics::conflicts::{Cause, Finding};
use crate::transaction::Transaction;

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
