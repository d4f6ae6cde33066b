//! `cargo xtask diff-postgres`: runs the corpus on Quorate and on PostgreSQL 16, and reports the
//! differences.
//!
//! The statements are in `tests/differential/corpus`, a folder per area, and PostgreSQL's answers
//! to them are in `tests/differential/answers`. `--stored` compares Quorate with those. The live
//! run asks PostgreSQL instead, and checks that the stored answers are current. Both compare the
//! same canonical form with the same code.
//!
//! Each difference must be listed with its reason in `tests/differential/known.toml`, and explained
//! in `docs/reference/postgres-differences.md`. The command also fails if an area's pass rate falls
//! below the one in `tests/differential/rates.toml`.

use std::path::{Path, PathBuf};
use std::thread;

use clap::Args;
use launch::workspace;

use crate::answers::Answers;
use crate::canonical::Response;
use crate::compare::{Difference, compare, compare_binary};
use crate::contexts::{self, Context};
use crate::corpus::{self, Script, Statement};
use crate::known::{self, Known, Rates};
use crate::no_shortcuts::{self, NeededRules};
use crate::report::{Finding, Report};
use crate::servers::{Instance, Layout, Servers};
use crate::{random, runner, tiny_thresholds};

/// How far an area's pass rate may fall below the recorded rate. This allows for the rounding of
/// the recorded rate to two decimals.
const TOLERANCE_PERCENT: f64 = 0.01;

#[derive(Args)]
#[command(mut_group("layout", |group| {
    group.conflicts_with_all(["quorate", "update_answers", "record"])
}))]
pub struct Options {
    /// Run only these areas (folders of tests/differential/corpus), or single files given as
    /// `area/file`. With --interleavings, run only these topics, such as `foreign-keys`.
    #[arg(long, value_delimiter = ',')]
    pub only: Vec<String>,
    /// Compare with PostgreSQL's stored answers (tests/differential/answers) instead of a running
    /// PostgreSQL.
    #[arg(long, conflicts_with_all = ["postgres", "generator"])]
    stored: bool,
    /// Store PostgreSQL's current answers, without running Quorate.
    #[arg(long, conflicts_with_all = ["stored", "quorate", "json", "listed", "record", "generator"])]
    update_answers: bool,
    /// Run the corpus inside these kinds of routine.
    #[arg(long, value_delimiter = ',')]
    #[arg(conflicts_with_all = ["stored", "update_answers", "json", "listed", "record", "generator"])]
    contexts: Vec<Context>,
    /// The URL of a running PostgreSQL 16, as `postgresql://user@host:port/database`. Without this
    /// option, one is installed and started.
    #[arg(long)]
    postgres: Option<String>,
    /// Test this running Quorate server instead of starting one.
    #[arg(long)]
    quorate: Option<String>,
    /// The `quorate` binary to test. Without this option, it is built.
    #[arg(long, env = "QUORATE_BIN")]
    program: Option<PathBuf>,
    #[command(flatten)]
    tiny: tiny_thresholds::Options,
    #[command(flatten)]
    pub layout: Layout,
    /// Restart each statement once after it has run, for this reason. All reasons but `hot-key` run in
    /// locking mode. Needs a debug build.
    #[arg(long, value_name = "REASON", conflicts_with_all = ["quorate", "update_answers", "record"])]
    #[arg(value_parser = ["outdated", "wait", "row-by-row", "tables", "hot-key"])]
    force_restart: Option<String>,
    /// Turn off all shortcuts of sessions and commits. For the corpus, also turn off the optimizer's
    /// rules, except those in tests/differential/needed-rules.toml.
    #[arg(long, conflicts_with_all = ["quorate", "update_answers", "record"])]
    no_shortcuts: bool,
    /// With --protocol: connect to Quorate with TLS.
    #[arg(long, requires = "protocol", conflicts_with_all = ["quorate", "gateway", "divided"])]
    pub tls: bool,
    /// Run a generator in databases with this ICU locale, such as `en-US`. The server of --postgres
    /// must be built with ICU.
    #[arg(long, requires_all = ["generator", "postgres"])]
    locale: Option<String>,
    /// Print the report as one JSON document instead of text.
    #[arg(long)]
    json: bool,
    /// Also show the known differences, which tests/differential/known.toml lists.
    #[arg(long)]
    listed: bool,
    /// Update rates.toml with each area's pass rate if it has risen or the area is new.
    #[arg(long)]
    record: bool,
    #[command(flatten)]
    pub random: random::Options,
}

pub fn run(options: &Options) -> Result<(), String> {
    run_comparison(options).map_err(|failure| options.tiny.explain(failure))
}

fn run_comparison(options: &Options) -> Result<(), String> {
    if options.random.random || options.random.script_kind().is_some() {
        let locale = options.locale.as_deref();
        let postgres = start_postgres(options)?.in_locale(locale)?;
        let quorate = start_quorate(options, 1)?.remove(0).in_locale(locale)?;
        let result = random::run(&options.random, &Servers { postgres, quorate });
        return result.map_err(|failure| match locale {
            Some(locale) => format!("{failure}\nreplay with --locale {locale} and --postgres"),
            None => failure,
        });
    }
    if let Some(mode) = options.random.interleaving_mode() {
        return random::interleavings::run(mode, options);
    }
    if options.random.protocol {
        return random::protocol::run(options);
    }
    let folder = workspace::root().join("tests/differential");
    let scripts = corpus::read(&folder.join("corpus"), &options.only)?;
    let answers = Answers::in_folder(&folder);
    if options.update_answers {
        let postgres = start_postgres(options)?;
        let changed = answers.update(&scripts, &runner::on_postgres(&scripts, &postgres)?)?;
        println!("{changed} answer files changed");
        return Ok(());
    }
    if !options.contexts.is_empty() {
        let stored = answers.read(&scripts)?;
        let servers = Servers {
            postgres: start_postgres(options)?,
            quorate: start_quorate(options, 1)?.remove(0),
        };
        return contexts::run(&options.contexts, &folder, (&scripts, &stored), &servers);
    }
    let known = known::read(&folder)?;
    let rules = options.no_shortcuts.then(|| NeededRules::read(&folder)).transpose()?;
    let server_count = scripts.len().min(options.random.jobs as usize);
    if options.stored {
        let expected = answers.read(&scripts)?;
        let actual =
            runner::on_quorate(&scripts, &start_quorate(options, server_count)?, rules.as_ref())?;
        return report_differences(options, &folder, &known, &scripts, &expected, &actual);
    }
    let postgres = start_postgres(options)?;
    let quorate = start_quorate(options, server_count)?;
    let (reference, actual) = thread::scope(|scope| {
        let reference = scope.spawn(|| runner::on_postgres(&scripts, &postgres));
        let actual = runner::on_quorate(&scripts, &quorate, rules.as_ref());
        (reference.join().expect("the runner does not panic"), actual)
    });
    let (reference, actual) = (reference?, actual?);
    let results = [
        report_differences(options, &folder, &known, &scripts, &reference.responses, &actual),
        answers.check(&scripts, &reference),
    ];
    let errors: Vec<String> = results.into_iter().filter_map(Result::err).collect();
    if errors.is_empty() { Ok(()) } else { Err(errors.join("\n")) }
}

pub fn start_postgres(options: &Options) -> Result<Instance, String> {
    options.postgres.as_deref().map_or_else(Instance::start_postgres, Instance::at)
}

/// Returns the running server that `--quorate` names. Without that option, starts `count` servers.
pub fn start_quorate(options: &Options, count: usize) -> Result<Vec<Instance>, String> {
    if let Some(url) = &options.quorate {
        return Ok(vec![Instance::at(url)?]);
    }
    let program = options.program.clone().map_or_else(workspace::debug_program, Ok)?;
    let mut arguments = options.tiny.server_arguments();
    arguments.extend(options.layout.server_arguments());
    arguments.extend(options.no_shortcuts.then(|| no_shortcuts::SERVER_ARGUMENT.to_owned()));
    let environment = match options.random.interleaving_mode() {
        Some(_) => random::interleavings::SERVER_ENVIRONMENT,
        None if options.random.protocol => random::protocol::SERVER_ENVIRONMENT,
        None => &[],
    };
    let mut environment = environment.to_vec();
    if let Some(reason) = options.force_restart.as_deref() {
        environment.push(("QUORATE_FORCE_RESTART", reason));
        arguments.extend((reason != "hot-key").then(|| "--concurrency=locking".to_owned()));
    }
    let environment = &environment;
    let start = |_| {
        if options.tls {
            return Instance::start_quorate_with_tls(&program, &arguments, environment);
        }
        let server = Instance::start_quorate_with(&program, &arguments, environment)?;
        options.layout.around(server, &program, &arguments)
    };
    (0..count).map(start).collect()
}

/// Prints the differences, and checks them against `known.toml` and `rates.toml`.
fn report_differences(
    options: &Options,
    folder: &Path,
    known: &[Known],
    scripts: &[Script],
    postgres: &[Vec<Response>],
    quorate: &[Vec<Response>],
) -> Result<(), String> {
    let mut report = Report::default();
    let mut is_used = vec![false; known.len()];
    for ((script, postgres), quorate) in scripts.iter().zip(postgres).zip(quorate) {
        for ((statement, postgres), quorate) in script.statements.iter().zip(postgres).zip(quorate)
        {
            let found = match options.no_shortcuts
                && no_shortcuts::describes_plan(&statement.sql, postgres)
            {
                true => Vec::new(),
                false => differences(&statement.sql, postgres, quorate),
            };
            let finding =
                (!found.is_empty()).then(|| explain(script, statement, found, known, &mut is_used));
            report.add(&script.area, finding);
        }
    }
    if options.json {
        println!("{}", report.to_json());
    } else {
        report.print(options.listed);
    }
    // A known difference may be caused by a rule, or by optimistic mode.
    if options.only.is_empty() && !options.no_shortcuts && options.force_restart.is_none() {
        let unused = known.iter().zip(&is_used).filter(|(_, is_used)| !**is_used);
        let unused: Vec<&str> = unused.map(|(entry, _)| entry.statement.as_str()).collect();
        if !unused.is_empty() {
            return Err(format!("known.toml: nothing differs any more: {}", unused.join("; ")));
        }
    }
    report.check_listed()?;
    // Skip the rate check if single files were selected, because a pass rate covers a whole area.
    if options.only.iter().any(|name| name.contains('/')) {
        return Ok(());
    }
    check_rates(&report, folder, options.record)
}

/// Fails if an area's pass rate is below the recorded rate. With `record`, stores the higher of the
/// two rates for each area.
fn check_rates(report: &Report, folder: &Path, record: bool) -> Result<(), String> {
    let mut rates = Rates::read(folder)?;
    let mut worse = Vec::new();
    for (area, count) in &report.areas {
        let recorded = rates.areas.get(area).copied().unwrap_or(0.0);
        if count.rate() + TOLERANCE_PERCENT < recorded {
            worse.push(format!("{area} {:.2} % (was {recorded:.2} %)", count.rate()));
        } else {
            rates.areas.insert(area.clone(), count.rate().max(recorded));
        }
    }
    if record {
        rates.write(folder)?;
    }
    if worse.is_empty() { Ok(()) } else { Err(format!("pass rates fell: {}", worse.join(", "))) }
}

fn differences(sql: &str, postgres: &Response, quorate: &Response) -> Vec<Difference> {
    let mut found = compare(sql, &postgres.text, &quorate.text);
    // Compare the binary results only if the text results agree. Otherwise the same difference
    // would be reported twice.
    if found.is_empty()
        && let (Some(postgres), Some(quorate)) = (&postgres.binary, &quorate.binary)
    {
        found.extend(compare_binary(postgres, quorate));
    }
    found
}

/// Looks up a statement's differences in `known`, the list of known differences. Sets `is_used` for
/// each entry that matches.
fn explain(
    script: &Script,
    statement: &Statement,
    differences: Vec<Difference>,
    known: &[Known],
    is_used: &mut [bool],
) -> Finding {
    let explanation = |difference: &Difference| {
        let kind = difference.kind.name();
        known.iter().position(|entry| entry.explains(&script.area, &statement.sql, kind))
    };
    let found: Vec<Option<usize>> = differences.iter().map(explanation).collect();
    for index in found.iter().flatten() {
        is_used[*index] = true;
    }
    let is_listed = found.iter().all(Option::is_some);
    let first = found.first().copied().flatten().filter(|_| is_listed);
    Finding {
        area: script.area.clone(),
        place: format!("{}:{}", script.path(), statement.line),
        sql: statement.sql.clone(),
        differences,
        reason: first.map(|index| known[index].reason.clone()),
    }
}
