//! The conditions under which the [columns that a sequence feeds](super::fed_columns) accept an id.
//! A skip stays well before the first id that one of them refuses, so that inserts go on working.
//!
//! | condition | refuses, for example |
//! | --- | --- |
//! | the value can be computed, and fits its type and domain | 32768 in a `smallint`; `concat('INV-', id)` beyond a `varchar(8)` |
//! | each check of the column holds | `CHECK (id < 1000000)`; `CHECK (id ~ '^N[0-9]{6}$')` |
//! | a partition takes the value | an id beyond the last range |
//! | the value keeps the last digits of the id | 10001 in `lpad(id::text, 4, '0')` |
//! | the value keeps the first digit of the id | 10001 in `right('0000' \|\| id, 4)` |

use std::collections::HashMap;
use std::rc::Rc;

use catalog::{Catalog, ConstraintKind, IndexKey};
use executor::evaluate::Scope;
use executor::modify::partitions::{belongs, key_of};
use planner::expression::Expr;
use planner::walk::{conjuncts, same_datum};
use types::{Datum, Oid, Row, SqlResult, SqlType, oid};

use super::fed_columns::{FedColumn, bind, fed_columns, reads};
use crate::errors::guarded;
use crate::execution::expressions;

/// The classes of SQLSTATE for bad data and for violated constraints.
const REFUSALS: [&str; 2] = ["22", "23"];
/// This many consecutive ids must have different values. Two would also pass for `id / 1000`.
const NEIGHBOURS: i64 = 4;

/// Whether a column accepts an id.
pub type Condition<'a> = Box<dyn Fn(i64) -> bool + 'a>;
type Test<'a> = Box<dyn Fn(&FedColumn<'_>, i64) -> SqlResult<bool> + 'a>;

/// The conditions of the sequences of one database, by OID.
pub fn conditions(catalog: &Catalog) -> HashMap<Oid, Vec<Condition<'_>>> {
    let mut found: HashMap<Oid, Vec<Condition<'_>>> = HashMap::new();
    for (sequence, fed) in fed_columns(catalog) {
        let mut tests: Vec<Test<'_>> = vec![Box::new(|fed, id| fed.value_at(id).map(|_| true))];
        tests.extend(digit_tests(&fed));
        tests.extend(checks(&fed));
        tests.extend(routing(&fed));
        let conditions = tests.into_iter().map(|test| condition(Rc::clone(&fed), test));
        found.entry(sequence).or_default().extend(conditions);
    }
    found
}

/// An id passes a test that cannot be evaluated here, because a limit that does not exist would make
/// ids repeat.
fn condition<'a>(fed: Rc<FedColumn<'a>>, test: Test<'a>) -> Condition<'a> {
    Box::new(move |id| {
        guarded(|| test(&fed, id)).unwrap_or_else(|error| {
            !REFUSALS.iter().any(|class| error.sqlstate().starts_with(class))
        })
    })
}

/// A row with only this column, so that a condition on other columns is unknown, and refuses nothing.
fn row_at(fed: &FedColumn<'_>, id: i64) -> SqlResult<Row> {
    let mut row = vec![Datum::Null; fed.table.columns.len()];
    row[fed.position] = fed.value_at(id)?;
    Ok(row)
}

/// A key must tell all ids apart, and so must text that the sequence fills directly. Other generated
/// text may be meant to hold just the last digits, and other numbers may be rounded or wrap around.
fn digit_tests<'a>(fed: &FedColumn<'_>) -> [Test<'a>; 2] {
    let own = IndexKey::Column(fed.column().number);
    let mut keys = fed.table.indexes.iter().filter(|index| fed.table.is_key(index));
    let is_key = keys.any(|index| index.columns.iter().all(|one| one.key == own));
    let is_text = |value: &Datum| matches!(value, Datum::Text(_) | Datum::Citext(_));
    let keeps_last = move |fed: &FedColumn<'_>, id: i64| {
        let value = fed.value_at(id)?;
        let direction = if id.unsigned_abs() > NEIGHBOURS as u64 { -id.signum() } else { 1 };
        let neighbours = (0..NEIGHBOURS).map(|distance| id + distance * direction);
        Ok(!(is_key || is_text(&value)) || have_different_values(fed, neighbours))
    };
    let keeps_first = move |fed: &FedColumn<'_>, id: i64| {
        let value = fed.value_at(id)?;
        let shorter = id % 10_i64.pow(id.unsigned_abs().checked_ilog10().unwrap_or(0));
        let identifies = is_key || fed.depth == 0 && is_text(&value);
        Ok(!identifies || id == shorter || have_different_values(fed, [id, shorter]))
    };
    [Box::new(keeps_last), Box::new(keeps_first)]
}

fn have_different_values(fed: &FedColumn<'_>, ids: impl IntoIterator<Item = i64>) -> bool {
    let values = ids.into_iter().filter_map(|id| fed.value_at(id).ok());
    let values = Vec::from_iter(values.filter(|value| !value.is_null()));
    (0..values.len()).all(|at| values[..at].iter().all(|other| !same_datum(other, &values[at])))
}

/// One test for each part of the checks that read the column. A child table that shares its parent's
/// default has none: its checks divide the ids among the children.
fn checks<'a>(fed: &FedColumn<'_>) -> Vec<Test<'a>> {
    let (table, column) = (fed.table, fed.column());
    let mut parents = table.parents().filter_map(|parent| fed.context.catalog.relation(parent));
    if parents.any(|one| one.column(&column.name).is_some_and(|own| own.default == column.default))
    {
        return Vec::new();
    }
    let mut parts = Vec::new();
    for constraint in &table.constraints {
        if let ConstraintKind::Check { sql, columns, .. } = &constraint.kind
            && columns.contains(&column.number)
            && let Some(check) = bind(&fed.context, table, sql, SqlType::new(oid::BOOL))
        {
            conjuncts(check, &mut parts);
        }
    }
    let test = |part: Expr| -> Test<'a> {
        Box::new(move |fed, id| {
            let result = expressions::value(&part, &row_at(fed, id)?, &fed.context)?;
            Ok(!matches!(result, Datum::Bool(false)))
        })
    };
    parts.into_iter().map(test).collect()
}

/// The test of a table that is partitioned by the column. If the table is itself a partition for some
/// of the ids, the other ids pass.
fn routing<'a>(fed: &FedColumn<'_>) -> Option<Test<'a>> {
    fed.table.partitioning.as_ref()?;
    let mut target = guarded(|| planner::bind_target(fed.table.oid, &fed.context)).ok()?;
    let uses_column = |key: &[Expr]| key.iter().any(|part| reads(part, fed.position));
    let partitions = target.partitions.filter(|partitions| uses_column(&partitions.key))?;
    target.bounds.retain(|bound| uses_column(&bound.key));
    let bounds = target.bounds;
    Some(Box::new(move |fed, id| {
        let (row, scope) = (row_at(fed, id)?, Scope::detached(&fed.context, &[], &[]));
        let partition = partitions.members.find(&key_of(&partitions.key, &row, &scope)?)?;
        Ok(partition.is_some() || !belongs(&bounds, &row, &scope)?)
    }))
}
