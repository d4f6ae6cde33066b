//! Text search dictionaries: the templates `simple`, `snowball` and `unaccent`, and the built-in
//! languages.

use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::OnceLock;

use rust_stemmers::{Algorithm, Stemmer};
use types::{Oid, SqlError, SqlResult, oid, sqlstate};

use super::configuration::SIMPLE_CONFIGURATION;
use crate::bodies::arguments::invalid_parameter;
use crate::bodies::strings::lower_case;
use crate::context::EvalContext;
use crate::static_tables::BuildOnce;

pub const SIMPLE_TEMPLATE: Oid = 3727;
pub const SNOWBALL_TEMPLATE: Oid = 12_347;
pub const UNACCENT_TEMPLATE: Oid = 15_020;
pub const SIMPLE_DICTIONARY: Oid = 3765;
pub const UNACCENT_DICTIONARY: Oid = 15_021;
/// The maximum length of a word that is stemmed, in bytes.
const MAX_STEM_BYTES: usize = 1000;

/// The Snowball project's English stop words. PostgreSQL's `english` uses the same list, and the
/// two must agree.
const ENGLISH_STOP_WORDS: &str = "\
    a about above after again against all am an and any are as at be because been before being below between both but by \
    can did do does doing don down during each few for from further had has have having he her here hers herself him \
    himself his how i if in into is it its itself just me more most my myself no nor not now of off on once only or other \
    our ours ourselves out over own s same she should so some such t than that the their theirs them themselves then there \
    these they this those through to too under until up very was we were what when where which while who whom why will \
    with you your yours yourself yourselves";

/// A built-in language. It provides the configuration `<name>` and the dictionary `<name>_stem`.
pub struct Language {
    pub name: &'static str,
    pub dictionary: Oid,
    algorithm: Algorithm,
    /// The language's ISO 639-1 code, which selects its stop words; empty if it has none.
    code: &'static str,
    stop_words: OnceLock<HashSet<&'static str>>,
}

const fn language(
    name: &'static str,
    dictionary: Oid,
    algorithm: Algorithm,
    code: &'static str,
) -> Language {
    Language { name, dictionary, algorithm, code, stop_words: OnceLock::new() }
}

/// The built-in text search languages. English is the first entry.
pub static LANGUAGES: [Language; 18] = [
    language("english", 12_360, Algorithm::English, "en"),
    language("arabic", 15_030, Algorithm::Arabic, ""),
    language("danish", 15_032, Algorithm::Danish, "da"),
    language("dutch", 15_034, Algorithm::Dutch, "nl"),
    language("finnish", 15_036, Algorithm::Finnish, "fi"),
    language("french", 15_038, Algorithm::French, "fr"),
    language("german", 15_040, Algorithm::German, "de"),
    language("greek", 15_042, Algorithm::Greek, ""),
    language("hungarian", 15_044, Algorithm::Hungarian, "hu"),
    language("italian", 15_046, Algorithm::Italian, "it"),
    language("norwegian", 15_048, Algorithm::Norwegian, "no"),
    language("portuguese", 15_050, Algorithm::Portuguese, "pt"),
    language("romanian", 15_052, Algorithm::Romanian, ""),
    language("russian", 15_054, Algorithm::Russian, "ru"),
    language("spanish", 15_056, Algorithm::Spanish, "es"),
    language("swedish", 15_058, Algorithm::Swedish, "sv"),
    language("tamil", 15_060, Algorithm::Tamil, ""),
    language("turkish", 15_062, Algorithm::Turkish, "tr"),
];

impl Language {
    pub fn configuration(&self) -> Oid {
        self.dictionary + 1
    }

    pub fn has_stop_words(&self) -> bool {
        !self.code.is_empty()
    }

    fn is_stop_word(&self, word: &str) -> bool {
        let load = || {
            // Derive PostgreSQL's stop word list from the list in the `stop_words` crate; both come
            // from Snowball. The two lists differ by the words below. Each of these words is added
            // if the crate's list lacks it, and removed if the list has it.
            let differences = match self.code {
                "en" => return ENGLISH_STOP_WORDS.split(' ').collect(),
                "de" => "dass unse unsem unsen unses unsere unserem unseren unseres",
                "es" => "vosotras vosotros",
                "fr" => "ils les",
                "hu" => "első elő először előtt ő ők őket",
                "pt" => "estar haver ser é",
                _ => "",
            };
            let listed: HashSet<&str> = stop_words::lookup(self.code)
                .unwrap_or_default()
                .iter()
                .map(|word| word.trim())
                .collect();
            &listed ^ &differences.split_whitespace().collect()
        };
        self.stop_words.get_or_build(load).contains(word)
    }
}

#[derive(Clone, Copy)]
pub enum Dictionary {
    Simple { stop_words: Option<&'static Language>, accepts: bool },
    Snowball { stop_words: Option<&'static Language>, language: &'static Language },
    Unaccent,
}

pub(super) enum Lexized {
    /// The dictionary does not recognize the token, so the token is passed to the next dictionary.
    Unknown,
    /// The dictionary replaces the token with this word, and passes the word on to the next
    /// dictionary.
    Filtered(String),
    StopWord,
    Lexeme(String),
}

fn missing_file(kind: &str, name: &str) -> SqlError {
    SqlError::new(sqlstate::CONFIG_FILE_ERROR, format!("could not open {kind} file \"{name}\""))
        .hint("Only the built-in files are available.")
}

impl Dictionary {
    /// Validates the options of CREATE TEXT SEARCH DICTIONARY.
    pub fn new(template: Oid, options: &[(String, String)]) -> SqlResult<Dictionary> {
        let named =
            |name: &str| LANGUAGES.iter().find(|known| known.name.eq_ignore_ascii_case(name));
        let (mut stop_words, mut language, mut accepts) = (None, None, true);
        for (index, (name, value)) in options.iter().enumerate() {
            if options[..index].iter().any(|earlier| earlier.0 == *name) {
                return Err(invalid_parameter(format!("multiple {name} parameters")));
            }
            match (template, name.as_str()) {
                (SIMPLE_TEMPLATE | SNOWBALL_TEMPLATE, "stopwords") => {
                    stop_words = Some(
                        named(value)
                            .filter(|found| found.has_stop_words())
                            .ok_or_else(|| missing_file("stop-word", value))?,
                    )
                }
                (SIMPLE_TEMPLATE, "accept") => accepts = types::io::parse_bool(value)?,
                (SNOWBALL_TEMPLATE, "language") => {
                    let message =
                        || format!("no Snowball stemmer available for language \"{value}\"");
                    language = Some(
                        named(value)
                            .ok_or_else(|| SqlError::new(sqlstate::UNDEFINED_OBJECT, message()))?,
                    );
                }
                (UNACCENT_TEMPLATE, "rules") if value == "unaccent" => {}
                (UNACCENT_TEMPLATE, "rules") => return Err(missing_file("unaccent", value)),
                _ => {
                    return Err(invalid_parameter(format!(
                        "unrecognized dictionary parameter: \"{name}\""
                    )));
                }
            }
        }
        match (template, language) {
            (_, Some(language)) => Ok(Dictionary::Snowball { stop_words, language }),
            (SNOWBALL_TEMPLATE, _) => Err(invalid_parameter("missing Language parameter")),
            (UNACCENT_TEMPLATE, _) if options.is_empty() => {
                Err(invalid_parameter("missing Rules parameter"))
            }
            (UNACCENT_TEMPLATE, _) => Ok(Dictionary::Unaccent),
            _ => Ok(Dictionary::Simple { stop_words, accepts }),
        }
    }

    pub(super) fn of(context: &dyn EvalContext, dictionary: Oid) -> SqlResult<Dictionary> {
        let found = match dictionary {
            SIMPLE_DICTIONARY => Some(Dictionary::Simple { stop_words: None, accepts: true }),
            UNACCENT_DICTIONARY => Some(Dictionary::Unaccent),
            oid::FIRST_USER_OID.. => context.text_search_dictionary(dictionary),
            _ => LANGUAGES
                .iter()
                .find(|known| known.dictionary == dictionary)
                .map(|language| Dictionary::Snowball { stop_words: Some(language), language }),
        };
        found.ok_or_else(|| {
            SqlError::new(
                sqlstate::UNDEFINED_OBJECT,
                format!("text search dictionary with OID {dictionary} does not exist"),
            )
        })
    }

    pub(super) fn lexize(self, word: &str) -> Lexized {
        let (Dictionary::Simple { stop_words, .. } | Dictionary::Snowball { stop_words, .. }) =
            self
        else {
            return super::unaccent::unaccented(word).map_or(Lexized::Unknown, Lexized::Filtered);
        };
        let lower = lower_case(word);
        match self {
            _ if lower.is_empty() || stop_words.is_some_and(|list| list.is_stop_word(&lower)) => {
                Lexized::StopWord
            }
            Dictionary::Simple { accepts: false, .. } => Lexized::Unknown,
            Dictionary::Snowball { language, .. } if word.len() <= MAX_STEM_BYTES => {
                match Stemmer::create(language.algorithm).stem(&lower) {
                    Cow::Owned(stem) if !stem.is_empty() => Lexized::Lexeme(stem),
                    // The stemmer borrows a word that it leaves unchanged.
                    Cow::Owned(_) | Cow::Borrowed(_) => Lexized::Lexeme(lower),
                }
            }
            _ => Lexized::Lexeme(lower),
        }
    }
}

/// Returns OIDs and names of built-in text search objects, for callers that have no catalog.
/// `reg_type` selects either the configurations or the dictionaries.
fn builtin(reg_type: Oid) -> Vec<(Oid, String)> {
    let simple = |object| [(object, "simple".to_owned())];
    match reg_type {
        oid::REGCONFIG => LANGUAGES
            .iter()
            .map(|known| (known.configuration(), known.name.to_owned()))
            .chain(simple(SIMPLE_CONFIGURATION))
            .collect(),
        oid::REGDICTIONARY => LANGUAGES
            .iter()
            .map(|known| (known.dictionary, format!("{}_stem", known.name)))
            .chain(simple(SIMPLE_DICTIONARY))
            .collect(),
        _ => Vec::new(),
    }
}

pub(crate) fn builtin_named(reg_type: Oid, name: &str) -> Option<Oid> {
    let name = name.trim().to_ascii_lowercase();
    let name = name.trim_prefix("pg_catalog.").trim_matches('"');
    builtin(reg_type).into_iter().find(|known| known.1 == name).map(|known| known.0)
}

pub(crate) fn builtin_name(reg_type: Oid, object: Oid) -> Option<String> {
    builtin(reg_type).into_iter().find(|known| known.0 == object).map(|known| known.1)
}
