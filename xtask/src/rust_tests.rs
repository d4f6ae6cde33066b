//! Builds and runs the Rust tests of one tier, with cargo-nextest if it is installed.

use std::path::{Path, PathBuf};
use std::thread;

use launch::workspace::{cargo, step, target_folder};
use serde_json::Value;

use crate::test_report;
use crate::tiers::{LONG_VARIABLE, Tier};

pub struct RustTests {
    tier: Tier,
    targets: Vec<String>,
    /// A file that lists the test binaries, so that cargo-nextest need not call `cargo test` to
    /// find them. `None` if cargo-nextest is not installed.
    nextest_binaries: Option<PathBuf>,
}

impl RustTests {
    pub fn build(tier: Tier, metadata: &Value) -> Result<RustTests, String> {
        let targets = tier.cargo_targets(metadata)?;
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

    pub fn run(&self, server: &Path) -> Result<(), String> {
        // Use more threads than there are cores, because tests wait for elections and disks. Those
        // that inject faults spend most of their time waiting, except for a few, which only
        // cargo-nextest can limit.
        let cores = thread::available_parallelism().map_or(1, usize::from);
        let threads = if self.tier == Tier::Faults && self.nextest_binaries.is_some() {
            2 * cores
        } else {
            cores + 1
        };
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
        if self.tier == Tier::Long {
            tests.env(LONG_VARIABLE, "1").env("NEXTEST_PROFILE", "long");
        }
        test_report::remove();
        step(tests.args(self.tier.filter()).env("QUORATE_BIN", server))
            .map_err(|error| error + &test_report::failures())
    }
}
