//! `cargo xtask diff-postgres --protocol`: random sequences of frontend messages.
//!
//! A round is one [`sequence`] on a new connection to each server. [`play`] compares the
//! [`replies`], and which of them have arrived whenever the client pauses or the session waits for
//! a lock. Each job has a database of its own, and so its own advisory locks and channels.

mod client;
mod play;
mod replies;
mod sequence;

use std::io;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use client::{PATIENCE, Transport};
use play::{Database, Finding, Verdict};
use sequence::{Sequence, Step};

use super::grammar::{self, Grammar};
use super::seed_from_clock;
use crate::diff_postgres::{Options, start_quorate};
use crate::servers::Instance;

/// Long leases, so that a stall of the machine releases no lock.
pub const SERVER_ENVIRONMENT: &[(&str, &str)] = &[("QUORATE_LEASE", "1min")];
/// How long a reply may take while a finding is shortened.
const SHRINKING_PATIENCE: Duration = Duration::from_millis(500);
/// A run of at least this many rounds fails if no session waited for a lock.
const ROUNDS_FOR_A_WAIT: u64 = 100;

/// What the jobs share.
struct Run<'a> {
    options: &'a Options,
    grammar: Grammar<'a>,
    postgres: (Instance, Transport),
    quorate: (Instance, Transport),
    first_seed: u64,
    begun: Instant,
    rounds: AtomicU64,
    replies: AtomicUsize,
    pauses: AtomicUsize,
    waits: AtomicUsize,
    accepted: AtomicUsize,
    findings: AtomicUsize,
}

pub fn run(options: &Options) -> Result<(), String> {
    let text = grammar::read("protocol")?;
    let (postgres, socket) = Instance::start_postgres_with_socket()?;
    let quorate = start_quorate(options, 1)?.remove(0);
    let transport = match quorate.ca_file().filter(|_| options.tls) {
        Some(file) => Transport::tls(&file).map_err(|error| format!("TLS: {error}"))?,
        None => Transport::Tcp,
    };
    let run = Run {
        options,
        grammar: Grammar::parse(&text, &[]),
        postgres: (postgres, Transport::Unix(socket)),
        quorate: (quorate, transport),
        first_seed: options.random.seed.unwrap_or_else(seed_from_clock),
        begun: Instant::now(),
        rounds: AtomicU64::new(0),
        replies: AtomicUsize::new(0),
        pauses: AtomicUsize::new(0),
        waits: AtomicUsize::new(0),
        accepted: AtomicUsize::new(0),
        findings: AtomicUsize::new(0),
    };
    println!("seed {}", run.first_seed);
    std::thread::scope(|scope| {
        let run = &run;
        let jobs: Vec<_> =
            (0..options.random.jobs).map(|job| scope.spawn(move || run.job(job))).collect();
        jobs.into_iter().try_for_each(|job| job.join().expect("no job panics"))
    })?;
    let (rounds, seconds) = (run.rounds.into_inner(), run.begun.elapsed().as_secs());
    let [replies, pauses, waits, accepted, findings] =
        [run.replies, run.pauses, run.waits, run.accepted, run.findings]
            .map(AtomicUsize::into_inner);
    println!(
        "{replies} replies, {pauses} pauses and {waits} waits in {rounds} rounds, {seconds} s"
    );
    println!("{accepted} rounds ended at an accepted difference");
    match findings {
        0 if waits == 0 && rounds >= ROUNDS_FOR_A_WAIT => Err("no session waited".to_owned()),
        0 => Ok(()),
        count => Err(format!("{count} sequences differ")),
    }
}

impl Run<'_> {
    fn job(&self, job: u32) -> Result<(), String> {
        let (name, setup) = (format!("protocol_{job}"), self.grammar.alternatives("setup")?);
        let [postgres, quorate] = [&self.postgres, &self.quorate].map(|(server, transport)| {
            Database::create(&server.address, transport, &name, setup)
                .map_err(|error| format!("set-up: {error}"))
        });
        let mut pair = Pair { postgres: postgres?, quorate: quorate? };
        while let Some(seed) = self.next_seed() {
            let replay = format!(
                "replay: cargo xtask diff-postgres --protocol{}{} --seed {seed} --rounds 1 --shrink",
                if self.options.tls { " --tls" } else { "" },
                self.options.layout.option()
            );
            let sequence = Sequence::generate(&self.grammar, seed)?;
            let found = self.round(&mut pair, &sequence);
            if let Some(Finding { summary, log }) = found.map_err(|e| format!("{e}\n{replay}"))? {
                self.findings.fetch_add(1, Relaxed);
                println!("{summary}\n    in {} mode\n{log}\n    {replay}\n", sequence.mode);
            }
        }
        Ok(())
    }

    fn next_seed(&self) -> Option<u64> {
        let limits = &self.options.random;
        let is_late = limits.rounds == u64::MAX && self.begun.elapsed().as_secs() >= limits.seconds;
        if is_late || self.findings.load(Relaxed) >= limits.findings {
            return None;
        }
        let next = |round| (round < limits.rounds).then(|| round + 1);
        let round = self.rounds.try_update(Relaxed, Relaxed, next).ok()?;
        Some(self.first_seed.wrapping_add(round))
    }

    fn round(&self, pair: &mut Pair<'_>, sequence: &Sequence) -> io::Result<Option<Finding>> {
        let record = pair.postgres.record(sequence)?;
        self.replies.fetch_add(record.replies(), Relaxed);
        self.pauses.fetch_add(record.pauses(), Relaxed);
        self.waits.fetch_add(record.waits(), Relaxed);
        match pair.quorate.check(sequence, &record, PATIENCE)? {
            Verdict::Equal => Ok(None),
            Verdict::Accepted => {
                self.accepted.fetch_add(1, Relaxed);
                Ok(None)
            }
            Verdict::Different(finding) if self.options.random.shrink => {
                pair.shrink(sequence, finding).map(Some)
            }
            Verdict::Different(finding) => Ok(Some(finding)),
        }
    }
}

struct Pair<'a> {
    postgres: Database<'a>,
    quorate: Database<'a>,
}

impl Pair<'_> {
    /// Removes steps and then messages, for as long as the same difference remains.
    fn shrink(&mut self, sequence: &Sequence, finding: Finding) -> io::Result<Finding> {
        let mut repeat = |sequence: &Sequence, patience| {
            let sequence = sequence.clone().without_crashes();
            let record = self.postgres.record(&sequence)?;
            io::Result::Ok(match self.quorate.check(&sequence, &record, patience)? {
                Verdict::Different(found) if found.summary == finding.summary => Some(found),
                _ => None,
            })
        };
        let mut shortest = sequence.clone();
        for step in (0..sequence.steps.len()).rev() {
            let mut shorter = shortest.clone();
            let removed = shorter.steps.remove(step);
            if repeat(&shorter, SHRINKING_PATIENCE)?.is_some() {
                shortest = shorter;
                continue;
            }
            let Step::Send { requests, .. } = removed else { continue };
            for request in (0..requests.len()).rev() {
                let mut shorter = shortest.clone();
                if let Step::Send { requests, .. } = &mut shorter.steps[step] {
                    requests.remove(request);
                }
                if repeat(&shorter, SHRINKING_PATIENCE)?.is_some() {
                    shortest = shorter;
                }
            }
        }
        // On a busy machine, the short patience can make any reply look late.
        Ok(repeat(&shortest, PATIENCE)?.unwrap_or(finding))
    }
}
