//! `cargo xtask release-check`: runs the [`steps`] on one optimized binary, and writes their figures
//! into the [`pages`].
//!
//! The outcome of each step is kept in the [`state`] of that binary, so a later call runs only the
//! steps that have not passed. A step that fails does not stop the others.

mod pages;
mod pattern;
mod state;
mod steps;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::Instant;

use launch::process::output;
use launch::workspace::{release_program, root, target_folder};

use self::pages::Pages;
use self::state::{Run, State};
use self::steps::{Kind, Length, STEPS, Step};

/// The steps that run at the same time, unless they must run alone.
const WORKERS: usize = 2;
/// The lines of each of its two logs that are shown when a step fails.
const QUOTED_LINES: usize = 15;

#[derive(clap::Args)]
pub struct Options {
    /// Give each campaign and benchmark about a minute, instead of hours in all.
    #[arg(long)]
    short: bool,
    /// List the steps and their commands, without running them.
    #[arg(long)]
    list: bool,
    /// Run only these steps.
    #[arg(long, value_name = "STEP", value_delimiter = ',')]
    only: Vec<String>,
    /// Also repeat the steps that have passed on this binary.
    #[arg(long)]
    restart: bool,
    /// The optimized `quorate` binary to check. Without this option, it is built.
    #[arg(long, env = "QUORATE_BIN")]
    program: Option<PathBuf>,
    /// The commit from which that binary was built. Without it, the pages name the binary's hash.
    #[arg(long, requires = "program")]
    commit: Option<String>,
}

pub fn run(options: &Options) -> Result<(), String> {
    let chosen = steps::choose(&options.only)?;
    let length = if options.short { Length::Short } else { Length::Full };
    if options.list {
        chosen.iter().for_each(|step| println!("{:<15} {}", step.name, step.command(length)));
        return Ok(());
    }
    let pages = Pages::new(root());
    pages.check(STEPS)?;
    let check = Check::prepare(options, length, pages)?;
    if options.restart {
        chosen.iter().try_for_each(|step| check.state.forget(step))?;
    }
    check.run_all(&chosen)
}

fn failed(path: &Path) -> impl Fn(std::io::Error) -> String {
    move |error| format!("{}: {error}", path.display())
}

/// The checkout's commit. Changes to Markdown files do not count, since the check makes them.
fn checkout() -> Result<String, String> {
    let git =
        |arguments: &[&str]| output(Command::new("git").args(arguments).current_dir(root()), "git");
    let commit = git(&["rev-parse", "--short=8", "HEAD"])?;
    let is_clean = git(&["status", "--porcelain", "--", ".", ":!*.md"])?.is_empty();
    Ok(if is_clean { commit } else { format!("{commit} with changes") })
}

struct Check {
    /// A copy of the binary, which a later build does not replace.
    program: PathBuf,
    /// The binary's version and commit.
    build: String,
    /// The version and commit of the checkout.
    source: String,
    length: Length,
    state: State,
    pages: Mutex<Pages>,
}

impl Check {
    fn prepare(options: &Options, length: Length, pages: Pages) -> Result<Check, String> {
        let checkout = checkout()?;
        let built = options.program.clone().map_or_else(release_program, Ok)?;
        let built = built.canonicalize().map_err(failed(&built))?;
        if built.ends_with("debug/quorate") {
            return Err(format!("{} is not an optimized build", built.display()));
        }
        let hash = output(Command::new("sha256sum").arg(&built), "sha256sum")?;
        let hash: String = hash.chars().filter(char::is_ascii_hexdigit).take(12).collect();
        let folder = target_folder().join("release-check").join(&hash);
        let state = State::open(&folder)?;
        let program = folder.join("quorate");
        if !program.exists() {
            let partial = program.with_extension("partial");
            fs::copy(&built, &partial).map_err(failed(&partial))?;
            fs::rename(&partial, &program).map_err(failed(&program))?;
        }
        let version = output(Command::new(&program).arg("--version"), "quorate --version")?;
        let version = version.trim_start_matches("quorate ");
        let origin = match (&options.commit, state.origin(), &options.program) {
            (Some(commit), ..) => commit.clone(),
            (None, Some(known), _) => known,
            (None, None, None) => checkout.clone(),
            (None, None, Some(_)) => format!("binary with SHA-256 {hash}"),
        };
        state.set_origin(&origin)?;
        let build = format!("{version} ({origin})");
        let source = format!("{} (source of {checkout})", env!("CARGO_PKG_VERSION"));
        println!("checking {build}; logs are in {}", folder.display());
        Ok(Check { program, build, source, length, state, pages: Mutex::new(pages) })
    }

    fn run_all(&self, chosen: &[&Step]) -> Result<(), String> {
        let failures = Mutex::new(Vec::new());
        for group in chosen.chunk_by(|a, b| !a.runs_alone() && !b.runs_alone()) {
            let queue = Mutex::new(group.iter());
            let next = || queue.lock().unwrap_or_else(PoisonError::into_inner).next();
            let work = || {
                while let Some(step) = next() {
                    if let Err(problem) = self.finish(step) {
                        println!("FAILED  {}: {problem}", step.name);
                        failures.lock().unwrap_or_else(PoisonError::into_inner).push(step.name);
                    }
                }
            };
            thread::scope(|scope| (0..WORKERS).for_each(|_| drop(scope.spawn(work))));
        }
        let failures = failures.into_inner().unwrap_or_else(PoisonError::into_inner);
        println!("{} of {} steps passed", chosen.len() - failures.len(), chosen.len());
        if failures.is_empty() { Ok(()) } else { Err(format!("failed: {}", failures.join(", "))) }
    }

    /// Runs `step` unless it has passed already, and writes its figures.
    fn finish(&self, step: &Step) -> Result<(), String> {
        let run = match self.state.passed(step, self.length) {
            Some(run) => run,
            None => self.execute(step)?,
        };
        let [report, errors] = self
            .state
            .logs(step)
            .map(|path| fs::read(path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()));
        let logs = report.and_then(|report| Ok([report, errors?]));
        let [report, errors] = logs.map_err(|error| format!("its logs: {error}"))?;
        let build = if step.kind == Kind::Source { &run.source } else { &self.build };
        let pages = self.pages.lock().unwrap_or_else(PoisonError::into_inner);
        let written = pages.write(step, &run, build, &report);
        if !run.has_passed {
            return Err(format!("{}{}{}", run.command, last_lines(&report), last_lines(&errors)));
        }
        written.or_else(|problem| self.state.forget(step).and(Err(problem)))?;
        println!("ok      {}, {} s", step.name, run.seconds);
        Ok(())
    }

    fn execute(&self, step: &Step) -> Result<Run, String> {
        let command = step.command(self.length);
        println!("start   {}: {command}", step.name);
        // An interrupted step must not keep the outcome of an earlier run beside its new logs.
        self.state.forget(step)?;
        let [report, errors] =
            self.state.logs(step).map(|path| File::create(&path).map_err(failed(&path)));
        let mut script = command.to_owned();
        if step.kind == Kind::Benchmark {
            script.insert_str(0, "PG_BIN=$(tests/setup --path postgres-16); export PG_BIN; ");
        }
        let mut shell = Command::new("sh");
        shell.args(["-e", "-c", &script]).current_dir(root()).env("QUORATE_BIN", &self.program);
        // Remove the variables that `cargo()` removes, so that nothing is rebuilt.
        for (name, _) in launch::workspace::cargo().get_envs() {
            shell.env_remove(name);
        }
        let begun = Instant::now();
        let status = shell.stdin(Stdio::null()).stdout(report?).stderr(errors?).status();
        let run = Run {
            command: command.to_owned(),
            has_passed: status.map_err(|error| format!("sh: {error}"))?.success(),
            seconds: begun.elapsed().as_secs(),
            cores: thread::available_parallelism().map_or(1, usize::from),
            source: self.source.clone(),
        };
        self.state.record(step, &run).map(|()| run)
    }
}

fn last_lines(log: &str) -> String {
    let skipped = log.lines().count().saturating_sub(QUOTED_LINES);
    log.lines().skip(skipped).flat_map(|line| ["\n        ", line]).collect()
}

#[cfg(test)]
mod tests {
    use super::steps::Figure;
    use super::*;

    /// A check whose "binary" is a folder, in which the steps leave traces.
    fn check(folder: &Path, binary: &str, length: Length) -> Check {
        let program = folder.join(binary);
        let state = State::open(&program).unwrap();
        let pages = Mutex::new(pages::tests::pages_in(folder));
        Check { program, build: binary.to_owned(), source: String::new(), length, state, pages }
    }

    fn trace(check: &Check) -> String {
        let path = check.program.join("trace");
        let text = fs::read_to_string(&path).unwrap_or_default();
        fs::write(path, "").unwrap();
        text.replace('\n', " ")
    }

    const fn step(name: &'static str, full: &'static str, short: &'static str) -> Step {
        Step { name, kind: Kind::Alone, full, short, is_short_measured: true, figures: &[] }
    }

    const FIRST: Step =
        step("first", "echo full >>$QUORATE_BIN/trace", "echo short >>$QUORATE_BIN/trace");
    const BROKEN: &str = "echo broken >>$QUORATE_BIN/trace; test -e $QUORATE_BIN/mended";

    #[test]
    fn release_check_continues_after_a_failure_and_repeats_only_the_failed_step() {
        let folder = tempfile::tempdir().unwrap();
        let steps = [&step("broken", BROKEN, BROKEN), &FIRST];
        let again = || check(folder.path(), "a", Length::Full);
        assert_eq!(again().run_all(&steps), Err("failed: broken".to_owned()));
        assert_eq!(trace(&again()), "broken full ");
        fs::write(again().program.join("mended"), "").unwrap();
        assert_eq!(again().run_all(&steps), Ok(()));
        assert_eq!(trace(&again()), "broken ");
        assert_eq!(again().run_all(&steps), Ok(()));
        assert_eq!(trace(&again()), "");
        again().state.forget(&FIRST).unwrap();
        assert_eq!(again().run_all(&steps), Ok(()));
        assert_eq!(trace(&again()), "full ");
    }

    #[test]
    fn release_check_reuses_only_runs_of_the_same_binary_that_were_long_enough() {
        let folder = tempfile::tempdir().unwrap();
        for (binary, length, expected) in [
            ("a", Length::Short, "short "),
            ("a", Length::Short, ""),
            ("a", Length::Full, "full "),
            ("a", Length::Short, ""),
            ("b", Length::Short, "short "),
        ] {
            let check = check(folder.path(), binary, length);
            assert_eq!(check.run_all(&[&FIRST]), Ok(()));
            assert_eq!(trace(&check), expected);
        }
    }

    #[test]
    fn release_check_repeats_a_step_that_printed_no_figures() {
        let folder = tempfile::tempdir().unwrap();
        let figures = &[Figure::Row("row", &[("{} seeds", "{0} seeds")])];
        let check = check(folder.path(), "a", Length::Full);
        for _ in 0..2 {
            assert!(check.run_all(&[&Step { figures, ..FIRST }]).is_err());
            assert_eq!(trace(&check), "full ");
        }
    }
}
