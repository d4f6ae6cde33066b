//! `json` and `jsonb` values.
//!
//! A `json` value keeps its original text and is only [validated](validate). A `jsonb` value is a
//! [`Jsonb`], which holds the stored bytes: a [`JsonbRef`] reads them in place, and a [`Builder`]
//! writes them. The [`Json`] tree serves code that needs owned parts.

mod binary;
mod builder;
mod order;
mod parse;
#[cfg(test)]
mod properties;
pub mod slices;
#[cfg(test)]
mod tests;
mod view;
mod write;

use std::cmp::Ordering;

pub use binary::Jsonb;
pub use builder::{Builder, Open};
pub use parse::{MAX_DEPTH, validate};
pub use view::{Elements, JsonbRef, Members, Value};
pub use write::write_string;

use crate::error::SqlResult;
use crate::numeric::Numeric;

/// The maximum nesting depth of a JSON document that SQL functions build in memory. Parsing and
/// storing a document have a lower limit, [`MAX_DEPTH`].
pub const MAX_BUILT_DEPTH: usize = 5_000;

/// A `jsonb` value as a tree. The members of an object are sorted by [`compare_keys`], and no key
/// occurs twice. Use [`Json::object`] to build an object in this form.
#[derive(Debug)]
pub enum Json {
    Null,
    Bool(bool),
    Number(Numeric),
    String(String),
    Array(Vec<Json>),
    Object(Vec<(String, Json)>),
}

/// The order of keys in an object: by length, then by bytes.
#[inline]
pub fn compare_keys(left: &[u8], right: &[u8]) -> Ordering {
    // Keys are short and mostly differ early, so a loop is faster than a call of `memcmp`.
    left.len().cmp(&right.len()).then_with(|| {
        let difference = left.iter().zip(right).find(|(left, right)| left != right);
        difference.map_or(Ordering::Equal, |(left, right)| left.cmp(right))
    })
}

impl Json {
    /// Parses JSON text. Invalid input fails with 22P02, with PostgreSQL's DETAIL and CONTEXT.
    pub fn parse(text: &str) -> SqlResult<Json> {
        parse::parse(text)
    }

    /// Builds an object from unsorted pairs. If a key repeats, its last value is kept.
    pub fn object(mut pairs: Vec<(String, Json)>) -> Json {
        // The sort is stable, so repeated keys stay in input order.
        pairs.sort_by(|(left, _), (right, _)| {
            limits::check();
            compare_keys(left.as_bytes(), right.as_bytes())
        });
        pairs.dedup_by(|later, kept| {
            let is_repeated = later.0 == kept.0;
            if is_repeated {
                std::mem::swap(later, kept);
            }
            is_repeated
        });
        Json::Object(pairs)
    }

    pub fn get(&self, key: &str) -> Option<&Json> {
        let Json::Object(pairs) = self else {
            return None;
        };
        let found =
            pairs.binary_search_by(|(other, _)| compare_keys(other.as_bytes(), key.as_bytes()));
        pairs.get(found.ok()?).map(|(_, value)| value)
    }

    /// The result of `->>`: a string without its quotes, and `None` for JSON null.
    pub fn to_text(&self) -> Option<String> {
        match self {
            Json::Null => None,
            Json::String(text) => Some(text.clone()),
            _ => Some(self.to_string()),
        }
    }
}
