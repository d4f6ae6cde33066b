//! `cargo xtask campaign`: runs the [`searches`] with new seeds until its time is over, and prints a
//! replay command for each finding.
//!
//! A search starts only if its budget fits into the remaining time, and is not interrupted at the
//! end. A finding does not stop the campaign, but its search is not started again.

pub mod searches;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use launch::workspace::{root, step};

use self::searches::{GROUPS, Group, SEED, Search};
use crate::runner::{self, Runner};

/// The distance between the seeds of two passes. A search uses fewer consecutive seeds than this.
const SEEDS_PER_PASS: u64 = 100_000;
/// The most replay commands that are repeated from one search's output.
const MAX_REPLAYS: usize = 20;

#[derive(clap::Args)]
pub struct Options {
    /// How long to search, after the programs are built. On 2 cores, not every search fits into the default.
    #[arg(long, default_value_t = 120, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    minutes: u64,
    /// The seed of the first pass over the searches [default: random].
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    seed: Option<u32>,
    /// Run only these searches.
    #[arg(long, value_name = "SEARCH", value_delimiter = ',')]
    only: Vec<String>,
    /// List the searches with their budgets and commands, without running them.
    #[arg(long)]
    list: bool,
    /// The optimized `quorate` binary to test. Without this option, it is built.
    #[arg(long, env = "QUORATE_BIN")]
    program: Option<PathBuf>,
}

pub fn run(options: &Options) -> Result<(), String> {
    let is_unknown = |name: &&String| searches::all(GROUPS).all(|search| search.name != *name);
    if let Some(name) = options.only.iter().find(is_unknown) {
        return Err(format!("there is no search {name}; --list shows the searches"));
    }
    let chosen = searches::all(GROUPS)
        .filter(|one| options.only.is_empty() || options.only.iter().any(|name| name == one.name));
    if options.list {
        chosen.for_each(|one| println!("{:<17} {:>4} s  {}", one.name, one.budget, one.command));
        return Ok(());
    }
    step(Command::new(root().join("tests/setup")).arg("--all"))?;
    let runner = Runner::prepare("campaign", options.program.as_deref())?;
    runner::build_test_programs()?;
    let seed = options.seed.unwrap_or_else(|| rand::random_range(1..u32::MAX / 2));
    println!("seed {seed}; logs are in {}", runner.folder.display());
    let campaign = Campaign::new(runner, chosen, Duration::from_secs(options.minutes * 60));
    campaign.search(GROUPS, seed.into());
    campaign.summarize()
}

#[derive(Default)]
struct Progress {
    runs: u64,
    /// How to replay the run that has failed.
    finding: Option<String>,
}

struct Campaign {
    runner: Runner,
    end: Instant,
    /// The chosen searches, by name.
    progress: Mutex<BTreeMap<&'static str, Progress>>,
}

impl Campaign {
    fn new<'a>(runner: Runner, chosen: impl Iterator<Item = &'a Search>, time: Duration) -> Self {
        let progress = chosen.map(|search| (search.name, Progress::default())).collect();
        Campaign { runner, end: Instant::now() + time, progress: Mutex::new(progress) }
    }

    fn progress(&self) -> MutexGuard<'_, BTreeMap<&'static str, Progress>> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn search(&self, groups: &[Group<'_>], mut seed: u64) {
        while searches::all(groups).any(|search| self.can_start(search)) {
            for group in groups {
                runner::for_each(group.searches, group.workers, |search| {
                    if self.can_start(search) {
                        self.run_once(search, seed);
                    }
                });
            }
            seed += SEEDS_PER_PASS;
        }
    }

    fn can_start(&self, search: &Search) -> bool {
        let has_new_inputs = |done: &Progress| done.runs == 0 || search.command.contains(SEED);
        let is_useful = |done: &Progress| done.finding.is_none() && has_new_inputs(done);
        self.progress().get(search.name).is_some_and(is_useful)
            && Instant::now() + Duration::from_secs(search.budget) <= self.end
    }

    fn run_once(&self, search: &Search, seed: u64) {
        let command = search.command.replace(SEED, &seed.to_string());
        let (log, begun) = (format!("{}-{seed}", search.name), Instant::now());
        println!("start   {}: {command}", search.name);
        let finding = match self.runner.run(&log, &command, search.budget) {
            Ok(true) => {
                let [report, _] = self.runner.logs(&log);
                let summary = report.lines().last().unwrap_or_default();
                println!(
                    "ok      {}, {} s: {summary:.200}",
                    search.name,
                    begun.elapsed().as_secs()
                );
                None
            }
            outcome => {
                let problem = outcome.err().unwrap_or_else(|| self.runner.quote(&log));
                println!("FAILED  {}: {problem}", search.name);
                Some(self.replay_commands(&log, &command))
            }
        };
        let mut progress = self.progress();
        let done = progress.entry(search.name).or_default();
        *done = Progress { runs: done.runs + 1, finding };
    }

    /// The failed command, followed by the commands that it has printed for its single findings.
    fn replay_commands(&self, log: &str, command: &str) -> String {
        let output = self.runner.logs(log).join("\n");
        let printed = output.lines().map(str::trim).filter(|line| line.starts_with("replay"));
        let printed: String =
            printed.take(MAX_REPLAYS).flat_map(|line| ["\n      ", line]).collect();
        format!("QUORATE_BIN={} {command}{printed}", self.runner.program().display())
    }

    fn summarize(&self) -> Result<(), String> {
        let progress = self.progress();
        let omitted = progress.iter().filter(|(_, done)| done.runs == 0).map(|(name, _)| *name);
        let omitted: Vec<&str> = omitted.collect();
        let runs: u64 = progress.values().map(|done| done.runs).sum();
        println!("\n{runs} runs of {} searches", progress.len() - omitted.len());
        if !omitted.is_empty() {
            println!("not run, for lack of time: {}", omitted.join(","));
        }
        let findings = progress.iter().filter_map(|(name, done)| {
            Some(format!("\n  {name}\n    replay: {}", done.finding.as_ref()?))
        });
        match findings.collect::<String>() {
            _ if runs == 0 => Err("no search fits into the time; raise --minutes".to_owned()),
            findings if findings.is_empty() => Ok(()),
            findings => Err(format!("these searches have findings:{findings}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::searches::search;
    use super::*;

    /// The result, and what the searches have appended to the "binary".
    fn campaign_of(searches: &[Search]) -> (Result<(), String>, String) {
        let folder = tempfile::tempdir().unwrap();
        let runner = Runner { folder: folder.path().to_owned() };
        let campaign = Campaign::new(runner, searches.iter(), Duration::from_mins(5));
        campaign.search(&[Group { searches, workers: 1 }], 7);
        let trace = std::fs::read_to_string(campaign.runner.program()).unwrap_or_default();
        (campaign.summarize(), trace)
    }

    #[test]
    fn campaign_uses_new_seeds_and_prints_the_replay_command_of_a_finding() {
        let seeded = "echo {seed} >>$QUORATE_BIN; echo replay: one {seed}; test {seed} -lt 200000";
        let (result, trace) = campaign_of(&[
            search("seeded", 1, seeded),
            search("fixed", 1, "echo fixed >>$QUORATE_BIN"),
        ]);
        assert_eq!(trace, "7\nfixed\n100007\n200007\n");
        let error = result.unwrap_err();
        assert!(error.ends_with("test 200007 -lt 200000\n      replay: one 200007"), "{error}");
    }

    #[test]
    fn campaign_omits_a_search_that_does_not_fit_and_fails_if_none_does() {
        let long = || search("long", 301, "false");
        assert_eq!(campaign_of(&[long(), search("short", 1, "true")]).0, Ok(()));
        assert!(campaign_of(&[long()]).0.unwrap_err().starts_with("no search fits"));
    }
}
