//! Locale names of CREATE COLLATION, and the collator options that they select.

use icu_collator::options::{AlternateHandling, CaseLevel, CollatorOptions, MaxVariable, Strength};
use types::{SqlError, SqlResult, sqlstate};

/// ICU's long keywords and values, with their BCP 47 forms.
const LONG_NAMES: &[(&str, &str)] = &[
    ("collation", "co"),
    ("colalternate", "ka"),
    ("colbackwards", "kb"),
    ("colcaselevel", "kc"),
    ("colcasefirst", "kf"),
    ("colnormalization", "kk"),
    ("colnumeric", "kn"),
    ("colreorder", "kr"),
    ("colstrength", "ks"),
    ("yes", "true"),
    ("no", "false"),
    ("primary", "level1"),
    ("secondary", "level2"),
    ("tertiary", "level3"),
    ("quaternary", "level4"),
    ("identical", "identic"),
    ("non-ignorable", "noignore"),
    ("phonebook", "phonebk"),
    ("traditional", "trad"),
    ("dictionary", "dict"),
];

fn short_name(word: &str) -> &str {
    LONG_NAMES.iter().find(|known| known.0 == word).map_or(word, |known| known.1)
}

/// Converts a locale name to a BCP 47 tag. The name may be a tag, an ICU name
/// (`de@collation=phonebook`) or a POSIX name (`de_DE.utf8`), and must denote a usable locale.
pub fn language_tag(name: &str) -> SqlResult<String> {
    /// Far more than any name that ICU accepts. The parser of tags cannot be interrupted.
    const MAXIMUM_BYTES: usize = 4_096;
    if name.len() > MAXIMUM_BYTES {
        return Err(SqlError::new(sqlstate::INVALID_PARAMETER_VALUE, "locale name is too long"));
    }
    let (base, keywords) = name.split_once('@').unwrap_or((name, ""));
    let mut tag = match base.split('.').next().unwrap_or_default() {
        "" | "root" => "und".to_owned(),
        language => language.replace('_', "-"),
    };
    // ICU also takes the long names of values in a tag, as in `en-u-ks-primary`.
    if let Some((language, settings)) = tag.to_lowercase().split_once("-u-") {
        let words: Vec<&str> = settings.split('-').map(short_name).collect();
        tag = format!("{language}-u-{}", words.join("-"));
    }
    if keywords.contains('=') {
        tag.push_str("-u");
        for word in keywords.to_lowercase().split([';', '=']).filter(|word| !word.is_empty()) {
            tag.push('-');
            tag.push_str(short_name(word));
        }
    }
    let tag = super::parsed(&tag)?.to_string();
    super::collator(&tag).map(|_| tag)
}

/// The tag of the ICU order that comes closest to a `libc` locale such as `en_US.UTF-8`. glibc skips
/// spaces, punctuation and symbols, unless the strings are otherwise equal. Returns `None` unless
/// the name is that of a known language in UTF-8.
pub fn libc_language_tag(name: &str) -> Option<String> {
    let (base, encoding) = name.split_once('.').unwrap_or((name, "utf8"));
    let is_utf8 = ["utf8", "utf-8"].iter().any(|known| encoding.eq_ignore_ascii_case(known));
    let (language, _) = base.split_once('_').unwrap_or((base, ""));
    let is_known = super::icu().iter().any(|known| known.locale == language);
    let tag = format!("{}-u-ka-shifted-kv-symbol", base.replace('_', "-"));
    (is_utf8 && is_known).then(|| language_tag(&tag).ok())?
}

/// Parses the collator options that ICU4X does not read from the language tag itself.
pub(super) fn options(tag: &str) -> SqlResult<CollatorOptions> {
    let mut options = CollatorOptions::default();
    let Some((_, keywords)) = tag.split_once("-u-") else { return Ok(options) };
    let mut words = keywords.split('-').peekable();
    while let Some(key) = words.next() {
        match (key, words.next_if(|value| value.len() > 2).unwrap_or("true")) {
            ("ks", "level1") => options.strength = Some(Strength::Primary),
            ("ks", "level2") => options.strength = Some(Strength::Secondary),
            ("ks", "level3") => options.strength = Some(Strength::Tertiary),
            ("ks", "level4") => options.strength = Some(Strength::Quaternary),
            ("ks", "identic") => options.strength = Some(Strength::Identical),
            ("ka", "shifted") => options.alternate_handling = Some(AlternateHandling::Shifted),
            ("ka", "noignore") => {
                options.alternate_handling = Some(AlternateHandling::NonIgnorable)
            }
            ("kc", "true") => options.case_level = Some(CaseLevel::On),
            ("kv", "space") => options.max_variable = Some(MaxVariable::Space),
            ("kv", "punct") => options.max_variable = Some(MaxVariable::Punctuation),
            ("kv", "symbol") => options.max_variable = Some(MaxVariable::Symbol),
            ("kv", "currency") => options.max_variable = Some(MaxVariable::Currency),
            ("co" | "va", _)
            | ("kf", "upper" | "lower" | "false")
            | ("kn" | "kk", "true" | "false")
            | ("kc", "false") => {}
            (key, value) => {
                let message = format!("collation setting \"{key}-{value}\" is not supported");
                return Err(SqlError::new(sqlstate::FEATURE_NOT_SUPPORTED, message));
            }
        }
    }
    Ok(options)
}
