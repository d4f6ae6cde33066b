//! The code map of `ARCHITECTURE.md` names every crate, and only paths that exist.

use serde_json::Value;

use super::{Finding, SourceFile, relative};

const RULE: &str = "code map";
const PAGE: &str = "ARCHITECTURE.md";

pub fn check(
    metadata: &Value,
    files: &[SourceFile],
    exists: &dyn Fn(&str) -> bool,
) -> Vec<Finding> {
    let Some(page) = files.iter().find(|file| file.path == PAGE) else {
        return vec![Finding::new(PAGE, 1, RULE, "the page is missing")];
    };
    let mut findings = Vec::new();
    for (line, text) in page.lines().filter(|(_, text)| text.starts_with("| `")) {
        let first_cell = text.split('|').nth(1).unwrap_or_default();
        let folders = first_cell.split('`').skip(1).step_by(2).filter(|name| name.ends_with('/'));
        for folder in folders.filter(|folder| !exists(folder)) {
            findings.push(Finding::new(PAGE, line, RULE, format!("`{folder}` does not exist")));
        }
    }
    for package in metadata["packages"].as_array().into_iter().flatten() {
        let folder = relative(metadata, &package["manifest_path"]).trim_end_matches("Cargo.toml");
        if !page.text.contains(&format!("`{folder}`")) {
            findings.push(Finding::new(PAGE, 1, RULE, format!("`{folder}` is not listed")));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unlisted_crates_and_missing_folders_are_found() {
        let metadata = serde_json::json!({
            "workspace_root": "/w",
            "packages": [{ "manifest_path": "/w/libs/a/Cargo.toml" }],
        });
        let messages = |text: &str| -> Vec<String> {
            let findings =
                check(&metadata, &[SourceFile::new(PAGE, text)], &|path| path == "libs/a/");
            findings.into_iter().map(|finding| finding.message).collect()
        };
        assert!(messages("| `libs/a/` | uses `b/` |").is_empty());
        assert_eq!(messages("| `b/` | x |"), ["`b/` does not exist", "`libs/a/` is not listed"]);
    }
}
