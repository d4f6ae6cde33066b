//! Assigns each test to a tier, a group of tests that are run together.
//!
//! A Rust test belongs to the tier of its Cargo target. The exception is a test in a module named
//! `needs_setup`, which belongs to [`Tier::Compat`] wherever it is. `tidy/tiers.rs` checks the
//! tables in this file against the source tree.

use launch::workspace::cargo;
use serde_json::Value;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tier {
    /// Tests that need only Rust and a C compiler.
    Base,
    /// Tests that inject faults into real nodes.
    Faults,
    /// Tests that need root, or the software that `tests/setup` installs.
    Compat,
    /// The tests of [`LONG_PACKAGES`] again, at their full length. CI runs their short forms.
    Long,
}

/// The environment variable that makes a seeded test run at its full length.
pub const LONG_VARIABLE: &str = "QUORATE_LONG_TESTS";

/// The packages whose tests read [`LONG_VARIABLE`].
pub const LONG_PACKAGES: &[&str] =
    &["archive", "executor", "shapes", "simulation-cluster", "storage"];

/// The test filter for tests that need third-party programs, mounts or network namespaces.
pub const NEEDS_SETUP: &str = "needs_setup::";

/// The integration test targets that start real nodes, each with its package and tier. The tests of
/// packages that are not listed, and all unit tests, are in [`Tier::Base`].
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
    &["psql", "catalogs", "drivers", "failover", "pgbench", "recycle", "applications-quick"],
    &["orms", "deploy", "console", "consumers", "tokens"],
];

/// The test suites of the `tests/run` script that no tier lists. `dumps` runs as part of `orms`.
/// `crates` and `applications` are left out because they take a long time.
pub const OTHER_CLIENT_PARTS: &[&str] = &["dumps", "crates", "applications"];

/// The tier of an integration test target. Returns `None` if [`SERVER_TESTS`] lists the package but
/// not this target.
pub fn of_target(package: &str, target: &str) -> Option<Tier> {
    let mut listed = SERVER_TESTS.iter().filter(|entry| entry.0 == package).peekable();
    if listed.peek().is_none() {
        return Some(Tier::Base);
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

impl Tier {
    /// Cargo's arguments for the targets that hold this tier's tests.
    pub fn cargo_targets(self, metadata: &Value) -> Result<Vec<String>, String> {
        let mut arguments = vec!["--workspace"];
        match self {
            Tier::Base => {
                // `--bins` would also build the programs that have `test = false`.
                let is_tested =
                    |target: &Value| target["kind"][0] == "bin" && target["test"] == true;
                let programs = targets(metadata).filter(|(_, target)| is_tested(target));
                arguments.push("--lib");
                arguments.extend(programs.flat_map(|(_, target)| ["--bin", name(target)]));
            }
            Tier::Faults => {}
            Tier::Compat => return Ok(vec!["--workspace".to_owned(), "--tests".to_owned()]),
            Tier::Long => {
                let packages = LONG_PACKAGES.iter().map(|package| format!("--package={package}"));
                return Ok(packages.chain(["--tests".to_owned()]).collect());
            }
        }
        for (package, target) in targets(metadata).filter(|(_, target)| target["kind"][0] == "test")
        {
            let tier = of_target(name(package), name(target));
            if tier.ok_or_else(|| format!("test target {} is in no tier", name(target)))? == self {
                arguments.extend(["--test", name(target)]);
            }
        }
        Ok(arguments.into_iter().map(str::to_owned).collect())
    }

    /// The filter arguments that select this tier's tests from the targets that `cargo_targets`
    /// returns.
    pub fn filter(self) -> &'static [&'static str] {
        match self {
            Tier::Base | Tier::Faults | Tier::Long => &["--skip", NEEDS_SETUP],
            Tier::Compat => &[NEEDS_SETUP],
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn metadata(server_test: &str) -> Value {
        let test = |name: &str| json!({ "name": name, "kind": ["test"] });
        let program =
            |name: &str, test: bool| json!({ "name": name, "kind": ["bin"], "test": test });
        json!({ "packages": [
            { "name": "tools", "targets": [program("tested", true), program("untested", false)] },
            { "name": "storage", "targets": [{ "name": "storage", "kind": ["lib"] }, test("model")] },
            { "name": "tests", "targets": [test("wire"), test(server_test)] },
        ]})
    }

    #[test]
    fn each_cargo_test_target_is_selected_by_one_test_tier() {
        let selected = |tier: Tier| tier.cargo_targets(&metadata("backup")).unwrap().join(" ");
        assert_eq!(selected(Tier::Base), "--workspace --lib --bin tested --test model --test wire");
        assert_eq!(selected(Tier::Faults), "--workspace --test backup");
    }

    #[test]
    fn server_test_target_without_a_test_tier_is_an_error() {
        let error = Tier::Base.cargo_targets(&metadata("new")).unwrap_err();
        assert_eq!(error, "test target new is in no tier");
    }
}
