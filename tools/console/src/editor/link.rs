//! The editor's SQL session, and what a run does when that session is not the one its user expects.
//!
//! | the session | in a transaction block | otherwise |
//! | --- | --- | --- |
//! | is on another node or database | the run is refused | a new session runs it, with a notice |
//! | has ended | all runs are refused until `ROLLBACK` | one run is refused |
//!
//! The last case is refused because `search_path`, the role and temporary tables decide which
//! tables a statement changes.

use std::time::Duration;

use pg_client::{CancelKey, Error, TransactionStatus};
use serde::Serialize;
use tokio::time::Instant;

use super::fate::{self, Ending, Fate, Step};
use super::{Mode, Run};
use crate::error::ApiError;
use crate::session::{Login, Target};
use crate::sql::{Connection, Outcome, ServerMessage};

/// The interval at which a cancel request is repeated. Repeating is necessary because a request
/// that arrives between two statements has no effect.
const CANCEL_INTERVAL: Duration = Duration::from_secs(1);
/// After this many cancel requests without effect, the connection is dropped.
const CANCEL_ATTEMPTS: u32 = 10;
const EXPLAIN: &str = "EXPLAIN (FORMAT JSON) ";
const ANALYZE: &str = "EXPLAIN (ANALYZE, FORMAT JSON) ";
const NEW_SESSION: &str = "a new SQL session, without earlier settings and temporary tables";

#[derive(Default)]
pub enum Link {
    #[default]
    Closed,
    Open {
        target: Target,
        connection: Box<Connection>,
    },
    /// The session has ended in a transaction block, and the user has not yet run `ROLLBACK`.
    Lost {
        target: Target,
        /// `Unknown` if a `COMMIT` was under way.
        fate: Fate,
    },
}

/// A transaction block, as the page shows it.
#[derive(Clone, Debug, Serialize)]
pub struct Transaction {
    #[serde(flatten)]
    target: Target,
    status: Status,
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
enum Status {
    Open,
    Failed,
    Lost,
}

impl Link {
    pub fn target(&self) -> Option<&Target> {
        match self {
            Link::Open { target, .. } => Some(target),
            Link::Closed | Link::Lost { .. } => None,
        }
    }

    pub fn transaction(&self) -> Option<Transaction> {
        let (target, status) = match self {
            Link::Closed => return None,
            Link::Lost { target, .. } => (target, Status::Lost),
            Link::Open { target, connection } => match connection.transaction() {
                TransactionStatus::Idle => return None,
                TransactionStatus::InTransaction => (target, Status::Open),
                TransactionStatus::Failed => (target, Status::Failed),
            },
        };
        Some(Transaction { target: target.clone(), status })
    }

    /// An error means that nothing was run.
    pub async fn run(
        &mut self,
        login: &Login,
        run: &Run,
        interrupted: impl Future<Output = ()>,
    ) -> Result<Outcome, ApiError> {
        let has_legacy_strings =
            matches!(&*self, Link::Open { connection, .. } if connection.has_legacy_strings());
        let steps = parse(run, has_legacy_strings).await?;
        self.detect_loss()?;
        if let Link::Lost { fate, .. } = self {
            let outcome = end_lost_block(*fate, run.mode, &steps)?;
            *self = Link::Closed;
            return Ok(outcome);
        }
        let mut outcome = Outcome::default();
        let mut connection = self.take_connection(login, &run.target, &mut outcome).await?;
        let before = connection.transaction();
        let key = connection.cancel_key();
        let cancel = async {
            interrupted.await;
            send_cancels(login, &run.target, key).await;
        };
        let answered = tokio::select! {
            answered = send(&mut connection, run, &steps, &mut outcome) => answered,
            () = cancel => Err(Error::Protocol("the statement could not be cancelled")),
        };
        let code = outcome.error.as_ref().map(|error| error.code.as_str());
        let ending = match answered {
            Ok(()) => Ending::Answered { status: connection.transaction(), error: code },
            Err(_) => Ending::SessionLost,
        };
        let fates = match run.mode {
            Mode::Run => fate::judge(&steps, before, outcome.completed(), ending),
            Mode::Explain | Mode::Analyze => fate::judge_plan(before, outcome.completed(), ending),
        };
        outcome.set_fates(&fates.completed, fates.unfinished);
        let target = run.target.clone();
        match answered {
            Ok(()) => *self = Link::Open { target, connection },
            Err(error) => {
                let text = format!("the SQL session ended: {error}");
                let hint = match fates.has_lost_block {
                    true => "Run ROLLBACK to go on.".to_owned(),
                    false => format!("The next statement will run in {NEW_SESSION}."),
                };
                let message = ServerMessage::new("FATAL", &text);
                outcome.error = Some(ServerMessage { hint: Some(hint), ..message });
                if let Some(fate) = fates.unfinished
                    && fates.has_lost_block
                {
                    *self = Link::Lost { target, fate };
                }
            }
        }
        Ok(outcome)
    }

    /// Notices a session that has ended since the last run.
    fn detect_loss(&mut self) -> Result<(), ApiError> {
        let Link::Open { target, connection } = self else { return Ok(()) };
        if !connection.is_closed() {
            return Ok(());
        }
        if connection.transaction() == TransactionStatus::Idle {
            *self = Link::Closed;
            let reason = format!("the SQL session ended; run the statement again in {NEW_SESSION}");
            return Err(ApiError::Conflict(reason));
        }
        *self = Link::Lost { target: target.clone(), fate: Fate::RolledBack };
        Ok(())
    }

    /// Takes out the connection to `wanted`, or opens one. A failure leaves the link unchanged.
    async fn take_connection(
        &mut self,
        login: &Login,
        wanted: &Target,
        outcome: &mut Outcome,
    ) -> Result<Box<Connection>, ApiError> {
        if let Some(Transaction { target, .. }) = self.transaction()
            && target != *wanted
        {
            let Target { node, database } = target;
            return Err(ApiError::Conflict(format!(
                "a transaction is open in database \"{database}\" on node {node}; end it first"
            )));
        }
        if self.target() != Some(wanted) {
            let connection = Box::new(login.connect(wanted, &[]).await?);
            if self.target().is_some() {
                let text = format!("this is {NEW_SESSION}");
                outcome.push_notice(ServerMessage::new("NOTICE", &text));
            }
            *self = Link::Open { target: wanted.clone(), connection };
        }
        match std::mem::take(self) {
            Link::Open { connection, .. } => Ok(connection),
            Link::Closed | Link::Lost { .. } => unreachable!("the link has a target"),
        }
    }
}

async fn parse(run: &Run, has_legacy_strings: bool) -> Result<Vec<Step>, ApiError> {
    let sql = run.sql.clone();
    let parsing = tokio::task::spawn_blocking(move || match has_legacy_strings {
        true => Step::parse_all(&syntax::legacy_strings::to_escape_strings(&sql)),
        false => Step::parse_all(&sql),
    });
    parsing.await.map_err(|error| ApiError::Unavailable(error.to_string()))
}

/// Answers a run while the transaction block is lost.
fn end_lost_block(fate: Fate, mode: Mode, steps: &[Step]) -> Result<Outcome, ApiError> {
    if mode != Mode::Run || steps != [Step::Rollback { chain: false }] {
        let what = match fate == Fate::RolledBack {
            true => "its transaction was rolled back",
            false => "its transaction may have committed",
        };
        let reason = format!("the SQL session ended, and {what}; run ROLLBACK alone to go on");
        return Err(ApiError::Conflict(reason));
    }
    let mut outcome = Outcome::default();
    let text = format!("the next statement will run in {NEW_SESSION}");
    outcome.push_notice(ServerMessage::new("NOTICE", &text));
    outcome.complete("ROLLBACK".to_owned());
    outcome.set_fates(&[Some(fate)], None);
    Ok(outcome)
}

async fn send(
    connection: &mut Connection,
    run: &Run,
    steps: &[Step],
    outcome: &mut Outcome,
) -> Result<(), Error> {
    match run.mode {
        Mode::Run => connection.run_script(&run.sql, outcome).await,
        Mode::Explain => explain(connection, EXPLAIN, &run.sql, outcome).await,
        // Such a statement has nothing to roll back, and fails after BEGIN.
        Mode::Analyze if steps == [Step::PastRead] => {
            explain(connection, ANALYZE, &run.sql, outcome).await
        }
        Mode::Analyze => analyze(connection, &run.sql, outcome).await,
    }
}

/// EXPLAIN is sent with the extended protocol, so that a second statement in the text is rejected
/// instead of executed.
async fn explain(
    connection: &mut Connection,
    prefix: &str,
    sql: &str,
    outcome: &mut Outcome,
) -> Result<(), Error> {
    connection.run_statement(&format!("{prefix}{sql}"), &[], outcome).await?;
    if let Some(error) = &mut outcome.error {
        error.position = error.position.and_then(|at| at.checked_sub(prefix.len() as u32));
    }
    Ok(())
}

/// Runs the statement for its plan, and rolls it back.
async fn analyze(
    connection: &mut Connection,
    sql: &str,
    outcome: &mut Outcome,
) -> Result<(), Error> {
    let is_in_block = connection.transaction() != TransactionStatus::Idle;
    let (begin, undo) = match is_in_block {
        true => (
            "SAVEPOINT quorate_console",
            "ROLLBACK TO quorate_console; RELEASE SAVEPOINT quorate_console",
        ),
        false => ("BEGIN", "ROLLBACK"),
    };
    let mut begun = Outcome::default();
    connection.run_script(begin, &mut begun).await?;
    if begun.error.is_some() {
        outcome.error = begun.error;
        return Ok(());
    }
    explain(connection, ANALYZE, sql, outcome).await?;
    let mut undone = Outcome::default();
    connection.run_script(undo, &mut undone).await?;
    match undone.error {
        // The caller drops the connection, and that rolls back too.
        Some(_) => Err(Error::Protocol("the statement could not be rolled back")),
        None => Ok(()),
    }
}

async fn send_cancels(login: &Login, target: &Target, key: CancelKey) {
    for _ in 0..CANCEL_ATTEMPTS {
        let next = Instant::now() + CANCEL_INTERVAL;
        if let Ok(Err(error)) = tokio::time::timeout_at(next, login.cancel(target, &key)).await {
            tracing::debug!(%error, "could not cancel a console statement");
        }
        tokio::time::sleep_until(next).await;
    }
}
