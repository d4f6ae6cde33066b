//! Runs online DDL. The statement commits the new index or constraint as not yet valid, creates a
//! background job to build or validate it, and waits for that job. An ASYNC statement only adds
//! both to its transaction.

use std::sync::Arc;

use catalog::{Catalog, Descriptor, DescriptorChange, IndexState};
use ddl::{DdlEffects, RowWork};
use planner::plan::OutputColumn;
use protocol::TableId;
use protocol::long_timers;
use protocol::threshold::Threshold;
use protocol::transaction::{ConflictClass, SchemaUse};
use syntax::ast::{AlterTableAction, CreateIndex, IndexBuild, Statement};
use types::{Datum, Oid, SqlError, SqlResult, SqlType, oid, sqlstate};

use crate::execution::ddl::awaited_job::AwaitedJob;
use crate::execution::ddl::conflict_errors::changed_concurrently;
use crate::execution::ddl::job_record::{self, Job, State, Task};
use crate::execution::ddl::rewrite_plan::RewritePlan;
use crate::execution::ddl::session_dependence::object_needs_session;
use crate::execution::environment::StatementEnvironment;
use crate::execution::prepared::text_column;
use crate::jobs::automatic_analyze::has_rows;
use crate::jobs::schema_change;
use crate::session::Session;
use crate::session::commit::restart_block;
use crate::session::execute::run_blocking;
use crate::session::snapshot::statement_environment;
use crate::session::table_locks::Poller;
use crate::statements::UtilityResult;

/// If a table has fewer rows than this, a DDL statement processes them in its own transaction,
/// unless CONCURRENTLY or ASYNC requests a background job.
pub const SMALL_ROWS: Threshold = Threshold::new(1_000, 1..=8);
/// How long the records of finished jobs are kept.
const RETENTION_MICROSECONDS: i64 = 24 * 60 * 60 * 1_000_000;

/// The result column of an ASYNC statement.
pub fn job_column() -> OutputColumn {
    OutputColumn { ty: SqlType::new(oid::INT8), ..text_column("job_id") }
}

fn build(statement: &Statement) -> IndexBuild {
    match statement {
        Statement::CreateIndex(create) => create.build,
        Statement::AlterTable(alter) if alter.asynchronous => IndexBuild::Async,
        _ => IndexBuild::Blocking,
    }
}

pub fn is_async(statement: &Statement) -> bool {
    build(statement) == IndexBuild::Async
}

/// The id that an ASYNC statement returns: that of its job, or of the index or constraint on which
/// the statement works without a job. `None` if there is no such work.
pub fn job_id(catalog: &Catalog, effects: &DdlEffects, jobs: &[Job]) -> Option<Oid> {
    let changed_part = |change: &DescriptorChange| {
        let DescriptorChange::Put(Descriptor::Relation(new)) = change else { return None };
        let old = catalog.relation(new.oid)?;
        let index = new.indexes.iter().find(|index| old.index_by_oid(index.oid).is_none());
        let valid =
            new.constraints.iter().find(|one| one.validated && !old.constraints.contains(one));
        index.map(|index| index.oid).or(valid.map(|constraint| constraint.oid))
    };
    jobs.first().map(|job| job.object).or_else(|| effects.changes.iter().find_map(changed_part))
}

/// The result of an ASYNC statement.
pub fn job_result(tag: String, id: Option<Oid>) -> UtilityResult {
    let rows = id.into_iter().map(|id| vec![Datum::Int8(i64::from(id))]).collect();
    UtilityResult::Rows { columns: Arc::from([job_column()]), rows, tag, counts: false }
}

/// Whether the statement changes anything besides one index or constraint. Such a statement cannot
/// leave its index or constraint to a background job, because a failed job would not undo the other
/// changes.
fn has_further_effects(statement: &Statement) -> bool {
    let Statement::AlterTable(alter) = statement else { return false };
    alter.actions.len() > 1 || matches!(alter.actions[..], [AlterTableAction::AddColumn { .. }])
}

/// Whether the statement is the only one in its transaction, and so may commit on its own.
pub fn is_sole_statement(session: &Session) -> bool {
    !session.simple_query.is_multi_statement()
        && session.functions.role().is_none()
        && !session.block.is_explicit()
        && !session.block.transaction().is_some_and(|transaction| transaction.has_effects())
}

pub fn check_index_build(session: &Session, create: &CreateIndex) -> SqlResult<()> {
    if create.build != IndexBuild::Concurrently || is_sole_statement(session) {
        return Ok(());
    }
    let message = "CREATE INDEX CONCURRENTLY cannot run inside a transaction block";
    Err(SqlError::new(sqlstate::ACTIVE_SQL_TRANSACTION, message))
}

/// Waits for the running jobs on the tables whose rows the statement scans or rewrites, because
/// their commits would abort it, and for those on the objects of its own jobs. After a wait it
/// fails with 40001, so call it only for a statement that will then be retried.
pub async fn yield_to_running_jobs(
    environment: &StatementEnvironment,
    effects: &DdlEffects,
    jobs: &[Job],
) -> SqlResult<()> {
    let is_scanned = |table| effects.schema.contains(&SchemaUse::DefinitionAndRows(TableId(table)));
    let is_exposed =
        scans_rows(effects) && jobs.iter().all(|job| matches!(job.task, Task::Rewrite(_)));
    if !is_exposed && jobs.is_empty() {
        return Ok(());
    }
    let is_in_the_way = |other: &Job| {
        is_exposed && is_scanned(other.relation)
            || jobs.iter().any(|job| job.object == other.object)
    };
    let mut running = job_record::all(&environment.services)?;
    running.retain(|job| job.state == State::Running && is_in_the_way(job));
    let Some(first) = running.first() else { return Ok(()) };
    // The transaction will be rolled back, so it need not make others wait meanwhile.
    environment.transaction.release_locks();
    let mut poller = Poller::new(environment);
    for job in &running {
        while job_record::read(&environment.services, job.object)?
            .is_some_and(|now| now.is_open(job))
        {
            poller.sleep().await?;
        }
    }
    Err(changed_concurrently(&environment.catalog, first.relation))
}

/// Whether the statement may read the existing rows of a table that it changes.
pub fn scans_rows(effects: &DdlEffects) -> bool {
    !effects.work.iter().all(|work| {
        matches!(
            work,
            RowWork::DropRows { .. } | RowWork::FreshTable { .. } | RowWork::Populate { .. }
        )
    })
}

/// Returns the background jobs that will process existing rows for a DDL statement, for example to
/// build an index. Jobs are used on request (CONCURRENTLY or ASYNC) or for a large table. If the
/// list is empty, the statement's own transaction processes the rows.
pub fn jobs_for(
    session: &Session,
    statement: &Statement,
    environment: &StatementEnvironment,
    effects: &DdlEffects,
) -> SqlResult<Vec<Job>> {
    // In locking mode, DDL without CONCURRENTLY or ASYNC uses no background job. Other writers are
    // waiting for this statement's table lock, and the job's commits would abort their
    // transactions.
    let holds_locks =
        environment.transaction.is_locking() && build(statement) == IndexBuild::Blocking;
    if !is_sole_statement(session) && !is_async(statement) || holds_locks {
        return Ok(Vec::new());
    }
    let now = session.services.now();
    if let Some(plan) = RewritePlan::of(environment, effects)? {
        // Later statements of the transaction need the new definition, and other writers may be
        // waiting for its table lock.
        if !is_sole_statement(session) || environment.transaction.is_locking() {
            return Ok(Vec::new());
        }
        let table = plan.table()?;
        let relation = environment.catalog.relation(table);
        return Ok(match relation {
            Some(relation) if has_rows(&session.services, relation, SMALL_ROWS.get() as u64)? => {
                vec![Job::new(table, Task::Rewrite(plan), table, now)]
            }
            _ => Vec::new(),
        });
    }
    if has_further_effects(statement) {
        return Ok(Vec::new());
    }
    let catalog = &environment.catalog;
    let mut is_wanted = build(statement) != IndexBuild::Blocking;
    let mut jobs = Vec::new();
    for work in &effects.work {
        let (table, task, object) = match work {
            RowWork::BuildIndex { table, index } => (*table, Task::Index, *index),
            RowWork::ValidateCheck { table, constraint }
            | RowWork::ValidateForeignKey { table, constraint } => {
                let before = catalog.relation(*table);
                let is_new = before.is_none_or(|before| {
                    before.constraints.iter().all(|known| known.oid != *constraint)
                });
                (*table, Task::Constraint { is_new }, *constraint)
            }
            _ => return Ok(Vec::new()),
        };
        let Some(relation) = catalog.relation(table) else { return Ok(Vec::new()) };
        // Use no background job for a temporary table, because only its own session can see it.
        if relation.is_temporary() {
            return Ok(Vec::new());
        }
        if object_needs_session(environment, effects, relation, object)? {
            return Ok(Vec::new());
        }
        is_wanted = is_wanted || has_rows(&session.services, relation, SMALL_ROWS.get() as u64)?;
        jobs.push(Job::new(table, task, object, now));
    }
    let makes_vectors = effects.changes.iter().any(|change| match change {
        DescriptorChange::Put(Descriptor::Relation(relation)) => relation
            .indexes
            .iter()
            .any(|index| index.is_vector() && jobs.iter().any(|job| job.object == index.oid)),
        _ => false,
    });
    // Use no background job if the DDL changes both a table and its descendants, because that
    // change must be atomic.
    let has_descendants = effects.changes.iter().any(|change| match change {
        DescriptorChange::Put(Descriptor::Relation(relation)) => {
            relation.is_partitioned() || relation.has_children() && effects.changes.len() > 1
        }
        _ => false,
    });
    let is_possible = !makes_vectors && !has_descendants;
    Ok(if is_wanted && is_possible { jobs } else { Vec::new() })
}

/// Writes the new definitions and their jobs. Unless the statement is ASYNC, it then commits them and
/// waits for the jobs. Returns the command tag.
pub async fn run_ddl_online(
    session: &mut Session,
    statement: &Statement,
    environment: Arc<StatementEnvironment>,
    mut effects: DdlEffects,
    mut jobs: Vec<Job>,
) -> SqlResult<String> {
    // The jobs of one object share a record, so a new job would take over the running one.
    for job in &jobs {
        let other = job_record::read(&session.services, job.object)?;
        if other.is_some_and(|other| other.state == State::Running) {
            return Err(changed_concurrently(&environment.catalog, job.relation));
        }
    }
    let rewritten = jobs.iter().find(|job| matches!(job.task, Task::Rewrite(_)));
    let tag = match rewritten {
        // For a table rewrite, the table's definition is not changed here. The job changes it after
        // it has written the new rows.
        Some(_) => {
            effects.notices.drain(..).for_each(|notice| session.cell.notice(notice));
            effects.tag
        }
        None => {
            defer_to_jobs(&mut effects, &jobs);
            crate::session::ddl::apply(session, environment, effects).await?
        }
    };
    let environment = statement_environment(session).await?;
    let now = session.services.now();
    let retention = long_timers::microseconds(RETENTION_MICROSECONDS);
    let is_old = |job: &Job| job.finished_at.is_some_and(|at| now - at > retention);
    for old in job_record::all(&session.services)?.iter().filter(|job| is_old(job)) {
        environment.transaction.write(job_record::removal(old))?;
    }
    for job in &mut jobs {
        job.description = describe(&environment, job)?;
        environment.transaction.write(job.write(Some(ConflictClass::Exclusive))?)?;
    }
    environment.transaction.finish_statement();
    session.ensure_block().note_jobs();
    let is_rewrite = jobs.iter().any(|job| matches!(job.task, Task::Rewrite(_)));
    if is_async(statement) && !is_rewrite {
        return Ok(tag);
    }
    session.cell.audit.await_jobs();
    restart_block(session, true).await?;
    // From here on, the statement may run again only if all its jobs are undone.
    let may_retry = session.cell.may_retry();
    session.cell.set_may_retry(false);
    let seen_at = session.block.last_commit();
    let mut awaited =
        Vec::from_iter(jobs.iter().map(|job| AwaitedJob { job: job.clone(), seen_at }));
    if let Err(error) = wait_for_jobs(session, &mut awaited).await {
        let mut succeeded = 0;
        for job in awaited {
            succeeded += usize::from(schema_change::abandon(&session.services, job).await?);
        }
        session.cell.set_may_retry(may_retry && succeeded == 0);
        // A cancel request or a timeout that comes after the change has committed has no effect.
        if succeeded < jobs.len() || error.sqlstate() != sqlstate::QUERY_CANCELED {
            return Err(error);
        }
    }
    Ok(tag)
}

async fn wait_for_jobs(session: &mut Session, awaited: &mut Vec<AwaitedJob>) -> SqlResult<()> {
    let environment = statement_environment(session).await?;
    let mut jobs = awaited.clone();
    let wait_for_all = move || {
        let outcome = jobs.iter_mut().try_for_each(|job| job.wait(&environment));
        Ok((jobs, outcome))
    };
    let (jobs, outcome) = run_blocking(session, wait_for_all).await?;
    *awaited = jobs;
    outcome
}

/// The job's description in `sys.jobs`, as SQL.
fn describe(environment: &StatementEnvironment, job: &Job) -> SqlResult<String> {
    let function = match job.task {
        Task::Rewrite(_) => {
            let relation = environment.catalog.relation(job.relation);
            let schema = relation.and_then(|known| environment.catalog.schema(known.schema));
            let (Some(relation), Some(schema)) = (relation, schema) else {
                return Ok(String::new());
            };
            return Ok(format!("ALTER TABLE {}", catalog::qualified(&schema.name, &relation.name)));
        }
        Task::Index => "pg_get_indexdef",
        Task::Constraint { .. } => "pg_get_constraintdef",
    };
    let object = [Datum::Oid(job.object)];
    match catalog::call_function(&environment.catalog, environment, function, &object)? {
        Datum::Text(text) => Ok(text.to_string()),
        _ => Ok(String::new()),
    }
}

/// Removes the work on existing rows from `effects`, because `jobs` will do it in the background.
/// Marks the jobs' indexes and constraints as not yet valid.
fn defer_to_jobs(effects: &mut DdlEffects, jobs: &[Job]) {
    effects.work.clear();
    let is_pending = |object: Oid| jobs.iter().any(|job| job.object == object);
    for change in &mut effects.changes {
        let DescriptorChange::Put(Descriptor::Relation(relation)) = change else { continue };
        for index in relation.indexes.iter_mut().filter(|index| is_pending(index.oid)) {
            index.state = IndexState::Building;
        }
        for constraint in relation.constraints.iter_mut().filter(|one| is_pending(one.oid)) {
            constraint.validated = false;
        }
    }
    for schema in &mut effects.schema {
        if let SchemaUse::DefinitionAndRows(table) = schema {
            *schema = SchemaUse::Definition(*table);
        }
    }
}
