//! A worker's way through a job: claimed, done, and its end put into the catalog.

use std::sync::Arc;
use std::time::{Duration, Instant};

use catalog::{Catalog, ConstraintKind, Descriptor, DescriptorChange, IndexState, Relation};
use definition::Work;
use protocol::key::prefix;
use protocol::transaction::{ConflictClass, SchemaUse};
use protocol::{TableId, Timestamp};
use session::{CancelKey, SessionHandle, SessionState};
use types::{Oid, SqlError, SqlResult, sqlstate};

use super::entries;
use super::record::{self, Job, State, Task, WorkerName};
use super::rewrite;
use crate::client_session::guarded;
use crate::environment::{StatementEnvironment, StatementScope};
use crate::services::{CommitFailure, Services};
use crate::session_cell::SessionCell;
use crate::transaction::Transaction;
use crate::work::{perform, write_descriptors};

/// After a refusal that is nobody's fault.
pub const PAUSE: Duration = Duration::from_millis(20);

/// What statements need of a session, without a client.
pub struct Clerk {
    pub services: Arc<Services>,
    cell: Arc<SessionCell>,
    handle: SessionHandle,
}

impl Drop for Clerk {
    fn drop(&mut self) {
        self.services.registry.remove(self.handle.process_id);
        self.services.session_ended(self.handle.process_id);
    }
}

/// What came of looking at what the job is for.
pub enum Found<T> {
    /// It is not there any more, or valid already.
    Over,
    Yes(T),
}

impl Clerk {
    /// For work on one relation, as its owner, in the database that has it.
    pub fn new(services: &Arc<Services>, relation: Oid) -> SqlResult<Clerk> {
        let catalogs = services.all_catalogs(services.storage.watermark())?;
        let has_it = |catalog: &&Arc<Catalog>| catalog.relation(relation).is_some();
        // What was dropped meanwhile is in none.
        let catalog = catalogs.iter().find(has_it).unwrap_or(&catalogs[0]);
        match catalog.relation(relation) {
            Some(relation) => Clerk::with_role(services, catalog, relation.owner),
            None => Clerk::in_database(services, catalog),
        }
    }

    /// For work in the database of this catalog, as a superuser: it must not evaluate users' expressions.
    pub fn in_database(services: &Arc<Services>, catalog: &Catalog) -> SqlResult<Clerk> {
        Clerk::with_role(services, catalog, catalog::BOOTSTRAP_ROLE)
    }

    /// For work in the database of this catalog, as the given role.
    pub fn with_role(services: &Arc<Services>, catalog: &Catalog, oid: Oid) -> SqlResult<Clerk> {
        let role = catalog.role(oid).map(|role| role.name.clone());
        let superuser = catalog::privileges::is_superuser(catalog, oid);
        let key = || CancelKey(rand::random::<[u8; 32]>().to_vec());
        // Sessions of clients are numbered from below.
        let handle = (0..1_000)
            .find_map(|taken| services.registry.register(i32::MAX - taken, key()))
            .ok_or_else(|| SqlError::new(sqlstate::TOO_MANY_CONNECTIONS, "too many jobs"))?;
        let (database, name) = (catalog.database, catalog.own_database());
        let name = name.map(|database| database.name.clone()).unwrap_or_default();
        let role = role.unwrap_or_default();
        let state = SessionState::new(handle.process_id, name, role, oid);
        let mailbox = services.notifications.mailbox(handle.process_id, database);
        let cell = Arc::new(SessionCell::new(&state, superuser, mailbox));
        Ok(Clerk { services: Arc::clone(services), cell, handle })
    }

    /// A transaction as of now.
    pub async fn begin(&self) -> SqlResult<Arc<StatementEnvironment>> {
        let tau = self.services.fresh_snapshot(Timestamp::ZERO).await?;
        Ok(self.begin_over(tau, self.catalog_at(tau)?))
    }

    /// Of the database that the work is in.
    pub fn catalog_at(&self, tau: Timestamp) -> SqlResult<Arc<Catalog>> {
        self.services.catalog_of(self.cell.database_oid(), tau)
    }

    /// A transaction as of `tau`, which storage has reached, with these definitions.
    pub fn begin_over(&self, tau: Timestamp, catalog: Arc<Catalog>) -> Arc<StatementEnvironment> {
        let services = &self.services;
        let (storage, limits) = (Arc::clone(&services.storage), services.config.limits);
        let now = services.now();
        let scope = StatementScope {
            transaction: Arc::new(Transaction::new(None, tau, false, false, storage, limits)),
            catalog,
            transaction_time: now,
            statement_time: now,
            read_only: false,
            may_flush: false,
            transaction_deadline: Instant::now() + services.config.transaction_age,
            constraint_timing: Vec::new(),
            may_commit: false,
        };
        let (cell, handle) = (Arc::clone(&self.cell), self.handle.clone());
        Arc::new(StatementEnvironment::new(Arc::clone(services), cell, handle, scope))
    }

    pub async fn commit(
        &self,
        environment: &StatementEnvironment,
    ) -> Result<Timestamp, CommitFailure> {
        environment.transaction.finish_statement();
        let result = self.services.commit_visibly(environment.transaction.commit_request()).await;
        environment.transaction.end_turns();
        result
    }

    /// Runs something that may take long.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> SqlResult<T> + Send + 'static,
    ) -> SqlResult<T> {
        tokio::task::spawn_blocking(move || guarded(work)).await.unwrap_or_else(|error| {
            Err(SqlError::new(sqlstate::INTERNAL_ERROR, format!("a job was lost: {error}")))
        })
    }
}

/// Does a job to its end: what it is for is valid, or gone with the reason in the job.
pub async fn run(services: &Arc<Services>, worker: WorkerName, job: Job) -> SqlResult<()> {
    let clerk = Clerk::new(services, job.relation)?;
    let Some(mut job) = claim(services, worker, job).await? else { return Ok(()) };
    let state_of = |found| match found {
        Found::Yes(()) => Some(State::Succeeded),
        Found::Over => Some(State::Cancelled),
    };
    let done = match job.task.clone() {
        Task::Index => entries::fill(&clerk, &mut job).await.map(state_of),
        Task::Constraint { .. } => validate(&clerk, &job).await.map(state_of),
        Task::Rewrite(form) => rewrite::run(&clerk, &mut job, form).await,
    };
    let state = match done {
        Ok(Some(state)) => state,
        Ok(None) => return Ok(()),
        Err(error) if is_passing(&error) => return Err(error),
        Err(error) => State::failed(&error),
    };
    end(&clerk, job, state).await
}

/// Whether the same may succeed later: the node drains, the cluster has no majority, the disk is full.
fn is_passing(error: &SqlError) -> bool {
    matches!(error.sqlstate().get(..2), Some("53" | "57" | "40" | "08"))
}

/// Says who works at the job. `None` if somebody else was faster.
async fn claim(services: &Arc<Services>, worker: WorkerName, seen: Job) -> SqlResult<Option<Job>> {
    let expected = services.kept_statistics.of(services, seen.relation);
    let expected = expected.map(|known| known.statistics.rows);
    services
        .run_small(|_| {
            let now = record::read(services, seen.object)?;
            if now.is_some_and(|now| now != seen) {
                return Ok((Vec::new(), None));
            }
            let rows_expected = seen.rows_expected.or(expected);
            let job = Job { worker: Some(worker), rows_expected, ..seen.clone() };
            Ok((vec![job.write(Some(ConflictClass::Exclusive))?], Some(job)))
        })
        .await
}

/// The index that is to be filled, if it still is.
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

/// Looks at all rows as of a moment from which on the constraint has held for whoever writes.
async fn validate(clerk: &Clerk, job: &Job) -> SqlResult<Found<()>> {
    let environment = clerk.begin().await?;
    let Some((relation, position)) = constraint_of(&environment.catalog, job) else {
        return Ok(Found::Over);
    };
    let (table, constraint) = (relation.oid, job.object);
    let work = match relation.constraints[position].kind {
        ConstraintKind::ForeignKey(_) => Work::ValidateForeignKey { table, constraint },
        _ => Work::ValidateCheck { table, constraint },
    };
    clerk.run(move || perform(&work, &environment)).await?;
    Ok(Found::Yes(()))
}

/// The relation with what the job was for made valid, or without it; with the rows that nobody will read again.
fn outcome(catalog: &Catalog, job: &Job) -> Option<(Relation, Option<Vec<u8>>)> {
    let succeeded = job.state == State::Succeeded;
    match &job.task {
        Task::Rewrite(form) => {
            if succeeded {
                return None;
            }
            let mut changed = (**catalog.relation(job.relation)?).clone();
            changed.writers_wait_until = 0;
            let new_rows = form.new_table().ok()?.0.to_be_bytes().to_vec();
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
            match (succeeded, *is_new) {
                (true, _) => changed.constraints[position].validated = true,
                (false, true) => drop(changed.constraints.remove(position)),
                (false, false) => return None,
            }
            Some((changed, None))
        }
    }
}

/// Makes what the job is for valid, or removes it; and says in the job how it went.
async fn end(clerk: &Clerk, mut job: Job, state: State) -> SqlResult<()> {
    job.state = state;
    loop {
        let environment = clerk.begin().await?;
        let tau = environment.transaction.tau_start();
        if !record::read_at(&clerk.services, job.object, tau)?.is_some_and(|now| now.is_open(&job))
        {
            break;
        }
        job.finished_at = Some(clerk.services.now());
        let mut garbage = Vec::new();
        if let Some((relation, dropped)) = outcome(&environment.catalog, &job) {
            if job.state != State::Succeeded {
                // Whoever maintains what is gone must not commit any more.
                environment.transaction.schema_use(SchemaUse::Definition(TableId(relation.oid)));
            }
            garbage.extend(dropped);
            let change = DescriptorChange::Put(Descriptor::Relation(Box::new(relation)));
            write_descriptors(&environment, &[change])?;
        } else if job.state == State::Succeeded && !is_there(&environment.catalog, &job) {
            // Dropped at the last moment.
            job.state = State::Cancelled;
        }
        environment.transaction.write(job.write(Some(ConflictClass::Exclusive))?)?;
        if clerk.commit(&environment).await.is_ok() {
            if !garbage.is_empty() {
                clerk.services.node.rows_dropped(garbage);
            }
            break;
        }
        tokio::time::sleep(PAUSE).await;
    }
    clerk.services.jobs.ended.notify_waiters();
    tracing::info!(job = job.object, rows = job.rows, state = ?job.state, "a job ended");
    Ok(())
}

/// Whether what the job was for exists, in whatever state.
fn is_there(catalog: &Catalog, job: &Job) -> bool {
    catalog.relation(job.relation).is_some_and(|relation| {
        relation.oid == job.object
            || relation.indexes.iter().any(|index| index.oid == job.object)
            || relation.constraints.iter().any(|constraint| constraint.oid == job.object)
    })
}

/// Somebody who waited for the job does not want it any more.
pub async fn abandon(services: &Arc<Services>, object: Oid) -> SqlResult<()> {
    match record::read(services, object)? {
        Some(job) if job.state == State::Running => {
            end(&Clerk::new(services, job.relation)?, job, State::Cancelled).await
        }
        _ => Ok(()),
    }
}
