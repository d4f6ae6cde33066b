//! How a session takes DDL leases (expiring table locks that make writers wait), and how its COMMIT
//! waits for the leases of other transactions.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use catalog::databases::{cluster_descriptors, own_rows};
use catalog::{Catalog, Relation};
use commit::probe::{Persistence, Probe, Probed};
use protocol::key::{DESCRIPTOR_TABLE, NAME_TABLE, prefix_end, table_of};
use protocol::transaction::{Check, CommitRequest, ConflictClass, RangeCheck, Refusal, SchemaUse};
use protocol::{TableId, Timestamp};
use types::{SqlError, SqlResult, sqlstate};

use crate::admission::threads::Parked;
use crate::errors;
use crate::execution::environment::StatementEnvironment;
use crate::execution::locking::tables::Changes;
use crate::execution::system_context::with_waiter;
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
use crate::transaction::table_locks::{Lease, Leases, TableLock};

/// The initial and the maximum interval for polling another transaction's DDL lease.
const POLL: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(20));
/// How long a NOWAIT request still waits for another transaction's DDL lease. Leases are released
/// in the background, so one may briefly outlast its transaction.
const RELEASE_TIME: Duration = Duration::from_millis(500);

const BARRIER_ATTEMPTS: usize = 10;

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

/// Sleeps between checks of another transaction's table lease or job, and fails if the statement is
/// cancelled or times out.
pub struct Poller<'a> {
    environment: &'a StatementEnvironment,
    began: Instant,
    interval: Duration,
    parked: Option<Parked>,
}

impl Poller<'_> {
    pub fn new(environment: &StatementEnvironment) -> Poller<'_> {
        Poller { environment, began: Instant::now(), interval: POLL.0, parked: None }
    }

    pub async fn sleep(&mut self) -> SqlResult<()> {
        self.environment.check_interrupts_now()?;
        let timeout = with_waiter(self.environment, |waiter| Ok(waiter.timeout))?;
        if timeout.is_some_and(|timeout| self.began.elapsed() >= timeout) {
            return Err(errors::lock_timeout());
        }
        if let Some(lease) = self.environment.transaction.tables.lease() {
            lease.note_wait();
        }
        self.environment.session.resources.threads.stay_parked(&mut self.parked)?;
        let _timer = self.environment.session.trace.time_lock_wait();
        tokio::time::sleep(self.interval).await;
        self.interval = (self.interval * 2).min(POLL.1);
        Ok(())
    }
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
    let mut poller = Poller::new(environment);
    let tau = loop {
        counted(environment, lease.wait_for_renewal()).await;
        let watermark = services.storage.watermark();
        let leases = Leases::read(services, database, watermark)?;
        if !ids.iter().any(|id| leases.blocks(Some(lease.holder()), *id)) {
            let probe = if validates {
                validation(environment, &ids)
            } else {
                claim(services, watermark, &ids)
            };
            let together = lease.try_add_with(services, &ids, &tables, probe.into_request());
            if let Some(tau) = counted(environment, together).await? {
                break Some(tau);
            }
            let added = counted(environment, lease.try_add(services, &ids, &tables)).await;
            if added.map_err(errors::not_committed)? {
                break match validates {
                    true => counted(environment, validating_barrier(environment, &ids)).await?,
                    false => counted(environment, barrier(services, &ids)).await?,
                };
            }
        }
        if wait == Wait::No && poller.began.elapsed() >= RELEASE_TIME {
            return Ok(Locked::Busy);
        }
        poller.sleep().await?;
    };
    transaction.tables.add_lease(lease, &ids, tau.is_some());
    let Some(tau) = tau else { return Ok(Locked::SameCatalog) };
    services.committer.wait_for_storage(tau).await?;
    services.committer.wait_until_past(tau).await;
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
    while must_wait(&environment.services, &catalog, transaction, request)? {
        Box::pin(poller.sleep()).await?;
    }
    Ok(())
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
    if ids().any(|id| leases.blocks(holder, id)) {
        return Ok(true);
    }
    let is_replaced = |catalog: &Catalog| {
        let mut until = ids().filter_map(|id| Some(catalog.relation(id.0)?.writers_wait_until));
        until.any(|until| until > 0 && until > services.now())
    };
    Ok(is_replaced(catalog) && is_replaced(&*services.catalog_of(database, tau)?))
}

/// Builds a probe that marks the tables `ids` as changed by DDL. Once it commits, concurrent writers
/// of those tables conflict with it.
fn claim(services: &Services, since: Timestamp, ids: &BTreeSet<TableId>) -> Probe {
    let schema = ids.iter().copied().map(SchemaUse::Definition).collect();
    Probe { schema, ..services.committer.new_probe(since) }
}

/// Commits a transaction that writes no rows, but conflicts like DDL with the concurrent users of
/// the tables whose lock ids are `ids`. The caller must hold a DDL lease on these ids. After this
/// commit, a transaction can commit on those tables only if its snapshot is recent enough to see
/// the lease. Returns the commit timestamp, or `None` if every attempt fails.
pub async fn barrier(services: &Services, ids: &BTreeSet<TableId>) -> SqlResult<Option<Timestamp>> {
    for _ in 0..BARRIER_ATTEMPTS {
        let tau_start = services.committer.fresh_snapshot(Timestamp::ZERO).await?;
        let probed = services.committer.probe(claim(services, tau_start, ids), Persistence::Retry);
        if let Ok(tau) = probed.await.required() {
            return Ok(Some(tau));
        }
    }
    Ok(None)
}

/// Aborts the concurrent writers of the tables `ids` with a commit that writes no rows, as
/// [`barrier`] does. That commit also checks that the catalog and this transaction's reads are
/// unchanged. Returns its timestamp, or `None` if they have changed or the check could not be
/// committed for another reason.
///
/// A commit that aborts the writers also aborts this transaction, unless this transaction advances
/// its snapshot past that commit. Advancing is safe only if the reads are unchanged at that commit,
/// so one commit does both the abort and the check.
async fn validating_barrier(
    environment: &StatementEnvironment,
    ids: &BTreeSet<TableId>,
) -> SqlResult<Option<Timestamp>> {
    let services = &environment.services;
    let submit = |probe| services.committer.probe(probe, Persistence::Retry);
    match submit(validation(environment, ids)).await {
        Probed::FreeUntil(tau) => Ok(Some(tau)),
        // Fall back to separate commits: one aborts the concurrent writers, and the next checks that
        // this transaction's reads are unchanged. The reads are also checked beforehand, because a
        // transaction that cannot advance past its own barrier conflicts with it.
        Probed::Refused(Refusal::Schema { .. }) | Probed::Unknown => {
            let mut trial = validation(environment, &BTreeSet::new());
            // An exclusive check would conflict with the same check of the last commit.
            trial.checks.iter_mut().for_each(|check| check.class = ConflictClass::Read);
            if submit(trial).await.required().is_err() {
                return Ok(None);
            }
            barrier(services, ids).await?;
            let last = validation(environment, &BTreeSet::new());
            Ok(submit(last).await.required().ok())
        }
        Probed::Refused(_) => Ok(None),
    }
}

fn validation(environment: &StatementEnvironment, ids: &BTreeSet<TableId>) -> Probe {
    let transaction = &environment.transaction;
    let mut probe = claim(&environment.services, transaction.tau_start(), ids);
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
    // Adjudicators do not check secondary index entries for conflicts, so a scanned range counts as
    // a read of its whole table.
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
