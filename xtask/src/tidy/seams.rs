//! Checks that only the listed paths read a clock, put a thread to sleep, spawn a tokio task or exit
//! the process.
//!
//! `clippy.toml` bans the calls that no crate may use. This rule covers the calls that some crates
//! may use.

use super::{Finding, SourceFile};

const RULE: &str = "seam";

/// The restricted calls. Each entry has the call, the path prefixes that may contain it, and the
/// advice that is shown for any other path.
const SEAMS: &[(&str, &[&str], &str)] = &[
    (
        "SystemTime::now(",
        &["libs/runtime/", "clients/", "xtask/"],
        "take the time from runtime::Clock",
    ),
    (
        "Instant::now(",
        &[
            "libs/runtime/",
            "query-processor/",
            "supervisor/",
            "gateway/",
            "journal/src/log/",
            // These files measure the time of merges and of page loads, only if they have threads.
            "storage/src/buffer/merger.rs",
            "storage/src/engine/paged/read_pool.rs",
            // This file remembers when a real file was last verified.
            "storage/src/engine/disk/identity.rs",
            // This file reads the clock to measure its thread's idle time.
            "crossbar/src/driver.rs",
            // These paths read the clock to measure the latency of appends and messages. The
            // adjudicator's state machine still receives the time as input.
            "adjudicator/src/task.rs",
            "adjudicator/src/push.rs",
            "libs/transport/",
            // The code under these paths may read tokio's clock, because the simulator controls
            // that clock.
            "adjudicator/src/submission.rs",
            "cluster/membership/",
            "journal/src/group/early_commit.rs",
            "journal/src/group/forwarding.rs",
            "journal/src/group/heartbeats.rs",
            "journal/src/group/pacing.rs",
            "journal/src/group/repair.rs",
            "journal/src/group/wire.rs",
            "transactions/commit/",
            "transactions/coordination/",
            "cluster/replication/src/service",
            "cluster/data-directory/",
            "libs/certificates/src/credentials.rs",
            "tools/admin/",
            "tools/blue-green/",
            "tools/check/",
            "libs/relay/",
            "tools/demo/",
            "tools/endpoint/",
            "tools/import/",
            "tools/rollout/",
            "tools/console/",
            "node/",
            "clients/",
            // This file reads the clock to measure how long a batch of simulations takes. The
            // simulation itself reads no clock.
            "tests/simulation/cluster/src/main.rs",
            // These files may read the tokio runtime's clock, which shows simulated time.
            "tests/simulation/cluster/src/clock.rs",
            "tests/simulation/cluster/src/transit.rs",
            "tests/simulation/cluster/src/world.rs",
            // The fuzzer may read the clock, because it limits the time that a decoder may take.
            "tests/simulation/fuzz/src/lib.rs",
            "xtask/",
        ],
        "state machines and the SQL engine take the time as input",
    ),
    (
        "process::exit(",
        &["node/", "clients/", "xtask/"],
        "return an error; only the program decides to end",
    ),
    (
        "tokio::spawn(",
        &[
            "libs/runtime/",
            "libs/session/",
            "query-processor/",
            "supervisor/",
            "gateway/",
            "tools/",
            "node/",
            "clients/",
            "xtask/",
            // These folders have only tests.
            "journal/src/damage_tests/",
            "libs/transport/src/network_tests/",
        ],
        "spawn through `runtime`, so that the simulator can delay the task",
    ),
    (
        "thread::sleep(",
        &[
            "sql/functions/src/bodies/system.rs",
            // This file waits for a file lock, which has no timeout of its own.
            "storage/src/engine/disk/folder.rs",
            "clients/",
            "xtask/",
        ],
        "wait for an event; only pg_sleep() may sleep on a thread",
    ),
];

pub fn check(files: &[SourceFile]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for file in files.iter().filter(|file| file.has_ending("rs") && !file.is_test()) {
        for (line, text) in file.lines() {
            // Stop at the unit tests, which are at the end of the file and are exempt.
            if text.trim() == "#[cfg(test)]" {
                break;
            }
            let code = text.split("//").next().unwrap_or_default();
            for (piece, places, instead) in SEAMS {
                let is_allowed = places.iter().any(|place| file.path.starts_with(place));
                if !is_allowed && code.contains(piece) {
                    let message = format!("`{piece})` here: {instead}");
                    findings.push(Finding::new(&file.path, line, RULE, message));
                }
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(path: &str, text: &str) -> Vec<usize> {
        check(&[SourceFile::new(path, text)]).into_iter().map(|finding| finding.line).collect()
    }

    #[test]
    fn tidy_reports_a_clock_read_in_a_state_machine() {
        let text =
            "//! X.\nlet a = SystemTime::now();\nlet b = Instant::now(); // Instant::now()\n";
        assert_eq!(found("adjudicator/src/machine/multi_shard.rs", text), [2, 3]);
        assert!(found("libs/runtime/src/clock.rs", text).is_empty());
    }

    #[test]
    fn tidy_allows_clock_reads_in_tests_and_comments() {
        assert!(found("storage/tests/storage/model.rs", "thread::sleep(x);").is_empty());
        assert!(found("storage/src/a.rs", "// process::exit(1)\n").is_empty());
        assert!(found("storage/src/a.rs", "#[cfg(test)]\nmod t { thread::sleep(x); }").is_empty());
    }
}
