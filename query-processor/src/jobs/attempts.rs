//! Limits the retries of a schema change job, so that one that keeps failing ends as failed.
//!
//! A worker counts an attempt in the job's record when it claims the job, before any work. So an
//! attempt that ends its node counts too, and none counts while the cluster cannot commit.

use std::time::{Duration, Instant};

use commit::CommitFailure;
use types::{SqlError, SqlResult, sqlstate};

use crate::execution::ddl::job_record::{self, Job};
use crate::jobs::schema_change::PAUSE;
use crate::services::Services;

/// The most attempts without lasting progress.
const ATTEMPTS_MAX: u8 = 10;
/// A job that lacks memory is tried less often, because it takes memory from sessions each time.
const OUT_OF_MEMORY_ATTEMPTS_MAX: u8 = 3;
/// The pause after a failed attempt doubles up to this length. After a longer one, another node would
/// take the job over.
const DELAY_MAX: Duration = Duration::from_secs(8);
/// An attempt ends if one of its commits has failed for this long.
const COMMIT_LIMIT: Duration = Duration::from_secs(60);

/// A job that writes no rows reports progress this often, so that no other node takes it over.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// Waits for `work`, and meanwhile reports progress as long as the job has no other worker.
pub async fn with_reports<T>(services: &Services, job: &Job, work: impl Future<Output = T>) -> T {
    let mut work = std::pin::pin!(work);
    loop {
        if let Ok(result) = tokio::time::timeout(REPORT_INTERVAL, &mut work).await {
            return result;
        }
        let Ok(Some(seen)) = job_record::read(services, job.object) else { continue };
        if seen.is_open(job) && seen.worker == job.worker {
            let later = Job { rows: seen.rows + 1, ..seen.clone() };
            // The next report makes up for one that fails.
            let _ = job_record::replace(services, &seen, &later).await;
        }
    }
}

/// Repeats `request` for up to [`COMMIT_LIMIT`] while the cluster is unavailable, as in an election.
pub async fn until_available<T, F: Future<Output = SqlResult<T>>>(
    services: &Services,
    request: impl Fn() -> F,
) -> SqlResult<T> {
    let began = Instant::now();
    loop {
        match request().await {
            Err(error)
                if is_temporary(&error)
                    && began.elapsed() < COMMIT_LIMIT
                    && !services.node.is_standby() => {}
            result => return result,
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn is_temporary(error: &SqlError) -> bool {
    matches!(error.sqlstate().get(..2), Some("53" | "57" | "40" | "08"))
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
    job.attempts < most && is_temporary(error)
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
