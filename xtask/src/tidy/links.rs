//! Every relative link in a Markdown document must resolve, including its anchor. The manual's
//! summary must link to every page, because mdBook leaves out the others.

use super::{Finding, SourceFile};

const RULE: &str = "link";
/// The manual's table of contents.
pub const SUMMARY: &str = "docs/SUMMARY.md";

/// Reports the broken relative links in Markdown files. `exists` tells whether a path, given
/// relative to the workspace root, exists.
pub fn check(files: &[SourceFile], exists: &dyn Fn(&str) -> bool) -> Vec<Finding> {
    let mut findings = Vec::new();
    for file in files.iter().filter(|file| file.has_ending("md")) {
        for (line, target) in targets(&file.text) {
            let (path, anchor) = target.split_once('#').unwrap_or((&target, ""));
            let folder = file.path.rsplit_once('/').map_or("", |(folder, _)| folder);
            let Some(full) =
                (if path.is_empty() { Some(file.path.clone()) } else { join(folder, path) })
            else {
                let message = format!("{target} leads out of the project");
                findings.push(Finding::new(&file.path, line, RULE, message));
                continue;
            };
            if !exists(&full) {
                let message = format!("{target} does not exist");
                findings.push(Finding::new(&file.path, line, RULE, message));
                continue;
            }
            let document = files.iter().find(|other| other.path == full && other.has_ending("md"));
            if let Some(document) = document
                && !anchor.is_empty()
                && !headings(&document.text).any(|heading| slug(heading) == anchor)
            {
                let message = format!("{target}: there is no such heading");
                findings.push(Finding::new(&file.path, line, RULE, message));
            }
        }
    }
    findings
}

/// Reports the pages of the manual that its summary does not list exactly once.
pub fn check_summary(files: &[SourceFile]) -> Vec<Finding> {
    let summary = files.iter().find(|file| file.path == SUMMARY);
    let listed = summary.map(|file| targets(&file.text)).unwrap_or_default();
    let mut findings = Vec::new();
    for file in files.iter().filter(|file| file.has_ending("md") && file.path != SUMMARY) {
        if let Some(page) = file.path.strip_prefix("docs/")
            && listed.iter().filter(|(_, target)| target == page).count() != 1
        {
            let message = format!("{SUMMARY} must list this page once");
            findings.push(Finding::new(&file.path, 1, RULE, message));
        }
    }
    findings
}

/// The line numbers and targets of the relative links outside code.
pub fn targets(text: &str) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    let mut in_code = false;
    for (index, line) in text.lines().enumerate() {
        if line.trim_start().starts_with("```") {
            in_code = !in_code;
        }
        if in_code {
            continue;
        }
        // Skip inline code: after splitting at backticks, every second piece is code.
        let prose: String = line.split('`').step_by(2).collect::<Vec<_>>().join("x");
        for piece in prose.split("](").skip(1) {
            let Some((target, _)) = piece.split_once(')') else { continue };
            let target = target.split_whitespace().next().unwrap_or_default();
            if !target.is_empty() && !target.contains("://") && !target.starts_with("mailto:") {
                found.push((index + 1, target.to_owned()));
            }
        }
    }
    found
}

fn headings(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter(|line| line.starts_with('#')).map(|line| line.trim_matches(['#', ' ']))
}

/// The anchor that Markdown renderers generate for a heading.
fn slug(heading: &str) -> String {
    let kept =
        heading.chars().filter(|c| c.is_alphanumeric() || *c == ' ' || *c == '-' || *c == '_');
    kept.flat_map(char::to_lowercase).map(|c| if c == ' ' { '-' } else { c }).collect()
}

/// Resolves a relative path; `None` if it leaves the root.
pub fn join(folder: &str, path: &str) -> Option<String> {
    let mut parts: Vec<&str> = folder.split('/').filter(|part| !part.is_empty()).collect();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop()?;
            }
            part => parts.push(part),
        }
    }
    Some(parts.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn messages(text: &str) -> Vec<String> {
        let files = [
            SourceFile::new("docs/here.md", text),
            SourceFile::new("docs/there.md", "# Big heading, twice\n"),
        ];
        let exists = |path: &str| ["docs/here.md", "docs/there.md", "src"].contains(&path);
        check(&files, &exists).into_iter().map(|finding| finding.message).collect()
    }

    #[test]
    fn tidy_accepts_markdown_links_that_resolve() {
        let text = "# Top\n[a](there.md) [b](../src) [c](#top) [d](there.md#big-heading-twice)\n\
                    [e](https://example.org/x) `[f](gone.md)`\n```\n[g](gone.md)\n```\n";
        assert!(messages(text).is_empty(), "{:?}", messages(text));
    }

    #[test]
    fn tidy_reports_pages_that_the_summary_omits_or_repeats() {
        let files = [
            SourceFile::new(SUMMARY, "- [a](once.md)\n- [b](twice.md)\n- [c](twice.md)\n"),
            SourceFile::new("docs/once.md", ""),
            SourceFile::new("docs/twice.md", ""),
            SourceFile::new("docs/using/once.md", ""),
            SourceFile::new("README.md", ""),
        ];
        let found: Vec<String> =
            check_summary(&files).into_iter().map(|finding| finding.path).collect();
        assert_eq!(found, ["docs/twice.md", "docs/using/once.md"]);
    }

    #[test]
    fn tidy_reports_broken_markdown_links() {
        assert_eq!(messages("[a](gone.md)"), ["gone.md does not exist"]);
        assert_eq!(messages("[a](../../x)"), ["../../x leads out of the project"]);
        assert_eq!(messages("[a](there.md#small)"), ["there.md#small: there is no such heading"]);
    }
}
