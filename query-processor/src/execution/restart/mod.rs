//! The one loop that runs a statement again within its transaction, for clients and for functions.
//!
//! ```text
//!   prepare ──▶ mark ──▶ execute ──▶ confirm collected locks ──▶ result
//!      ▲                                        │ Restart
//!      └──────── roll back to the mark ◀────────┘
//! ```
//!
//! Every [`Restart`] takes the same [undo](Mark::roll_back), so the client sees the effects of the
//! last execution only. The exception is sequences, which advance in each.

pub mod forced;

use std::sync::Arc;

use bytes::Bytes;
use locks::Mode;
use planner::plan::Statement;
use types::SqlResult;

use crate::execution::environment::StatementEnvironment;
use crate::execution::locking::attempt::{Awaited, Runner};
use crate::execution::locking::collection::Collection;
use crate::execution::locking::tables::Changes;
use crate::execution::mark::{Mark, not_repeatable};
use crate::execution::restart::forced::Forced;
use crate::execution::routines::session_requests::Operation;

/// A statement that keeps being restarted fails with 40001 after this many executions.
pub const MAXIMUM_ATTEMPTS: usize = 1_000;

/// Why a statement runs again.
pub enum Restart {
    /// A row that it has locked has changed since its snapshot.
    Outdated,
    /// These locks are busy, and its thread must not block.
    WaitFor(Vec<Bytes>, Mode, Awaited),
    /// Its collected locks were not confirmed. It runs again on the same snapshot, as if for the first
    /// time.
    RowByRow,
    /// In optimistic mode, it was about to write this hot key without the key's row lock.
    HotKey(Bytes),
    /// It has waited for a table lock, whose holders have made these changes.
    TablesChanged(Changes),
}

/// How the next execution of a statement runs.
pub enum Next {
    /// Nothing can restart it.
    Once,
    /// It takes row locks.
    Locking(Runner),
    /// It stops at a hot key.
    Optimistic,
    /// It cannot run yet, and is prepared again.
    Prepare(Option<Restart>),
}

/// A planned statement of a client or of a function.
pub trait Restartable {
    type Output;

    /// The environment and the plan of the next execution. Only `prepare` and `restore` change them.
    fn current(&self) -> (&Arc<StatementEnvironment>, &Statement);

    /// Waits for what `restart` names, takes the snapshot and the table locks, and plans the statement
    /// again if the catalog has changed.
    async fn prepare(&mut self, restart: Option<Restart>) -> SqlResult<Next>;

    /// Runs the statement. Unless it runs once, it must have taken all its locks on return.
    async fn execute(&mut self) -> SqlResult<Self::Output>;

    /// Calls [`Collection::finish`] on a thread that may block.
    async fn confirm(&mut self, collection: Collection) -> SqlResult<()>;

    /// Has the session perform its part of the undo.
    async fn restore(&mut self, operation: Operation) -> SqlResult<()>;
}

pub async fn run<S: Restartable>(statement: &mut S) -> SqlResult<S::Output> {
    let (mut restart, mut collects, mut is_first) = (None, true, true);
    for _ in 0..MAXIMUM_ATTEMPTS {
        let runner = match statement.prepare(restart.take()).await? {
            Next::Once => return statement.execute().await,
            Next::Locking(runner) => Some(runner),
            Next::Optimistic => None,
            Next::Prepare(reason) => {
                restart = reason;
                continue;
            }
        };
        let (environment, plan) = statement.current();
        let environment = Arc::clone(environment);
        let forced = std::mem::take(&mut is_first).then(|| Forced::begin(&environment, plan));
        let mark = Mark::for_restart(&environment);
        let collection = runner.and_then(|runner| {
            environment.attempt.begin(runner);
            collects.then(|| Collection::begin(&environment)).flatten()
        });
        let result = statement.execute().await;
        if let Some(collection) = collection {
            statement.confirm(collection).await.inspect_err(|_| environment.attempt.forget())?;
        }
        if let Some(key) = environment.transaction.stop_queueing() {
            environment.attempt.restart(Restart::HotKey(key));
        }
        if let Some(forced) = forced.flatten() {
            forced.restart(&environment, &mark, result.is_ok());
        }
        let Some(reason) = environment.attempt.end() else { return result };
        drop(result);
        environment.check_interrupts_now()?;
        metrics::counter!("quorate_statement_restarts_total")
            .increment(u64::from(runner.is_some()));
        if let Some(operation) = mark.roll_back(&environment)? {
            statement.restore(operation).await?;
        }
        collects &= !matches!(reason, Restart::RowByRow);
        restart = Some(reason);
    }
    Err(not_repeatable())
}
