//! Reads a node's audit log.

use std::path::{Path, PathBuf};

use serde_json::Value;
use tempfile::TempDir;

use crate::Options;

/// An audit log, and how much of it a test has seen.
pub struct AuditLog {
    folder: TempDir,
    seen: usize,
}

impl Default for AuditLog {
    fn default() -> AuditLog {
        AuditLog::within(&std::env::temp_dir())
    }
}

impl AuditLog {
    pub fn within(parent: &Path) -> AuditLog {
        AuditLog { folder: TempDir::new_in(parent).expect("a temporary directory"), seen: 0 }
    }

    pub fn path(&self) -> PathBuf {
        self.folder.path().join("audit.log")
    }

    /// Makes a node write this log.
    pub fn of(&self, options: Options) -> Options {
        options.with(&["--audit-log", &self.path().to_string_lossy()])
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(self.path()).expect("the log exists")).into_owned()
    }

    /// The complete lines since the last call. One that is not JSON is `null`.
    pub fn new_lines(&mut self) -> Vec<Value> {
        let text = self.text();
        let complete = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        let lines =
            complete.skip(self.seen).map(|line| serde_json::from_str(line).unwrap_or_default());
        let lines: Vec<Value> = lines.collect();
        self.seen += lines.len();
        lines
    }

    /// The [`summary`] of each of [`AuditLog::new_lines`].
    pub fn news(&mut self) -> Vec<String> {
        self.new_lines().iter().map(summary).collect()
    }
}

/// A line's class, command, objects and SQLSTATE, as in `write INSERT insert:t select:u`. A `>` marks
/// a nested action.
pub fn summary(line: &Value) -> String {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let nested = if line["nested"] == true { ">" } else { "" };
    let mut words = vec![format!("{nested}{}", text(&line["class"])), text(&line["command"])];
    let objects = line["objects"].as_array().into_iter().flatten();
    let mut objects = Vec::from_iter(objects.map(|object| {
        format!("{}:{}", text(&object["access"]), text(&object["name"]).replace("public.", ""))
    }));
    objects.sort();
    words.extend(objects.into_iter().chain(line["sqlstate"].as_str().map(str::to_owned)));
    words.join(" ")
}
