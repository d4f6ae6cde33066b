//! The allowed dependencies between crates. Every external crate also needs a row in
//! `docs/internals/decisions/dependencies.md`.
//!
//! ```text
//! libs ◀── sql ◀── query processor ─┐
//!   ▲                               ├── node, simulation
//!   └── other roles ◀── membership, ┘
//!                       archive
//! ```
//!
//! A role never imports another role; roles communicate through the types and traits of
//! `libs/protocol`. The same rules apply to dev-dependencies.

use serde_json::Value;

use super::features::WORKSPACE_HACK;
use super::{Finding, SourceFile};

const RULE: &str = "dependency";
const DECISION: &str = "docs/internals/decisions/dependencies.md";

/// The architectural layer of a crate, determined by its folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Layer {
    Library,
    Engine,
    Role,
    /// Cluster-wide services on top of the roles: membership and backup.
    Cluster,
    /// The crates for standby replication, the data directory and the lock service. They may import
    /// the membership and archive crates.
    Replication,
    QueryProcessor,
    /// The conversions of old data, which may import every part of the server.
    Migration,
    Client,
    /// The crates that implement subcommands of the `quorate` binary and may import the server's
    /// crates.
    Command,
    /// A client driver. It is published separately, so it may import no workspace crate.
    Driver,
    Node,
    Simulation,
    BlackBox,
    /// The consistency tests and the shapes, which run workloads on real clusters. The former
    /// share workloads with `quorate consistency`.
    Consistency,
    /// The benchmarks, which reuse the network relay of the consistency tests.
    Benchmarks,
    Differential,
    /// What the benchmarks, the tests and `xtask` share: starting programs, and the growth queries.
    Launch,
    Xtask,
}

fn layer(folder: &str) -> Option<Layer> {
    Some(match folder {
        "cluster/membership" | "cluster/archive" => Layer::Cluster,
        "cluster/replication" | "cluster/data-directory" | "cluster/lock-service" => {
            Layer::Replication
        }
        "cluster/migration" => Layer::Migration,
        "tools/admin" | "tools/blue-green" | "tools/check" | "tools/console" | "tools/demo"
        | "tools/inventory" => Layer::Command,
        "query-processor" => Layer::QueryProcessor,
        "adjudicator" | "journal" | "crossbar" | "storage" | "supervisor" | "gateway" => {
            Layer::Role
        }
        "clients/rust" => Layer::Driver,
        // The checkers are pure functions, which the simulators and the tests use too.
        "clients/checkers" => Layer::Library,
        "node" => Layer::Node,
        "xtask" => Layer::Xtask,
        "tests/server" => Layer::BlackBox,
        "tests/consistency" | "tests/shapes" => Layer::Consistency,
        "tests/bench" => Layer::Benchmarks,
        "tests/differential" => Layer::Differential,
        "tests/launch" | "tests/growth" => Layer::Launch,
        folder if folder.starts_with("libs/") || folder.starts_with("transactions/") => {
            Layer::Library
        }
        folder if folder.starts_with("sql/") => Layer::Engine,
        folder if folder.starts_with("clients/") || folder.starts_with("tools/") => Layer::Client,
        folder if folder.starts_with("tests/simulation/") => Layer::Simulation,
        _ => return None,
    })
}

/// Whether a crate in the layer `importer` may depend on one in `imported`.
fn may_import(importer: Layer, imported: Layer) -> bool {
    match importer {
        Layer::Library | Layer::Role => imported == Layer::Library,
        Layer::BlackBox => matches!(imported, Layer::Library | Layer::Driver | Layer::Launch),
        // Clients may share code with each other.
        Layer::Client => matches!(imported, Layer::Library | Layer::Client),
        Layer::Engine => matches!(imported, Layer::Library | Layer::Engine),
        Layer::Cluster => matches!(imported, Layer::Library | Layer::Role),
        Layer::Replication => matches!(imported, Layer::Library | Layer::Role | Layer::Cluster),
        Layer::QueryProcessor => {
            matches!(imported, Layer::Library | Layer::Engine)
        }
        Layer::Migration => {
            let is_binary = matches!(imported, Layer::Node | Layer::Client | Layer::Command);
            is_product(imported) && !is_binary
        }
        Layer::Node | Layer::Command => is_product(imported) && imported != Layer::Node,
        Layer::Simulation => {
            let is_binary = matches!(imported, Layer::Node | Layer::Client | Layer::Command);
            imported == Layer::Simulation || is_product(imported) && !is_binary
        }
        Layer::Consistency => {
            matches!(imported, Layer::Library | Layer::BlackBox | Layer::Client)
        }
        Layer::Benchmarks => {
            matches!(imported, Layer::BlackBox | Layer::Consistency | Layer::Launch)
        }
        Layer::Differential => matches!(imported, Layer::Library | Layer::Launch),
        Layer::Xtask => imported == Layer::Launch,
        Layer::Driver | Layer::Launch => false,
    }
}

fn is_product(layer: Layer) -> bool {
    use Layer::{Benchmarks, BlackBox, Consistency, Differential, Launch, Simulation, Xtask};
    !matches!(
        layer,
        Simulation | BlackBox | Consistency | Benchmarks | Differential | Launch | Xtask
    )
}

pub fn check(metadata: &Value, files: &[SourceFile]) -> Vec<Finding> {
    let root = metadata["workspace_root"].as_str().unwrap_or_default();
    let decision = files.iter().find(|file| file.path == DECISION).map_or("", |file| &file.text);
    let within =
        |path: &str| path.strip_prefix(root).map(|path| path.trim_start_matches('/').to_owned());
    let mut findings = Vec::new();
    for package in metadata["packages"].as_array().into_iter().flatten() {
        let manifest = package["manifest_path"].as_str().and_then(within).unwrap_or_default();
        let folder = manifest.trim_end_matches("Cargo.toml").trim_end_matches('/');
        let Some(importer) = layer(folder) else {
            findings.push(Finding::new(
                &manifest,
                1,
                RULE,
                "this folder has no layer in the rules",
            ));
            continue;
        };
        for dependency in package["dependencies"].as_array().into_iter().flatten() {
            let name = dependency["name"].as_str().unwrap_or_default();
            let line = line_of(files, &manifest, name);
            match dependency["path"].as_str() {
                Some(_) if name == WORKSPACE_HACK => {}
                Some(path) => {
                    let imported = within(path).and_then(|folder| layer(&folder));
                    if !imported.is_some_and(|imported| may_import(importer, imported)) {
                        let message = format!("a crate in {folder} must not depend on `{name}`");
                        findings.push(Finding::new(&manifest, line, RULE, message));
                    }
                }
                None if !decision.contains(&format!("| `{name}` |")) => {
                    let message = format!("`{name}` has no line in {DECISION}");
                    findings.push(Finding::new(&manifest, line, RULE, message));
                }
                None => {}
            }
        }
    }
    findings
}

/// The line on which a manifest names a dependency, or 1 if it is not found.
fn line_of(files: &[SourceFile], manifest: &str, name: &str) -> usize {
    let file = files.iter().find(|file| file.path == manifest);
    let mut lines = file.into_iter().flat_map(SourceFile::lines);
    let starts =
        |text: &str| text.strip_prefix(name).is_some_and(|rest| rest.starts_with(['.', ' ', '=']));
    lines.find(|(_, text)| starts(text)).map_or(1, |(line, _)| line)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(folder: &str, dependency: Value) -> Vec<String> {
        let metadata = serde_json::json!({
            "workspace_root": "/w",
            "packages": [{
                "manifest_path": format!("/w/{folder}/Cargo.toml"),
                "dependencies": [dependency],
            }],
        });
        let files = [SourceFile::new(DECISION, "| `bytes` | shared buffers |\n")];
        check(&metadata, &files).into_iter().map(|finding| finding.message).collect()
    }

    fn import(folder: &str, imported: &str) -> Vec<String> {
        findings(folder, serde_json::json!({ "name": "it", "path": format!("/w/{imported}") }))
    }

    #[test]
    fn tidy_lets_role_crates_import_only_libraries() {
        assert!(import("storage", "libs/protocol").is_empty());
        assert!(import("adjudicator", "libs/protocol").is_empty());
        assert_eq!(import("storage", "journal"), ["a crate in storage must not depend on `it`"]);
        assert_eq!(import("gateway", "query-processor").len(), 1);
        assert_eq!(import("storage", "sql/planner").len(), 1);
        assert_eq!(import("libs/types", "sql/catalog").len(), 1);
        assert_eq!(import("tests/server", "node").len(), 1);
    }

    /// Both may import role crates.
    #[test]
    fn tidy_forbids_imports_between_node_and_simulation_crates() {
        assert!(import("node", "journal").is_empty());
        assert!(import("tests/simulation/model", "adjudicator").is_empty());
        assert_eq!(import("node", "tests/simulation/model").len(), 1);
        assert_eq!(import("tests/simulation/model", "node").len(), 1);
    }

    #[test]
    fn external_crate_needs_a_row_in_the_decision_record() {
        assert!(findings("storage", serde_json::json!({ "name": "bytes" })).is_empty());
        let found = findings("storage", serde_json::json!({ "name": "leftpad" }));
        assert_eq!(found, [format!("`leftpad` has no line in {DECISION}")]);
    }

    #[test]
    fn tidy_reports_a_crate_in_an_unknown_folder() {
        assert_eq!(import("cellar", "libs/types"), ["this folder has no layer in the rules"]);
    }
}
