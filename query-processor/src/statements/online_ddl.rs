//! Online DDL: commits the new index or constraint as not yet valid, creates its job and waits for it.

use std::sync::Arc;

use catalog::{Descriptor, DescriptorChange, IndexState};
use ddl::{DdlEffects, RowWork};
use planner::plan::OutputColumn;
use protocol::threshold::Threshold;
use protocol::transaction::{ConflictClass, SchemaUse};
use syntax::ast::{AlterTableAction, CreateIndex, IndexBuild, Statement};
use types::{Datum, Oid, SqlError, SqlResult, SqlType, oid, sqlstate};

use crate::execution::ddl::job_record::{self, Job, State, Task, wait};
use crate::execution::ddl::rewrite_plan::RewritePlan;
use crate::execution::ddl::session_dependence::object_needs_session;
use crate::execution::environment::StatementEnvironment;
use crate::execution::prepared::text_column;
use crate::jobs::automatic_analyze::has_rows;
use crate::jobs::schema_change;
use crate::session::Session;
use crate::session::block::BlockKind;
use crate::statements::Answer;

/// DDL on a table with fewer rows runs inside its own transaction, without a job.
pub const SMALL_ROWS: Threshold = Threshold::new(1_000, 1..=8);
/// How long the records of finished jobs are kept.
const KEPT_MICROSECONDS: i64 = 24 * 60 * 60 * 1_000_000;

/// The result column of `CREATE INDEX ASYNC`.
pub fn job_column() -> OutputColumn {
    OutputColumn { ty: SqlType::new(oid::INT8), ..text_column("job_id") }
}

fn build(statement: &Statement) -> IndexBuild {
    match statement {
        Statement::CreateIndex(create) => create.build,
        _ => IndexBuild::Blocking,
    }
}

/// Whether the statement changes more than the one index or constraint that a failed job would
/// undo.
fn has_further_effects(statement: &Statement) -> bool {
    let Statement::AlterTable(alter) = statement else { return false };
    alter.actions.len() > 1 || matches!(alter.actions[..], [AlterTableAction::AddColumn { .. }])
}

impl Session {
    /// Whether the statement is the only one in its transaction, and so may commit on its own.
    pub fn is_alone(&self) -> bool {
        let has_effects = |block: &crate::session::block::Block| {
            block.transaction.as_ref().is_some_and(|transaction| transaction.has_effects())
        };
        !self.simple_query.is_multi_statement()
            && self.functions.role().is_none()
            && self
                .block
                .as_ref()
                .is_none_or(|block| block.kind == BlockKind::Implicit && !has_effects(block))
    }

    pub fn check_index_build(&self, create: &CreateIndex) -> SqlResult<()> {
        let word = match create.build {
            IndexBuild::Blocking => return Ok(()),
            IndexBuild::Concurrently => "CONCURRENTLY",
            IndexBuild::Async => "ASYNC",
        };
        if self.is_alone() {
            return Ok(());
        }
        Err(SqlError::new(
            sqlstate::ACTIVE_SQL_TRANSACTION,
            format!("CREATE INDEX {word} cannot run inside a transaction block"),
        ))
    }

    /// The background jobs that do all of the statement's work on rows. Jobs are used on request
    /// (CONCURRENTLY or ASYNC) or for a large table. If the list is empty, the transaction does the
    /// work.
    pub fn jobs_for(
        &self,
        statement: &Statement,
        environment: &StatementEnvironment,
        made: &DdlEffects,
    ) -> SqlResult<Vec<Job>> {
        // A job's steps would abort the writers that a locking transaction makes wait.
        let holds_locks =
            environment.transaction.is_locking() && build(statement) == IndexBuild::Blocking;
        if !self.is_alone() || holds_locks {
            return Ok(Vec::new());
        }
        let now = self.services.now();
        if let Some(form) = RewritePlan::of(environment, made)? {
            let table = form.table()?;
            let relation = environment.catalog.relation(table);
            return Ok(match relation {
                Some(relation) if has_rows(&self.services, relation, SMALL_ROWS.get() as u64)? => {
                    vec![Job::new(table, Task::Rewrite(form), table, now)]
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
        for work in &made.work {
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
            // A job cannot see a temporary table.
            if relation.is_temporary() {
                return Ok(Vec::new());
            }
            if object_needs_session(environment, made, relation, object)? {
                return Ok(Vec::new());
            }
            is_wanted = is_wanted || has_rows(&self.services, relation, SMALL_ROWS.get() as u64)?;
            jobs.push(Job::new(table, task, object, now));
        }
        let makes_vectors = made.changes.iter().any(|change| match change {
            DescriptorChange::Put(Descriptor::Relation(relation)) => relation
                .indexes
                .iter()
                .any(|index| index.is_vector() && jobs.iter().any(|job| job.object == index.oid)),
            _ => false,
        });
        // A change to a table and its descendants must be atomic.
        let concerns_parts = made.changes.iter().any(|change| match change {
            DescriptorChange::Put(Descriptor::Relation(relation)) => {
                relation.is_partitioned() || relation.has_children() && made.changes.len() > 1
            }
            _ => false,
        });
        let is_possible = !makes_vectors && !concerns_parts;
        Ok(if is_wanted && is_possible { jobs } else { Vec::new() })
    }

    /// Commits the new definitions and their jobs, then waits for the jobs unless the statement is
    /// ASYNC.
    pub async fn define_online(
        &mut self,
        statement: &Statement,
        environment: Arc<StatementEnvironment>,
        mut made: DdlEffects,
        mut jobs: Vec<Job>,
    ) -> SqlResult<Answer> {
        let rewritten = jobs.iter().find(|job| matches!(job.task, Task::Rewrite(_)));
        let tag = match rewritten {
            // A rewrite changes the definition only after it has written the new rows.
            Some(job) => {
                let others = job_record::read(&self.services, job.object)?;
                if others.is_some_and(|others| others.state == State::Running) {
                    return Err(crate::errors::conflict());
                }
                made.notices.drain(..).for_each(|notice| self.cell.notice(notice));
                made.tag
            }
            None => {
                postpone(&mut made, &jobs);
                crate::session::ddl::apply(self, environment, made).await?
            }
        };
        let environment = self.environment().await?;
        let now = self.services.now();
        let is_old = |job: &Job| job.finished_at.is_some_and(|at| now - at > KEPT_MICROSECONDS);
        for old in job_record::all(&self.services)?.iter().filter(|job| is_old(job)) {
            environment.transaction.write(job_record::removal(old))?;
        }
        for job in &mut jobs {
            job.description = describe(&environment, job)?;
            environment.transaction.write(job.write(Some(ConflictClass::Exclusive))?)?;
        }
        environment.transaction.finish_statement();
        self.end_inner(true).await?;
        self.services.jobs.wake();
        if build(statement) == IndexBuild::Async {
            let rows = jobs.iter().map(|job| vec![Datum::Int8(i64::from(job.object))]);
            let (columns, rows) = (Arc::from([job_column()]), rows.collect());
            return Ok(Answer::Rows { columns, rows, tag, counts: false });
        }
        for job in jobs {
            let environment = self.environment().await?;
            let waited = self.run_blocking(move || wait(&environment, job.object)).await;
            if let Err(error) = waited {
                // Abandon the job, since the wait has ended. A job that failed is already cleaned
                // up.
                schema_change::abandon(&self.services, job.object).await?;
                return Err(error);
            }
        }
        Ok(Answer::Tag(tag))
    }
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

/// Removes the work on rows from `effects`, and marks the jobs' indexes and constraints as not yet
/// valid.
fn postpone(made: &mut DdlEffects, jobs: &[Job]) {
    made.work.clear();
    let is_pending = |object: Oid| jobs.iter().any(|job| job.object == object);
    for change in &mut made.changes {
        let DescriptorChange::Put(Descriptor::Relation(relation)) = change else { continue };
        for index in relation.indexes.iter_mut().filter(|index| is_pending(index.oid)) {
            index.state = IndexState::Building;
        }
        for constraint in relation.constraints.iter_mut().filter(|one| is_pending(one.oid)) {
            constraint.validated = false;
        }
    }
    for schema in &mut made.schema {
        if let SchemaUse::DefinitionAndRows(table) = schema {
            *schema = SchemaUse::Definition(*table);
        }
    }
}
