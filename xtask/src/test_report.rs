//! Reads the failed and the slowest tests from cargo-nextest's JUnit report, so that they can be
//! summarized at the end of a long test log.

use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};

use launch::workspace::root;
use serde::Deserialize;

const CHARACTERS_PER_FAILURE: usize = 1_000;
const SLOWEST_TESTS: usize = 30;

#[derive(Default, Deserialize)]
pub struct Report {
    #[serde(default)]
    testsuite: Vec<Suite>,
}

#[derive(Deserialize)]
struct Suite {
    #[serde(rename = "@name")]
    name: String,
    #[serde(default)]
    testcase: Vec<Case>,
}

#[derive(Deserialize)]
struct Case {
    #[serde(rename = "@name")]
    name: String,
    #[serde(rename = "@time", default)]
    seconds: f64,
    failure: Option<String>,
}

/// cargo-nextest writes the report here, regardless of the target directory.
fn path(profile: &str) -> PathBuf {
    root().join("target/nextest").join(profile).join("junit.xml")
}

impl Report {
    /// Removes the report of an earlier run, if there is one.
    pub fn remove(profile: &str) {
        let _ = std::fs::remove_file(path(profile));
    }

    /// The report is empty if the tests ran without cargo-nextest.
    pub fn read(profile: &str) -> Result<Report, String> {
        let Ok(text) = std::fs::read_to_string(path(profile)) else { return Ok(Report::default()) };
        quick_xml::de::from_str(&text).map_err(|error| format!("unreadable test report: {error}"))
    }

    /// Each failed test's name and the start of its message.
    pub fn failures(self) -> String {
        let describe = |case: Case| {
            let message: String = case.failure?.chars().take(CHARACTERS_PER_FAILURE).collect();
            Some(format!("\n{} failed: {message}", case.name))
        };
        self.testsuite.into_iter().flat_map(|suite| suite.testcase).filter_map(describe).collect()
    }
}

/// The slowest tests of several reports, with their seconds.
#[derive(Default)]
pub struct Slowest(Mutex<Vec<(f64, String)>>);

impl Slowest {
    pub fn add(&self, report: &Report) {
        let mut tests = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for Suite { name, testcase } in &report.testsuite {
            tests.extend(
                testcase.iter().map(|case| (case.seconds, format!("{name} {}", case.name))),
            );
        }
        tests.sort_by(|one, other| other.0.total_cmp(&one.0));
        tests.truncate(SLOWEST_TESTS);
    }

    pub fn table(&self) -> String {
        let tests = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let rows: String =
            tests.iter().map(|(time, name)| format!("{time:>5.0} s  {name}\n")).collect();
        if rows.is_empty() { rows } else { format!("   time  slowest tests\n{rows}\n") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report() -> Report {
        let report = r#"<testsuites><testsuite name="s">
            <testcase name="passes" time="1.2"/>
            <testcase name="fails" time="31.0">
                <failure message="m" type="test failure">1 &lt; 2</failure>
                <system-err>log</system-err>
            </testcase>
        </testsuite></testsuites>"#;
        quick_xml::de::from_str(report).unwrap()
    }

    #[test]
    fn junit_summary_lists_only_failed_tests() {
        assert_eq!(report().failures(), "\nfails failed: 1 < 2");
    }

    #[test]
    fn slowest_tests_come_first() {
        let slowest = Slowest::default();
        slowest.add(&report());
        assert_eq!(
            slowest.table(),
            "   time  slowest tests\n   31 s  s fails\n    1 s  s passes\n\n"
        );
    }
}
