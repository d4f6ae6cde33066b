//! `cargo xtask reference-plan`: runs generated queries with the normal plan and with
//! `quorate.reference_plan`, and compares the results.
//!
//! The reference plan runs a query as it is written, so a difference is a bug in a rewrite, an
//! access path or a join method. An error that only the normal plan raises is a difference too. The
//! test runs in rounds, and each round's tables and queries depend only on its seed.
//!
//! Each query also runs with a random set of the optimizer's rules off, because no rule may rely on another.

mod queries;
mod rules;
pub mod tables;
mod types;

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::path::{Path, PathBuf};

use clap::Args;
use launch::workspace;
use queries::{Generator, Query};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tables::{Schema, Step};

use super::compare::Outcome;
use super::servers::{Instance, Layout};
use super::side::Side;
use super::wire::Row;

const SCHEMA: &str = "reference_plan";
const INTERNAL_ERROR: &str = "XX000";
const QUERIES_PER_ROUND: u32 = 120;
/// The number of queries between two random changes of the planner's settings.
const QUERIES_PER_SETTINGS: u32 = 15;
/// Settings that are toggled at random, because tables this small would otherwise always get the
/// same plans.
const METHODS: [&str; 4] =
    ["enable_seqscan", "enable_hashjoin", "enable_hashagg", "enable_material"];
/// The chances that a rule is turned off; each query draws one.
const DISABLED_SHARES: [f64; 3] = [0.1, 0.2, 0.5];
/// The generated timestamps include one in New York's daylight saving gap.
const TIME_ZONES: [&str; 3] = ["UTC", "America/New_York", "Asia/Tokyo"];
/// The highest acceptable percentage of queries that fail under the reference plan. Such a query
/// checks nothing, and a higher percentage means that the generator is broken.
const MAXIMUM_REFUSED_PERCENT: u64 = 15;
/// A run of at least this many rounds also checks coverage. The generated queries are designed to
/// trigger certain planner rules, and the run fails if one of those rules was never applied.
const ROUNDS_FOR_ALL_RULES: u64 = 10;

#[derive(Args)]
#[command(mut_group("layout", |group| group.conflicts_with("normal_program")))]
pub struct Options {
    /// The seed of the first round of generated queries; each later round adds one.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Stop after this many rounds.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    rounds: u64,
    /// Stop at the end of the round in which this many differences have been found in total.
    #[arg(long, default_value_t = 20)]
    findings: u64,
    /// The `quorate` binary to test. Without this option, it is built.
    #[arg(long, env = "QUORATE_BIN")]
    program: Option<PathBuf>,
    /// Run the optimized plans on this other `quorate` binary, which need not support
    /// `quorate.reference_plan`.
    #[arg(long)]
    normal_program: Option<PathBuf>,
    /// Start Quorate with very small thresholds for spilling, batches and caches, so that small
    /// inputs take the code paths for large data. The thresholds are derived from this seed.
    #[arg(long, value_name = "SEED")]
    tiny_thresholds: Option<NonZeroU64>,
    #[command(flatten)]
    layout: Layout,
    /// Run in a database with this ICU locale, such as `en-US`.
    #[arg(long)]
    locale: Option<String>,
    /// Print the queries that fail under the reference plan.
    #[arg(long)]
    refused: bool,
}

impl Options {
    fn tiny_argument(&self) -> Option<String> {
        self.tiny_thresholds.map(|seed| format!("--tiny-thresholds={seed}"))
    }
}

#[derive(Default)]
struct Counts {
    queries: u64,
    with_rows: u64,
    refused: u64,
    findings: u64,
    /// How often each rule of the planner was applied.
    rules: BTreeMap<String, u64>,
}

pub fn run(options: &Options) -> Result<(), String> {
    let program = options.program.clone().map_or_else(workspace::debug_program, Ok)?;
    let arguments = Vec::from_iter(
        options.tiny_argument().into_iter().chain(options.layout.server_arguments()),
    );
    let start = |program: &Path| Instance::start_quorate(program, &arguments);
    let server = start(&program)?.in_locale(options.locale.as_deref())?;
    let mut other = options.normal_program.as_deref().map(start).transpose()?;
    if !options.layout.option().is_empty() {
        other = Some(options.layout.around(start(&program)?, &program, &arguments)?);
    }
    let other = other.map(|other| other.in_locale(options.locale.as_deref())).transpose()?;
    let mut counts = Counts::default();
    for number in 0..options.rounds {
        let mut round = Round {
            options,
            seed: options.seed.wrapping_add(number),
            normal: Side::open(&other.as_ref().unwrap_or(&server).address, SCHEMA)?,
            reference: Side::open(&server.address, SCHEMA)?,
            unprinted_setup: Vec::new(),
            rule_names: Vec::new(),
            switches: StdRng::seed_from_u64(!options.seed.wrapping_add(number)),
        };
        let result = round.run(&mut counts);
        result.map_err(|error| format!("{error}\n    replay: {}", round.replay()))?;
        if counts.findings >= options.findings {
            break;
        }
    }
    let Counts { queries, with_rows, refused, findings, rules } = counts;
    let applied: Vec<String> =
        rules.iter().map(|(rule, count)| format!("{rule} {count}")).collect();
    println!("rules applied: {}", applied.join(", "));
    let expects_all = options.rounds >= ROUNDS_FOR_ALL_RULES && options.normal_program.is_none();
    let unused = rules.iter().find(|(_, count)| expects_all && **count == 0);
    println!("{queries} queries, {with_rows} with rows, {refused} refused; {findings} findings");
    if findings > 0 {
        Err(format!("{findings} queries differ from their reference plans"))
    } else if refused * 100 > queries * MAXIMUM_REFUSED_PERCENT {
        Err("too many queries were refused; --refused prints them".to_owned())
    } else if let Some((rule, _)) = unused {
        Err(format!("no plan shows the rule {rule} of {}", rules::GRAMMAR))
    } else {
        Ok(())
    }
}

struct Round<'a> {
    options: &'a Options,
    seed: u64,
    normal: Side,
    reference: Side,
    /// The statements that made the tables; they are printed before the round's first finding.
    unprinted_setup: Vec<String>,
    /// The values of `quorate.disabled_rules`.
    rule_names: Vec<String>,
    /// Chooses the rules to turn off, without changing the round's queries.
    switches: StdRng,
}

impl Round<'_> {
    fn run(&mut self, counts: &mut Counts) -> Result<(), String> {
        let mut random = StdRng::seed_from_u64(self.seed);
        let schema = Schema::draw(self.seed, &mut random);
        self.set_up(&schema, &mut random)?;
        let mut generator = Generator::new(&schema, StdRng::seed_from_u64(random.random()));
        let mut settings = String::new();
        for number in 0..QUERIES_PER_ROUND {
            if number % QUERIES_PER_SETTINGS == 0 {
                let set = |method| format!("set {method} = {};", random.random_bool(0.6));
                settings = METHODS.map(set).join(" ");
                require(&mut self.normal, &settings)?;
            }
            self.check(&generator.query(), &settings, counts)?;
        }
        self.check_rules(&mut random, counts)
    }

    fn set_up(&mut self, schema: &Schema, random: &mut StdRng) -> Result<(), String> {
        let zone = TIME_ZONES.choose(random).expect("there are time zones");
        let session = format!("set search_path = {SCHEMA}, public; set timezone = '{zone}'");
        require(&mut self.normal, &session)?;
        require(&mut self.reference, &session)?;
        self.unprinted_setup.push(session);
        self.take_steps(&schema.steps)?;
        let all = "select set_config('quorate.disabled_rules', 'all', true)";
        let names = send(&mut self.normal, all)?.rows.into_iter().flatten().flatten().next();
        let names = names.ok_or("the server lists no rules")?;
        self.rule_names = String::from_utf8_lossy(&names).split(", ").map(str::to_owned).collect();
        // Run SHOW first, to check that the server has this setting. On a server without reference
        // plans, SET alone would succeed and create a custom parameter.
        require(&mut self.reference, "show quorate.reference_plan")?;
        require(&mut self.reference, "set quorate.reference_plan = on")
    }

    fn take_steps(&mut self, steps: &[Step]) -> Result<(), String> {
        for step in steps {
            let mut sides = vec![&mut self.normal];
            let is_separate =
                self.options.normal_program.is_some() || !self.options.layout.option().is_empty();
            sides.extend(is_separate.then_some(&mut self.reference));
            let mut is_done = false;
            for side in sides {
                match send(side, &step.sql)?.error {
                    None => is_done = true,
                    Some(error) if step.may_fail && error.code != INTERNAL_ERROR => {}
                    Some(error) => return Err(format!("{}: {error}", step.sql)),
                }
            }
            self.unprinted_setup.extend(is_done.then(|| step.sql.clone()));
        }
        Ok(())
    }

    fn check(&mut self, query: &Query, settings: &str, counts: &mut Counts) -> Result<(), String> {
        let expected = rows(send(&mut self.reference, &query.reference_sql()), query.is_ordered);
        let actual = rows(send(&mut self.normal, &query.sql), query.is_ordered);
        self.record(&query.sql, settings, (&expected, &actual), counts);
        let guarded = Query { sql: query.reference_sql(), ..*query };
        self.check_with_fewer_rules(&guarded, settings, &expected, counts)
    }

    fn check_with_fewer_rules(
        &mut self,
        query: &Query,
        settings: &str,
        expected: &Rows,
        counts: &mut Counts,
    ) -> Result<(), String> {
        let share = tables::pick(&mut self.switches, &DISABLED_SHARES);
        let mut disabled = self.rule_names.clone();
        disabled.retain(|_| self.switches.random_bool(share));
        let switch = format!("set quorate.disabled_rules = '{}';", disabled.join(", "));
        require(&mut self.normal, &switch)?;
        let actual = rows(send(&mut self.normal, &query.sql), query.is_ordered);
        self.record(&query.sql, &format!("{settings} {switch}"), (expected, &actual), counts);
        require(&mut self.normal, "reset quorate.disabled_rules")
    }

    fn record(
        &mut self,
        sql: &str,
        settings: &str,
        (expected, actual): (&Rows, &Rows),
        counts: &mut Counts,
    ) {
        counts.queries += 1;
        counts.with_rows += u64::from(expected.as_ref().is_ok_and(|rows| !rows.is_empty()));
        match verdict(expected, actual) {
            Verdict::Agree => {}
            Verdict::Refused => {
                counts.refused += 1;
                if self.options.refused {
                    println!("{sql};\n    refused: {}", show(expected));
                }
            }
            Verdict::Differ => {
                counts.findings += 1;
                for step in self.unprinted_setup.drain(..) {
                    println!("{step};");
                }
                println!("\n{settings}\n{sql};");
                println!("    reference  {}\n    normal     {}", show(expected), show(actual));
                println!("    replay: {}\n", self.replay());
            }
        }
    }

    fn replay(&self) -> String {
        let other = self.options.normal_program.as_ref();
        let other = other.map(|path| format!(" --normal-program {}", path.display()));
        let other = other.unwrap_or_default();
        let tiny = self.options.tiny_argument().map(|one| format!(" {one}")).unwrap_or_default();
        let layout = self.options.layout.option();
        let locale = self.options.locale.as_ref().map(|one| format!(" --locale {one}"));
        let (seed, locale) = (self.seed, locale.unwrap_or_default());
        format!("cargo xtask reference-plan --seed {seed} --rounds 1{other}{tiny}{layout}{locale}")
    }
}

/// Sends statements, and ends the transaction if they leave one open.
fn send(side: &mut Side, sql: &str) -> Outcome {
    let answer = side.run(|open| open.simple(sql, None))?;
    if answer.state != b'I' {
        side.run(|open| open.simple("rollback", None))?;
    }
    Ok(answer)
}

fn require(side: &mut Side, sql: &str) -> Result<(), String> {
    send(side, sql)?.error.map_or(Ok(()), |error| Err(format!("{sql}: {error}")))
}

#[derive(Debug, PartialEq, Eq)]
enum Failure {
    /// The statement failed with an ordinary SQL error.
    Refused(String),
    /// An internal error or a lost connection, which no query should cause.
    Broken(String),
}

type Rows = Result<Vec<Row>, Failure>;

fn rows(outcome: Outcome, is_ordered: bool) -> Rows {
    let mut answer = outcome.map_err(Failure::Broken)?;
    match answer.error {
        Some(error) if error.code == INTERNAL_ERROR || error.severity == "FATAL" => {
            return Err(Failure::Broken(error.to_string()));
        }
        Some(error) => return Err(Failure::Refused(error.to_string())),
        None if is_ordered => {}
        None => answer.rows.sort(),
    }
    Ok(answer.rows)
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Agree,
    Refused,
    Differ,
}

fn verdict(reference: &Rows, normal: &Rows) -> Verdict {
    match (reference, normal) {
        (Err(Failure::Broken(_)), _) | (_, Err(Failure::Broken(_))) => Verdict::Differ,
        // A query that fails only under the unoptimized reference plan is not a bug. An
        // optimization may avoid an error, but must not introduce one.
        (Err(Failure::Refused(_)), _) => Verdict::Refused,
        (Ok(_), _) if reference == normal => Verdict::Agree,
        (Ok(_), _) => Verdict::Differ,
    }
}

fn show(rows: &Rows) -> String {
    const SHOWN_ROWS: usize = 24;
    let show_row = |row: &Row| {
        let fields = row.iter().map(|field| field.as_deref().unwrap_or(b"\\N"));
        fields.map(String::from_utf8_lossy).collect::<Vec<_>>().join("|")
    };
    match rows {
        Ok(rows) => {
            let shown: Vec<String> = rows.iter().take(SHOWN_ROWS).map(show_row).collect();
            format!("{} rows: {}", rows.len(), shown.join("  "))
        }
        Err(Failure::Refused(error) | Failure::Broken(error)) => error.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn optimized_plan_may_avoid_an_error_but_not_introduce_one() {
        let (none, one): (Rows, Rows) = (Ok(Vec::new()), Ok(vec![vec![None]]));
        let refused: Rows = Err(Failure::Refused(String::new()));
        let broken: Rows = Err(Failure::Broken(String::new()));
        assert_eq!(verdict(&one, &one), Verdict::Agree);
        assert_eq!(verdict(&one, &none), Verdict::Differ);
        assert_eq!(verdict(&none, &refused), Verdict::Differ);
        assert_eq!(verdict(&refused, &none), Verdict::Refused);
        assert_eq!(verdict(&broken, &broken), Verdict::Differ);
    }

    #[test]
    fn generated_plan_comparison_queries_are_deterministic_for_a_seed() {
        let queries = |seed| {
            let schema = Schema::draw(seed, &mut StdRng::seed_from_u64(seed));
            let mut generator = Generator::new(&schema, StdRng::seed_from_u64(seed));
            (0..200).map(|_| generator.query().sql).collect::<Vec<_>>()
        };
        assert_eq!(queries(1), queries(1));
        assert_ne!(queries(1), queries(2));
    }
}
