//! Checks a job queue. A job's id is that of the write that adds it. A worker's write replaces the
//! job's row with one that says that the job is done.
//!
//! The key of a row is the job, and its value is [`WAITING`] or [`DONE`].

use std::collections::BTreeMap;

use super::{History, Row, Violation};

pub const WAITING: u64 = 0;
pub const DONE: u64 = 1;

pub fn check(history: &History) -> Vec<Violation> {
    let Some(rows) = &history.rows else { return Vec::new() };
    let mut jobs = BTreeMap::<u64, Vec<&Row>>::new();
    rows.iter().for_each(|row| jobs.entry(row.key).or_default().push(row));
    let workers = rows.iter().filter(|row| row.value == DONE).map(|row| row.write);
    let mut violations = history.wrong_outcomes(jobs.keys().copied().chain(workers));
    for (job, rows) in jobs.iter().filter(|(_, rows)| rows.len() > 1) {
        let states = rows.iter().map(|row| match row.value {
            DONE => format!("was done by {}", history.describe(row.write)),
            _ => "is still waiting".to_owned(),
        });
        let description = format!("job {job} {}", Vec::from_iter(states).join(", and "));
        violations.push(Violation { name: "repeated-job", description });
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Status::{Committed, Failed, Unknown};
    use crate::applications::tests::{concurrent, names};

    /// T0 and T1 add jobs, and the others are workers.
    fn found(rows: &[[u64; 3]]) -> Vec<&'static str> {
        names(check(&concurrent(&[Committed, Unknown, Unknown, Unknown, Failed], rows)))
    }

    #[test]
    fn job_that_waits_or_is_done_once_is_valid() {
        assert!(found(&[[0, 0, WAITING]]).is_empty());
        assert!(found(&[[2, 0, DONE], [1, 1, WAITING]]).is_empty());
        assert!(found(&[[2, 0, DONE], [3, 1, DONE]]).is_empty());
    }

    #[test]
    fn repeated_and_lost_jobs_are_found() {
        assert_eq!(found(&[[2, 0, DONE], [3, 0, DONE]]), ["repeated-job"]);
        assert_eq!(found(&[[2, 0, DONE], [0, 0, WAITING]]), ["repeated-job"]);
        assert_eq!(found(&[[1, 1, WAITING]]), ["lost-write"]);
        assert_eq!(found(&[[4, 0, DONE]]), ["aborted-write"]);
    }
}
