//! Variants of text functions for the locale `C`, in which only ASCII characters have a case or
//! belong to a character class.
//!
//! The binder replaces a function with its [`variant`], which runs the same body in a context whose
//! `is_ascii_locale` is true.

use std::sync::OnceLock;

use types::{Datum, Oid, Row, SqlResult};

use crate::context::EvalContext;
use crate::definition::{FunctionBody, FunctionDef};
use crate::static_tables::BuildOnce;
use crate::tables;

/// Whether a built-in collation uses the C locale: `C`, `POSIX` or `ucs_basic`.
pub fn is_locale_of(collation: Oid) -> bool {
    matches!(collation, super::C | 951 | 962)
}

struct AsciiLocale<'a>(&'a dyn EvalContext);

impl EvalContext for AsciiLocale<'_> {
    crate::forward_eval_context!(0);

    fn is_ascii_locale(&self) -> bool {
        true
    }

    fn check_domain(&self, domain: Oid, value: &Datum) -> SqlResult<()> {
        self.0.check_domain(domain, value)
    }

    fn may_read(&self, relation: Oid, column: i16) -> bool {
        self.0.may_read(relation, column)
    }
}

fn original(function: Oid) -> &'static FunctionDef {
    tables::function(function).expect("variants are of built-in functions")
}

fn scalar<const OID: Oid>(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let FunctionBody::Scalar(body) = original(OID).body else { unreachable!("listed as scalar") };
    body(&AsciiLocale(context), arguments)
}

fn set<const OID: Oid>(
    context: &dyn EvalContext,
    arguments: &[Datum],
    emit: &mut dyn FnMut(Row) -> SqlResult<bool>,
) -> SqlResult<()> {
    let FunctionBody::Set(body) = original(OID).body else { unreachable!("listed as a set") };
    body(&AsciiLocale(context), arguments, emit)
}

macro_rules! variants {
    ($($kind:ident $wrapper:ident: $($oid:literal)*;)*) => {
        vec![$($(FunctionDef { body: FunctionBody::$kind($wrapper::<$oid>), ..original($oid).clone() },)*)*]
    };
}

/// The C-locale variant of a function; `None` if the function does not depend on the locale.
pub fn variant(function: &FunctionDef) -> Option<&'static FunctionDef> {
    static VARIANTS: OnceLock<Vec<FunctionDef>> = OnceLock::new();
    let variants = VARIANTS.get_or_build(|| {
        variants! {
            // The OIDs below are, in this order: lower, upper, initcap and casefold; ILIKE; the
            // regular expression operators; the regular expression functions.
            Scalar scalar: 870 871 872 15910;
            Scalar scalar: 1633 1634 1635 1636 1660 1661;
            Scalar scalar: 79 1238 1239 1240 1241 1252 1254 1256 1656 1657 1658 1659;
            Scalar scalar: 2073 2074 2284 2285 2767 2768 3396 3397 6251 6252 6253 6254 6255 6256;
            Scalar scalar: 6257 6258 6259 6260 6261 6262 6263 6264 6265 6266 6267 6268 6269;
            Set set: 2763 2764 2765 2766;
        }
    });
    variants.iter().find(|known| known.oid == function.oid)
}
