//! A client's statement in the [restart loop](crate::execution::restart): what it waits for before
//! each execution. It waits on the session's task, and so occupies no thread.

use std::sync::Arc;

use commit::snapshots::Age;
use locks::Wait;
use planner::plan::{Statement, StatementKind};
use types::SqlResult;

use crate::errors::guarded;
use crate::execution::environment::StatementEnvironment;
use crate::execution::locking::attempt::{Awaited, Runner, release_needless};
use crate::execution::locking::collection::Collection;
use crate::execution::locking::tables::{
    Changes, lock_plan, takes_row_locks, writes_redefined_table,
};
use crate::execution::locking::waits::acquire_locks;
use crate::execution::mark::not_repeatable;
use crate::execution::prepared::Prepared;
use crate::execution::restart::{self, Next, Restart, Restartable, forced};
use crate::execution::routines::session_requests::{Operation, Request};
use crate::services::distance::counted;
use crate::session::Session;
use crate::session::admission::count_writes;
use crate::session::execute::{BoundPlan, run_blocking, run_bound, run_to_end};
use crate::session::hot_keys::wait_for_turn;
use crate::session::locking::{catch_up_statement, move_past_concurrent_ddl};
use crate::session::portal::{Running, Source};
use crate::shortcuts::Shortcut;
use crate::transaction::nesting::Suspension;

/// The most hot keys for which one statement queues. It writes further ones without their locks.
const MAXIMUM_HOT_KEYS: usize = 16;

/// Whether anything could make the statement wait for a lock or run again.
pub fn may_restart(session: &Session, bound: &BoundPlan) -> bool {
    if bound.environment.transaction.is_locking() {
        return !session.block.get().is_some_and(|block| matches!(block.age(), Age::At(_)));
    }
    // Other writers wait for a transaction with a reservation, and may hold their keys' locks meanwhile.
    !matches!(bound.plan().kind, StatementKind::Select | StatementKind::Call)
        && (session.services.hot_keys.any() && Shortcut::HotKeys.is_on() || forced::has_hot_keys())
        && !session.retry.losses.has_reservation()
}

pub async fn run_restartable(
    session: &mut Session,
    prepared: &Prepared,
    bound: BoundPlan,
) -> SqlResult<Box<Running>> {
    let (hot_keys_left, locks_rows, caller) = (MAXIMUM_HOT_KEYS, false, None);
    let mut statement =
        ClientStatement { session, prepared, bound, hot_keys_left, locks_rows, caller };
    restart::run(&mut statement).await
}

struct ClientStatement<'a> {
    session: &'a mut Session,
    prepared: &'a Prepared,
    bound: BoundPlan,
    hot_keys_left: usize,
    /// Whether the execution takes row locks. No row reaches the client before all are locked.
    locks_rows: bool,
    /// The statement whose function has opened this one as a cursor. It is suspended, so that a restart
    /// does not undo its writes.
    caller: Option<Suspension>,
}

impl ClientStatement<'_> {
    /// Whether the statement is the query of a cursor, which at first only takes its locks.
    fn locks_first(&self) -> bool {
        let plan = self.bound.plan();
        plan.effects.is_interleaved && plan.has_locking_clause() && plan.only_reads()
    }

    fn replan(&mut self, environment: Arc<StatementEnvironment>) -> SqlResult<()> {
        self.bound = self.bound.clone().replanned(self.prepared, environment)?;
        Ok(())
    }

    /// Waits for what has stopped the last execution, and moves the snapshot past it.
    async fn wait(&mut self, restart: Restart) -> SqlResult<()> {
        let environment = Arc::clone(&self.bound.environment);
        let changes = match restart {
            Restart::RowByRow => return Ok(()),
            Restart::HotKey(key) => {
                let has_lock = wait_for_turn(self.session, &environment, key).await?;
                self.hot_keys_left = if has_lock { self.hot_keys_left - 1 } else { 0 };
                return Ok(());
            }
            Restart::Outdated => Changes::None,
            Restart::TablesChanged(changes) => changes,
            Restart::WaitFor(keys, mode, awaited) => {
                let (transaction, waiter) = (&environment.transaction, Arc::clone(&environment));
                let mark = transaction.locks.mark();
                let request = acquire_locks(&environment, &keys, mode, Wait::Queue);
                self.session.client.wait_for_lock(request).await?;
                if awaited != Awaited::Keys && transaction.tau_start() > environment.snapshot() {
                    let release = move || release_needless(&waiter, mark, (mode, awaited));
                    run_blocking(self.session, release).await?;
                }
                // Further rows may be locked too, and a worker waits for them without restarts.
                self.bound.leave_connection_thread();
                Changes::None
            }
        };
        let replaced = catch_up_statement(self.session, &environment, changes).await?;
        replaced.map_or(Ok(()), |replaced| self.replan(replaced))
    }

    /// Returns what to do instead of an execution that takes row locks, if anything.
    async fn lock_tables(&mut self) -> SqlResult<Option<Next>> {
        let (environment, plan) = (&self.bound.environment, self.bound.plan());
        let changes = self.session.client.wait_for_lock(lock_plan(environment, plan)).await?;
        if changes != Changes::None {
            return Ok(Some(Next::Prepare(Some(Restart::TablesChanged(changes)))));
        }
        if !takes_row_locks(plan) {
            return Ok(Some(Next::Once));
        }
        if writes_redefined_table(environment, plan)?
            && let Some(replaced) =
                Box::pin(move_past_concurrent_ddl(self.session, environment)).await?
        {
            return self.replan(replaced).map(|()| Some(Next::Prepare(None)));
        }
        Ok(None)
    }
}

impl Restartable for ClientStatement<'_> {
    type Output = Box<Running>;

    fn current(&self) -> (&Arc<StatementEnvironment>, &Statement) {
        (&self.bound.environment, self.bound.plan())
    }

    async fn prepare(&mut self, restart: Option<Restart>) -> SqlResult<Next> {
        (self.locks_rows, self.caller) = (false, None);
        let keeps_tables = matches!(restart, Some(Restart::RowByRow));
        if let Some(restart) = restart {
            Box::pin(self.wait(restart)).await?;
        }
        let is_locking = self.bound.environment.transaction.is_locking();
        if !is_locking && self.hot_keys_left == 0 {
            return Ok(Next::Once);
        }
        if is_locking
            && !keeps_tables
            && let Some(instead) = self.lock_tables().await?
        {
            return Ok(instead);
        }
        let transaction = &self.bound.environment.transaction;
        self.caller = self.session.functions.is_active().then(|| transaction.suspend_statement());
        if !is_locking {
            transaction.queue_on_hot_keys(&self.session.services.hot_keys);
            return Ok(Next::Optimistic);
        }
        self.locks_rows = true;
        if self.locks_first() {
            self.bound.leave_connection_thread();
        }
        Ok(Next::Locking(if self.bound.is_inline() { Runner::Connection } else { Runner::Thread }))
    }

    async fn execute(&mut self) -> SqlResult<Box<Running>> {
        let running = run_bound(self.session, self.bound.clone()).await?;
        match self.locks_rows {
            true if executor::locks_at_fetch(self.bound.plan()) => Ok(running),
            true if self.locks_first() => Box::pin(lock_rows_first(self.session, running)).await,
            true => Box::pin(run_to_end(self.session, running)).await,
            false => Ok(running),
        }
    }

    async fn confirm(&mut self, collection: Collection) -> SqlResult<()> {
        if !collection.is_unconfirmed() {
            return Ok(());
        }
        if self.bound.is_inline() {
            let Session { services, cell, .. } = &*self.session;
            return guarded(counted(services, cell, || collection.finish()));
        }
        Box::pin(run_blocking(self.session, || collection.finish())).await
    }

    async fn restore(&mut self, operation: Operation) -> SqlResult<()> {
        let (reply, answer) = std::sync::mpsc::sync_channel(1);
        self.session.functions.handler()(self.session, Request { operation, reply }).await;
        answer.try_recv().map_err(|_| not_repeatable())?.map(drop)
    }
}

async fn lock_rows_first(
    session: &mut Session,
    mut running: Box<Running>,
) -> SqlResult<Box<Running>> {
    let lock = move || {
        if let Source::Plan { execution, .. } = &mut running.source {
            execution.get_mut().run_early(false)?;
        }
        Ok(running)
    };
    let running = run_blocking(session, lock).await?;
    count_writes(session).map(|()| running)
}
