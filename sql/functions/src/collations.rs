//! The built-in collations, ICU sort keys, and the internal functions that implement collated
//! queries.
//!
//! Values always compare by their bytes. Any other order exists only as a *sort key*, a `bytea`
//! whose byte order is the collation's order (see [`KeyFormat`]). The binder wraps each ordered
//! expression in [`KEY`], and each expression that is tested for equality under a nondeterministic
//! collation too. Indexes and partition keys store the same sort keys.
//!
//! ```text
//! WHERE name < 'b'  →  key(name, 'de') < key('b', 'de')
//! max(name)         →  value(max(key_and_value(name, 'de')))
//! ```

pub mod ascii;
pub mod bounds;
mod keys;
mod locales;

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use icu_casemap::CaseMapper;
use icu_collator::{Collator, CollatorBorrowed, CollatorPreferences};
use icu_locale_core::Locale;
use limits::shared::RwLock;
use types::{Datum, Oid, SqlError, SqlResult, oid, sqlstate};

pub use keys::KeyFormat;
pub use locales::{language_tag, libc_language_tag};

use crate::bodies::aggregates;
use crate::bodies::arguments::text;
use crate::context::EvalContext;
use crate::definition::{
    AggregateDef, FunctionBody, FunctionDef, FunctionKind, ScalarFn, Volatility,
};
use crate::static_tables::{BuildOnce, StaticTable};

pub const DEFAULT: Oid = 100;
pub const C: Oid = 950;
/// The OID of the collation `C.utf8`, which sorts by bytes but uses Unicode's case mappings and
/// character classes.
const C_UTF8: Oid = 12_341;
/// The OID of `unicode`, the SQL standard's name for the root locale.
pub const UNICODE: Oid = 963;
/// The OID of the first collation in [`LOCALES`]. The others are numbered consecutively.
const FIRST_LOCALE: Oid = 12_342;
/// Identifies the collation data and the layout of sort keys. It is `pg_collation.collversion`, and
/// is stored with each index that holds sort keys. It must change whenever any sort key does.
pub const VERSION: &str = "icu4x 2.4";

/// An ICU call cannot be cancelled, so its input is limited to this length.
const MAXIMUM_BYTES: usize = 4 << 20;

/// The locales of the built-in ICU collations, one per line, in the order in which PostgreSQL's
/// initdb assigns their OIDs.
const LOCALES: &str = include_str!("collation_locales.txt");

/// A built-in ICU collation.
pub struct IcuCollation {
    pub oid: Oid,
    pub name: String,
    /// The locale, as a BCP 47 language tag.
    pub locale: &'static str,
}

/// All built-in ICU collations.
pub fn icu() -> &'static [IcuCollation] {
    static COLLATIONS: OnceLock<Vec<IcuCollation>> = OnceLock::new();
    COLLATIONS.get_or_build(|| {
        let unicode = IcuCollation { oid: UNICODE, name: "unicode".to_owned(), locale: "und" };
        let named = LOCALES.lines().zip(FIRST_LOCALE..).map(|(locale, oid)| IcuCollation {
            oid,
            name: format!("{locale}-x-icu"),
            locale,
        });
        std::iter::once(unicode).chain(named).collect()
    })
}

/// The name under which catalog descriptors store a collation; `None` for the default collation. A
/// user-defined collation is stored as a NUL character followed by its OID. No real name contains
/// NUL.
pub fn stored_name(collation: Oid) -> Option<String> {
    match collation {
        0 | DEFAULT => None,
        oid::FIRST_USER_OID.. => Some(format!("\0{collation}")),
        _ => Some(name_of(collation).to_owned()),
    }
}

/// The OID in the [`stored_name`] of a user-defined collation.
pub fn user_oid(stored: &str) -> Option<Oid> {
    stored.strip_prefix('\0')?.parse().ok()
}

/// Returns the OID of a collation, given its built-in name or its [`stored_name`].
pub fn by_name(name: &str) -> Option<Oid> {
    static NAMES: OnceLock<HashMap<&'static str, Oid>> = OnceLock::new();
    match name {
        "default" => Some(DEFAULT),
        "C" => Some(C),
        "C.utf8" | "C.UTF-8" | "pg_c_utf8" => Some(C_UTF8),
        "POSIX" => Some(951),
        "ucs_basic" => Some(962),
        _ => NAMES
            .get_or_build(|| icu().iter().map(|known| (known.name.as_str(), known.oid)).collect())
            .get(name)
            .copied()
            .or_else(|| user_oid(name)),
    }
}

/// The name of a built-in collation.
pub fn name_of(collation: Oid) -> &'static str {
    match collation {
        C => "C",
        C_UTF8 => "C.utf8",
        951 => "POSIX",
        962 => "ucs_basic",
        _ => of_icu(collation).map_or("default", |known| known.name.as_str()),
    }
}

/// The built-in ICU collation with this OID, if there is one.
pub fn of_icu(collation: Oid) -> Option<&'static IcuCollation> {
    match collation {
        UNICODE => icu().first(),
        _ => {
            let position = usize::try_from(collation.checked_sub(FIRST_LOCALE)?).ok()?;
            icu().get(position + 1)
        }
    }
}

/// The collator for a locale, from a process-wide cache.
pub fn collator(locale: &str) -> SqlResult<Arc<CollatorBorrowed<'static>>> {
    /// Users can name any number of locales, so a cache of this size evicts an arbitrary one.
    const MAXIMUM_COLLATORS: usize = 1_024;
    static CACHE: StaticTable<RwLock<HashMap<String, Arc<CollatorBorrowed<'static>>>>> =
        StaticTable::new(RwLock::default);
    if let Some(known) = CACHE.read().get(locale) {
        return Ok(known.clone());
    }
    let preferences = CollatorPreferences::from(&parsed(locale)?);
    let collator = Collator::try_new(preferences, locales::options(locale)?)
        .map_err(|failure| unusable(locale, &failure.to_string()))?;
    let collator = Arc::new(collator);
    let mut cache = CACHE.write();
    if cache.len() >= MAXIMUM_COLLATORS
        && let Some(evicted) = cache.keys().next().cloned()
    {
        cache.remove(&evicted);
    }
    cache.insert(locale.to_owned(), collator.clone());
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
        .hint("Use COLLATE \"C\" or a prefix of the string."));
    }
    Ok(value)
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

const fn of_array(
    oid: Oid,
    name: &'static str,
    arguments: &'static [Oid],
    body: ScalarFn,
) -> FunctionDef {
    let mut function = internal(oid, name, arguments, oid::ANY, FunctionBody::Scalar(body));
    function.strict = false;
    function
}

// The functions below are internal: queries cannot call them by name. Their OIDs are used neither
// by PostgreSQL nor by the built-in functions in `tables`.

/// The sort key of a value. The other arguments are [`KeyFormat::arguments`].
pub static KEY: FunctionDef =
    internal(9_990, "collation_key", KEY_ARGUMENTS, oid::BYTEA, FunctionBody::Scalar(keys::key));
/// Replaces each element of an array with its sort key.
pub static ELEMENT_KEYS: FunctionDef = internal(
    15_587,
    "collation_keys",
    KEY_ARGUMENTS,
    oid::BYTEA_ARRAY,
    FunctionBody::Scalar(keys::element_keys),
);
/// Like [`KEY`], but the result also holds the value, which [`VALUE`] extracts.
pub static KEY_AND_VALUE: FunctionDef = internal(
    15_588,
    "collation_key_and_value",
    KEY_ARGUMENTS,
    oid::BYTEA,
    FunctionBody::Scalar(keys::key_and_value),
);
pub static VALUE: FunctionDef =
    internal(9_991, "collation_value", &[oid::BYTEA], oid::ANY, FunctionBody::Scalar(keys::value));
const KEY_ARGUMENTS: &[Oid] = &[oid::ANY, oid::TEXT, oid::INT4];
/// Internal variants of `lower` and `upper` that take a locale as their second argument.
pub static LOWER: FunctionDef =
    internal(9_994, "lower", &[oid::TEXT, oid::TEXT], oid::TEXT, FunctionBody::Scalar(lower));
pub static UPPER: FunctionDef =
    internal(9_995, "upper", &[oid::TEXT, oid::TEXT], oid::TEXT, FunctionBody::Scalar(upper));
/// Internal variants of `array_remove` and `array_replace` that also take [`KeyFormat::arguments`].
pub static ARRAY_REMOVE: FunctionDef =
    of_array(15_589, "array_remove", &[oid::ANY; 4], keys::array_remove);
pub static ARRAY_REPLACE: FunctionDef =
    of_array(15_590, "array_replace", &[oid::ANY; 5], keys::array_replace);
/// The sort keys of `tsvector` and `tsquery`, which are stored as text but do not sort as text.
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
/// Internal `min` and `max` aggregates whose inputs are collation sort keys instead of strings.
pub static MINIMUM: FunctionDef = extreme(9_992, "min", &aggregates::MINIMUM);
pub static MAXIMUM: FunctionDef = extreme(9_993, "max", &aggregates::MAXIMUM);

/// Finds the internal functions that another node may be asked to evaluate.
pub fn internal_function(function: Oid) -> Option<&'static FunctionDef> {
    let all = [&KEY, &ELEMENT_KEYS, &KEY_AND_VALUE, &VALUE, &LOWER, &UPPER, &MINIMUM, &MAXIMUM];
    all.into_iter().find(|known| known.oid == function)
}
