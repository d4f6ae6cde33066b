//! One query, with its values as literals and as parameters.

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

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Form {
    Simple,
    Prepared,
}

pub struct Query {
    pub name: String,
    /// Whether the query's work is expected to grow with the size, because it does so on PostgreSQL
    /// too.
    pub grows: bool,
    /// Whether only the benchmark runs the query, because Quorate's work grows faster than the
    /// tests allow.
    pub is_benchmark_only: bool,
    /// Whether the query commits. The others run in a transaction that is rolled back.
    pub commits: bool,
    /// The query runs as a role to which row-level security applies.
    as_member: bool,
    /// The SQL with the values as literals.
    pub simple: String,
    /// The SQL with parameters `$1`, `$2` and so on.
    pub prepared: String,
    pub types: Vec<u32>,
    pub values: Vec<String>,
    /// The SQL as its file has it.
    source: String,
}

impl Query {
    pub fn new(name: &str, sql: &str) -> Query {
        Query::with_values(name, sql, |_, values| values[0].to_owned())
    }

    /// The query with other values, which differ from one `round` to the next. They are those that the
    /// file lists, or else nearby integers. A number of rows stays, because it is part of a plan's key.
    pub fn varied(&self, round: usize) -> Query {
        Query::with_values(&self.name, &self.source, |before, values| {
            let before = before.trim_end().to_lowercase();
            let counts_rows =
                ["limit", "offset", "first", "next"].iter().any(|word| before.ends_with(word));
            match (&values[1..], values[0].parse::<usize>()) {
                ([], Ok(number)) if !counts_rows => (number + 1 + round % 2).to_string(),
                ([], _) => values[0].to_owned(),
                (others, _) => others[round % others.len()].to_owned(),
            }
        })
    }

    /// `choose` gets the SQL before a parameter and its listed values, and returns the value to use.
    fn with_values(name: &str, sql: &str, choose: impl Fn(&str, &[&str]) -> String) -> Query {
        let mut parts = sql.trim().trim_end_matches(';').split("$(");
        let start = parts.next().unwrap_or_default();
        let (mut simple, mut prepared) = (start.to_owned(), start.to_owned());
        let (mut types, mut values) = (Vec::new(), Vec::new());
        for part in parts {
            let (parameter, rest) = part.split_once(')').expect("a parameter ends with `)`");
            let (ty, value) = parameter.split_once(':').expect("a parameter is `$(type:value)`");
            types.push(TYPES.iter().find(|known| known.0 == ty).expect("a type in TYPES").1);
            let value = choose(&simple, &value.split('|').collect::<Vec<_>>());
            values.push(value.clone());
            simple += &match ty {
                "bool" | "int2" | "int4" | "int8" => format!("{value}{rest}"),
                "" => format!("'{value}'{rest}"),
                _ => format!("'{value}'::{ty}{rest}"),
            };
            prepared += &format!("${}{rest}", values.len());
        }
        Query {
            name: name.to_owned(),
            grows: name.contains("[grows]"),
            is_benchmark_only: name.contains("[benchmark]"),
            commits: name.contains("[commits]"),
            as_member: name.contains("[member]"),
            simple,
            prepared,
            types,
            values,
            source: sql.to_owned(),
        }
    }

    /// The statements that precede the query.
    pub fn begin(&self) -> &'static str {
        if self.as_member { "BEGIN; SET LOCAL ROLE member" } else { "BEGIN" }
    }

    /// The statement that ends the query's transaction.
    pub fn end(&self) -> &'static str {
        if self.commits { "COMMIT" } else { "ROLLBACK" }
    }

    pub fn forms(&self) -> &'static [Form] {
        if self.values.is_empty() { &[Form::Simple] } else { &[Form::Simple, Form::Prepared] }
    }

    /// If the query declares a cursor, the statements that read from it.
    pub fn fetch(&self) -> Option<&'static str> {
        let is_cursor =
            self.simple.get(..7).is_some_and(|word| word.eq_ignore_ascii_case("declare"));
        is_cursor.then_some("FETCH 10 FROM rows; CLOSE rows")
    }

    /// Whether the query has an ORDER BY outside of all parentheses.
    pub fn is_ordered(&self) -> bool {
        let sql = self.simple.to_lowercase();
        sql.match_indices("order by")
            .any(|(at, _)| sql[..at].matches('(').count() == sql[..at].matches(')').count())
    }
}
