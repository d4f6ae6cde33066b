//! Text search configurations, which map each token type to a list of dictionaries.

use types::text_search::{Lexeme, MAX_POSITION, Position, Vector};
use types::{Datum, Oid, SqlError, SqlResult, oid, sqlstate};

use super::dictionaries::{Dictionary, LANGUAGES, Lexized, SIMPLE_DICTIONARY};
use super::tokens::{Kind, tokens};
use crate::bodies::arguments::integer;
use crate::context::EvalContext;

pub const SIMPLE_CONFIGURATION: Oid = 3748;
/// The maximum length of a word that text search indexes, in bytes. Longer words are skipped.
const MAX_WORD_BYTES: usize = 2046;

/// Pairs of token type and dictionary, in the order in which the dictionaries are consulted.
pub type Mappings = Vec<(i32, Oid)>;

pub fn builtin_mappings(configuration: Oid) -> Option<Mappings> {
    use Kind::*;
    let (ascii, other) =
        match LANGUAGES.iter().find(|language| language.configuration() == configuration) {
            Some(language) if language.name == "russian" => {
                (LANGUAGES[0].dictionary, language.dictionary)
            }
            Some(language) => (language.dictionary, language.dictionary),
            None if configuration == SIMPLE_CONFIGURATION => (SIMPLE_DICTIONARY, SIMPLE_DICTIONARY),
            None => return None,
        };
    let mapping = |number: i32| {
        let is_among = |kinds: &[Kind]| kinds.iter().any(|kind| kind.number() == number);
        if is_among(&[AsciiWord, AsciiPart, AsciiCompound]) {
            Some((number, ascii))
        } else if is_among(&[Word, WordPart, Compound]) {
            Some((number, other))
        } else {
            (!is_among(&[Blank, Tag, Protocol, Entity])).then_some((number, SIMPLE_DICTIONARY))
        }
    };
    Some((1..=Entity.number()).filter_map(mapping).collect())
}

pub(super) struct Configuration {
    oid: Oid,
    mappings: Vec<(i32, Oid, Dictionary)>,
}

impl Configuration {
    pub fn of(context: &dyn EvalContext, value: &Datum) -> SqlResult<Configuration> {
        let oid = integer(value)? as Oid;
        let mappings = builtin_mappings(oid)
            .or_else(|| context.text_search_mappings(oid))
            .ok_or_else(|| {
                SqlError::new(
                    sqlstate::UNDEFINED_OBJECT,
                    format!("text search configuration with OID {oid} does not exist"),
                )
            })?;
        let mappings = mappings
            .into_iter()
            .map(|(kind, dictionary)| Ok((kind, dictionary, Dictionary::of(context, dictionary)?)));
        Ok(Configuration { oid, mappings: mappings.collect::<SqlResult<_>>()? })
    }

    pub fn of_session(context: &dyn EvalContext) -> SqlResult<Configuration> {
        let name = context.setting("default_text_search_config")?;
        let name = name.as_deref().unwrap_or("pg_catalog.english");
        Configuration::of(context, &crate::input_output::input(context, oid::REGCONFIG, name, -1)?)
    }

    pub fn oid(&self) -> Oid {
        self.oid
    }

    pub fn dictionaries(&self, kind: Kind) -> impl Iterator<Item = (Oid, Dictionary)> {
        self.mappings
            .iter()
            .filter(move |mapping| mapping.0 == kind.number())
            .map(|mapping| (mapping.1, mapping.2))
    }

    /// Normalizes a token to a lexeme with the configuration's dictionaries. Returns `None` if no
    /// dictionary recognizes the token. Returns `Some(None)` for a stop word, which has no lexeme
    /// but still takes up a position.
    pub fn lexize(&self, kind: Kind, token: &str) -> Option<Option<String>> {
        let mut filtered = None;
        for (_, dictionary) in self.dictionaries(kind).filter(|_| token.len() <= MAX_WORD_BYTES) {
            match dictionary.lexize(filtered.as_deref().unwrap_or(token)) {
                Lexized::Unknown => {}
                Lexized::Filtered(word) => filtered = Some(word),
                Lexized::StopWord => return Some(None),
                Lexized::Lexeme(word) => {
                    return Some((word.len() <= MAX_WORD_BYTES).then_some(word));
                }
            }
        }
        None
    }

    /// Returns the lexeme for each word of `text`, in order, with `None` for a stop word.
    pub fn words(&self, text: &str) -> impl Iterator<Item = Option<String>> {
        tokens(text).filter_map(|(kind, token)| self.lexize(kind, token))
    }

    /// Appends the lexemes of a text and advances `position`.
    pub fn append(&self, text: &str, position: &mut u16, lexemes: &mut Vec<Lexeme>) {
        for word in self.words(text) {
            *position = position.saturating_add(1).min(MAX_POSITION);
            lexemes.extend(word.map(|word| Lexeme {
                word,
                positions: vec![Position { at: *position, weight: 0 }],
            }));
        }
    }

    pub fn vector(&self, text: &str) -> Vector {
        let mut lexemes = Vec::new();
        self.append(text, &mut 0, &mut lexemes);
        Vector::new(lexemes)
    }
}
