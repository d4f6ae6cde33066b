//! Every statement of the corpus parses, and those that can be deparsed yield the same tree again.

use syntax::{deparse, parse};

/// Statements written for this test, one per line. An indented line continues the previous one.
const CONSTRUCTS: &str = include_str!("../corpus/constructs.sql");

/// Statements that PostgreSQL's tools and drivers send, separated by `--;;`.
const CAPTURED: &str = include_str!("../corpus/captured.sql");

fn constructs() -> Vec<String> {
    let mut statements: Vec<String> = Vec::new();
    for line in CONSTRUCTS.lines() {
        match statements.last_mut() {
            Some(last) if line.starts_with(' ') => {
                last.push('\n');
                last.push_str(line);
            }
            _ => statements.push(line.to_owned()),
        }
    }
    statements
}

/// The tree's debug output without locations.
fn shape(tree: &impl std::fmt::Debug) -> String {
    let text = format!("{tree:?}");
    let mut output = String::with_capacity(text.len());
    let mut rest = text.as_str();
    while let Some(at) = rest.find("location: ") {
        output.push_str(&rest[..at]);
        rest = rest[at + "location: ".len()..].trim_start_matches(|c: char| c.is_ascii_digit());
    }
    output.push_str(rest);
    output
}

fn check(statements: impl Iterator<Item = String>) -> usize {
    let mut failures = Vec::new();
    let mut count = 0;
    for sql in statements {
        count += 1;
        let parsed = match parse(&sql) {
            Ok(parsed) => parsed,
            Err(error) => {
                failures.push(format!("{sql}\n    {error} at {}", error.position));
                continue;
            }
        };
        for statement in &parsed {
            let Some(text) = deparse(&statement.statement) else {
                continue;
            };
            match parse(&text) {
                Ok(again)
                    if again.len() == 1
                        && shape(&again[0].statement) == shape(&statement.statement) => {}
                Ok(_) => failures.push(format!("{sql}\n    changed by printing: {text}")),
                Err(error) => failures.push(format!("{sql}\n    {error} in {text}")),
            }
        }
    }
    assert!(failures.is_empty(), "{} of {count}:\n{}", failures.len(), failures.join("\n"));
    count
}

#[test]
fn sql_syntax_samples_round_trip_through_the_deparser() {
    assert!(check(constructs().into_iter()) > 200);
}

#[test]
fn statements_captured_from_postgres_clients_round_trip_through_the_deparser() {
    assert!(check(CAPTURED.split("\n--;;\n").map(str::to_owned)) > 100);
}
