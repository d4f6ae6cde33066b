//! Background jobs: online schema changes, auto-analyze, vector index maintenance and garbage
//! collection. This file schedules the schema changes.
//!
//! An online index build has three steps:
//!
//! 1. The session commits the index as *building*, with a job record. Transactions that began
//!    earlier and write the table fail with the schema conflict error OC001. All later ones
//!    maintain the index.
//! 2. A worker backfills the index in small transactions. Each validates that its rows are
//!    unchanged since its snapshot, so an entry is never older than its row. For a row that is
//!    written often, the worker queues with the row's other writers.
//! 3. The index becomes *valid*, and queries use it. This aborts no writer.
//!
//! A constraint is committed as NOT VALID, which enforces it for all writers, and then validated in
//! one later snapshot. A change of column types or of the primary key copies the table: see
//! `rewrite`.
//!
//! The job record holds the worker and its progress. Any node takes over a job that has stalled. If
//! the first worker is still alive, both write the same entries. `attempts` limits the retries.
//!
//! Example with a crash: the node is killed after 400,000 of a million rows. After its restart, or
//! on another node after ten seconds, a worker resumes at the next row. The session that waited for
//! the job has ended; `sys.jobs` shows the result.

mod attempts;
pub mod automatic_analyze;
mod backfill;
pub mod bootstrap;
pub mod garbage;
pub mod lost_ids;
pub mod restored;
mod rewrite;
pub(crate) mod schema_change;
pub(crate) mod system_session;
pub mod used_keys;
mod vector_lists;

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use protocol::Timestamp;
use types::{Oid, SqlResult};
use uuid::Uuid;

use crate::execution::ddl::job_record::{self, Job, State, WorkerName};
use crate::logical::slot_keeper;
use crate::services::Services;

pub use rewrite::is_rewrite_target;

/// How often a worker polls for stalled jobs and for jobs created on other nodes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A job that makes no progress for this long is taken over.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Starts this node's background jobs: vector index maintenance, the upkeep of replication slots,
/// and the worker for schema changes. They run until `services` is dropped.
pub fn start(services: &Arc<Services>) {
    vector_lists::start(services);
    slot_keeper::start(services);
    let weak: Weak<Services> = Arc::downgrade(services);
    services.spawn_job(async move {
        let mut worker = Worker::default();
        loop {
            let Some(services) = weak.upgrade() else { return };
            worker.name.node = services.node.number();
            if let Err(error) = worker.round(&services).await {
                tracing::warn!(%error, "cannot read the jobs");
            }
            let jobs = Arc::clone(&services.jobs);
            drop(services);
            // Check for jobs again after a wakeup or after the poll interval, whichever comes
            // first.
            let _ = tokio::time::timeout(POLL_INTERVAL, jobs.woken()).await;
        }
    });
}

struct Worker {
    name: WorkerName,
    /// The schema change jobs that other workers are running, each with the time at which this
    /// worker last saw it make progress.
    watched: HashMap<Oid, (Job, Instant)>,
    /// The jobs whose last attempt on this worker has failed, each with the time of the failure.
    failed: HashMap<Oid, Instant>,
}

impl Default for Worker {
    fn default() -> Worker {
        let name = WorkerName { node: 0, start: Uuid::new_v4().as_u128() };
        Worker { name, watched: HashMap::new(), failed: HashMap::new() }
    }
}

impl Worker {
    async fn round(&mut self, services: &Arc<Services>) -> SqlResult<()> {
        if services.node.is_standby() {
            self.watched.clear();
            return Ok(());
        }
        // This comes first, because a job may need an OID, and would wait for the skip.
        lost_ids::finish(services, &lost_ids::Reached::default()).await?;
        if !self.watched.is_empty() {
            // No job makes progress while the cluster cannot commit, so that time does not count.
            let began = Instant::now();
            if services.committer.fresh_snapshot(Timestamp::ZERO).await.is_err() {
                self.watched.clear();
            }
            self.watched.values_mut().for_each(|(_, since)| *since += began.elapsed());
        }
        // Find running jobs by polling the job table, which is small. Watching the catalog is not
        // enough, because not every job starts with a catalog change, and other nodes send no
        // notification.
        let mut open = job_record::all(services)?;
        open.retain(|job| job.state == State::Running);
        self.watched.retain(|object, _| open.iter().any(|job| job.object == *object));
        self.failed.retain(|object, at| {
            open.iter().any(|job| job.object == *object && at.elapsed() < attempts::delay(job))
        });
        for job in open {
            let object = job.object;
            // A job that keeps failing must not block later jobs.
            if !self.is_running_elsewhere(&job)
                && !self.failed.contains_key(&object)
                && let Err(error) = schema_change::run(services, self.name, job).await
            {
                tracing::warn!(job = object, %error, "job failed and will be retried");
                self.failed.insert(object, Instant::now());
            }
        }
        Ok(())
    }

    /// Whether a worker on another node has claimed the job and has not stalled.
    fn is_running_elsewhere(&mut self, job: &Job) -> bool {
        // A job that this node has claimed is not running elsewhere. It was claimed either by this
        // worker, or by this node before a restart.
        if job.worker.is_none_or(|worker| worker.node == self.name.node) {
            return false;
        }
        match self.watched.get(&job.object) {
            Some((before, since)) if before == job => since.elapsed() < STALL_TIMEOUT,
            _ => {
                self.watched.insert(job.object, (job.clone(), Instant::now()));
                true
            }
        }
    }
}
