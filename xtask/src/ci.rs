//! The steps of `cargo xtask check`, `test` and `ci`, each with its budget in seconds.
//!
//! The fault and client tests spend much of their time waiting for elections and timeouts, and
//! `tests/setup` waits for downloads, so other steps run in parallel with them:
//!
//! ```text
//!                             ┌─ set-up ──────────────────────────┐
//! base tier ─ tidy ─ rustfmt ─┴─ build ─┬─ faults tier ───────────┴─ compat tier ─ unit tier ─┬─
//!                                       └─ clippy and type check, at the lowest priority ─────┘
//! ```

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread::{self, ScopedJoinHandle};

use clap::Args;
use launch::workspace::{cargo, quoted_step, root, step, target_folder};
use serde_json::Value;

use crate::rust_tests::RustTests;
use crate::test_report::Slowest;
use crate::tidy;
use crate::tiers::{self, Tier};
use crate::timings::Timings;

type Outcome = Result<(), String>;

/// Names a file to which a run appends its failures. `.ci/run` prints that file last.
const FAILURES_VARIABLE: &str = "QUORATE_TEST_FAILURES";
const LOWEST_PRIORITY: i32 = 19;
/// Selects the areas of the differential tests that are run a second time, with
/// `--tiny-thresholds`. That option makes small inputs take the code paths for large data.
const TINY_AREAS: &str = "--only=aggregates,conflict,copy,dml,joins,transactions,windows";
/// Selects the areas that are also run with `--no-shortcuts`.
const PLAIN_AREAS: &str = "--only=conflict,copy,dml,joins,temporary,windows";

/// The options that select what to run instead of the default (base) tier of tests.
#[derive(Args, Default)]
pub struct Options {
    /// Run each crate's own tests, the simulator, and the generators that need no PostgreSQL.
    #[arg(long)]
    unit: bool,
    /// Run the fault tests: real nodes and clusters under kills, cut links, bad clocks and failing
    /// disks.
    #[arg(long)]
    faults: bool,
    /// Run the tests that need third-party programs or root. Installs what they need.
    #[arg(long)]
    compat: bool,
    /// Run the tests of tests/variants.txt, which CI leaves to the release check. Needs the same as
    /// --compat.
    #[arg(long)]
    variants: bool,
    /// Run the seeded tests at their full length. CI runs only their short forms.
    #[arg(long)]
    long: bool,
    /// Run the formatting, lint and project-rule checks of `cargo xtask check`, in addition to any
    /// tests that the other options select.
    #[arg(long)]
    check: bool,
}

impl Options {
    fn tiers(&self) -> Vec<Tier> {
        let tiers = [
            (self.faults, Tier::Faults),
            (self.compat, Tier::Compat),
            (self.unit, Tier::Unit),
            (self.variants, Tier::Variants),
            (self.long, Tier::Long),
        ];
        let chosen: Vec<Tier> = tiers.into_iter().filter(|one| one.0).map(|one| one.1).collect();
        if chosen.is_empty() && !self.check { vec![Tier::Base] } else { chosen }
    }
}

pub fn check() -> Outcome {
    test(&Options { check: true, ..Options::default() })
}

pub fn all() -> Outcome {
    let base = Options::default();
    let others = Options { unit: true, faults: true, compat: true, check: true, ..base };
    combine([test(&base), test(&others)])
}

pub fn test(options: &Options) -> Outcome {
    let given_server = std::env::var_os("QUORATE_BIN").map(std::path::absolute).transpose();
    let run = Run {
        metadata: tiers::metadata()?,
        given_server: given_server.map_err(|error| format!("QUORATE_BIN: {error}"))?,
        timings: Timings::start(),
        slowest: Slowest::default(),
    };
    let outcome = run.all_steps(&options.tiers(), options.check);
    println!("\n{}{}", run.slowest.table(), run.timings.table());
    let recorded = match (&outcome, std::env::var_os(FAILURES_VARIABLE)) {
        (Err(failures), Some(path)) => append(Path::new(&path), failures),
        _ => Ok(()),
    };
    combine([outcome, recorded])
}

fn append(path: &Path, failures: &str) -> Outcome {
    let file = File::options().create(true).append(true).open(path);
    file.and_then(|mut file| writeln!(file, "{failures}"))
        .map_err(|error| format!("{}: {error}", path.display()))
}

struct Run {
    metadata: Value,
    /// The server under test, if it is not the debug build.
    given_server: Option<PathBuf>,
    timings: Timings,
    slowest: Slowest,
}

impl Run {
    fn all_steps(&self, tiers: &[Tier], with_checks: bool) -> Outcome {
        if with_checks {
            self.timings.measure("tidy and rustfmt", 45, style)?;
        }
        if tiers.is_empty() {
            return self.lints();
        }
        thread::scope(|scope| {
            let install = || step(&mut Command::new(root().join("tests/setup")));
            let mut set_up = (tiers.iter().any(|tier| tier.needs_setup()))
                .then(|| scope.spawn(move || self.timings.measure("set-up", 300, install)));
            let budget = if tiers == [Tier::Base] { 570 } else { 420 };
            let built = self.timings.measure("build", budget, || self.build(tiers))?;
            let mut tests = || {
                combine(built.iter().map(|tests| {
                    set_up.take_if(|_| tests.tier.needs_setup()).map_or(Ok(()), joined)?;
                    self.tier(tests)
                }))
            };
            // Documentation tests need cargo's build lock, which the lints hold while they run.
            let examples = if tiers.contains(&Tier::Unit) { self.doc_tests() } else { Ok(()) };
            let rest = if !with_checks {
                tests()
            } else if built.iter().any(RustTests::needs_build_lock) {
                combine([self.lints(), tests()])
            } else {
                in_parallel(tests, || self.background_lints())
            };
            combine([examples, rest])
        })
    }

    /// Builds what CI needs in one call, so that cargo keeps every core busy.
    fn build(&self, tiers: &[Tier]) -> Result<Vec<RustTests>, String> {
        let mut build = cargo();
        build.args(["build", "--package=differential", "--bin=differential"]);
        if self.given_server.is_none() {
            build.args(["--package=node", "--bin=quorate"]);
        }
        match tiers {
            [Tier::Base] => build
                .args(Tier::Base.cargo_targets())
                .args(["--package=simulation-cluster", "--bin=simulation-cluster"]),
            // `tests/run failover` starts this example of the Rust driver.
            _ if tiers.contains(&Tier::Compat) || tiers.contains(&Tier::Unit) => {
                build.args(["--workspace", "--tests", "--example=transfers"])
            }
            _ => build.arg("--package=workspace-hack"),
        };
        step(&mut build)?;
        tiers.iter().copied().map(RustTests::build).collect()
    }

    fn tier(&self, tests: &RustTests) -> Outcome {
        let rust = |name, budget| {
            self.timings.measure(name, budget, || tests.run(&self.server(), &self.slowest))
        };
        match tests.tier {
            Tier::Base => combine([
                rust("base tests", 210),
                self.differential("stored corpus", 90, "diff-postgres --stored"),
                self.timings.measure("short simulation", 15, short_simulation),
            ]),
            Tier::Unit => combine([rust("unit tests and simulator", 390), self.generators()]),
            Tier::Faults => rust("fault tests", 540),
            Tier::Compat => {
                combine([rust("tests that need set-up", 120), self.protocol(), self.clients()])
            }
            Tier::Variants => rust("variants", 600),
            Tier::Long => rust("long tests", 1500),
        }
    }

    fn generators(&self) -> Outcome {
        let tiny = format!("diff-postgres --stored --tiny-thresholds=1 {TINY_AREAS}");
        let plain = format!("diff-postgres --stored --no-shortcuts {PLAIN_AREAS}");
        let mixed = "diff-postgres --interleavings=mixed --seed=1 --rounds=12";
        let restarted = |reason| {
            let areas = "--only=transactions,dml,conflict";
            let corpus = format!("diff-postgres --stored --force-restart={reason} {areas}");
            self.differential(&format!("corpus with {reason} restarts"), 20, &corpus)
        };
        in_parallel(
            || self.differential("reference plans", 90, "reference-plan"),
            || {
                combine([
                    self.differential("corpus with tiny thresholds", 60, &tiny),
                    self.differential("corpus without shortcuts", 30, &plain),
                    self.differential("interleavings", 30, mixed),
                    restarted("outdated"),
                    restarted("hot-key"),
                ])
            },
        )
    }

    fn protocol(&self) -> Outcome {
        let runs = [
            ("wire protocol", "--seed=1"),
            ("wire protocol with TLS", "--seed=1001 --tls"),
            ("wire protocol with process isolation", "--seed=2001 --process-isolation"),
        ];
        combine(runs.map(|(name, options)| {
            let arguments = format!("diff-postgres --protocol --rounds=150 --jobs=4 {options}");
            self.differential(name, 13, &arguments)
        }))
    }

    fn clients(&self) -> Outcome {
        let run = |parts: &[&str]| {
            let mut script = self.against_server(&root().join("tests/run"));
            self.timings.measure(&parts.join(", "), 180, || step(script.args(parts)))
        };
        let [first, second] = tiers::CLIENT_PARTS;
        in_parallel(|| run(first), || run(second))
    }

    fn doc_tests(&self) -> Outcome {
        let mut tests = cargo();
        tests.args(["test", "--doc"]);
        for (package, target) in tiers::targets(&self.metadata) {
            if target["doctest"] == true {
                tests.args(["--package", tiers::name(package)]);
            }
        }
        self.timings.measure("documentation tests", 15, || step(&mut tests))
    }

    /// Starts the differential tester directly, because `cargo run` would wait for the build lock.
    fn differential(&self, name: &str, budget: u64, arguments: &str) -> Outcome {
        let mut tester = self.against_server(&target_folder().join("debug/differential"));
        self.timings.measure(name, budget, || quoted_step(tester.args(arguments.split(' '))))
    }

    fn server(&self) -> PathBuf {
        self.given_server.clone().unwrap_or_else(|| target_folder().join("debug/quorate"))
    }

    fn against_server(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.current_dir(root()).env("QUORATE_BIN", self.server());
        command
    }

    fn background_lints(&self) -> Outcome {
        // On Linux, this lowers the priority only of the calling thread and of the processes that
        // it starts.
        rustix::process::setpriority_process(None, LOWEST_PRIORITY)
            .map_err(|error| format!("could not lower the priority: {error}"))?;
        self.timings.measure("clippy and type check, beside the tests", 1350, lints)
    }

    fn lints(&self) -> Outcome {
        self.timings.measure("clippy and type check", 480, lints)
    }
}

fn short_simulation() -> Outcome {
    quoted_step(Command::new(target_folder().join("debug/simulation-cluster")).arg("--seeds=6"))
}

fn style() -> Outcome {
    tidy::run()?;
    step(cargo().args(["fmt", "--all", "--check"]))
}

fn lints() -> Outcome {
    step(cargo().args(["clippy", "--workspace", "--all-targets", "--", "-D", "warnings"]))?;
    // Type-check the server as a release build compiles it: without debug assertions and without
    // the features of `workspace-hack`. Dependencies keep their debug settings, so that the results
    // of the clippy run above are reused for them.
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

fn in_parallel(
    first: impl FnOnce() -> Outcome,
    second: impl FnOnce() -> Outcome + Send,
) -> Outcome {
    thread::scope(|scope| {
        let second = scope.spawn(second);
        combine([first(), joined(second)])
    })
}

fn joined(step: ScopedJoinHandle<'_, Outcome>) -> Outcome {
    step.join().unwrap_or_else(|_| Err("a step panicked".to_owned()))
}

/// Fails with the message of every step that failed.
fn combine(outcomes: impl IntoIterator<Item = Outcome>) -> Outcome {
    let failures: Vec<String> = outcomes.into_iter().filter_map(Result::err).collect();
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parallel_ci_steps_report_every_failure() {
        let fail = |name: &str| Err(name.to_owned());
        assert_eq!(in_parallel(|| Ok(()), || Ok(())), Ok(()));
        assert_eq!(in_parallel(|| Ok(()), || fail("lints")), fail("lints"));
        assert_eq!(in_parallel(|| fail("tests"), || fail("lints")), fail("tests\nlints"));
    }
}
