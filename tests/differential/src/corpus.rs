//! Reads the corpus: one folder of SQL files per area.
//!
//! Statements end with `;`. There are two extensions, both written as comments, so that psql can
//! run a file that has no value lists:
//!
//! - `--! let type = int4 // text // date` defines a list of values. A later statement that
//!   contains `@type@` is expanded once per value, or once per combination if it names several
//!   lists. A second `let` replaces the first.
//! - `--! text-only` on the line before a statement sets a flag of that statement; see [`Flags`].
//!
//! The input lines of a `COPY … FROM STDIN;` follow it, and end with a line `\.`.

use std::fs;
use std::path::Path;

/// The maximum number of statements that value lists may generate from one corpus statement.
const MAX_EXPANSIONS: usize = 5_000;

/// The flags that a `--! …` line sets for the next statement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flags {
    /// Set by the flag `text-only`: do not execute the statement a second time in binary format,
    /// because that would have side effects or give another result.
    pub is_text_only: bool,
}

#[derive(Clone, Debug)]
pub struct Statement {
    pub sql: String,
    /// The input of a COPY FROM STDIN.
    pub copy: Option<String>,
    pub flags: Flags,
    pub line: usize,
}

impl Statement {
    /// Whether the statement can safely be executed a second time, to fetch its rows in binary
    /// format.
    pub fn is_repeatable(&self) -> bool {
        let sql = self.sql.to_ascii_lowercase();
        let reads =
            ["select", "values", "table", "with", "("].iter().any(|word| sql.starts_with(word));
        // `writes` includes `;` because the second execution uses the extended protocol, which does
        // not accept several statements in one string.
        let writes = ["nextval", "setval", "insert", "update ", "delete", "merge", " into ", ";"];
        reads && !self.flags.is_text_only && !writes.iter().any(|word| sql.contains(word))
    }
}

/// One SQL file of the test corpus. `area` is the name of the folder that contains the file.
#[derive(Debug)]
pub struct Script {
    pub area: String,
    pub name: String,
    pub statements: Vec<Statement>,
}

impl Script {
    /// The file's path below the corpus folder.
    pub fn path(&self) -> String {
        format!("{}/{}.sql", self.area, self.name)
    }
}

/// Reads the files below `folder`, in order. A non-empty `only` selects areas, or files as
/// `area/file`.
pub fn read(folder: &Path, only: &[String]) -> Result<Vec<Script>, String> {
    let mut scripts = Vec::new();
    for area in names(folder)? {
        for file in names(&folder.join(&area))? {
            let Some(name) = file.strip_suffix(".sql") else { continue };
            let whole = format!("{area}/{name}");
            if !only.is_empty() && !only.iter().any(|wanted| *wanted == area || *wanted == whole) {
                continue;
            }
            let path = folder.join(&area).join(&file);
            let text = fs::read_to_string(&path)
                .map_err(|error| format!("{}: {error}", path.display()))?;
            let statements = parse(&text).map_err(|error| format!("{}:{error}", path.display()))?;
            scripts.push(Script { area: area.clone(), name: name.to_owned(), statements });
        }
    }
    if scripts.is_empty() {
        return Err(format!("{}: no such area", only.join(", ")));
    }
    Ok(scripts)
}

/// The names in a folder, sorted.
pub fn names(folder: &Path) -> Result<Vec<String>, String> {
    let failed = |error: std::io::Error| format!("{}: {error}", folder.display());
    let mut names = Vec::new();
    for entry in fs::read_dir(folder).map_err(failed)? {
        if let Ok(name) = entry.map_err(failed)?.file_name().into_string() {
            names.push(name);
        }
    }
    names.sort();
    Ok(names)
}

pub fn parse(text: &str) -> Result<Vec<Statement>, String> {
    let mut statements = Vec::new();
    let mut lists: Vec<(String, Vec<String>)> = Vec::new();
    let mut flags = Flags::default();
    let mut pending = String::new();
    let mut begun = 0;
    let mut lines = text.lines().enumerate();
    while let Some((index, line)) = lines.next() {
        let line_number = index + 1;
        if pending.is_empty() {
            if let Some(directive) = line.strip_prefix("--!") {
                match directive.trim().strip_prefix("let ") {
                    Some(list) => add_list(&mut lists, list)
                        .ok_or_else(|| format!("{line_number}: let name = value // value"))?,
                    None => flags = read_flags(directive, line_number)?,
                }
                continue;
            }
            if line.trim().is_empty() || line.starts_with("--") {
                continue;
            }
            begun = line_number;
        }
        if !pending.is_empty() {
            pending.push('\n');
        }
        pending.push_str(line);
        if !line.trim_end().ends_with(';') || !is_complete(&pending) {
            continue;
        }
        let sql = std::mem::take(&mut pending);
        let sql = sql.trim_end().trim_end_matches(';').to_owned();
        let copy = reads_lines(&sql).then(|| {
            let body = lines.by_ref().map(|(_, line)| line).take_while(|line| *line != "\\.");
            body.map(|line| format!("{line}\n")).collect()
        });
        for sql in expand(&sql, &lists) {
            statements.push(Statement { sql, copy: copy.clone(), flags, line: begun });
        }
        if statements.len() > MAX_EXPANSIONS * 20 {
            return Err(format!("{line_number}: too many statements"));
        }
        flags = Flags::default();
    }
    if pending.is_empty() {
        return Ok(statements);
    }
    Err(format!("{begun}: the statement has no end"))
}

fn add_list(lists: &mut Vec<(String, Vec<String>)>, text: &str) -> Option<()> {
    let (name, values) = text.split_once('=')?;
    let name = format!("@{}@", name.trim());
    let values = values.split(" //").map(|value| value.trim().to_owned()).collect();
    lists.retain(|(other, _)| *other != name);
    lists.push((name, values));
    Some(())
}

fn read_flags(text: &str, line: usize) -> Result<Flags, String> {
    let mut flags = Flags::default();
    for word in text.split_whitespace() {
        match word {
            "text-only" => flags.is_text_only = true,
            _ => return Err(format!("{line}: {word} is no flag")),
        }
    }
    Ok(flags)
}

fn reads_lines(sql: &str) -> bool {
    let lower = sql.to_ascii_lowercase();
    lower.starts_with("copy ") && lower.contains(" from stdin")
}

/// Expands a statement for all combinations of the value lists that it names.
fn expand(sql: &str, lists: &[(String, Vec<String>)]) -> Vec<String> {
    let mut all = vec![sql.to_owned()];
    for (name, values) in lists.iter().filter(|(name, _)| sql.contains(name.as_str())) {
        let pairs = all.iter().flat_map(|sql| values.iter().map(|value| sql.replace(name, value)));
        all = pairs.take(MAX_EXPANSIONS).collect();
    }
    all
}

/// Whether `sql` ends outside of any quoted text, comment or function body.
fn is_complete(sql: &str) -> bool {
    let mut rest = sql;
    while let Some(first) = rest.chars().next() {
        let opened = if let Some(comment) = rest.strip_prefix("--") {
            after(comment, "\n").or(Some(""))
        } else if let Some(comment) = rest.strip_prefix("/*") {
            after(comment, "*/")
        } else if first == '\'' || first == '"' {
            after(&rest[1..], if first == '"' { "\"" } else { "'" })
        } else if let Some(tag) = dollar_tag(rest) {
            after(&rest[tag.len()..], tag)
        } else {
            Some(&rest[first.len_utf8()..])
        };
        match opened {
            Some(left) => rest = left,
            None => return false,
        }
    }
    true
}

fn after<'a>(text: &'a str, end: &str) -> Option<&'a str> {
    text.find(end).map(|index| &text[index + end.len()..])
}

/// Returns the dollar-quote delimiter (`$tag$`) at the start of `text`, if there is one.
fn dollar_tag(text: &str) -> Option<&str> {
    let inner = text.strip_prefix('$')?;
    let end = inner.find(|c: char| !c.is_ascii_alphanumeric() && c != '_')?;
    let is_tag = inner[end..].starts_with('$') && !inner.starts_with(|c: char| c.is_ascii_digit());
    is_tag.then(|| &text[..end + 2])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn statements(text: &str) -> Vec<String> {
        let parsed = parse(text).expect("well formed");
        parsed.into_iter().map(|statement| statement.sql).collect()
    }

    #[test]
    fn corpus_value_lists_expand_to_all_combinations() {
        let text = "--! let a = 1 // 2\n--! let b = x // y\nselect @a@;\nselect @a@ @b@;\n";
        let found = statements(text);
        assert_eq!(
            found,
            ["select 1", "select 2", "select 1 x", "select 1 y", "select 2 x", "select 2 y"]
        );
    }

    #[test]
    fn corpus_statements_end_only_outside_of_quotes() {
        let text = "select 'a;\nb';\n-- no;\ncreate function f() as $x$ begin;\nend; $x$;\n";
        assert_eq!(
            statements(text),
            ["select 'a;\nb'", "create function f() as $x$ begin;\nend; $x$"]
        );
        assert!(parse("select 'a;").is_err());
    }

    #[test]
    fn copy_input_is_attached_to_its_statement() {
        let parsed = parse("copy t from stdin;\n1;\n2\n\\.\nselect 1;\n").expect("well formed");
        assert_eq!(parsed.len(), 2);
        assert_eq!(parsed[0].copy.as_deref(), Some("1;\n2\n"));
    }
}
