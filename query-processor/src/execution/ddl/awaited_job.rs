//! Follows one schema change job to its end.
//!
//! The jobs of one object share a record, so the next job can replace it before a waiting session
//! has read the outcome. The outcome is then in an earlier version of the record.

use std::time::Duration;

use protocol::Timestamp;
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::execution::ddl::job_record::{self, Job, State};
use crate::execution::environment::StatementEnvironment;
use crate::services::Services;

/// The first and the longest interval between two polls of a job.
const POLL_INTERVALS: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(100));

/// A job's record as of `seen_at`.
#[derive(Clone, Debug)]
pub struct AwaitedJob {
    pub job: Job,
    pub seen_at: Timestamp,
}

pub fn missing(object: Oid) -> SqlError {
    SqlError::new(sqlstate::UNDEFINED_OBJECT, format!("job {object} does not exist"))
}

impl AwaitedJob {
    /// Advances to storage's watermark, or to the job's end.
    pub fn refresh(&mut self, services: &Services) -> SqlResult<()> {
        let object = self.job.object;
        self.advance(services.storage.watermark(), |tau| job_record::read_at(services, object, tau))
    }

    fn advance(
        &mut self,
        now: Timestamp,
        read_at: impl Fn(Timestamp) -> SqlResult<Option<Job>>,
    ) -> SqlResult<()> {
        // If the record was replaced, bisect the time between `seen_at` and `end`.
        let mut end = now;
        let mut probe = now;
        while self.job.state == State::Running && self.seen_at < probe {
            match read_at(probe)?.filter(|job| job.created_at == self.job.created_at) {
                Some(job) => *self = AwaitedJob { job, seen_at: probe },
                None => end = probe,
            }
            probe = Timestamp(self.seen_at.0.midpoint(end.0));
        }
        if self.job.state == State::Running && self.seen_at < end {
            // During an upgrade, a node of the previous release can replace a running job.
            let job = read_at(end)?.ok_or_else(|| missing(self.job.object))?;
            *self = AwaitedJob { job, seen_at: end };
        }
        Ok(())
    }

    /// Blocks the thread until the job ends, and returns its result.
    pub fn wait(&mut self, environment: &StatementEnvironment) -> SqlResult<()> {
        let services = &environment.services;
        let mut pause = POLL_INTERVALS.0;
        let mut parked = None;
        loop {
            self.refresh(services)?;
            if let Some(outcome) = self.job.state.outcome() {
                services.block_on(services.committer.wait_until_past(self.seen_at));
                return outcome;
            }
            environment.check_interrupts_now()?;
            environment.session.resources.threads.stay_parked(&mut parked)?;
            let ended = tokio::time::timeout(pause, services.jobs.any_ended());
            // Only a job that ends on this node cuts the pause short. If the awaited job runs on
            // another node, this loop notices its end by polling.
            let _ = services.block_on(ended);
            pause = (pause * 2).min(POLL_INTERVALS.1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::execution::ddl::job_record::Task;

    /// `versions` has the timestamp, `created_at` and state of each version of the record. Returns
    /// what a session that saw the first one finds at time 1,000.
    fn found(versions: &[(u64, i64, State)]) -> (i64, State) {
        let read_at = |tau: Timestamp| {
            let (_, created_at, state) = versions.iter().rfind(|version| version.0 <= tau.0)?;
            Some(Job { state: state.clone(), ..Job::new(1, Task::Index, 1, *created_at) })
        };
        let seen_at = Timestamp(versions[0].0);
        let mut awaited = AwaitedJob { job: read_at(seen_at).expect("a version"), seen_at };
        awaited.advance(Timestamp(1_000), |tau| Ok(read_at(tau))).expect("readable");
        (awaited.job.created_at, awaited.job.state)
    }

    #[test]
    fn job_keeps_its_outcome_after_a_later_job_has_replaced_its_record() {
        use State::{Cancelled, Running, Succeeded};
        assert_eq!(found(&[(10, 1, Running)]), (1, Running));
        for ended in 11..998 {
            for (own, next) in [(Cancelled, Succeeded), (Succeeded, Cancelled)] {
                let first = [(10, 1, Running), (ended, 1, own.clone())];
                let second = [(ended + 1, 2, Running), (ended + 2, 2, next)];
                assert_eq!(found(&[first, second].concat()), (1, own), "ended at {ended}");
            }
        }
    }

    #[test]
    fn job_that_is_replaced_while_it_runs_is_followed_by_its_successor() {
        assert_eq!(found(&[(10, 1, State::Running), (20, 2, State::Running)]), (2, State::Running));
    }
}
