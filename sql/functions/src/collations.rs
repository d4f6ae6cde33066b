//! Collations: which there are, how ICU's order text, and the functions that queries under them are made of.
//!
//! Stored text, its keys and everything that is not asked for otherwise sort by bytes. A collation of ICU comes in where a
//! query orders: the binder puts [`KEY`] around what is ordered, a sort key whose bytes compare as the collation orders, and
//! from then on the query is one over bytes. All collations are deterministic, so strings are equal only if their bytes
//! are: the key ends with the string itself, and [`VALUE`] reads it back. No key is ever stored, so a new version of the
//! library's data needs no index rebuilt.
//!
//! ```text
//! WHERE name < 'b'  →  key(name, 'de') < key('b', 'de')        max(name)  →  value(max(key(name, 'de')))
//! key: sort key of the locale (holds no zero byte), 0x00, the string's own bytes
//! ```

pub mod ascii;
mod locales;

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock, RwLock};

use icu_casemap::CaseMapper;
use icu_collator::{Collator, CollatorBorrowed, CollatorPreferences};
use icu_locale_core::Locale;
use types::{Datum, Oid, SqlError, SqlResult, oid, sqlstate};

pub use locales::language_tag;

use crate::bodies::aggregates;
use crate::bodies::arguments::{bytes, text};
use crate::context::EvalContext;
use crate::definition::{AggregateDef, FunctionBody, FunctionDef, FunctionKind, Volatility};

pub const DEFAULT: Oid = 100;
pub const C: Oid = 950;
/// Byte order with the case and character classes of Unicode.
const C_UTF8: Oid = 12_341;
/// The root locale under the name of the standard.
pub const UNICODE: Oid = 963;
/// The first of the collations named after a locale; the others follow in the order of the list.
const FIRST_LOCALE: Oid = 12_342;
/// `collversion`: of the library that compares.
pub const VERSION: &str = "icu4x 2.4";

/// The library cannot be interrupted, so its input is bounded.
const MAXIMUM_BYTES: usize = 4 << 20;

/// One locale a line, in the order in which PostgreSQL's initdb numbers them.
const LOCALES: &str = include_str!("collation_locales.txt");

/// A collation that the library computes.
pub struct IcuCollation {
    pub oid: Oid,
    pub name: String,
    /// BCP 47.
    pub locale: &'static str,
}

/// All collations of ICU.
pub fn icu() -> &'static [IcuCollation] {
    static COLLATIONS: OnceLock<Vec<IcuCollation>> = OnceLock::new();
    COLLATIONS.get_or_init(|| {
        let unicode = IcuCollation { oid: UNICODE, name: "unicode".to_owned(), locale: "und" };
        let named = LOCALES.lines().zip(FIRST_LOCALE..).map(|(locale, oid)| IcuCollation {
            oid,
            name: format!("{locale}-x-icu"),
            locale,
        });
        std::iter::once(unicode).chain(named).collect()
    })
}

/// How descriptors refer to a collation; `None` is the default. A user's is a NUL, which no name contains, and its OID.
pub fn stored_name(collation: Oid) -> Option<String> {
    match collation {
        0 | DEFAULT => None,
        oid::FIRST_USER_OID.. => Some(format!("\0{collation}")),
        _ => Some(name_of(collation).to_owned()),
    }
}

/// The user's collation that a [`stored_name`] refers to.
pub fn user_oid(stored: &str) -> Option<Oid> {
    stored.strip_prefix('\0')?.parse().ok()
}

/// The number of a collation, by its built-in name or its [`stored_name`].
pub fn by_name(name: &str) -> Option<Oid> {
    static NAMES: OnceLock<HashMap<&'static str, Oid>> = OnceLock::new();
    match name {
        "default" => Some(DEFAULT),
        "C" => Some(C),
        "C.utf8" | "C.UTF-8" | "pg_c_utf8" => Some(C_UTF8),
        "POSIX" => Some(951),
        "ucs_basic" => Some(962),
        _ => NAMES
            .get_or_init(|| icu().iter().map(|known| (known.name.as_str(), known.oid)).collect())
            .get(name)
            .copied()
            .or_else(|| user_oid(name)),
    }
}

/// The name of a collation, by its number.
pub fn name_of(collation: Oid) -> &'static str {
    match collation {
        C => "C",
        C_UTF8 => "C.utf8",
        951 => "POSIX",
        962 => "ucs_basic",
        _ => of_icu(collation).map_or("default", |known| known.name.as_str()),
    }
}

/// The collation of ICU of this number; `None` if it is one that compares bytes.
pub fn of_icu(collation: Oid) -> Option<&'static IcuCollation> {
    match collation {
        UNICODE => icu().first(),
        _ => {
            let position = usize::try_from(collation.checked_sub(FIRST_LOCALE)?).ok()?;
            icu().get(position + 1)
        }
    }
}

/// A locale ready to compare; made once each for the collations in use.
fn collator(locale: &str) -> SqlResult<Arc<CollatorBorrowed<'static>>> {
    /// Users can name any number of locales, so the cache starts over when it has this many.
    const MAXIMUM_COLLATORS: usize = 1_024;
    static CACHE: OnceLock<RwLock<HashMap<String, Arc<CollatorBorrowed<'static>>>>> =
        OnceLock::new();
    let cache = CACHE.get_or_init(RwLock::default);
    if let Ok(cache) = cache.read()
        && let Some(known) = cache.get(locale)
    {
        return Ok(known.clone());
    }
    let preferences = CollatorPreferences::from(&parsed(locale)?);
    let collator = Collator::try_new(preferences, locales::options(locale)?)
        .map_err(|failure| unusable(locale, &failure.to_string()))?;
    let collator = Arc::new(collator);
    if let Ok(mut cache) = cache.write() {
        if cache.len() >= MAXIMUM_COLLATORS {
            cache.clear();
        }
        cache.insert(locale.to_owned(), collator.clone());
    }
    Ok(collator)
}

fn parsed(locale: &str) -> SqlResult<Locale> {
    locale.parse().map_err(|_| unusable(locale, "invalid locale"))
}

fn unusable(locale: &str, why: &str) -> SqlError {
    SqlError::new(
        sqlstate::INVALID_PARAMETER_VALUE,
        format!("could not open collator for locale \"{locale}\": {why}"),
    )
}

fn bounded(value: &str) -> SqlResult<&str> {
    if value.len() > MAXIMUM_BYTES {
        return Err(SqlError::new(
            sqlstate::PROGRAM_LIMIT_EXCEEDED,
            "string is too long for an ICU collation",
        )
        .detail(format!("The limit is {MAXIMUM_BYTES} bytes."))
        .hint("Use COLLATE \"default\" or a prefix of the string."));
    }
    Ok(value)
}

/// The key of a string: its bytes order as the locale does, equal ones belong to equal strings.
pub fn sort_key(locale: &str, value: &str) -> SqlResult<Vec<u8>> {
    limits::reserve(bounded(value)?.len() * 3);
    let mut key = Vec::with_capacity(value.len() * 3 + 8);
    let Ok(()) = collator(locale)?.write_sort_key_to(value, &mut key);
    key.push(0);
    key.extend_from_slice(value.as_bytes());
    Ok(key)
}

fn key(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    sort_key(text(arguments, 1)?, text(arguments, 0)?).map(|key| Datum::Bytea(key.into()))
}

fn value(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let key = bytes(arguments, 0)?;
    let own = key.iter().position(|byte| *byte == 0).map(|end| &key[end + 1..]);
    let broken = || SqlError::new(sqlstate::INTERNAL_ERROR, "sort key does not contain a string");
    std::str::from_utf8(own.ok_or_else(broken)?).map(Datum::text).map_err(|_| broken())
}

fn lower(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let locale = parsed(text(arguments, 1)?)?;
    let lower = CaseMapper::new().lowercase_to_string(bounded(text(arguments, 0)?)?, &locale.id);
    Ok(Datum::text(&*lower))
}

fn upper(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let locale = parsed(text(arguments, 1)?)?;
    let upper = CaseMapper::new().uppercase_to_string(bounded(text(arguments, 0)?)?, &locale.id);
    Ok(Datum::text(&*upper))
}

const fn internal(
    oid: Oid,
    name: &'static str,
    arguments: &'static [Oid],
    result: Oid,
    body: FunctionBody,
) -> FunctionDef {
    FunctionDef {
        oid,
        name: Cow::Borrowed(name),
        arguments: Cow::Borrowed(arguments),
        argument_names: Vec::new(),
        defaults: Vec::new(),
        variadic: 0,
        result,
        columns: Vec::new(),
        aggregate: None,
        kind: FunctionKind::Scalar,
        strict: true,
        volatility: Volatility::Immutable,
        body,
    }
}

const fn extreme(oid: Oid, name: &'static str, body: &'static AggregateDef) -> FunctionDef {
    let mut function =
        internal(oid, name, &[oid::BYTEA], oid::BYTEA, FunctionBody::Aggregate(body));
    function.kind = FunctionKind::Aggregate;
    function.strict = false;
    function
}

// None of these can be named in a query; the numbers are ones that PostgreSQL and the tables leave free.

/// The key of (string, locale).
pub static KEY: FunctionDef = internal(
    9_990,
    "collation_key",
    &[oid::TEXT, oid::TEXT],
    oid::BYTEA,
    FunctionBody::Scalar(key),
);
/// The string of a key.
pub static VALUE: FunctionDef =
    internal(9_991, "collation_value", &[oid::BYTEA], oid::TEXT, FunctionBody::Scalar(value));
/// `lower` and `upper` of (string, locale).
pub static LOWER: FunctionDef =
    internal(9_994, "lower", &[oid::TEXT, oid::TEXT], oid::TEXT, FunctionBody::Scalar(lower));
pub static UPPER: FunctionDef =
    internal(9_995, "upper", &[oid::TEXT, oid::TEXT], oid::TEXT, FunctionBody::Scalar(upper));
/// The keys of a `tsvector` and a `tsquery`, which are stored as text but do not order as text.
pub static TSVECTOR_KEY: FunctionDef = internal(
    15_520,
    "tsvector_key",
    &[oid::TSVECTOR],
    oid::BYTEA,
    FunctionBody::Scalar(crate::bodies::text_search::tsvector_key),
);
pub static TSQUERY_KEY: FunctionDef = internal(
    15_521,
    "tsquery_key",
    &[oid::TSQUERY],
    oid::BYTEA,
    FunctionBody::Scalar(crate::bodies::text_search::tsquery_key),
);
/// `min` and `max` of keys.
pub static MINIMUM: FunctionDef = extreme(9_992, "min", &aggregates::MINIMUM);
pub static MAXIMUM: FunctionDef = extreme(9_993, "max", &aggregates::MAXIMUM);

#[cfg(test)]
mod tests {
    use super::*;

    fn sorted(locale: &str, words: &[&'static str]) -> Vec<&'static str> {
        let mut words = words.to_vec();
        words.sort_by_key(|word| sort_key(locale, word).expect("the locale is known"));
        words
    }

    #[test]
    fn languages_order_the_same_letters_differently() {
        let words = ["Zebra", "ähnlich", "Apfel", "zoo", "o", "ö"];
        assert_eq!(sorted("de", &words), ["ähnlich", "Apfel", "o", "ö", "Zebra", "zoo"]);
        assert_eq!(sorted("sv", &words), ["Apfel", "o", "Zebra", "zoo", "ähnlich", "ö"]);
    }

    #[test]
    fn keys_order_as_the_library_compares_and_give_their_strings_back() {
        let words =
            ["", "a", "A", "á", "ab", "a b", "a-b", "ß", "ss", "é", "e\u{301}", "日本", "1"];
        for locale in ["und", "de", "fr-CA", "ja", "th"] {
            let collator = collator(locale).expect("the locale is known");
            for left in words {
                let key = sort_key(locale, left).expect("the locale is known");
                for right in words {
                    let other = sort_key(locale, right).expect("the locale is known");
                    let expected = collator.compare(left, right).then(left.cmp(right));
                    assert_eq!(key.cmp(&other), expected, "{locale}: {left} and {right}");
                }
                let session = crate::context::NoSession::default();
                let back = value(&session, &[Datum::Bytea(key.into())]).expect("a key");
                assert!(matches!(back, Datum::Text(text) if *text == *left));
            }
        }
    }

    #[test]
    fn every_listed_locale_can_be_used_and_has_one_number() {
        for known in icu() {
            assert!(sort_key(known.locale, "a").is_ok(), "{}", known.locale);
            assert_eq!(by_name(&known.name), Some(known.oid));
            assert_eq!(name_of(known.oid), known.name);
        }
        assert!(of_icu(C).is_none() && of_icu(DEFAULT).is_none() && by_name("xx-x-icu").is_none());
    }

    #[test]
    fn turkish_letters_change_case_as_in_turkish() {
        let session = crate::context::NoSession::default();
        let both = [Datum::text("Iiß"), Datum::text("tr")];
        assert!(matches!(upper(&session, &both), Ok(Datum::Text(text)) if &*text == "IİSS"));
        assert!(matches!(lower(&session, &both), Ok(Datum::Text(text)) if &*text == "ıiß"));
    }
}
