//! Binds the SET clause of UPDATE, ON CONFLICT and MERGE.

use std::sync::Arc;

use catalog::{Generated, Relation};
use syntax::ast;
use types::{SqlError, SqlResult, sqlstate};

use super::coerce::coerce_for_assignment;
use super::expressions::location_of;
use super::insert::target_column;
use super::partial_assignment::bind_partial_assignment;
use super::records::{ColumnValue, bind_column_value, bind_column_values};
use super::scope::Clause;
use super::subqueries::bind_row_subquery;
use super::target::bind_default;
use super::view_writes::{
    ViewWrite, WritableView, bind_view_row, require_view_writes, written_position,
};
use super::{Binder, error, unsupported};
use crate::expression::Expr;
use crate::logical::{ColumnId, column_type};
use crate::plan::Access;
use crate::walk::type_of;

const MAXIMUM_DIMENSIONS: usize = 6;

/// Binds a SET clause. Returns column positions with their new values, in evaluation order. `old`
/// is the id of the first column of the row being updated.
pub(super) fn bind_assignments(
    binder: &mut Binder<'_>,
    named: &Arc<Relation>,
    through: Option<&WritableView>,
    assignments: &[ast::Assignment],
    old: ColumnId,
) -> SqlResult<Vec<(usize, Expr)>> {
    let relation = through.map_or(named, |through| &through.base);
    let row = through.map(|through| bind_view_row(binder, through, old)).transpose()?;
    let mut bound: Vec<(usize, Expr)> = Vec::with_capacity(assignments.len());
    let (mut subqueries, mut written) = (Vec::new(), Vec::new());
    binder.privileges.require(named, Access::Update);
    for assignment in assignments {
        limits::check();
        let (targets, values) = binder.in_clause(Clause::UpdateSet, |binder| {
            bind_set_item(binder, assignment, &mut subqueries)
        })?;
        for (target, given) in targets.iter().zip(values) {
            let place = target_column(named, target)?;
            binder.privileges.require_written_columns(named.oid, Access::Update, &[place]);
            let position = written_position(named, row.as_ref(), target, ViewWrite::Update)?;
            written.push(place);
            let column = &relation.columns[position];
            if !is_assigned(column, &given)? {
                continue;
            }
            let earlier = bound
                .iter()
                .position(|known| known.0 == position)
                .map(|earlier| bound.remove(earlier).1);
            if earlier.is_some() && target.indirection.is_empty() {
                return Err(assigned_twice(&column.name));
            }
            let value = match given.value {
                None => {
                    reject_partial_default(target)?;
                    // For `SET column = DEFAULT` through a view, use the view's default. An
                    // identity column or a generated column always uses the base table's
                    // definition.
                    if column.generated == Generated::No {
                        bind_default(binder, named, place)?
                    } else {
                        bind_default(binder, relation, position)?
                    }
                }
                Some(value) if target.indirection.is_empty() => {
                    coerce_to_column(binder, value, column, given.location)?
                }
                Some(value) => {
                    let base = earlier.unwrap_or_else(|| binder.columns.column(old + position));
                    let steps = (target.indirection.as_slice(), target.location);
                    bind_partial_assignment(
                        binder,
                        base,
                        column_type(column),
                        steps,
                        value,
                        (&column.name, given.location),
                    )?
                }
            };
            bound.push((position, value));
        }
    }
    if let (Some(through), Some(row)) = (through, &row) {
        require_view_writes(binder, through, row, Access::Update, &written);
    }
    // PostgreSQL computes the new values in the order of the table's columns.
    bound.sort_by_key(|assignment| assignment.0);
    // The subqueries of `SET (a, b) = (SELECT …)` must run only once. Attach them to the first
    // assigned value, which stores each result in a parameter slot. The later values read the
    // results from these slots.
    if let Some((_, first)) = bound.first_mut() {
        for (slot, value) in subqueries {
            binder.nesting.add_node()?;
            let body = Box::new(std::mem::replace(first, Expr::And(Vec::new())));
            *first = Expr::Let { slot, value: Box::new(value), body };
        }
    }
    Ok(bound)
}

/// Binds one SET item of an UPDATE, and returns its target columns and values. For `(a, b) =
/// (SELECT …)`, the subquery is added to `subqueries`, together with the parameter slot that will
/// hold its result.
fn bind_set_item<'s>(
    binder: &mut Binder<'_>,
    assignment: &'s ast::Assignment,
    subqueries: &mut Vec<(usize, Expr)>,
) -> SqlResult<(&'s [ast::TargetColumn], Vec<ColumnValue>)> {
    let (targets, source, start) = match assignment {
        ast::Assignment::Column { target, value } => {
            return Ok((std::slice::from_ref(target), vec![bind_column_value(binder, value)?]));
        }
        ast::Assignment::Columns { targets, source, location } => {
            (targets.as_slice(), source, *location)
        }
    };
    let location = location_of(source);
    let values = match source {
        ast::Expr::Row { fields, .. } => bind_column_values(binder, fields)?,
        ast::Expr::Subquery(subquery) if subquery.kind == ast::SubqueryKind::Scalar => {
            let (row, types) = bind_row_subquery(binder, &subquery.query)?;
            let slot = binder.columns.slot();
            let operand = Box::new(Expr::ExecParameter { id: slot, ty: type_of(&row) });
            subqueries.push((slot, row));
            let fields = types.into_iter().enumerate().map(|(index, ty)| Expr::Field {
                operand: operand.clone(),
                index,
                ty,
            });
            fields.map(|field| ColumnValue { value: Some(field), location }).collect()
        }
        single if targets.len() == 1 => vec![bind_column_value(binder, single)?],
        _ => {
            let message =
                "source for a multiple-column UPDATE item must be a sub-SELECT or ROW() expression";
            return Err(unsupported(message, start));
        }
    };
    if values.len() != targets.len() {
        return Err(error(
            sqlstate::SYNTAX_ERROR,
            "number of columns does not match number of values",
            location,
        ));
    }
    Ok((targets, values))
}

/// Whether an UPDATE's SET clause writes `given` to the column. Fails if the column accepts only
/// DEFAULT and `given` is another value. For DEFAULT, returns true for a GENERATED ALWAYS identity
/// column, and false for a generated column, whose value is computed later.
fn is_assigned(column: &catalog::Column, given: &ColumnValue) -> SqlResult<bool> {
    let kind = match column.generated {
        Generated::No | Generated::IdentityByDefault => return Ok(true),
        Generated::IdentityAlways => "an identity column defined as GENERATED ALWAYS",
        Generated::Stored | Generated::Virtual => "a generated column",
    };
    if given.value.is_none() {
        return Ok(column.generated == Generated::IdentityAlways);
    }
    let name = &column.name;
    let message = format!("column \"{name}\" can only be updated to DEFAULT");
    Err(error(sqlstate::GENERATED_ALWAYS, message, 0)
        .detail(format!("Column \"{name}\" is {kind}.")))
}

/// Coerces the value that a statement assigns to a whole column. A mismatch names PostgreSQL's
/// routine, by which drivers know to prepare the statement again after the column's type has changed.
pub(super) fn coerce_to_column(
    binder: &mut Binder<'_>,
    value: Expr,
    column: &catalog::Column,
    location: u32,
) -> SqlResult<Expr> {
    let coerced = coerce_for_assignment(binder, value, column_type(column), &column.name, location);
    coerced.map_err(|failure| match failure.sqlstate() == sqlstate::DATATYPE_MISMATCH {
        true => failure.routine("transformAssignedExpr"),
        false => failure,
    })
}

pub fn assigned_twice(column: &str) -> SqlError {
    error(sqlstate::SYNTAX_ERROR, format!("multiple assignments to same column \"{column}\""), 0)
}

/// Rejects DEFAULT for a field or array element: only whole columns have defaults.
pub fn reject_partial_default(target: &ast::TargetColumn) -> SqlResult<()> {
    let what = match target.indirection.first() {
        None => return Ok(()),
        Some(ast::IndirectionStep::Field { .. } | ast::IndirectionStep::Star { .. }) => {
            "a subfield"
        }
        Some(ast::IndirectionStep::Index(_) | ast::IndirectionStep::Slice { .. }) => {
            "an array element"
        }
    };
    Err(unsupported(format!("cannot set {what} to DEFAULT"), target.location))
}

pub fn check_dimensions(subscripts: usize) -> SqlResult<()> {
    if subscripts <= MAXIMUM_DIMENSIONS {
        return Ok(());
    }
    let message = format!(
        "number of array dimensions ({subscripts}) exceeds the maximum allowed ({MAXIMUM_DIMENSIONS})"
    );
    Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message))
}
