//! Compares two servers' answers to one statement.
//!
//! Everything that a program can act on must be equal: rows, columns, tags, notices, SQLSTATEs and
//! error positions. Differences in the text of messages, details and hints are counted separately.

use std::fmt;

use super::wire::{Answer, Column, Diagnostic, Row};

/// OIDs from here on belong to extensions and users, so they differ between servers.
pub const FIRST_OWN_OID: u32 = 15_000;

/// The part of an answer that differs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// A server closed the connection or timed out.
    Lost,
    Rows,
    Columns,
    Tag,
    Notice,
    Sqlstate,
    Position,
    /// The rows differ when they are fetched in binary format.
    Binary,
    /// The message, detail or hint text of an error or a notice differs.
    Message,
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Kind::Lost => "lost",
            Kind::Rows => "rows",
            Kind::Columns => "columns",
            Kind::Tag => "tag",
            Kind::Notice => "notice",
            Kind::Sqlstate => "sqlstate",
            Kind::Position => "position",
            Kind::Binary => "binary",
            Kind::Message => "message",
        }
    }
}

/// One difference, with both sides formatted for display.
#[derive(Clone, Debug)]
pub struct Difference {
    pub kind: Kind,
    pub postgres: String,
    pub quorate: String,
}

/// A server's answer, or the connection error.
pub type Outcome = Result<Answer, String>;

/// Compares two answers in text format.
pub fn compare(sql: &str, postgres: &Outcome, quorate: &Outcome) -> Vec<Difference> {
    let (left, right) = match (postgres, quorate) {
        (Ok(left), Ok(right)) => (left, right),
        _ => return vec![difference(Kind::Lost, shown(postgres), shown(quorate))],
    };
    let mut found = Vec::new();
    if left.error.is_none() && right.error.is_none() {
        if !columns_agree(&left.columns, &right.columns) {
            let texts = [&left.columns, &right.columns].map(|columns| show_columns(columns));
            let [postgres, quorate] = texts;
            found.push(difference(Kind::Columns, postgres, quorate));
        }
        let rows = [left, right].map(|answer| arrange(sql, &answer.rows));
        if rows[0] != rows[1] || left.copied != right.copied {
            let (postgres, quorate) = show_rows(&rows[0], &rows[1]);
            found.push(difference(Kind::Rows, postgres, quorate));
        }
    }
    if left.tags != right.tags {
        let texts = [left, right].map(|answer| match &answer.error {
            Some(error) => error.to_string(),
            None => answer.tags.join(", "),
        });
        let [postgres, quorate] = texts;
        let only_errors = left.tags.is_empty() != right.tags.is_empty();
        // Skip the tag difference if only one server failed and only one returned tags.
        // `compare_errors` reports that case as an SQLSTATE difference.
        if !only_errors || left.error.is_some() == right.error.is_some() {
            found.push(difference(Kind::Tag, postgres, quorate));
        }
    }
    compare_errors(left, right, &mut found);
    compare_notices(left, right, &mut found);
    found
}

fn compare_errors(left: &Answer, right: &Answer, found: &mut Vec<Difference>) {
    let show = |answer: &Answer| match &answer.error {
        Some(error) => error.to_string(),
        None => format!("{} ({} rows)", answer.tags.join(", "), answer.rows.len()),
    };
    let add = |kind| difference(kind, show(left), show(right));
    match (&left.error, &right.error) {
        (None, None) => {}
        (Some(one), Some(two)) if one.code == two.code => {
            if one.position != two.position {
                found.push(add(Kind::Position));
            }
            if !texts_agree(one, two) {
                found.push(add(Kind::Message));
            }
        }
        _ => found.push(add(Kind::Sqlstate)),
    }
    if left.state != right.state && found.is_empty() {
        let [postgres, quorate] =
            [left, right].map(|answer| format!("state {}", char::from(answer.state)));
        found.push(difference(Kind::Tag, postgres, quorate));
    }
}

fn compare_notices(left: &Answer, right: &Answer, found: &mut Vec<Difference>) {
    if left.error.is_some() != right.error.is_some() || left.notices == right.notices {
        return;
    }
    let agree = left.notices.len() == right.notices.len()
        && left
            .notices
            .iter()
            .zip(&right.notices)
            .all(|(one, two)| one.code == two.code && one.severity == two.severity);
    let [postgres, quorate] = [left, right].map(|answer| {
        let notices: Vec<String> = answer.notices.iter().map(Diagnostic::to_string).collect();
        notices.join("; ")
    });
    found.push(difference(if agree { Kind::Message } else { Kind::Notice }, postgres, quorate));
}

/// Compares the rows and SQLSTATEs that the two servers returned for a statement executed with
/// binary result format. Both answers must already be normalized.
pub fn compare_binary(postgres: &Outcome, quorate: &Outcome) -> Option<Difference> {
    let (left, right) = match (postgres, quorate) {
        (Ok(left), Ok(right)) => (left, right),
        _ => return Some(difference(Kind::Lost, shown(postgres), shown(quorate))),
    };
    let codes = [left, right].map(|answer| answer.error.as_ref().map(|error| &error.code));
    if codes[0] != codes[1] {
        return Some(difference(Kind::Binary, shown(postgres), shown(quorate)));
    }
    if left.rows == right.rows {
        return None;
    }
    let [left, right] = [left, right].map(|answer| {
        let row = |row: &Row| -> Row {
            row.iter().map(|field| field.as_deref().map(|bytes| hex(bytes).into_bytes())).collect()
        };
        answer.rows.iter().map(row).collect::<Vec<Row>>()
    });
    let (postgres, quorate) = show_rows(&left, &right);
    Some(difference(Kind::Binary, postgres, quorate))
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Sorts the rows, unless the statement specifies their order.
fn arrange(sql: &str, rows: &[Row]) -> Vec<Row> {
    let mut rows = rows.to_vec();
    if !orders_rows(sql) {
        rows.sort();
    }
    rows
}

/// Whether the statement has an ORDER BY outside all parentheses and quotes.
pub fn orders_rows(sql: &str) -> bool {
    let lower = sql.to_ascii_lowercase();
    let mut depth = 0_i32;
    let mut is_quoted = false;
    for (index, byte) in lower.bytes().enumerate() {
        match byte {
            b'\'' => is_quoted = !is_quoted,
            _ if is_quoted => {}
            b'(' => depth += 1,
            b')' => depth -= 1,
            b'o' if depth == 0 && lower.as_bytes()[index..].starts_with(b"order by") => {
                return true;
            }
            _ => {}
        }
    }
    false
}

fn columns_agree(left: &[Vec<Column>], right: &[Vec<Column>]) -> bool {
    let agree = |one: &Column, two: &Column| {
        let types = one.type_oid == two.type_oid
            || (one.type_oid >= FIRST_OWN_OID && two.type_oid >= FIRST_OWN_OID);
        types && one.name == two.name && one.modifier == two.modifier
    };
    left.len() == right.len()
        && left.iter().zip(right).all(|(one, two)| {
            one.len() == two.len() && one.iter().zip(two).all(|(one, two)| agree(one, two))
        })
}

/// Whether severity, message, detail and hint are equal.
fn texts_agree(one: &Diagnostic, two: &Diagnostic) -> bool {
    one.severity == two.severity
        && one.message == two.message
        && one.detail == two.detail
        && one.hint == two.hint
}

fn difference(kind: Kind, postgres: String, quorate: String) -> Difference {
    Difference { kind, postgres, quorate }
}

fn shown(outcome: &Outcome) -> String {
    match outcome {
        Err(lost) => format!("lost: {lost}"),
        Ok(Answer { error: Some(error), .. }) => error.to_string(),
        Ok(answer) => format!("{} ({} rows)", answer.tags.join(", "), answer.rows.len()),
    }
}

fn show_columns(columns: &[Vec<Column>]) -> String {
    let results = columns.iter().map(|result| {
        let columns = result.iter().map(|column| {
            let Column { name, type_oid, modifier } = column;
            if *modifier == -1 {
                format!("{name}:{type_oid}")
            } else {
                format!("{name}:{type_oid}({modifier})")
            }
        });
        columns.collect::<Vec<String>>().join(" ")
    });
    results.collect::<Vec<String>>().join(" / ")
}

/// Formats a sample of each side's rows. The sample shows rows that the other side lacks. If there
/// are none, it shows the first rows.
fn show_rows(left: &[Row], right: &[Row]) -> (String, String) {
    const MOST_SHOWN: usize = 4;
    let show = |rows: &[Row], others: &[Row]| {
        let missing: Vec<&Row> = rows.iter().filter(|row| !others.contains(row)).collect();
        let shown = if missing.is_empty() { rows.iter().collect() } else { missing };
        let lines = shown.iter().take(MOST_SHOWN).map(|row| RowText(row).to_string());
        let text = lines.collect::<Vec<String>>().join("\n");
        let more = shown.len().saturating_sub(MOST_SHOWN);
        if more == 0 { text } else { format!("{text}\n({more} more)") }
    };
    (show(left, right), show(right, left))
}

struct RowText<'a>(&'a Row);

impl fmt::Display for RowText<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, field) in self.0.iter().enumerate() {
            let separator = if index == 0 { "" } else { "|" };
            match field {
                Some(bytes) => write!(out, "{separator}{}", String::from_utf8_lossy(bytes))?,
                None => write!(out, "{separator}∅")?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(rows: &[&str]) -> Outcome {
        let rows = rows.iter().map(|row| vec![Some(row.as_bytes().to_vec())]).collect();
        let column = Column { name: "x".to_owned(), type_oid: 25, modifier: -1 };
        Ok(Answer {
            columns: vec![vec![column]],
            rows,
            tags: vec!["SELECT 2".to_owned()],
            ..Answer::default()
        })
    }

    fn kinds(sql: &str, left: &Outcome, right: &Outcome) -> Vec<Kind> {
        compare(sql, left, right).into_iter().map(|found| found.kind).collect()
    }

    #[test]
    fn row_order_matters_only_with_top_level_order_by() {
        let (left, right) = (answer(&["a", "b"]), answer(&["b", "a"]));
        assert_eq!(kinds("select x from t", &left, &right), []);
        assert_eq!(kinds("select x from t order by x", &left, &right), [Kind::Rows]);
        assert_eq!(kinds("select x, (select y order by z), 'order by'", &left, &right), []);
    }

    #[test]
    fn binary_comparison_detects_different_bytes_and_sqlstates() {
        assert!(compare_binary(&answer(&["a", "b"]), &answer(&["a", "b"])).is_none());
        let found = compare_binary(&answer(&["a", "b"]), &answer(&["a", "c"])).expect("differs");
        assert_eq!((found.postgres.as_str(), found.quorate.as_str()), ("62", "63"));
        let failed = Ok(Answer { error: Some(Diagnostic::default()), ..Answer::default() });
        assert!(compare_binary(&answer(&[]), &failed).is_some());
    }

    /// The OIDs of user-defined types are ignored, and a different error message is reported apart
    /// from a different SQLSTATE.
    #[test]
    fn result_comparison_classifies_each_kind_of_difference() {
        let with_oid = |oid| {
            let mut outcome = answer(&[]);
            if let Ok(answer) = &mut outcome {
                answer.columns[0][0].type_oid = oid;
            }
            outcome
        };
        assert_eq!(kinds("", &with_oid(16_400), &with_oid(90_000)), []);
        assert_eq!(kinds("", &with_oid(25), &with_oid(1043)), [Kind::Columns]);
        let with_error = |code: &str, message: &str| {
            let error = Diagnostic {
                code: code.to_owned(),
                message: message.to_owned(),
                ..Diagnostic::default()
            };
            Ok(Answer { error: Some(error), ..Answer::default() })
        };
        assert_eq!(kinds("", &with_error("1", "a"), &with_error("1", "b")), [Kind::Message]);
        assert_eq!(kinds("", &with_error("1", "a"), &with_error("2", "a")), [Kind::Sqlstate]);
        assert_eq!(kinds("", &answer(&[]), &Err("gone".to_owned())), [Kind::Lost]);
    }
}
