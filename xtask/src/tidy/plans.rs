//! Checks that one file starts all plans, so that none skips the read-only check or the audit log.

use super::{Finding, SourceFile};

const RULE: &str = "plan";
const STARTS_PLANS: &str = "query-processor/src/execution/start.rs";
const ENTRY_POINTS: &[&str] =
    &["Execution::start", "Execution::with_instrumentation", "execute_trivial"];

pub fn check(files: &[SourceFile]) -> Vec<Finding> {
    let is_caller = |file: &&SourceFile| {
        file.has_ending("rs")
            && !file.is_test()
            && ![STARTS_PLANS, "sql/executor/", "xtask/"]
                .iter()
                .any(|own| file.path.starts_with(own))
    };
    let mut findings = Vec::new();
    for file in files.iter().filter(is_caller) {
        for (line, text) in file.lines() {
            let code = text.split("//").next().unwrap_or_default();
            if ENTRY_POINTS.iter().any(|entry| code.contains(entry)) {
                let message = format!("start the plan through {STARTS_PLANS}");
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
    fn tidy_reports_a_second_file_that_starts_a_plan() {
        let found = |path| check(&[SourceFile::new(path, "Execution::start(plan)")]).len();
        assert_eq!(found("query-processor/src/execution/explain.rs"), 1);
        assert_eq!(found(STARTS_PLANS), 0);
    }
}
