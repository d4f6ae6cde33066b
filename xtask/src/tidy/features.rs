//! Checks that every dependency is used, and that every debug build selects the same features.
//!
//! All builds select the same features if every crate depends on `workspace-hack`, `workspace-hack`
//! enables every third-party feature that any crate asks for, and the workspace's own crates have
//! no features.

use serde_json::Value;

use super::{Finding, SourceFile, relative};
use crate::tiers::name;

const RULE: &str = "features";
pub const WORKSPACE_HACK: &str = "workspace-hack";
/// Dependencies that are declared only to enable features, so no code refers to them. `archive`
/// depends on `reqwest` to select the TLS provider of `object_store`.
const FOR_FEATURES: &[(&str, &str)] = &[("archive", "reqwest")];

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub fn check(metadata: &Value, files: &[SourceFile]) -> Vec<Finding> {
    let (hack, packages): (Vec<&Value>, Vec<&Value>) =
        list(&metadata["packages"]).iter().partition(|package| name(package) == WORKSPACE_HACK);
    let unified = hack.first().map_or(&[][..], |hack| list(&hack["dependencies"]));
    let mut findings = Vec::new();
    for package in &packages {
        let manifest = relative(metadata, &package["manifest_path"]);
        let mut report = |message| findings.push(Finding::new(manifest, 1, RULE, message));
        if package["features"].as_object().is_some_and(|features| !features.is_empty()) {
            report(
                "a crate of the workspace has no features; use cfg(debug_assertions)".to_owned(),
            );
        }
        let (on_hack, dependencies): (Vec<&Value>, Vec<&Value>) =
            list(&package["dependencies"]).iter().partition(|one| name(one) == WORKSPACE_HACK);
        if on_hack.is_empty() {
            report(format!("`{WORKSPACE_HACK}` is missing from the dev-dependencies"));
        } else if on_hack.iter().any(|one| one["kind"] != "dev") {
            report(format!("`{WORKSPACE_HACK}` must be a dev-dependency, or releases include it"));
        }
        for dependency in dependencies {
            let is_for_features = FOR_FEATURES.contains(&(name(package), name(dependency)));
            if !is_for_features && !is_used(dependency, manifest, files) {
                report(format!("`{}` is not used", name(dependency)));
            }
            if dependency["path"].is_null() && !unified.iter().any(|one| covers(one, dependency)) {
                report(format!("`{WORKSPACE_HACK}` lacks `{}` or a feature", name(dependency)));
            }
        }
    }
    let asked = || packages.iter().flat_map(|package| list(&package["dependencies"]));
    for dependency in unified.iter().filter(|one| !asked().any(|other| name(other) == name(one))) {
        let manifest = relative(metadata, &hack[0]["manifest_path"]);
        let message = format!("no other crate depends on `{}`", name(dependency));
        findings.push(Finding::new(manifest, 1, RULE, message));
    }
    findings
}

fn covers(unified: &Value, asked: &Value) -> bool {
    // tokio has no default features. Its feature `full` includes every feature except `test-util`.
    let has_all = name(unified) == "tokio" && list(&unified["features"]).contains(&"full".into());
    let has = |feature: &Value| {
        list(&unified["features"]).contains(feature) || (has_all && feature != "test-util")
    };
    name(unified) == name(asked)
        && (unified["uses_default_features"] == true || asked["uses_default_features"] == false)
        && list(&asked["features"]).iter().all(has)
}

fn is_used(dependency: &Value, manifest: &str, files: &[SourceFile]) -> bool {
    let folder = manifest.trim_end_matches("Cargo.toml");
    let folder = if dependency["kind"].is_null() { format!("{folder}src/") } else { folder.into() };
    let library = match name(dependency) {
        "md-5" => "md5::".to_owned(),
        other => other.replace('-', "_") + "::",
    };
    let starts_a_path = |before: &str| {
        !before.ends_with(|last: char| last.is_alphanumeric() || last == '_' || last == ':')
    };
    let mut sources =
        files.iter().filter(|file| file.path.starts_with(&folder) && file.has_ending("rs"));
    sources.any(|file| {
        file.text.match_indices(&library).any(|(at, _)| starts_a_path(&file.text[..at]))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn bytes(features: &[&str]) -> Value {
        json!({ "name": "bytes", "features": features, "uses_default_features": true })
    }

    fn messages(dependencies: &[Value], source: &str) -> Vec<String> {
        let metadata = json!({ "workspace_root": "/w", "packages": [
            { "name": "role", "manifest_path": "/w/role/Cargo.toml", "dependencies": dependencies },
            { "name": WORKSPACE_HACK, "dependencies": [bytes(&["serde"])] },
        ]});
        let files = [SourceFile::new("role/src/lib.rs", source)];
        check(&metadata, &files).into_iter().map(|finding| finding.message).collect()
    }

    fn hack() -> Value {
        json!({ "name": WORKSPACE_HACK, "kind": "dev" })
    }

    #[test]
    fn unused_dependencies_are_found() {
        assert_eq!(messages(&[hack(), bytes(&[])], "use bytes::Bytes;"), [""; 0]);
        let source = "use crate::bytes::X; use raw_bytes::Y;";
        assert_eq!(messages(&[hack(), bytes(&[])], source), ["`bytes` is not used"]);
        assert_eq!(messages(&[hack()], ""), ["no other crate depends on `bytes`"]);
    }

    #[test]
    fn tidy_reports_cargo_features_missing_from_workspace_hack() {
        let found = |dependencies: &[Value]| messages(dependencies, "use bytes::Bytes;");
        assert_eq!(found(&[hack(), bytes(&["serde"])]), [""; 0]);
        assert_eq!(
            found(&[hack(), bytes(&["extra"])]),
            ["`workspace-hack` lacks `bytes` or a feature"]
        );
        assert_eq!(found(&[bytes(&[])]), ["`workspace-hack` is missing from the dev-dependencies"]);
        assert_eq!(found(&[json!({ "name": WORKSPACE_HACK }), bytes(&[])]).len(), 1);
    }
}
