//! Binds `x IN (a, b, …)`. A long list is bound without recursion.

use functions::type_catalog::array_type;
use functions::{CastContext, common_type, find_cast};
use syntax::ast;
use types::{SqlResult, oid, sqlstate};

use super::coerce::coerce;
use super::collations::list_collation;
use super::expressions::{bind_expr, location_of};
use super::key_formats::{compared_type, equality_format, has_field_collations};
use super::operators::{apply_any_all, apply_operator, resolve_equality};
use super::qualified_name::QualifiedName;
use super::{Binder, error};
use crate::expression::Expr;
use crate::walk::{self, is_constant, type_of};
use crate::{CatalogView, sort_keys};

pub(super) fn bind_in_list(binder: &mut Binder<'_>, list: &ast::InListExpr) -> SqlResult<Expr> {
    let operand = bind_expr(binder, &list.expr)?;
    let mut items = Vec::with_capacity(list.list.len());
    for item in &list.list {
        items.push(bind_expr(binder, item)?);
    }
    let reads_column = |item: &Expr| !walk::all_columns(item, &|_| false);
    if items.len() == 1 || !items.iter().any(reads_column) || !walk::is_repeatable(&operand) {
        return compare_with_list(binder, operand, items, list);
    }
    // Compare the operand separately with each list item that reads a column, and with all the
    // other items as one list. PostgreSQL does the same, and index predicates are stored in this
    // form.
    let (columns, constants): (Vec<_>, Vec<_>) =
        items.into_iter().zip(list.list.iter().cloned()).partition(|item| reads_column(&item.0));
    let mut tests = Vec::new();
    if !constants.is_empty() {
        let (items, written) = constants.into_iter().unzip();
        let rest = ast::InListExpr { list: written, expr: list.expr.clone(), ..*list };
        tests.push(compare_with_list(binder, operand.clone(), items, &rest)?);
    }
    for (item, _) in columns {
        tests.push(compare_with_list(binder, operand.clone(), vec![item], list)?);
    }
    Ok(if list.negated { Expr::And(tests) } else { Expr::Or(tests) })
}

fn compare_with_list(
    binder: &mut Binder<'_>,
    operand: Expr,
    mut items: Vec<Expr>,
    list: &ast::InListExpr,
) -> SqlResult<Expr> {
    let location = list.location;
    if items.len() == 1
        && let Some(item) = items.pop()
    {
        let name = if list.negated { "<>" } else { "=" };
        return apply_operator(binder, name, Some(operand), item, location);
    }
    let rows = matches!(operand, Expr::Row { .. })
        || items.iter().any(|item| matches!(item, Expr::Row { .. }));
    if !rows {
        let mut members = vec![type_of(&operand).oid];
        members.extend(items.iter().map(|item| type_of(item).oid));
        // If the members have a common type, resolve the operator once for the whole list.
        if let Ok(common) = common_type(binder.catalog.types(), &members, "IN")
            && array_type(binder.catalog.types(), common) != 0
            && common != oid::RECORD
            && members.iter().all(|member| converts_implicitly(binder.catalog, *member, common))
        {
            // Parse untyped literals as the list's common type, not as the operator's input type.
            // The two can differ: for example, `regclass` values are compared with the `=` operator
            // of `oid`.
            for (item, syntax) in items.iter_mut().zip(&list.list) {
                if type_of(item).oid == oid::UNKNOWN && common != oid::VARCHAR {
                    *item = coerce(binder, item.clone(), common, location_of(syntax))?;
                }
            }
            if common == oid::TID {
                let array = Expr::Array { elements: items, element: common, nested: false };
                let name = if list.negated { "<>" } else { "=" };
                return apply_any_all(
                    binder,
                    QualifiedName::unqualified(name),
                    operand,
                    array,
                    list.negated,
                    location,
                );
            }
            return build_in_list(binder, operand, items, common, list);
        }
    }
    let mut tests = Vec::with_capacity(items.len());
    let name = if list.negated { "<>" } else { "=" };
    for item in items {
        tests.push(apply_operator(binder, name, Some(operand.clone()), item, location)?);
    }
    Ok(if list.negated { Expr::And(tests) } else { Expr::Or(tests) })
}

fn converts_implicitly(catalog: &dyn CatalogView, from: types::Oid, to: types::Oid) -> bool {
    from == to
        || from == oid::UNKNOWN
        || find_cast(catalog.types(), from, to, CastContext::Implicit).is_some()
}

fn build_in_list(
    binder: &mut Binder<'_>,
    operand: Expr,
    items: Vec<Expr>,
    common: types::Oid,
    list: &ast::InListExpr,
) -> SqlResult<Expr> {
    let compared: Vec<&Expr> = std::iter::once(&operand).chain(&items).collect();
    let collation = list_collation(binder.catalog, "=", &compared)?;
    let mut types = compared.iter().map(|value| compared_type(binder.catalog, value));
    let record = types.find(|ty| has_field_collations(binder.catalog, *ty));
    let ty = record.unwrap_or(types::SqlType::new(common).collated(collation));
    if let Some(format) = equality_format(binder.catalog, ty) {
        let mut key = |value| -> SqlResult<Expr> {
            Ok(sort_keys::sort_key(coerce(binder, value, common, list.location)?, &format))
        };
        let operand = key(operand)?;
        let items = items.into_iter().map(key).collect::<SqlResult<Vec<Expr>>>()?;
        return build_in_list_as(binder, operand, items, oid::BYTEA, list);
    }
    let sample = Expr::Constant { value: types::Datum::Null, ty: types::SqlType::new(common) };
    let (operand, sample, equal) = resolve_equality(binder, operand, sample, list.location)?;
    let wanted = type_of(&sample).oid;
    let own = type_of(&operand).oid;
    if own != wanted && converts_implicitly(binder.catalog, own, wanted) {
        // The IN list needs the same type on both sides, but `=` resolved to an operator with two
        // different operand types. Convert the operand to the items' type and resolve `=` again.
        let operand = coerce(binder, operand, wanted, list.location)?;
        return build_in_list_as(binder, operand, items, wanted, list);
    }
    let mut values = Vec::with_capacity(items.len());
    for (item, syntax) in items.into_iter().zip(&list.list) {
        values.push(coerce(binder, item, wanted, location_of(syntax))?);
    }
    if own != wanted {
        // Resolving `=` coerced the left operand of IN to a type that is wider than the type of the
        // list's items. This happens when an integer is compared with `real`, for example. Convert
        // the items to the wider type too.
        return build_in_list_as(binder, operand, values, own, list);
    }
    Ok(Expr::InList {
        operand: Box::new(operand),
        list: values.into(),
        equal,
        negated: list.negated,
    })
}

fn build_in_list_as(
    binder: &mut Binder<'_>,
    operand: Expr,
    items: Vec<Expr>,
    wanted: types::Oid,
    list: &ast::InListExpr,
) -> SqlResult<Expr> {
    let sample = Expr::Constant { value: types::Datum::Null, ty: types::SqlType::new(wanted) };
    let (operand, _, equal) = resolve_equality(binder, operand, sample, list.location)?;
    let mut values = Vec::with_capacity(items.len());
    for (item, syntax) in items.into_iter().zip(&list.list) {
        values.push(coerce(binder, item, wanted, location_of(syntax))?);
    }
    if values.is_empty() && is_constant(&operand) {
        return Err(error(sqlstate::SYNTAX_ERROR, "an empty list", list.location));
    }
    Ok(Expr::InList {
        operand: Box::new(operand),
        list: values.into(),
        equal,
        negated: list.negated,
    })
}
