//! What began without BEGIN and lost a conflict at its end runs again, from a new snapshot.
//!
//! ```text
//!   Query ──▶ run ──▶ commit ──▶ 40001 ──▶ take back the answer, of which nothing is sent ──▶ run …
//! ```
//!
//! The client would do the same, if it did not lose interest. It cannot tell: a query string, or one statement up to Sync, is a
//! whole transaction, and this one did not happen. What leaves something behind outside of transactions runs once, and
//! after an unknown outcome nothing is run again.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use syntax::ast::Statement;
use types::{Datum, SqlError, SqlResult, sqlstate};

use crate::client_session::Session;
use crate::statement::{self, Prepared};

/// How often a transaction runs again at most. Each time it first takes its turn on the key that it lost on.
const REPETITIONS: u32 = 10;
/// A series of migrations aborts a writer once each, so this many retries after DDL count as one.
const DDL_RETRIES: u32 = 10;
/// What [`Session::retry_cost`] is subtracted from.
pub const RETRY_BUDGET: u32 = REPETITIONS * DDL_RETRIES;
/// CloseComplete, which drivers let follow an answer.
const CLOSE_COMPLETE: [u8; 5] = [b'3', 0, 0, 0, 4];

/// Statements of the extended protocol since the last Sync.
#[derive(Default)]
pub enum SinceSync {
    #[default]
    Nothing,
    One(Box<Answered>),
    More,
}

/// A statement that has its answer, while its transaction is not at its end.
pub struct Answered {
    prepared: Arc<Prepared>,
    parameters: Vec<Datum>,
    formats: Vec<i16>,
    /// Where the answer begins and ends in what the client is sent.
    begins: u64,
    ends: u64,
}

/// Whether a statement leaves nothing behind if its transaction does not happen.
pub fn is_repeatable(statement: &Statement) -> bool {
    match statement {
        // A procedure may commit on its way.
        Statement::Call(_) => false,
        _ => statement::is_planned(statement) || definition::is_definition(statement),
    }
}

impl Session {
    /// Whether what ran may run again, after a commit that failed with this error.
    pub fn may_repeat_after(&self, error: &SqlError) -> bool {
        error.sqlstate() == sqlstate::SERIALIZATION_FAILURE
            && self.cell.may_repeat.load(Ordering::Relaxed)
            && !self.client_gone
    }

    /// How much of the budget a retry of the last commit uses.
    pub fn retry_cost(&mut self) -> u32 {
        if self.lock_retry.take_lost_to_ddl() { 1 } else { DDL_RETRIES }
    }

    /// Remembers the only statement since the last Sync, if its transaction can fail.
    pub fn answered(
        &mut self,
        prepared: &Arc<Prepared>,
        parameters: Vec<Datum>,
        formats: &[i16],
        begins: u64,
    ) {
        let transaction = self.block.as_ref().and_then(|block| block.transaction.as_ref());
        let can_fail = transaction.is_some_and(|transaction| !transaction.has_only_read());
        if can_fail && self.cell.may_repeat.load(Ordering::Relaxed) {
            let (prepared, formats) = (Arc::clone(prepared), formats.to_vec());
            let ends = self.connection.position();
            let answered = Answered { prepared, parameters, formats, begins, ends };
            self.since_sync = SinceSync::One(Box::new(answered));
        }
    }

    /// Runs the only statement since the last Sync again, whose commit failed, and tells the client what came of it.
    pub async fn answer_again(&mut self, since: SinceSync, mut error: SqlError) {
        let SinceSync::One(mut answered) = since else { return self.send_error(&error, "") };
        let mut left = RETRY_BUDGET;
        while left > 0 && self.may_repeat_after(&error) {
            left = left.saturating_sub(self.retry_cost());
            let behind = self.connection.unsent_since(answered.ends).map(<[u8]>::to_vec);
            let only_closes = |behind: &Vec<u8>| {
                behind.chunks(CLOSE_COMPLETE.len()).all(|message| message == CLOSE_COMPLETE)
            };
            let Some(behind) = behind.filter(only_closes) else { break };
            if !self.connection.take_back(answered.begins) {
                break;
            }
            if let Err(error) = self.run_answered(&answered).await {
                self.statement_failed();
                return self.send_error(&error, &answered.prepared.text);
            }
            answered.ends = self.connection.position();
            self.connection.output.extend_from_slice(&behind);
            match self.finish_implicit().await {
                Ok(()) => return,
                Err(again) => error = again,
            }
        }
        self.send_error(&error, "");
    }

    async fn run_answered(&mut self, answered: &Answered) -> SqlResult<()> {
        let Answered { prepared, parameters, formats, .. } = answered;
        let Some(statement) = prepared.statement.clone() else { return Ok(()) };
        match self.start_portal(prepared, &statement, parameters.clone(), formats).await? {
            Some(running) => self.stream_rows(running).await,
            None => Ok(()),
        }
    }
}
