//! Checks that the code map in `ARCHITECTURE.md` lists every crate, and that the folders and Rust
//! items which it names exist.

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
    for (line, text) in page.lines() {
        for (name, path) in linked_items(text) {
            let source = files.iter().find(|file| file.path == path);
            if !source.is_some_and(|source| defines(&source.text, name)) {
                findings.push(Finding::new(PAGE, line, RULE, format!("{path} lacks `{name}`")));
            }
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

/// Finds the Markdown links in `line` that refer to a Rust item. Such a link leads to a Rust file,
/// and its text is a name in backquotes. Returns the name and the path of each.
fn linked_items(line: &str) -> impl Iterator<Item = (&str, &str)> {
    let links = line.split("[`").skip(1).filter_map(|link| {
        let (name, rest) = link.split_once("`](")?;
        Some((name, rest.split_once(')')?.0))
    });
    links.filter(|(_, path)| path.ends_with(".rs"))
}

fn defines(source: &str, name: &str) -> bool {
    let words: Vec<&str> = source.split(|c: char| !c.is_alphanumeric() && c != '_').collect();
    words.windows(2).any(|pair| ["fn", "struct"].contains(&pair[0]) && pair[1] == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_map_check_reports_unlisted_crates_and_missing_folders_and_items() {
        let metadata = serde_json::json!({
            "workspace_root": "/w",
            "packages": [{ "manifest_path": "/w/libs/a/Cargo.toml" }],
        });
        let messages = |text: &str| -> Vec<String> {
            let files = [SourceFile::new(PAGE, text), SourceFile::new("a.rs", "fn commit() {}")];
            let findings = check(&metadata, &files, &|path| path == "libs/a/");
            findings.into_iter().map(|finding| finding.message).collect()
        };
        assert!(messages("| `libs/a/` | uses `b/` |").is_empty());
        assert_eq!(messages("| `b/` | x |"), ["`b/` does not exist", "`libs/a/` is not listed"]);
        assert_eq!(messages("`libs/a/` [`commit`](a.rs) [`comm`](a.rs)"), ["a.rs lacks `comm`"]);
    }
}
