//! Automatic retry of autocommit statements after a serialization failure.
//!
//! ```text
//!   Query ──▶ run ──▶ commit ──▶ 40001 ──▶ discard the unsent response ──▶ run …
//! ```
//!
//! A query string, or a single statement before Sync, is a whole transaction, so the client cannot
//! notice the retry. Statements with non-transactional effects run only once, and an unknown
//! outcome is never retried.

pub mod losses;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use protocol::TableId;
use syntax::ast::Statement;
use types::{Datum, SqlError, sqlstate};

use crate::execution::prepared::{self, Prepared};
use crate::execution::session_cell::SessionCell;
use crate::session::Session;
use crate::session::client::Client;
use crate::session::failures::record_retry;
use crate::session::retry::losses::Losses;

/// The maximum number of retries of one transaction. Before each retry, the transaction queues for
/// the row lock of the key that conflicted.
const MAXIMUM_RETRIES: u32 = 10;

/// The cost of an ordinary retry, in units of `RETRY_BUDGET`. A retry caused by concurrent DDL
/// costs only 1. Such retries are cheaper because a series of schema migrations may abort the same
/// writer once per migration.
const DDL_RETRIES: u32 = 10;

/// The budget for the automatic retries of one transaction. Each retry uses up the amount that
/// [`RetryState::take_cost`] returns.
const RETRY_BUDGET: u32 = MAXIMUM_RETRIES * DDL_RETRIES;

/// A transaction that begins within this time after its session lost a conflict is assumed to be
/// the retry of the failed transaction.
const RETRY_WINDOW: Duration = Duration::from_millis(500);
/// A transaction that begins this soon after its session's DDL was rejected counts as the retry of
/// that DDL.
const DDL_RETRY_WINDOW: Duration = Duration::from_secs(10);

/// An executed statement whose response is buffered and whose transaction has not committed yet.
pub struct RetryableStatement {
    pub prepared: Arc<Prepared>,
    pub parameters: Vec<Datum>,
    pub formats: Vec<i16>,
}

/// Whether a rollback undoes all effects of the statement.
pub fn is_retryable(statement: &Statement) -> bool {
    match statement {
        // CALL is never retried, because the procedure may already have committed part of its work.
        Statement::Call(_) => false,
        _ => prepared::is_planned(statement) || ddl::is_ddl(statement),
    }
}

/// Whether the transaction may be retried automatically after this error.
pub fn may_retry_after(cell: &SessionCell, client: &Client, error: &SqlError) -> bool {
    error.sqlstate() == sqlstate::SERIALIZATION_FAILURE
        && cell.may_retry()
        && !client.is_disconnected()
}

/// Begins a query string or an Execute, with the whole budget for retries.
pub fn begin_response(session: &mut Session) {
    session.client.begin_response();
    (session.retry.spent, session.retry.closes) = (0, 0);
}

/// Decides whether the transaction is retried after `error`. If so, rolls it back and discards its
/// response, and the caller must run it again.
pub fn begin_retry(session: &mut Session, error: &SqlError) -> bool {
    if !session.retry.has_budget() || !may_retry_after(&session.cell, &session.client, error) {
        return false;
    }
    let Some(closes) = session.client.discard_response() else { return false };
    session.retry.closes += closes;
    session.retry.spent += session.retry.take_cost();
    session.statement_failed();
    record_retry(session, error);
    true
}

/// Remembers a statement so that it can be retried if its commit fails at Sync. The statement must
/// be the only one since the last Sync. Ends its response instead if there will be no such retry.
pub fn remember_for_retry(
    session: &mut Session,
    prepared: &Arc<Prepared>,
    parameters: Option<Vec<Datum>>,
    formats: &[i16],
) {
    let transaction = session.block.transaction();
    let can_fail = transaction.is_some_and(|transaction| !transaction.has_only_read());
    match parameters.filter(|_| can_fail && session.cell.may_retry()) {
        Some(parameters) => {
            let (prepared, formats) = (Arc::clone(prepared), formats.to_vec());
            session.retry.remember(RetryableStatement { prepared, parameters, formats });
        }
        None => session.client.end_response(),
    }
}

/// The cause of the last failed commit, and the statement that an automatic retry would run.
#[derive(Default)]
pub struct RetryState {
    pub losses: Losses,
    /// How much of [`RETRY_BUDGET`] the running statement has used up.
    spent: u32,
    /// The CloseComplete messages that retries have discarded. Some drivers send Close between Execute
    /// and Sync.
    closes: usize,
    /// The key and time of the last conflict.
    conflict: Option<(Bytes, Instant)>,
    /// The ids of the tables that the session's last refused DDL needed to lock, and the time of
    /// the refusal.
    ddl_locks: Option<(BTreeSet<TableId>, Instant)>,
    /// The last commit was rejected because of another transaction's DDL.
    lost_to_ddl: bool,
    /// The running statement is DDL, and has failed with a conflict before the end of its block.
    has_failed_ddl: bool,
    /// An Execute message has arrived since the last Sync.
    has_executed: bool,
    /// Set while exactly one statement has run since the last Sync.
    only_statement: Option<Box<RetryableStatement>>,
}

impl RetryState {
    pub fn has_budget(&self) -> bool {
        self.spent < RETRY_BUDGET
    }

    pub fn take_closes(&mut self) -> usize {
        std::mem::take(&mut self.closes)
    }

    pub fn note_conflict(&mut self, key: Bytes) {
        self.conflict = Some((key, Instant::now()));
    }

    /// Takes the key on which the session's last commit conflicted, if the conflict happened within
    /// `RETRY_WINDOW`. The retried transaction queues for that key's row lock before it takes its
    /// snapshot.
    pub fn take_conflict_key(&mut self) -> Option<Bytes> {
        let (key, at) = self.conflict.take()?;
        (at.elapsed() < RETRY_WINDOW).then_some(key)
    }

    pub fn note_ddl_locks(&mut self, ids: BTreeSet<TableId>) {
        self.ddl_locks = Some((ids, Instant::now()));
    }

    /// If a DDL commit of this session was refused within `DDL_RETRY_WINDOW`, takes the ids of the
    /// tables that the DDL needed to lock. The retried transaction takes a DDL lease on these ids
    /// before it reads anything.
    pub fn take_ddl_locks(&mut self) -> Option<BTreeSet<TableId>> {
        let (ids, rejected_at) = self.ddl_locks.take()?;
        (rejected_at.elapsed() < DDL_RETRY_WINDOW).then_some(ids)
    }

    pub fn set_lost_to_ddl(&mut self, lost_to_ddl: bool) {
        self.lost_to_ddl = lost_to_ddl;
    }

    /// Records that a DDL statement has failed with a conflict. Online DDL commits before it ends, so
    /// this includes refused commits.
    pub fn note_failed_ddl(&mut self) {
        (self.has_failed_ddl, self.lost_to_ddl) = (true, true);
    }

    pub fn take_failed_ddl(&mut self) -> bool {
        std::mem::take(&mut self.has_failed_ddl)
    }

    /// Returns how much of [`RETRY_BUDGET`] a retry of the failed commit uses up. A retry after a
    /// conflict with DDL costs less than other retries. Resets `lost_to_ddl`.
    fn take_cost(&mut self) -> u32 {
        if std::mem::take(&mut self.lost_to_ddl) { 1 } else { DDL_RETRIES }
    }

    /// Records an Execute message. Returns whether it is the first since Sync.
    pub fn begin_execute(&mut self) -> bool {
        self.only_statement = None;
        !std::mem::replace(&mut self.has_executed, true)
    }

    fn remember(&mut self, statement: RetryableStatement) {
        self.only_statement = Some(Box::new(statement));
    }

    /// Notes a Sync message, and returns the statement that may be retried if the commit fails.
    pub fn sync(&mut self) -> Option<Box<RetryableStatement>> {
        self.has_executed = false;
        self.only_statement.take()
    }
}
