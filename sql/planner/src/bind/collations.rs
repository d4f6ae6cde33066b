//! Derives the collation of expressions, and rewrites ordering under ICU collations.
//!
//! The collation is part of an expression's type ([`types::Collation`]). It originates in columns
//! and COLLATE clauses, and propagates through functions that return strings. Where strings are
//! ordered under an ICU collation, both operands are replaced by sort keys (see
//! [`functions::collations`]). Equality compares bytes under every collation, so equality indexes,
//! joins and grouping need no rewrite.

use functions::collations;
use syntax::ast;
use types::{Collation, Datum, Oid, SqlError, SqlResult, SqlType, oid, sqlstate};

use super::calls::CoercedCall;
use super::coerce::{coerce, display_type, element_of, unknown_to_text};
use super::expressions::{bind_expr, constant, location_of};
use super::locales::{locale_variant, text_search_comparison, text_search_key};
use super::operators::apply_operator;
use super::{Binder, error, unsupported};
use crate::CatalogView;
use crate::expression::{Call, Cast, Expr, SortKey};
use crate::walk::{self, type_of};

/// An ICU collation, which does not order by bytes.
struct IcuCollation<'a> {
    name: &'a str,
    locale: &'a str,
}

fn icu_collation(catalog: &dyn CatalogView, collation: Oid) -> Option<IcuCollation<'_>> {
    match catalog.collation(collation) {
        Some(own) => Some(IcuCollation { name: &own.name, locale: own.locale.as_deref()? }),
        None => collations::of_icu(collation)
            .map(|known| IcuCollation { name: &known.name, locale: known.locale }),
    }
}

pub(super) fn bind_collate(binder: &mut Binder<'_>, collate: &ast::CollateExpr) -> SqlResult<Expr> {
    let name = collate.collation.name();
    let schema = collate.collation.schema();
    binder.origin.check_schema_usage(binder.catalog, schema, collate.location)?;
    let known = binder.catalog.find_collation(schema, name);
    let Some(collation) = known else {
        return Err(error(
            sqlstate::UNDEFINED_OBJECT,
            format!(
                "collation \"{}\" for encoding \"UTF8\" does not exist",
                collate.collation.parts.join(".")
            ),
            collate.location,
        ));
    };
    let operand = bind_expr(binder, &collate.expr)?;
    let operand = unknown_to_text(binder, operand, location_of(&collate.expr))?;
    let ty = type_of(&operand).oid;
    if !is_collatable(binder.catalog, ty) {
        return Err(error(
            sqlstate::DATATYPE_MISMATCH,
            format!("collations are not supported by type {}", display_type(binder.catalog, ty)),
            collate.location,
        ));
    }
    let base = functions::type_catalog::base_type(binder.catalog.types(), ty);
    if base == oid::CITEXT && icu_collation(binder.catalog, collation).is_some() {
        return Err(unsupported(
            "ICU collations are not supported by type citext",
            collate.location,
        ));
    }
    Ok(collated(operand, Collation::Explicit(collation)))
}

/// Whether the type, or its element type, is a string type.
pub(super) fn is_collatable(catalog: &dyn CatalogView, ty: Oid) -> bool {
    let types = catalog.types();
    let base = functions::type_catalog::base_type(types, ty);
    let element = functions::type_catalog::element_type(types, base);
    let base = if element == 0 { base } else { element };
    functions::type_catalog::category(types, base) == 'S'
}

/// Derives the collation of a result from its operands.
pub(super) fn derive_collation<'e>(
    catalog: &dyn CatalogView,
    operands: impl IntoIterator<Item = &'e Expr>,
) -> SqlResult<Collation> {
    let mut found = Collation::Default;
    for operand in operands {
        let ty = type_of(operand);
        if ty.collation == Collation::Default || !is_collatable(catalog, ty.oid) {
            continue;
        }
        found = combined(found, ty.collation).map_err(|both| {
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
pub(super) fn collation_key(binder: &mut Binder<'_>, expr: Expr, location: u32) -> SqlResult<Expr> {
    let collation = type_of(&expr).collation;
    collation_key_under(binder, text_search_key(binder.catalog, expr), collation, location)
}

fn collation_key_under(
    binder: &mut Binder<'_>,
    expr: Expr,
    collation: Collation,
    location: u32,
) -> SqlResult<Expr> {
    let ty = type_of(&expr).oid;
    if collation == Collation::Default || !is_collatable(binder.catalog, ty) {
        return Ok(expr);
    }
    let applied = collation.applied().ok_or_else(|| undetermined("string comparison"))?;
    let Some(known) = icu_collation(binder.catalog, applied) else { return Ok(expr) };
    let base = functions::type_catalog::base_type(binder.catalog.types(), ty);
    if element_of(binder.catalog, base) != 0 || base == oid::CITEXT {
        return Err(unsupported(
            format!(
                "ordering values of type {} under collation \"{}\" is not supported",
                display_type(binder.catalog, ty),
                known.name
            ),
            location,
        ));
    }
    let operand = coerce(binder, expr, oid::TEXT, location)?;
    let arguments = vec![operand, constant(Datum::text(known.locale), oid::TEXT)];
    Ok(Expr::Call(Box::new(Call {
        function: (&collations::KEY).into(),
        arguments,
        argument_types: vec![oid::TEXT, oid::TEXT],
        ty: SqlType::new(oid::BYTEA),
        location,
    })))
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
    binder: &mut Binder<'_>,
    keys: Vec<SortKey>,
) -> SqlResult<Vec<SortKey>> {
    keys.into_iter()
        .map(|key| Ok(SortKey { expression: collation_key(binder, key.expression, 0)?, ..key }))
        .collect()
}

/// Applies the operands' collation to an operator call. Inequalities under an ICU collation
/// compare sort keys.
pub(super) fn collate_operator(binder: &mut Binder<'_>, name: &str, call: Call) -> SqlResult<Call> {
    let mut call = text_search_comparison(binder.catalog, call);
    call.function = locale_variant(binder.catalog, call.function, &call.arguments);
    let collation = derive_collation(binder.catalog, &call.arguments)?;
    let location = call.location;
    if collation == Collation::Default {
        return Ok(call);
    }
    if call.ty.oid == oid::BOOL {
        if let Some(what) = needs_collation(name)
            && collation == Collation::Conflict
        {
            return Err(undetermined(what));
        }
        if let "<" | "<=" | ">" | ">=" = name
            && call.argument_types.iter().all(|ty| is_collatable(binder.catalog, *ty))
            && collation
                .applied()
                .and_then(|applied| icu_collation(binder.catalog, applied))
                .is_some()
        {
            let mut keys = Vec::with_capacity(2);
            for argument in std::mem::take(&mut call.arguments) {
                keys.push(collation_key_under(binder, argument, collation, location)?);
            }
            let right = keys.pop().unwrap_or_else(|| constant(Datum::Null, oid::BYTEA));
            return match apply_operator(binder, name, keys.pop(), right, location)? {
                Expr::Call(call) => Ok(*call),
                _ => Err(error(
                    sqlstate::INTERNAL_ERROR,
                    "sort key comparison is not a function call",
                    location,
                )),
            };
        }
    }
    if is_collatable(binder.catalog, call.ty.oid) {
        call.ty.collation = collation;
    }
    Ok(call)
}

/// Checks that IN, ANY or ALL with the operator `name` can run under the operands' collation. These
/// constructs compare strings by their bytes, so `<`, `<=`, `>` and `>=` are rejected under an ICU
/// collation.
pub(super) fn check_list_collation(
    catalog: &dyn CatalogView,
    name: &str,
    operands: &[&Expr],
    location: u32,
) -> SqlResult<()> {
    let collation = derive_collation(catalog, operands.iter().copied())?;
    let Some(applied) = collation.applied() else {
        return match needs_collation(name) {
            Some(what) => Err(undetermined(what)),
            None => Ok(()),
        };
    };
    match (name, icu_collation(catalog, applied)) {
        ("<" | "<=" | ">" | ">=", Some(known)) => Err(unsupported(
            format!(
                "{name} ANY and {name} ALL of an array are not supported under collation \
                 \"{}\"",
                known.name
            ),
            location,
        )),
        _ => Ok(()),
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
    call.function = locale_variant(catalog, call.function, &call.arguments);
    let collation = derive_collation(catalog, &call.arguments)?;
    if collation == Collation::Default {
        return Ok(Expr::Call(Box::new(call)));
    }
    if is_collatable(catalog, call.ty.oid) {
        call.ty.collation = collation;
    }
    let function = match (name, call.argument_types.as_slice()) {
        ("lower", [oid::TEXT]) => &collations::LOWER,
        ("upper", [oid::TEXT]) => &collations::UPPER,
        _ => return Ok(Expr::Call(Box::new(call))),
    };
    let applied = collation.applied().ok_or_else(|| undetermined(&format!("{name}() function")))?;
    if let Some(known) = icu_collation(catalog, applied) {
        call.function = function.into();
        call.arguments.push(constant(Datum::text(known.locale), oid::TEXT));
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
    let name = match ty.collation.applied() {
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

/// Makes `min` and `max` compare sort keys if their argument has an ICU collation.
pub(super) fn collate_aggregate(
    binder: &mut Binder<'_>,
    coerced: &mut CoercedCall,
    location: u32,
) -> SqlResult<()> {
    coerced.resolved.result =
        with_derived_collation(binder.catalog, coerced.resolved.result, &coerced.arguments)?;
    let function = match &*coerced.resolved.definition.name {
        "min" => &collations::MINIMUM,
        "max" => &collations::MAXIMUM,
        _ => return Ok(()),
    };
    let [only] = coerced.arguments.as_mut_slice() else { return Ok(()) };
    let argument = std::mem::replace(only, constant(Datum::Null, oid::TEXT));
    let before = type_of(&argument).oid;
    let collation = type_of(&argument).collation;
    let argument = collation_key_under(binder, argument, collation, location)?;
    let is_key = type_of(&argument).oid != before;
    coerced.arguments[0] = argument;
    if is_key {
        coerced.resolved.definition = function.into();
        coerced.resolved.result = SqlType::new(oid::BYTEA);
        coerced.argument_types = vec![oid::BYTEA];
    }
    Ok(())
}

/// If `function` is `min` or `max` under an ICU collation, its result `column` is a sort key. This
/// function converts that key back to a string. For any other `function`, it returns `column`
/// unchanged.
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
    let mut keys = Vec::with_capacity(arguments.len());
    for argument in arguments {
        keys.push(collation_key_under(binder, argument, ty.collation, location)?);
    }
    if keys.iter().all(|key| type_of(key).oid == ty.oid) {
        return Ok(Expr::Extreme { greatest, arguments: keys, ty });
    }
    let key = Expr::Extreme { greatest, arguments: keys, ty: SqlType::new(oid::BYTEA) };
    Ok(string_of(key, ty, location))
}

/// Returns the type of the string from which a collation sort key was computed. If `arguments` is a
/// single sort key, the result is `text` with the collation of the key's source string. For any
/// other `arguments`, the result is plain `text`.
pub fn type_behind_key(arguments: &[Expr]) -> SqlType {
    match arguments {
        [Expr::Call(call)] if std::ptr::eq(&*call.function, &collations::KEY) => {
            let collation = call
                .arguments
                .first()
                .map_or(Collation::Default, |string| type_of(string).collation);
            SqlType::new(oid::TEXT).collated(collation)
        }
        _ => SqlType::new(oid::TEXT),
    }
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
fn combined(left: Collation, right: Collation) -> Result<Collation, [Oid; 2]> {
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
fn undetermined(what: &str) -> SqlError {
    SqlError::new(
        sqlstate::INDETERMINATE_COLLATION,
        format!("could not determine which collation to use for {what}"),
    )
    .hint("Use the COLLATE clause to set the collation explicitly.")
}

#[cfg(test)]
mod tests {
    use super::combined;
    use types::Collation::{Conflict, Default, Explicit, Implicit};

    #[test]
    fn collations_combine_as_in_postgresql() {
        let table = [
            (Default, Default, Default),
            (Default, Implicit(950), Implicit(950)),
            (Implicit(100), Implicit(950), Implicit(950)),
            (Implicit(950), Implicit(950), Implicit(950)),
            (Implicit(950), Implicit(963), Conflict),
            (Conflict, Implicit(950), Conflict),
            (Conflict, Default, Conflict),
            (Conflict, Explicit(950), Explicit(950)),
            (Implicit(963), Explicit(950), Explicit(950)),
            (Explicit(100), Implicit(963), Explicit(100)),
        ];
        for (left, right, expected) in table {
            assert_eq!(combined(left, right).ok(), Some(expected), "{left:?} {right:?}");
            assert_eq!(combined(right, left).ok(), Some(expected), "{right:?} {left:?}");
        }
        assert_eq!(combined(Explicit(950), Explicit(963)), Err([950, 963]));
    }
}
