//! The modules of the query processor depend one way, in the order of the table in its `lib.rs`.
//!
//! Several layers add methods to `Session`. A call needs no import, so calls are checked by name too.

use std::collections::HashMap;

use super::{Finding, SourceFile};

const RULE: &str = "layer";
const ROOT: &str = "query-processor/src/";

pub fn check(files: &[SourceFile]) -> Vec<Finding> {
    let root = files.iter().filter(|file| module_of(file) == Some("lib"));
    let rows =
        root.flat_map(|file| file.text.lines()).filter_map(|line| line.strip_prefix("//! | `"));
    let order: Vec<&str> = rows.map(identifier).collect();
    let depth_of = |module: &str| order.iter().position(|listed| *listed == module);

    let (mut findings, mut layered, mut methods) = (Vec::new(), Vec::new(), HashMap::new());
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
        layered.push((file, depth));
        for (_, code, _) in code_lines(file).filter(|(.., in_session)| *in_session) {
            methods.extend(names_after(code, " fn ").map(|name| (name, depth)));
        }
    }
    for (file, depth) in layered {
        let takes_session = file.text.contains("session: &mut Session,");
        for (line, code, in_session) in code_lines(file) {
            let group = code.split_once("crate::{").map_or("", |(_, group)| group);
            let modules = names_after(code, "crate::").chain(group.split(", ").map(identifier));
            let calls =
                names_after(code, if in_session { "self." } else { "session." }).filter(|name| {
                    (in_session || takes_session) && code.contains(&format!(".{name}("))
                });
            let used = modules
                .filter_map(depth_of)
                .chain(calls.filter_map(|name| methods.get(name).copied()));
            for above in used.filter(|used| *used < depth) {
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

fn names_after<'a>(code: &'a str, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    code.split(prefix).skip(1).map(identifier)
}

/// Each line's number, its text without the comment, and whether it is inside `impl Session`.
fn code_lines(file: &SourceFile) -> impl Iterator<Item = (usize, &str, bool)> {
    let mut in_session = false;
    file.lines().map(move |(line, text)| {
        in_session = text == "impl Session {" || in_session && text != "}";
        (line, text.split("//").next().unwrap_or_default(), in_session)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(path: &str, text: &str) -> usize {
        let file = |path: &str, text: &str| SourceFile::new(&format!("{ROOT}{path}"), text);
        let table = file("lib.rs", "//! | `high` | a |\n//! | `low` | b |");
        let high =
            file("high/mod.rs", "use crate::low::A;\nimpl Session {\n pub fn run(&self) {}\n}");
        check(&[table, high, file(path, text)]).len()
    }

    #[test]
    fn upward_imports_upward_calls_and_unlisted_modules_are_found() {
        assert_eq!(findings("low.rs", "// See crate::high."), 0);
        assert_eq!(findings("low.rs", "use crate::high::B;"), 1);
        assert_eq!(findings("low.rs", "use crate::{low, high};"), 1);
        assert_eq!(findings("low.rs", "impl Session {\n fn f(&self) { self.run() }\n}"), 1);
        assert_eq!(findings("other.rs", ""), 1);
    }
}
