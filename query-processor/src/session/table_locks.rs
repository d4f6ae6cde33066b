//! How a session takes DDL leases (expiring table locks that make writers wait), and how its COMMIT
//! waits for the leases of other transactions.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use catalog::databases::{cluster_descriptors, own_rows};
use catalog::{Catalog, Relation};
use commit::probe::Probe;
use coordination::barriers::{self, Leases, Taken};
use protocol::TableId;
use protocol::key::{DESCRIPTOR_TABLE, NAME_TABLE, prefix_end, table_of};
use protocol::transaction::{Check, CommitRequest, ConflictClass, RangeCheck, Refusal};
use tokio::time::timeout_at;
use types::{SqlError, SqlResult, sqlstate};
use uuid::Uuid;

use crate::errors;
use crate::execution::environment::StatementEnvironment;
use crate::execution::lock_wait::LockWait;
use crate::execution::locking::tables::Changes;
use crate::services::Services;
use crate::session::Session;
use crate::session::block_state::BlockState;
use crate::session::function_state::FunctionState;
use crate::session::locking::catch_up_statement;
use crate::session::portal::Portals;
use crate::session::retry::RetryState;
use crate::session::snapshot::statement_environment;
use crate::session::table_probes::expect_check;
use crate::transaction::Transaction;
use crate::transaction::concurrency::rows_of;
use crate::transaction::snapshot::Validation;
use crate::transaction::table_locks::{Lease, TableLock};

/// The initial and the maximum interval for polling a job.
const POLL: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(20));
/// How long a NOWAIT request still waits for another transaction's DDL lease. Leases are released
/// in the background, so one may briefly outlast its transaction.
const RELEASE_TIME: Duration = Duration::from_millis(500);

/// Whether to wait if another transaction holds a DDL lease (an expiring lock) on one of the
/// tables.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Wait {
    UntilFree,
    No,
}

/// The result of requesting a DDL lease, which is an expiring lock on tables.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Locked {
    SameCatalog,
    /// The transaction now has a newer catalog: names must be resolved again.
    NewCatalog,
    Busy,
}

/// Sleeps between checks of a job, and fails if the statement is cancelled or times out.
pub struct Poller<'a> {
    wait: LockWait<'a>,
    interval: Duration,
}

impl Poller<'_> {
    pub fn new(environment: &StatementEnvironment) -> Poller<'_> {
        Poller { wait: LockWait::new(environment), interval: POLL.0 }
    }

    pub async fn sleep(&mut self) -> SqlResult<()> {
        self.wait.until(tokio::time::sleep(self.interval)).await?;
        self.interval = (self.interval * 2).min(POLL.1);
        Ok(())
    }
}

/// Waits until no other transaction holds a DDL lease on any of `ids`.
async fn until_unleased(
    environment: &StatementEnvironment,
    holder: Option<Uuid>,
    ids: Vec<TableId>,
) -> SqlResult<()> {
    let (services, database) = (&environment.services, environment.catalog.database);
    services.lease_waiters.until_free(services.clone(), database, holder, ids).await
}

/// Takes a DDL lease on the tables of `locks`, which makes their writers wait at COMMIT. If
/// possible, also advances the snapshot so that it includes the latest commits to those tables.
pub async fn lease_tables(
    session: &mut Session,
    environment: &StatementEnvironment,
    locks: &[TableLock],
    wait: Wait,
) -> SqlResult<Locked> {
    let ids = environment.transaction.tables.unleased(locks);
    if ids.is_empty() || !may_lease(environment) {
        return Ok(Locked::SameCatalog);
    }
    lease_ids(session, environment, ids, wait).await
}

/// Whether the transaction may take a DDL lease. Taking one moves the snapshot, so a transaction with
/// a fixed snapshot takes none. Neither does a read-only transaction.
pub fn may_lease(environment: &StatementEnvironment) -> bool {
    !environment.modes.is_read_only() && !environment.transaction.is_snapshot_fixed()
}

/// Takes a DDL lease like [`lease_tables`], but the caller identifies the tables by their lock ids,
/// and has checked [`may_lease`].
pub async fn lease_ids(
    session: &mut Session,
    environment: &StatementEnvironment,
    ids: BTreeSet<TableId>,
    wait: Wait,
) -> SqlResult<Locked> {
    let (services, transaction) = (&environment.services, &environment.transaction);
    let database = environment.catalog.database;
    let lease = transaction.tables.lease().unwrap_or_else(|| {
        let (live, deadline) = (Arc::clone(&session.live), environment.age_deadline());
        Arc::new(Lease::new(services, database, Some(live), deadline))
    });
    let restarts = can_restart(&session.block, &session.portals, &session.functions, transaction);
    let validates = !restarts && !transaction.is_read_committed();
    let tables = indexable_tables(environment, &ids);
    if transaction.is_read_committed() {
        expect_check(services).await;
    }
    let (waiting, busy_at) = (LockWait::new(environment), Instant::now() + RELEASE_TIME);
    let validation = || validation(environment);
    let validation = validates.then_some::<barriers::Validation<'_>>(&validation);
    let tau = loop {
        counted(environment, lease.wait_for_renewal()).await;
        let take = lease.try_take_reserving(services, &ids, validation, &tables);
        match counted(environment, take).await.map_err(errors::not_committed)? {
            Taken::WithBarrier(tau) => break Some(tau),
            Taken::WithoutBarrier => break None,
            Taken::Busy => {}
        }
        let free = until_unleased(environment, Some(lease.holder()), Vec::from_iter(ids.clone()));
        match wait {
            Wait::UntilFree => waiting.until(free).await??,
            Wait::No => match waiting.until(timeout_at(busy_at.into(), free)).await? {
                Ok(free) => free?,
                Err(_) => return Ok(Locked::Busy),
            },
        }
    };
    drop(waiting);
    transaction.tables.add_lease(lease, &ids, tau.is_some());
    let Some(tau) = tau else { return Ok(Locked::SameCatalog) };
    transaction.locks.raise_horizon(tau);
    if transaction.is_read_committed() {
        transaction.timestamps().into_iter().for_each(|mut all| all.note_barrier(tau));
        transaction.read_up_to(tau);
        let replaced = catch_up_statement(session, environment, Changes::Rows).await?;
        return Ok(replaced.map_or(Locked::SameCatalog, |_| Locked::NewCatalog));
    }
    let newer = restarts.then(|| services.catalog_of(database, tau)).transpose()?;
    transaction.move_snapshot(tau, Validation::Barrier)?;
    let Some(newer) = newer.filter(|newer| newer.version != environment.catalog.version) else {
        return Ok(Locked::SameCatalog);
    };
    let catalog = session.cell.temporary.over(newer);
    session.ensure_block().reload_catalog(catalog)?;
    Ok(Locked::NewCatalog)
}

/// Awaits `commit`, and counts it among the statement's waits for other regions if it is one.
async fn counted<T>(environment: &StatementEnvironment, commit: impl Future<Output = T>) -> T {
    let (diagnosis, began) = (&environment.services.diagnosis, Instant::now());
    let result = commit.await;
    environment.session.trace.count(|costs| diagnosis.count_if_distant(costs, began.elapsed()));
    result
}

/// The tables among `ids` whose index ids are reserved with the lease. A single node reserves none,
/// because a commit costs it little.
fn indexable_tables<'a>(
    environment: &'a StatementEnvironment,
    ids: &BTreeSet<TableId>,
) -> Vec<&'a Relation> {
    if !environment.services.node.others_commit() {
        return Vec::new();
    }
    let relations = ids.iter().filter_map(|id| environment.catalog.relation(id.0));
    relations.map(Arc::as_ref).filter(|relation| catalog::is_stored(relation.kind)).collect()
}

/// Whether the transaction can start over with a new snapshot and catalog, because nothing that it
/// has done depends on the current ones.
fn can_restart(
    block: &BlockState,
    portals: &Portals,
    functions: &FunctionState,
    transaction: &Transaction,
) -> bool {
    transaction.has_only_read()
        && transaction.tables.has_read_nothing()
        && functions.role().is_none()
        && block.get().is_some_and(|block| !block.defines_temporary())
        && !portals.has_running()
}

/// Whether DDL in locking mode also needs a DDL lease, which keeps optimistic writers from aborting
/// the DDL. The lease is needed if the session recently had a DDL commit refused, or if the
/// isolation level is above READ COMMITTED.
pub fn locking_ddl_needs_lease(retry: &mut RetryState, transaction: &Transaction) -> bool {
    transaction.is_locking()
        && (retry.take_ddl_locks().is_some() || !transaction.is_read_committed())
}

/// Waits until no other transaction holds a DDL lease on the tables of `request`.
pub async fn wait_for_leases(
    session: &mut Session,
    transaction: &Transaction,
    request: &CommitRequest,
) -> SqlResult<()> {
    let catalog = session.current_catalog()?;
    if request.schema.is_empty() || !must_wait(&session.services, &catalog, transaction, request)? {
        return Ok(());
    }
    metrics::counter!("quorate_table_lock_waits_total").increment(1);
    // Release the row locks on contended keys before waiting. The holder of the DDL lease may be
    // queued for one of them, and the two transactions would then deadlock.
    transaction.locks.release_permits();
    let environment = Box::pin(statement_environment(session)).await?;
    let mut poller = Poller::new(&environment);
    let holder = transaction.tables.lease().map(|lease| lease.holder());
    loop {
        let ids = request.schema.iter().map(|used| used.table()).collect();
        Box::pin(poller.wait.until(until_unleased(&environment, holder, ids))).await??;
        if !must_wait(&environment.services, &catalog, transaction, request)? {
            return Ok(());
        }
        // An online rewrite that has lost its lease may still hold back the table's writers.
        Box::pin(poller.sleep()).await?;
    }
}

/// Records in `retry` why a commit was refused, for use when the transaction is retried. Returns
/// `error`, with a hint added if the transaction's DDL lost a conflict.
pub fn note_refusal(
    block: &BlockState,
    retry: &mut RetryState,
    transaction: &Transaction,
    refusal: &Refusal,
    error: SqlError,
) -> SqlError {
    let ids = transaction.tables.locked_ids();
    let ran_ddl = block.get().is_some_and(|block| !block.changed_objects().is_empty());
    let is_about_catalog = matches!(refusal, Refusal::Data { table, .. } | Refusal::Fenced { table, .. }
        if [DESCRIPTOR_TABLE, NAME_TABLE].contains(table));
    retry.set_lost_to_ddl(is_about_catalog || matches!(refusal, Refusal::Schema { .. }));
    if ids.is_empty() || !ran_ddl || error.sqlstate() != sqlstate::SERIALIZATION_FAILURE {
        return error;
    }
    retry.note_ddl_locks(ids);
    error.hint(
        "The transaction was rolled back. Retry it in this session, or begin it with LOCK TABLE, \
         so that writers wait for it.",
    )
}

/// Whether the commit must wait for DDL. It must if another transaction holds a DDL lease (an
/// expiring lock) on one of the commit's tables, or if an online table rewrite is about to replace
/// the rows of one of them.
fn must_wait(
    services: &Services,
    catalog: &Catalog,
    transaction: &Transaction,
    request: &CommitRequest,
) -> SqlResult<bool> {
    let (database, tau) = (catalog.database, services.storage.watermark());
    let ids = || request.schema.iter().map(|used| used.table());
    let leases = Leases::read(services, database, tau)?;
    let holder = transaction.tables.lease().map(|lease| lease.holder());
    if leases.block_any(holder, ids()) {
        return Ok(true);
    }
    let is_replaced = |catalog: &Catalog| {
        let mut until = ids().filter_map(|id| Some(catalog.relation(id.0)?.writers_wait_until));
        until.any(|until| until > 0 && until > services.now())
    };
    Ok(is_replaced(catalog) && is_replaced(&*services.catalog_of(database, tau)?))
}

/// Builds a probe that fails if the catalog, or anything that the transaction has read, has changed.
fn validation(environment: &StatementEnvironment) -> Probe {
    let transaction = &environment.transaction;
    let mut probe = environment.services.committer.new_probe(transaction.tau_start());
    transaction.note_probe(probe.id);
    probe.checks = transaction.checks_of_system_writes();
    add_read_checks(transaction, &mut probe);
    let [own_descriptors, _] = own_rows(environment.catalog.database);
    for start in [cluster_descriptors(), own_descriptors] {
        let end = prefix_end(&start).expect("the prefix is not all 0xFF");
        probe.ranges.push(RangeCheck { start: start.into(), end: end.into() });
    }
    probe
}

/// Makes `probe` fail if a row that the transaction has read has changed.
pub fn add_read_checks(transaction: &Transaction, probe: &mut Probe) {
    // A scanned range counts as a read of its whole table.
    let scanned = match transaction.recorded_reads() {
        Some((keys, range_starts)) => {
            let read = |key| Check { key, class: ConflictClass::Read };
            probe.checks.extend(keys.into_iter().map(read));
            range_starts.iter().filter_map(|start| table_of(start)).collect()
        }
        None => transaction.tables.tables_read(),
    };
    probe.ranges.extend(scanned.into_iter().map(rows_of));
}
