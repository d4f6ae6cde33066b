//! `cargo xtask diff-postgres --random`: random schemas, rows and queries, for a given time.
//!
//! Work is divided into rounds. Each round creates tables on both servers from its own seed and
//! runs a fixed number of queries, so one round is enough to replay a finding. Some queries are
//! compared between the servers; the others run only on Quorate and are checked by SQLancer's
//! oracles.

pub mod generate;
pub mod grammar;
pub mod interleavings;
mod oracles;
pub mod protocol;
mod scripts;

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::Args;
use generate::Generator;

use super::compare::{Outcome, compare};
use super::servers::Servers;
use super::side::Side;
use super::wire::{Answer, Row};

/// The number of queries in a round. It is small, so that replaying a failed round is quick.
const QUERIES_PER_ROUND: u32 = 250;
/// The percentage of checks that compare Quorate's result with PostgreSQL's. The other checks run
/// only on Quorate, and verify the result with one of SQLancer's test oracles.
const DIFFERENTIAL_PERCENT: u32 = 70;
const NUMERIC_OID: u32 = 1_700;
const INTERNAL_ERROR: &str = "XX000";

#[derive(Args)]
#[group(id = "random_options")]
pub struct Options {
    /// Run random queries on random schemas and rows, instead of the corpus of SQL files.
    #[arg(long, group = "generator")]
    pub random: bool,
    /// Run random DDL and DML instead of the corpus of SQL files, and compare the table contents
    /// after each step.
    #[arg(long, group = "generator")]
    random_changes: bool,
    /// Run random PL/pgSQL programs, and compare their results, notices, SQLSTATEs and writes.
    #[arg(long, group = "generator")]
    programs: bool,
    /// Run random statements with volatile calls, and compare how often each call runs.
    #[arg(long, group = "generator")]
    effects: bool,
    /// Run concurrent transactions that take their locks in sorted order, and report deadlocks.
    #[arg(long, group = "generator", conflicts_with = "only")]
    lock_order: bool,
    /// Run randomly interleaved statements of concurrent sessions, instead of the corpus of SQL
    /// files.
    #[arg(long, value_name = "MODE", group = "generator")]
    interleavings: Option<interleavings::Mode>,
    /// Send random sequences of protocol messages, and compare the replies and when they arrive.
    #[arg(long, group = "generator", conflicts_with_all = ["only", "postgres"])]
    pub protocol: bool,
    /// With any generator but --random: print a short script that reproduces each difference.
    #[arg(long)]
    shrink: bool,
    /// How long to run random queries, in seconds, unless --rounds is given.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    seconds: u64,
    /// The seed of the first round of random statements; each later round adds one. The default is
    /// taken from the clock.
    #[arg(long)]
    seed: Option<u64>,
    /// Stop after this many rounds.
    #[arg(long, default_value_t = u64::MAX)]
    rounds: u64,
    /// The number of random rounds that run at the same time. For the corpus of SQL files, the
    /// number of Quorate servers among which the files are divided.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=64))]
    pub jobs: u32,
    /// Stop after finding this many failures.
    #[arg(long, default_value_t = 20)]
    findings: usize,
}

impl Options {
    /// The selected generator, if it is one that produces scripts for a single session.
    pub fn script_kind(&self) -> Option<&'static scripts::Kind> {
        let kinds = [
            (self.random_changes, &scripts::CHANGES),
            (self.programs, &scripts::PROGRAMS),
            (self.effects, &scripts::EFFECTS),
        ];
        kinds.into_iter().find_map(|(is_selected, kind)| is_selected.then_some(kind))
    }

    /// The selected generator, if it is one that interleaves several sessions.
    pub fn interleaving_mode(&self) -> Option<interleavings::Mode> {
        self.interleavings.or(self.lock_order.then_some(interleavings::Mode::LockOrder))
    }
}

/// The counters and findings that all jobs share.
struct Progress {
    next_round: AtomicU64,
    queries: AtomicU64,
    /// The number of generated queries that PostgreSQL rejected. Such a query checks little, so
    /// there should be few.
    refused: AtomicU64,
    findings: Mutex<Vec<String>>,
    /// The first error that stopped a job.
    stopped: Mutex<Option<String>>,
}

impl Progress {
    fn report(&self, text: &str, flags: &str, seed: u64) {
        let mut findings = self.findings.lock().expect("no job panics");
        println!(
            "{text}\n    replay: cargo xtask diff-postgres {flags} --seed {seed} --rounds 1\n"
        );
        findings.push(text.to_owned());
    }
}

pub fn run(options: &Options, servers: &Servers) -> Result<(), String> {
    let seed = options.seed.unwrap_or_else(seed_from_clock);
    println!("seed {seed}");
    let begun = Instant::now();
    let has_rounds = options.rounds != u64::MAX;
    let limit = if has_rounds { Duration::MAX } else { Duration::from_secs(options.seconds) };
    let progress = Progress {
        next_round: AtomicU64::new(0),
        queries: AtomicU64::new(0),
        refused: AtomicU64::new(0),
        findings: Mutex::new(Vec::new()),
        stopped: Mutex::new(None),
    };
    std::thread::scope(|scope| {
        for job in 0..options.jobs {
            let (progress, servers) = (&progress, &servers);
            scope.spawn(move || {
                let result =
                    run_job(job, seed, options, servers, progress, &|| begun.elapsed() > limit);
                if let Err(error) = result {
                    progress.stopped.lock().expect("no job panics").get_or_insert(error);
                }
            });
        }
    });
    let queries = progress.queries.load(Ordering::Relaxed);
    let refused = progress.refused.load(Ordering::Relaxed);
    let rounds = progress.next_round.load(Ordering::Relaxed);
    let seconds = begun.elapsed().as_secs_f64();
    println!("{queries} queries in {rounds} rounds, {seconds:.0} s; {refused} refused by both");
    if let Some(peak) = servers.quorate.memory() {
        println!("quorate's memory: {peak}");
    }
    if let Some(error) = progress.stopped.into_inner().expect("no job panics") {
        return Err(error);
    }
    match progress.findings.into_inner().expect("no job panics").len() {
        0 => Ok(()),
        count => Err(format!("{count} wrong results")),
    }
}

pub fn seed_from_clock() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.map_or(1, |elapsed| elapsed.as_secs())
}

fn run_job(
    job: u32,
    seed: u64,
    options: &Options,
    servers: &Servers,
    progress: &Progress,
    is_over: &dyn Fn() -> bool,
) -> Result<(), String> {
    let schema = format!("diff_random_{job}");
    loop {
        let round = progress.next_round.fetch_add(1, Ordering::Relaxed);
        let is_done = || {
            is_over() || progress.findings.lock().expect("no job panics").len() >= options.findings
        };
        if round >= options.rounds || is_done() {
            progress.next_round.fetch_sub(1, Ordering::Relaxed);
            return Ok(());
        }
        let round_seed = seed.wrapping_add(round);
        if let Some(kind) = options.script_kind() {
            let summary = scripts::run(kind, round_seed, &schema, servers, options.shrink)?;
            progress.queries.fetch_add(summary.steps, Ordering::Relaxed);
            progress.refused.fetch_add(summary.refused, Ordering::Relaxed);
            if let Some(difference) = summary.difference {
                progress.report(&difference, &format!("{} --shrink", kind.flag), round_seed);
            }
            continue;
        }
        let mut open = Round {
            seed: round_seed,
            generator: Generator::new(round_seed),
            postgres: Side::open(&servers.postgres.address, &schema)?,
            quorate: Side::open(&servers.quorate.address, &schema)?,
            progress,
        };
        open.run(&is_done)?;
    }
}

struct Round<'a> {
    seed: u64,
    generator: Generator,
    postgres: Side,
    quorate: Side,
    progress: &'a Progress,
}

impl Round<'_> {
    fn run(&mut self, is_done: &dyn Fn() -> bool) -> Result<(), String> {
        for sql in self.generator.schema() {
            self.differential(&sql);
        }
        for _ in 0..QUERIES_PER_ROUND {
            if is_done() {
                break;
            }
            if self.generator.chance(DIFFERENTIAL_PERCENT) {
                let sql = self.generator.query();
                self.differential(&sql);
            } else {
                self.oracle();
            }
        }
        self.postgres.clean();
        self.quorate.clean();
        Ok(())
    }

    fn differential(&mut self, sql: &str) {
        self.progress.queries.fetch_add(1, Ordering::Relaxed);
        let left = normal(self.postgres.run(|open| open.simple(sql, None)));
        let right = normal(self.quorate.run(|open| open.simple(sql, None)));
        if left.as_ref().is_ok_and(|answer| answer.error.is_some()) {
            self.progress.refused.fetch_add(1, Ordering::Relaxed);
        }
        // PostgreSQL's planner has bugs too ("failed to build any 4-way joins"); such queries are
        // skipped.
        let is_internal = left.as_ref().is_ok_and(|answer| {
            answer.error.as_ref().is_some_and(|error| error.code == INTERNAL_ERROR)
        });
        if is_internal {
            return;
        }
        let found = compare(sql, &left, &right);
        // Ignore differences in error positions and message texts. The corpus run compares those.
        let is_wrong =
            |name: &str| matches!(name, "lost" | "rows" | "sqlstate" | "tag" | "columns");
        if let Some(difference) = found.iter().find(|one| is_wrong(one.kind.name())) {
            let (postgres, quorate) = (&difference.postgres, &difference.quorate);
            self.report(&format!("{sql}\n    postgres  {postgres}\n    quorate   {quorate}"));
        }
    }

    fn oracle(&mut self) {
        let mut count = 0;
        let generator = &mut self.generator;
        let mut violation = None;
        let outcome = self.quorate.run(|open| {
            violation = oracles::check(generator, open, &mut count)?;
            Ok(Answer::default())
        });
        self.progress.queries.fetch_add(count, Ordering::Relaxed);
        if let Err(error) = outcome {
            self.report(&format!("an oracle's query: {error}"));
        }
        if let Some(violation) = violation {
            self.report(&format!("{}\n    {}", violation.sql, violation.what));
        }
    }

    fn report(&self, text: &str) {
        self.progress.report(text, "--random", self.seed);
    }
}

/// Removes trailing zeros and the sign of zero. SQL does not specify which of two equal numbers,
/// such as 1.0 and 1.00, a GROUP BY or DISTINCT returns.
fn normal(outcome: Outcome) -> Outcome {
    outcome.map(|mut answer| {
        let is_numeric: Vec<bool> = answer
            .columns
            .first()
            .map(|columns| columns.iter().map(|column| column.type_oid == NUMERIC_OID).collect())
            .unwrap_or_default();
        // Ignore type modifiers, because whether PostgreSQL reports one depends on its constant
        // folding.
        for column in answer.columns.iter_mut().flatten() {
            column.modifier = -1;
        }
        for field in answer.rows.iter_mut().flatten().flatten() {
            if field == b"-0" {
                field.remove(0);
            }
        }
        for row in &mut answer.rows {
            for (field, _) in row.iter_mut().zip(&is_numeric).filter(|(_, is_numeric)| **is_numeric)
            {
                if let Some(bytes) = field
                    && bytes.contains(&b'.')
                {
                    while bytes.last() == Some(&b'0') {
                        bytes.pop();
                    }
                    if bytes.last() == Some(&b'.') {
                        bytes.pop();
                    }
                }
            }
        }
        answer
    })
}

/// The normalized rows, sorted.
fn normal_rows(answer: &Answer) -> Vec<Row> {
    let mut rows = normal(Ok(answer.clone())).map(|answer| answer.rows).unwrap_or_default();
    rows.sort();
    rows
}

/// The current and peak resident memory of a process.
pub fn peak_memory(process: u32) -> Option<String> {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let field = |name: &str| {
        let line = status.lines().find(|line| line.starts_with(name))?;
        Some(line.trim_start_matches(name).trim().to_owned())
    };
    Some(format!("{} now, {} at most", field("VmRSS:")?, field("VmHWM:")?))
}
