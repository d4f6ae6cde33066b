//! Makes two rewrites that overload resolution cannot make. Under the `C` locale, case-folding
//! functions are replaced by their ASCII-only variants. Where `tsvector` or `tsquery` values are
//! ordered, they are replaced by `bytea` sort keys.

use functions::FunctionRef;
use functions::collations::{self, ascii};
use types::{Oid, SqlType, oid};

use super::collations::derive_collation;
use crate::CatalogView;
use crate::expression::{Call, Expr};
use crate::walk::type_of;

fn has_ascii_locale(catalog: &dyn CatalogView, collation: Oid) -> bool {
    match catalog.collation(collation) {
        Some(own) => own.libc.as_ref().is_some_and(|(_, ctype)| ctype == "C" || ctype == "POSIX"),
        None if matches!(collation, 0 | collations::DEFAULT) => {
            catalog.database().is_some_and(|own| !own.is_icu && own.ctype.as_deref() == Some("C"))
        }
        None => ascii::is_locale_of(collation),
    }
}

/// Returns the variant of a function for its arguments' collation: a user-defined function whose
/// body inherits it, or under the `C` locale a built-in function that knows only ASCII letters.
pub(super) fn locale_variant<'e>(
    catalog: &dyn CatalogView,
    function: FunctionRef,
    arguments: impl IntoIterator<Item = &'e Expr>,
) -> FunctionRef {
    let collation = || derive_collation(catalog, arguments).ok()?.applied();
    if matches!(function, FunctionRef::UserDefined(_)) {
        let own = collation().filter(|own| !matches!(*own, 0 | collations::DEFAULT));
        // As in PostgreSQL, a `RETURN` or `BEGIN ATOMIC` body has its collations fixed at CREATE.
        let routine = || catalog.catalog_snapshot().routine(function.oid);
        let own = own.filter(|_| routine().is_some_and(|routine| routine.standard_body.is_none()));
        return own.map(|own| function.collated(own)).unwrap_or(function);
    }
    let Some(variant) = ascii::variant(&function) else { return function };
    if collation().is_some_and(|own| has_ascii_locale(catalog, own)) {
        variant.into()
    } else {
        function
    }
}

/// Returns the sort key of a `tsvector` or `tsquery`. Other values are unchanged.
pub(super) fn text_search_key(catalog: &dyn CatalogView, value: Expr) -> Expr {
    let ty = functions::type_catalog::base_type(catalog.types(), type_of(&value).oid);
    let function = match ty {
        oid::TSVECTOR => &collations::TSVECTOR_KEY,
        oid::TSQUERY => &collations::TSQUERY_KEY,
        _ => return value,
    };
    Expr::Call(Box::new(Call {
        function: function.into(),
        arguments: vec![value],
        argument_types: vec![ty],
        ty: SqlType::new(oid::BYTEA),
        location: 0,
    }))
}

/// Rewrites an inequality of `tsvector` or `tsquery` values as a comparison of their sort keys.
/// Indexes and partitions order these values by their text, but the inequality operators use a
/// different order. The rewrite keeps the planner from using the inequality for index scans or
/// partition pruning.
pub(super) fn text_search_comparison(catalog: &dyn CatalogView, mut call: Call) -> Call {
    let of_bytes = match call.function.oid {
        3616 | 3662 => "bytealt",
        3617 | 3663 => "byteale",
        3620 | 3666 => "byteage",
        3621 | 3667 => "byteagt",
        _ => return call,
    };
    call.function = functions::tables::functions_named(of_bytes)[0].into();
    call.arguments = call.arguments.into_iter().map(|one| text_search_key(catalog, one)).collect();
    call.argument_types = vec![oid::BYTEA; 2];
    call
}
