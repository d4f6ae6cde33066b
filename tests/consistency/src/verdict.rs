//! The results of one test run.

use std::fmt;
use std::path::Path;
use std::time::Duration;

pub use consistency_check::name;

use crate::gauges::Gauge;
use crate::injection::Fault;
use crate::nemesis::Nemesis;
use crate::scenarios::Availability;
use crate::timeline::{ErrorCount, Timeline};
use crate::workload::{Evaluation, Workload};

/// The most findings that are shown per workload.
const FINDINGS_SHOWN: usize = 10;

/// The result of one workload.
pub struct Verdict {
    pub workload: Workload,
    pub transactions: u64,
    pub evaluation: Evaluation,
}

/// The results of all workloads of a run, and of the checks on its nodes.
pub struct Report {
    pub nemesis: Nemesis,
    pub seed: u64,
    pub time: Duration,
    pub verdicts: Vec<Verdict>,
    /// Findings about the nodes themselves, as opposed to the findings of a workload's checker.
    pub findings: Vec<String>,
    pub timeline: Timeline,
    /// The total number of faults injected, and the time range of each fault that had a distinct
    /// start and end.
    pub faults: (u64, Vec<Fault>),
    /// The measurements of the nodes' resource use during the run.
    pub gauges: Vec<Gauge>,
    /// How well the cluster kept committing during failure scenarios and link cuts.
    pub availability: Availability,
}

impl Report {
    pub fn is_valid(&self) -> bool {
        self.all_findings().next().is_none()
    }

    pub fn transactions(&self) -> u64 {
        self.verdicts.iter().map(|verdict| verdict.transactions).sum()
    }

    pub fn all_findings(&self) -> impl Iterator<Item = String> {
        let of_one = |verdict: &Verdict| {
            let workload = name(verdict.workload);
            let found = verdict.evaluation.findings.iter().take(FINDINGS_SHOWN);
            found.map(|finding| format!("{workload}: {finding}")).collect::<Vec<_>>()
        };
        self.verdicts.iter().flat_map(of_one).chain(self.findings.iter().cloned())
    }

    /// Writes the histories in Elle's format.
    pub fn keep_histories(&self, folder: &Path) -> std::io::Result<()> {
        std::fs::create_dir_all(folder)?;
        for verdict in &self.verdicts {
            if let Some(history) = &verdict.evaluation.history {
                std::fs::write(folder.join(format!("{}.edn", name(verdict.workload))), history)?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for verdict in &self.verdicts {
            let said = if verdict.evaluation.findings.is_empty() { "valid" } else { "NOT VALID" };
            let (workload, summary) = (name(verdict.workload), &verdict.evaluation.summary);
            writeln!(
                formatter,
                "  {workload:<20} {said:<9} {:>7} transactions: {summary}",
                verdict.transactions
            )?;
        }
        for (code, ErrorCount { times, message }) in &self.timeline.codes {
            writeln!(formatter, "  {times} times {code}, first: {message}")?;
        }
        self.availability.summary().iter().try_for_each(|line| writeln!(formatter, "  {line}"))?;
        self.all_findings().try_for_each(|finding| writeln!(formatter, "  ! {finding}"))
    }
}
