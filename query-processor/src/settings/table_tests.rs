//! Tests that no configuration parameter is accepted and silently ignored: the table of settings,
//! the code and the manual must agree.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::settings::table::SETTINGS;
use crate::settings::{Effect, Setting, Settings};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The concatenated source code under `path`, except tests and the settings table.
fn source(path: &Path) -> String {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    if name.contains("tests") || path.ends_with("settings/table.rs") {
        return String::new();
    }
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| source(&entry.path())).collect(),
        Err(_) => {
            let text = std::fs::read_to_string(path).unwrap_or_default();
            text.split("mod tests {").next().unwrap_or_default().to_owned()
        }
    }
}

#[test]
fn every_setting_marked_as_applied_is_read_by_the_code() {
    let source =
        ["sql", "query-processor", "libs/types"].map(|at| source(&root().join(at))).concat();
    for setting in SETTINGS.iter().filter(|setting| setting.effect == Effect::Applied) {
        assert!(
            source.contains(&format!("\"{}\"", setting.name)),
            "nothing reads {}",
            setting.name
        );
    }
}

#[test]
fn manual_lists_every_setting_as_applied_restricted_or_ignored() {
    let manual = std::fs::read_to_string(root().join("docs/reference/settings.md"))
        .expect("the page exists");
    for (heading, effect) in [
        ("Applied", Effect::Applied),
        ("Restricted", Effect::Restricted),
        ("Accepted without effect", Effect::Ignored),
    ] {
        let section =
            manual.split("\n## ").find(|section| section.starts_with(heading)).expect(heading);
        let first_cells = section.lines().filter_map(|line| line.split('|').nth(1));
        let listed: BTreeSet<&str> =
            first_cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect();
        let declared: BTreeSet<&str> =
            SETTINGS.iter().filter(|one| one.effect == effect).map(|one| one.name).collect();
        assert_eq!(&listed ^ &declared, BTreeSet::new(), "{heading}");
    }
}

#[test]
fn read_only_and_restricted_parameters_refuse_changes() {
    for Setting { name, default, effect, .. } in SETTINGS {
        assert_eq!(
            Settings::check(name, default, true).is_err(),
            *effect == Effect::ReadOnly,
            "{name}"
        );
        assert!(
            *effect != Effect::Restricted || Settings::check(name, "de_DE", true).is_err(),
            "{name}"
        );
    }
}
