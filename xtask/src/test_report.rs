//! Reads the failed tests from cargo-nextest's JUnit report, so that they can be summarized at the
//! end of a long test log.

use std::path::PathBuf;

use launch::workspace::root;
use serde::Deserialize;

const CHARACTERS_PER_FAILURE: usize = 1_000;

#[derive(Deserialize)]
struct Report {
    #[serde(default)]
    testsuite: Vec<Suite>,
}

#[derive(Deserialize)]
struct Suite {
    #[serde(default)]
    testcase: Vec<Case>,
}

#[derive(Deserialize)]
struct Case {
    #[serde(rename = "@name")]
    name: String,
    failure: Option<String>,
}

/// cargo-nextest writes the report here, regardless of the target directory.
fn path() -> PathBuf {
    root().join("target/nextest/default/junit.xml")
}

/// Removes the report of an earlier run, if there is one.
pub fn remove() {
    let _ = std::fs::remove_file(path());
}

/// Summarizes the failed tests in cargo-nextest's report: each one's name and the start of its
/// message. Empty if there is no report.
pub fn failures() -> String {
    std::fs::read_to_string(path()).map(|report| summarize(&report)).unwrap_or_default()
}

fn summarize(report: &str) -> String {
    let suites = match quick_xml::de::from_str::<Report>(report) {
        Ok(report) => report.testsuite,
        Err(error) => return format!("\nthe test report is unreadable: {error}"),
    };
    let describe = |case: Case| {
        let message: String = case.failure?.chars().take(CHARACTERS_PER_FAILURE).collect();
        Some(format!("\n{} failed: {message}", case.name))
    };
    suites.into_iter().flat_map(|suite| suite.testcase).filter_map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn junit_summary_lists_only_failed_tests() {
        let report = r#"<testsuites><testsuite name="s">
            <testcase name="passes"/>
            <testcase name="fails">
                <failure message="m" type="test failure">1 &lt; 2</failure>
                <system-err>log</system-err>
            </testcase>
        </testsuite></testsuites>"#;
        assert_eq!(summarize(report), "\nfails failed: 1 < 2");
    }
}
