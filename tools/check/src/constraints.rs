//! Checks one stored row against the validated constraints of its table.
//!
//! Immediate unique constraints are not checked here: comparing their index with the rows finds
//! duplicates.

use bytes::Bytes;
use catalog::{ConstraintKind, Generated, quote_identifier};
use executor::environment::{CheckedRows, DeferredCheck};
use executor::evaluate::{Scope, evaluate};
use executor::modify::partitions::belongs;
use planner::plan::OutgoingKey;
use types::{Datum, Oid, Row, SqlResult, sqlstate};

use crate::table::Table;
use crate::{ProblemKind, Reporter};

pub const FIX_ROWS: &str = "update or delete these rows";

/// Formats the name under which `quorate check` reports a constraint.
pub fn object(constraint: &str, table: &str) -> String {
    format!("constraint {} on {table}", quote_identifier(constraint))
}

/// The result of checking one constraint: `None` if it holds, and otherwise the details of the
/// violation, which may be empty.
type Violation = Option<String>;

pub fn check(table: &Table<'_>, key: &Bytes, row: &Row, reporter: &mut Reporter) -> SqlResult<()> {
    let Table { target, name, .. } = *table;
    let relation = &target.relation;
    let scope = Scope::detached(table.environment, &[], &[]);
    let mut report = |object: &dyn Fn() -> String, kind, repair, found: SqlResult<Violation>| {
        match found {
            Ok(None) => {}
            Ok(Some(detail)) => {
                let separator = if detail.is_empty() { "" } else { ": " };
                let example = format!("{}{separator}{detail}", table.describe_row(row));
                reporter.violation(&object(), kind, repair, &example);
            }
            Err(error) => reporter.expression_error(&object(), &table.describe_row(row), error)?,
        }
        SqlResult::Ok(())
    };
    for (column, value) in relation.columns.iter().zip(row) {
        let is_stored = !column.dropped && column.generated != Generated::Virtual;
        let found = (is_stored && column.not_null && value.is_null()).then(String::new);
        let object = || format!("column {name}.{}", quote_identifier(&column.name));
        report(&object, ProblemKind::NotNullViolation, FIX_ROWS, Ok(found))?;
    }
    for check in &target.checks {
        if relation.constraints.iter().any(|one| !one.validated && one.name == check.name) {
            continue;
        }
        let value = evaluate(&check.condition, row, &scope);
        let found = value.map(|value| matches!(value, Datum::Bool(false)).then(String::new));
        report(&|| object(&check.name, name), ProblemKind::CheckViolation, FIX_ROWS, found)?;
    }
    for foreign in target.outgoing.iter().filter(|foreign| foreign.constraint.validated) {
        let repair = "insert the referenced rows, or update or delete these rows";
        let (kind, found) =
            (ProblemKind::ForeignKeyViolation, foreign_key(table, foreign, key, row));
        report(&|| object(&foreign.constraint.name, name), kind, repair, found)?;
    }
    for exclusion in &target.exclusions {
        if exclusion.keys.index.state != catalog::IndexState::Valid {
            continue;
        }
        let kind = match exclusion.is_key {
            true => ProblemKind::UniqueViolation,
            false => ProblemKind::ExclusionViolation,
        };
        let found = recheck(table, exclusion.constraint, key, Row::new());
        report(&|| object(&exclusion.name, name), kind, FIX_ROWS, found)?;
    }
    let found = belongs(&target.bounds, row, &scope).map(|belongs| (!belongs).then(String::new));
    let repair = "delete these rows from the partition and insert them through its parent";
    report(&|| format!("table {name}"), ProblemKind::PartitionViolation, repair, found)
}

fn foreign_key(
    table: &Table<'_>,
    foreign: &OutgoingKey,
    key: &Bytes,
    row: &Row,
) -> SqlResult<Violation> {
    let values: Row = foreign.columns.iter().map(|column| row[*column].clone()).collect();
    let nulls = values.iter().filter(|value| value.is_null()).count();
    if nulls == 0 {
        return recheck(table, foreign.constraint.oid, key, values);
    }
    let is_full =
        matches!(&foreign.constraint.kind, ConstraintKind::ForeignKey(key) if key.match_full);
    let detail = "MATCH FULL does not allow mixing of null and nonnull key values.";
    Ok((is_full && nulls < values.len()).then(|| detail.to_owned()))
}

/// Checks one row against `constraint`, with the same code that COMMIT uses for a deferred
/// constraint.
fn recheck(table: &Table<'_>, constraint: Oid, key: &Bytes, values: Row) -> SqlResult<Violation> {
    const VIOLATIONS: [&str; 3] = [
        sqlstate::FOREIGN_KEY_VIOLATION,
        sqlstate::UNIQUE_VIOLATION,
        sqlstate::EXCLUSION_VIOLATION,
    ];
    let child = table.target.relation.oid;
    let check = DeferredCheck {
        constraint,
        child,
        values,
        row_key: key.clone(),
        rows: CheckedRows::One,
        trigger: None,
        group: None,
    };
    match executor::run_deferred(table.environment, &check) {
        Ok(()) => Ok(None),
        Err(error) if VIOLATIONS.contains(&error.sqlstate()) => {
            Ok(Some(error.fields().detail.clone().unwrap_or_default()))
        }
        Err(error) => Err(error),
    }
}
