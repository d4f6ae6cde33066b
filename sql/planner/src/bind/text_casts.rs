//! Casts the argument of the built-in functions that PostgreSQL defines through `::text`: `||` of
//! text with another type, `quote_literal` and `quote_nullable`.
//!
//! Their bodies use the type's output function. A cast function can give another text: `true` instead
//! of `t`, an address with its netmask, or whatever a user-defined cast returns.

use functions::type_catalog::base_type;
use functions::{CastContext, CastPath, find_cast};
use types::{Oid, SqlResult, SqlType, oid};

use super::Binder;
use super::coerce::explicit_cast;
use crate::expression::{Call, Expr};
use crate::walk::type_of;
use crate::{CatalogView, walk};

const QUOTE_LITERAL: Oid = 1_285;
const QUOTE_NULLABLE: Oid = 1_290;
const TEXT_CAT: Oid = 1_258;
const TEXT_ANY_CAT: Oid = 2_003;
const ANY_TEXT_CAT: Oid = 2_004;

/// The position of the argument that the function converts to text.
fn converted_argument(call: &Call) -> Option<usize> {
    match call.function.oid {
        QUOTE_LITERAL | QUOTE_NULLABLE | ANY_TEXT_CAT => Some(0),
        TEXT_ANY_CAT => Some(1),
        _ => None,
    }
}

/// Whether the call is one of the forms of `||` that give `text`. They agree if their arguments do.
pub(crate) fn is_concatenation(call: &Call) -> bool {
    matches!(call.function.oid, TEXT_CAT | TEXT_ANY_CAT | ANY_TEXT_CAT)
}

/// Whether a stored expression is one that [`remove_address_casts`] has changed.
pub(super) fn omits_netmasks(catalog: &dyn CatalogView, expr: &Expr) -> bool {
    walk::any(expr, &|part| {
        matches!(part, Expr::Call(call) if converted_argument(call).is_some_and(|position| {
            base_type(catalog.types(), call.argument_types[position]) == oid::INET
        }))
    })
}

pub(super) fn add_text_cast(binder: &mut Binder<'_>, mut call: Call) -> SqlResult<Call> {
    let Some(position) = converted_argument(&call) else { return Ok(call) };
    let source = call.argument_types[position];
    let path = find_cast(binder.catalog.types(), source, oid::TEXT, CastContext::Explicit);
    if matches!(path, Some(CastPath::Function { .. })) {
        let argument = call.arguments.remove(position);
        let cast = explicit_cast(binder, argument, SqlType::new(oid::TEXT), call.location)?;
        call.arguments.insert(position, cast);
        call.argument_types[position] = oid::TEXT;
    }
    Ok(call)
}

/// Removes the added casts of `inet` values from an expression whose results are stored. Casts
/// are added only if the stored form has none. The index entries and generated values of such an
/// expression have no netmask for a single host. No other type whose cast changes the text can be
/// concatenated in it.
pub(super) fn remove_address_casts(catalog: &dyn CatalogView, expr: &mut Expr) {
    limits::check();
    walk::children_mut(expr, &mut |child| remove_address_casts(catalog, child));
    if let Expr::Call(call) = expr
        && let Some(position) = converted_argument(call)
        && let Expr::Cast(cast) = &call.arguments[position]
        && let source = type_of(&cast.operand).oid
        && base_type(catalog.types(), source) == oid::INET
    {
        call.arguments[position] = cast.operand.clone();
        call.argument_types[position] = source;
    }
}
