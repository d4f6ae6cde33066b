//! Statements after an advisory lock see what its earlier holders committed.
//!
//! Taking a lock records a *horizon*: a timestamp that covers the commits of all earlier holders. The statement that takes
//! the lock keeps its snapshot, as in PostgreSQL. The next statement, of the client or of a volatile function, catches up:
//!
//! | between the snapshot and the horizon | then |
//! | --- | --- |
//! | nothing that the transaction has read changed | the snapshot moves to the horizon |
//! | something changed, or there were too many reads to tell | the snapshot stays; a later read that differs at the horizon gets 40001 |
//! | the schema changed | snapshot and catalog move if nothing depends on the old catalog; otherwise 40001 |
//!
//! In each case the transaction sees one consistent snapshot, so its isolation level holds.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use catalog::Catalog;
use protocol::Timestamp;
use types::{SqlError, SqlResult, sqlstate};

use crate::client_session::Session;
use crate::environment::StatementEnvironment;
use crate::inner;
use crate::past_reads::Age;
use crate::portal::PortalState;
use crate::services::Services;
use crate::transaction::Transaction;

/// How far a transaction's reads must reach because of its advisory locks.
#[derive(Default)]
pub struct LockHorizon {
    /// The horizon of the latest lock.
    wanted: AtomicU64,
    /// The horizon that statements have caught up with.
    enforced: AtomicU64,
    /// AS OF SYSTEM TIME asks for the past, whatever is locked.
    is_ignored: AtomicBool,
}

impl LockHorizon {
    pub fn raise(&self, horizon: Timestamp) {
        if !self.is_ignored.load(Ordering::Relaxed) {
            self.wanted.fetch_max(horizon.0, Ordering::Relaxed);
        }
    }

    pub fn set_age(&self, age: Age) {
        self.is_ignored.store(matches!(age, Age::At(_)), Ordering::Relaxed);
    }

    pub fn wanted(&self) -> Timestamp {
        Timestamp(self.wanted.load(Ordering::Relaxed))
    }

    pub fn is_pending(&self) -> bool {
        self.wanted().0 > self.enforced.load(Ordering::Relaxed)
    }

    /// The timestamp at which a read as of `snapshot` must give the same result, if any.
    pub fn beyond(&self, snapshot: Timestamp) -> Option<Timestamp> {
        Some(Timestamp(self.enforced.load(Ordering::Relaxed))).filter(|horizon| *horizon > snapshot)
    }

    fn enforce(&self, horizon: Timestamp) {
        self.enforced.store(horizon.0, Ordering::Relaxed);
    }
}

/// Whether a running statement may use relations of the present catalog. Pinned unless known otherwise.
#[derive(Default)]
pub struct CatalogPin {
    is_free: AtomicBool,
}

impl CatalogPin {
    fn is_free(&self) -> bool {
        self.is_free.load(Ordering::Relaxed)
    }

    /// The pin for a function that the statement calls.
    pub fn inherited(&self) -> CatalogPin {
        CatalogPin { is_free: AtomicBool::new(self.is_free()) }
    }

    /// Pins the catalog until the guard is dropped.
    pub fn hold(&self) -> PinGuard<'_> {
        PinGuard { pin: self, was_free: self.is_free.swap(false, Ordering::Relaxed) }
    }

    /// Pins the catalog if the plan uses relations.
    pub fn hold_for(&self, plan: &planner::plan::Statement) -> Option<PinGuard<'_>> {
        (!plan.relations.is_empty()).then(|| self.hold())
    }
}

pub struct PinGuard<'a> {
    pin: &'a CatalogPin,
    was_free: bool,
}

impl Drop for PinGuard<'_> {
    fn drop(&mut self) {
        self.pin.is_free.store(self.was_free, Ordering::Relaxed);
    }
}

fn stale_schema() -> SqlError {
    SqlError::new(
        sqlstate::SERIALIZATION_FAILURE,
        "schema has been updated by another transaction (OC001)",
    )
    .detail("The schema changed between the transaction's snapshot and its advisory lock.")
    .hint("Retry the transaction. Take the lock in its first statement to avoid this error.")
}

/// Catches up under the present catalog; `false` if this database's schema has changed. May block.
fn catch_up(services: &Services, transaction: &Transaction, catalog: &Catalog) -> SqlResult<bool> {
    let (snapshot, horizon) = (transaction.tau_start(), transaction.lock_horizon.wanted());
    if horizon > snapshot {
        services.block_on(services.until_certain(horizon));
        let checked = transaction.lock_horizon.beyond(snapshot);
        let since = checked.unwrap_or(snapshot);
        if services.storage.catalog_changed_at() > since {
            // Roles may have changed even if the database's own objects have not, so the snapshot stays.
            let schema_at = |tau| services.own_descriptors(catalog.database, tau);
            if schema_at(since)? != schema_at(horizon)? {
                return Ok(false);
            }
        } else if checked.is_none() {
            transaction.try_move_snapshot(horizon)?;
        }
    }
    transaction.lock_horizon.enforce(horizon);
    Ok(true)
}

/// Moves the snapshot past DDL and returns the new catalog; `None` if the transaction depends on the old one. May block.
fn move_past_ddl(
    services: &Services,
    transaction: &Transaction,
    old: &Catalog,
) -> SqlResult<Option<Arc<Catalog>>> {
    let horizon = transaction.lock_horizon.wanted();
    if !transaction.has_only_read() {
        return Ok(None);
    }
    let tables = transaction.tables.tables_read();
    let new = services.catalog_of(old.database, horizon)?;
    let is_unchanged = |table| old.relation_of_table(table) == new.relation_of_table(table);
    if !tables.into_iter().all(is_unchanged) || !transaction.try_move_snapshot(horizon)? {
        return Ok(None);
    }
    services.block_on(services.until_certain(horizon));
    transaction.lock_horizon.enforce(horizon);
    Ok(Some(new))
}

fn may_cross_ddl(services: &Services, transaction: &Transaction) -> bool {
    services.storage.catalog_changed_at().min(transaction.lock_horizon.wanted())
        > transaction.tau_start()
}

impl StatementEnvironment {
    /// Catches up with advisory locks before a statement of a volatile function.
    pub fn catch_up_with_locks(&self) -> SqlResult<()> {
        if !self.transaction.lock_horizon.is_pending() {
            return Ok(());
        }
        if self.catalog_pin.is_free() && may_cross_ddl(&self.services, &self.transaction) {
            // Only the session can replace the catalog.
            return inner::ask(self, inner::Wanted::CatchUp).map(drop);
        }
        catch_up(&self.services, &self.transaction, &self.catalog)?
            .then_some(())
            .ok_or_else(stale_schema)
    }
}

impl Session {
    fn has_running_portal(&self) -> bool {
        self.portals.iter().any(|(_, portal)| matches!(portal.state, PortalState::Running(_)))
    }

    /// Whether a statement failed with this error because its snapshot was behind a lock, and may run again.
    pub fn may_retry_stale_read(&self, error: &SqlError) -> bool {
        let transaction = self.block.as_ref().and_then(|block| block.transaction.as_ref());
        self.may_repeat_after(error)
            && transaction.is_some_and(|open| open.lock_horizon.wanted() > open.tau_start())
    }

    /// Declares that the client's statement uses no relation, so a function that it calls may replace the catalog.
    pub fn unpin_catalog(&self, environment: &StatementEnvironment) {
        environment.catalog_pin.is_free.store(!self.in_function, Ordering::Relaxed);
    }

    /// Catches up with advisory locks while no statement that uses relations is running.
    pub async fn catch_up_with_locks(&mut self) -> SqlResult<()> {
        let Some(block) = &self.block else { return Ok(()) };
        let Some((transaction, catalog)) = block.transaction.clone().zip(block.catalog.clone())
        else {
            return Ok(());
        };
        let may_reload = !block.defines_temporary && !self.has_running_portal();
        let services = Arc::clone(&self.services);
        let work = move || {
            if may_reload
                && may_cross_ddl(&services, &transaction)
                && let Some(reloaded) = move_past_ddl(&services, &transaction, &catalog)?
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
