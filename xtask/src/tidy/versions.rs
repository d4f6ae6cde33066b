//! Checks that product code asks for a named `Feature`, and not for a numbered cluster version.

use super::{Finding, SourceFile};

const RULE: &str = "cluster-version";

const NUMBERED: &str = "ClusterVersion::V";

/// The paths of code that handles version numbers as such.
const ALLOWED: &[&str] = &[
    "libs/protocol/src/version.rs",
    // Models and simulations choose the version at which they start.
    "cluster/replication/src/model/",
    "tests/",
    "xtask/",
];

pub fn check(files: &[SourceFile]) -> Vec<Finding> {
    let is_checked = |file: &&SourceFile| {
        file.has_ending("rs")
            && !file.is_test()
            && !ALLOWED.iter().any(|allowed| file.path.starts_with(allowed))
    };
    let mut findings = Vec::new();
    for file in files.iter().filter(is_checked) {
        // Stop at the unit tests, which are at the end of the file and are exempt.
        for (line, text) in file.lines().take_while(|(_, text)| *text != "mod tests {") {
            if text.split("//").next().is_some_and(|code| code.contains(NUMBERED)) {
                let message = "check a named feature of libs/protocol/src/feature.rs instead";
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
    fn tidy_reports_numbered_cluster_versions_in_product_code_only() {
        let text = "a >= ClusterVersion::V7;\nClusterVersion::LATEST; // ClusterVersion::V6\n\
                    mod tests {\nClusterVersion::V6;\n";
        assert_eq!(found("storage/src/storage.rs", text), [1]);
        assert!(found("libs/protocol/src/version.rs", text).is_empty());
        assert!(found("storage/tests/storage/model.rs", text).is_empty());
    }
}
