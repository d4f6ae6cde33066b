//! The mutants, which are deliberately injected bugs, and the table of the checkers that detect
//! them.

use adjudicator::Mutation;

use crate::campaign::{by_checker, campaign};
use crate::plan::Mutant;
use crate::request::Omission;

/// All mutants (deliberate bugs) that this simulator is tested with, each with its description.
///
/// `Mutation::AbortWithoutAuthority` is not listed, because 20,000 seeds do not expose it. It shows
/// only if four events occur while one shard's vote is pending: a lost decision, a leader change, a
/// late duplicate request, and an older conflicting transaction. The model checker detects this
/// mutant.
pub const ALL: [(&str, Mutant); 26] = [
    ("append acknowledged before it is durable", Mutant::AcknowledgeBeforeQuorum),
    (
        "commit acknowledged before it is durable",
        Mutant::Adjudicator(Mutation::AcknowledgeBeforeDurable),
    ),
    ("written keys are not checked", Mutant::Adjudicator(Mutation::SkipWriteCheck)),
    ("closed timestamps ignore pending appends", Mutant::Adjudicator(Mutation::CloseOverInFlight)),
    ("votes set no fences", Mutant::Adjudicator(Mutation::DropFence)),
    ("a new leader forgets the floor", Mutant::Adjudicator(Mutation::ForgetFloor)),
    ("a lost decision counts as an abort", Mutant::Adjudicator(Mutation::AbortOnLostDecision)),
    ("commits exceed tau_max", Mutant::Adjudicator(Mutation::IgnoreTauMax)),
    ("replicas do not wait for the last journal", Mutant::IgnoreOneJournal),
    ("keys of unique names are not adjudicated", Mutant::Request(Omission::UniqueKeys)),
    ("adjudicators forget what they decided", Mutant::Adjudicator(Mutation::ForgetOutcomes)),
    ("a deposed leader's appends get through", Mutant::FencedLeaderAppends),
    ("timestamps are issued twice", Mutant::Adjudicator(Mutation::ReuseTimestamp)),
    ("an unknown commit is sent again as a new one", Mutant::RetryUnknown),
    ("requests omit schema dependencies", Mutant::Request(Omission::Definitions)),
    ("a replica that comes back skips an entry", Mutant::SkipAfterRestart),
    ("read-only transactions use an old snapshot", Mutant::CachedSnapshot),
    ("journals are merged by arrival", Mutant::MergeByArrival),
    ("checked keys are not sent", Mutant::Request(Omission::Checks)),
    ("setting a counter does not conflict with adding to it", Mutant::Request(Omission::Sets)),
    ("applied rows survive a crash and the watermark does not", Mutant::ApplyAgain),
    ("closed timestamps exceed the ceiling", Mutant::Adjudicator(Mutation::CloseAboveCeiling)),
    (
        "commits fall below a pushed closed timestamp",
        Mutant::Adjudicator(Mutation::ForgetPushedTimestamp),
    ),
    ("commit wait is skipped", Mutant::SkipCommitWait),
    ("snapshot wait is skipped", Mutant::SkipSnapshotWait),
    ("locked rows are not validated", Mutant::TrustLocks),
];

/// The results of the simulations with one deliberate bug (mutant).
#[derive(Clone, Debug)]
pub struct Line {
    pub what: &'static str,
    /// How many seeds were simulated until a checker first detected the deliberate bug. `None` if
    /// no checker did.
    pub first: Option<u64>,
    pub runs: u64,
    pub failed: usize,
    /// Each checker that detected the deliberate bug, with its number of detections, highest first.
    pub checkers: Vec<(String, u64)>,
}

/// Runs the simulation with each mutant (deliberate bug) for up to `seeds` seeds. Returns one line
/// of results per mutant.
pub fn table(seeds: u64, enough: usize, threads: usize) -> Vec<Line> {
    ALL.iter().map(|(what, mutant)| line(what, *mutant, seeds, enough, threads)).collect()
}

pub fn line(what: &'static str, mutant: Mutant, seeds: u64, enough: usize, threads: usize) -> Line {
    let found = campaign(0, seeds, Some(mutant), threads, enough);
    let mut checkers: Vec<(String, u64)> = by_checker(&found.failed).into_iter().collect();
    checkers.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let first = found.failed.first().map(|outcome| outcome.seed + 1);
    Line { what, first, runs: found.runs, failed: found.failed.len(), checkers }
}

/// Formats the results of the mutants (deliberate bugs) as a Markdown table.
pub fn markdown(lines: &[Line]) -> String {
    let mut text = String::from(
        "| mutation | seeds to first detection | detecting runs | checkers (runs) |\n| --- | --- | --- | --- |\n",
    );
    for line in lines {
        let first = line.first.map_or("never".to_owned(), |first| first.to_string());
        let by: Vec<String> =
            line.checkers.iter().map(|(name, count)| format!("{name} {count}")).collect();
        text.push_str(&format!(
            "| {} | {first} | {} of {} | {} |\n",
            line.what,
            line.failed,
            line.runs,
            by.join(", ")
        ));
    }
    text
}
