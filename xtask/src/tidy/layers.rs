//! Checks that the query processor's modules import each other in one direction only, following the
//! order of the table in its `lib.rs`.

use super::{Finding, SourceFile};

const RULE: &str = "layer";
const ROOT: &str = "query-processor/src/";

/// The folder whose modules each name their layer, in the table of its `mod.rs`.
const SPREAD: &str = "logical";

/// The cells in backquotes at the start of each row of the table in a file's header.
fn table<'a>(files: &'a [SourceFile], path: &str) -> Vec<(&'a str, &'a str)> {
    let file = files.iter().filter(|file| file.path.strip_prefix(ROOT) == Some(path));
    let rows =
        file.flat_map(|file| file.text.lines()).filter_map(|line| line.strip_prefix("//! | `"));
    rows.map(|row| {
        (identifier(row), row.split_once("| `").map_or("", |(_, next)| identifier(next)))
    })
    .collect()
}

pub fn check(files: &[SourceFile]) -> Vec<Finding> {
    let order: Vec<&str> = table(files, "lib.rs").into_iter().map(|(module, _)| module).collect();
    let spread = table(files, &format!("{SPREAD}/mod.rs"));
    // `path` starts with a top-level module, and is a file's path or a path in Rust.
    let depth_of = |path: &str| {
        let mut layer = identifier(path);
        if layer == SPREAD {
            let module = identifier(path[SPREAD.len()..].trim_start_matches([':', '/', '{']));
            layer = spread.iter().find(|(listed, _)| *listed == module)?.1;
        }
        order.iter().position(|listed| *listed == layer)
    };

    let mut findings = Vec::new();
    for file in files.iter().filter(|file| file.has_ending("rs")) {
        let is_table = |path: &str| path == "lib.rs" || path == format!("{SPREAD}/mod.rs");
        let Some(path) = file.path.strip_prefix(ROOT).filter(|path| !is_table(path)) else {
            continue;
        };
        let Some(depth) = depth_of(path) else {
            let message = "add this module to the table in lib.rs, or in logical/mod.rs";
            findings.push(Finding::new(&file.path, 1, RULE, message));
            continue;
        };
        for (line, text) in file.lines() {
            for above in imported_paths(text).filter_map(depth_of).filter(|used| *used < depth) {
                let message = format!("`{}` must not use `{}`", order[depth], order[above]);
                findings.push(Finding::new(&file.path, line, RULE, message));
            }
        }
    }
    findings
}

fn identifier(text: &str) -> &str {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default()
}

/// The paths that a line of code names through `crate::`, each with the rest of the line.
fn imported_paths(line: &str) -> impl Iterator<Item = &str> {
    let code = line.split("//").next().unwrap_or_default();
    let group = code.split_once("crate::{").map_or("", |(_, group)| group);
    code.split("crate::").skip(1).chain(group.split(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(path: &str, text: &str) -> usize {
        let file = |path: &str, text: &str| SourceFile::new(&format!("{ROOT}{path}"), text);
        let table = file("lib.rs", "//! | `high` | a |\n//! | `low` | b |");
        let high = file("high/mod.rs", "use crate::low::A;");
        let spread =
            file("logical/mod.rs", "//! | `top` | `high` | a |\n//! | `base` | `low` | b |");
        check(&[table, spread, high, file(path, text)]).len()
    }

    #[test]
    fn tidy_reports_upward_imports_and_unlisted_query_processor_modules() {
        assert_eq!(findings("low.rs", "// See crate::high."), 0);
        assert_eq!(findings("low.rs", "use crate::high::B;"), 1);
        assert_eq!(findings("low.rs", "use crate::{low, high};"), 1);
        assert_eq!(
            findings("low.rs", "fn f(session: &mut Session) { crate::high::run(session) }"),
            1
        );
        assert_eq!(findings("other.rs", ""), 1);
        assert_eq!(findings("low.rs", "use crate::logical::base::B;"), 0);
        assert_eq!(findings("low.rs", "use crate::logical::top::B;"), 1);
        assert_eq!(findings("logical/base/mod.rs", "use crate::high::B;"), 1);
        assert_eq!(findings("logical/other.rs", ""), 1);
    }
}
