//! Claims a schema change job, runs it and records its result in the catalog.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use catalog::{Catalog, ConstraintKind, Descriptor, DescriptorChange, IndexState, Relation};
use ddl::RowWork;
use protocol::TableId;
use protocol::key::prefix;
use protocol::transaction::{ConflictClass, SchemaUse};
use types::{Oid, SqlResult};

use crate::execution::ddl::awaited_job::AwaitedJob;
use crate::execution::ddl::conflict_errors::changed_concurrently;
use crate::execution::ddl::job_record::{self, Job, State, Task, WorkerName};
use crate::execution::ddl::row_work::{perform, write_descriptors_as};
use crate::jobs::system_session::SystemSession;
use crate::jobs::{attempts, backfill, rewrite};
use crate::services::Services;

/// The delay before a rejected commit is retried.
pub const PAUSE: Duration = Duration::from_millis(20);

/// The result of working on the index or constraint of a schema change job: either the work is
/// done, or it is no longer needed.
pub enum WorkResult<T> {
    /// The index or constraint was dropped, or is already valid.
    Obsolete,
    Done(T),
}

/// Runs a job to completion. The job's schema change either takes effect or is rolled back. After a
/// rollback, the job record holds the reason.
pub async fn run(services: &Arc<Services>, worker: WorkerName, job: Job) -> SqlResult<()> {
    let system = SystemSession::new(services, job.relation)?;
    let Some(mut job) = claim(services, worker, job).await? else { return Ok(()) };
    if let Err(error) = attempts::check(&job) {
        return end(&system, job, State::failed(&error)).await;
    }
    tracing::info!(job = job.object, "job attempt {} begins", job.attempts);
    let state_of = |found| match found {
        WorkResult::Done(()) => Some(State::Succeeded),
        WorkResult::Obsolete => Some(State::Cancelled),
    };
    let done = match job.task.clone() {
        Task::Index => backfill::fill(&system, &mut job).await.map(state_of),
        Task::Constraint { .. } => {
            attempts::with_reports(services, &job, validate(&system, &job)).await.map(state_of)
        }
        Task::Rewrite(plan) => rewrite::run(&system, &mut job, plan).await,
    };
    let state = match done {
        Ok(Some(state)) => state,
        Ok(None) => return Ok(()),
        Err(error) if attempts::may_retry(&job, &error) => return Err(error),
        Err(error) => State::failed(&error),
    };
    end(&system, job, state).await
}

/// Records `worker` as the job's owner and returns the updated job. Returns `None` if the stored
/// job record differs from `seen`.
async fn claim(services: &Arc<Services>, worker: WorkerName, seen: Job) -> SqlResult<Option<Job>> {
    let expected = services.statistics.of(services, seen.relation);
    let expected = expected.map(|known| known.statistics.rows);
    let attempts = seen.attempts.saturating_add(1);
    services
        .committer
        .run_internal_transaction(|_| {
            let now = job_record::read(services, seen.object)?;
            if now.is_some_and(|now| now != seen) {
                return Ok((Vec::new(), None));
            }
            let rows_expected = seen.rows_expected.or(expected);
            let job = Job { worker: Some(worker), rows_expected, attempts, ..seen.clone() };
            Ok((vec![job.write(Some(ConflictClass::Exclusive))?], Some(job)))
        })
        .await
}

/// The table and position of the job's index, if the index is still being built.
pub fn index_of<'a>(catalog: &'a Catalog, job: &Job) -> Option<(&'a Arc<Relation>, usize)> {
    let relation = catalog.relation(job.relation)?;
    let position = relation.indexes.iter().position(|index| {
        index.oid == job.object && index.state == IndexState::Building && job.task == Task::Index
    });
    Some((relation, position?))
}

fn constraint_of<'a>(catalog: &'a Catalog, job: &Job) -> Option<(&'a Arc<Relation>, usize)> {
    let relation = catalog.relation(job.relation)?;
    let position = relation
        .constraints
        .iter()
        .position(|constraint| constraint.oid == job.object && !constraint.validated);
    Some((relation, position?))
}

/// Validates all rows in a snapshot taken after writers began to enforce the constraint.
async fn validate(system: &SystemSession, job: &Job) -> SqlResult<WorkResult<()>> {
    let environment = system.begin().await?;
    let Some((relation, position)) = constraint_of(&environment.catalog, job) else {
        return Ok(WorkResult::Obsolete);
    };
    let (table, constraint) = (relation.oid, job.object);
    let work = match relation.constraints[position].kind {
        ConstraintKind::ForeignKey(_) => RowWork::ValidateForeignKey { table, constraint },
        _ => RowWork::ValidateCheck { table, constraint },
    };
    system.run(move || perform(&work, &environment)).await?;
    Ok(WorkResult::Done(()))
}

/// Returns the relation's descriptor as it must be after the job: the job's change is marked valid
/// if the job succeeded, and is undone otherwise. Also returns the key prefix of any data that is
/// then no longer needed. `None` if the descriptor needs no change.
fn final_descriptor(catalog: &Catalog, job: &Job) -> Option<(Relation, Option<Vec<u8>>)> {
    let succeeded = job.state == State::Succeeded;
    match &job.task {
        Task::Rewrite(plan) => {
            if succeeded {
                return None;
            }
            let mut changed = (**catalog.relation(job.relation)?).clone();
            changed.writers_wait_until = 0;
            let new_rows = plan.new_table().ok()?.0.to_be_bytes().to_vec();
            Some((changed, Some(new_rows)))
        }
        Task::Index => {
            let (relation, position) = index_of(catalog, job)?;
            let mut changed = (**relation).clone();
            if succeeded {
                changed.indexes[position].state = IndexState::Valid;
                return Some((changed, None));
            }
            let index = changed.indexes.remove(position);
            changed.constraints.retain(|constraint| match constraint.kind {
                ConstraintKind::Unique { index: of } | ConstraintKind::PrimaryKey { index: of } => {
                    of != index.oid
                }
                _ => true,
            });
            Some((changed, Some(prefix(relation.table_id, index.number).to_vec())))
        }
        Task::Constraint { is_new } => {
            let (relation, position) = constraint_of(catalog, job)?;
            let mut changed = (**relation).clone();
            // A table that has become a child meanwhile must keep the constraints of its parents.
            let is_inherited =
                !catalog.constraint_parents(relation, &relation.constraints[position]).is_empty();
            match (succeeded, *is_new && !is_inherited) {
                (true, _) => changed.constraints[position].validated = true,
                (false, true) => drop(changed.constraints.remove(position)),
                (false, false) => return None,
            }
            Some((changed, None))
        }
    }
}

/// Commits the job's final state. The same transaction makes the schema change valid if the job
/// succeeded, and otherwise rolls it back.
async fn end(system: &SystemSession, mut job: Job, state: State) -> SqlResult<()> {
    job.state = state;
    loop {
        let environment = system.begin().await?;
        let tau = environment.transaction.tau_start();
        if !job_record::read_at(&system.services, job.object, tau)?
            .is_some_and(|now| now.is_open(&job))
        {
            break;
        }
        if job.state == State::Succeeded && has_unvalidated_child(&environment.catalog, &job) {
            job.state = State::failed(&changed_concurrently(&environment.catalog, job.relation));
        }
        job.finished_at = Some(system.services.now());
        let mut garbage = Vec::new();
        if let Some((relation, dropped)) = final_descriptor(&environment.catalog, &job) {
            let mut changed = vec![relation];
            if job.state != State::Succeeded {
                changed.extend(without_inherited_check(&environment.catalog, &job));
                // The job did not succeed, so its index or constraint is removed. Declare a change
                // to the table's definition, which aborts concurrent writers that still maintain
                // that index or constraint.
                for table in &changed {
                    environment.transaction.schema_use(SchemaUse::Definition(TableId(table.oid)));
                }
            }
            garbage.extend(dropped);
            let put = |table| DescriptorChange::Put(Descriptor::Relation(Box::new(table)));
            let changes: Vec<_> = changed.into_iter().map(put).collect();
            // A success invalidates nothing, so it does not conflict with new dependents.
            write_descriptors_as(&environment, &changes, |_| {
                match job.state == State::Succeeded {
                    true => ConflictClass::NonKeyUpdate,
                    false => ConflictClass::Exclusive,
                }
            })?;
        } else if job.state == State::Succeeded && !object_exists(&environment.catalog, &job) {
            // The object was dropped just before the job ended.
            job.state = State::Cancelled;
        }
        if job.state != State::Succeeded {
            crate::execution::ddl::events::retract(&environment, &job)?;
        }
        environment.transaction.write(job.write(Some(ConflictClass::Exclusive))?)?;
        if system.commit(&environment).await.is_ok() {
            if !garbage.is_empty() {
                system.services.node.rows_dropped(garbage);
            }
            break;
        }
        tokio::time::sleep(PAUSE).await;
    }
    system.services.jobs.notify_ended();
    tracing::info!(job = job.object, rows = job.rows, state = ?job.state, "job finished");
    Ok(())
}

/// The descendants that have the job's CHECK only because they have inherited it since the job began,
/// each without it. As with DROP CONSTRAINT, a table keeps a check that it also declares itself or
/// inherits from another parent.
fn without_inherited_check(catalog: &Catalog, job: &Job) -> Vec<Relation> {
    let Some((root, position)) = constraint_of(catalog, job) else { return Vec::new() };
    let mut changed = BTreeMap::new();
    let mut pending: Vec<Oid> = root.children().collect();
    while let Some(oid) = pending.pop() {
        let Some(table) = catalog.relation(oid) else { continue };
        let Some(copy) = table.copy_of(&root.constraints[position]) else { continue };
        let loses_check = |parent: &Oid| *parent == root.oid || changed.contains_key(parent);
        if !changed.contains_key(&oid)
            && !table.is_local_constraint(copy.oid)
            && catalog.constraint_parents(table, copy).iter().all(loses_check)
        {
            let mut child = (**table).clone();
            child.constraints.retain(|one| one.oid != copy.oid);
            child.inheritance.checks.retain(|one| *one != copy.oid);
            changed.insert(oid, child);
            pending.extend(table.children());
        }
    }
    changed.into_values().collect()
}

/// Whether a table has inherited the job's CHECK since the job began, without validating it.
fn has_unvalidated_child(catalog: &Catalog, job: &Job) -> bool {
    let Some((relation, position)) = constraint_of(catalog, job) else { return false };
    let check = &relation.constraints[position];
    let children =
        catalog.with_descendants(relation.oid).into_iter().filter(|oid| *oid != relation.oid);
    let mut inherited =
        children.filter_map(|oid| catalog.relation(oid)).flat_map(|one| &one.constraints);
    check.is_inheritable_check() && inherited.any(|one| one.name == check.name && !one.validated)
}

/// Whether the job's table, index or constraint exists, valid or not.
fn object_exists(catalog: &Catalog, job: &Job) -> bool {
    catalog.relation(job.relation).is_some_and(|relation| {
        relation.oid == job.object
            || relation.indexes.iter().any(|index| index.oid == job.object)
            || relation.constraints.iter().any(|constraint| constraint.oid == job.object)
    })
}

/// Cancels a schema change job if it is still running, because the session that started it has
/// stopped waiting for it. Returns whether the job succeeded before it could be cancelled.
pub async fn abandon(services: &Arc<Services>, mut awaited: AwaitedJob) -> SqlResult<bool> {
    awaited.refresh(services)?;
    if awaited.job.state == State::Running {
        let system = SystemSession::new(services, awaited.job.relation)?;
        end(&system, awaited.job.clone(), State::Cancelled).await?;
        awaited.refresh(services)?;
    }
    services.committer.wait_until_past(awaited.seen_at).await;
    Ok(awaited.job.state == State::Succeeded)
}
