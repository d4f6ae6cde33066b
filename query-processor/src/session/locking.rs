//! Runs the statements of a locking transaction: a snapshot for each, table locks, waits and restarts.

use std::sync::Arc;

use ddl::DdlEffects;
use locks::{Mode, Wait};
use protocol::Timestamp;
use protocol::threshold::Threshold;
use protocol::transaction::{Refusal, SchemaUse};
use types::{Oid, SqlResult};

use crate::errors;
use crate::execution::environment::StatementEnvironment;
use crate::execution::lock_visibility::{move_past_ddl, stale_schema};
use crate::execution::locking::attempt::{MAXIMUM_ATTEMPTS, Restart, Runner, not_repeatable};
use crate::execution::locking::tables::{Changes, is_lockable, table_mode, takes_row_locks};
use crate::execution::prepared::Prepared;
use crate::services::commit::CommitFailure;
use crate::services::commit::revalidation::Invalid;
use crate::services::commit::submit::{new_commit_id, request_at};
use crate::services::interruptible;
use crate::services::snapshots::Age;
use crate::session::execute::Ready;
use crate::session::portal::Running;
use crate::session::{READ_AHEAD_BYTES, Session};
use crate::transaction::Transaction;
use crate::transaction::concurrency::rows_of;

/// COMMIT validates up to this many claims on the connection task, if the transaction is also
/// younger than a second.
const INLINE_CLAIMS: Threshold = Threshold::new(64, 1..=4);

impl Session {
    /// Awaits a lock request. Meanwhile the socket is read, so that a client that goes away cancels the wait.
    pub async fn wait_for_lock<T>(
        &mut self,
        request: impl Future<Output = SqlResult<T>>,
    ) -> SqlResult<T> {
        let mut request = std::pin::pin!(request);
        loop {
            let may_read = !self.lifecycle.is_disconnected()
                && self.connection.buffered_bytes() < READ_AHEAD_BYTES;
            tokio::select! {
                biased;
                done = &mut request => return done,
                read = self.connection.read_more(), if may_read => {
                    if !matches!(read, Ok(true)) {
                        self.lifecycle.disconnect();
                        self.handle.cancel_statement();
                    }
                }
            }
        }
    }

    /// Gives a READ COMMITTED transaction a snapshot with everything that was acknowledged so far.
    pub(super) async fn refresh_snapshot(&mut self, transaction: &Transaction) -> SqlResult<()> {
        let least = self
            .state
            .last_commit
            .max(transaction.tau_start())
            .max(transaction.lock_horizon.wanted());
        let fresh = std::pin::pin!(self.services.fresh_snapshot(least));
        transaction
            .read_up_to(interruptible::check_on_wake(fresh, || self.governor.check()).await?);
        transaction.timestamps().into_iter().for_each(|mut all| all.note_refresh());
        Ok(())
    }

    /// Brings the catalog up to the snapshot of a READ COMMITTED transaction, unless that has DDL of its own.
    pub fn follow_catalog(&mut self, transaction: &Transaction) -> SqlResult<()> {
        let Some(mut timestamps) = transaction.timestamps() else { return Ok(()) };
        let (services, latest) = (&self.services, transaction.tau_start());
        if !self.functions.is_active() {
            timestamps.begin_client_statement(latest);
        }
        if latest.min(services.storage.catalog_changed_at()) > timestamps.catalog() {
            let Some(block) = self.block.as_mut().filter(|_| !timestamps.has_own_ddl()) else {
                return Ok(());
            };
            let shared = services.catalog_of(self.cell.database_oid(), latest)?;
            block.reload_catalog(self.cell.temporary.over(shared));
        }
        timestamps.set_catalog(latest);
        Ok(())
    }

    /// Moves a statement that has not run, or was undone, past the commits that it waited for. Returns a new environment if
    /// the catalog has changed.
    pub async fn catch_up_statement(
        &mut self,
        environment: &StatementEnvironment,
        changes: Changes,
    ) -> SqlResult<Option<Arc<StatementEnvironment>>> {
        let transaction = &environment.transaction;
        transaction.read_up_to(self.services.readable_up_to());
        self.follow_catalog(transaction)?;
        if Arc::ptr_eq(&self.current_catalog()?, &environment.catalog) {
            environment.set_snapshot(transaction.tau_start());
            transaction
                .timestamps()
                .into_iter()
                .for_each(|all| environment.attempt.set_catalog_at(all.catalog()));
            return if changes == Changes::Definitions { Err(stale_schema()) } else { Ok(None) };
        }
        self.replace_environment(environment).await.map(Some)
    }

    /// Moves a REPEATABLE READ or SERIALIZABLE transaction past DDL on a table that it is about to write, which would fail its
    /// COMMIT. `None` if the transaction has written, or has read something that changed.
    async fn move_past_definitions(
        &mut self,
        environment: &Arc<StatementEnvironment>,
    ) -> SqlResult<Option<Arc<StatementEnvironment>>> {
        if self.functions.is_active() || !self.may_reload_catalog() {
            return Ok(None);
        }
        let horizon =
            self.services.readable_up_to().max(environment.transaction.lock_horizon.wanted());
        let old = Arc::clone(environment);
        let work = move || move_past_ddl(&old.services, &old.transaction, &old.catalog, horizon);
        let reloaded = self.run_blocking(work).await?;
        let Some((reloaded, block)) = reloaded.zip(self.block.as_mut()) else { return Ok(None) };
        block.reload_catalog(self.cell.temporary.over(reloaded));
        self.replace_environment(environment).await.map(Some)
    }

    /// A new environment for the same statement, with the transaction's current catalog.
    async fn replace_environment(
        &mut self,
        environment: &StatementEnvironment,
    ) -> SqlResult<Arc<StatementEnvironment>> {
        self.is_snapshot_current = true;
        let mut replaced = self.environment().await?;
        if let Some(replaced) = Arc::get_mut(&mut replaced) {
            (replaced.deadline, replaced.statement_time) =
                (environment.deadline, environment.statement_time);
            replaced.inherit_view(environment);
        }
        Ok(replaced)
    }

    pub(super) async fn run_locking(
        &mut self,
        prepared: &Prepared,
        mut ready: Ready,
    ) -> SqlResult<Box<Running>> {
        if self.block.as_ref().is_some_and(|block| matches!(block.age, Age::At(_))) {
            return self.run_ready(ready).await;
        }
        for _ in 0..MAXIMUM_ATTEMPTS {
            let environment = Arc::clone(&ready.environment);
            let changes = self.wait_for_lock(environment.lock_plan(&ready.plan)).await?;
            if changes == Changes::None {
                if !takes_row_locks(&ready.plan) {
                    return self.run_ready(ready).await;
                }
                if environment.writes_redefined_table(&ready.plan)?
                    && let Some(replaced) =
                        Box::pin(self.move_past_definitions(&environment)).await?
                {
                    ready = ready.planned_again(prepared, replaced)?;
                    continue;
                }
                match self.attempt(ready.clone()).await? {
                    Ok(running) => return Ok(running),
                    Err(Restart::Outdated) => {}
                    Err(Restart::WaitFor(keys, mode)) => {
                        self.wait_for_lock(environment.acquire(&keys, mode, Wait::Queue)).await?;
                    }
                }
            }
            if let Some(replaced) = Box::pin(self.catch_up_statement(&environment, changes)).await?
            {
                ready = ready.planned_again(prepared, replaced)?;
            }
        }
        Err(not_repeatable())
    }

    /// Runs a statement to its end, so that no row is sent before all are locked.
    async fn attempt(&mut self, ready: Ready) -> SqlResult<Result<Box<Running>, Restart>> {
        let environment = Arc::clone(&ready.environment);
        // For a function's cursor, an undo must keep the writes of the calling statement.
        let _caller =
            self.functions.is_active().then(|| environment.transaction.suspend_statement());
        let start = environment.begin_attempt(if ready.plan.is_trivial {
            Runner::Connection
        } else {
            Runner::Thread
        });
        let result = match self.run_ready(ready).await {
            Ok(running) => Box::pin(self.run_to_end(running)).await,
            Err(error) => Err(error),
        };
        match environment.attempt.end() {
            None => result.map(Ok),
            Some(restart) => environment.undo_attempt(&start).map(|()| Err(restart)),
        }
    }

    /// Takes table locks for a utility statement. Returns `false` if the catalog changed meanwhile:
    /// the caller must then resolve its names again in a new environment.
    pub async fn lock_relations(
        &mut self,
        environment: &StatementEnvironment,
        relations: &[(Oid, Mode)],
        wait: Wait,
    ) -> SqlResult<bool> {
        let mut changes = Changes::None;
        for (oid, mode) in relations {
            let Some(relation) = environment.catalog.relation(*oid).filter(|one| is_lockable(one))
            else {
                continue;
            };
            let locked = self.wait_for_lock(environment.lock_table(*oid, *mode, wait)).await?;
            changes =
                changes.max(locked.ok_or_else(|| errors::relation_is_locked(&relation.name))?);
        }
        Ok(changes == Changes::None
            || self.catch_up_statement(environment, changes).await?.is_none())
    }

    /// As [`lock_relations`], for DDL. The modes are raised so that writers wait for any change
    /// that would abort them.
    pub async fn lock_for_ddl(
        &mut self,
        environment: &StatementEnvironment,
        made: &DdlEffects,
    ) -> SqlResult<bool> {
        let modes = made.locks.modes.iter().map(|(oid, mode)| (*oid, table_mode(*mode)));
        let mut relations: std::collections::BTreeMap<Oid, Mode> = modes.collect();
        for used in made.schema.iter().filter(|used| !matches!(used, SchemaUse::Rows(_))) {
            let mode = relations.entry(used.table().0).or_insert(Mode::ShareRowExclusive);
            *mode = Mode::ShareRowExclusive.max(*mode);
        }
        let mut relations = Vec::from_iter(relations);
        made.locks.sort(&environment.catalog, &mut relations);
        self.lock_relations(environment, &relations, Wait::Queue).await
    }

    /// Validates a READ COMMITTED transaction's earlier statements up to its last snapshot. The
    /// adjudicators validate the rest at commit.
    pub(super) async fn validate_statements(
        &mut self,
        transaction: &Arc<Transaction>,
    ) -> SqlResult<Result<(), Refusal>> {
        transaction.seal();
        let tau = transaction.tau_start();
        let earlier =
            transaction.timestamps().map(|all| (all.count_before(tau), all.tables_before(tau)));
        let Some((count @ 1.., tables)) = earlier else { return Ok(Ok(())) };
        let (storage, shared) = (Arc::clone(&self.services.storage), Arc::clone(transaction));
        let validate = move || {
            let validated = shared.timestamps().map(|all| all.validate(&storage, tau));
            match validated.transpose() {
                Ok(grown) => {
                    shared.guard_grown_gaps(grown.unwrap_or_default());
                    Ok(Ok(()))
                }
                Err(Invalid::Refused(refusal)) => Ok(Err(refusal)),
                Err(Invalid::Read(error)) => Err(errors::from_read(error)),
            }
        };
        let is_short =
            self.block.as_ref().is_some_and(|block| block.begun.elapsed().as_secs() == 0);
        let validated =
            match count <= INLINE_CLAIMS.get() && is_short && !self.services.storage.is_remote() {
                true => validate()?,
                false => self.run_blocking(validate).await?,
            };
        if validated.is_err() {
            return Ok(validated);
        }
        for (since, tables) in tables {
            let mut probe =
                request_at(new_commit_id(self.services.clock.now().latest), since, Vec::new());
            // Fresh tables hold only rows that this transaction has committed ahead.
            let shared = tables.into_iter().filter(|table| !transaction.is_fresh_table(*table));
            probe.ranges.extend(shared.map(rows_of));
            if probe.ranges.is_empty() {
                continue;
            }
            match self.services.commit_ahead(probe).await {
                Ok(_) => {}
                Err(CommitFailure::Refused(refusal)) => return Ok(Err(refusal)),
                Err(CommitFailure::Unknown { .. }) => return Ok(Err(Refusal::Expired)),
            }
        }
        Ok(Ok(()))
    }

    /// Makes the next holders of the transaction's locks read past its commit, which may have an unknown outcome.
    pub(super) fn note_commit(
        &self,
        transaction: &Transaction,
        result: &Result<Timestamp, CommitFailure>,
    ) {
        match result {
            Ok(tau) => transaction.locks.raise_horizon(*tau),
            Err(CommitFailure::Unknown { .. }) => {
                transaction.locks.raise_horizon(self.services.clock.now().latest)
            }
            Err(CommitFailure::Refused(_)) => {}
        }
    }

    /// Waits until other nodes have applied this session's lock requests and releases, so that a
    /// client can rely on their order.
    pub async fn settle_locks(&mut self) {
        if let Some(handle) = self.cell.unsettled_locks() {
            Box::pin(handle.settled()).await;
        }
    }
}
