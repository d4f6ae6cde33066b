//! Reads the schema and the queries in `tests/growth`.

use std::fs;
use std::path::{Path, PathBuf};

use super::session::Form;

/// The types that a parameter can be sent with, and their OIDs. Without a type, the server infers
/// one.
const TYPES: &[(&str, u32)] = &[
    ("", 0),
    ("bool", 16),
    ("int8", 20),
    ("int2", 21),
    ("int4", 23),
    ("text", 25),
    ("json", 114),
    ("int4[]", 1007),
    ("varchar[]", 1015),
    ("int8[]", 1016),
    ("varchar", 1043),
    ("timestamp", 1114),
    ("date[]", 1182),
    ("timestamptz", 1184),
    ("numeric", 1700),
    ("uuid", 2950),
];

pub struct Query {
    pub name: String,
    /// Whether the query is expected to read more rows as the tables grow, because it does so on
    /// PostgreSQL too.
    pub grows: bool,
    /// The query runs as a role to which row-level security applies.
    pub as_member: bool,
    /// The SQL with the values as literals.
    pub simple: String,
    /// The SQL with parameters `$1`, `$2` and so on.
    pub prepared: String,
    pub types: Vec<u32>,
    pub values: Vec<String>,
}

impl Query {
    pub fn new(name: &str, sql: &str) -> Query {
        let mut parts = sql.trim().trim_end_matches(';').split("$(");
        let start = parts.next().unwrap_or_default();
        let (mut simple, mut prepared) = (start.to_owned(), start.to_owned());
        let (mut types, mut values) = (Vec::new(), Vec::new());
        for part in parts {
            let (parameter, rest) = part.split_once(')').expect("a parameter ends with `)`");
            let (ty, value) = parameter.split_once(':').expect("a parameter is `$(type:value)`");
            types.push(TYPES.iter().find(|known| known.0 == ty).expect("a type in TYPES").1);
            values.push(value.to_owned());
            simple += &match ty {
                "bool" | "int2" | "int4" | "int8" => format!("{value}{rest}"),
                "" => format!("'{value}'{rest}"),
                _ => format!("'{value}'::{ty}{rest}"),
            };
            prepared += &format!("${}{rest}", values.len());
        }
        let (grows, as_member) = (name.contains("[grows]"), name.contains("[member]"));
        Query { name: name.to_owned(), grows, as_member, simple, prepared, types, values }
    }

    pub fn forms(&self) -> &'static [Form] {
        if self.values.is_empty() { &[Form::Simple] } else { &[Form::Simple, Form::Prepared] }
    }

    pub fn is_cursor(&self) -> bool {
        self.simple.to_lowercase().starts_with("declare")
    }

    /// Whether the query has an ORDER BY outside of all parentheses.
    pub fn is_ordered(&self) -> bool {
        let sql = self.simple.to_lowercase();
        sql.match_indices("order by")
            .any(|(at, _)| sql[..at].matches('(').count() == sql[..at].matches(')').count())
    }
}

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../growth")
}

/// The statements that create and fill the tables.
pub fn schema(rows: u64) -> Vec<String> {
    let text = fs::read_to_string(folder().join("schema.sql")).expect("the schema");
    text.replace(":rows", &rows.to_string()).split_terminator(";\n").map(str::to_owned).collect()
}

/// All test queries. If the environment variable `GROWTH_ONLY` is set, only those whose names
/// contain its value.
pub fn all() -> Vec<Query> {
    let entries = fs::read_dir(folder().join("queries")).expect("the queries");
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.expect("an entry").path()).collect();
    paths.sort();
    let mut queries = Vec::new();
    for path in paths {
        let text = format!("\n{}", fs::read_to_string(&path).expect("a file of queries"));
        let file = path.file_stem().expect("a file name").to_string_lossy();
        for block in text.split("\n-- ").skip(1) {
            let (name, sql) = block.split_once('\n').expect("a query follows its name");
            queries.push(Query::new(&format!("{file}: {name}"), sql));
        }
    }
    let only = std::env::var("GROWTH_ONLY").unwrap_or_default();
    queries.retain(|query| query.name.contains(&only));
    assert!(!queries.is_empty(), "no query is named {only:?}");
    queries
}
