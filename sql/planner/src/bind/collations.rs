//! Derives the collation of expressions, and rewrites ordering under collations that do not order by
//! bytes.
//!
//! The collation is part of an expression's type ([`types::Collation`]). It originates in columns
//! and COLLATE clauses, and propagates through functions that return strings. Where strings are
//! ordered by language, they are replaced by [sort keys](crate::sort_keys). Equality compares bytes,
//! except under [nondeterministic](super::nondeterministic) collations.

use functions::collations;
use syntax::ast;
use types::{Collation, Datum, Oid, SqlError, SqlResult, SqlType, oid, sqlstate};

use super::calls::CoercedCall;
use super::coerce::{display_type, unknown_to_text};
use super::expressions::{bind_expr, constant, location_of};
use super::key_formats::{
    collation_of, compared_type, equality_format, has_field_collations, key_format, scalar_type,
    text_format,
};
use super::keyed_calls::use_sort_keys;
use super::locales::{locale_variant, text_search_comparison, text_search_key};
use super::record_names::{common_shape, is_anonymous};
use super::{Binder, error, unsupported};
use crate::expression::{Call, Cast, Expr, SortKey};
use crate::walk::{self, type_of};
use crate::{CatalogView, sort_keys};

pub(super) fn bind_collate(binder: &mut Binder<'_>, collate: &ast::CollateExpr) -> SqlResult<Expr> {
    let schema = collate.collation.schema();
    binder.origin.check_schema_usage(binder.catalog, schema, collate.location)?;
    let collation = find_collation(binder.catalog, &collate.collation, collate.location)?;
    let operand = bind_expr(binder, &collate.expr)?;
    let operand = unknown_to_text(binder, operand, location_of(&collate.expr))?;
    check_collatable(binder.catalog, type_of(&operand).oid, collation, collate.location)?;
    Ok(collated(operand, Collation::Explicit(collation)))
}

pub(super) fn find_collation(
    catalog: &dyn CatalogView,
    name: &ast::ObjectName,
    location: u32,
) -> SqlResult<Oid> {
    catalog.find_collation(name.schema(), name.name()).ok_or_else(|| {
        let name = name.parts.join(".");
        let message = format!("collation \"{name}\" for encoding \"UTF8\" does not exist");
        error(sqlstate::UNDEFINED_OBJECT, message, location)
    })
}

/// Fails unless a COLLATE clause can give this collation to the type.
pub(super) fn check_collatable(
    catalog: &dyn CatalogView,
    ty: Oid,
    collation: Oid,
    location: u32,
) -> SqlResult<()> {
    if !is_collatable(catalog, ty) {
        let message = format!("collations are not supported by type {}", display_type(catalog, ty));
        return Err(error(sqlstate::DATATYPE_MISMATCH, message, location));
    }
    if functions::type_catalog::base_type(catalog.types(), ty) == oid::CITEXT
        && collation != collations::DEFAULT
        && text_format(catalog, collation).is_some()
    {
        return Err(unsupported("ICU collations are not supported by type citext", location));
    }
    Ok(())
}

/// Whether the type, or its element type, is a string type.
pub(super) fn is_collatable(catalog: &dyn CatalogView, ty: Oid) -> bool {
    functions::type_catalog::category(catalog.types(), scalar_type(catalog, ty)) == 'S'
}

/// Derives the collation of a result from its operands.
pub(super) fn derive_collation<'e>(
    catalog: &dyn CatalogView,
    operands: impl IntoIterator<Item = &'e Expr>,
) -> SqlResult<Collation> {
    let mut found = Collation::Default;
    for operand in operands {
        let ty = type_of(operand);
        let own = collation_of(catalog, ty);
        if own == Collation::Default || !is_collatable(catalog, ty.oid) {
            continue;
        }
        found = combined(found, own).map_err(|both| {
            let [left, right] = both.map(|collation| name_of(catalog, collation));
            let message = format!(
                "collation mismatch between explicit collations \"{left}\" and \"{right}\""
            );
            SqlError::new(sqlstate::COLLATION_MISMATCH, message)
        })?;
    }
    Ok(found)
}

/// Returns `ty` with the collation derived from the operands, if `ty` is collatable.
pub(super) fn with_derived_collation(
    catalog: &dyn CatalogView,
    ty: SqlType,
    operands: &[Expr],
) -> SqlResult<SqlType> {
    let collation = derive_collation(catalog, operands)?;
    Ok(if is_collatable(catalog, ty.oid) { ty.collated(collation) } else { ty })
}

/// Returns a sort key for `expr`: an expression whose plain order, without any collation, is the
/// order of `expr` under its collation.
pub(super) fn collation_key(catalog: &dyn CatalogView, expr: Expr) -> SqlResult<Expr> {
    Ok(match key_format(catalog, compared_type(catalog, &expr))? {
        Some(format) => sort_keys::sort_key(expr, &format),
        None => text_search_key(catalog, expr),
    })
}

/// Rejects an ORDER BY key whose operands have conflicting collations.
pub(super) fn check_order_collation(
    catalog: &dyn CatalogView,
    key: &Expr,
    item: &ast::OrderBy,
) -> SqlResult<()> {
    let mut parts = Vec::new();
    if type_of(key).collation == Collation::Conflict {
        walk::children(key, &mut |part| parts.push(part.clone()));
    }
    if parts.is_empty() {
        return Ok(());
    }
    let location = match &item.expr {
        ast::Expr::Operator(operator) => location_of(&operator.right),
        other => location_of(other),
    };
    Err(mismatch(catalog, &parts, location))
}

pub(super) fn collate_sort_keys(
    catalog: &dyn CatalogView,
    keys: Vec<SortKey>,
) -> SqlResult<Vec<SortKey>> {
    keys.into_iter()
        .map(|key| Ok(SortKey { expression: collation_key(catalog, key.expression)?, ..key }))
        .collect()
}

/// Applies the operands' collation to an operator call.
pub(super) fn collate_operator(
    catalog: &dyn CatalogView,
    name: &str,
    call: Call,
) -> SqlResult<Call> {
    let mut call = text_search_comparison(catalog, call);
    let collation = derive_collation(catalog, &call.arguments)?;
    if let Some(what) = needs_collation(name)
        && call.ty.oid == oid::BOOL
        && collation == Collation::Conflict
    {
        return Err(undetermined(what));
    }
    apply_collation(catalog, &mut call, collation)?;
    // `array || record` keeps the collations of the fields.
    if is_anonymous(call.ty.oid) && call.function.oid < oid::FIRST_USER_OID {
        let shaped = SqlType { modifier: common_shape(&call.arguments), ..call.ty };
        if has_field_collations(catalog, shaped) {
            call.ty = shaped;
        }
    }
    Ok(call)
}

fn apply_collation(
    catalog: &dyn CatalogView,
    call: &mut Call,
    collation: Collation,
) -> SqlResult<()> {
    call.function = locale_variant(catalog, call.function.clone(), &call.arguments);
    if use_sort_keys(catalog, &mut call.function, &mut call.arguments, collation, false)? {
        call.argument_types = call.arguments.iter().map(|argument| type_of(argument).oid).collect();
    }
    if collation != Collation::Default && is_collatable(catalog, call.ty.oid) {
        call.ty.collation = collation;
    }
    Ok(())
}

/// Derives the collation of the operands of IN, ANY or ALL with the operator `name`.
pub(super) fn list_collation(
    catalog: &dyn CatalogView,
    name: &str,
    operands: &[&Expr],
) -> SqlResult<Collation> {
    let collation = derive_collation(catalog, operands.iter().copied())?;
    match needs_collation(name) {
        Some(what) if collation == Collation::Conflict => Err(undetermined(what)),
        _ => Ok(collation),
    }
}

/// Applies the arguments' collation to a function call.
pub(super) fn collate_call(catalog: &dyn CatalogView, call: Call) -> SqlResult<Expr> {
    let mut call = call;
    let called = call.function.clone();
    let name = &*called.name;
    if name == "pg_collation_for" {
        return bind_collation_for(catalog, &call);
    }
    let collation = derive_collation(catalog, &call.arguments)?;
    let keyed = [&collations::ARRAY_REMOVE, &collations::ARRAY_REPLACE];
    if let Some(keyed) = keyed.into_iter().find(|keyed| keyed.name == name)
        && called.oid < oid::FIRST_USER_OID
        && let Some(format) = equality_format(catalog, call.ty.collated(collation))
    {
        let [locale, flags] = format.arguments();
        call.arguments.extend([constant(locale, oid::TEXT), constant(flags, oid::INT4)]);
        call.argument_types.extend([oid::TEXT, oid::INT4]);
        (call.function, call.ty.collation) = (keyed.into(), collation);
        return Ok(Expr::Call(Box::new(call)));
    }
    apply_collation(catalog, &mut call, collation)?;
    let function = match (name, call.argument_types.as_slice()) {
        ("lower", [oid::TEXT]) => &collations::LOWER,
        ("upper", [oid::TEXT]) => &collations::UPPER,
        _ => return Ok(Expr::Call(Box::new(call))),
    };
    let applied = collation.applied().ok_or_else(|| undetermined(&format!("{name}() function")))?;
    // A database with a `libc` locale maps each character by itself, as under C.UTF-8.
    let is_libc = matches!(applied, 0 | collations::DEFAULT)
        && catalog.database().is_none_or(|database| !database.is_icu);
    if !is_libc && let Some(format) = text_format(catalog, applied) {
        call.function = function.into();
        call.arguments.push(constant(Datum::text(format.locale), oid::TEXT));
        call.argument_types.push(oid::TEXT);
    }
    Ok(Expr::Call(Box::new(call)))
}

fn bind_collation_for(catalog: &dyn CatalogView, call: &Call) -> SqlResult<Expr> {
    let ty = call.arguments.first().map_or(SqlType::new(oid::TEXT), type_of);
    if ty.oid != oid::UNKNOWN && !is_collatable(catalog, ty.oid) {
        return Err(error(
            sqlstate::DATATYPE_MISMATCH,
            format!("collations are not supported by type {}", display_type(catalog, ty.oid)),
            0,
        ));
    }
    let name = match collation_of(catalog, ty).applied() {
        _ if ty.oid == oid::UNKNOWN => return Ok(constant(Datum::Null, oid::TEXT)),
        Some(0) if ty.oid == oid::NAME => "\"C\"".to_owned(),
        Some(collation) => match catalog.collation(collation) {
            Some(own) => catalog::quote_identifier(&own.name),
            None => format!("\"{}\"", collations::name_of(collation)),
        },
        None => return Ok(constant(Datum::Null, oid::TEXT)),
    };
    Ok(constant(Datum::text(name.as_str()), oid::TEXT))
}

/// Makes `min` and `max` compare sort keys if their argument has any.
pub(super) fn collate_aggregate(
    catalog: &dyn CatalogView,
    coerced: &mut CoercedCall,
) -> SqlResult<()> {
    coerced.resolved.result =
        with_derived_collation(catalog, coerced.resolved.result, &coerced.arguments)?;
    if let Some(own) = &coerced.resolved.definition.aggregate {
        // A built-in transition function cannot be given sort keys, so it may be refused.
        let collation = derive_collation(catalog, &coerced.arguments)?;
        let (mut function, mut arguments) = (own.transition.clone(), coerced.arguments.clone());
        use_sort_keys(catalog, &mut function, &mut arguments, collation, false)?;
        let declared = coerced.resolved.definition.clone();
        coerced.resolved.definition = locale_variant(catalog, declared, &coerced.arguments);
    }
    let function = match &*coerced.resolved.definition.name {
        "min" => &collations::MINIMUM,
        "max" => &collations::MAXIMUM,
        _ => return Ok(()),
    };
    let [only] = coerced.arguments.as_mut_slice() else { return Ok(()) };
    if coerced.resolved.definition.oid < oid::FIRST_USER_OID
        && let Some(format) = key_format(catalog, compared_type(catalog, only))?
    {
        *only = sort_keys::call(&collations::KEY_AND_VALUE, only.clone(), &format);
        coerced.resolved.definition = function.into();
        coerced.resolved.result = SqlType::new(oid::BYTEA);
        coerced.argument_types = vec![oid::BYTEA];
    }
    Ok(())
}

/// If `function` is `min` or `max` of sort keys, this function converts its result `column` back to
/// the value. For any other `function`, it returns `column` unchanged.
pub(super) fn string_from_key(
    column: Expr,
    function: &functions::FunctionDef,
    ty: SqlType,
    location: u32,
) -> Expr {
    let of_keys = std::ptr::eq(function, &collations::MINIMUM)
        || std::ptr::eq(function, &collations::MAXIMUM);
    if of_keys { string_of(column, ty, location) } else { column }
}

/// Builds GREATEST or LEAST, comparing sort keys if the collation requires it.
pub(super) fn greatest_or_least(
    binder: &mut Binder<'_>,
    greatest: bool,
    arguments: Vec<Expr>,
    ty: SqlType,
    location: u32,
) -> SqlResult<Expr> {
    let Some(format) = key_format(binder.catalog, ty)? else {
        return Ok(Expr::Extreme { greatest, arguments, ty });
    };
    let keyed = |argument| sort_keys::call(&collations::KEY_AND_VALUE, argument, &format);
    let keys = arguments.into_iter().map(keyed).collect();
    let key = Expr::Extreme { greatest, arguments: keys, ty: SqlType::new(oid::BYTEA) };
    Ok(string_of(key, ty, location))
}

/// The result type of `min` or `max`, if `arguments` is the one sort key of [`collate_aggregate`].
pub fn type_behind_key(arguments: &[Expr]) -> SqlType {
    let keyed = arguments.first().and_then(|key| sort_keys::parts(&collations::KEY_AND_VALUE, key));
    let ty = keyed.map_or(SqlType::new(oid::TEXT), |(value, _)| type_of(value));
    // The modifier of an anonymous record identifies its fields.
    let is_record = matches!(ty.oid, oid::RECORD | oid::RECORD_ARRAY);
    SqlType { modifier: if is_record { ty.modifier } else { -1 }, ..ty }
}

fn string_of(key: Expr, ty: SqlType, location: u32) -> Expr {
    Expr::Call(Box::new(Call {
        function: (&collations::VALUE).into(),
        arguments: vec![key],
        argument_types: vec![oid::BYTEA],
        ty,
        location,
    }))
}

/// Returns the expression with its collation replaced.
pub fn collated(mut expr: Expr, collation: Collation) -> Expr {
    match &mut expr {
        Expr::Constant { ty, .. }
        | Expr::Column { ty, .. }
        | Expr::Parameter { ty, .. }
        | Expr::ExecParameter { ty, .. }
        | Expr::Case { ty, .. }
        | Expr::Coalesce { ty, .. }
        | Expr::NullIf { ty, .. }
        | Expr::Extreme { ty, .. }
        | Expr::Field { ty, .. } => ty.collation = collation,
        Expr::Call(call) => call.ty.collation = collation,
        Expr::Cast(cast) => cast.ty.collation = collation,
        Expr::Subscript(subscript) => subscript.ty.collation = collation,
        Expr::SubPlan(plan) => plan.ty.collation = collation,
        _ => {
            let ty = type_of(&expr).collated(collation);
            let path = functions::CastPath::Relabel { target: ty.oid };
            let cast = Cast { operand: expr, path, ty, explicit: false, location: 0 };
            return Expr::Cast(Box::new(cast));
        }
    }
    expr
}

fn name_of(catalog: &dyn crate::CatalogView, collation: Oid) -> &str {
    catalog.collation(collation).map_or(collations::name_of(collation), |own| own.name.as_str())
}

/// Combines two collations. An explicit collation overrides an implicit one, and an implicit one
/// overrides the default. Two different explicit collations are an error. Two different implicit
/// collations give `Collation::Conflict`.
pub fn combined(left: Collation, right: Collation) -> Result<Collation, [Oid; 2]> {
    use Collation::{Conflict, Default, Explicit, Implicit};
    Ok(match (left, right) {
        (Explicit(left), Explicit(right)) if left != right => return Err([left, right]),
        (Explicit(_), _) => left,
        (_, Explicit(_)) => right,
        (Default | Implicit(collations::DEFAULT), other)
        | (other, Default | Implicit(collations::DEFAULT)) => other,
        (Implicit(left), Implicit(right)) if left == right => Implicit(left),
        (Conflict | Implicit(_), Conflict | Implicit(_)) => Conflict,
    })
}

/// The error for values with conflicting implicit collations.
pub fn mismatch(catalog: &dyn crate::CatalogView, values: &[Expr], location: u32) -> SqlError {
    let mut names: Vec<&str> = Vec::new();
    for applied in values.iter().filter_map(|value| type_of(value).collation.applied()) {
        let name = name_of(catalog, applied);
        if !matches!(applied, 0 | collations::DEFAULT) && !names.contains(&name) {
            names.push(name);
        }
    }
    error(
        sqlstate::COLLATION_MISMATCH,
        format!(
            "collation mismatch between implicit collations \"{}\" and \"{}\"",
            names.first().unwrap_or(&"default"),
            names.get(1).unwrap_or(&"default")
        ),
        location,
    )
    .hint("You can choose the collation by applying the COLLATE clause to one or both expressions.")
}

/// Returns the name that the error "could not determine which collation to use" gives to this
/// operator. Returns `None` if the operator needs no collation.
fn needs_collation(operator: &str) -> Option<&'static str> {
    Some(match operator {
        "=" | "<>" | "!=" | "<" | "<=" | ">" | ">=" => "string comparison",
        "~~*" | "!~~*" => "ILIKE",
        "~" | "!~" | "~*" | "!~*" => "regular expression",
        _ => return None,
    })
}

/// The error for an operation whose collation cannot be determined. It has no text location,
/// because PostgreSQL raises it at run time.
pub(super) fn undetermined(what: &str) -> SqlError {
    SqlError::new(
        sqlstate::INDETERMINATE_COLLATION,
        format!("could not determine which collation to use for {what}"),
    )
    .hint("Use the COLLATE clause to set the collation explicitly.")
}
