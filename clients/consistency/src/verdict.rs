//! Checks a record. An anomaly makes it invalid. Without one, it is valid only if it had the chance
//! to show one.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

use checkers::{
    Dependency, Finding, History, Level, MinimumCoverage, Operation, Status, applications, check,
    durability,
};
use html_report::{Anomaly, Step, Timeline};

use crate::applications::{Evidence, Kind};
use crate::bank::BankRecord;
use crate::levels::Model;
use crate::name;
use crate::record::{ListRecord, Observed, Record, Run, WorkloadRecord};
use crate::workload::Workload;

/// A workload needs one dependency of each kind for this many of its required commits.
const COMMITS_PER_DEPENDENCY: u64 = 10;
/// A longer transaction is shown with only its operations on the keys of the cycle.
const OPERATIONS_SHOWN: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Valid = 0,
    Invalid = 10,
    Inconclusive = 11,
}

impl From<Verdict> for ExitCode {
    fn from(verdict: Verdict) -> ExitCode {
        ExitCode::from(verdict as u8)
    }
}

impl Verdict {
    fn of(has_anomaly: bool, doubts: &[String]) -> Verdict {
        match (has_anomaly, doubts) {
            (true, _) => Verdict::Invalid,
            (false, []) => Verdict::Valid,
            (false, _) => Verdict::Inconclusive,
        }
    }

    pub(crate) fn word(self) -> &'static str {
        match self {
            Verdict::Valid => "valid",
            Verdict::Invalid => "invalid",
            Verdict::Inconclusive => "inconclusive",
        }
    }
}

/// The result for a whole record.
pub struct Checked {
    pub model: Model,
    pub verdict: Verdict,
    pub workloads: Vec<CheckedWorkload>,
    /// The label and the latencies of each server.
    pub servers: Vec<(String, Timeline)>,
    /// Why the run cannot count as valid, including the reasons of each workload.
    pub doubts: Vec<String>,
}

pub struct CheckedWorkload {
    pub workload: Workload,
    pub committed: u64,
    pub failed: u64,
    pub unknown: u64,
    /// What the checker had to work with.
    pub evidence: String,
    /// One example of each kind.
    pub anomalies: Vec<Anomaly>,
    doubts: Vec<String>,
}

impl CheckedWorkload {
    pub fn verdict(&self) -> Verdict {
        Verdict::of(!self.anomalies.is_empty(), &self.doubts)
    }
}

pub fn judge(record: &Record, model: Model, min_commits: u64) -> Checked {
    let (run, level) = (&record.run, model.level());
    let (mut workloads, mut doubts) = (Vec::new(), run.doubts.clone());
    for one in &record.workloads {
        let minimum = min_commits.div_ceil(COMMITS_PER_DEPENDENCY);
        let (mut checked, is_finished) = match &one.observed {
            Observed::Lists(lists) => {
                (judge_lists(run, one, lists, level, minimum), lists.final_reads.is_some())
            }
            Observed::Bank(bank) => {
                (judge_bank(bank, level, minimum), bank.final_balances.is_some())
            }
            Observed::Application(kind, history) => {
                (judge_application(one.workload, *kind, history, minimum), history.rows.is_some())
            }
        };
        if checked.committed < min_commits {
            let found = checked.committed;
            checked.doubts = vec![format!("{found} commits, at least {min_commits} are expected")];
        }
        if !is_finished {
            checked.doubts.push("the final state was not read".to_owned());
        }
        doubts.extend(checked.doubts.iter().map(|why| format!("{}: {why}", name(one.workload))));
        workloads.push(checked);
    }
    let mut servers: Vec<_> =
        run.servers.iter().map(|label| (label.clone(), Timeline::default())).collect();
    for sample in &record.samples {
        sample.add_to(&mut servers[sample.slot % run.servers.len()].1);
    }
    let idle = servers.iter().filter(|(label, chart)| chart.percentiles(label, "").count == 0);
    doubts.extend(idle.map(|(label, _)| format!("no transaction committed on {label}")));
    let verdict = Verdict::of(workloads.iter().any(|one| !one.anomalies.is_empty()), &doubts);
    Checked { model, verdict, workloads, servers, doubts }
}

/// `minimum` is the required number of dependencies of each kind.
fn judge_lists(
    run: &Run,
    one: &WorkloadRecord,
    lists: &ListRecord,
    level: Level,
    minimum: u64,
) -> CheckedWorkload {
    let history = &lists.history;
    let mut report = check(history, level);
    // Cycles explain most, and short ones are easiest to follow.
    report.findings.sort_by_key(|finding| (finding.cycle.is_empty(), finding.cycle.len()));
    let mut names = BTreeSet::new();
    let examples = report.findings.iter().filter(|finding| names.insert(finding.name()));
    let mut anomalies: Vec<_> =
        examples.map(|finding| explain(finding, history, run, one)).collect();
    let lost = lists.final_reads.map(|first| durability::lost_appends(history, first));
    let lost = lost.unwrap_or_default().into_iter().map(|(writer, key, value)| {
        format!("T{writer} wrote {value} to key {key} and was acknowledged, but the write is gone")
    });
    anomalies.extend(violation("lost-write", lost));
    anomalies.extend(violation("impossible-result", lists.violations.iter().cloned()));
    let counters = report.counters;
    let dependencies = counters.write_write + counters.write_read + counters.read_write;
    CheckedWorkload {
        workload: one.workload,
        committed: counters.committed,
        failed: counters.failed,
        unknown: counters.unknown,
        evidence: format!("{dependencies} dependencies"),
        anomalies,
        doubts: report.vacuity(&MinimumCoverage {
            write_write: if one.workload == Workload::Set { 0 } else { minimum },
            write_read: minimum,
            read_write: if level == Level::ReadCommitted { 0 } else { minimum },
            ..MinimumCoverage::default()
        }),
    }
}

/// `minimum` is the required number of transfers, and of reads.
fn judge_bank(bank: &BankRecord, level: Level, minimum: u64) -> CheckedWorkload {
    let (transfers, reads) = (bank.count(Status::Committed), bank.reads.len() as u64);
    let evidence = format!("{transfers} transfers, {reads} reads");
    let is_short = transfers.min(reads) < minimum;
    let doubt = is_short.then(|| format!("{evidence}, at least {minimum} of each are expected"));
    let anomalies = [
        violation("wrong-balances", bank.wrong_reads(level).into_iter()),
        violation("wrong-ledger", bank.ledger_differences().into_iter()),
    ];
    CheckedWorkload {
        workload: Workload::Bank,
        committed: transfers + reads,
        failed: bank.count(Status::Failed),
        unknown: bank.count(Status::Unknown),
        evidence,
        anomalies: anomalies.into_iter().flatten().collect(),
        doubts: Vec::from_iter(doubt),
    }
}

/// `minimum` is the required number of concurrent commits, and of each kind of read.
fn judge_application(
    workload: Workload,
    kind: Kind,
    history: &applications::History,
    minimum: u64,
) -> CheckedWorkload {
    let mut cases = BTreeMap::<_, Vec<String>>::new();
    for one in kind.check(history) {
        cases.entry(one.name).or_default().push(one.description);
    }
    let anomalies = cases.into_iter().filter_map(|(name, all)| violation(name, all.into_iter()));
    let count = |status| history.writes.iter().filter(|one| one.status == status).count() as u64;
    let Evidence { summary, doubts } = kind.evidence(history, minimum);
    CheckedWorkload {
        workload,
        committed: count(Status::Committed),
        failed: count(Status::Failed),
        unknown: count(Status::Unknown),
        evidence: summary,
        anomalies: anomalies.collect(),
        doubts,
    }
}

fn violation(name: &str, mut cases: impl ExactSizeIterator<Item = String>) -> Option<Anomaly> {
    let explanation = format!("Case 1 of {}: {}.", cases.len(), cases.next()?);
    Some(Anomaly { name: name.to_owned(), explanation, cycle: Vec::new() })
}

fn explain(finding: &Finding, history: &History, run: &Run, one: &WorkloadRecord) -> Anomaly {
    let in_cycle = |key| finding.cycle.iter().any(|dependency| dependency.key == Some(key));
    let step = |(index, dependency): (&usize, &Dependency)| {
        let transaction = &history.transactions[*index];
        let client = transaction.process as usize % run.sessions();
        let server = &run.servers[client % run.servers.len()];
        let mut detail = one.starts.get(*index).map_or("final read".to_owned(), |millis| {
            format!("client {client}, {server}, at {:.3} s", f64::from(*millis) / 1e3)
        });
        let is_known = transaction.status == Status::Committed;
        if !is_known {
            detail += ", outcome unknown";
        }
        let is_short = transaction.operations.len() <= OPERATIONS_SHOWN;
        let shown = transaction.operations.iter().filter(|step| is_short || in_cycle(step.key()));
        let operations = shown.map(|operation| match operation {
            Operation::Append { key, value } => format!("append {value} to key {key}"),
            Operation::Read { key, list } if is_known => format!("read key {key}: {list:?}"),
            Operation::Read { key, .. } => format!("read key {key}"),
        });
        let Dependency { kind, key, explanation } = dependency;
        Step {
            transaction: format!("T{index}"),
            detail,
            operations: operations.collect(),
            edge: key.map_or((*kind).to_owned(), |key| format!("{kind}, key {key}")),
            reason: format!("{explanation}."),
        }
    };
    let mut explanation = finding.class.meaning().to_owned();
    if finding.cycle.is_empty() {
        explanation += &format!(" {}.", finding.witness);
    }
    let cycle = finding.transactions.iter().zip(&finding.cycle).map(step).collect();
    Anomaly { name: finding.name(), explanation, cycle }
}
