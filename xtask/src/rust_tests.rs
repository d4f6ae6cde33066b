//! Builds and runs the Rust tests of one tier, with cargo-nextest if it is installed.

use std::path::{Path, PathBuf};
use std::thread;

use launch::workspace::{cargo, step, target_folder};

use crate::test_report::{Report, Slowest};
use crate::tiers::{self, LONG_VARIABLE, Tier};

pub struct RustTests {
    pub tier: Tier,
    targets: Vec<String>,
    /// A file that lists the test binaries, so that cargo-nextest need not call `cargo test` to
    /// find them. `None` if cargo-nextest is not installed.
    nextest_binaries: Option<PathBuf>,
}

impl RustTests {
    pub fn build(tier: Tier) -> Result<RustTests, String> {
        let targets = tier.cargo_targets();
        step(cargo().args(["test", "--no-run"]).args(&targets))?;
        let has_nextest = cargo().args(["nextest", "--version"]).output();
        if !has_nextest.is_ok_and(|output| output.status.success()) {
            return Ok(RustTests { tier, targets, nextest_binaries: None });
        }
        let path = target_folder().join(format!("test-binaries-{tier:?}.json"));
        let file =
            std::fs::File::create(&path).map_err(|error| format!("{}: {error}", path.display()))?;
        let mut list = cargo();
        list.args(["nextest", "list"]).args(&targets);
        step(list.args(["--list-type", "binaries-only", "--message-format", "json"]).stdout(file))?;
        Ok(RustTests { tier, targets, nextest_binaries: Some(path) })
    }

    /// Whether [`RustTests::run`] needs cargo's build lock, and so would wait for any other cargo
    /// command that is building.
    pub fn needs_build_lock(&self) -> bool {
        self.nextest_binaries.is_none()
    }

    pub fn run(&self, server: &Path, slowest: &Slowest) -> Result<(), String> {
        // Use more threads than there are cores, because tests wait for elections and disks. Those
        // that inject faults spend most of their time waiting, except for a few, which only
        // cargo-nextest can limit.
        let cores = thread::available_parallelism().map_or(1, usize::from);
        let has_faults = matches!(self.tier, Tier::Faults | Tier::Variants);
        let threads =
            if has_faults && self.nextest_binaries.is_some() { 2 * cores } else { cores + 1 };
        let threads = ["--test-threads", &threads.to_string()];
        let mut tests = cargo();
        match &self.nextest_binaries {
            Some(list) => {
                tests.args(["nextest", "run", "--no-fail-fast", "--binaries-metadata"]).arg(list);
                tests.args(threads).arg("--")
            }
            None => {
                tests.args(["test", "--no-fail-fast"]).args(&self.targets).arg("--").args(threads)
            }
        };
        // Tiers that can run at the same time have their own profiles, and so their own reports.
        let profile = match self.tier {
            Tier::Base | Tier::Unit | Tier::Faults | Tier::Compat => "default",
            Tier::Variants => "variants",
            Tier::Long => "long",
        };
        if self.tier == Tier::Long {
            tests.env(LONG_VARIABLE, "1");
        }
        tests.args(self.tier.filter(&tiers::read_variants_file()?));
        if std::env::var_os("PROPTEST_RNG_SEED").is_none() {
            tests.env("PROPTEST_RNG_SEED", "1");
        }
        Report::remove(profile);
        let outcome = step(tests.env("NEXTEST_PROFILE", profile).env("QUORATE_BIN", server));
        let report = Report::read(profile)?;
        slowest.add(&report);
        outcome.map_err(|error| error + &report.failures())
    }
}
