//! `cargo xtask diff-postgres --interleavings`: two or three sessions whose statements interleave
//! on a few keys.
//!
//! A seed determines a set of tables and some episodes, which are short sequences of interleaved
//! statements on those tables. A round runs the episodes one statement at a time. A failure can
//! therefore be replayed from its seed alone. `--lock-order` runs its episodes in [`lock_order`].

mod differences;
mod history;
mod lock_order;
mod round;
mod schedule;
pub mod sessions;

use std::time::{Duration, Instant};

use clap::ValueEnum;
use round::Report;
use schedule::{Episode, Schedule};

use super::seed_from_clock;
use crate::diff_postgres::{Options, start_postgres, start_quorate};

/// The settings of the Quorate server.
pub const SERVER_ENVIRONMENT: &[(&str, &str)] = &[
    ("QUORATE_TRANSACTION_MEMORY", "64KiB"),
    // Use long leases, so that a stall of the machine does not abort a transaction.
    ("QUORATE_LEASE", "1min"),
];
/// A run of at least this many episodes fails if it has tested too little. That is the case if no
/// statement waited for a lock, or if more than a quarter of the episodes ended early. An episode
/// ends early when a known, accepted difference leaves the two servers in different states.
const EPISODES_FOR_A_SHARE: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Mode {
    /// READ COMMITTED in locking mode, compared with PostgreSQL.
    Locking,
    /// Optimistic and locking sessions at all isolation levels, checked by invariants.
    Mixed,
    /// Transactions in locking mode that take their locks in sorted order.
    #[value(skip)]
    LockOrder,
}

impl Mode {
    fn flags(self) -> &'static str {
        match self {
            Mode::Locking => "--interleavings locking",
            Mode::Mixed => "--interleavings mixed",
            Mode::LockOrder => "--lock-order",
        }
    }
}

pub fn run(mode: Mode, options: &Options) -> Result<(), String> {
    let postgres = (mode != Mode::Mixed).then(|| start_postgres(options)).transpose()?;
    let quorate = start_quorate(options, 1)?.remove(0);
    let postgres = postgres.as_ref().map(|instance| &instance.address);
    let limits = &options.random;
    let only = match options.only.is_empty() {
        true => String::new(),
        false => format!(" --only {}", options.only.join(",")),
    };
    let first_seed = limits.seed.unwrap_or_else(seed_from_clock);
    println!("seed {first_seed}");
    let deadline =
        (limits.rounds == u64::MAX).then(|| Instant::now() + Duration::from_secs(limits.seconds));
    let (mut rounds, mut steps, mut waits, mut findings) = (0, 0, 0, 0);
    let (mut episodes, mut diverged) = (0, 0);
    while rounds < limits.rounds
        && findings < limits.findings
        && deadline.is_none_or(|deadline| Instant::now() < deadline)
    {
        let seed = first_seed.wrapping_add(rounds);
        let replay = format!(
            "replay: cargo xtask diff-postgres {}{}{only} --seed {seed} --rounds 1 --shrink",
            mode.flags(),
            options.layout.option()
        );
        let schedule = Schedule::generate(mode, &options.only, seed)?;
        let run_episodes = |episodes: &[Episode]| {
            let report = match postgres.filter(|_| mode == Mode::LockOrder) {
                Some(postgres) => lock_order::run(&schedule, episodes, &quorate.address, postgres),
                None => round::run(&schedule, episodes, &quorate.address, postgres),
            };
            report.map_err(|error| format!("{error}\n{replay}"))
        };
        let mut report = run_episodes(&schedule.episodes)?;
        rounds += 1;
        steps += report.steps;
        waits += report.waits;
        episodes += report.episodes;
        diverged += report.diverged;
        if report.finding.is_some() {
            findings += 1;
            if limits.shrink {
                let episode = schedule.episodes[report.episodes - 1].clone();
                report = shrink(episode, report, run_episodes)?;
            }
            println!("{}\n{}\n    {replay}\n", schedule.describe(), report.log.join("\n"));
        }
    }
    println!("{steps} steps and {waits} waits in {rounds} rounds");
    println!("{diverged} of {episodes} episodes ended at an accepted difference");
    if findings > 0 {
        return Err(format!("{findings} wrong results"));
    }
    if episodes >= EPISODES_FOR_A_SHARE && (waits == 0 || diverged * 4 > episodes) {
        return Err(
            "the rounds check too little: nothing waits, or many episodes end early".to_owned()
        );
    }
    Ok(())
}

/// Shortens a failing episode by removing steps, for as long as it still fails in the same way.
fn shrink(
    mut episode: Episode,
    mut report: Report,
    run_episodes: impl Fn(&[Episode]) -> Result<Report, String>,
) -> Result<Report, String> {
    for position in (0..episode.steps.len()).rev() {
        let mut shorter = episode.clone();
        shorter.steps.remove(position);
        let tried = run_episodes(std::slice::from_ref(&shorter))?;
        if tried.finding == report.finding {
            (episode, report) = (shorter, tried);
        }
    }
    Ok(report)
}
