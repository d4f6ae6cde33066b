//! `cargo xtask release-check`: runs the [`steps`] on one optimized binary with fixed seeds, and
//! writes their figures into the [`pages`].
//!
//! A step that fails does not stop the others. Each outcome is kept in the [`state`] of the binary,
//! so a later call runs only the steps that have none: a failure stands until the binary or the
//! command changes, or `--restart` is given. The pages are written only when every step has an
//! outcome, so they never mix the figures of two builds.

mod benchmarks;
mod checks;
mod pages;
mod pattern;
mod state;
pub mod steps;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;
use std::{fs, thread};

use launch::process::output;
use launch::workspace::{self, root};

use self::pages::Pages;
use self::state::{Run, State};
use self::steps::{PHASES, Phase, Step};
use crate::rolling_upgrade;
use crate::runner::{self, Runner, failed};
use crate::timings::Timings;

#[derive(clap::Args)]
pub struct Options {
    /// List the steps with their budgets and commands, without running them.
    #[arg(long)]
    list: bool,
    /// Run only these steps.
    #[arg(long, value_name = "STEP", value_delimiter = ',')]
    only: Vec<String>,
    /// Also repeat the steps that have already run on this binary.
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
    let is_unknown = |name: &&String| steps::all(PHASES).all(|step| step.name != *name);
    if let Some(name) = options.only.iter().find(is_unknown) {
        return Err(format!("there is no step {name}; --list shows the steps"));
    }
    let is_chosen =
        |step: &Step| options.only.is_empty() || options.only.iter().any(|name| name == step.name);
    let chosen = || steps::all(PHASES).filter(|step| is_chosen(step));
    if options.list {
        chosen().for_each(|one| println!("{:<15} {:>4} s  {}", one.name, one.budget, one.command));
        return Ok(());
    }
    let check = Check::prepare(options)?;
    if chosen().any(|step| step.name == "upgrade") {
        check.timings.measure(
            "build the last release",
            420,
            rolling_upgrade::build_last_release,
        )?;
    }
    if options.restart {
        chosen().try_for_each(|step| check.state.forget(step))?;
    }
    check.run_all(PHASES, is_chosen)
}

/// The checkout's commit. Changes to Markdown files do not count, since the check makes them.
fn checkout() -> Result<String, String> {
    let git =
        |arguments: &[&str]| output(Command::new("git").args(arguments).current_dir(root()), "git");
    let commit = git(&["rev-parse", "--short=8", "HEAD"])?;
    let is_clean = git(&["status", "--porcelain", "--", ".", ":!*.md"])?.is_empty();
    Ok(if is_clean { commit } else { format!("{commit} with changes") })
}

/// A binary's folder tells its profile. Without a binary, the check builds one.
fn kind_of_build(program: Option<&Path>) -> &'static str {
    match program {
        Some(path) if path.ends_with("dist/quorate") => "`dist` build",
        Some(path) if !path.ends_with("release/quorate") => "build",
        Some(_) | None => "`release` build",
    }
}

fn machine() -> String {
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let processors = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = processors.lines().find_map(|line| line.strip_prefix("model name\t: "));
    format!("{cores} cores ({})", model.unwrap_or(std::env::consts::ARCH).replace("(R)", ""))
}

struct Check {
    runner: Runner,
    /// The binary's version and commit, and the machine.
    build: String,
    state: State,
    pages: Pages,
    timings: Timings,
}

impl Check {
    fn prepare(options: &Options) -> Result<Check, String> {
        let (pages, timings, checkout) = (Pages::new(root()), Timings::start(), checkout()?);
        pages.check(steps::all(PHASES))?;
        let program = options.program.as_deref();
        if let Some(path) = program
            && path.canonicalize().map_err(failed(path))?.ends_with("debug/quorate")
        {
            return Err(format!("{} is not an optimized build", path.display()));
        }
        let set_up = || workspace::step(Command::new(root().join("tests/setup")).arg("--all"));
        timings.measure("install programs", 300, set_up)?;
        let runner =
            timings.measure("release build", 1080, || Runner::prepare("release-check", program))?;
        timings.measure("build the test programs", 600, runner::build_test_programs)?;
        let state = State { folder: runner.folder.clone() };
        let version = output(Command::new(runner.program()).arg("--version"), "quorate --version")?;
        let hash = runner.folder.file_name().unwrap_or_default().display();
        let origin = match (&options.commit, state.origin(), program) {
            (Some(commit), ..) => format!("{} of {commit}", kind_of_build(program)),
            (None, Some(known), _) => known,
            (None, None, None) => format!("{} of {checkout}", kind_of_build(None)),
            (None, None, Some(_)) => format!("{} with SHA-256 {hash}", kind_of_build(program)),
        };
        state.set_origin(&origin)?;
        let build =
            format!("{} ({origin}) on {}", version.trim_start_matches("quorate "), machine());
        println!("checking {build}; logs are in {}", runner.folder.display());
        Ok(Check { runner, build, state, pages, timings })
    }

    fn run_all(
        &self,
        phases: &[Phase<'_>],
        is_chosen: impl Fn(&Step) -> bool + Sync,
    ) -> Result<(), String> {
        for phase in phases {
            runner::for_each(phase.steps, phase.workers, |step| {
                if is_chosen(step) {
                    match self.finish(step, phase.prelude) {
                        Ok(seconds) => println!("ok      {}, {seconds} s", step.name),
                        Err(problem) => println!("FAILED  {}: {problem}", step.name),
                    }
                }
            });
        }
        println!("\n{}", self.timings.table());
        let results: Vec<_> = steps::all(phases).map(|step| (step, self.figures(step))).collect();
        match steps::all(phases).filter(|step| self.state.last_run(step).is_none()).count() {
            0 => self.pages.write(&self.build, &results)?,
            count => println!("the pages are unchanged, because {count} steps have not run"),
        }
        let failures = results.iter().filter(|(step, found)| is_chosen(step) && found.is_none());
        let failures: Vec<&str> = failures.map(|(step, _)| step.name).collect();
        if failures.is_empty() { Ok(()) } else { Err(format!("failed: {}", failures.join(", "))) }
    }

    /// The figures of a step that has passed and has printed them all.
    fn figures(&self, step: &Step) -> Option<Vec<String>> {
        self.state.last_run(step).filter(|run| run.has_passed)?;
        let [report, _] = self.runner.logs(step.name);
        step.figures.iter().map(|figure| figure.read(&report)).collect()
    }

    /// Runs `step` unless it has run already, and returns its time in seconds.
    fn finish(&self, step: &Step, prelude: &str) -> Result<u64, String> {
        let run = self.state.last_run(step).map_or_else(|| self.execute(step, prelude), Ok)?;
        let has_figures = self.figures(step).is_some();
        self.timings.record(step.name, step.budget, run.seconds, has_figures);
        if has_figures {
            return Ok(run.seconds);
        }
        let problem = if run.has_passed { "its output lacks a figure" } else { step.command };
        Err(format!("{problem}{}", self.runner.quote(step.name)))
    }

    fn execute(&self, step: &Step, prelude: &str) -> Result<Run, String> {
        let command = step.command.to_owned();
        println!("start   {}: {command}", step.name);
        // An interrupted step must not keep the outcome of an earlier run beside its new logs.
        self.state.forget(step)?;
        let begun = Instant::now();
        let has_passed = self.runner.run(step.name, &format!("{prelude}{command}"), step.budget)?;
        let run = Run { command, has_passed, seconds: begun.elapsed().as_secs() };
        self.state.record(step, &run).map(|()| run)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::pages::Figure::Row;
    use super::pages::tests::{PAGE, page_in, pages_in};
    use super::steps::step;
    use super::*;

    const FIRST: Step = step("first", 1, "echo first >>$QUORATE_BIN; echo 7 seeds")
        .gives(&[Row("row", &[("{} seeds", "{0} good")])]);
    const SECOND: Step = step("second", 1, "echo second >>$QUORATE_BIN");

    /// Runs the steps except `omitted`, on fresh pages. Returns the result, and the names that the
    /// steps have appended to the "binary".
    fn check(folder: &Path, binary: &str, steps: &[Step], omitted: &str) -> (bool, String) {
        let runner = Runner { folder: folder.join(binary) };
        fs::create_dir_all(&runner.folder).unwrap();
        fs::write(runner.program(), "").unwrap();
        let (state, pages) = (State { folder: runner.folder.clone() }, pages_in(folder));
        let check = Check { runner, build: binary.into(), state, pages, timings: Timings::start() };
        let phases = [Phase { steps, workers: 1, prelude: "" }];
        let result = check.run_all(&phases, |step| step.name != omitted);
        (result.is_ok(), fs::read_to_string(check.runner.program()).unwrap().replace('\n', " "))
    }

    #[test]
    fn release_check_continues_after_a_failure_and_keeps_it_until_the_command_changes() {
        let folder = tempfile::tempdir().unwrap();
        let steps = [step("second", 1, "echo broken >>$QUORATE_BIN; false"), FIRST];
        assert_eq!(check(folder.path(), "a", &steps, ""), (false, "broken first ".into()));
        assert_eq!(check(folder.path(), "a", &steps, ""), (false, String::new()));
        assert_eq!(check(folder.path(), "a", &[SECOND, FIRST], ""), (true, "second ".into()));
    }

    #[test]
    fn release_check_writes_figures_only_when_all_steps_have_run_on_one_binary() {
        let (folder, steps) = (tempfile::tempdir().unwrap(), [FIRST, SECOND]);
        let folder = folder.path();
        assert_eq!(check(folder, "a", &steps, "second"), (true, "first ".into()));
        assert_eq!(page_in(folder), PAGE);
        assert_eq!(check(folder, "b", &steps, "first"), (true, "second ".into()));
        assert_eq!(page_in(folder), PAGE);
        assert_eq!(check(folder, "a", &steps, ""), (true, "second ".into()));
        assert!(page_in(folder).contains("| 7 good |"));
    }

    #[test]
    fn release_check_fails_a_step_that_printed_no_figures() {
        let folder = tempfile::tempdir().unwrap();
        assert!(!check(folder.path(), "a", &[SECOND.gives(FIRST.figures)], "").0);
        assert!(page_in(folder.path()).contains("| **failed** |"));
    }
}
