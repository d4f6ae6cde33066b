//! Checks that product code does not leak memory on purpose.
//!
//! Memory that is leaked to get a `'static` reference stays allocated until the process ends. User
//! input could trigger such a leak any number of times.

use super::{Finding, SourceFile};

const RULE: &str = "leak";

const LEAKS: &[&str] = &["::leak(", "::leak)", ".leak(", "mem::forget("];

pub fn check(files: &[SourceFile]) -> Vec<Finding> {
    let is_product = |file: &&SourceFile| {
        file.has_ending("rs") && !file.is_test() && !file.path.starts_with("xtask/")
    };
    let mut findings = Vec::new();
    for file in files.iter().filter(is_product) {
        // Stop at the unit tests, which are at the end of the file and are exempt.
        for (line, text) in file.lines().take_while(|(_, text)| text.trim() != "#[cfg(test)]") {
            let code = text.split("//").next().unwrap_or_default();
            if LEAKS.iter().any(|leak| code.contains(leak)) {
                let message =
                    "this is never freed: give it an owner, or use a LazyLock for a constant";
                findings.push(Finding::new(&file.path, line, RULE, message));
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
    fn tidy_reports_explicit_memory_leaks_in_product_code_only() {
        let text =
            "Box::leak(a);\nb.leak();\nwalk::leaks(c); // Box::leak(c)\n#[cfg(test)]\nd.leak();\n";
        assert_eq!(found("sql/catalog/src/routines.rs", text), [1, 2]);
        assert!(found("storage/tests/storage/model.rs", text).is_empty());
    }
}
