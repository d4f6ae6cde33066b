//! Inverted indexes: extracts index entries from values, and translates conditions into entry
//! queries.
//!
//! A value has any number of *entries*: byte strings that are searched by equality, prefix or
//! range. A condition becomes an [`EntryQuery`] that matches every value satisfying the condition.
//! The query may also match other values, so an index scan must recheck the condition, unless
//! the search [is exact](InvertedClass::is_exact).
//!
//! | class | entries of a value | operators |
//! | --- | --- | --- |
//! | `array_ops` | its elements, including NULL, or an empty-array marker | `@>` `<@` `&&` `=` `@@` |
//! | `jsonb_ops` | keys and scalars, as separate entries | `@>` `?` `?|` `?&` `@?` `@@` |
//! | `jsonb_path_ops` | a hash of each scalar with its path | `@>` `@?` `@@` |
//! | `tsvector_ops` | its words | `@@` |
//! | `gin_trgm_ops` | the trigrams of each word | `%` `%>` `%>>` `~~` `~~*` `~` `~*` `=` |
//! | `gin_hstore_ops` | its keys, and its pairs | `@>` `?` `?|` `?&` |
//! | `gist_ltree_ops` | the path | `<@` `@>` `=` `~` |
//! | `gist_cube_ops` | as `range_ops`, for the first dimension | `&&` `@>` `<@` `=` |
//! | btree_gin, btree_gist, minmax | the value | `=` `<` `<=` `>` `>=` |
//! | `range_ops` | its start and the magnitude of its length | `&&` `@>` `<@` `=`, adjacency |
//! | `inet_ops` | as `range_ops`, for the network's addresses | `&&` `<<` `<<=` `>>` `>>=` `=` |

mod classes;
mod extensions;
mod intervals;
mod json;
mod trigrams;

use encoding::{KeyColumn, key};
use types::boolean_query::Condition;
use types::text_search::{Query, VectorText};
use types::{Array, Datum, Oid, SqlResult, oid};

pub use classes::OperatorClass;

use crate::bodies::arguments::wrong_kind;
use crate::context::EvalContext;

/// An index entry of up to `MAXIMUM_ENTRY_BYTES` is stored whole. A longer entry is stored as its
/// first `CUT_ENTRY_BYTES` bytes, followed by a hash of the whole entry.
const MAXIMUM_ENTRY_BYTES: usize = 96;
const CUT_ENTRY_BYTES: usize = 64;

/// The operator class of an inverted index column, which determines the entries of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvertedClass {
    Array,
    Jsonb,
    JsonbPath,
    TextSearch,
    Trigram,
    /// The index stores one entry for each value of this scalar type. Entries are in the type's
    /// sort order.
    Scalar(Oid),
    Range,
    Network,
    Hstore,
    Ltree,
    Cube,
    /// An operator class that stores no index entries and supports no operators. An index with this
    /// class can be created, but is never searched.
    Opaque,
}

/// A search of an inverted index: a condition on the set of index entries that a row has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryQuery {
    /// Any row can match, so the index cannot narrow the scan.
    All,
    /// No row matches.
    Nothing,
    Entry(Vec<u8>),
    /// Matches a row that has any index entry with this prefix.
    Prefix(Vec<u8>),
    /// Matches a row that has any index entry between these two, inclusive.
    Between(Vec<u8>, Vec<u8>),
    /// Matches a row that has at least this many of these distinct entries. The number is not zero.
    AtLeast(usize, Vec<Vec<u8>>),
    And(Vec<EntryQuery>),
    Or(Vec<EntryQuery>),
}

impl EntryQuery {
    pub(crate) fn and(parts: impl IntoIterator<Item = EntryQuery>) -> EntryQuery {
        let mut kept = Vec::new();
        for part in parts {
            limits::check();
            match part {
                EntryQuery::All => {}
                EntryQuery::Nothing => return EntryQuery::Nothing,
                EntryQuery::And(inner) => kept.extend(inner),
                part if kept.contains(&part) => {}
                part => kept.push(part),
            }
        }
        match kept.len() {
            0 => EntryQuery::All,
            1 => kept.remove(0),
            _ => EntryQuery::And(kept),
        }
    }

    pub(crate) fn or(parts: impl IntoIterator<Item = EntryQuery>) -> EntryQuery {
        let mut kept = Vec::new();
        for part in parts {
            limits::check();
            match part {
                EntryQuery::Nothing => {}
                EntryQuery::All => return EntryQuery::All,
                EntryQuery::Or(inner) => kept.extend(inner),
                part if kept.contains(&part) => {}
                part => kept.push(part),
            }
        }
        match kept.len() {
            0 => EntryQuery::Nothing,
            1 => kept.remove(0),
            _ => EntryQuery::Or(kept),
        }
    }

    fn entry(bytes: Vec<u8>) -> EntryQuery {
        EntryQuery::Entry(shortened(bytes))
    }
}

/// 64-bit FNV-1a. Indexes store the result, so it must be the same on every machine.
fn hash(seed: u64, bytes: &[u8]) -> u64 {
    bytes.iter().fold(seed, |state, byte| (state ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

const HASH_START: u64 = 0xcbf2_9ce4_8422_2325;

/// What a `hash` index stores in place of a long key. It is collision-resistant, because the rows
/// that such an index finds are not checked again.
pub fn key_digest(key: &[u8]) -> [u8; 32] {
    <sha2::Sha256 as sha2::Digest>::digest(key).into()
}

fn shortened(mut entry: Vec<u8>) -> Vec<u8> {
    if entry.len() > MAXIMUM_ENTRY_BYTES {
        let hash = hash(HASH_START, &entry);
        entry.truncate(CUT_ENTRY_BYTES);
        entry.extend_from_slice(&hash.to_be_bytes());
    }
    entry
}

/// The tag bytes that start the entries of an array.
const ELEMENT: u8 = 0;
const NULL_ELEMENT: u8 = 1;
const EMPTY_ARRAY: u8 = 2;

impl InvertedClass {
    /// Whether an index of this operator class can be searched with an operand of this type. A
    /// scalar class needs an operand of its own type, except that integer and float widths may
    /// differ.
    pub fn takes_operand(self, operand: Oid) -> bool {
        let family = |ty: Oid| match ty {
            oid::INT2 | oid::INT4 => oid::INT8,
            oid::FLOAT4 => oid::FLOAT8,
            other => other,
        };
        !matches!(self, InvertedClass::Scalar(own) if family(own) != family(operand))
    }

    /// Whether the class supports this operator, with the indexed value on the left.
    pub fn has_operator(self, name: &str) -> bool {
        let names: &[&str] = match self {
            InvertedClass::Array => &["@>", "<@", "&&", "=", "@@"],
            InvertedClass::Jsonb => &["@>", "?", "?|", "?&", "@?", "@@"],
            InvertedClass::JsonbPath => &["@>", "@?", "@@"],
            InvertedClass::TextSearch => &["@@", "@@@"],
            InvertedClass::Trigram => &["%", "%>", "%>>", "~~", "~~*", "~", "~*", "="],
            InvertedClass::Scalar(_) => &["=", "<", "<=", ">", ">="],
            InvertedClass::Range => &["&&", "@>", "<@", "=", "-|-"],
            InvertedClass::Network => &["&&", "<<", "<<=", ">>", ">>=", "="],
            InvertedClass::Hstore => &["@>", "?", "?|", "?&"],
            InvertedClass::Ltree => &["<@", "@>", "=", "~"],
            InvertedClass::Cube => &["&&", "@>", "<@", "="],
            InvertedClass::Opaque => &[],
        };
        names.contains(&name)
    }

    /// The entries that an inverted index stores for a value, sorted and without duplicates.
    pub fn entries(self, value: &Datum) -> SqlResult<Vec<Vec<u8>>> {
        let mut entries = match (self, value) {
            (_, Datum::Null) | (InvertedClass::Opaque, _) => Vec::new(),
            (_, Datum::Citext(text)) => return self.entries(&Datum::Text(text.clone())),
            (InvertedClass::Scalar(ty), _) => vec![intervals::scalar_entry(value, ty)?],
            (InvertedClass::Range | InvertedClass::Network, _) => vec![intervals::entry(value)],
            (InvertedClass::Array, Datum::Array(array)) => array_entries(array)?,
            (InvertedClass::Jsonb, Datum::Jsonb(json)) => json::entries(json.view())?,
            (InvertedClass::JsonbPath, Datum::Jsonb(json)) => json::path_entries(json.view())?,
            (InvertedClass::TextSearch, Datum::Text(text)) => {
                VectorText::new(text).lexemes().map(|lexeme| lexeme.word().collect()).collect()
            }
            (InvertedClass::Trigram, Datum::Text(text)) => trigrams::entries(text),
            (InvertedClass::Cube, Datum::Text(cube)) => {
                vec![intervals::entry(&extensions::first_extent(cube)?)]
            }
            (InvertedClass::Hstore, Datum::Hstore(map)) => extensions::map_entries(map),
            (InvertedClass::Ltree, Datum::Ltree(path)) => {
                vec![extensions::path_entry(types::ltree::labels(path))]
            }
            (_, other) => return Err(wrong_kind("indexable value", other)),
        };
        entries.iter_mut().for_each(|entry| *entry = shortened(std::mem::take(entry)));
        entries.sort_unstable();
        entries.dedup();
        Ok(entries)
    }

    /// Translates the condition `indexed_value operator argument` into a search of the index
    /// entries.
    pub fn query(
        self,
        operator: &str,
        argument: &Datum,
        context: &dyn EvalContext,
    ) -> SqlResult<EntryQuery> {
        match (self, argument) {
            // A NULL argument matches no row, because all supported operators are strict.
            (_, Datum::Null) => Ok(EntryQuery::Nothing),
            (InvertedClass::Scalar(ty), _) => {
                Ok(intervals::scalar_query(operator, intervals::scalar_entry(argument, ty)?))
            }
            (InvertedClass::Range | InvertedClass::Network, _) => {
                Ok(intervals::query(operator, argument))
            }
            (InvertedClass::Array, Datum::Array(array)) => array_query(operator, array),
            (InvertedClass::Array, Datum::Text(text)) => {
                integers_query(&types::query_int::parse(text)?)
            }
            (InvertedClass::Jsonb, _) => json::query(operator, argument),
            (InvertedClass::JsonbPath, _) => json::path_query(operator, argument),
            (InvertedClass::TextSearch, Datum::Text(text)) => Ok(words_query(&Query::parse(text)?)),
            // Equal `citext` values can have different trigrams, because their case is folded otherwise.
            (InvertedClass::Trigram, Datum::Citext(_)) if operator == "=" => Ok(EntryQuery::All),
            (InvertedClass::Trigram, Datum::Text(text) | Datum::Citext(text)) => {
                trigrams::query(operator, text, context)
            }
            (InvertedClass::Cube, Datum::Text(cube)) => {
                Ok(intervals::query("&&", &extensions::first_extent(cube)?))
            }
            (InvertedClass::Hstore, _) => Ok(extensions::map_query(operator, argument)),
            (InvertedClass::Ltree, _) => Ok(extensions::path_query(operator, argument)),
            (_, other) => Err(wrong_kind("condition of an index", other)),
        }
    }

    /// Whether all rows that [`InvertedClass::query`] finds satisfy the condition.
    pub fn is_exact(self, operator: &str, argument: &Datum) -> bool {
        let has_own_entry = |element: &Datum, ty: Oid| {
            matches!(ty, oid::INT2 | oid::INT4 | oid::INT8 | oid::UUID | oid::TEXT | oid::VARCHAR)
                && !element.is_null()
                && element_entry(element, ty).is_ok_and(|entry| entry.len() <= CUT_ENTRY_BYTES)
        };
        match (self, operator, argument) {
            (InvertedClass::TextSearch, _, Datum::Text(text)) => {
                Query::parse(text).is_ok_and(|query| needs_only_words(&query))
            }
            (InvertedClass::Array, "@>" | "&&", Datum::Array(array)) => {
                !array.elements.is_empty()
                    && array.elements.iter().all(|element| has_own_entry(element, array.element))
            }
            // A recheck is always correct.
            _ => false,
        }
    }
}

fn element_entry(element: &Datum, type_oid: Oid) -> SqlResult<Vec<u8>> {
    if element.is_null() {
        return Ok(vec![NULL_ELEMENT]);
    }
    let mut entry = vec![ELEMENT];
    key::encode_column(element, &KeyColumn::ascending(type_oid), &mut entry)?;
    Ok(entry)
}

fn array_entries(array: &Array) -> SqlResult<Vec<Vec<u8>>> {
    if array.elements.is_empty() {
        return Ok(vec![vec![EMPTY_ARRAY]]);
    }
    array.elements.iter().map(|element| element_entry(element, array.element)).collect()
}

fn array_query(operator: &str, array: &Array) -> SqlResult<EntryQuery> {
    let has_null = array.elements.iter().any(Datum::is_null);
    let mut present = Vec::new();
    for element in array.elements.iter().filter(|element| !element.is_null()) {
        limits::check();
        present.push(EntryQuery::entry(element_entry(element, array.element)?));
    }
    Ok(match operator {
        // For `@>`, a NULL element never matches.
        "@>" if has_null => EntryQuery::Nothing,
        "@>" => EntryQuery::and(present),
        "&&" => EntryQuery::or(present),
        "<@" => EntryQuery::or(present.into_iter().chain([EntryQuery::Entry(vec![EMPTY_ARRAY])])),
        "=" if array.elements.is_empty() => EntryQuery::Entry(vec![EMPTY_ARRAY]),
        "=" => {
            let null = has_null.then(|| EntryQuery::Entry(vec![NULL_ELEMENT]));
            EntryQuery::and(present.into_iter().chain(null))
        }
        _ => EntryQuery::All,
    })
}

fn integers_query(query: &Condition<i32>) -> SqlResult<EntryQuery> {
    limits::check();
    let both = |[left, right]: &[Condition<i32>; 2]| -> SqlResult<[EntryQuery; 2]> {
        Ok([integers_query(left)?, integers_query(right)?])
    };
    Ok(match query {
        Condition::Operand(value) => {
            EntryQuery::entry(element_entry(&Datum::Int4(*value), oid::INT4)?)
        }
        Condition::Not(_) => EntryQuery::All,
        Condition::And(sides) => EntryQuery::and(both(sides)?),
        Condition::Or(sides) => EntryQuery::or(both(sides)?),
    })
}

fn words_query(query: &Query) -> EntryQuery {
    limits::check();
    match query {
        Query::Empty => EntryQuery::Nothing,
        Query::Stop | Query::Not(_) => EntryQuery::All,
        Query::Word(operand) if operand.prefix => {
            let mut bytes = operand.word.clone().into_bytes();
            bytes.truncate(CUT_ENTRY_BYTES);
            EntryQuery::Prefix(bytes)
        }
        Query::Word(operand) => EntryQuery::entry(operand.word.clone().into_bytes()),
        Query::And(left, right) | Query::Phrase(left, right, _) => {
            EntryQuery::and([words_query(left), words_query(right)])
        }
        Query::Or(left, right) => EntryQuery::or([words_query(left), words_query(right)]),
    }
}

/// Whether the query asks only for the presence of words that the index stores whole.
fn needs_only_words(query: &Query) -> bool {
    limits::check();
    match query {
        Query::Word(operand) => operand.weights == 0 && operand.word.len() <= CUT_ENTRY_BYTES,
        Query::And(left, right) | Query::Or(left, right) => {
            needs_only_words(left) && needs_only_words(right)
        }
        Query::Empty | Query::Stop | Query::Not(_) | Query::Phrase(..) => false,
    }
}
