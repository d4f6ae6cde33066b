//! Makes the built-in functions and operators that compare strings follow a collation, by giving
//! them sort keys as arguments.

use functions::collations::{ELEMENT_KEYS, KEY};
use functions::{FunctionDef, FunctionRef, tables};
use types::{Collation, SqlResult, oid};

use super::key_formats::{
    compared_type, equality_format, has_field_collations, has_language_order, key_format,
    unpadded_format,
};
use super::unsupported;
use crate::explain::deparse::operator_name;
use crate::expression::Expr;
use crate::walk::type_of;
use crate::{CatalogView, sort_keys};

/// How a function is made to follow a collation.
enum Rewrite {
    /// This function on `bytea` compares the sort keys instead.
    Compare(&'static str),
    /// The polymorphic function gets the results of these functions for its first arguments.
    Arguments([&'static FunctionDef; 2]),
    /// There is no way. The text names the operation in the error.
    Refuse(String),
}

/// The rewrite of a function that depends on the order of its arguments.
fn for_order(function: &FunctionDef) -> Option<Rewrite> {
    let name = &*function.name;
    Some(match (operator_name(function.oid), function.arguments.len()) {
        (Some("<"), 2) => Rewrite::Compare("bytealt"),
        (Some("<="), 2) => Rewrite::Compare("byteale"),
        (Some(">"), 2) => Rewrite::Compare("byteagt"),
        (Some(">="), 2) => Rewrite::Compare("byteage"),
        (None, 2)
            if name.ends_with("cmp") && !name.contains("pattern") && !name.contains("image") =>
        {
            Rewrite::Compare("byteacmp")
        }
        (None, 2) if name == "width_bucket" => Rewrite::Arguments([&KEY, &ELEMENT_KEYS]),
        _ if name.ends_with("_larger") || name.ends_with("_smaller") || name == "array_sort" => {
            Rewrite::Refuse(format!("function {name}"))
        }
        _ => return None,
    })
}

/// The rewrite of a function that tests strings, or parts of them, for equality.
fn for_equality(function: &FunctionDef) -> Option<Rewrite> {
    let refuse = |what: &str| Rewrite::Refuse(what.to_owned());
    Some(match (operator_name(function.oid), &*function.name) {
        (Some("="), _) => Rewrite::Compare("byteaeq"),
        (Some("<>"), _) => Rewrite::Compare("byteane"),
        (Some("@>" | "<@" | "&&"), _) => Rewrite::Arguments([&ELEMENT_KEYS; 2]),
        (_, "array_position" | "array_positions") => Rewrite::Arguments([&ELEMENT_KEYS, &KEY]),
        (Some("~~*" | "!~~*"), _) => refuse("ILIKE"),
        (_, name) if name.ends_with("like") && !name.contains("regex") => refuse("LIKE"),
        (_, name) if name.contains("regex") => refuse("regular expressions"),
        (_, "substring") if function.arguments.get(1) == Some(&oid::TEXT) => {
            refuse("regular expressions")
        }
        (
            _,
            "position" | "strpos" | "replace" | "split_part" | "string_to_array"
            | "string_to_table" | "starts_with",
        ) => refuse("substring searches"),
        (_, name @ ("array_remove" | "array_replace" | "hashtext" | "hashtextextended")) => {
            Rewrite::Refuse(format!("function {name}"))
        }
        _ => return None,
    })
}

/// Rewrites a call whose arguments have this collation, and returns whether it has changed. With
/// `is_quantified`, the second argument is the array of ANY or ALL.
pub(super) fn use_sort_keys(
    catalog: &dyn CatalogView,
    function: &mut FunctionRef,
    arguments: &mut [Expr],
    collation: Collation,
    is_quantified: bool,
) -> SqlResult<bool> {
    let Some(first) = arguments.first() else { return Ok(false) };
    if function.oid >= oid::FIRST_USER_OID {
        return Ok(false);
    }
    // Either of two records may be the one whose fields have collations. A function that takes any
    // other type first does not compare records.
    let may_compare_records = matches!(
        function.arguments.first(),
        Some(&(oid::RECORD | oid::ANYARRAY | oid::ANYCOMPATIBLEARRAY | oid::ANYCOMPATIBLE))
    );
    let operands = arguments.iter().take(if may_compare_records { 2 } else { 0 });
    let record = operands.map(|operand| compared_type(catalog, operand)).find(|ty| {
        has_field_collations(catalog, *ty) || unpadded_format(catalog, ty.oid).is_some()
    });
    if record.is_none() && collation == Collation::Default && !has_language_order(catalog) {
        return Ok(false);
    }
    // The collation of the first argument's type must not override that of the call.
    let ty = record.unwrap_or_else(|| type_of(first)).collated(match collation {
        Collation::Default => Collation::Implicit(functions::collations::DEFAULT),
        other => other,
    });
    let (rewrite, format, kind) = match for_order(function) {
        Some(rewrite) => (Some(rewrite), key_format(catalog, ty)?, "language"),
        None => {
            let format = equality_format(catalog, ty);
            (format.as_ref().and_then(|_| for_equality(function)), format, "nondeterministic")
        }
    };
    let (Some(rewrite), Some(format)) = (rewrite, format) else { return Ok(false) };
    let wrappers = match rewrite {
        Rewrite::Compare(name) => {
            *function = tables::functions_named(name)[0].into();
            [&KEY, if is_quantified { &ELEMENT_KEYS } else { &KEY }]
        }
        Rewrite::Arguments(wrappers) => wrappers,
        Rewrite::Refuse(what) => {
            return Err(unsupported(format!("{kind} collations are not supported for {what}"), 0));
        }
    };
    for (argument, wrapper) in arguments.iter_mut().zip(wrappers) {
        let value = std::mem::replace(argument, Expr::And(Vec::new()));
        *argument = sort_keys::call(wrapper, value, &format);
    }
    Ok(true)
}
