//! Rows as values: expanding `t.*` and `(x).*` in lists, and comparing composite values.

use functions::CastContext;
use syntax::ast;
use types::{SqlResult, SqlType, oid, sqlstate};

use super::calls::anonymous_record_fields;
use super::coerce::{coerce, composite_fields, display_type, try_coerce};
use super::expressions::{bind_expr, evaluate_once, location_of};
use super::from::expand_star;
use super::operators::apply_operator;
use super::scope::ScopeColumn;
use super::subqueries::bind_row_subquery;
use super::{Binder, error};
use crate::CatalogView;
use crate::expression::Expr;
use crate::walk::type_of;

/// A value for a column of INSERT or UPDATE.
pub struct ColumnValue {
    /// The value to assign. `None` stands for DEFAULT.
    pub value: Option<Expr>,
    pub location: u32,
}

/// Returns the fields of a `ROW(…)` constructor, or `None` for any other expression. A comparison
/// is done field by field only if both operands are such constructors. Other rows are compared as
/// whole records, in which NULLs count as equal.
pub fn constructor_fields(expr: &Expr) -> Option<&Vec<Expr>> {
    let Expr::Row { fields, ty } = expr else { return None };
    (ty.oid == oid::RECORD && ty.modifier < 0).then_some(fields)
}

/// Expands a list item that ends in `*`. Returns `None` for other items.
pub(super) fn star_columns(
    binder: &mut Binder<'_>,
    item: &ast::Expr,
) -> SqlResult<Option<Vec<ScopeColumn>>> {
    if let ast::Expr::ColumnRef(reference) = item
        && reference.star
    {
        return expand_star(binder, reference).map(Some);
    }
    let ast::Expr::Indirection(indirection) = item else { return Ok(None) };
    let [steps @ .., ast::IndirectionStep::Star { .. }] = indirection.steps.as_slice() else {
        return Ok(None);
    };
    let row = if steps.is_empty() {
        bind_expr(binder, &indirection.base)?
    } else {
        let shorter = ast::Indirection { base: indirection.base.clone(), steps: steps.to_vec() };
        bind_expr(binder, &ast::Expr::Indirection(Box::new(shorter)))?
    };
    all_fields(binder.catalog, &row, location_of(item)).map(Some)
}

/// Returns the names and types of the fields of `row`. Its type must be a composite type, a domain
/// over a composite type, or a record whose fields are known.
pub(super) fn fields_of(catalog: &dyn CatalogView, row: &Expr) -> Option<Vec<(String, SqlType)>> {
    let base = functions::type_catalog::base_type(catalog.types(), type_of(row).oid);
    let Some(mut fields) = composite_fields(catalog, base) else {
        return anonymous_record_fields(row);
    };
    // The fields of a function's row variable also have the collations that order by bytes.
    if matches!(row, Expr::Parameter { .. })
        && let Some(declared) = catalog.user_type_by_oid(base)
    {
        for (name, ty) in &mut fields {
            let own = declared.collation_of(name).and_then(functions::collations::by_name);
            ty.collation = own.map_or(ty.collation, types::Collation::Implicit);
        }
    }
    Some(fields)
}

pub(super) fn all_fields(
    catalog: &dyn CatalogView,
    row: &Expr,
    location: u32,
) -> SqlResult<Vec<ScopeColumn>> {
    let Some(fields) = fields_of(catalog, row) else {
        let message = match type_of(row).oid {
            oid::RECORD => "record type has not been registered".to_owned(),
            ty => format!("type {} is not composite", display_type(catalog, ty)),
        };
        return Err(error(sqlstate::WRONG_OBJECT_TYPE, message, location));
    };
    let columns = fields.into_iter().enumerate().map(|(index, (name, ty))| ScopeColumn {
        name,
        expr: Expr::Field { operand: Box::new(row.clone()), index, ty },
    });
    Ok(columns.collect())
}

/// Binds a list of values, in which an item may be DEFAULT or may end in `*`.
pub(super) fn bind_column_values(
    binder: &mut Binder<'_>,
    list: &[ast::Expr],
) -> SqlResult<Vec<ColumnValue>> {
    let mut given = Vec::with_capacity(list.len());
    for item in list {
        match star_columns(binder, item)? {
            Some(columns) => {
                let location = location_of(item);
                given.extend(
                    columns
                        .into_iter()
                        .map(|column| ColumnValue { value: Some(column.expr), location }),
                );
            }
            None => given.push(bind_column_value(binder, item)?),
        }
    }
    Ok(given)
}

pub(super) fn bind_column_value(
    binder: &mut Binder<'_>,
    item: &ast::Expr,
) -> SqlResult<ColumnValue> {
    let value = if matches!(item, ast::Expr::Default { .. }) {
        None
    } else {
        Some(bind_expr(binder, item)?)
    };
    Ok(ColumnValue { value, location: location_of(item) })
}

/// Coerces a literal or row constructor to the field types of `other`, the composite value that
/// it is compared with.
pub(super) fn coerce_like_record(
    binder: &mut Binder<'_>,
    operand: Expr,
    other: &Expr,
    location: u32,
) -> SqlResult<Expr> {
    let other_type = type_of(other).oid;
    if other_type != oid::RECORD && other_type < oid::FIRST_USER_OID {
        return Ok(operand);
    }
    let Some(wanted) = fields_of(binder.catalog, other) else { return Ok(operand) };
    if type_of(&operand).oid == oid::UNKNOWN {
        return coerce(binder, operand, other_type, location);
    }
    let Some(given) = constructor_fields(&operand).filter(|given| given.len() == wanted.len())
    else {
        return Ok(operand);
    };
    let mut fields = Vec::with_capacity(given.len());
    for (field, (_, ty)) in given.iter().zip(wanted) {
        let cast = try_coerce(
            binder,
            field.clone(),
            SqlType::new(ty.oid),
            CastContext::Implicit,
            location,
        )?;
        fields.push(cast.unwrap_or_else(|| field.clone()));
    }
    Ok(Expr::Row { fields, ty: SqlType::new(oid::RECORD) })
}

/// Rejects a comparison of records whose fields differ in number or type.
pub(super) fn check_comparable(
    catalog: &dyn CatalogView,
    left: &Expr,
    right: &Expr,
) -> SqlResult<()> {
    let (Some(left), Some(right)) = (fields_of(catalog, left), fields_of(catalog, right)) else {
        return Ok(());
    };
    let reject = |message: String| Err(error(sqlstate::DATATYPE_MISMATCH, message, 0));
    if left.len() != right.len() {
        return reject("cannot compare record types with different numbers of columns".to_owned());
    }
    let family = |ty: SqlType| match functions::type_catalog::base_type(catalog.types(), ty.oid) {
        oid::INT2 | oid::INT4 => oid::INT8,
        oid::VARCHAR | oid::NAME => oid::TEXT,
        base if composite_fields(catalog, base).is_some() => oid::RECORD,
        base => base,
    };
    for (number, (left, right)) in (1..).zip(left.iter().zip(&right)) {
        if family(left.1) != family(right.1) {
            let (left, right) =
                (display_type(catalog, left.1.oid), display_type(catalog, right.1.oid));
            return reject(format!(
                "cannot compare dissimilar column types {left} and {right} at record column {number}"
            ));
        }
    }
    Ok(())
}

/// Binds a comparison of a row with a subquery, such as `(a, b) = (SELECT x, y …)`.
pub(super) fn compare_row_with_subquery(
    binder: &mut Binder<'_>,
    operator: &ast::OperatorExpr,
    left: Expr,
    query: &ast::Query,
) -> SqlResult<Expr> {
    let (row, types) = bind_row_subquery(binder, query)?;
    let width = constructor_fields(&left).map_or(1, Vec::len);
    super::subqueries::check_width(width, types.len(), operator.location)?;
    evaluate_once(binder, row, |binder, row| {
        let fields = types.into_iter().enumerate().map(|(index, ty)| Expr::Field {
            operand: Box::new(row.clone()),
            index,
            ty,
        });
        let right = Expr::Row { fields: fields.collect(), ty: SqlType::new(oid::RECORD) };
        apply_operator(binder, &operator.name, Some(left), right, operator.location)
    })
}
