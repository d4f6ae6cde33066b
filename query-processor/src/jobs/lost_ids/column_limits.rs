//! The conditions under which the [columns that a sequence feeds](super::fed_columns) accept an id.
//! A skip stays well before the first id that one of them refuses, so that inserts go on working.
//!
//! | condition | refuses, for example |
//! | --- | --- |
//! | the value can be computed, and fits its type and domain | 32768 in a `smallint`; `concat('INV-', id)` beyond a `varchar(8)` |
//! | each check of this column alone holds | `CHECK (id < 1000000)`; `CHECK (id ~ '^N[0-9]{6}$')` |
//! | a partition takes the value | an id beyond the last range |
//! | the value keeps the last digits of the id | 10001 in `lpad(id::text, 4, '0')` |
//! | the value keeps the first digit of the id | 10001 in `right('0000' \|\| id, 4)` |

use std::collections::HashMap;
use std::rc::Rc;

use catalog::{Catalog, ConstraintKind, IndexKey};
use executor::inspect::calls_routine;
use planner::expression::Expr;
use planner::walk::{all_columns, conjuncts, same_datum};
use types::{Datum, Oid, Row, SqlResult, SqlType, oid};

use super::fed_columns::{FedColumn, Feed, fed_columns};
use super::samples::{bind, calls, reads};
use crate::errors::guarded;

/// The classes of SQLSTATE for bad data and for violated constraints.
const REFUSALS: [&str; 2] = ["22", "23"];
/// This many consecutive ids must have different values. Two would also pass for `id / 1000`.
const NEIGHBOURS: i64 = 4;
/// The functions and operators with which an expression drops digits on purpose.
const WRAPPING: [&str; 8] =
    ["mod", "int2mod", "int4mod", "int8mod", "numeric_mod", "int2and", "int4and", "int8and"];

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

/// A key must tell all ids apart, and so must text that draws the id. Text that is derived from it may
/// be meant to hold only some digits, unless it is padded. Other numbers may be rounded.
fn digit_tests<'a>(fed: &FedColumn<'_>) -> Vec<Test<'a>> {
    if fed.path().any(|one| calls(&one.value, &WRAPPING)) {
        return Vec::new();
    }
    let own = IndexKey::Column(fed.column().number);
    let mut keys = fed.table.indexes.iter().filter(|index| fed.table.is_key(index));
    let is_key = keys.any(|index| index.columns.iter().all(|one| one.key == own));
    let (is_drawn, is_padded) = (fed.feed == Feed::Drawn, calls(&fed.value, &["lpad", "to_char"]));
    let identifies = move |fed: &FedColumn<'_>, id| -> SqlResult<bool> {
        let value = fed.value_at(id)?;
        Ok(is_key || matches!(value, Datum::Text(_) | Datum::Citext(_)))
    };
    let mut tests: Vec<Test<'a>> = Vec::new();
    if is_key || is_drawn || is_padded {
        tests.push(Box::new(move |fed, id| {
            let direction = if id.unsigned_abs() > NEIGHBOURS as u64 { -id.signum() } else { 1 };
            let neighbours = (0..NEIGHBOURS).map(|distance| id + distance * direction);
            Ok(!identifies(fed, id)? || have_different_values(fed, neighbours))
        }));
    }
    if is_key || is_drawn {
        let radix: i64 = if calls(&fed.value, &["to_hex"]) { 16 } else { 10 };
        tests.push(Box::new(move |fed, id| {
            let shorter = id % radix.pow(id.unsigned_abs().checked_ilog(radix as u64).unwrap_or(0));
            Ok(!identifies(fed, id)? || id == shorter || have_different_values(fed, [id, shorter]))
        }));
    }
    tests
}

fn have_different_values(fed: &FedColumn<'_>, ids: impl IntoIterator<Item = i64>) -> bool {
    let values = ids.into_iter().filter_map(|id| fed.value_at(id).ok());
    let values = Vec::from_iter(values.filter(|value| !value.is_null()));
    (0..values.len()).all(|at| values[..at].iter().all(|other| !same_datum(other, &values[at])))
}

/// One test for each part of a check that reads only this column. A foreign key has none, because its
/// checks may choose among the rows. Nor has a child table that shares its parent's default, because
/// its checks divide the ids among the children.
fn checks<'a>(fed: &FedColumn<'_>) -> Vec<Test<'a>> {
    let (table, column) = (fed.table, fed.column());
    let mut parents = table.parents().filter_map(|parent| fed.context.catalog.relation(parent));
    let is_shared = parents
        .any(|parent| parent.column(&column.name).is_some_and(|one| one.default == column.default));
    if is_shared || fed.feed == Feed::ForeignKey {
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
    parts.retain(|part| all_columns(part, &|position| position == fed.position));
    // A sample in the place of a function's result would give a bound that does not exist.
    parts.retain(|part| !calls_routine(part, |_| true) && !calls(part, &["current_setting"]));
    let test = |part: Expr| -> Test<'a> {
        Box::new(move |fed, id| {
            Ok(!matches!(fed.apply(&part, fed.value_at(id)?)?, Datum::Bool(false)))
        })
    };
    parts.into_iter().filter_map(|part| fed.function(part)).map(test).collect()
}

/// The test of a table that is partitioned by the column. If the table is itself a partition, the rows
/// that belong elsewhere pass.
fn routing<'a>(fed: &FedColumn<'_>) -> Option<Test<'a>> {
    fed.table.partitioning.as_ref()?;
    let target = guarded(|| planner::bind_target(fed.table.oid, &fed.context)).ok()?;
    let partitions = target.partitions?;
    partitions.key.iter().find(|part| reads(part, fed.position))?;
    let functions = |key: &[Expr]| -> Option<Vec<Expr>> {
        key.iter().map(|part| fed.function(part.clone())).collect()
    };
    let (key, mut bounds) = (functions(&partitions.key)?, target.bounds);
    for bound in &mut bounds {
        bound.key = functions(&bound.key)?;
    }
    Some(Box::new(move |fed, id| {
        let value = fed.value_at(id)?;
        let evaluate = |key: &[Expr]| -> SqlResult<Row> {
            key.iter().map(|part| fed.apply(part, value.clone())).collect()
        };
        for bound in &bounds {
            if !bound.members.is_in(bound.partition, &evaluate(&bound.key)?)? {
                return Ok(true);
            }
        }
        Ok(partitions.members.find(&evaluate(&key)?)?.is_some())
    }))
}
