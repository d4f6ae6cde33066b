//! Checks that state which sessions share uses the counted locks of `limits::shared`. Debug builds
//! then detect a wait or a limit check under such a lock, which can freeze a node.

use super::{Finding, SourceFile};

const RULE: &str = "shared-lock";

/// The modules that hold state of more than one session.
const SHARED: &[&str] = &[
    "query-processor/src/admission/",
    "query-processor/src/execution/custom_plans.rs",
    "query-processor/src/execution/plan_cache/",
    "query-processor/src/execution/routines/compiled.rs",
    "query-processor/src/execution/routines/self_contained.rs",
    "query-processor/src/jobs/",
    "query-processor/src/process/",
    "query-processor/src/processor.rs",
    "query-processor/src/services/",
    "query-processor/src/settings/",
    "query-processor/src/statistics/",
    "sql/catalog/",
    "sql/ddl/",
    "sql/functions/",
    "sql/planner/",
    "sql/procedures/",
    "sql/syntax/",
];

#[derive(Clone, Copy, PartialEq)]
enum Uncounted {
    Lock,
    Map,
    Initializer,
}

/// The end of a path, what that file may use, and why.
const EXEMPT: &[(&str, Uncounted, &str)] = &[
    ("process/host.rs", Uncounted::Map, "each use is one call that copies or moves an entry"),
    ("services/interruptible.rs", Uncounted::Lock, "waiters hand off their thread first"),
    ("services/temporary_rows/mod.rs", Uncounted::Lock, "a table belongs to one session"),
    ("statistics/trace.rs", Uncounted::Lock, "a trace belongs to one session"),
    ("catalog/src/extensions.rs", Uncounted::Lock, "a running script belongs to one session"),
    ("procedures/src/call_stack.rs", Uncounted::Lock, "a call belongs to one session"),
    ("optimize/selectivity.rs", Uncounted::Initializer, "the facts belong to one planner run"),
    ("jsonpath/object_ids.rs", Uncounted::Initializer, "the cell belongs to one thread"),
    ("regular_expressions/automaton.rs", Uncounted::Initializer, "the cell belongs to one thread"),
];

/// What a line of code uses, and what it should use instead.
fn uncounted(code: &str) -> Option<(Uncounted, &'static str)> {
    let has = |wanted: &[&str]| {
        code.split(|c: char| !c.is_alphanumeric() && c != '_').any(|word| wanted.contains(&word))
    };
    if (has(&["parking_lot"]) || code.contains("std::sync::")) && has(&["Mutex", "RwLock"]) {
        Some((Uncounted::Lock, "a lock of `limits::shared`"))
    } else if has(&["DashMap", "DashSet"]) {
        Some((Uncounted::Map, "`CountedMap`"))
    } else if has(&["get_or_init", "LazyLock"]) {
        Some((Uncounted::Initializer, "`get_or_publish`, or `functions::static_tables`"))
    } else {
        None
    }
}

pub fn check(files: &[SourceFile]) -> Vec<Finding> {
    let is_shared = |file: &&SourceFile| {
        file.has_ending("rs")
            && !file.is_test()
            && SHARED.iter().any(|shared| file.path.starts_with(shared))
    };
    let mut findings = Vec::new();
    for file in files.iter().filter(is_shared) {
        for (line, text) in file.lines().take_while(|(_, text)| *text != "mod tests {") {
            let code = text.split("//").next().unwrap_or_default();
            if let Some((used, instead)) = uncounted(code)
                && !EXEMPT.iter().any(|(path, kind, _)| *kind == used && file.path.ends_with(path))
            {
                let message = format!("use {instead}, or give a reason in {}", file!());
                findings.push(Finding::new(&file.path, line, RULE, message));
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tidy_reports_uncounted_locks_only_in_shared_modules() {
        let found = |path, text| {
            check(&[SourceFile::new(&format!("query-processor/src/{path}"), text)]).len()
        };
        for text in ["use std::sync::{Arc, RwLock};", "casts.get_or_init(walk)", "DashMap::new()"] {
            assert_eq!(found("execution/custom_plans.rs", text), 1, "{text}");
            assert_eq!(found("session/portal.rs", text), 0, "{text}");
        }
        assert_eq!(found("services/hot_keys.rs", "use limits::shared::Mutex;"), 0);
        assert_eq!(found("statistics/trace.rs", "use parking_lot::Mutex;"), 0);
        assert_eq!(found("statistics/trace.rs", "static ALL: LazyLock<u8>"), 1);
    }
}
