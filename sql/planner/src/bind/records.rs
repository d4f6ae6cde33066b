//! Rows as values: expanding `t.*` and `(x).*` in lists, and comparing composite values.

use functions::CastContext;
use syntax::ast;
use types::{SqlResult, SqlType, oid, sqlstate};

use super::expressions::location_of;
use super::scope::ScopeColumn;
use super::{Binder, error};
use crate::expression::Expr;
use crate::walk::type_of;

/// A value for a column of INSERT or UPDATE.
pub struct Given {
    /// `None` is DEFAULT.
    pub value: Option<Expr>,
    pub location: u32,
}

/// The fields of `ROW(…)`. Only two of these compare field by field; in other rows NULLs are equal.
pub fn constructor_fields(expr: &Expr) -> Option<&Vec<Expr>> {
    let Expr::Row { fields, ty } = expr else { return None };
    (ty.oid == oid::RECORD && ty.modifier < 0).then_some(fields)
}

impl Binder<'_> {
    /// The columns that an item of a list stands for, if it ends in a star.
    pub(super) fn star_columns(&mut self, item: &ast::Expr) -> SqlResult<Option<Vec<ScopeColumn>>> {
        if let ast::Expr::ColumnRef(reference) = item
            && reference.star
        {
            return self.expand_star(reference).map(Some);
        }
        let ast::Expr::Indirection(indirection) = item else { return Ok(None) };
        let [steps @ .., ast::IndirectionStep::Star { .. }] = indirection.steps.as_slice() else {
            return Ok(None);
        };
        let row = if steps.is_empty() {
            self.expr(&indirection.base)?
        } else {
            let shorter =
                ast::Indirection { base: indirection.base.clone(), steps: steps.to_vec() };
            self.expr(&ast::Expr::Indirection(Box::new(shorter)))?
        };
        self.all_fields(&row, location_of(item)).map(Some)
    }

    /// Names and types of the fields of a composite value, of a domain over one, or of a record of known shape.
    pub(super) fn fields_of(&self, row: &Expr) -> Option<Vec<(String, SqlType)>> {
        let base = functions::type_catalog::base_type(self.catalog.types(), type_of(row).oid);
        self.composite_fields(base).or_else(|| self.set_fields(row))
    }

    pub(super) fn all_fields(&self, row: &Expr, location: u32) -> SqlResult<Vec<ScopeColumn>> {
        let Some(fields) = self.fields_of(row) else {
            let message = match type_of(row).oid {
                oid::RECORD => "record type has not been registered".to_owned(),
                ty => format!("type {} is not composite", self.type_name(ty)),
            };
            return Err(error(sqlstate::WRONG_OBJECT_TYPE, message, location));
        };
        let columns = fields.into_iter().enumerate().map(|(index, (name, ty))| ScopeColumn {
            name,
            expr: Expr::Field { operand: Box::new(row.clone()), index, ty },
        });
        Ok(columns.collect())
    }

    /// Binds a list of values that may hold DEFAULT and stars.
    pub(super) fn given_values(&mut self, list: &[ast::Expr]) -> SqlResult<Vec<Given>> {
        let mut given = Vec::with_capacity(list.len());
        for item in list {
            match self.star_columns(item)? {
                Some(columns) => {
                    let location = location_of(item);
                    given.extend(
                        columns
                            .into_iter()
                            .map(|column| Given { value: Some(column.expr), location }),
                    );
                }
                None => given.push(self.given_value(item)?),
            }
        }
        Ok(given)
    }

    pub(super) fn given_value(&mut self, item: &ast::Expr) -> SqlResult<Given> {
        let value =
            if matches!(item, ast::Expr::Default { .. }) { None } else { Some(self.expr(item)?) };
        Ok(Given { value, location: location_of(item) })
    }

    /// An operand of a comparison with `other`: a literal or row constructor takes the field types of a composite value.
    pub(super) fn like_record(
        &mut self,
        operand: Expr,
        other: &Expr,
        location: u32,
    ) -> SqlResult<Expr> {
        let other_type = type_of(other).oid;
        if other_type != oid::RECORD && other_type < oid::FIRST_USER_OID {
            return Ok(operand);
        }
        let Some(wanted) = self.fields_of(other) else { return Ok(operand) };
        if type_of(&operand).oid == oid::UNKNOWN {
            return self.coerce(operand, other_type, location);
        }
        let Some(given) = constructor_fields(&operand).filter(|given| given.len() == wanted.len())
        else {
            return Ok(operand);
        };
        let mut fields = Vec::with_capacity(given.len());
        for (field, (_, ty)) in given.iter().zip(wanted) {
            let cast = self.try_coerce(
                field.clone(),
                SqlType::new(ty.oid),
                CastContext::Implicit,
                location,
            )?;
            fields.push(cast.unwrap_or_else(|| field.clone()));
        }
        Ok(Expr::Row { fields, ty: SqlType::new(oid::RECORD) })
    }

    /// Records compare only if their fields do.
    pub(super) fn check_comparable(&self, left: &Expr, right: &Expr) -> SqlResult<()> {
        let (Some(left), Some(right)) = (self.fields_of(left), self.fields_of(right)) else {
            return Ok(());
        };
        let refuse = |message: String| Err(error(sqlstate::DATATYPE_MISMATCH, message, 0));
        if left.len() != right.len() {
            return refuse(
                "cannot compare record types with different numbers of columns".to_owned(),
            );
        }
        let family =
            |ty: SqlType| match functions::type_catalog::base_type(self.catalog.types(), ty.oid) {
                oid::INT2 | oid::INT4 => oid::INT8,
                oid::VARCHAR | oid::NAME => oid::TEXT,
                base if self.composite_fields(base).is_some() => oid::RECORD,
                base => base,
            };
        for (number, (left, right)) in (1..).zip(left.iter().zip(&right)) {
            if family(left.1) != family(right.1) {
                let (left, right) = (self.type_name(left.1.oid), self.type_name(right.1.oid));
                return refuse(format!(
                    "cannot compare dissimilar column types {left} and {right} at record column {number}"
                ));
            }
        }
        Ok(())
    }

    /// `(a, b) = (SELECT x, y …)`.
    pub(super) fn row_against_query(
        &mut self,
        operator: &ast::OperatorExpr,
        left: Expr,
        query: &ast::Query,
    ) -> SqlResult<Expr> {
        let (row, types) = self.row_subquery(query)?;
        let width = constructor_fields(&left).map_or(1, Vec::len);
        super::subqueries::check_width(width, types.len(), operator.location)?;
        self.shared(row, |binder, row| {
            let fields = types.into_iter().enumerate().map(|(index, ty)| Expr::Field {
                operand: Box::new(row.clone()),
                index,
                ty,
            });
            let right = Expr::Row { fields: fields.collect(), ty: SqlType::new(oid::RECORD) };
            binder.operator(&operator.name, Some(left), right, operator.location)
        })
    }
}
