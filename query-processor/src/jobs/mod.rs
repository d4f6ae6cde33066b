//! Background jobs: auto-analyze, garbage collection and online schema changes. This file schedules the schema changes.
//!
//! ```text
//!  CREATE INDEX          the session                   the node's worker
//!                         index "building", job ──────▶ takes the job
//!                         waits                          some hundred rows a transaction, in the order of their keys
//!                         answers ◀───────────────────── index "valid", or gone with the reason
//! ```
//!
//! 1. The session commits the index in the state *building*. That changes the table's definition, so transactions that began
//!    before and write the table are refused (OC001), and whoever commits later maintains the index.
//! 2. A worker writes the entries of rows that were there, in small transactions. Each checks that none of its rows has changed
//!    since its snapshot, so an entry is never older than its row; a row that is written all the time is taken in its turn.
//! 3. When all rows have been passed, the index becomes *valid* and readers use it. Nobody who writes is refused for that.
//!
//! Constraints are simpler: committed as *not valid* they hold for everybody who writes, so one look at a snapshot later than that is
//! enough to call them valid.
//!
//! What gives rows another form or another order (types of columns, primary keys) copies them instead: module `rewrite`.
//!
//! A job is a row of the system's own: who works at it and how far it is. Every node looks for jobs that nobody works at, and takes
//! up where the other stopped. Two that work at the same time, because one was thought dead, write the same entries.
//!
//! Example with a crash: the node is killed after 400,000 of a million rows. Started again, or on another node after
//! [`SILENCE`], a worker goes on at the row where the last transaction ended. The session that waited is gone; `sys.jobs` tells
//! how it went.

pub mod automatic_analyze;
mod backfill;
pub mod bootstrap;
mod catalog_migration;
pub mod garbage;
pub mod restored;
mod rewrite;
pub(crate) mod schema_change;
pub(crate) mod system_session;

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
    let weak: Weak<Services> = Arc::downgrade(services);
    services.spawn(async move {
        let mut worker = Worker::default();
        loop {
            let Some(services) = weak.upgrade() else { return };
            worker.name.node = services.node.number();
            if let Err(error) = worker.round(&services).await {
                tracing::warn!(%error, "job failed and will be retried");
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
        // Not every job begins with a change of the catalog, and other nodes' jobs tell nobody here. The rows are few.
        let mut open = job_record::all(services)?;
        open.retain(|job| job.state == State::Running);
        self.watched.retain(|object, _| open.iter().any(|job| job.object == *object));
        for job in open {
            if !self.is_others(&job) {
                schema_change::run(services, self.name, job).await?;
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
