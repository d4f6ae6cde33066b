//! Checks that every test is run by one of the test tiers.
//!
//! A test could be missed in five ways: its target is in no tier, no tested target includes its
//! file, it is a documentation example in a crate without doc tests, it is a part of `tests/run`
//! that no tier lists, or it has a long form and the long tier omits its package. Ignored tests are
//! rejected by the `words` rule.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::{Finding, SourceFile, relative};
use crate::campaign::searches::{self, GROUPS};
use crate::release_check::steps::{self, PHASES};
use crate::tiers::{self, CLIENT_PARTS, LONG_PACKAGES, LONG_VARIABLE, VARIANTS_FILE, name};

const RULE: &str = "tier";
pub const CLIENT_SCRIPT: &str = "tests/run";
/// The code fence labels, such as `rust`, that make rustdoc compile a code block.
const RUST_BLOCKS: &[&str] = &["", "rust", "no_run", "should_panic", "compile_fail"];

pub fn check(metadata: &Value, files: &[SourceFile]) -> Vec<Finding> {
    let by_path: BTreeMap<&str, &SourceFile> =
        files.iter().map(|file| (file.path.as_str(), file)).collect();
    let (mut tested, mut doc_tested) = (BTreeSet::new(), BTreeSet::new());
    let mut long_tested = BTreeSet::new();
    let mut findings = Vec::new();
    for (package, target) in tiers::targets(metadata) {
        let root = relative(metadata, &target["src_path"]);
        let is_in_tier = match target["kind"][0].as_str() {
            Some("test") => tiers::of_target(name(package), name(target)).is_some(),
            kind => matches!(kind, Some("lib" | "bin")),
        };
        if target["test"] == true && is_in_tier {
            add_modules(root, true, &by_path, &mut tested);
        } else if target["test"] == true {
            findings.push(Finding::new(root, 1, RULE, "add this target to xtask/src/tiers.rs"));
        }
        if LONG_PACKAGES.contains(&name(package)) {
            add_modules(root, true, &by_path, &mut long_tested);
        }
        if target["doctest"] == true {
            add_modules(root, true, &by_path, &mut doc_tested);
        }
    }
    for file in files.iter().filter(|file| file.has_ending("rs")) {
        if let Some(line) = first_test(file).filter(|_| !tested.contains(&file.path)) {
            findings.push(Finding::new(&file.path, line, RULE, "no tier compiles this test"));
        }
        if let Some(line) = first_doc_test(file).filter(|_| !doc_tested.contains(&file.path)) {
            let message = "no tier runs this example; the crate has `doctest = false`";
            findings.push(Finding::new(&file.path, line, RULE, message));
        }
        if let Some(line) = first_long_form(file).filter(|_| !long_tested.contains(&file.path)) {
            let message = "add this package to `LONG_PACKAGES` in xtask/src/tiers.rs";
            findings.push(Finding::new(&file.path, line, RULE, message));
        }
    }
    findings
}

/// Adds the file at `path` to `found`, and recursively the files of its `mod` items. With
/// `owns_folder`, the module files are in the same folder as `path`, as is the case for `main.rs`.
/// Otherwise they are in a subfolder named after the file.
fn add_modules(
    path: &str,
    owns_folder: bool,
    files: &BTreeMap<&str, &SourceFile>,
    found: &mut BTreeSet<String>,
) {
    let Some(file) = files.get(path).filter(|_| found.insert(path.to_owned())) else { return };
    let beside = path.rsplit_once('/').map_or("", |(folder, _)| folder);
    let folder = if owns_folder { beside } else { path.trim_end_matches(".rs") };
    let mut explicit = None;
    for line in file.text.lines() {
        if let Some(rest) = line.strip_prefix("#[path = \"") {
            explicit = rest.strip_suffix("\"]");
        }
        let declared = line.strip_suffix(';').and_then(|line| line.split_once("mod "));
        let Some((_, module)) =
            declared.filter(|(before, _)| before.is_empty() || before.starts_with("pub"))
        else {
            continue;
        };
        if let Some(explicit) = explicit.take() {
            add_modules(&format!("{beside}/{explicit}"), true, files, found);
        } else {
            let module = module.trim_start_matches("r#");
            add_modules(&format!("{folder}/{module}.rs"), false, files, found);
            add_modules(&format!("{folder}/{module}/mod.rs"), true, files, found);
        }
    }
}

fn first_test(file: &SourceFile) -> Option<usize> {
    let is_test = |text: &str| text.starts_with("#[test]") || text.starts_with("#[tokio::test");
    file.lines().find(|(_, text)| is_test(text.trim_start())).map(|(line, _)| line)
}

fn first_long_form(file: &SourceFile) -> Option<usize> {
    let argument = format!("(\"{LONG_VARIABLE}\")");
    file.lines().find(|(_, text)| text.contains(&argument)).map(|(line, _)| line)
}

fn first_doc_test(file: &SourceFile) -> Option<usize> {
    let fences = file.lines().filter_map(|(line, text)| {
        let text = text.trim_start();
        let comment = text.strip_prefix("///").or_else(|| text.strip_prefix("//!"))?;
        Some((line, comment.trim().strip_prefix("```")?))
    });
    let is_rust = |info: &str| info.split(',').all(|word| RUST_BLOCKS.contains(&word));
    fences.step_by(2).find(|(_, info)| is_rust(info)).map(|(line, _)| line)
}

/// Checks that every test suite of the `tests/run` script runs in CI, the release check or the
/// campaign. The suites are the arms of that script's `case $one in`.
pub fn check_client_parts(script: &str) -> Vec<Finding> {
    let arms = script.lines().map(str::trim).skip_while(|line| *line != "case $one in");
    let parts: BTreeSet<&str> = arms
        .take_while(|line| *line != "*)")
        .filter_map(|line| Some(line.split_once(") ")?.0))
        .collect();
    let commands = steps::all(PHASES).map(|step| step.command);
    let commands = commands.chain(searches::all(GROUPS).map(|search| search.command));
    let outside_ci = commands.filter_map(|command| command.split_once("tests/run "));
    let mut listed: BTreeSet<&str> = outside_ci.flat_map(|(_, parts)| parts.split(' ')).collect();
    // `dumps` runs as a part of `orms`.
    listed.extend(CLIENT_PARTS.into_iter().flatten().chain(&["dumps"]));
    let report = |part| {
        let message = format!("part `{part}` is missing here, or no tier or campaign runs it");
        Finding::new(CLIENT_SCRIPT, 1, RULE, message)
    };
    parts.symmetric_difference(&listed).map(report).collect()
}

/// Checks that each test that [`VARIANTS_FILE`] names exists, and that CI does run the tests that
/// its comments name after `CI runs:`.
pub fn check_variants(text: &str, files: &[SourceFile]) -> Vec<Finding> {
    let sources =
        files.iter().filter(|file| file.path.starts_with("tests/") && file.has_ending("rs"));
    let functions = sources.flat_map(|file| file.text.split("fn ").skip(1));
    let functions: BTreeSet<&str> = functions.filter_map(|rest| rest.split('(').next()).collect();
    let mut findings = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let mut report =
            |message| findings.push(Finding::new(VARIANTS_FILE, index + 1, RULE, message));
        let kept =
            line.split_once(". CI runs: ").into_iter().flat_map(|(_, names)| names.split(", "));
        for test in kept.clone().chain(tiers::variants(line)) {
            if !functions.contains(test.rsplit("::").next().unwrap_or(test)) {
                report(format!("there is no test {test}"));
            }
        }
        for test in kept.filter(|test| tiers::variants(text).any(|name| test.contains(name))) {
            report(format!("CI does not run {test}"));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const TEST: &str = "#[test]\nfn t() {}\n";

    fn paths(package: &str, kind: &str, files: &[(&str, &str)]) -> Vec<String> {
        let target = json!({
            "name": "new", "kind": [kind], "test": true, "doctest": false, "src_path": "/w/a/main.rs",
        });
        let metadata = json!({
            "workspace_root": "/w", "packages": [{ "name": package, "targets": [target] }],
        });
        let files: Vec<_> = files.iter().map(|(path, text)| SourceFile::new(path, text)).collect();
        check(&metadata, &files).into_iter().map(|finding| finding.path).collect()
    }

    #[test]
    fn tidy_reports_a_test_file_that_no_module_declares() {
        let files = [
            ("a/main.rs", "mod b;\npub(crate) mod c;\n// mod lost;\n"),
            ("a/b.rs", "mod d;\n#[path = \"b_tests.rs\"]\nmod tests;\n"),
            ("a/b/d.rs", TEST),
            ("a/b_tests.rs", TEST),
            ("a/c/mod.rs", "mod e;\n"),
            ("a/c/e.rs", TEST),
            ("a/c/d.rs", TEST),
            ("a/lost.rs", TEST),
        ];
        assert_eq!(paths("storage", "lib", &files), ["a/c/d.rs", "a/lost.rs"]);
    }

    #[test]
    fn tidy_reports_a_server_test_target_that_is_in_no_tier() {
        assert_eq!(paths("storage", "test", &[("a/main.rs", "")]), [""; 0]);
        assert_eq!(paths("tests", "test", &[("a/main.rs", "")]), ["a/main.rs"]);
    }

    #[test]
    fn tidy_reports_a_long_form_that_the_long_tier_omits() {
        let text = format!("let is_long = var_os({LONG_VARIABLE:?}).is_some();");
        assert_eq!(paths("storage", "lib", &[("a/main.rs", &text)]), [""; 0]);
        assert_eq!(paths("journal", "lib", &[("a/main.rs", &text)]), ["a/main.rs"]);
    }

    #[test]
    fn tidy_reports_a_doc_example_in_a_crate_with_doctests_disabled() {
        let found = |text| paths("storage", "lib", &[("a/main.rs", text)]).len();
        assert_eq!(found("//! ```text\n//! picture\n//! ```\n"), 0);
        assert_eq!(found("/// ```\n/// assert!(true);\n/// ```\n"), 1);
    }

    #[test]
    fn tidy_reports_an_unknown_variant_and_a_mechanism_without_a_test_in_ci() {
        let files = [SourceFile::new("tests/a.rs", "fn one() {}\nasync fn two() {}\n")];
        let messages = |text| -> Vec<String> {
            check_variants(text, &files).into_iter().map(|finding| finding.message).collect()
        };
        assert_eq!(messages("# Kills. CI runs: a::one\na::two\n"), [""; 0]);
        assert_eq!(messages("a::three\n"), ["there is no test a::three"]);
        assert_eq!(messages("# Kills. CI runs: a::one\na::one\n"), ["CI does not run a::one"]);
    }

    #[test]
    fn tidy_reports_a_client_test_suite_that_no_test_tier_runs() {
        let script = include_str!("../../../tests/run");
        assert_eq!(check_client_parts(script), []);
        let more = script.replace("case $one in\n", "case $one in\n new) new ;;\n");
        assert_eq!(check_client_parts(&more).len(), 1);
    }
}
