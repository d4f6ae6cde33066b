//! Statements after an advisory lock see what its earlier holders committed.
//!
//! Taking a lock records a timestamp, here called the *horizon* (unrelated to storage's horizon),
//! that covers the commits of all earlier holders. The statement that takes the lock keeps its
//! snapshot, as in PostgreSQL. The next statement, of the client or of a volatile function, catches
//! up:
//!
//! | between the snapshot and the horizon | then |
//! | --- | --- |
//! | nothing that the transaction has read changed | the snapshot moves to the horizon |
//! | something changed, or there were too many reads to track | the snapshot stays; a later read that differs at the horizon gets 40001 |
//! | the schema changed | snapshot and catalog move if nothing depends on the old catalog; otherwise 40001 |
//!
//! In each case the transaction sees one consistent snapshot, so its isolation level holds. Under
//! READ COMMITTED with locking, the next statement has a new snapshot anyway.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use catalog::{Catalog, own_changes};
use protocol::Timestamp;
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::execution::ddl::conflict_errors::object_label;
use crate::execution::environment::StatementEnvironment;
use crate::execution::locking::attempt::refresh_in_function;
use crate::execution::routines::session_requests;
use crate::services::Services;
use crate::transaction::Transaction;
use crate::transaction::read_set::Comparison;
use crate::transaction::snapshot::Validation;

/// Tracks whether the transaction's catalog may be replaced by a newer one. The catalog is
/// *pinned*, and must not be replaced, while a running statement may use its relations. It is
/// pinned by default.
#[derive(Default)]
pub struct CatalogPin {
    is_free: AtomicBool,
}

impl CatalogPin {
    pub fn set_free(&self, is_free: bool) {
        self.is_free.store(is_free, Ordering::Relaxed);
    }

    pub fn is_free(&self) -> bool {
        self.is_free.load(Ordering::Relaxed)
    }

    /// Returns a copy of this pin in its current state, pinned or free. When a statement calls a
    /// function, the function starts with such a copy of the statement's pin.
    pub fn inherited(&self) -> CatalogPin {
        CatalogPin { is_free: AtomicBool::new(self.is_free()) }
    }

    /// Keeps the transaction from switching to a newer catalog until the returned guard is dropped.
    pub fn hold(&self) -> PinGuard<'_> {
        PinGuard { pin: self, was_free: self.is_free.swap(false, Ordering::Relaxed) }
    }

    /// If the plan uses any relation, keeps the transaction from switching to a newer catalog until
    /// the returned guard is dropped.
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

pub fn stale_schema() -> SqlError {
    SqlError::new(
        sqlstate::SERIALIZATION_FAILURE,
        "schema has been updated by another transaction (OC001)",
    )
    .detail("A definition that the statement uses changed after the statement was planned.")
    .hint("Retry the transaction.")
}

/// Fails if an object of the transaction's database has changed between `since` and `horizon`.
fn require_same_schema(
    services: &Services,
    database: Oid,
    (since, horizon): (Timestamp, Timestamp),
) -> SqlResult<()> {
    let (old, new) =
        (services.catalog_of(database, since)?, services.catalog_of(database, horizon)?);
    old.check_complete().and(new.check_complete())?;
    let own = |catalog: &Catalog, oid| catalog.descriptor(oid).filter(|one| !one.is_shared());
    let mut candidates = own_changes::changed_by_others(&old, &new).into_iter();
    let Some(oid) = candidates.find(|oid| own(&old, *oid) != own(&new, *oid)) else {
        return Ok(());
    };
    let object = object_label(if old.contains(oid) { &old } else { &new }, oid);
    Err(stale_schema()
        .detail(format!(
            "Another transaction changed {object} between this one's snapshot and its advisory lock."
        ))
        .hint("Retry the transaction. Take the lock in its first statement to avoid this error."))
}

/// Makes the transaction's next statement see everything that was committed by earlier holders of
/// the advisory locks that this transaction has taken. May block.
///
/// Fails with 40001 if the database's schema has changed since the transaction's snapshot. The
/// transaction then needs a newer catalog, which this function does not load.
pub fn catch_up(
    services: &Services,
    transaction: &Transaction,
    catalog: &Catalog,
) -> SqlResult<()> {
    let (snapshot, horizon) = (transaction.tau_start(), transaction.lock_horizon.wanted());
    if horizon > snapshot {
        services.block_on(services.committer.wait_until_past(horizon));
        let checked = transaction.lock_horizon.beyond(snapshot);
        let since = checked.unwrap_or(snapshot);
        if services.storage.catalog_changed_at() > since {
            // The catalog has changed since the snapshot. The transaction can continue if the
            // descriptors of its own database are unchanged. Its snapshot must not move forward,
            // though, because cluster-wide objects such as roles may have changed.
            require_same_schema(services, catalog.database, (since, horizon))?;
        } else if checked.is_none() {
            transaction.move_snapshot(horizon, Validation::AllReads)?;
        }
    }
    transaction.lock_horizon.enforce(horizon);
    Ok(())
}

/// Moves the transaction's snapshot forward to the timestamp `horizon`, past another transaction's
/// DDL, and returns the new catalog. Returns `None` if this transaction has written anything, or if
/// a table definition or row that it has read has changed. May block.
pub fn move_past_ddl(
    services: &Services,
    transaction: &Transaction,
    old: &Catalog,
    horizon: Timestamp,
) -> SqlResult<Option<Arc<Catalog>>> {
    if !transaction.has_only_read() {
        return Ok(None);
    }
    let tables = transaction.tables.tables_read();
    let new = services.catalog_of(old.database, horizon)?;
    let is_unchanged = |table| old.relation_of_table(table) == new.relation_of_table(table);
    if !tables.into_iter().all(is_unchanged)
        || transaction.move_snapshot(horizon, Validation::AllReads)? != Comparison::Same
    {
        return Ok(None);
    }
    services.block_on(services.committer.wait_until_past(horizon));
    transaction.lock_horizon.enforce(horizon);
    Ok(Some(new))
}

pub fn may_cross_ddl(services: &Services, transaction: &Transaction) -> bool {
    services.storage.catalog_changed_at().min(transaction.lock_horizon.wanted())
        > transaction.tau_start()
}

/// Under READ COMMITTED, asks the session to load a newer catalog for a function's next statement.
/// Returns whether a newer catalog was requested.
///
/// The function may have been called by a statement that uses relations. Replacing the catalog
/// makes it impossible to restart that calling statement. So in this case the catalog is replaced
/// only if `is_needed` is set.
pub fn follow_catalog_in_function(
    environment: &StatementEnvironment,
    is_needed: bool,
) -> SqlResult<bool> {
    let transaction = &environment.transaction;
    let latest = transaction.tau_start().max(transaction.lock_horizon.wanted());
    let follows = latest.min(environment.services.storage.catalog_changed_at())
        > environment.attempt.catalog_at()
        && (is_needed || environment.catalog_pin.is_free())
        && transaction.is_read_committed();
    if follows {
        refresh_in_function(environment)?;
        session_requests::send(environment, session_requests::Operation::CatchUp)?;
    }
    Ok(follows)
}

/// Makes the next statement of a volatile function see everything that was committed by earlier
/// holders of the advisory locks that this transaction has taken.
pub fn catch_up_in_function(environment: &StatementEnvironment) -> SqlResult<()> {
    if environment.transaction.is_read_committed() {
        return follow_catalog_in_function(environment, false).map(drop);
    }
    if !environment.transaction.lock_horizon.is_pending() {
        return Ok(());
    }
    if environment.catalog_pin.is_free()
        && may_cross_ddl(&environment.services, &environment.transaction)
        && !crate::governor::is_in_session_task()
    {
        // A function cannot replace the transaction's catalog itself, so ask the session to do it.
        return session_requests::send(environment, session_requests::Operation::CatchUp).map(drop);
    }
    catch_up(&environment.services, &environment.transaction, &environment.catalog)
}
