//! Reads the schemas and queries in `tests/growth`, for a given size. `README.md` there describes
//! their notation.
//!
//! The growth tests count the work of these queries, and `cargo xtask bench costs` compares their
//! CPU time with PostgreSQL's.

mod query;

use std::fs;
use std::path::{Path, PathBuf};

pub use query::{Form, Query};

/// The settings that the queries expect in their session.
pub const SETTINGS: &str = "SET app.tenant = 2; SET app.user_id = 42; SET timezone = 'UTC'";
/// Must run once on each server, before the setup of any workload.
pub const CREATE_ROLE: &str = "CREATE ROLE member";

/// Tables of one size, and queries on them.
pub struct Workload {
    /// The statements that create the [`schema`] of this size, select it, and fill it.
    pub setup: Vec<String>,
    pub queries: Vec<Query>,
}

/// The name of the schema that holds the tables of this size.
pub fn schema(size: u64) -> String {
    format!("size_{size}")
}

impl Workload {
    /// The application's tables with this many rows, and all files of `queries`.
    pub fn rows(rows: u64) -> Workload {
        let entries = fs::read_dir(folder().join("queries")).expect("the queries");
        let mut paths: Vec<PathBuf> =
            entries.map(|entry| entry.expect("an entry").path()).collect();
        paths.sort();
        let mut queries = Vec::new();
        for path in paths {
            let file = path.file_stem().expect("a file name").to_string_lossy();
            queries.extend(named_queries(&file, &read(&path)));
        }
        let text = read(&folder().join("schema.sql")).replace(":rows", &rows.to_string());
        Workload { setup: setup(&text, rows), queries }
    }

    /// The file `dimensions/NAME.sql` at this size.
    pub fn dimension(name: &str, size: u64) -> Workload {
        let text = expand(&read(&folder().join(format!("dimensions/{name}.sql"))), size);
        let (tables, queries) = text.split_at(text.find("\n-- ").expect("a query") + 1);
        Workload { setup: setup(tables, size), queries: named_queries(name, queries) }
    }
}

fn folder() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn setup(text: &str, size: u64) -> Vec<String> {
    let schema = schema(size);
    let create = format!(
        "CREATE SCHEMA {schema}; GRANT USAGE ON SCHEMA {schema} TO member; SET search_path = {schema}"
    );
    [create].into_iter().chain(text.trim().split_terminator(";\n").map(str::to_owned)).collect()
}

fn named_queries(file: &str, text: &str) -> Vec<Query> {
    let query = |block: &str| {
        let (name, sql) = block.split_once('\n').expect("a query follows its name");
        Query::new(&format!("{file}: {name}"), sql)
    };
    format!("\n{text}").split("\n-- ").skip(1).map(query).collect()
}

/// Replaces `:size`, and repeats the text of each `<<text|separator>>` once for each `:item`.
fn expand(text: &str, size: u64) -> String {
    let text = text.replace(":size", &size.to_string());
    let mut parts = text.split("<<");
    let mut expanded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (inner, rest) = part.split_once(">>").expect("a repetition ends with `>>`");
        let (item, separator) = inner.rsplit_once('|').unwrap_or((inner, ", "));
        let items = (1..=size).map(|number| item.replace(":item", &number.to_string()));
        expanded += &items.collect::<Vec<_>>().join(separator);
        expanded += rest;
    }
    expanded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repetition_numbers_its_items_and_joins_them() {
        assert_eq!(expand("IN (<<:item>>) LIMIT :size", 3), "IN (1, 2, 3) LIMIT 3");
        assert_eq!(expand("<<a = :item| OR >>; <<b>>", 2), "a = 1 OR a = 2; b, b");
        let query = Query::new("list", &expand("IN (<<$(int8::item)>>)", 2));
        assert_eq!((&*query.simple, &*query.prepared), ("IN (1, 2)", "IN ($1, $2)"));
    }
}
