//! Limits the retries of a schema change job, so that one that keeps failing ends as failed.
//!
//! A worker counts an attempt in the job's record when it claims the job, before any work. So an
//! attempt that ends its node counts too, and none counts while the cluster cannot commit.

use std::time::{Duration, Instant};

use commit::CommitFailure;
use types::{SqlError, SqlResult, sqlstate};

use crate::execution::ddl::job_record::{Job, Task, WorkerName};
use crate::jobs::schema_change::PAUSE;

/// The most attempts without lasting progress.
const ATTEMPTS_MAX: u8 = 10;
/// A job that lacks memory is tried less often, because it takes memory from sessions each time.
const OUT_OF_MEMORY_ATTEMPTS_MAX: u8 = 3;
/// The pause after a failed attempt doubles up to this length. After a longer one, another node would
/// take the job over.
const DELAY_MAX: Duration = Duration::from_secs(8);
/// An attempt ends if one of its commits has failed for this long.
const COMMIT_LIMIT: Duration = Duration::from_secs(60);

/// The number of attempts once `worker` has claimed the job.
pub fn after_claim(job: &Job, worker: WorkerName) -> u8 {
    // A validation reports no progress, so other nodes join a long one that has not failed.
    let joins = matches!(job.task, Task::Constraint { .. })
        && job.worker.is_some_and(|earlier| earlier.node != worker.node);
    job.attempts.saturating_add((!joins).into())
}

/// Fails if the job was claimed after its last attempt, which then has ended without a result.
pub fn check(job: &Job) -> SqlResult<()> {
    if job.attempts <= ATTEMPTS_MAX {
        return Ok(());
    }
    let message = format!("the job did not finish in {ATTEMPTS_MAX} attempts");
    Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message)
        .detail("The node that ran the last attempt stopped, or made no progress."))
}

/// Whether the job is tried again after `error`, as after a drain, a loss of quorum or a full disk.
pub fn may_retry(job: &Job, error: &SqlError) -> bool {
    let lacks_memory = error.sqlstate() == sqlstate::OUT_OF_MEMORY;
    let most = if lacks_memory { OUT_OF_MEMORY_ATTEMPTS_MAX } else { ATTEMPTS_MAX };
    job.attempts < most && matches!(error.sqlstate().get(..2), Some("53" | "57" | "40" | "08"))
}

/// The pause between a failed attempt and the next one.
pub fn delay(job: &Job) -> Duration {
    (Duration::from_millis(250) * 2_u32.saturating_pow(job.attempts.into())).min(DELAY_MAX)
}

/// The retries of one commit.
#[derive(Default)]
pub struct CommitRetries {
    first_failure: Option<Instant>,
}

impl CommitRetries {
    /// Waits before the next try. Fails once the commit has failed for [`COMMIT_LIMIT`].
    pub async fn pause(&mut self, failure: &CommitFailure) -> SqlResult<()> {
        if self.first_failure.get_or_insert_with(Instant::now).elapsed() < COMMIT_LIMIT {
            tokio::time::sleep(PAUSE).await;
            return Ok(());
        }
        let reason = match failure {
            CommitFailure::Refused(refusal) => {
                crate::errors::from_refusal(refusal.clone(), |_, _| None).fields().message.clone()
            }
            CommitFailure::Unknown { reason, .. } => reason.clone(),
        };
        let message = format!("the job could not commit its progress: {reason}");
        Err(SqlError::new(sqlstate::SERIALIZATION_FAILURE, message))
    }
}
