//! Background jobs: online schema changes, auto-analyze, vector index maintenance and garbage collection. This file
//! schedules the schema changes.
//!
//! An online index build has three steps:
//!
//! 1. The session commits the index as *building*, with a job record. Older writers of the table fail with OC001, and all later
//!    ones maintain the index.
//! 2. A worker backfills it in small transactions. Each validates that its rows are unchanged since its snapshot, so an entry is
//!    never older than its row. For a hot row it queues like any writer.
//! 3. The index becomes *valid*, and queries use it. This aborts no writer.
//!
//! A constraint is committed as NOT VALID, which binds all writers, and then validated in one later snapshot. A change of column
//! types or of the primary key copies the table: see `rewrite`.
//!
//! The job record holds the worker and its progress. Every node takes over jobs that have stalled. If the first worker is still
//! alive, both write the same entries.
//!
//! Example with a crash: the node is killed after 400,000 of a million rows. After its restart, or on another node after ten
//! seconds, a worker resumes at the next row. The waiting session is gone; `sys.jobs` shows the result.

pub mod automatic_analyze;
mod backfill;
pub mod bootstrap;
mod catalog_migration;
pub mod commit_description;
pub mod garbage;
pub mod restored;
mod rewrite;
pub(crate) mod schema_change;
mod staged;
pub(crate) mod system_session;
mod vector_lists;

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use types::{Oid, SqlResult};
use uuid::Uuid;

use crate::execution::ddl::job_record::{self, Job, State, WorkerName};
use crate::services::Services;

pub use rewrite::is_filled;

/// How often a worker looks for jobs that others left, or that sessions elsewhere made.
const LOOK_AGAIN: Duration = Duration::from_secs(1);
/// A job that has not moved for so long is taken over.
const SILENCE: Duration = Duration::from_secs(10);

/// Runs until the services are gone.
pub fn start(services: &Arc<Services>) {
    catalog_migration::start(services);
    vector_lists::start(services);
    let weak: Weak<Services> = Arc::downgrade(services);
    services.spawn(async move {
        let mut worker = Worker::default();
        loop {
            let Some(services) = weak.upgrade() else { return };
            worker.name.node = services.node.number();
            if let Err(error) = worker.round(&services).await {
                tracing::warn!(%error, "cannot read the jobs");
            }
            let jobs = Arc::clone(&services.jobs);
            drop(services);
            // Either way there may be something to do.
            let _ = tokio::time::timeout(LOOK_AGAIN, jobs.woken()).await;
        }
    });
}

struct Worker {
    name: WorkerName,
    /// Jobs of others, and since when they have not moved.
    watched: HashMap<Oid, (Job, Instant)>,
}

impl Default for Worker {
    fn default() -> Worker {
        let name = WorkerName { node: 0, start: Uuid::new_v4().as_u128() };
        Worker { name, watched: HashMap::new() }
    }
}

impl Worker {
    async fn round(&mut self, services: &Arc<Services>) -> SqlResult<()> {
        if services.node.is_standby() {
            self.watched.clear();
            return Ok(());
        }
        // Not every job begins with a change of the catalog, and other nodes' jobs tell nobody here. The rows are few.
        let mut open = job_record::all(services)?;
        open.retain(|job| job.state == State::Running);
        self.watched.retain(|object, _| open.iter().any(|job| job.object == *object));
        for job in open {
            let object = job.object;
            // A job that keeps failing must not hold up the later ones.
            if !self.is_others(&job)
                && let Err(error) = schema_change::run(services, self.name, job).await
            {
                tracing::warn!(job = object, %error, "job failed and will be retried");
            }
        }
        Ok(())
    }

    /// Whether somebody else works at it, as far as can be seen.
    fn is_others(&mut self, job: &Job) -> bool {
        // This node's last worker ended with its process.
        if job.worker.is_none_or(|worker| worker.node == self.name.node) {
            return false;
        }
        match self.watched.get(&job.object) {
            Some((before, since)) if before == job => since.elapsed() < SILENCE,
            _ => {
                self.watched.insert(job.object, (job.clone(), Instant::now()));
                true
            }
        }
    }
}
