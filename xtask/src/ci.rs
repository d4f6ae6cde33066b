//! The steps of `cargo xtask check`, `test` and `ci`.
//!
//! `ci` overlaps steps, because the tests spend much of their time waiting for elections and timeouts:
//!
//! ```text
//! set-up ─ tidy ─ rustfmt ─ build ─┬─ Rust tests ─┬─ psql, catalogs, drivers, pgbench ─┬─ doc tests
//!                                  │              └─ ORMs, apps, deployment, diffs ────┤
//!                                  └─ clippy and type check, at the lowest priority ───┘
//! ```

use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;

use crate::chores::{self, cargo, root, step};
use crate::test_report;

type Outcome = Result<(), String>;

const LOWEST_PRIORITY: i32 = 19;

pub fn check() -> Outcome {
    style()?;
    lints()
}

pub fn test() -> Outcome {
    let build = Build::run()?;
    combine([build.rust_tests(), doc_tests()])
}

pub fn all() -> Outcome {
    step(&mut Command::new(root().join("tests/setup")))?;
    style()?;
    let build = Build::run()?;
    let tests = || combine([build.rust_tests(), client_tests(&build.binary)]);
    if build.nextest_metadata.is_none() {
        // `cargo test` would wait for clippy's lock on the target directory.
        return combine([lints(), tests(), doc_tests()]);
    }
    let background_lints = || {
        // On Linux the priority belongs to this thread and the processes that it starts.
        rustix::process::setpriority_process(None, LOWEST_PRIORITY)
            .map_err(|error| format!("could not lower the priority: {error}"))?;
        lints()
    };
    combine([in_parallel(tests, background_lints), doc_tests()])
}

fn style() -> Outcome {
    chores::tidy()?;
    step(cargo().args(["fmt", "--all", "--check"]))
}

fn lints() -> Outcome {
    step(cargo().args(["clippy", "--workspace", "--all-targets", "--", "-D", "warnings"]))?;
    // A release build has neither debug assertions nor the simulator's features. Dependencies keep their settings here,
    // so that clippy's results for them are reused.
    let mut release = cargo();
    release.args(["check", "--bin", "quorate"]);
    for setting in [
        "debug-assertions=false",
        "package.'*'.debug-assertions=true",
        "build-override.debug-assertions=true",
    ] {
        release.arg("--config").arg(format!("profile.dev.{setting}"));
    }
    step(&mut release)
}

fn doc_tests() -> Outcome {
    step(cargo().args(["test", "--workspace", "--doc"]))
}

/// Other people's clients, and the comparisons with PostgreSQL.
fn client_tests(binary: &Path) -> Outcome {
    let run = |program: PathBuf, arguments: &[&str]| {
        step(Command::new(program).args(arguments).current_dir(root()).env("QUORATE_BIN", binary))
    };
    let clients = |parts| run(root().join("tests/run"), parts);
    let xtask = |arguments: &[&str]| run(chores::target_folder().join("debug/xtask"), arguments);
    let random_changes = ["diff-postgres", "--random-changes", "--seed", "1", "--rounds", "4"];
    in_parallel(
        || {
            combine([
                clients(&["psql", "catalogs", "drivers", "failover", "pgbench", "recycle"]),
                xtask(&random_changes),
            ])
        },
        || {
            combine([
                clients(&["orms", "deploy", "console", "applications-quick"]),
                xtask(&["diff-postgres"]),
            ])
        },
    )
}

/// The compiled server and tests.
struct Build {
    binary: PathBuf,
    /// The list of test binaries, with which cargo-nextest does not call `cargo test`. `None` without cargo-nextest.
    nextest_metadata: Option<PathBuf>,
}

impl Build {
    fn run() -> Result<Build, String> {
        let targets = ["--bin", "quorate", "--tests", "--example", "transfers"];
        step(cargo().args(["build", "--workspace"]).args(targets))?;
        let target = chores::target_folder();
        let binary = std::env::var_os("QUORATE_BIN")
            .map_or_else(|| target.join("debug/quorate"), PathBuf::from);
        let version = cargo().args(["nextest", "--version"]).output();
        if !version.is_ok_and(|output| output.status.success()) {
            return Ok(Build { binary, nextest_metadata: None });
        }
        let path = target.join("test-binaries.json");
        let file =
            std::fs::File::create(&path).map_err(|error| format!("{}: {error}", path.display()))?;
        let mut list = cargo();
        list.args(["nextest", "list", "--workspace", "--tests"]);
        step(list.args(["--list-type", "binaries-only", "--message-format", "json"]).stdout(file))?;
        Ok(Build { binary, nextest_metadata: Some(path) })
    }

    fn rust_tests(&self) -> Outcome {
        let mut tests = cargo();
        match &self.nextest_metadata {
            Some(metadata) => {
                let threads = thread::available_parallelism().map_or(2, |cores| cores.get() + 1);
                tests.args(["nextest", "run", "--binaries-metadata"]).arg(metadata);
                tests.args(["--test-threads", &threads.to_string()])
            }
            None => tests.args(["test", "--workspace", "--tests"]),
        };
        test_report::remove();
        step(tests.arg("--no-fail-fast").env("QUORATE_BIN", &self.binary))
            .map_err(|error| error + &test_report::failures())
    }
}

fn in_parallel(
    first: impl FnOnce() -> Outcome,
    second: impl FnOnce() -> Outcome + Send,
) -> Outcome {
    thread::scope(|scope| {
        let second = scope.spawn(second);
        combine([first(), second.join().unwrap_or_else(|_| Err("a step panicked".to_owned()))])
    })
}

/// Fails with the message of every step that failed.
fn combine<const N: usize>(outcomes: [Outcome; N]) -> Outcome {
    let failures: Vec<String> = outcomes.into_iter().filter_map(Result::err).collect();
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_of_either_parallel_step_is_reported() {
        let fail = |name: &str| Err(name.to_owned());
        assert_eq!(in_parallel(|| Ok(()), || Ok(())), Ok(()));
        assert_eq!(in_parallel(|| Ok(()), || fail("lints")), fail("lints"));
        assert_eq!(in_parallel(|| fail("tests"), || fail("lints")), fail("tests\nlints"));
    }
}
