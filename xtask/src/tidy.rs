//! `cargo xtask tidy`: the project rules that neither the compiler nor clippy checks.
//!
//! | rule | what it finds |
//! | --- | --- |
//! | [`headers`] | a Rust file without a `//!` header |
//! | [`sizes`] | a Rust file above 1,000 lines that is not exempt |
//! | [`structure`] | a function above 100 lines; a type with methods in too many files |
//! | [`code_map`] | a crate that `ARCHITECTURE.md` does not list |
//! | [`dependencies`] | a dependency that violates the layering; an external crate without a recorded reason |
//! | [`features`] | an unused dependency; a crate or feature that would make `cargo test -p CRATE` compile the dependencies a second time |
//! | [`tiers`] | a test that no tier runs |
//! | [`layers`] | a module of the query processor that uses one above it |
//! | [`words`] | banned words and identifiers; files and folders with meaningless names |
//! | [`properties`] | a numbered guarantee that is marked in the code but in no test, is marked only in a test, or is unknown |
//! | [`links`] | a broken relative link in a document; a page of the manual that its summary does not list |
//! | [`commands`] | a documented test command that matches no test |
//! | [`seams`] | clock reads, sleeps and process exits outside the allowed paths |
//! | [`leaks`] | an explicit memory leak in product code |
//! | [`plans`] | a second place that starts a plan |
//! | [`shared_locks`] | an uncounted lock, map or initializer in state that sessions share |
//! | [`versions`] | a numbered cluster version in product code, in place of a named feature |
//!
//! Each rule is a function from text to findings, so its tests need no files.

mod code_map;
mod commands;
mod dependencies;
mod features;
mod files;
mod headers;
mod layers;
mod leaks;
pub mod links;
mod plans;
mod properties;
mod seams;
mod shared_locks;
mod sizes;
mod structure;
mod tiers;
mod versions;
mod words;

use std::fmt;
use std::path::Path;

pub use files::SourceFile;
use launch::workspace;
use serde_json::Value;

/// One violation of a rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    /// The file's path, relative to the workspace root.
    pub path: String,
    /// The line number, counted from 1.
    pub line: usize,
    pub rule: &'static str,
    pub message: String,
}

impl Finding {
    pub fn new(
        path: impl Into<String>,
        line: usize,
        rule: &'static str,
        message: impl Into<String>,
    ) -> Finding {
        Finding { path: path.into(), line, rule, message: message.into() }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}: {}: {}", self.path, self.line, self.rule, self.message)
    }
}

/// A path from the output of `cargo metadata`, relative to the root.
fn relative<'a>(metadata: &Value, path: &'a Value) -> &'a str {
    let root = metadata["workspace_root"].as_str().unwrap_or_default();
    let path = path.as_str().unwrap_or_default();
    path.trim_prefix(root).trim_start_matches('/')
}

/// Prints all findings, and fails if there is one.
pub fn run() -> Result<(), String> {
    let findings = check(&workspace::root())?;
    for finding in &findings {
        println!("{finding}");
    }
    match findings.len() {
        0 => Ok(()),
        number => Err(format!("tidy: {number} findings")),
    }
}

/// All findings below `root`, in order of path and line.
fn check(root: &Path) -> Result<Vec<Finding>, String> {
    let files = files::read(root)?;
    let mut findings = Vec::new();
    findings.extend(headers::check(&files));
    findings.extend(sizes::check(&files));
    findings.extend(structure::check(&files));
    findings.extend(words::check(&files));
    findings.extend(properties::check(&files));
    findings.extend(links::check(&files, &|path| root.join(path).exists()));
    findings.extend(links::check_summary(&files));
    findings.extend(commands::check(&files));
    findings.extend(seams::check(&files));
    findings.extend(leaks::check(&files));
    findings.extend(plans::check(&files));
    findings.extend(shared_locks::check(&files));
    findings.extend(versions::check(&files));
    findings.extend(layers::check(&files));
    let metadata = crate::tiers::metadata()?;
    findings.extend(dependencies::check(&metadata, &files));
    findings.extend(code_map::check(&metadata, &files, &|path| root.join(path).exists()));
    findings.extend(features::check(&metadata, &files));
    findings.extend(tiers::check(&metadata, &files));
    let script = std::fs::read_to_string(root.join(tiers::CLIENT_SCRIPT));
    findings.extend(tiers::check_client_parts(&script.map_err(|error| error.to_string())?));
    findings.extend(tiers::check_variants(&crate::tiers::read_variants_file()?, &files));
    findings.sort();
    findings.dedup();
    Ok(findings)
}
