//! What came out of a run.

use std::fmt;
use std::path::Path;
use std::time::Duration;

use clap::ValueEnum;

use crate::bad_days::Survival;
use crate::gauges::Gauge;
use crate::nemesis::Nemesis;
use crate::timeline::{Fault, Timeline};
use crate::workload::{Judgement, Workload};

/// More findings of one kind say nothing new.
const FINDINGS_SHOWN: usize = 10;

/// Of one workload.
pub struct Verdict {
    pub workload: Workload,
    pub transactions: u64,
    pub judgement: Judgement,
}

/// Of all workloads that ran at the same time, and of the nodes below them.
pub struct Report {
    pub nemesis: Nemesis,
    pub seed: u64,
    pub time: Duration,
    pub verdicts: Vec<Verdict>,
    /// What is wrong with the nodes and no workload's fault.
    pub findings: Vec<String>,
    pub timeline: Timeline,
    /// How many there were, and when those were at work that begin and end.
    pub faults: (u64, Vec<Fault>),
    /// What nodes used.
    pub gauges: Vec<Gauge>,
    /// Of bad days and cut links.
    pub survival: Survival,
}

/// As the command line calls it.
pub fn name(value: impl ValueEnum) -> String {
    value.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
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
            let found = verdict.judgement.findings.iter().take(FINDINGS_SHOWN);
            found.map(|finding| format!("{workload}: {finding}")).collect::<Vec<_>>()
        };
        self.verdicts.iter().flat_map(of_one).chain(self.findings.iter().cloned())
    }

    /// Keeps the histories in the form that Elle reads.
    pub fn keep_histories(&self, folder: &Path) -> std::io::Result<()> {
        std::fs::create_dir_all(folder)?;
        for verdict in &self.verdicts {
            if let Some(history) = &verdict.judgement.history {
                std::fs::write(folder.join(format!("{}.edn", name(verdict.workload))), history)?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for verdict in &self.verdicts {
            let said = if verdict.judgement.findings.is_empty() { "valid" } else { "NOT VALID" };
            let (workload, told) = (name(verdict.workload), &verdict.judgement.told);
            writeln!(
                formatter,
                "  {workload:<20} {said:<9} {:>7} transactions: {told}",
                verdict.transactions
            )?;
        }
        self.survival.summary().iter().try_for_each(|line| writeln!(formatter, "  {line}"))?;
        self.all_findings().try_for_each(|finding| writeln!(formatter, "  ! {finding}"))
    }
}
