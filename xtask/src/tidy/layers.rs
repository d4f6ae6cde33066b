//! Checks that the query processor's modules import each other in one direction only, following the
//! order of the table in its `lib.rs`.

use super::{Finding, SourceFile};

const RULE: &str = "layer";
const ROOT: &str = "query-processor/src/";

pub fn check(files: &[SourceFile]) -> Vec<Finding> {
    let root = files.iter().filter(|file| module_of(file) == Some("lib"));
    let rows =
        root.flat_map(|file| file.text.lines()).filter_map(|line| line.strip_prefix("//! | `"));
    let order: Vec<&str> = rows.map(identifier).collect();
    let depth_of = |module: &str| order.iter().position(|listed| *listed == module);

    let mut findings = Vec::new();
    for file in files {
        let Some(module) = module_of(file).filter(|module| *module != "lib") else { continue };
        let Some(depth) = depth_of(module) else {
            findings.push(Finding::new(
                &file.path,
                1,
                RULE,
                "add this module to the table in lib.rs",
            ));
            continue;
        };
        for (line, text) in file.lines() {
            for above in imported_modules(text).filter_map(depth_of).filter(|used| *used < depth) {
                let message = format!("`{}` must not use `{}`", order[depth], order[above]);
                findings.push(Finding::new(&file.path, line, RULE, message));
            }
        }
    }
    findings
}

fn module_of(file: &SourceFile) -> Option<&str> {
    file.path.strip_prefix(ROOT).filter(|_| file.has_ending("rs")).map(identifier)
}

fn identifier(text: &str) -> &str {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default()
}

/// The top-level modules that a line of code names through `crate::`.
fn imported_modules(line: &str) -> impl Iterator<Item = &str> {
    let code = line.split("//").next().unwrap_or_default();
    let group = code.split_once("crate::{").map_or("", |(_, group)| group);
    code.split("crate::").skip(1).chain(group.split(", ")).map(identifier)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(path: &str, text: &str) -> usize {
        let file = |path: &str, text: &str| SourceFile::new(&format!("{ROOT}{path}"), text);
        let table = file("lib.rs", "//! | `high` | a |\n//! | `low` | b |");
        let high = file("high/mod.rs", "use crate::low::A;");
        check(&[table, high, file(path, text)]).len()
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
    }
}
