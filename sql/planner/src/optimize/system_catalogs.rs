//! Plans scans of system catalogs, and estimates their sizes and the cost of reading them by key.
//!
//! A catalog's rows are built for each scan, so the cost is that of the rows built. A join passes
//! its keys to a catalog as it does to a view; see [`super::join_keys`].

pub use catalog::keys::Key;
use catalog::keys::{self, NamePattern, Test};
use types::{Datum, Oid, SqlResult, oid};

use super::cost::type_width;
use super::failures::ordered_conjunction;
use super::index_conditions::is_known;
use super::physical::{Need, Physical, Planner};
use super::selectivity::{Estimator, stripped};
use crate::explain::deparse::operator_name;
use crate::expression::Expr;
use crate::families::Family;
use crate::logical::{ColumnId, Table};
use crate::plan::{Estimate, Operator};
use crate::walk::type_of;

/// The option of a virtual relation that gives its estimated number of rows.
pub const ROWS_OPTION: &str = "estimated_rows";
/// The cost of building one row from a descriptor, and of one that exists already.
const BUILT_ROW_COST: f64 = 0.25;
const COPIED_ROW_COST: f64 = 0.02;
/// The assumed number of values in an array, or of names that match an open pattern.
const UNKNOWN_VALUES: f64 = 10.0;

/// A condition that the catalog may use to build fewer rows.
struct Condition {
    key: Key,
    value: Expr,
    /// The estimated rows that are built if the catalog is read by this condition; `None` if it
    /// cannot be.
    rows: Option<f64>,
}

/// Whether the table is a system catalog that can be read by key.
pub(super) fn has_keys(table: &Table) -> bool {
    table.relation.is_virtual() && keys::has_keys(&table.relation)
}

impl Estimator<'_> {
    /// The number of distinct values of a column of a system catalog; `None` for any other column.
    pub fn distinct_in_catalog(&self, id: ColumnId) -> Option<f64> {
        let facts =
            self.facts.get(id).filter(|facts| (1..oid::FIRST_USER_OID).contains(&facts.table))?;
        let catalog = self.catalog.catalog_snapshot();
        let relation = catalog.relation(facts.table).filter(|one| keys::has_keys(one))?;
        let key = Key { column: usize::try_from(facts.attribute - 1).ok()?, test: Test::Equal };
        let rows = keys::estimated_rows(catalog, relation);
        let distinct = match (keys::rows_per_value(catalog, relation, key), facts.ty.oid) {
            (Some(per_value), _) => rows / per_value,
            (None, oid::BOOL) => 2.0,
            (None, oid::CHAR | oid::INT2) => 4.0,
            // Most other columns name a schema, a role or a kind of object.
            (None, _) => 10.0,
        };
        Some(distinct.min(rows).max(1.0))
    }
}

/// The column that an operand is, apart from casts that keep its value.
fn column_in(operand: &Expr) -> Option<(ColumnId, Oid)> {
    let is_text = |ty: Oid| Family::of(ty) == Family::Text;
    match stripped(operand) {
        Expr::Column { index, ty } => Some((*index, ty.oid)),
        Expr::Cast(cast) if is_text(cast.ty.oid) && cast.ty.modifier < 0 => {
            column_in(&cast.operand)
                .filter(|(_, ty)| *ty == oid::NAME && is_text(type_of(&cast.operand).oid))
        }
        _ => None,
    }
}

fn condition(planner: &Planner<'_>, table: &Table, term: &Expr) -> Option<Condition> {
    let column_of = |operand: &Expr| {
        column_in(operand).filter(|(id, _)| (table.first..table.row_key()).contains(id))
    };
    let (function, test, operand, value) = match term {
        Expr::Call(call) => {
            let [left, right] = call.arguments.as_slice() else { return None };
            let (test, operand, value) = match operator_name(call.function.oid)? {
                "=" if column_of(left).is_none() => (Test::Equal, right, left),
                "=" => (Test::Equal, left, right),
                "~~" => (Test::Like, left, right),
                "~" => (Test::RegularExpression, left, right),
                _ => return None,
            };
            (&call.function, test, operand, value.clone())
        }
        Expr::AnyAll { operand, array, function, all: false }
            if operator_name(function.oid) == Some("=") =>
        {
            (function, Test::AnyOf, &**operand, Expr::clone(array))
        }
        Expr::InList { operand, list, equal, negated: false } => {
            let (elements, element) = (list.to_vec(), type_of(operand).oid);
            (equal, Test::AnyOf, &**operand, Expr::Array { elements, element, nested: false })
        }
        _ => return None,
    };
    let (id, ty) = column_of(operand).filter(|_| is_known(&value, table))?;
    // The catalog compares values as they are stored, so the operator must do the same.
    let is_plain = match Family::of_operator(function)? {
        family @ (Family::Text | Family::Integer) => Family::of(ty) == family,
        _ if test == Test::Equal => type_of(&value).oid == ty,
        family => {
            test == Test::AnyOf
                && family == Family::Single(ty)
                && matches!(ty, oid::OID | oid::CHAR)
        }
    };
    let key = Key { column: id - table.first, test };
    let rows = has_keys(table)
        .then(|| keys::rows_per_value(planner.catalog.catalog_snapshot(), &table.relation, key))
        .flatten()
        .and_then(|rows| Some(rows * values_of(test, &value)?))
        .filter(|_| match stripped(&value) {
            Expr::Constant { value, .. } => !keys::is_common(&table.relation, key, value),
            _ => true,
        });
    (is_plain && (test == Test::Equal || rows.is_some())).then_some(Condition { key, value, rows })
}

/// The estimated number of values that a condition accepts. `None` for a pattern that no search can
/// use.
fn values_of(test: Test, value: &Expr) -> Option<f64> {
    Some(match (test, stripped(value)) {
        (Test::Equal, _) => 1.0,
        (Test::AnyOf, Expr::Array { elements, .. }) => elements.len() as f64,
        (Test::AnyOf, Expr::Constant { value: Datum::Array(array), .. }) => {
            array.elements.len() as f64
        }
        (_, Expr::Constant { value: Datum::Text(pattern), .. }) => {
            if NamePattern::of(test, pattern)?.is_open { UNKNOWN_VALUES } else { 1.0 }
        }
        _ => UNKNOWN_VALUES,
    })
}

fn cost_of(table: &Table, built_rows: f64) -> f64 {
    let is_built = keys::has_estimate(&table.relation);
    built_rows.max(1.0) * if is_built { BUILT_ROW_COST } else { COPIED_ROW_COST }
}

/// The estimated rows and cost of a scan.
pub(super) fn size(planner: &Planner<'_>, table: &Table) -> (f64, f64) {
    let all = match keys::has_estimate(&table.relation) {
        true => keys::estimated_rows(planner.catalog.catalog_snapshot(), &table.relation),
        false => {
            let declared = table.relation.options.iter().find(|option| option.0 == ROWS_OPTION);
            declared.and_then(|option| option.1.parse().ok()).unwrap_or(keys::UNKNOWN_ROWS)
        }
    };
    let (mut built, mut kept, estimator) = (all, all, planner.estimator(all));
    for term in &table.filter {
        match condition(planner, table, term).and_then(|found| found.rows) {
            Some(rows) => (built, kept) = (built.min(rows), kept * (rows / all).min(1.0)),
            None => kept *= estimator.of(term),
        }
    }
    (kept.max(1.0), cost_of(table, built))
}

/// The cost of reading the rows that have one value in `column`; `None` if it is not a key.
pub(super) fn lookup_cost(planner: &Planner<'_>, table: &Table, column: ColumnId) -> Option<f64> {
    let position = column.checked_sub(table.first).filter(|_| has_keys(table))?;
    let key = Key { column: position, test: Test::Equal };
    let rows = keys::rows_per_value(planner.catalog.catalog_snapshot(), &table.relation, key)?;
    Some(cost_of(table, rows))
}

pub(super) fn plan_scan(
    planner: &mut Planner<'_>,
    table: Table,
    wanted: &Need,
) -> SqlResult<Physical> {
    let layout: Vec<ColumnId> = (table.first..table.end()).filter(|id| wanted.has(*id)).collect();
    let (rows, total_cost) = size(planner, &table);
    let mut equals = Vec::new();
    for term in &table.filter {
        if let Some(Condition { key, mut value, .. }) = condition(planner, &table, term) {
            planner.finish(&mut value, &[])?;
            equals.push((key, value));
        }
    }
    let mut filter = ordered_conjunction(table.filter);
    if let Some(filter) = &mut filter {
        planner.finish(filter, &layout)?;
    }
    let columns = layout.iter().map(|id| id - table.first).collect();
    let operator = Operator::VirtualScan { relation: table.relation, columns, equals, filter };
    let width = layout.iter().map(|id| type_width(planner.columns.facts[*id].ty)).sum();
    let estimate = Estimate { startup_cost: 0.0, total_cost, rows, width };
    Ok(planner.physical(operator, layout, estimate, Vec::new()))
}
