//! The known differences from PostgreSQL, each with its reason, and the recorded pass rates.
//!
//! `tests/differential/known.toml` lists the differences, and `tests/differential/rates.toml` lists
//! the rates. An entry that no longer matches anything is an error, so that entries for fixed
//! differences get removed.

use std::collections::BTreeMap;
use std::path::Path;

use serde::{Deserialize, Serialize};

#[derive(Debug, Deserialize)]
struct File {
    #[serde(default)]
    known: Vec<Known>,
}

/// A known difference between Quorate's and PostgreSQL's answers, with its recorded reason. Some of
/// these differences are intentional.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Known {
    /// A pattern for the statement, in which `*` matches any text.
    pub statement: String,
    /// The areas of the corpus in which this difference is expected. An empty list means all areas.
    #[serde(default)]
    pub areas: Vec<String>,
    /// The kinds of difference that this entry explains. An empty list means all kinds.
    #[serde(default)]
    pub kinds: Vec<String>,
    pub reason: String,
}

impl Known {
    pub fn explains(&self, area: &str, sql: &str, kind: &str) -> bool {
        self.covers(area, kind) && matches(&self.statement, sql)
    }

    pub fn covers(&self, area: &str, kind: &str) -> bool {
        (self.areas.is_empty() || self.areas.iter().any(|name| name == area))
            && (self.kinds.is_empty() || self.kinds.iter().any(|name| name == kind))
    }
}

pub fn read(folder: &Path) -> Result<Vec<Known>, String> {
    let path = folder.join("known.toml");
    let text =
        std::fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))?;
    let file: File =
        toml::from_str(&text).map_err(|error| format!("{}: {error}", path.display()))?;
    Ok(file.known)
}

/// The recorded pass rates: for each area of the corpus, the percentage of statements with equal
/// answers on both servers. Later runs must not fall below these rates.
#[derive(Debug, Default, Deserialize, Serialize)]
pub struct Rates {
    #[serde(flatten)]
    pub areas: BTreeMap<String, f64>,
}

impl Rates {
    pub fn read(folder: &Path) -> Result<Rates, String> {
        let path = folder.join("rates.toml");
        if !path.exists() {
            return Ok(Rates::default());
        }
        let failed = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
        let text = std::fs::read_to_string(&path).map_err(|error| failed(&error))?;
        toml::from_str(&text).map_err(|error| failed(&error))
    }

    pub fn write(&self, folder: &Path) -> Result<(), String> {
        let path = folder.join("rates.toml");
        let lines: String =
            self.areas.iter().map(|(area, rate)| format!("{area} = {rate:.2}\n")).collect();
        let text = format!(
            "# Percent of each area's statements that are answered as PostgreSQL 16 does.\n\
             # Written by `cargo xtask diff-postgres --record`; a lower rate fails the comparison.\n{lines}"
        );
        std::fs::write(&path, text).map_err(|error| format!("{}: {error}", path.display()))
    }
}

/// Matches `text` against a pattern in which `*` matches any text, ignoring case and the amount of
/// white space.
fn matches(pattern: &str, text: &str) -> bool {
    matches_normalized(&normalized(pattern), &normalized(text))
}

/// The text in lower case, with single spaces.
pub fn normalized(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ").to_ascii_lowercase()
}

pub fn matches_normalized(pattern: &str, text: &str) -> bool {
    let mut parts = pattern.split('*');
    let first = parts.next().unwrap_or_default();
    let Some(mut rest) = text.strip_prefix(first) else { return false };
    let mut parts: Vec<&str> = parts.collect();
    let Some(last) = parts.pop() else { return rest.is_empty() };
    for part in parts {
        match rest.find(part) {
            Some(index) => rest = &rest[index + part.len()..],
            None => return false,
        }
    }
    rest.ends_with(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn star_in_a_known_difference_pattern_matches_any_text() {
        assert!(matches("select 1", "SELECT  1"));
        assert!(!matches("select 1", "select 12"));
        assert!(matches("select *(x)*", "select f(x), 2"));
        assert!(matches("*", ""));
        assert!(matches("a*b*c", "a-b-b-c"));
        assert!(!matches("a*b*c", "a-c"));
        assert!(!matches("ab*b", "ab"));
    }
}
