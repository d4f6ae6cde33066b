//! Limits on the length of a function, and on the number of files that add methods to one type.
//!
//! Both rules rely on rustfmt's layout: an item ends at the first `}` with its own indentation.

use std::collections::{BTreeMap, BTreeSet};

use super::{Finding, SourceFile};

const RULE: &str = "structure";
const MAX_FUNCTION_LINES: usize = 100;
/// The limit on the number of files that define methods of one type. A type that needs more files
/// has too much state and should be split.
const MAX_FILES_PER_TYPE: usize = 8;
/// The one type that is exempt from the limit on files per type, given as its crate and its name.
/// The recursive-descent parser needs a method for each grammar rule, but its only state is a
/// position.
const PARSER: (&str, &str) = ("sql/syntax", "Parser");

pub fn check(files: &[SourceFile]) -> Vec<Finding> {
    let sources = || files.iter().filter(|file| file.has_ending("rs"));
    let mut findings: Vec<Finding> = sources().flat_map(long_functions).collect();
    let mut implementing: BTreeMap<(&str, &str), BTreeSet<&str>> = BTreeMap::new();
    for file in sources().filter(|file| !file.is_test()) {
        let Some((folder, _)) = file.path.split_once("/src/") else { continue };
        for name in file.text.lines().filter_map(inherent_impl) {
            implementing.entry((folder, name)).or_default().insert(&file.path);
        }
    }
    for (key @ (_, name), paths) in implementing {
        if let Some(path) = paths.iter().nth(MAX_FILES_PER_TYPE)
            && key != PARSER
        {
            let message = format!(
                "`{name}` has methods in {} files; the maximum is {MAX_FILES_PER_TYPE}",
                paths.len()
            );
            findings.push(Finding::new(*path, 1, RULE, message));
        }
    }
    findings
}

fn long_functions(file: &SourceFile) -> Vec<Finding> {
    let lines: Vec<&str> = file.text.lines().collect();
    let mut findings = Vec::new();
    for (start, line) in lines.iter().enumerate().filter(|(_, line)| starts_function(line)) {
        let indentation = &line[..line.len() - line.trim_start().len()];
        let is_last = |line: &&str| {
            // A function ends at its closing brace, or at the semicolon if it is a trait method
            // without a body.
            let rest = line.strip_prefix(indentation).unwrap_or_default();
            rest == "}" || rest.starts_with(')') && rest.ends_with(';')
        };
        let length = lines[start..].iter().position(is_last).map_or(0, |last| last + 1);
        if length > MAX_FUNCTION_LINES {
            let message =
                format!("a function of {length} lines; the maximum is {MAX_FUNCTION_LINES}");
            findings.push(Finding::new(&file.path, start + 1, RULE, message));
        }
    }
    findings
}

fn starts_function(line: &str) -> bool {
    let is_qualifier =
        |word: &&str| word.starts_with("pub") || ["const", "async", "unsafe"].contains(word);
    line.split_whitespace().find(|word| !is_qualifier(word)) == Some("fn")
        && !line.ends_with([';', '}'])
}

/// If `line` begins a top-level inherent `impl` block (one without a trait), the name of its type.
fn inherent_impl(line: &str) -> Option<&str> {
    let rest = line.strip_prefix("impl").filter(|rest| !rest.contains(" for "))?;
    let rest =
        if rest.starts_with('<') { rest.split_once("> ")?.1 } else { rest.strip_prefix(' ')? };
    rest.split(['<', ' ']).next()?.rsplit("::").next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tidy_reports_long_functions() {
        let count = |body_lines: usize| {
            let body = "        step();\n".repeat(body_lines);
            let text =
                format!("trait T {{\n    fn a(\n    );\n    async fn b() {{\n{body}    }}\n}}\n");
            check(&[SourceFile::new("a/src/b.rs", &text)]).len()
        };
        assert_eq!(count(MAX_FUNCTION_LINES - 2), 0);
        assert_eq!(count(MAX_FUNCTION_LINES - 1), 1);
    }

    #[test]
    fn tidy_reports_types_with_methods_in_too_many_files() {
        let count = |files: usize, text: &str| {
            let file = |number| SourceFile::new(&format!("a/src/{number}.rs"), text);
            check(&(0..files).map(file).collect::<Vec<_>>()).len()
        };
        assert_eq!(count(MAX_FILES_PER_TYPE, "impl Session {\n}"), 0);
        assert_eq!(count(MAX_FILES_PER_TYPE + 1, "impl Session {\n}"), 1);
        assert_eq!(count(MAX_FILES_PER_TYPE + 1, "impl<'a> super::Binder<'a> {\n}"), 1);
        assert_eq!(count(MAX_FILES_PER_TYPE + 1, "impl Drop for Session {\n}"), 0);
    }
}
