//! Takes the transaction's snapshot and builds the context of each statement.

use std::sync::Arc;
use std::time::Duration;

use catalog::Catalog;
use protocol::ClusterVersion;
use types::{SqlError, SqlResult};

use crate::errors;
use crate::execution::environment::{StatementEnvironment, StatementScope};
use crate::execution::lock_visibility::{catch_up, may_cross_ddl, move_past_ddl, stale_schema};
use crate::services::interruptible;
use crate::services::node::TransactionLimits;
use crate::services::snapshots::Age;
use crate::session::Session;
use crate::session::block::{Block, BlockKind};
use crate::session::portal::PortalState;
use crate::session::table_locks::Wait;
use crate::settings::Concurrency;
use crate::transaction::Transaction;

impl Session {
    /// Takes the snapshot if the transaction has none yet, and makes the statement's environment.
    pub async fn environment(&mut self) -> SqlResult<Arc<StatementEnvironment>> {
        let open = self.block.as_ref().and_then(|block| block.transaction.as_ref());
        let is_behind = |open: &&Arc<Transaction>| match open.is_read_committed() {
            true => !self.is_snapshot_current,
            false => open.lock_horizon.is_pending(),
        };
        if open.filter(is_behind).is_some() && !self.functions.is_active() {
            Box::pin(self.catch_up_with_locks()).await?;
        }
        self.is_snapshot_current = true;
        let (services, cell) = (Arc::clone(&self.services), Arc::clone(&self.cell));
        let last_commit = self.state.last_commit;
        let age = services.config.transaction_age;
        let mut lost = self.retry.take_conflict_key();
        let reads_on =
            self.portals.iter().any(|(_, portal)| matches!(portal.state, PortalState::Running(_)));
        let begins = self.block.is_none();
        self.ensure_block();
        let block = self.block.as_mut().expect("opened above");
        if block.begun.elapsed() >= age {
            return Err(errors::transaction_too_old(age));
        }
        lost.take_if(|_| block.transaction.is_some());
        let is_first = block.transaction.is_none();
        if is_first {
            if block.read_only && block.age == Age::Now {
                let staleness = cell.with_settings(|settings| settings.max_staleness_millis());
                if staleness > 0 {
                    block.age = Age::AtMost(Duration::from_millis(staleness));
                }
            }
            let concurrency = match cell.with_settings(|settings| settings.concurrency()) {
                Concurrency::ReadCommitted if block.age != Age::Now => Concurrency::Locking,
                concurrency => concurrency,
            };
            if concurrency != Concurrency::Optimistic {
                services.require_version(ClusterVersion::V2, "quorate.concurrency = locking")?;
            }
            let cluster_version = services.node.cluster_version();
            let snapshot = std::pin::pin!(services.snapshot(block.age, last_commit));
            let tau_start =
                interruptible::check_on_wake(snapshot, || self.governor.check()).await?;
            let transaction = Arc::new(
                Transaction::new(
                    None,
                    tau_start,
                    block.serializable,
                    block.kind == BlockKind::Explicit,
                    Arc::clone(&services.storage),
                    TransactionLimits {
                        may_spill: services.allows(ClusterVersion::V2),
                        ..services.config.limits
                    },
                )
                .with_cluster_version(cluster_version)
                .with_concurrency(concurrency),
            );
            if matches!(block.age, Age::At(_)) {
                transaction.pin_past();
            }
            if block.age != Age::Now {
                services.check_snapshot_retained(tau_start)?;
                transaction.lock_horizon.set_age(block.age);
            }
            block.catalog =
                Some(cell.temporary.over(services.catalog_of(cell.database_oid(), tau_start)?));
            block.transaction = Some(transaction);
        }
        let locked = block.transaction.as_ref().filter(|transaction| transaction.take_refreshes());
        if let Some(transaction) = locked
            && !reads_on
        {
            // The snapshot is older than the lock. It stays if something was read that has changed since.
            transaction.refresh()?;
            Box::pin(services.wait_until_past(transaction.tau_start())).await;
        }
        // A fresh snapshot has every change of privileges that was acknowledged.
        if let Some(catalog) = block.catalog.as_mut().filter(|_| !is_first || block.age != Age::Now)
        {
            services.apply_present_access(catalog, block.age)?;
        }
        block.statements += 1;
        let transaction_timeout = block.timeout(&cell);
        let scope = StatementScope {
            transaction: Arc::clone(block.transaction.as_ref().expect("set above")),
            catalog: Arc::clone(block.catalog.as_ref().expect("set above")),
            transaction_time: block.started_at,
            statement_time: if begins { block.started_at } else { services.now() },
            read_only: block.read_only,
            may_flush: block.savepoints.is_empty(),
            transaction_deadline: block.begun + age,
            constraint_timing: block.constraint_timing.clone(),
            may_commit: block.kind == BlockKind::Implicit
                && !self.simple_query.is_multi_statement(),
        };
        self.governor.set_transaction_deadline(transaction_timeout);
        // The block keeps the large, unshared value out of this function's future.
        let environment = {
            let mut new = StatementEnvironment::new(services, cell, self.handle.clone(), scope);
            new.transaction_timeout = transaction_timeout;
            if let Some((role, name)) = self.functions.role() {
                new.fix_role(*role);
                new.current_role_name = Arc::clone(name);
            }
            Arc::new(new)
        };
        if environment.transaction.is_locking() {
            return Ok(environment);
        }
        // A transaction that begins just after a conflict is probably the retry.
        if let Some(key) = lost.filter(|_| !environment.read_only) {
            Box::pin(self.wait_for_lock(environment.refresh_with_permits(&[key]))).await?;
        }
        if let Some(ids) = self.lock_retry.take_ids().filter(|_| !environment.read_only) {
            Box::pin(self.lease_ids(&environment, ids, Wait::UntilFree)).await?;
            return Box::pin(self.environment()).await;
        }
        Ok(environment)
    }

    /// As [`statement_environment`], but reuses the environment of the statement's previous
    /// protocol message if it is still valid.
    pub async fn reused_environment(&mut self) -> SqlResult<Arc<StatementEnvironment>> {
        let transaction = self.block.as_ref().and_then(|block| block.transaction.as_ref());
        let fits = |found: &Arc<StatementEnvironment>| {
            transaction.is_some_and(|transaction| Arc::ptr_eq(transaction, &found.transaction))
                && !self.services.has_newer_access(&found.catalog)
        };
        match self.extended_query.take_environment().filter(fits) {
            Some(found) => Ok(found),
            None => self.environment().await,
        }
    }

    /// The start time of the statement that the next message belongs to.
    pub fn statement_time(&self) -> i64 {
        self.extended_query.statement_time().unwrap_or_else(|| self.services.now())
    }

    /// Brings the privileges of the open transaction up to date, for a check that is made without an environment.
    pub fn apply_present_access(&mut self) -> SqlResult<()> {
        match &mut self.block {
            Some(Block { catalog: Some(catalog), age, .. }) => {
                self.services.apply_present_access(catalog, *age)
            }
            Some(_) | None => Ok(()),
        }
    }

    /// The open transaction's catalog, or the latest one outside a transaction.
    pub fn current_catalog(&self) -> SqlResult<Arc<Catalog>> {
        match self.block.as_ref().and_then(|block| block.catalog.clone()) {
            Some(catalog) => Ok(catalog),
            None => {
                let (services, database) = (&self.services, self.cell.database_oid());
                let shared = services.latest_catalog(database)?;
                Ok(self.cell.temporary.over(shared))
            }
        }
    }

    /// Whether no running portal and no new temporary object depends on the transaction's catalog.
    pub(super) fn may_reload_catalog(&self) -> bool {
        self.block.as_ref().is_some_and(|block| !block.defines_temporary)
            && !self.portals.iter().any(|(_, one)| matches!(one.state, PortalState::Running(_)))
    }

    /// Whether a statement may be retried because it failed with a snapshot older than its lock
    /// horizon.
    pub fn may_retry_stale_read(&self, error: &SqlError) -> bool {
        let transaction = self.block.as_ref().and_then(|block| block.transaction.as_ref());
        self.may_retry_after(error)
            && transaction.is_some_and(|open| open.lock_horizon.wanted() > open.tau_start())
    }

    /// Declares that the client's statement uses no relation, so a function that it calls may replace the catalog.
    pub fn unpin_catalog(&self, environment: &StatementEnvironment) {
        environment.catalog_pin.set_free(!self.functions.is_active());
    }

    /// Catches up with advisory locks, or under READ COMMITTED with all commits. No statement that
    /// uses relations may be running.
    pub async fn catch_up_with_locks(&mut self) -> SqlResult<()> {
        let Some(block) = &self.block else { return Ok(()) };
        let Some((transaction, catalog)) = block.transaction.clone().zip(block.catalog.clone())
        else {
            return Ok(());
        };
        if transaction.is_read_committed() {
            if !self.functions.is_active() {
                self.refresh_snapshot(&transaction).await?;
            }
            return self.follow_catalog(&transaction);
        }
        let may_reload = self.may_reload_catalog();
        let services = Arc::clone(&self.services);
        let work = move || {
            let horizon = transaction.lock_horizon.wanted();
            if may_reload
                && may_cross_ddl(&services, &transaction)
                && let Some(reloaded) = move_past_ddl(&services, &transaction, &catalog, horizon)?
            {
                return Ok(Some(reloaded));
            }
            catch_up(&services, &transaction, &catalog)?.then_some(None).ok_or_else(stale_schema)
        };
        if let Some(reloaded) = self.run_blocking(work).await?
            && let Some(block) = &mut self.block
        {
            block.reload_catalog(self.cell.temporary.over(reloaded));
        }
        Ok(())
    }
}
