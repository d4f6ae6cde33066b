//! Compares the checker with brute force on small random histories.
//!
//! For a longer run: `CHECKER_HISTORIES=100000 cargo test -p checkers --test checkers random
//! --release`

use std::collections::BTreeMap;

use checkers::{Class, History, Level, Operation, Recorder, Status, brute, check};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::generator::{Flaw, history};

/// Whether the history has an acknowledged append that no committed transaction read. The checker
/// cannot order such appends, so it may miss a conflict between two of them.
fn has_unordered_appends(history: &History) -> bool {
    let seen = |wanted: u64| {
        history.transactions.iter().any(|one| {
            one.status == Status::Committed
                && one.operations.iter().any(
                    |step| matches!(step, Operation::Read { list, .. } if list.contains(&wanted)),
                )
        })
    };
    history.transactions.iter().filter(|one| one.status == Status::Committed).any(|one| {
        one.operations
            .iter()
            .any(|step| matches!(step, Operation::Append { value, .. } if !seen(*value)))
    })
}

/// Checks: I1, I3, L1
#[test]
fn isolation_checker_agrees_with_brute_force_search() {
    let wanted = std::env::var("CHECKER_HISTORIES").ok().and_then(|text| text.parse().ok());
    let histories: u64 = wanted.unwrap_or(3_000);
    let levels = [
        Level::Snapshot,
        Level::SessionSnapshot,
        Level::StrongSnapshot,
        Level::Serializable,
        Level::StrictSerializable,
    ];
    let (mut valid, mut invalid, mut unordered) = (0u64, 0u64, 0u64);
    for seed in 0..histories {
        let (history, flaw) = history(seed);
        for level in levels {
            let report = check(&history, level);
            let explainable = brute::explainable(&history, level);
            if report.is_valid() && !explainable && has_unordered_appends(&history) {
                unordered += 1;
                continue;
            }
            assert_eq!(
                report.is_valid(),
                explainable,
                "seed {seed}, {flaw:?}, {level:?}: {:#?}\n{history:#?}",
                report.findings
            );
            *(if explainable { &mut valid } else { &mut invalid }) += 1;
            if flaw == Flaw::None && !level_is_serial(level) {
                assert!(explainable, "seed {seed}, {level:?}: a correct database was rejected");
            }
        }
    }
    eprintln!("{histories} histories: {valid} valid, {invalid} invalid, {unordered} without order");
    assert!(valid > histories && invalid > histories / 2, "{valid} valid, {invalid} invalid");
}

#[test]
fn read_committed_allows_changing_snapshots_but_no_aborted_read() {
    let (mut allowed, mut rejected) = (0, 0);
    for seed in 0..3_000 {
        let (history, flaw) = history(seed);
        let [weak, snapshot] =
            [Level::ReadCommitted, Level::Snapshot].map(|level| check(&history, level));
        if snapshot.is_valid() || flaw == Flaw::ReadCommitted {
            assert!(weak.is_valid(), "seed {seed}: {:?}", weak.findings);
            allowed += u32::from(!snapshot.is_valid());
        }
        for class in [Class::G0, Class::G1a, Class::G1b, Class::G1c] {
            assert!(!snapshot.has(class) || !weak.is_valid(), "seed {seed}: {class:?}");
        }
        rejected += u32::from(!weak.is_valid());
    }
    assert!(allowed > 0 && rejected > 0, "{allowed} allowed, {rejected} rejected");
}

fn level_is_serial(level: Level) -> bool {
    matches!(level, Level::Serializable | Level::StrictSerializable)
}

/// Prints the time to check a large valid history. For a million transactions:
///
/// `CHECKER_TRANSACTIONS=1000000 cargo test -p checkers --test checkers --release -- --nocapture
/// million`
#[test]
fn checker_scales_to_a_million_transactions() {
    let wanted = std::env::var("CHECKER_TRANSACTIONS").ok().and_then(|text| text.parse().ok());
    let count: u64 = wanted.unwrap_or(20_000);
    let mut random = StdRng::seed_from_u64(7);
    let mut recorder = Recorder::default();
    let mut lists: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
    let mut value = 0;
    for index in 0..count {
        // Move on to new keys regularly, so that lists stay short.
        let operations: Vec<Operation> = (0..4)
            .map(|_| {
                let key = index / 64 * 8 + random.random_range(0..8);
                if random.random_bool(0.5) {
                    value += 1;
                    lists.entry(key).or_default().push(value);
                    Operation::Append { key, value }
                } else {
                    let list = lists.get(&key).cloned().unwrap_or_default();
                    Operation::Read { key, list: list.into() }
                }
            })
            .collect();
        let transaction = recorder.invoke(random.random_range(0..64), operations.clone());
        recorder.complete(transaction, Status::Committed, operations);
    }
    let history = recorder.finish();
    let before = std::time::Instant::now();
    let report = check(&history, Level::StrongSnapshot);
    eprintln!("{count} transactions in {:?}: {:?}", before.elapsed(), report.counters);
    assert!(report.is_valid() && !report.has(Class::G0), "{:?}", report.findings);
    assert_eq!(report.counters.committed, count);
}
