//! Takes the transaction's snapshot and builds the context of each statement.

use std::sync::Arc;
use std::time::{Duration, Instant};

use commit::snapshots::Age;
use protocol::key::{DESCRIPTOR_TABLE, table_of};
use types::{SqlError, SqlResult};

use crate::errors;
use crate::execution::environment::StatementEnvironment;
use crate::execution::lock_visibility::{catch_up, may_cross_ddl, move_past_ddl};
use crate::execution::locking::waits::refresh_with_permits;
use crate::execution::routines::session_requests::FunctionChange;
use crate::services::node::TransactionLimits;
use crate::services::{interruptible, micros_of};
use crate::session::Session;
use crate::session::block_state::BlockState;
use crate::session::execute::run_blocking;
use crate::session::function_state::FunctionState;
use crate::session::locking::{follow_catalog, move_past_concurrent_ddl, refresh_snapshot};
use crate::session::portal::Portals;
use crate::session::retry::{losses, may_retry_after};
use crate::session::table_locks::{Wait, lease_ids, may_lease};
use crate::settings::Concurrency;
use crate::transaction::Transaction;

/// Makes running functions continue with the session's present catalog and transaction.
pub async fn publish_change(session: &mut Session) -> SqlResult<()> {
    let environment = statement_environment(session).await?;
    environment.transaction.track_reads();
    session.cell.set_changed(FunctionChange {
        catalog: Arc::clone(&environment.catalog),
        catalog_at: environment.attempt.catalog_at(),
        transaction: Arc::clone(&environment.transaction),
        block: environment.block,
    });
    Ok(())
}

/// Whether the functions that a statement calls would miss DDL or a LISTEN of the transaction, or its rollback.
/// That happens when other statements have run since a cursor or a portal was opened.
pub fn has_outdated_functions(session: &Session, environment: &StatementEnvironment) -> bool {
    let Some(block) = session.block.get() else { return false };
    block.catalog().is_some_and(|catalog| match environment.change_since_start().1 {
        Some(new) => !Arc::ptr_eq(catalog, &new.catalog) || block.mark() != new.block,
        None => !Arc::ptr_eq(catalog, &environment.catalog) || block.mark() != environment.block,
    })
}

/// Builds the environment of the next statement. Opens a transaction block and takes its snapshot
/// if needed.
pub async fn statement_environment(session: &mut Session) -> SqlResult<Arc<StatementEnvironment>> {
    if session.block.is_snapshot_behind() && !session.functions.is_active() {
        Box::pin(catch_up_with_locks(session)).await?;
    }
    session.block.set_snapshot_current(true);
    let mut conflict_key = session.retry.take_conflict_key();
    let begins_block = !session.block.is_open();
    let age_limit = session.services.config.transaction_age;
    if session.ensure_block().elapsed() >= age_limit {
        return Err(errors::transaction_too_old(age_limit));
    }
    let is_first = session.block.transaction().is_none();
    conflict_key.take_if(|_| !is_first);
    if is_first {
        start_transaction(session).await?;
    }
    if let Some(transaction) = session.block.transaction()
        && transaction.take_refreshes()
        && !session.portals.has_running()
    {
        // LOCK TABLE has requested a newer snapshot. Advance the snapshot to include the commits of
        // the table lock's previous holders, unless those commits changed something that this
        // transaction has read.
        transaction.refresh()?;
        Box::pin(session.services.committer.wait_until_past(transaction.tau_start())).await;
    }
    let environment = new_environment(session, is_first, begins_block)?;
    let must_reserve =
        is_first && session.retry.losses.begin(session.block.is_explicit(), Instant::now());
    if must_reserve {
        Box::pin(losses::reserve(session, &environment)).await?;
    }
    if environment.transaction.is_locking() {
        return Ok(environment);
    }
    conflict_key.take_if(|_| session.retry.losses.has_reservation());
    // If the session's previous transaction failed with a conflict, this transaction is probably
    // its retry. So it first waits its turn among the writers of the key that conflicted.
    if let Some(key) = conflict_key.filter(|_| !environment.modes.is_read_only()) {
        let is_definition = table_of(&key) == Some(DESCRIPTOR_TABLE);
        Box::pin(session.client.wait_for_lock(refresh_with_permits(&environment, &[key]))).await?;
        // The writers before it in the queue have changed the catalog.
        if is_definition
            && Box::pin(move_past_concurrent_ddl(session, &environment)).await?.is_some()
        {
            return Box::pin(statement_environment(session)).await;
        }
    }
    if let Some(ids) = session.retry.take_ddl_locks().filter(|_| may_lease(&environment)) {
        Box::pin(lease_ids(session, &environment, ids, Wait::UntilFree)).await?;
        return Box::pin(statement_environment(session)).await;
    }
    Ok(environment)
}

/// Takes the snapshot of the open transaction block, and loads the catalog at that snapshot.
async fn start_transaction(session: &mut Session) -> SqlResult<()> {
    let block = session.block.get_mut().expect("a block is open");
    if block.is_read_only() && block.age() == Age::Now {
        let staleness = session.cell.with_settings(|settings| settings.max_staleness_millis());
        if staleness > 0 {
            block.set_age(Age::AtMost(Duration::from_millis(staleness)));
        }
    }
    let (services, age) = (&session.services, block.age());
    let concurrency = match session.cell.with_settings(|settings| settings.concurrency()) {
        Concurrency::ReadCommitted if age != Age::Now => Concurrency::Locking,
        concurrency => concurrency,
    };
    session.cell.trace.begin_transaction();
    let began = session.begin_snapshot_wait();
    let (last_commit, reads) = (session.block.last_commit(), session.client.uncertain_reads());
    let snapshot = std::pin::pin!(services.committer.snapshot(age, last_commit, reads));
    let tau_start = interruptible::check_on_wake(snapshot, || session.governor.check()).await?;
    session.end_snapshot_wait(began);

    let block = session.block.get_mut().expect("a block is open");
    let transaction = Arc::new(
        Transaction::new(
            Arc::clone(block.state()),
            tau_start,
            block.is_explicit(),
            Arc::clone(&services.storage),
            TransactionLimits { may_spill: true, ..services.config.limits },
        )
        .with_age(age)
        .with_uncertain_reads(reads)
        .with_concurrency(concurrency),
    );
    if matches!(age, Age::At(_)) {
        transaction.pin_past();
    }
    if age != Age::Now {
        services.committer.check_snapshot_retained(tau_start)?;
        transaction.lock_horizon.set_age(age);
    }
    let shared = services.catalog_of(session.cell.database_oid(), tau_start)?;
    let is_past = matches!(age, Age::At(_));
    let time = if is_past { micros_of(tau_start) } else { block.started_at() };
    session.live.set_snapshot_time(Some(time));
    block.start_transaction(transaction, session.cell.temporary.over(shared));
    Ok(())
}

/// Builds a statement's environment in the open transaction. `is_first` is true if the
/// transaction's snapshot was just taken.
fn new_environment(
    session: &mut Session,
    is_first: bool,
    begins_block: bool,
) -> SqlResult<Arc<StatementEnvironment>> {
    let (services, cell) = (Arc::clone(&session.services), Arc::clone(&session.cell));
    let block = session.block.get_mut().expect("a block is open");
    // Reload the privileges, so that the statement sees recent GRANTs and REVOKEs. Skip this if a
    // current snapshot was just taken, because it already includes them. A historical or stale
    // snapshot might not.
    if !is_first || block.age() != Age::Now {
        block.refresh_privileges(&services)?;
    }
    session.governor.watch_transaction(block.state());
    let now = if begins_block { block.started_at() } else { services.now() };
    let scope = block.statement_scope(
        session.functions.begin_statement(now),
        session.simple_query.is_multi_statement(),
    );
    let handle = session.client.handle().clone();
    // This may resolve `search_path`, which can be of any length.
    let mut environment =
        errors::guarded(|| Ok(Arc::new(StatementEnvironment::new(services, cell, handle, scope))))?;
    if let Some((role, name)) = session.functions.role() {
        let environment = Arc::get_mut(&mut environment).expect("the environment is new");
        environment.fix_role(*role);
        environment.role.set_name(Arc::clone(name));
    }
    Ok(environment)
}

/// Like [`statement_environment`], but for the extended query protocol, where one statement takes
/// several messages. Reuses the environment of the previous message if it is still valid.
pub async fn reused_environment(session: &mut Session) -> SqlResult<Arc<StatementEnvironment>> {
    let transaction = session.block.transaction();
    let fits = |found: &Arc<StatementEnvironment>| {
        transaction.is_some_and(|transaction| Arc::ptr_eq(transaction, &found.transaction))
            && !session.services.has_newer_access(&found.catalog)
    };
    match session.extended_query.take_environment().filter(fits) {
        Some(found) => Ok(found),
        None => statement_environment(session).await,
    }
}

/// Whether the transaction may switch to a newer catalog. It may not if it has a running portal or
/// has run DDL on temporary objects, because these depend on its current catalog.
pub(super) fn may_reload_catalog(block: &BlockState, portals: &Portals) -> bool {
    block.get().is_some_and(|block| !block.defines_temporary()) && !portals.has_running()
}

/// Whether a statement that failed with `error` may be retried with a newer snapshot. A retry is
/// allowed if DDL has lost a conflict, or if the current snapshot may lack commits that were made by
/// the previous holders of the transaction's advisory locks.
pub fn may_retry_statement(session: &mut Session, error: &SqlError) -> bool {
    let transaction = session.block.transaction();
    let is_stale = transaction.is_some_and(|open| open.lock_horizon.wanted() > open.tau_start());
    (session.retry.take_failed_ddl() || is_stale)
        && may_retry_after(&session.cell, &session.client, error)
}

/// Allows a function that the client's statement calls to switch the transaction to a newer
/// catalog. Call this only for a statement that uses no relation. A statement that itself runs
/// inside a function does not get this permission.
pub fn unpin_catalog(functions: &FunctionState, environment: &StatementEnvironment) {
    environment.catalog_pin.set_free(!functions.is_active());
}

/// Advances the transaction's snapshot after it has taken advisory locks, so that the snapshot
/// includes the commits of the locks' previous holders. If the snapshot cannot advance, later reads
/// are checked against those commits instead. Under READ COMMITTED, the snapshot advances to
/// include all commits. The caller must ensure that no running statement uses a relation.
pub async fn catch_up_with_locks(session: &mut Session) -> SqlResult<()> {
    let Some((transaction, catalog)) =
        session.block.transaction().cloned().zip(session.block.catalog().cloned())
    else {
        return Ok(());
    };
    if transaction.is_read_committed() {
        if !session.functions.is_active() {
            let began = session.begin_snapshot_wait();
            refresh_snapshot(&session.services, &session.governor, &session.block, &transaction)
                .await?;
            session.end_snapshot_wait(began);
        }
        return follow_catalog(session, &transaction);
    }
    let may_reload = may_reload_catalog(&session.block, &session.portals);
    let services = Arc::clone(&session.services);
    let work = move || {
        let horizon = transaction.lock_horizon.wanted();
        if may_reload
            && may_cross_ddl(&services, &transaction)
            && let Some(reloaded) = move_past_ddl(&services, &transaction, &catalog, horizon)?
        {
            return Ok(Some(reloaded));
        }
        catch_up(&services, &transaction, &catalog).map(|()| None)
    };
    if let Some(reloaded) = run_blocking(session, work).await?
        && let Some(block) = session.block.get_mut()
    {
        block.reload_catalog(session.cell.temporary.over(reloaded))?;
    }
    Ok(())
}
