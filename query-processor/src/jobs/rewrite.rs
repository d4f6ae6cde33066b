//! Rewrites a table online, while other sessions write to it.
//!
//! 1. Copy and convert the rows of a snapshot, and track the keys that change meanwhile.
//! 2. Copy the changed keys again, until few are left or their number keeps growing.
//! 3. Take a leased table lock, so that writers wait, and copy the remaining changed keys.
//! 4. Commit the new definition. This fails if a row was written after step 3, so no row is lost if
//!    the lease expires.
//!
//! The new rows are invisible until step 4 and need no conflict checks.
//!
//! If the node is killed during the copy, the job restarts and stores its rows under a new table
//! id, and the first copy is garbage collected. If the node is killed after step 4, the restarted
//! job finds the new definition and only records its success.

mod catch_up;
mod copy;
mod step;

use std::sync::Arc;
use std::time::{Duration, Instant};

use catalog::{Catalog, Descriptor, DescriptorChange, Relation};
use commit::CommitFailure;
use executor::Environment;
use protocol::key::table_of;
use protocol::run::Run;
use protocol::storage::{ChangeWatch, SnapshotPin};
use protocol::threshold::Threshold;
use protocol::transaction::{CommitRequest, ConflictClass, SchemaUse};
use protocol::{TableId, Timestamp};
use types::{Oid, SqlError, SqlResult, sqlstate};

use self::step::{Definitions, Step, StepOutput};
use crate::errors;
use crate::execution::ddl::conflict_errors::{changed_concurrently, object_label};
use crate::execution::ddl::conflicts;
use crate::execution::ddl::job_record::{self, Job, State, Task};
use crate::execution::ddl::rewrite_plan::{RewritePlan, decoded, encoded};
use crate::execution::ddl::row_work::{while_rewriting, write_descriptors};
use crate::execution::environment::StatementEnvironment;
use crate::jobs::attempts::{CommitRetries, REPORT_INTERVAL, until_available};
use crate::jobs::schema_change::PAUSE;
use crate::jobs::system_session::SystemSession;
use crate::services::commit::read_id;
use crate::services::{Services, identifiers};
use crate::statistics::sample::rows_of;
use crate::transaction::table_locks::Lease;

/// The limits on the rows and bytes that a table rewrite copies in one transaction.
const STEP_ROWS: Threshold = Threshold::new(2_000, 1..=16);
const STEP_BYTES: Threshold = Threshold::new(2 << 20, 64..=4_096);
/// How long a table rewrite blocks writers by setting `writers_wait_until` in the table's
/// descriptor.
const WAIT_MICROSECONDS: i64 = 600_000;
/// To switch to the new table, a rewrite blocks writers for `WAIT_MICROSECONDS`. After this many
/// failed attempts, each further attempt doubles that time, so that the rewrite also completes on
/// an overloaded machine.
const SHORT_ATTEMPTS: u32 = 6;
/// The number of attempts to switch to the new table before the job fails.
const SWITCH_ATTEMPTS: u32 = 9;

/// Whether a running rewrite is filling `table`. No descriptor refers to such a table yet.
pub fn is_rewrite_target(services: &Services, table: TableId) -> SqlResult<bool> {
    Ok(rewrite_targets(services)?.contains(&table))
}

/// The tables that running rewrites are filling.
pub fn rewrite_targets(services: &Services) -> SqlResult<Vec<TableId>> {
    let jobs = job_record::all(services)?;
    let targets = jobs.iter().filter_map(|job| match &job.task {
        Task::Rewrite(plan) if job.state == State::Running => plan.new_table().ok(),
        _ => None,
    });
    Ok(targets.collect())
}

/// Why a rewrite ends early.
enum Stop {
    Ended(State),
    /// Another worker has taken over the job, or the job was ended elsewhere.
    OwnershipLost,
    Failed(SqlError),
}

impl From<SqlError> for Stop {
    fn from(error: SqlError) -> Stop {
        Stop::Failed(error)
    }
}

/// Copies the table's rows and commits its new definition. Returns the job's final state, or `None`
/// if this worker no longer owns the job.
pub async fn run(
    system: &SystemSession,
    job: &mut Job,
    plan: RewritePlan,
) -> SqlResult<Option<State>> {
    let done = match Rewrite::begin(system, job, plan).await {
        Ok(mut rewrite) => rewrite.finish().await,
        Err(stop) => Err(stop),
    };
    match done {
        Ok(()) => Ok(Some(State::Succeeded)),
        Err(Stop::Ended(state)) => Ok(Some(state)),
        Err(Stop::OwnershipLost) => Ok(None),
        Err(Stop::Failed(error)) => Err(error),
    }
}

struct Rewrite<'a> {
    system: &'a SystemSession,
    job: &'a mut Job,
    definitions: Arc<Definitions>,
    /// The catalog as it was when the rewrite began to copy rows.
    first_catalog: Arc<Catalog>,
    watch: Arc<dyn ChangeWatch>,
    /// The new table reflects the old table as of this timestamp.
    copied_until: Timestamp,
    _pin: SnapshotPin,
    retries: CommitRetries,
    /// When the job's record last changed. If it stays the same for long, another node takes the job over.
    reported: Instant,
}

impl<'a> Rewrite<'a> {
    /// Starts a rewrite: allocates the table id under which the new rows are stored, records it in
    /// the job, and starts tracking changes to the old rows.
    async fn begin(
        system: &'a SystemSession,
        job: &'a mut Job,
        plan: RewritePlan,
    ) -> Result<Rewrite<'a>, Stop> {
        let services = &system.services;
        let (old, mut new) = (decoded(&plan.old)?, decoded(&plan.new)?);
        let first_catalog = Arc::clone(&system.begin().await?.catalog);
        check_unchanged(&first_catalog, &old, &new)?;
        let context = Arc::clone(services);
        let earlier = new.table_id;
        new.table_id = system.run(move || identifiers::allocate_rows(&context, earlier)).await?;
        let seen = job.clone();
        job.rows = 0;
        job.task = Task::Rewrite(RewritePlan { new: encoded(new.clone()), ..plan.clone() });
        if !job_record::replace(services, &seen, job).await? {
            return Err(Stop::OwnershipLost);
        }
        services.node.rows_dropped(vec![earlier.0.to_be_bytes().to_vec()]);
        let (start, end) = rows_of(old.table_id);
        let watch = services.storage.watch(start, end).ok_or_else(|| {
            SqlError::new(
                sqlstate::INTERNAL_ERROR,
                "this node cannot track row changes for a table rewrite",
            )
        })?;
        // `watch` reports only the row changes that storage applies from now on. So the snapshot
        // that the rewrite copies must include all commits that storage has already applied. The
        // timestamps of those commits may be ahead of this node's clock, so ask for a snapshot no
        // older than the watermark. It must also include the commits that have already arrived
        // without the rows of other nodes.
        let oldest = services.storage.watermark().max(watch.starts_after());
        let copied_until = services.committer.fresh_snapshot(oldest).await?;
        let pin = services.storage.pin_snapshot(copied_until);
        let definitions =
            Arc::new(Definitions { old: Arc::new(old), new: Arc::new(new), columns: plan.columns });
        Ok(Rewrite {
            system,
            job,
            definitions,
            first_catalog,
            watch,
            copied_until,
            _pin: pin,
            retries: CommitRetries::default(),
            reported: Instant::now(),
        })
    }

    async fn finish(&mut self) -> Result<(), Stop> {
        self.copy().await?;
        self.catch_up_online().await?;
        let _lease = self.lease_table().await?;
        for attempt in 0..SWITCH_ATTEMPTS {
            let doublings = (attempt + 1).saturating_sub(SHORT_ATTEMPTS);
            self.block_writers(WAIT_MICROSECONDS << doublings).await?;
            // Copy the rows that were committed before the writers were blocked. If a writer still
            // commits after this copy, `switch_tables` returns `false` and the loop tries again.
            // The switch would also conflict with the pass's own commits, so it needs a pass without any.
            let progress = self.job.rows;
            self.catch_up().await?;
            if self.job.rows == progress && self.switch_tables().await? {
                let old = self.definitions.old.table_id.0.to_be_bytes().to_vec();
                self.system.services.node.rows_dropped(vec![old]);
                return Ok(());
            }
        }
        let table = object_label(&self.first_catalog, self.definitions.old.oid);
        let detail = format!("Other transactions kept writing to {table} during its rewrite.");
        Err(Stop::Ended(State::failed(&errors::conflict().detail(detail))))
    }

    /// Takes the table's DDL lease. The lease makes writers wait while the rewrite copies the last
    /// changed rows and commits the new definition.
    async fn lease_table(&mut self) -> Result<Lease, Stop> {
        let system = self.system;
        let services = &system.services;
        let deadline = Instant::now() + services.config.transaction_age;
        let lease = Lease::new(services, self.first_catalog.database, None, deadline);
        let tables = [TableId(self.definitions.old.oid)].into();
        while !until_available(services, || lease.try_add(&tables, &())).await? {
            tokio::time::sleep(PAUSE).await;
            self.begin_transaction().await?;
            self.report_if_due().await?;
        }
        Ok(lease)
    }

    /// Reports progress during work that commits nothing.
    async fn report_if_due(&mut self) -> Result<(), Stop> {
        if self.reported.elapsed() >= REPORT_INTERVAL {
            self.commit_batch(&Run::default(), 1).await?;
        }
        Ok(())
    }

    /// Runs `step` in one transaction, which also adds `rows` to the job's progress.
    async fn write(&mut self, step: Step, rows: u64) -> Result<StepOutput, Stop> {
        let step = Arc::new(step);
        let after = Job { rows: self.job.rows + rows, ..self.job.clone() };
        loop {
            let environment = self.begin_with_new_table().await?;
            let (context, step, definitions) =
                (Arc::clone(&environment), Arc::clone(&step), Arc::clone(&self.definitions));
            let output = self.system.run(move || step.run(&context, &definitions)).await;
            let output = output.map_err(|error| while_rewriting(&self.definitions.new, error))?;
            let transaction = &environment.transaction;
            transaction.write(after.write(Some(ConflictClass::Exclusive))?)?;
            transaction.finish_statement();
            let mut request = transaction.commit_request();
            // A step has all values of its last row.
            let row_bytes = request.writes.size_bytes().saturating_sub(STEP_BYTES.get());
            crate::services::commit::check_size(&self.system.services, row_bytes)?;
            // Only this job writes to the new table, so the copied rows need no conflict checks.
            // Schema checks are not needed either, because the commit that switches to the new
            // table checks the table's definition.
            request.schema.clear();
            let new_table = Some(self.definitions.new.table_id);
            let writes = request.writes.iter().map(|mut write| {
                write.class = write.class.filter(|_| table_of(write.key) != new_table);
                write
            });
            request.writes = writes.collect();
            if self.commit(request, &after).await? {
                return Ok(output);
            }
        }
    }

    /// Commits one transaction of the rewrite, which also updates the job record to `after`.
    /// Returns `false` if the transaction must be retried.
    async fn commit(&mut self, request: CommitRequest, after: &Job) -> Result<bool, Stop> {
        let id = request.id;
        if let Err(failure) = self.system.services.committer.commit_visibly(request).await {
            let has_committed = match &failure {
                CommitFailure::Refused(_) => false,
                // The job's record cannot show the outcome, so the job restarts with an empty table.
                CommitFailure::Unknown { attempt, reason } if *after == *self.job => {
                    return Err(errors::outcome_unknown(attempt.unwrap_or(id), reason).into());
                }
                CommitFailure::Unknown { .. } => self.has_committed(after).await?,
            };
            if !has_committed {
                self.retries.pause(&failure).await?;
                return Ok(false);
            }
        }
        if *after != *self.job {
            self.job.clone_from(after);
            self.reported = Instant::now();
        }
        self.retries = CommitRetries::default();
        Ok(true)
    }

    /// Settles the unknown outcome of a commit that changes the job's record to `after`. The record
    /// is written again as it is, so that commit conflicts if it is still on its way.
    async fn has_committed(&self, after: &Job) -> SqlResult<bool> {
        let services = &self.system.services;
        let settle = move |tau: Timestamp| -> SqlResult<_> {
            let Some(now) = job_record::read_at(services, after.object, tau)? else {
                return Ok((Vec::new(), false));
            };
            Ok((vec![now.write(Some(ConflictClass::Exclusive))?], now == *after))
        };
        until_available(services, move || services.committer.run_internal_transaction(settle)).await
    }

    /// Like [`Rewrite::begin_transaction`], but the transaction sees the table's new definition.
    async fn begin_with_new_table(&self) -> Result<Arc<StatementEnvironment>, Stop> {
        let now = self.begin_transaction().await?;
        let new = Descriptor::Relation(Box::new((*self.definitions.new).clone()));
        let catalog = now.catalog.with_changes(&[DescriptorChange::Put(new)]);
        Ok(self.system.begin_over(now.transaction.tau_start(), Arc::new(catalog)))
    }

    /// Begins a transaction at a fresh snapshot. Fails if the job record or the table's definition
    /// in that snapshot differs from what this rewrite expects.
    async fn begin_transaction(&self) -> Result<Arc<StatementEnvironment>, Stop> {
        let system = self.system;
        let environment = until_available(&system.services, move || system.begin()).await?;
        self.check(&environment)?;
        Ok(environment)
    }

    fn check(&self, environment: &StatementEnvironment) -> Result<(), Stop> {
        let tau = environment.transaction.tau_start();
        if job_record::read_at(&self.system.services, self.job.object, tau)?.as_ref()
            != Some(self.job)
        {
            return Err(Stop::OwnershipLost);
        }
        check_unchanged(&environment.catalog, &self.definitions.old, &self.definitions.new)
    }

    /// Blocks writers of the table for `microseconds`, by committing that deadline as
    /// `writers_wait_until` in its descriptor. New writers wait, and those in progress abort.
    async fn block_writers(&self, microseconds: i64) -> Result<(), Stop> {
        let mut retries = CommitRetries::default();
        loop {
            let environment = self.begin_transaction().await?;
            let until = self.system.services.now() + microseconds;
            let blocking =
                Relation { writers_wait_until: until, ..(*self.definitions.old).clone() };
            self.define(&environment, blocking)?;
            environment
                .transaction
                .schema_use(SchemaUse::Definition(TableId(self.definitions.old.oid)));
            match self.system.commit(&environment).await {
                Ok(_) => return Ok(()),
                Err(failure) => retries.pause(&failure).await?,
            }
        }
    }

    fn define(&self, environment: &StatementEnvironment, relation: Relation) -> SqlResult<()> {
        let change = DescriptorChange::Put(Descriptor::Relation(Box::new(relation)));
        write_descriptors(environment, &[change])
    }

    /// Commits the table's new definition, which switches it to the copied rows. Returns `false` if
    /// that did not commit, for example because the table was written after its changes were last
    /// copied.
    async fn switch_tables(&mut self) -> Result<bool, Stop> {
        let services = &self.system.services;
        let catalog = self.system.catalog_at(self.copied_until)?;
        let environment = self.system.begin_over(self.copied_until, catalog);
        self.check(&environment)?;
        self.check_names(&environment)?;
        self.check_dependencies(&environment)?;
        self.define(&environment, (*self.definitions.new).clone())?;
        let transaction = &environment.transaction;
        // Mark the job as succeeded in the commit that switches the table, so that a later
        // cancellation has no effect.
        let finished_at = Some(services.now());
        let done = Job { state: State::Succeeded, finished_at, ..self.job.clone() };
        transaction.write(done.write(Some(ConflictClass::Exclusive))?)?;
        transaction.schema_use(SchemaUse::DefinitionAndRows(TableId(self.definitions.old.oid)));
        transaction.schema_use(SchemaUse::Definition(read_id(self.definitions.old.oid)));
        // Abort concurrent transactions that write to a table whose foreign key refers to this
        // table. Their foreign key checks locked rows in this table's old copy, and those locks
        // protect nothing after the switch to the new copy.
        for child in self
            .definitions
            .old
            .referenced_by
            .iter()
            .filter(|child| **child != self.definitions.old.oid)
        {
            transaction.schema_use(SchemaUse::Definition(TableId(*child)));
        }
        match self.system.commit(&environment).await {
            Ok(_) => Ok(true),
            Err(CommitFailure::Refused(_)) => Ok(false),
            Err(CommitFailure::Unknown { .. }) => {
                tokio::time::sleep(Duration::from_secs(1)).await;
                let now = self.system.begin().await?;
                let table =
                    now.catalog.relation(self.definitions.new.oid).map(|known| known.table_id);
                Ok(table == Some(self.definitions.new.table_id))
            }
        }
    }

    /// Fails if the new definition is no longer valid because of DDL during the copy: a view may
    /// now depend on a changed column, or the type of a new column may have changed.
    fn check_dependencies(&self, environment: &StatementEnvironment) -> Result<(), Stop> {
        ddl::check_type_changes(&self.definitions.old, &self.definitions.new, environment)?;
        let (first, now) = (&self.first_catalog, &environment.catalog);
        let types = self.definitions.new.live_columns().map(|column| column.type_oid);
        let needed = ddl::locks::dependencies(first, types.collect());
        let has_changed = |oid: &Oid| {
            first.user_type(*oid).map(|one| &one.kind) != now.user_type(*oid).map(|one| &one.kind)
        };
        if let Some(oid) = needed.iter().copied().find(has_changed) {
            return Err(schema_conflict(first, oid));
        }
        // Bind the new table's expressions against the current catalog. This fails if a function or
        // a type that they use has been dropped.
        let new =
            DescriptorChange::Put(Descriptor::Relation(Box::new((*self.definitions.new).clone())));
        let after = Arc::new(now.with_changes(&[new]));
        self.system.begin_over(self.copied_until, after).target(self.definitions.new.oid)?;
        conflicts::depend_on(environment, &needed);
        Ok(())
    }

    /// Fails if the table's new definition needs a name that another object took while the rows
    /// were being copied.
    fn check_names(&self, environment: &StatementEnvironment) -> Result<(), Stop> {
        let database = environment.catalog.database;
        let names = |relation: &Relation| {
            Descriptor::Relation(Box::new(relation.clone())).keys_in(database).1
        };
        let known = names(&self.definitions.old);
        for name in names(&self.definitions.new).iter().filter(|name| !known.contains(name)) {
            if environment.transaction.get(name)?.is_some() {
                let message = format!(
                    "a relation with the name of an index of \"{}\" was created concurrently",
                    self.definitions.new.name
                );
                let error = SqlError::new(sqlstate::DUPLICATE_TABLE, message);
                return Err(Stop::Ended(State::failed(&error)));
            }
        }
        Ok(())
    }
}

/// Stops the rewrite job if the table was dropped or altered after the job was created. Also stops
/// it if the rewritten copy has already replaced the table.
fn check_unchanged(catalog: &Catalog, old: &Relation, new: &Relation) -> Result<(), Stop> {
    let Some(now) = catalog.relation(old.oid) else { return Err(Stop::Ended(State::Cancelled)) };
    if now.table_id == new.table_id {
        return Err(Stop::Ended(State::Succeeded));
    }
    if is_same(now, old) {
        return Ok(());
    }
    Err(schema_conflict(catalog, old.oid))
}

fn schema_conflict(catalog: &Catalog, oid: Oid) -> Stop {
    Stop::Ended(State::failed(&changed_concurrently(catalog, oid)))
}

/// Compares two definitions, ignoring `writers_wait_until`.
fn is_same(now: &Relation, old: &Relation) -> bool {
    let writers_wait_until = old.writers_wait_until;
    now == old || Relation { writers_wait_until, ..now.clone() } == *old
}
