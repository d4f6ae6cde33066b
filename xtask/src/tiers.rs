//! Assigns each test to a tier, a group of tests that are run together.
//!
//! A Rust test belongs to the tier of its Cargo target, with two exceptions. A test that
//! [`VARIANTS_FILE`] lists belongs to [`Tier::Variants`]. Any other test in a module named
//! `needs_setup` belongs to [`Tier::Compat`]. `tidy/tiers.rs` checks the tables in this file against
//! the source tree.

use std::collections::BTreeSet;

use launch::workspace::{cargo, root};
use serde_json::Value;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tier {
    /// Tests of the server that need only Rust and a C compiler, and compile little else.
    Base,
    /// Each crate's own tests, and the simulator.
    Unit,
    /// Tests that inject faults into real nodes.
    Faults,
    /// Tests that need root, or the software that `tests/setup` installs.
    Compat,
    /// Slow tests of mechanisms that have another test in CI. The release check runs them.
    Variants,
    /// The tests of [`LONG_PACKAGES`] again, at their full length. CI runs their short forms.
    Long,
}

/// The environment variable that makes a seeded test run at its full length.
pub const LONG_VARIABLE: &str = "QUORATE_LONG_TESTS";

/// The packages whose tests read [`LONG_VARIABLE`].
pub const LONG_PACKAGES: &[&str] =
    &["archive", "executor", "membership", "shapes", "simulation-cluster", "storage"];

/// The test filter for tests that need third-party programs, mounts or network namespaces.
pub const NEEDS_SETUP: &str = "needs_setup::";

pub const VARIANTS_FILE: &str = "tests/variants.txt";

/// The integration test targets that start real nodes, each with its package and tier. The unit
/// tests of these packages are in [`Tier::Faults`], and all other packages in [`Tier::Unit`].
pub const SERVER_TESTS: &[(&str, &str, Tier)] = &[
    ("tests", "formats", Tier::Base),
    ("tests", "smoke", Tier::Base),
    ("tests", "sql", Tier::Base),
    ("tests", "wire", Tier::Base),
    ("tests", "backup", Tier::Faults),
    ("tests", "cluster", Tier::Faults),
    ("tests", "operations", Tier::Faults),
    ("tests", "transactions", Tier::Faults),
    ("consistency", "bounded", Tier::Faults),
    ("shapes", "short", Tier::Faults),
];

/// The test suites of the `tests/run` script that [`Tier::Compat`] runs. The two lists run in
/// parallel, and the suites of each list run in order.
pub const CLIENT_PARTS: [&[&str]; 2] = [
    &["psql", "catalogs", "drivers", "pgbench", "applications-quick", "lints"],
    &["failover", "schemas"],
];

/// The tier of an integration test target. Returns `None` if [`SERVER_TESTS`] lists the package but
/// not this target.
pub fn of_target(package: &str, target: &str) -> Option<Tier> {
    let mut listed = SERVER_TESTS.iter().filter(|entry| entry.0 == package).peekable();
    if listed.peek().is_none() {
        return Some(Tier::Unit);
    }
    listed.find(|entry| entry.1 == target).map(|entry| entry.2)
}

/// The output of `cargo metadata` for the workspace's own crates.
pub fn metadata() -> Result<Value, String> {
    let output = cargo()
        .args(["metadata", "--format-version", "1", "--no-deps"])
        .output()
        .map_err(|error| format!("cargo metadata: {error}"))?;
    if !output.status.success() {
        return Err(format!("cargo metadata: {}", String::from_utf8_lossy(&output.stderr)));
    }
    serde_json::from_slice(&output.stdout).map_err(|error| format!("cargo metadata: {error}"))
}

/// Every target in the output of `cargo metadata`, with its package.
pub fn targets(metadata: &Value) -> impl Iterator<Item = (&Value, &Value)> {
    metadata["packages"].as_array().into_iter().flatten().flat_map(|package| {
        package["targets"].as_array().into_iter().flatten().map(move |target| (package, target))
    })
}

/// The `name` of a package, target or dependency.
pub fn name(value: &Value) -> &str {
    value["name"].as_str().unwrap_or_default()
}

/// The names of the tests in the text of [`VARIANTS_FILE`].
pub fn variants(text: &str) -> impl Iterator<Item = &str> {
    text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'))
}

pub fn read_variants_file() -> Result<String, String> {
    std::fs::read_to_string(root().join(VARIANTS_FILE))
        .map_err(|error| format!("{VARIANTS_FILE}: {error}"))
}

impl Tier {
    pub fn needs_setup(self) -> bool {
        matches!(self, Tier::Compat | Tier::Variants)
    }

    /// Cargo's arguments for the packages and targets that hold this tier's tests.
    pub fn cargo_targets(self) -> Vec<String> {
        let own = || SERVER_TESTS.iter().filter(|entry| entry.2 == self);
        let own_targets = each("--test", own().map(|entry| entry.1));
        let server_packages = |option| each(option, SERVER_TESTS.iter().map(|entry| entry.0));
        // `--lib` would also compile the libraries that have `test = false`, which `--tests` omits.
        let arguments = match self {
            Tier::Base => each("--package", own().map(|entry| entry.0)) + &own_targets,
            Tier::Unit => server_packages("--exclude") + "--workspace --tests",
            Tier::Faults => server_packages("--package") + &own_targets + "--lib",
            Tier::Compat => "--workspace --tests".to_owned(),
            Tier::Variants => server_packages("--package") + "--tests",
            Tier::Long => each("--package", LONG_PACKAGES.iter().copied()) + "--tests",
        };
        arguments.split_whitespace().map(str::to_owned).collect()
    }

    /// The filter arguments that select this tier's tests from the targets that `cargo_targets`
    /// returns. Names match substrings both ways, so each test that is skipped as a variant runs as
    /// one.
    pub fn filter(self, variants_file: &str) -> Vec<&str> {
        let without_variants = variants(variants_file).flat_map(|name| ["--skip", name]);
        match self {
            Tier::Unit | Tier::Long => vec!["--skip", NEEDS_SETUP],
            Tier::Base | Tier::Faults => without_variants.chain(["--skip", NEEDS_SETUP]).collect(),
            Tier::Compat => without_variants.chain([NEEDS_SETUP]).collect(),
            Tier::Variants => variants(variants_file).collect(),
        }
    }
}

/// Repeats `option` for each distinct value.
fn each<'a>(option: &str, values: impl Iterator<Item = &'a str>) -> String {
    BTreeSet::from_iter(values).into_iter().flat_map(|value| [option, "=", value, " "]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_server_test_target_is_selected_by_one_test_tier() {
        for (package, target, own) in SERVER_TESTS {
            for tier in [Tier::Base, Tier::Faults] {
                let has = |argument| tier.cargo_targets().contains(&argument);
                let is_run = has(format!("--package={package}")) && has(format!("--test={target}"));
                assert_eq!(is_run, tier == *own, "{target} in {tier:?}");
            }
            assert!(Tier::Unit.cargo_targets().contains(&format!("--exclude={package}")));
        }
    }

    #[test]
    fn variants_are_skipped_by_ci_and_selected_by_their_own_tier() {
        let filter = |tier: Tier| tier.filter("# Kills. CI runs: a::one\na::two\n\n").join(" ");
        assert_eq!(filter(Tier::Faults), "--skip a::two --skip needs_setup::");
        assert_eq!(filter(Tier::Compat), "--skip a::two needs_setup::");
        assert_eq!(filter(Tier::Variants), "a::two");
    }
}
