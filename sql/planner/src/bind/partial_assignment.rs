//! Binds assignments to a field, element or slice of a column.

use syntax::ast;
use types::{SqlResult, SqlType, oid, sqlstate};

use super::calls::call_by_name;
use super::coerce::{
    coerce, coerce_for_assignment, composite_fields, display_type, domain_base, element_of,
    try_coerce, unknown_to_text,
};
use super::expressions::{bind_expr, bind_subscript, location_of};
use super::{Binder, error, unsupported};
use crate::expression::{AssignmentTarget, ElementAssignment, Expr, Subscript, SubscriptBounds};
use crate::walk::type_of;

/// Like [`assign_to_part`], but reports an unknown field at `place`, the position in the SQL text
/// where the assignment target starts.
pub(super) fn bind_partial_assignment(
    binder: &mut Binder<'_>,
    base: Expr,
    ty: SqlType,
    (steps, place): (&[ast::IndirectionStep], u32),
    value: Expr,
    (column, location): (&str, u32),
) -> SqlResult<Expr> {
    assign_to_part(binder, base, ty, steps, value, column, location).map_err(|mut failure| {
        if failure.sqlstate() == sqlstate::UNDEFINED_COLUMN {
            failure.fields_mut().location = (place > 0).then_some(place);
        }
        failure
    })
}

/// Binds `a[1] = v` or `a.b = v`. Returns the new value of the whole column.
fn assign_to_part(
    binder: &mut Binder<'_>,
    base: Expr,
    ty: SqlType,
    steps: &[ast::IndirectionStep],
    value: Expr,
    column: &str,
    location: u32,
) -> SqlResult<Expr> {
    binder.nesting.add_node()?;
    let Some(first) = steps.first() else {
        return coerce_for_assignment(binder, value, ty, column, location);
    };
    let container = domain_base(binder.catalog, ty);
    if container.oid != ty.oid {
        // Drop the domain check of an earlier assignment to the same column: only the final value
        // has to satisfy the domain.
        let base =
            if let Expr::DomainCheck(earlier) = &base { earlier.operand.clone() } else { base };
        let changed = assign_to_part(binder, base, container, steps, value, column, location)?;
        return coerce_for_assignment(binder, changed, ty, column, location);
    }
    if let ast::IndirectionStep::Field { name, location: at } = first {
        let Some(fields) = composite_fields(binder.catalog, ty.oid) else {
            return Err(error(
                sqlstate::DATATYPE_MISMATCH,
                format!(
                    "cannot assign to field \"{name}\" of column \"{column}\" because its type \
                     {} is not a composite type",
                    display_type(binder.catalog, ty.oid)
                ),
                *at,
            ));
        };
        let Some(index) = fields.iter().position(|field| field.0 == *name) else {
            return Err(error(
                sqlstate::UNDEFINED_COLUMN,
                format!(
                    "cannot assign to field \"{name}\" of column \"{column}\" because there is \
                     no such column in data type {}",
                    display_type(binder.catalog, ty.oid)
                ),
                *at,
            ));
        };
        let inner = Expr::Field { operand: Box::new(base.clone()), index, ty: fields[index].1 };
        let value =
            assign_to_part(binder, inner, fields[index].1, &steps[1..], value, column, location)?;
        let target = AssignmentTarget::Field {
            index,
            types: fields.iter().map(|field| field.1.oid).collect(),
        };
        return Ok(Expr::Assign(Box::new(ElementAssignment { base, target, value, ty })));
    }
    if let (oid::HSTORE, [ast::IndirectionStep::Index(key)]) = (ty.oid, steps) {
        let (key, text) = (bind_expr(binder, key)?, SqlType::new(oid::TEXT));
        let arguments = vec![
            base,
            coerce_for_assignment(binder, key, text, column, location)?,
            coerce_for_assignment(binder, value, text, column, location)?,
        ];
        return call_by_name(binder, "hstore_assign", arguments, location);
    }
    if ty.oid == oid::JSONB {
        return assign_to_json_part(binder, base, ty, steps, value, column, location);
    }
    assign_to_array_part(binder, base, ty, steps, value, column, location)
}

/// Binds an assignment to an element or slice of an array. Any `steps` after the subscripts, such
/// as `.field`, select a part of that element.
fn assign_to_array_part(
    binder: &mut Binder<'_>,
    base: Expr,
    ty: SqlType,
    steps: &[ast::IndirectionStep],
    value: Expr,
    column: &str,
    location: u32,
) -> SqlResult<Expr> {
    let element = element_of(binder.catalog, ty.oid);
    if element == 0 {
        return Err(error(
            sqlstate::DATATYPE_MISMATCH,
            format!(
                "cannot subscript type {} because it does not support subscripting",
                display_type(binder.catalog, ty.oid)
            ),
            location,
        ));
    }
    let mut subscripts = Vec::new();
    let mut slice = false;
    for step in steps {
        match step {
            ast::IndirectionStep::Index(index) => {
                subscripts.push(SubscriptBounds::Index(bind_subscript(binder, index)?));
            }
            ast::IndirectionStep::Slice { lower, upper } => {
                slice = true;
                let lower =
                    lower.as_ref().map(|bound| bind_subscript(binder, bound)).transpose()?;
                let upper =
                    upper.as_ref().map(|bound| bind_subscript(binder, bound)).transpose()?;
                subscripts.push(SubscriptBounds::Slice { lower, upper });
            }
            ast::IndirectionStep::Field { .. } => break,
            ast::IndirectionStep::Star { location } => {
                return Err(unsupported(
                    "row expansion via \"*\" is not supported here",
                    *location,
                ));
            }
        }
    }
    super::assignments::check_dimensions(subscripts.len())?;
    let wanted = SqlType::with_modifier(if slice { ty.oid } else { element }, ty.modifier);
    let value = match &steps[subscripts.len()..] {
        [] => coerce_for_assignment(binder, value, wanted, column, location)?,
        rest => {
            let old =
                Subscript { operand: base.clone(), subscripts: subscripts.clone(), ty: wanted };
            assign_to_part(
                binder,
                Expr::Subscript(Box::new(old)),
                wanted,
                rest,
                value,
                column,
                location,
            )?
        }
    };
    let target = AssignmentTarget::Subscripts { element, subscripts };
    Ok(Expr::Assign(Box::new(ElementAssignment { base, target, value, ty })))
}

/// Binds `d['a'][1] = v` on `jsonb`. A NULL column starts as an empty array if the first
/// subscript is an integer, otherwise as an empty object.
fn assign_to_json_part(
    binder: &mut Binder<'_>,
    base: Expr,
    ty: SqlType,
    steps: &[ast::IndirectionStep],
    value: Expr,
    column: &str,
    location: u32,
) -> SqlResult<Expr> {
    let mut subscripts = Vec::with_capacity(steps.len());
    let mut is_array = false;
    for step in steps {
        let ast::IndirectionStep::Index(index) = step else {
            return Err(error(
                sqlstate::DATATYPE_MISMATCH,
                "jsonb subscript does not support slices",
                location,
            ));
        };
        let at = location_of(index);
        let bound = bind_expr(binder, index)?;
        let bound = unknown_to_text(binder, bound, at)?;
        let wanted = match type_of(&bound).oid {
            oid::INT2 | oid::INT4 => oid::INT4,
            _ => oid::TEXT,
        };
        let source = display_type(binder.catalog, type_of(&bound).oid);
        let context = functions::CastContext::Implicit;
        let bound =
            try_coerce(binder, bound, SqlType::new(wanted), context, at)?.ok_or_else(|| {
                error(
                    sqlstate::DATATYPE_MISMATCH,
                    format!("subscript type {source} is not supported"),
                    at,
                )
                .hint("jsonb subscript must be coercible to either integer or text.")
            })?;
        is_array |= subscripts.is_empty() && wanted == oid::INT4;
        subscripts.push(SubscriptBounds::Index(bound));
    }
    let value = coerce_for_assignment(binder, value, ty, column, location)?;
    let empty = types::Datum::text(if is_array { "[]" } else { "{}" });
    let empty = Expr::Constant { value: empty, ty: SqlType::new(oid::UNKNOWN) };
    let empty = coerce(binder, empty, oid::JSONB, location)?;
    let base = Expr::Coalesce { arguments: vec![base, empty], ty };
    let target = AssignmentTarget::Subscripts { element: oid::JSONB, subscripts };
    Ok(Expr::Assign(Box::new(ElementAssignment { base, target, value, ty })))
}
