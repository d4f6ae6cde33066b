//! Runs many seeds, each in its own process, and aggregates their results and coverage.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::Duration;

use parking_lot::Mutex;
use runtime::fault_injection::{Mark, Site};

use crate::fault_injection::{YIELDS_VARIABLE, start_yields};
use crate::plan::MUTANTS;
use crate::verdict::Outcome;
use crate::world::scenarios::{COMPLETE, table};

/// The time limit for simulating one seed, which catches livelocks. A normal simulation takes a few
/// CPU seconds.
const RUN_LIMIT: Duration = Duration::from_secs(300);

/// The notable events (coverage points) that must each occur at least once when many seeds are
/// simulated with all fault mixes. If one never occurs, the simulations have not tested it, and the
/// absence of violations proves little.
pub const EXPECTED_MARKS: [&str; 26] = [
    "acknowledged from a delivery",
    "all lost power",
    "clock stepped",
    "commit in doubt",
    "committed",
    "connections reset",
    "disk full",
    "disk slow",
    "doubt settled",
    "leader changed",
    "leader cut off with some nodes",
    "leadership handed over",
    "link slow",
    "links cut to a ring",
    "node isolated",
    "nodes cut off and healed in turn",
    "one way cut",
    "outcome unknown",
    "power lost",
    "power lost in a write",
    "process ended by itself",
    "process killed",
    "process paused",
    "refused: conflict",
    "segment sent again",
    "sync failed",
];

/// The notable events (coverage points) that simulations of membership changes must reach. They are
/// counted only while faults are being injected.
pub const MEMBERSHIP_MARKS: [&str; 13] = [
    "membership: joined: full node",
    "membership: joined: witness",
    "membership: joined: storage node",
    "membership: drained",
    "membership: decommissioned: live node",
    "membership: decommissioned: dead node",
    "membership: quorum recovered",
    "membership: dead voter replaced",
    "membership: zone lost and regained",
    "membership: resynced",
    "membership: trimmed",
    "membership: trimmed on a witness",
    "membership: read from a storage shard",
];

/// The notable events (coverage points) that the simulations must reach, both in the simulator
/// itself and in the production code that it runs.
fn expected_marks() -> impl Iterator<Item = &'static str> {
    EXPECTED_MARKS.into_iter().chain(MEMBERSHIP_MARKS).chain(Mark::ALL.map(Mark::name))
}

/// The parameters for simulating a range of seeds.
#[derive(Clone, Debug)]
pub struct CampaignOptions {
    /// The simulator's executable.
    pub program: PathBuf,
    pub first: u64,
    pub seeds: u64,
    pub plan: Option<String>,
    /// The deliberate bug to inject, if any, as an index into [`MUTANTS`].
    pub mutant: Option<usize>,
    pub threads: usize,
    /// No further seeds are started after this many have failed.
    pub max_failures: usize,
}

impl CampaignOptions {
    /// The command that replays one seed of this campaign.
    pub fn replay_command(&self, seed: u64) -> String {
        replay_command(seed, self.plan.as_deref(), self.mutant)
    }
}

pub fn replay_command(seed: u64, plan: Option<&str>, mutant: Option<usize>) -> String {
    let plan = plan.map(|plan| format!(" --plan {plan}")).unwrap_or_default();
    let mutant = mutant.map(|mutant| format!(" --mutant {mutant}")).unwrap_or_default();
    let yields = match start_yields() {
        0 => String::new(),
        count => format!("{YIELDS_VARIABLE}={count} "),
    };
    format!("{yields}cargo run -p simulation-cluster -- --seed {seed}{plan}{mutant} --trace")
}

/// The combined results of simulating many seeds.
#[derive(Debug, Default)]
pub struct Campaign {
    pub runs: u64,
    pub simulated_nanos: u64,
    pub committed: u64,
    pub skews: u64,
    pub marks: BTreeMap<String, u64>,
    pub failed: Vec<Outcome>,
}

impl Campaign {
    fn add(&mut self, outcome: Outcome) {
        self.runs += 1;
        self.simulated_nanos += outcome.simulated_nanos;
        self.committed += outcome.committed;
        self.skews += outcome.skews;
        for (mark, count) in &outcome.marks {
            *self.marks.entry(mark.clone()).or_default() += count;
        }
        if !outcome.faults.is_empty() {
            self.failed.push(outcome);
        }
    }

    /// The expected notable events (coverage points) that never occurred in any simulation, and the
    /// fault injection sites that never fired.
    pub fn missing(&self) -> Vec<&'static str> {
        let all = expected_marks().chain(Site::ALL.map(Site::name));
        all.filter(|mark| !self.marks.contains_key(*mark)).collect()
    }

    /// A line that says how many of the expected notable events (coverage points) occurred, and how
    /// many fault injection sites fired.
    pub fn coverage(&self) -> String {
        let missing = self.missing();
        let (mut sites, mut marks) = (0, 0);
        for name in &missing {
            if name.starts_with("buggify") { sites += 1 } else { marks += 1 }
        }
        let (all_marks, all_sites) = (expected_marks().count(), Site::ALL.len());
        format!(
            "sometimes: {} of {all_marks} reached; buggify: {} of {all_sites} fired",
            all_marks - marks,
            all_sites - sites
        )
    }
}

/// Runs one seed in a process of its own.
pub fn run_in_child(options: &CampaignOptions, seed: u64) -> Outcome {
    let mut command = Command::new(&options.program);
    command.arg("--seed").arg(seed.to_string()).arg("--report");
    if let Some(plan) = &options.plan {
        command.arg("--plan").arg(plan);
    }
    if let Some(mutant) = options.mutant {
        command.arg("--mutant").arg(mutant.to_string());
    }
    let failed = |what: String| Outcome { seed, faults: vec![what], ..Outcome::default() };
    let started = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn();
    let mut child = match started {
        Ok(child) => child,
        Err(error) => {
            return failed(format!(
                "Process: {} does not start: {error}",
                options.program.display()
            ));
        }
    };
    let Some(mut output) = child.stdout.take() else {
        return failed("Process: the run has no output".to_owned());
    };
    let (sender, read) = mpsc::channel();
    std::thread::spawn(move || {
        let mut text = String::new();
        // Ignore a read error: it leaves the report incomplete, and `parse` rejects an incomplete
        // report.
        let _ = output.read_to_string(&mut text);
        let _ = sender.send(text);
    });
    let text = read.recv_timeout(RUN_LIMIT);
    if text.is_err() {
        // The time limit has passed, so treat the simulation as livelocked and kill it. `kill`
        // fails only if the process has already exited.
        let _ = child.kill();
    }
    let _ = child.wait();
    match text {
        Ok(text) => {
            parse(&text).unwrap_or_else(|| failed("Process: the run gave no report".to_owned()))
        }
        Err(_) => failed(format!("Liveness: the run did not end within {RUN_LIMIT:?}")),
    }
}

/// Simulates all seeds of `options`, and calls `on_progress` after each seed.
pub fn campaign(options: &CampaignOptions, on_progress: impl Fn(&Campaign) + Sync) -> Campaign {
    let next = AtomicU64::new(options.first);
    let sum = Mutex::new(Campaign::default());
    std::thread::scope(|scope| {
        for _ in 0..options.threads.max(1) {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    let is_done = seed >= options.first + options.seeds;
                    if is_done || sum.lock().failed.len() >= options.max_failures {
                        return;
                    }
                    let outcome = run_in_child(options, seed);
                    let mut sum = sum.lock();
                    sum.add(outcome);
                    on_progress(&sum);
                }
            });
        }
    });
    let mut sum = sum.into_inner();
    sum.failed.sort_by_key(|outcome| outcome.seed);
    sum
}

/// Serializes a simulation's outcome as text. The child process that ran the simulation prints this
/// text for its parent.
pub fn report(outcome: &Outcome) -> String {
    let Outcome { seed, mix, digest, lines, simulated_nanos, committed, skews, .. } = outcome;
    let mut text = format!(
        "seed {seed}\nmix {mix}\ndigest {digest}\nlines {lines}\nsimulated {simulated_nanos}\ncommitted {committed}\nskews {skews}\n"
    );
    for (mark, count) in &outcome.marks {
        text.push_str(&format!("mark {count} {mark}\n"));
    }
    for fault in &outcome.faults {
        text.push_str(&format!("fault {}\n", fault.replace('\n', " ")));
    }
    text.push_str("end .\n");
    text
}

pub fn parse(text: &str) -> Option<Outcome> {
    let mut outcome = Outcome::default();
    for line in text.lines() {
        let (word, rest) = line.split_once(' ')?;
        match word {
            "seed" => outcome.seed = rest.parse().ok()?,
            "mix" => outcome.mix = rest.to_owned(),
            "digest" => outcome.digest = rest.parse().ok()?,
            "lines" => outcome.lines = rest.parse().ok()?,
            "simulated" => outcome.simulated_nanos = rest.parse().ok()?,
            "committed" => outcome.committed = rest.parse().ok()?,
            "skews" => outcome.skews = rest.parse().ok()?,
            "mark" => {
                let (count, name) = rest.split_once(' ')?;
                outcome.marks.insert(name.to_owned(), count.parse().ok()?);
            }
            "fault" => outcome.faults.push(rest.to_owned()),
            "end" => return Some(outcome),
            _ => return None,
        }
    }
    None
}

/// For each checker, the number of seeds in which it found a violation, highest first.
pub fn by_checker(failed: &[Outcome]) -> Vec<(String, u64)> {
    let mut counts: BTreeMap<String, u64> = BTreeMap::new();
    for outcome in failed {
        let names = outcome.faults.iter().filter_map(|fault| fault.split(':').next());
        let mut names: Vec<&str> = names.collect();
        names.sort_unstable();
        names.dedup();
        for name in names {
            *counts.entry(name.to_owned()).or_default() += 1;
        }
    }
    let mut counts: Vec<(String, u64)> = counts.into_iter().collect();
    counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    counts
}

/// Simulates a range of seeds with each mutant (deliberate bug). Returns a Markdown table of the
/// results, and whether every mutant was detected.
pub fn mutants(options: &CampaignOptions) -> (String, bool) {
    let mut text = String::from(
        "| mutation | seeds to first detection | detecting runs | checkers (runs) |\n| --- | --- | --- | --- |\n",
    );
    let mut all = true;
    for (mutant, (what, _)) in MUTANTS.iter().enumerate() {
        let found = campaign(&CampaignOptions { mutant: Some(mutant), ..options.clone() }, |_| {});
        let first = found.failed.first().map(|outcome| outcome.seed - options.first + 1);
        all &= first.is_some();
        let first = first.map_or("never".to_owned(), |first| first.to_string());
        let by = by_checker(&found.failed);
        let by: Vec<String> = by.iter().map(|(name, count)| format!("{name} {count}")).collect();
        text.push_str(&format!(
            "| {what} | {first} | {} of {} | {} |\n",
            found.failed.len(),
            found.runs,
            by.join(", ")
        ));
    }
    (text, all)
}

/// Runs each scenario, or the one that `options` names, with every seed: once as it is, and once with
/// each of its mutants. Returns a description of each run that ends in an unexpected way.
pub fn scenarios(options: &CampaignOptions) -> Vec<String> {
    let correct = table::scenarios().map(|scenario| (scenario, None));
    let broken = table::CASES.iter().map(|(mutant, scenario, fault)| {
        let place = MUTANTS.iter().position(|(_, known)| known == mutant);
        (*scenario, Some((place.expect("every mutant has a description"), *fault)))
    });
    let mut problems = Vec::new();
    for (scenario, case) in correct.chain(broken) {
        if options.plan.as_ref().is_some_and(|name| name != scenario.name) {
            continue;
        }
        let options = CampaignOptions {
            plan: Some(scenario.name.to_owned()),
            mutant: case.map(|(place, _)| place),
            ..options.clone()
        };
        for seed in options.first..options.first + options.seeds {
            let Outcome { faults, marks, .. } = run_in_child(&options, seed);
            let expected = match case {
                None if faults.is_empty() && marks.contains_key(COMPLETE) => continue,
                None => "no fault".to_owned(),
                Some((_, fault)) if faults.iter().any(|one| one.starts_with(fault)) => continue,
                Some((place, fault)) => format!("`{fault}` for `{}`", MUTANTS[place].0),
            };
            let found = &faults[..faults.len().min(3)];
            let replay = options.replay_command(seed);
            problems.push(format!("expected {expected}, found {found:?}\n  replay: {replay}"));
        }
    }
    problems
}
