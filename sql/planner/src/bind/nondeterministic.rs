//! Grouping, DISTINCT and set operations under nondeterministic collations.
//!
//! Plan nodes take strings to be equal only if their bytes are. So these nodes get sort keys to
//! compare, and one of the equal strings stands for all of them in the result.

use functions::{FunctionBody, tables};
use types::{Datum, Oid, SqlResult, SqlType, oid};

use super::expressions::{constant, evaluate_once};
use super::from::null_of;
use super::key_formats::{compared_type, equality_format};
use super::operators::apply_operator;
use super::{Binder, unsupported};
use crate::expression::{Aggregate, Expr};
use crate::logical::{Aggregation, ColumnId, Columns, Logical, SetOperation};
use crate::optimize::order::ascending;
use crate::plan::{SetCall, SetKind};
use crate::walk::{self, type_of};
use crate::{CatalogView, sort_keys};

const ANY_VALUE: Oid = 6_292;
const COUNT_ROWS: Oid = 2_803;
const GENERATE_SERIES: Oid = 1_069;

/// Whether the value is a string with a nondeterministic collation, or a row that has one.
pub(super) fn is_nondeterministic(catalog: &dyn CatalogView, value: &Expr) -> bool {
    equality_format(catalog, compared_type(catalog, value)).is_some()
}

/// An expression whose bytes are equal for two rows exactly if `value` is under its collation.
pub(super) fn equality_key(catalog: &dyn CatalogView, value: Expr) -> Expr {
    match equality_format(catalog, compared_type(catalog, &value)) {
        Some(format) => sort_keys::sort_key(value, &format),
        None => value,
    }
}

/// Whether two expressions that have the same value also agree on which values are equal.
pub(super) fn has_same_equality(catalog: &dyn CatalogView, left: &Expr, right: &Expr) -> bool {
    let format = |value| equality_format(catalog, compared_type(catalog, value));
    format(left) == format(right)
}

pub(super) fn any_column(catalog: &dyn CatalogView, all: &Columns, ids: &[ColumnId]) -> bool {
    ids.iter().any(|id| is_nondeterministic(catalog, &all.column(*id)))
}

/// Removes the rows whose `columns` equal those of another row.
pub(super) fn distinct(
    catalog: &dyn CatalogView,
    all: &Columns,
    input: Logical,
    columns: Vec<ColumnId>,
) -> Logical {
    if !any_column(catalog, all, &columns) {
        return Logical::Distinct { input: Box::new(input), columns };
    }
    let keys: Vec<Expr> = columns.iter().map(|id| equality_key(catalog, all.column(*id))).collect();
    let order: Vec<_> = keys.iter().cloned().map(ascending).collect();
    let sorted = Logical::Sort { input: Box::new(input), keys: order.clone() };
    Logical::DistinctOn { input: Box::new(sorted), keys, order }
}

/// Builds NULLIF from a comparison, whose operands are sort keys.
pub(super) fn null_if(
    binder: &mut Binder<'_>,
    (left, right): (Expr, Expr),
    location: u32,
) -> SqlResult<Expr> {
    evaluate_once(binder, left, |binder, left| {
        let is_equal = apply_operator(binder, "=", Some(left.clone()), right, location)?;
        Ok(unless(is_equal, left))
    })
}

/// NULL if `condition` holds, and otherwise `value`.
fn unless(condition: Expr, value: Expr) -> Expr {
    let ty = type_of(&value);
    Expr::Case { branches: vec![(condition, null_of(ty))], otherwise: Some(Box::new(value)), ty }
}

fn aggregate(function: Oid, arguments: Vec<Expr>, filter: Option<Expr>) -> Aggregate {
    let function = tables::function(function).expect("the aggregate is built in");
    let FunctionBody::Aggregate(definition) = function.body else {
        unreachable!("the function is an aggregate")
    };
    Aggregate {
        function: function.into(),
        definition,
        argument_types: arguments.iter().map(|argument| type_of(argument).oid).collect(),
        ty: arguments.first().map_or(SqlType::new(oid::INT8), type_of),
        arguments,
        direct: Vec::new(),
        distinct: false,
        distinct_formats: Vec::new(),
        order_by: Vec::new(),
        filter,
    }
}

/// Makes an aggregation group by sort keys where a key is nondeterministic. The key's column becomes
/// the result of an aggregate. Returns the columns that must be computed above the aggregation.
pub(super) fn group_by_sort_keys(
    catalog: &dyn CatalogView,
    columns: &mut Columns,
    aggregation: &mut Aggregation,
) -> SqlResult<Vec<(ColumnId, Expr)>> {
    let Aggregation { keys, sets, aggregates, .. } = aggregation;
    let mut items = Vec::new();
    for (position, (id, key)) in keys.iter_mut().enumerate() {
        // A key that is its own input column was added because it depends on a primary key.
        if !is_nondeterministic(catalog, key)
            || matches!(key, Expr::Column { index, .. } if index == id)
        {
            continue;
        }
        let mut direct = aggregates.iter().flat_map(|call| &call.1.direct);
        if direct.any(|argument| !walk::all_columns(argument, &|used| used != *id)) {
            let message = "nondeterministic collations are not supported for direct arguments";
            return Err(unsupported(message, 0));
        }
        let (shown, value) = (*id, aggregate(ANY_VALUE, vec![key.clone()], None));
        *key = equality_key(catalog, key.clone());
        *id = columns.add("key", type_of(key));
        if sets.iter().all(|set| set.contains(&position)) {
            aggregates.push((shown, value));
            continue;
        }
        // The key is NULL in the groups of a set that lacks it.
        let any = columns.add("any_value", value.ty);
        aggregates.push((any, value));
        let is_absent = Expr::IsNull { operand: Box::new(columns.column(*id)), negated: false };
        items.push((shown, unless(is_absent, columns.column(any))));
    }
    Ok(items)
}

/// Builds the node for a set operation. If a column is nondeterministic, the node is built from
/// UNION ALL.
pub(super) fn set_operation(
    binder: &mut Binder<'_>,
    mut operation: SetOperation,
) -> SqlResult<Logical> {
    let (kind, all) = (operation.kind, operation.all);
    if kind == SetKind::Union && all
        || !any_column(binder.catalog, &binder.columns, &operation.columns)
    {
        return Ok(Logical::SetOperation(Box::new(operation)));
    }
    (operation.kind, operation.all) = (SetKind::Union, true);
    if kind == SetKind::Union {
        let columns = operation.columns.clone();
        let both = Logical::SetOperation(Box::new(operation));
        return Ok(distinct(binder.catalog, &binder.columns, both, columns));
    }
    let (groups, [left, right]) = count_sides(binder.catalog, &mut binder.columns, operation);
    let number = |value| constant(Datum::Int8(value), oid::INT8);
    let ty = SqlType::new(oid::INT8);
    let copies = if kind == SetKind::Intersect {
        Expr::Extreme { greatest: false, arguments: vec![left, right], ty }
    } else if all {
        apply_operator(binder, "-", Some(left), right, 0)?
    } else {
        unless(apply_operator(binder, ">", Some(right), number(0), 0)?, left)
    };
    if !all {
        return Ok(groups.filtered(vec![apply_operator(binder, ">", Some(copies), number(0), 0)?]));
    }
    let series = SetCall {
        function: tables::function(GENERATE_SERIES).expect("the function is built in").into(),
        arguments: vec![number(1), copies],
        argument_types: vec![oid::INT8; 2],
        columns: vec![ty],
    };
    let calls = vec![(binder.columns.add("copy", ty), series)];
    Ok(Logical::ProjectSet { input: Box::new(groups), calls })
}

/// Groups the rows of a UNION ALL of two inputs. Each group has the values of one row of the left
/// input. Also returns the number of its rows from each input.
fn count_sides(
    catalog: &dyn CatalogView,
    columns: &mut Columns,
    mut operation: SetOperation,
) -> (Logical, [Expr; 2]) {
    for (side, (input, own)) in operation.inputs.iter_mut().enumerate() {
        let id = columns.add("is_left", SqlType::new(oid::BOOL));
        let item = (id, constant(Datum::Bool(side == 0), oid::BOOL));
        *input = std::mem::replace(input, Logical::one_row()).projected(vec![item]);
        own.push(id);
    }
    let side = columns.add("is_left", SqlType::new(oid::BOOL));
    let is_left = columns.column(side);
    let (mut keys, mut aggregates) = (Vec::new(), Vec::new());
    for id in &mut operation.columns {
        let (output, ty) = (*id, columns.facts[*id].ty);
        *id = columns.add("value", ty);
        let key = equality_key(catalog, columns.column(*id));
        keys.push((columns.add("key", type_of(&key)), key));
        let value = aggregate(ANY_VALUE, vec![columns.column(*id)], Some(is_left.clone()));
        aggregates.push((output, value));
    }
    operation.columns.push(side);
    let counts = [is_left.clone(), Expr::Not(Box::new(is_left))].map(|filter| {
        let id = columns.add("count", SqlType::new(oid::INT8));
        aggregates.push((id, aggregate(COUNT_ROWS, Vec::new(), Some(filter))));
        columns.column(id)
    });
    let (input, sets) =
        (Logical::SetOperation(Box::new(operation)), vec![(0..keys.len()).collect()]);
    let groups = Aggregation { input, keys, sets, aggregates, mask: None, failed: None };
    (Logical::Aggregate(Box::new(groups)), counts)
}
