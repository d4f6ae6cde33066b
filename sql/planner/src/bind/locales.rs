//! Replaces functions whose result depends on more than the types of their arguments say: those that fold case under the
//! locale `C`, and the order of text search values.

use functions::FunctionRef;
use functions::collations::{self, ascii};
use types::{Oid, SqlType, oid};

use super::Binder;
use crate::expression::{Call, Expr};
use crate::walk::type_of;

impl Binder<'_> {
    fn has_ascii_locale(&self, collation: Oid) -> bool {
        match self.catalog.collation(collation) {
            Some(own) => {
                own.libc.as_ref().is_some_and(|(_, ctype)| ctype == "C" || ctype == "POSIX")
            }
            None if matches!(collation, 0 | collations::DEFAULT) => self.catalog.has_ascii_locale(),
            None => ascii::is_locale_of(collation),
        }
    }

    /// The function for the locale that the collation of its arguments has.
    pub(super) fn in_locale<'e>(
        &self,
        function: FunctionRef,
        arguments: impl IntoIterator<Item = &'e Expr>,
    ) -> FunctionRef {
        let Some(variant) = ascii::variant(&function) else { return function };
        let collation = self.derived(arguments).ok().and_then(|derived| derived.applied());
        if collation.is_some_and(|own| self.has_ascii_locale(own)) {
            variant.into()
        } else {
            function
        }
    }

    /// The sort key of a `tsvector` or `tsquery`; any other value as it is.
    pub(super) fn text_search_key(&self, value: Expr) -> Expr {
        let ty = functions::type_catalog::base_type(self.catalog.types(), type_of(&value).oid);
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

    /// Indexes and partitions hold text search values in the order of their text, so `<` on them compares sort keys, which
    /// neither serves.
    pub(super) fn text_search_comparison(&self, mut call: Call) -> Call {
        let of_bytes = match call.function.oid {
            3616 | 3662 => "bytealt",
            3617 | 3663 => "byteale",
            3620 | 3666 => "byteage",
            3621 | 3667 => "byteagt",
            _ => return call,
        };
        call.function = functions::tables::functions_named(of_bytes)[0].into();
        call.arguments = call.arguments.into_iter().map(|one| self.text_search_key(one)).collect();
        call.argument_types = vec![oid::BYTEA; 2];
        call
    }
}
