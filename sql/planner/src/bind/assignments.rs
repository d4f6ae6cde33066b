//! SET of UPDATE, ON CONFLICT and MERGE.

use std::sync::Arc;

use catalog::{Generated, Relation};
use syntax::ast;
use types::{SqlError, SqlResult, sqlstate};

use super::expressions::location_of;
use super::records::Given;
use super::scope::Clause;
use super::view_writes::{ViewWrite, WritableView};
use super::{Binder, error, unsupported};
use crate::expression::Expr;
use crate::logical::{ColumnId, column_type};
use crate::plan::Access;
use crate::walk::type_of;

const MAXIMUM_DIMENSIONS: usize = 6;

impl Binder<'_> {
    /// Positions in the table with their new values, to be evaluated in this order. The old row begins at column `old`.
    pub(super) fn assignments(
        &mut self,
        named: &Arc<Relation>,
        through: Option<&WritableView>,
        assignments: &[ast::Assignment],
        old: ColumnId,
    ) -> SqlResult<Vec<(usize, Expr)>> {
        let relation = through.map_or(named, |through| &through.base);
        let row = through.map(|through| self.view_row(through, old)).transpose()?;
        let mut bound: Vec<(usize, Expr)> = Vec::with_capacity(assignments.len());
        let (mut subqueries, mut written) = (Vec::new(), Vec::new());
        self.uses(named, Access::Update);
        for assignment in assignments {
            let (targets, values) = self.in_clause(Clause::UpdateSet, |binder| {
                binder.assigned_values(assignment, &mut subqueries)
            })?;
            for (target, given) in targets.iter().zip(values) {
                let place = self.target_column(named, target)?;
                self.writes_columns(named.oid, Access::Update, &[place]);
                let position =
                    self.written_position(named, row.as_ref(), target, ViewWrite::Update)?;
                written.push(position);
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
                        refuse_partial_default(target)?;
                        // A view has its own defaults, but no identity.
                        if column.generated == Generated::No {
                            self.default_of(named, place)?
                        } else {
                            self.default_of(relation, position)?
                        }
                    }
                    Some(value) if target.indirection.is_empty() => {
                        self.assign(value, column_type(column), &column.name, given.location)?
                    }
                    Some(value) => {
                        let base = earlier.unwrap_or_else(|| self.columns.column(old + position));
                        let steps = (target.indirection.as_slice(), target.location);
                        self.part_of_target(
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
            self.writes_through(through, row, Access::Update, &written);
        }
        // The first value runs the subqueries. Their slots keep the results for the others.
        if let Some((_, first)) = bound.first_mut() {
            for (slot, value) in subqueries {
                self.lengthen()?;
                let body = Box::new(std::mem::replace(first, Expr::And(Vec::new())));
                *first = Expr::Let { slot, value: Box::new(value), body };
            }
        }
        Ok(bound)
    }

    /// The columns and values of one item of SET. A subquery for several columns is added to `subqueries` with its slot.
    fn assigned_values<'s>(
        &mut self,
        assignment: &'s ast::Assignment,
        subqueries: &mut Vec<(usize, Expr)>,
    ) -> SqlResult<(&'s [ast::TargetColumn], Vec<Given>)> {
        let (targets, source, start) = match assignment {
            ast::Assignment::Column { target, value } => {
                return Ok((std::slice::from_ref(target), vec![self.given_value(value)?]));
            }
            ast::Assignment::Columns { targets, source, location } => {
                (targets.as_slice(), source, *location)
            }
        };
        let location = location_of(source);
        let values = match source {
            ast::Expr::Row { fields, .. } => self.given_values(fields)?,
            ast::Expr::Subquery(subquery) if subquery.kind == ast::SubqueryKind::Scalar => {
                let (row, types) = self.row_subquery(&subquery.query)?;
                let slot = self.columns.slot();
                let operand = Box::new(Expr::ExecParameter { id: slot, ty: type_of(&row) });
                subqueries.push((slot, row));
                let fields = types.into_iter().enumerate().map(|(index, ty)| Expr::Field {
                    operand: operand.clone(),
                    index,
                    ty,
                });
                fields.map(|field| Given { value: Some(field), location }).collect()
            }
            single if targets.len() == 1 => vec![self.given_value(single)?],
            _ => {
                let message = "source for a multiple-column UPDATE item must be a sub-SELECT or ROW() expression";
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
}

/// Whether SET writes the column. A generated column accepts only DEFAULT and is computed later.
fn is_assigned(column: &catalog::Column, given: &Given) -> SqlResult<bool> {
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

pub fn assigned_twice(column: &str) -> SqlError {
    error(sqlstate::SYNTAX_ERROR, format!("multiple assignments to same column \"{column}\""), 0)
}

/// Only whole columns have defaults.
pub fn refuse_partial_default(target: &ast::TargetColumn) -> SqlResult<()> {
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
