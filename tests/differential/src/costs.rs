//! `cargo xtask bench costs`: finds statements that take far more CPU time on Quorate than on
//! PostgreSQL 16.
//!
//! The statements are those of `tests/growth`, and those of the query generator on large tables.
//! Each suite, and each round of the generator, gets two new servers, so that it can be replayed
//! alone. [`verdict`] decides about one statement, and [`session`] measures it.
//!
//! A finding fails the command. A slow generated query is not a finding, because a long enough
//! search finds one for any two planners. Only the rate of such queries is reported.

mod session;
mod verdict;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum, value_parser};
use growth::{Form, Query, Workload};
use launch::workspace;

use self::session::Session;
use self::verdict::{Verdict, judge};
use crate::random::generate::Generator;
use crate::random::seed_from_clock;

const QUERIES_PER_ROUND: usize = 150;
/// A statement is skipped if it takes longer on PostgreSQL. The limit for generated queries is low,
/// because many of them are quadratic on any server.
const GROWTH_LIMIT: Duration = Duration::from_secs(5);
const GENERATED_LIMIT: Duration = Duration::from_millis(250);
/// A finding shows this many characters of its statement.
const SHOWN_CHARACTERS: usize = 2_000;
/// The report has a remark if more than one in this many generated queries is slow.
const GENERATED_PER_SLOW: u64 = 1_000;

#[derive(Args)]
pub struct Options {
    /// Run only these suites.
    #[arg(long, value_enum, value_delimiter = ',', value_name = "SUITE")]
    only: Vec<Suite>,
    /// How long to run generated queries, after the other suites, unless --rounds is given.
    #[arg(long, default_value_t = 60, value_parser = value_parser!(u64).range(1..=86_400))]
    seconds: u64,
    /// The seed of the first round of generated queries; each later round adds one. The default is
    /// taken from the clock.
    #[arg(long)]
    seed: Option<u64>,
    /// Stop after this many rounds of generated queries.
    #[arg(long, value_parser = value_parser!(u64).range(1..))]
    rounds: Option<u64>,
    /// Run only the query with this number in each suite, and print its plans.
    #[arg(long, value_name = "NUMBER", requires = "only")]
    query: Option<usize>,
    /// Scale all sizes.
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u64).range(10..=1_000))]
    percent: u64,
    /// Print the CPU times of every statement.
    #[arg(long)]
    times: bool,
    /// The quorate binary [default: a new release build].
    #[arg(long, env = "QUORATE_BIN")]
    quorate: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Suite {
    Tables,
    Partitions,
    Lists,
    Values,
    Rows,
    Generated,
}

impl Suite {
    fn name(self) -> String {
        self.to_possible_value().expect("no suite is hidden").get_name().to_owned()
    }

    /// The numbers of tables, partitions, list items, bytes or rows, at `--percent 100`.
    fn sizes(self) -> &'static [u64] {
        match self {
            Suite::Tables => &[100, 1_000],
            Suite::Partitions => &[50, 500],
            Suite::Lists => &[300, 3_000],
            Suite::Values => &[10_000, 100_000],
            Suite::Rows => &[100_000],
            Suite::Generated => &[10_000],
        }
    }

    fn workload(self, size: u64, seed: u64) -> Workload {
        match self {
            Suite::Tables | Suite::Partitions | Suite::Lists | Suite::Values => {
                Workload::dimension(&self.name(), size)
            }
            Suite::Rows => Workload::rows(size),
            Suite::Generated => {
                let mut generator = Generator::new(seed);
                let setup = generator.large_schema(size);
                let name = format!("generated: seed {seed}");
                let queries = (0..QUERIES_PER_ROUND).map(|_| Query::new(&name, &generator.query()));
                Workload { setup, queries: queries.collect() }
            }
        }
    }
}

#[derive(Default)]
struct Counts {
    compared: u64,
    skipped: u64,
    findings: u64,
    /// The generated queries among the compared statements.
    generated: u64,
    slow_generated: u64,
}

impl Counts {
    /// Counts a verdict, and returns whether it is a finding.
    fn add(&mut self, suite: Suite, verdict: &Verdict) -> bool {
        let is_generated = suite == Suite::Generated;
        let is_finding = match verdict {
            Verdict::Skipped(_) | Verdict::Refused(_) => {
                self.skipped += 1;
                return false;
            }
            Verdict::Passed(_) => false,
            Verdict::Slow(_) if is_generated => {
                self.slow_generated += 1;
                false
            }
            Verdict::Slow(_) | Verdict::Failed(_) => true,
        };
        self.compared += 1;
        self.generated += u64::from(is_generated);
        self.findings += u64::from(is_finding);
        is_finding
    }
}

pub fn run(options: &Options) -> Result<(), String> {
    let program = options.quorate.clone().map_or_else(workspace::release_program, Ok)?;
    let first_seed = options.seed.unwrap_or_else(seed_from_clock);
    println!("seed {first_seed}");
    let mut counts = Counts::default();
    for &suite in Suite::value_variants() {
        if !options.only.is_empty() && !options.only.contains(&suite) {
            continue;
        }
        let is_generated = suite == Suite::Generated;
        let is_timed = is_generated && options.rounds.is_none();
        let deadline = is_timed.then(|| Instant::now() + Duration::from_secs(options.seconds));
        for number in 0..if is_generated { options.rounds.unwrap_or(u64::MAX) } else { 1 } {
            let round = Round { options, suite, seed: first_seed.wrapping_add(number), deadline };
            if round.is_over() {
                break;
            }
            let result = round.run(&program, &mut counts);
            result.map_err(|error| format!("{error}\n    replay: {}", round.replay()))?;
        }
    }
    let Counts { compared, skipped, findings, generated, slow_generated } = counts;
    println!("{compared} statements compared, {skipped} skipped; {findings} findings");
    if generated > 0 {
        let rate = (slow_generated * GENERATED_PER_SLOW) as f64 / generated as f64;
        println!(
            "{slow_generated} of {generated} generated queries are slow: {rate:.1} in {GENERATED_PER_SLOW}"
        );
        if rate > 1.0 {
            println!("That is above 1 in {GENERATED_PER_SLOW}; look for a common cause.");
        }
    }
    match (compared, findings) {
        (0, _) => Err("no statement was compared".to_owned()),
        (_, 0) => Ok(()),
        _ => Err(format!("{findings} statements are too slow or fail")),
    }
}

/// One suite on one pair of servers.
struct Round<'a> {
    options: &'a Options,
    suite: Suite,
    seed: u64,
    deadline: Option<Instant>,
}

impl Round<'_> {
    fn is_over(&self) -> bool {
        self.deadline.is_some_and(|deadline| Instant::now() > deadline)
    }

    fn run(&self, program: &Path, counts: &mut Counts) -> Result<(), String> {
        let mut sessions = [Session::postgres()?, Session::quorate(program)?];
        for size in self.suite.sizes().iter().map(|size| size * self.options.percent / 100) {
            let workload = self.suite.workload(size, self.seed);
            if self.options.query.is_some() && self.suite == Suite::Generated {
                println!("{};", workload.setup.join(";\n"));
            }
            for session in &mut sessions {
                session.set_up(&workload.setup)?;
            }
            for (number, query) in (1..).zip(&workload.queries) {
                if self.options.query.is_some_and(|only| only != number) || self.is_over() {
                    continue;
                }
                for &form in query.forms() {
                    let title = format!("{} (query {number}, {form:?}, size {size})", query.name);
                    let verdict = self.compare(&mut sessions, query, form);
                    let verdict = verdict.map_err(|error| format!("{title}: {error}"))?;
                    self.report(&title, (number, query), &verdict, counts);
                }
                if self.options.query.is_some() {
                    for session in &mut sessions {
                        println!("{}\n", session.plan(query)?);
                    }
                }
            }
        }
        Ok(())
    }

    fn compare(
        &self,
        [postgres, quorate]: &mut [Session; 2],
        query: &Query,
        form: Form,
    ) -> Result<Verdict, String> {
        let limit = if self.suite == Suite::Generated { GENERATED_LIMIT } else { GROWTH_LIMIT };
        if form == Form::Prepared {
            postgres.prepare(query)?;
            quorate.prepare(query)?;
        }
        let verdict = judge(|is_last| {
            let theirs = postgres.sample(query, form, limit)?;
            if theirs.error.is_some() {
                return Ok([theirs, Default::default()]);
            }
            if is_last {
                quorate.wait_until_idle()?;
            }
            let ours = quorate.sample(query, form, verdict::timeout(&theirs))?;
            Ok([theirs, ours])
        })?;
        match verdict {
            // An error in a query that was written for this test is a fault of the test.
            Verdict::Refused(error) if self.suite != Suite::Generated => Err(error),
            verdict => Ok(verdict),
        }
    }

    fn report(
        &self,
        title: &str,
        (number, query): (usize, &Query),
        verdict: &Verdict,
        counts: &mut Counts,
    ) {
        let label = if counts.add(self.suite, verdict) { "FINDING" } else { "SLOW" };
        let is_shown = self.options.times || self.options.query.is_some();
        match verdict {
            Verdict::Passed(text) | Verdict::Skipped(text) | Verdict::Refused(text) => {
                if is_shown {
                    println!("{title}: {text}");
                }
            }
            Verdict::Slow(text) | Verdict::Failed(text) => {
                println!("{label} {title}: {text}\n    {:.SHOWN_CHARACTERS$}", query.simple);
                println!("    replay: {} --query {number}\n", self.replay());
            }
        }
    }

    fn replay(&self) -> String {
        let (suite, percent) = (self.suite.name(), self.options.percent);
        let mut command = format!("cargo xtask bench costs --only {suite} --percent {percent}");
        if self.suite == Suite::Generated {
            command += &format!(" --seed {} --rounds 1", self.seed);
        }
        command
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_query_is_a_finding_only_in_a_fixed_suite_and_an_error_in_any() {
        let mut counts = Counts::default();
        assert!(!counts.add(Suite::Generated, &Verdict::Slow(String::new())));
        assert!(!counts.add(Suite::Generated, &Verdict::Skipped(String::new())));
        assert!(counts.add(Suite::Generated, &Verdict::Failed(String::new())));
        assert!(counts.add(Suite::Rows, &Verdict::Slow(String::new())));
        assert_eq!((counts.compared, counts.skipped, counts.findings), (3, 1, 2));
        assert_eq!((counts.generated, counts.slow_generated), (2, 1));
    }
}
