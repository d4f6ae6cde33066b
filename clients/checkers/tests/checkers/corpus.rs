//! The corpus of known histories: each must get the expected verdict, with the expected anomalies.

use std::collections::BTreeSet;

use checkers::{Class, History, Level, Report, check};
use serde_json::Value;

const CORPUS: &str = include_str!("../../corpus/corpus.jsonl");

struct Case {
    name: String,
    valid: bool,
    classes: Vec<String>,
    history: History,
}

fn cases() -> Vec<Case> {
    CORPUS
        .lines()
        .map(|line| {
            let case: Value = serde_json::from_str(line).expect("a line of JSON");
            let classes = case["classes"].as_array().expect("a list of classes");
            Case {
                name: case["name"].as_str().expect("a name").to_owned(),
                valid: case["expect"] == "valid",
                classes: classes.iter().filter_map(Value::as_str).map(str::to_owned).collect(),
                history: History::from_json(&case["history"]).expect("a history"),
            }
        })
        .collect()
}

fn names(report: &Report) -> BTreeSet<String> {
    report.findings.iter().map(|finding| finding.name()).collect()
}

/// Whether the anomalies that our checker `found` include the one that Elle, Jepsen's isolation
/// checker, reports (`expected`).
///
/// The two checkers name some anomalies differently. Our real-time order includes the order within
/// each client, so Elle's `-process` cycles are `-realtime` cycles here. Elle reports a read that
/// misses an acknowledged append as a cycle; our checker reports a lost append, a cycle, or both.
fn covers(found: &BTreeSet<String>, expected: &str) -> bool {
    let expected = expected.replace("-process", "-realtime");
    found.contains(&expected)
        || found.iter().any(|name| name.strip_suffix("-realtime") == Some(&expected))
        // Where Elle reports `G-single-realtime`, our checker may find a shorter cycle for the same
        // anomaly. That cycle can belong to one of the two classes below.
        || (expected == "G-single-realtime"
            && ["G-nonadjacent", "G0-realtime"].iter().any(|other| found.contains(*other)))
}

/// Checks: L1, I1
#[test]
fn isolation_checker_gives_the_expected_verdicts_on_known_histories() {
    let cases = cases();
    assert_eq!(cases.len(), 55);
    let mut wrong = Vec::new();
    for case in &cases {
        let report = check(&case.history, Level::StrongSnapshot);
        let found = names(&report);
        if report.is_valid() != case.valid {
            wrong.push(format!("{}: {found:?}", case.name));
        }
        if !case.valid {
            for expected in case.classes.iter().filter(|class| !covers(&found, class)) {
                wrong.push(format!("{}: {expected} is not among {found:?}", case.name));
            }
        }
        assert!(report.findings.iter().all(|finding| !finding.witness.is_empty()));
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn isolation_checker_rejects_write_skew_only_under_serializability() {
    for case in cases().iter().filter(|case| case.valid && case.classes == ["G2-item"]) {
        if case.name == "ok-read-only-anomaly-fekete" {
            // Skip this history. Its anomaly involves two accounts, but the history omits the
            // transaction that writes one of them. It therefore has a serial order and is not a
            // write skew.
            continue;
        }
        let snapshot = check(&case.history, Level::StrongSnapshot);
        assert!(snapshot.counters.skews > 0, "{}", case.name);
        let serializable = check(&case.history, Level::Serializable);
        assert!(serializable.has(Class::G2Item), "{}: {:?}", case.name, names(&serializable));
    }
}

#[test]
fn isolation_checker_explains_a_dependency_cycle_in_prose() {
    let cases = cases();
    let case = cases.iter().find(|case| case.name == "bad-Gsingle-read-skew").expect("a case");
    let report = check(&case.history, Level::Snapshot);
    let finding = report.findings.iter().find(|one| one.class == Class::GSingle).expect("a cycle");
    assert_eq!(
        finding.witness,
        "T0 did not see what T1 appended to key 0, so T0 began before T1 committed; \
         T0 read what T1 appended to key 1, so T1 committed before T0 began: \
         a cycle, so no order of begins and commits explains it"
    );
}

#[test]
fn isolation_checker_allows_stale_reads_in_plain_snapshot_isolation() {
    for case in cases().iter().filter(|case| case.classes == ["G-single-realtime"]) {
        assert!(!check(&case.history, Level::StrongSnapshot).is_valid(), "{}", case.name);
        let plain = check(&case.history, Level::Snapshot);
        assert!(plain.is_valid(), "{}: {:?}", case.name, names(&plain));
    }
}
