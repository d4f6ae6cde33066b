//! Runs a table of statements in one session, and compares each result with the expected one.

use tests::connect::sqlstate;
use tokio_postgres::{Client, SimpleQueryMessage};

/// A statement and its result: `ERROR` and the SQLSTATE, or the rows. Rows are joined by ` ; `,
/// columns are joined by `|`, and NULL is empty.
pub type Case = (&'static str, &'static str);

fn row_text(message: &SimpleQueryMessage) -> Option<String> {
    let SimpleQueryMessage::Row(row) = message else { return None };
    let fields: Vec<&str> = (0..row.len()).map(|index| row.get(index).unwrap_or("")).collect();
    Some(fields.join("|"))
}

pub async fn check_cases(client: &Client, cases: &[Case]) {
    for (sql, expected) in cases {
        let result = client.simple_query(sql).await;
        let found = match &result {
            Ok(messages) => messages.iter().filter_map(row_text).collect::<Vec<_>>().join(" ; "),
            Err(error) => format!("ERROR {}", sqlstate(error)),
        };
        assert_eq!(found, *expected, "{sql}: {:?}", result.err());
    }
}
