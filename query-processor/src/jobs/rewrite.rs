//! Rewrites a table online, while other sessions write to it.
//!
//! 1. Copy and convert the rows of a snapshot, and track the keys that change meanwhile.
//! 2. Copy the changed keys again, until few are left.
//! 3. Take a table lock lease, so that writers wait, and copy the last ones.
//! 4. Commit the new definition. This fails if a row was written after step 3, so no row is lost if the lease expires.
//!
//! The new rows are invisible until step 4 and need no conflict checks.
//!
//! Example with a crash: the node is killed during the copy. The job restarts under a new storage id, and the first copy is garbage
//! collected. After step 4 it finds the new definition and only records its success.

mod copy;
mod step;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use catalog::{Catalog, Descriptor, DescriptorChange, Relation};
use executor::Environment;
use protocol::key::{PRIMARY_INDEX, prefix, prefix_end, table_of};
use protocol::storage::{ChangeWatch, SnapshotPin};
use protocol::threshold::Threshold;
use protocol::transaction::{CommitRequest, ConflictClass, SchemaUse};
use protocol::{TableId, Timestamp};
use types::{Oid, SqlError, SqlResult, sqlstate};

use self::step::{Encoded, Forms, Step};
use crate::errors;
use crate::execution::ddl::conflicts;
use crate::execution::ddl::job_record::{self, Job, State, Task};
use crate::execution::ddl::rewrite_plan::{RewritePlan, decoded, encoded};
use crate::execution::ddl::row_work::{while_rewriting, write_descriptors};
use crate::execution::environment::StatementEnvironment;
use crate::jobs::schema_change::PAUSE;
use crate::jobs::system_session::SystemSession;
use crate::services::commit::{CommitFailure, read_id};
use crate::services::{Services, identifiers};
use crate::transaction::table_locks::Lease;

/// Rows of one transaction, and bytes of them.
const STEP_ROWS: Threshold = Threshold::new(2_000, 1..=16);
const STEP_BYTES: Threshold = Threshold::new(2 << 20, 64..=4_096);
/// When so few rows have changed since the last look, writers are asked to wait.
const FEW_ROWS: Threshold = Threshold::new(500, 1..=8);
/// Looks while writers go on. If they are faster, they are asked to wait all the same.
const ROUNDS: usize = 12;
/// How long the descriptor asks writers to wait. Nodes of the first release see this request, but not the lease.
const WAIT_MICROSECONDS: i64 = 600_000;
/// How often they are asked for no more than that. On a machine so busy that it was never enough they wait longer, twice as
/// long each time, because the change would never come otherwise.
const SHORT_TRIES: u32 = 6;
/// How often they are asked before the change is given up.
const TRIES: u32 = 9;

/// Whether a job writes rows there that no definition names yet.
pub fn is_filled(services: &Services, table: TableId) -> SqlResult<bool> {
    let jobs = job_record::all(services)?;
    Ok(jobs.iter().any(|job| match &job.task {
        Task::Rewrite(form) if job.state == State::Running => form.new_table() == Ok(table),
        _ => false,
    }))
}

/// Why the work stops.
enum Stop {
    Ended(State),
    /// Somebody else works at the job, or has ended it.
    Lost,
    Failed(SqlError),
}

impl From<SqlError> for Stop {
    fn from(error: SqlError) -> Stop {
        Stop::Failed(error)
    }
}

/// Makes the new rows and puts the definition in force; how it ended, unless that is no longer this worker's business.
pub async fn run(
    system: &SystemSession,
    job: &mut Job,
    form: RewritePlan,
) -> SqlResult<Option<State>> {
    let done = match Rewrite::begin(system, job, form).await {
        Ok(mut rewrite) => rewrite.finish().await,
        Err(stop) => Err(stop),
    };
    match done {
        Ok(()) => Ok(Some(State::Succeeded)),
        Err(Stop::Ended(state)) => Ok(Some(state)),
        Err(Stop::Lost) => Ok(None),
        Err(Stop::Failed(error)) => Err(error),
    }
}

struct Rewrite<'a> {
    system: &'a SystemSession,
    job: &'a mut Job,
    forms: Arc<Forms>,
    /// The catalog when the copy began.
    first_catalog: Arc<Catalog>,
    watch: Arc<dyn ChangeWatch>,
    /// The new rows are those of the table as of then.
    reached: Timestamp,
    _hold: SnapshotPin,
}

impl<'a> Rewrite<'a> {
    /// Finds a place for the new rows and says so in the job.
    async fn begin(
        system: &'a SystemSession,
        job: &'a mut Job,
        form: RewritePlan,
    ) -> Result<Rewrite<'a>, Stop> {
        let services = &system.services;
        let (old, mut new) = (decoded(&form.old)?, decoded(&form.new)?);
        let first_catalog = Arc::clone(&system.begin().await?.catalog);
        stands(&first_catalog, &old, &new)?;
        let context = Arc::clone(services);
        let earlier = new.table_id;
        new.table_id = system.run(move || identifiers::allocate_rows(&context, earlier)).await?;
        let seen = job.clone();
        job.rows = 0;
        job.task = Task::Rewrite(RewritePlan { new: encoded(new.clone()), ..form.clone() });
        if !job_record::replace(services, &seen, job).await? {
            return Err(Stop::Lost);
        }
        services.node.rows_dropped(vec![earlier.0.to_be_bytes().to_vec()]);
        let (start, end) = rows_of(old.table_id);
        let watch = services.storage.watch(start, end).ok_or_else(|| {
            SqlError::new(
                sqlstate::INTERNAL_ERROR,
                "this node cannot track row changes for a table rewrite",
            )
        })?;
        // The watch misses what storage has already applied, which may be ahead of this node's clock.
        let reached = services.fresh_snapshot(services.storage.watermark()).await?;
        let hold = services.storage.pin_snapshot(reached);
        let forms =
            Arc::new(Forms { old: Arc::new(old), new: Arc::new(new), columns: form.columns });
        Ok(Rewrite { system, job, forms, first_catalog, watch, reached, _hold: hold })
    }

    async fn finish(&mut self) -> Result<(), Stop> {
        self.copy().await?;
        for _ in 0..ROUNDS {
            if self.catch_up().await? <= FEW_ROWS.get() {
                break;
            }
        }
        let _lease = self.lease_table().await?;
        for attempt in 0..TRIES {
            let longer = (attempt + 1).saturating_sub(SHORT_TRIES);
            self.ask_to_wait(WAIT_MICROSECONDS << longer).await?;
            // What was committed before writers knew. Whoever writes after this look has waited in vain, and the next step
            // is refused.
            self.catch_up().await?;
            if self.put_in_force().await? {
                let old = self.forms.old.table_id.0.to_be_bytes().to_vec();
                self.system.services.node.rows_dropped(vec![old]);
                return Ok(());
            }
        }
        Err(Stop::Ended(State::failed(&errors::conflict())))
    }

    /// Makes writers wait for as long as the last catch-up and the switch take.
    async fn lease_table(&self) -> Result<Lease, Stop> {
        let services = &self.system.services;
        let deadline = Instant::now() + services.config.transaction_age;
        let lease = Lease::new(services, self.first_catalog.database, None, deadline);
        while !lease.try_add(services, &[TableId(self.forms.old.oid)].into()).await? {
            tokio::time::sleep(PAUSE).await;
            self.begin_transaction().await?;
        }
        Ok(lease)
    }

    /// Makes the new rows those as of now; how many had changed.
    async fn catch_up(&mut self) -> Result<usize, Stop> {
        let services = Arc::clone(&self.system.services);
        let now = services.fresh_snapshot(self.reached).await?;
        let hold = services.storage.pin_snapshot(now);
        let keys = self.watch.take(now).ok_or_else(|| {
            SqlError::new(
                sqlstate::PROGRAM_LIMIT_EXCEEDED,
                "too many rows changed during the table rewrite",
            )
        })?;
        // Two rows may have exchanged a unique value, so all old versions go before new ones come.
        let passes: &[(bool, bool)] = if keys.len() <= STEP_ROWS.get() {
            &[(true, true)]
        } else {
            &[(true, false), (false, true)]
        };
        for (takes_out, puts_in) in passes {
            let mut left = &keys[..];
            while !left.is_empty() {
                let (part, storage) =
                    (left[..left.len().min(STEP_ROWS.get())].to_vec(), &services.storage);
                let (storage, before) = (Arc::clone(storage), self.reached);
                let (takes_out, puts_in) = (*takes_out, *puts_in);
                let all_at_once = passes.len() == 1;
                let found = self.system.run(move || {
                    let (mut old_rows, mut new_rows, mut bytes, mut taken) =
                        (Vec::new(), Vec::new(), 0, 0);
                    for key in &part {
                        let read = |wanted, at| match wanted {
                            true => storage.get(key, at).map_err(errors::from_read),
                            false => Ok(None),
                        };
                        let (old, new) = (read(takes_out, before)?, read(puts_in, now)?);
                        bytes += old.as_ref().map_or(0, Bytes::len);
                        bytes += new.as_ref().map_or(0, Bytes::len);
                        old_rows.extend(old.map(|value| (key.clone(), value)));
                        new_rows.extend(new.map(|value| (key.clone(), value)));
                        taken += 1;
                        if bytes >= STEP_BYTES.get() && !all_at_once {
                            break;
                        }
                    }
                    Ok((Step::Replace { before: old_rows, after: new_rows }, taken))
                });
                let (step, taken) = found.await?;
                self.write(step, 0).await?;
                left = &left[taken..];
            }
        }
        (self.reached, self._hold) = (now, hold);
        Ok(keys.len())
    }

    /// One transaction over the new rows, which adds `rows` to the job's progress.
    async fn write(&mut self, step: Step, rows: u64) -> Result<Encoded, Stop> {
        let step = Arc::new(step);
        let after = Job { rows: self.job.rows + rows, ..self.job.clone() };
        loop {
            let environment = self.begin_with_new_table().await?;
            let (context, step, forms) =
                (Arc::clone(&environment), Arc::clone(&step), Arc::clone(&self.forms));
            let encoded = self.system.run(move || step.run(&context, &forms)).await;
            let encoded = encoded.map_err(|error| while_rewriting(&self.forms.new, error))?;
            let transaction = &environment.transaction;
            transaction.write(after.write(Some(ConflictClass::Exclusive))?)?;
            transaction.finish_statement();
            let mut request = transaction.commit_request();
            // The new rows are nobody else's, and the table's definition is looked at in the end.
            request.schema.clear();
            for write in &mut request.writes {
                if table_of(&write.key) == Some(self.forms.new.table_id) {
                    write.class = None;
                }
            }
            if self.commit(request, &after).await? {
                return Ok(encoded);
            }
        }
    }

    /// Commits a step that stores the job as `after`; `false` if it has to be made again.
    async fn commit(&mut self, request: CommitRequest, after: &Job) -> Result<bool, Stop> {
        let id = request.id;
        match self.system.services.commit_visibly(request).await {
            Ok(_) => {
                self.job.clone_from(after);
                Ok(true)
            }
            Err(CommitFailure::Refused(_)) => {
                tokio::time::sleep(PAUSE).await;
                Ok(false)
            }
            // A row may be there now or not. The next attempt begins with none.
            Err(CommitFailure::Unknown { attempt, reason }) => {
                Err(errors::outcome_unknown(attempt.unwrap_or(id), &reason).into())
            }
        }
    }

    /// As [`Rewrite::begin_transaction`], with the new definition in force.
    async fn begin_with_new_table(&self) -> Result<Arc<StatementEnvironment>, Stop> {
        let now = self.begin_transaction().await?;
        let new = Descriptor::Relation(Box::new((*self.forms.new).clone()));
        let catalog = now.catalog.with_changes(&[DescriptorChange::Put(new)]);
        Ok(self.system.begin_over(now.transaction.tau_start(), Arc::new(catalog)))
    }

    /// A transaction as of now, if the job and the table are as they were.
    async fn begin_transaction(&self) -> Result<Arc<StatementEnvironment>, Stop> {
        let environment = self.system.begin().await?;
        self.check(&environment)?;
        Ok(environment)
    }

    fn check(&self, environment: &StatementEnvironment) -> Result<(), Stop> {
        let tau = environment.transaction.tau_start();
        if job_record::read_at(&self.system.services, self.job.object, tau)?.as_ref()
            != Some(self.job)
        {
            return Err(Stop::Lost);
        }
        stands(&environment.catalog, &self.forms.old, &self.forms.new)
    }

    /// Has writers wait, and refuses those that are under way.
    async fn ask_to_wait(&self, microseconds: i64) -> Result<(), Stop> {
        loop {
            let environment = self.begin_transaction().await?;
            let until = self.system.services.now() + microseconds;
            let asking = Relation { writers_wait_until: until, ..(*self.forms.old).clone() };
            self.define(&environment, asking)?;
            environment.transaction.schema_use(SchemaUse::Definition(TableId(self.forms.old.oid)));
            match self.system.commit(&environment).await {
                Ok(_) => return Ok(()),
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
        }
    }

    fn define(&self, environment: &StatementEnvironment, relation: Relation) -> SqlResult<()> {
        let change = DescriptorChange::Put(Descriptor::Relation(Box::new(relation)));
        write_descriptors(environment, &[change])
    }

    /// Commits the new definition, unless somebody has written the table since the new rows were complete.
    async fn put_in_force(&mut self) -> Result<bool, Stop> {
        let services = &self.system.services;
        let catalog = self.system.catalog_at(self.reached)?;
        let environment = self.system.begin_over(self.reached, catalog);
        self.check(&environment)?;
        self.check_names(&environment)?;
        self.check_dependencies(&environment)?;
        self.define(&environment, (*self.forms.new).clone())?;
        let transaction = &environment.transaction;
        // Whoever does not want the job any more is too late from then on.
        let finished_at = Some(services.now());
        let done = Job { state: State::Succeeded, finished_at, ..self.job.clone() };
        transaction.write(done.write(Some(ConflictClass::Exclusive))?)?;
        transaction.schema_use(SchemaUse::DefinitionAndRows(TableId(self.forms.old.oid)));
        transaction.schema_use(SchemaUse::Definition(read_id(self.forms.old.oid)));
        // Whoever has looked for a parent here has locked the row that was.
        for child in
            self.forms.old.referenced_by.iter().filter(|child| **child != self.forms.old.oid)
        {
            transaction.schema_use(SchemaUse::Definition(TableId(*child)));
        }
        match self.system.commit(&environment).await {
            Ok(_) => Ok(true),
            Err(CommitFailure::Refused(_)) => Ok(false),
            Err(CommitFailure::Unknown { .. }) => {
                tokio::time::sleep(Duration::from_secs(1)).await;
                let now = self.system.begin().await?;
                let table = now.catalog.relation(self.forms.new.oid).map(|known| known.table_id);
                Ok(table == Some(self.forms.new.table_id))
            }
        }
    }

    /// During the copy, a view may have come to depend on a changed column, or a new column type may have changed.
    fn check_dependencies(&self, environment: &StatementEnvironment) -> Result<(), Stop> {
        ddl::check_type_changes(&self.forms.old, &self.forms.new, environment)?;
        let (first, now) = (&self.first_catalog, &environment.catalog);
        let types = self.forms.new.live_columns().map(|column| column.type_oid);
        let needed = ddl::locks::dependencies(first, types.collect());
        let has_changed = |oid: &Oid| {
            first.user_type(*oid).map(|one| &one.kind) != now.user_type(*oid).map(|one| &one.kind)
        };
        if needed.iter().any(has_changed) {
            return Err(schema_conflict(&self.forms.old));
        }
        // Fails if a function or a type in the new table's expressions is gone.
        let new = DescriptorChange::Put(Descriptor::Relation(Box::new((*self.forms.new).clone())));
        let after = Arc::new(now.with_changes(&[new]));
        self.system.begin_over(self.reached, after).target(self.forms.new.oid)?;
        conflicts::depend_on(environment, &needed);
        Ok(())
    }

    /// Names that the new definition brings may have been taken meanwhile.
    fn check_names(&self, environment: &StatementEnvironment) -> Result<(), Stop> {
        let database = environment.catalog.database;
        let names = |relation: &Relation| {
            Descriptor::Relation(Box::new(relation.clone())).keys_in(database).1
        };
        let known = names(&self.forms.old);
        for name in names(&self.forms.new).iter().filter(|name| !known.contains(name)) {
            if environment.transaction.get(name)?.is_some() {
                let message = format!(
                    "a relation with the name of an index of \"{}\" was created concurrently",
                    self.forms.new.name
                );
                let error = SqlError::new(sqlstate::DUPLICATE_TABLE, message);
                return Err(Stop::Ended(State::failed(&error)));
            }
        }
        Ok(())
    }
}

/// Whether the table is as it was when the job was made.
fn stands(catalog: &Catalog, old: &Relation, new: &Relation) -> Result<(), Stop> {
    let Some(now) = catalog.relation(old.oid) else { return Err(Stop::Ended(State::Cancelled)) };
    if now.table_id == new.table_id {
        return Err(Stop::Ended(State::Succeeded));
    }
    if is_same(now, old) {
        return Ok(());
    }
    Err(schema_conflict(old))
}

fn schema_conflict(old: &Relation) -> Stop {
    let refusal = protocol::transaction::Refusal::Schema { table: TableId(old.oid) };
    let error = errors::from_refusal(refusal, |_, _| Some(errors::table_detail(&old.name, None)));
    Stop::Ended(State::failed(&error))
}

/// But for the request to writers.
fn is_same(now: &Relation, old: &Relation) -> bool {
    let writers_wait_until = old.writers_wait_until;
    now == old || Relation { writers_wait_until, ..now.clone() } == *old
}

fn rows_of(table: TableId) -> (Bytes, Bytes) {
    let start = prefix(table, PRIMARY_INDEX).to_vec();
    let end = prefix_end(&start).expect("not the last table");
    (start.into(), end.into())
}
