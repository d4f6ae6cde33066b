//! The mutants, which are deliberately injected bugs, and the table of the checkers that detect
//! them.

use adjudicator::Mutation;

use crate::campaign::{by_checker, campaign};
use crate::plan::Mutant;
use crate::request::Omission;

/// Each mutant with its id and description.
///
/// `Mutation::AbortWithoutAuthority` is not listed. It needs a lost decision, a leader change, a
/// late duplicate and an older conflicting transaction within the lifetime of one vote, which
/// 20,000 seeds do not produce. The model checker detects it.
pub const ALL: [(&str, &str, Mutant); 26] = [
    ("M1, M7", "append acknowledged before it is durable", Mutant::AcknowledgeBeforeQuorum),
    (
        "M1",
        "commit acknowledged before it is durable",
        Mutant::Adjudicator(Mutation::AcknowledgeBeforeDurable),
    ),
    ("M2", "written keys are not checked", Mutant::Adjudicator(Mutation::SkipWriteCheck)),
    (
        "M3",
        "closed timestamps ignore pending appends",
        Mutant::Adjudicator(Mutation::CloseOverInFlight),
    ),
    ("M3", "votes set no fences", Mutant::Adjudicator(Mutation::DropFence)),
    ("M4", "a new leader forgets the floor", Mutant::Adjudicator(Mutation::ForgetFloor)),
    (
        "M5",
        "a lost decision counts as an abort",
        Mutant::Adjudicator(Mutation::AbortOnLostDecision),
    ),
    ("M5", "commits exceed tau_max", Mutant::Adjudicator(Mutation::IgnoreTauMax)),
    ("M6", "replicas do not wait for the last journal", Mutant::IgnoreOneJournal),
    ("M8", "keys of unique names are not adjudicated", Mutant::Request(Omission::UniqueKeys)),
    ("M9", "adjudicators forget what they decided", Mutant::Adjudicator(Mutation::ForgetOutcomes)),
    ("M10", "a deposed leader's appends get through", Mutant::FencedLeaderAppends),
    ("M11", "timestamps are issued twice", Mutant::Adjudicator(Mutation::ReuseTimestamp)),
    ("M14", "an unknown commit is sent again as a new one", Mutant::RetryUnknown),
    ("M15", "requests omit schema dependencies", Mutant::Request(Omission::Definitions)),
    ("M16", "a replica that comes back skips an entry", Mutant::SkipAfterRestart),
    ("M17", "read-only transactions use an old snapshot", Mutant::CachedSnapshot),
    ("M18", "journals are merged by arrival", Mutant::MergeByArrival),
    ("M19", "checked keys are not sent", Mutant::Request(Omission::Checks)),
    (
        "delta",
        "setting a counter does not conflict with adding to it",
        Mutant::Request(Omission::Sets),
    ),
    ("delta", "applied rows survive a crash and the watermark does not", Mutant::ApplyAgain),
    (
        "F2",
        "closed timestamps exceed the ceiling",
        Mutant::Adjudicator(Mutation::CloseAboveCeiling),
    ),
    (
        "F2",
        "commits fall below a pushed closed timestamp",
        Mutant::Adjudicator(Mutation::ForgetPushedTimestamp),
    ),
    ("L1", "commit wait is skipped", Mutant::SkipCommitWait),
    ("L1", "snapshot wait is skipped", Mutant::SkipSnapshotWait),
    ("locks", "locked rows are not validated", Mutant::TrustLocks),
];

/// The results for one mutant.
#[derive(Clone, Debug)]
pub struct Line {
    pub plan: &'static str,
    pub what: &'static str,
    /// The number of seeds up to and including the first detection.
    pub first: Option<u64>,
    pub runs: u64,
    pub failed: usize,
    /// The checkers with their numbers of detections, highest first.
    pub checkers: Vec<(String, u64)>,
}

/// Runs a campaign for each mutant.
pub fn table(seeds: u64, enough: usize, threads: usize) -> Vec<Line> {
    ALL.iter()
        .map(|(plan, what, mutant)| line(plan, what, *mutant, seeds, enough, threads))
        .collect()
}

pub fn line(
    plan: &'static str,
    what: &'static str,
    mutant: Mutant,
    seeds: u64,
    enough: usize,
    threads: usize,
) -> Line {
    let found = campaign(0, seeds, Some(mutant), threads, enough);
    let mut checkers: Vec<(String, u64)> = by_checker(&found.failed).into_iter().collect();
    checkers.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let first = found.failed.first().map(|outcome| outcome.seed + 1);
    Line { plan, what, first, runs: found.runs, failed: found.failed.len(), checkers }
}

/// The table in Markdown.
pub fn markdown(lines: &[Line]) -> String {
    let mut text = String::from(
        "| id | mutation | seeds to first detection | detecting runs | checkers (runs) |\n| --- | --- | --- | --- | --- |\n",
    );
    for line in lines {
        let first = line.first.map_or("never".to_owned(), |first| first.to_string());
        let by: Vec<String> =
            line.checkers.iter().map(|(name, count)| format!("{name} {count}")).collect();
        text.push_str(&format!(
            "| {} | {} | {first} | {} of {} | {} |\n",
            line.plan,
            line.what,
            line.failed,
            line.runs,
            by.join(", ")
        ));
    }
    text
}
