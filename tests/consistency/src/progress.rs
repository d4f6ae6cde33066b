//! Decides when a test run ends: after a given time, or once enough faults and commits have been
//! counted.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use crate::nemesis::Nemesis;
use crate::workload::Work;

/// A workload usually has enough commits and conflicts for a valid test run once it has made
/// `BASE_COMMITS` commits, plus `COMMITS_PER_SECOND` for each fault-free second.
const BASE_COMMITS: u64 = 15;
const COMMITS_PER_SECOND: u64 = 15;
/// The maximum overtime for a test run of fixed duration (`Length::Time`). On a busy machine, a run
/// is extended until its workloads have made their required commits and conflicts.
const MAX_OVERTIME: Duration = Duration::from_secs(60);
/// A `Length::Counts` run fails if it has not reached its counts within this time.
const COUNTED_DEADLINE: Duration = Duration::from_mins(4);
/// In a `Length::Counts` run, each workload must make this many commits before the first fault, and
/// between the starts of two consecutive faults.
const COMMITS_PER_FAULT: u64 = 4;
/// In a `Length::Counts` run, each workload must make this many commits after the last fault is
/// healed.
const COMMITS_AFTER_FAULTS: u64 = 10;

/// How long a test run lasts. With either variant, the run also continues until each workload has
/// made its required commits and conflicts.
#[derive(Clone, Copy, Debug)]
pub enum Length {
    /// Faults are injected one after another for at least this long.
    Time(Duration),
    /// Runs until `faults` faults have been injected and healed, and each workload has made at
    /// least `commits` commits. The coverage is then the same on fast and slow machines.
    Counts { faults: u64, commits: u64 },
}

impl Length {
    pub(crate) fn minimum_time(self) -> Duration {
        match self {
            Length::Time(time) => time,
            Length::Counts { .. } => Duration::ZERO,
        }
    }

    /// Estimates the fault-free time of this test run: how many seconds its work would take without
    /// faults. The numbers of commits and conflicts that each workload must reach are proportional
    /// to this time.
    pub(crate) fn undisturbed_seconds(self, nemesis: Nemesis) -> u64 {
        match (self, nemesis) {
            (Length::Time(time), Nemesis::None | Nemesis::Recycle) => time.as_secs(),
            // Some faults stop all clients, so count only a quarter of the test run's duration as
            // fault-free.
            (Length::Time(time), _) => time.as_secs() / 4,
            (Length::Counts { commits, .. }, _) => {
                commits.saturating_sub(BASE_COMMITS) / COMMITS_PER_SECOND
            }
        }
    }
}

/// The progress of a test run. The clients and the fault injector share it, because the clients run
/// until enough faults have been injected, and the injector waits for enough commits.
pub(crate) struct Progress {
    length: Length,
    undisturbed_seconds: u64,
    begun: Instant,
    workloads: Vec<WorkloadProgress>,
    /// Each workload's commit count at the time when the last fault was healed.
    commits_when_healed: OnceLock<Vec<u64>>,
    /// The switchovers, or changes of the cluster's size, that a timed run still waits for.
    remaining_steps: Arc<AtomicU64>,
    /// The time since the start at which no steps remained.
    steps_took: OnceLock<Duration>,
    have_clients_ended: AtomicBool,
}

#[derive(Default)]
struct WorkloadProgress {
    commits: AtomicU64,
    /// Whether the workload has done all that the test run requires. Once set, the flag is never
    /// cleared, so that all clients of the workload stop together. Otherwise one client could be
    /// left running alone, and could never cause the required conflicts.
    is_complete: AtomicBool,
}

impl Progress {
    pub fn new(
        length: Length,
        nemesis: Nemesis,
        workloads: usize,
        remaining_steps: Arc<AtomicU64>,
    ) -> Progress {
        Progress {
            length,
            undisturbed_seconds: length.undisturbed_seconds(nemesis),
            begun: Instant::now(),
            workloads: (0..workloads).map(|_| WorkloadProgress::default()).collect(),
            commits_when_healed: OnceLock::new(),
            remaining_steps,
            steps_took: OnceLock::new(),
            have_clients_ended: AtomicBool::new(false),
        }
    }

    pub fn add_commits(&self, workload: usize, count: u64) {
        self.workloads[workload].commits.fetch_add(count, Ordering::Relaxed);
    }

    /// The commit count of each workload.
    pub fn commits(&self) -> Vec<u64> {
        self.workloads.iter().map(|one| one.commits.load(Ordering::Relaxed)).collect()
    }

    /// Whether the workload is finished, so that its clients should stop.
    pub fn is_over(&self, workload: usize, work: &Work) -> bool {
        let (own, seconds) = (&self.workloads[workload], self.undisturbed_seconds);
        let (done, elapsed) = (own.commits.load(Ordering::Relaxed), self.begun.elapsed());
        match self.length {
            Length::Time(time) => {
                // Decide whether the workload has made enough commits and conflicts. For a workload
                // that records a transaction history, estimate the answer from the commit count.
                // The exact answer would require running the history checker, which stalls all
                // clients when the history is long.
                let has_commits = done >= BASE_COMMITS + seconds * COMMITS_PER_SECOND;
                let has_enough = || match work.has_history() {
                    true => has_commits,
                    false => work.has_enough(seconds),
                };
                if self.remaining_steps.load(Ordering::Relaxed) > 0 {
                    return false;
                }
                let end = time.max(*self.steps_took.get_or_init(|| elapsed));
                elapsed >= end && (elapsed >= end + MAX_OVERTIME || has_enough())
            }
            Length::Counts { commits, .. } => {
                let healed = self.commits_when_healed.get();
                let is_complete = own.is_complete.load(Ordering::Relaxed)
                    || healed.is_some_and(|all| done >= all[workload] + COMMITS_AFTER_FAULTS)
                        && done >= commits
                        && work.has_enough(seconds);
                own.is_complete.store(is_complete, Ordering::Relaxed);
                is_complete || elapsed >= COUNTED_DEADLINE
            }
        }
    }

    /// Whether the next fault may start. In a test run with a fixed number of faults, every
    /// workload must first make enough new commits. They are counted from `commits_before`, the
    /// workloads' commit counts at the start of the previous fault.
    pub fn is_fault_due(&self, commits_before: &[u64]) -> bool {
        let has_advanced = |(now, before): (&u64, &u64)| *now >= before + COMMITS_PER_FAULT;
        matches!(self.length, Length::Time(_))
            || self.commits().iter().zip(commits_before).all(has_advanced)
    }

    /// The number of faults to inject. `None` if faults continue until the clients finish.
    pub fn wanted_faults(&self) -> Option<u64> {
        match self.length {
            Length::Time(_) => None,
            Length::Counts { faults, .. } => Some(faults),
        }
    }

    pub fn mark_healed(&self) {
        self.commits_when_healed.get_or_init(|| self.commits());
    }

    pub fn mark_clients_ended(&self) {
        self.have_clients_ended.store(true, Ordering::Relaxed);
    }

    pub fn have_clients_ended(&self) -> bool {
        self.have_clients_ended.load(Ordering::Relaxed)
    }

    /// Returns an error message if the test run reached its deadline with too few faults or
    /// commits. Only a run of length `Length::Counts` is checked.
    pub fn missed_deadline(&self, faults_done: usize) -> Option<String> {
        let Length::Counts { faults, commits } = self.length else { return None };
        self.workloads.iter().any(|one| !one.is_complete.load(Ordering::Relaxed)).then(|| {
            format!(
                "incomplete after {COUNTED_DEADLINE:?}: {faults_done} of {faults} faults, and {:?} of {commits} commits",
                self.commits()
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workload::Workload;

    /// A very short test run. With these counts, its estimated fault-free time is zero, so the
    /// workloads need only their minimum of commits and conflicts.
    const COUNTS: Length = Length::Counts { faults: 1, commits: 20 };

    /// This run is limited by counts of commits and faults.
    #[test]
    fn consistency_run_waits_for_commits_after_the_last_fault() {
        let work = Work::new(Workload::Bank);
        let progress = Progress::new(COUNTS, Nemesis::Kill, 2, Arc::default());
        progress.add_commits(0, 100);
        assert!(!progress.is_over(0, &work), "a fault remains");
        progress.mark_healed();
        assert!(!progress.is_over(0, &work), "nothing has committed since");
        (0..2).for_each(|workload| progress.add_commits(workload, COMMITS_AFTER_FAULTS));
        assert!(progress.is_over(0, &work));
        assert!(!progress.is_over(1, &work), "too few commits in all");
        assert!(progress.missed_deadline(1).is_some());
        progress.add_commits(1, 10);
        assert!(!progress.is_over(1, &Work::new(Workload::Append)), "a history without conflicts");
        assert!(progress.is_over(1, &work));
        assert_eq!(progress.missed_deadline(1), None);
    }

    #[test]
    fn next_fault_waits_for_commits_of_every_workload() {
        let progress = Progress::new(COUNTS, Nemesis::Kill, 2, Arc::default());
        progress.add_commits(0, 100);
        assert!(!progress.is_fault_due(&[0, 0]));
        progress.add_commits(1, COMMITS_PER_FAULT);
        assert!(progress.is_fault_due(&[0, 0]));
        assert!(!progress.is_fault_due(&progress.commits()));
    }
}
