//! `json` and `jsonb` values.
//!
//! A `json` value keeps its original text and is only [validated](validate). A `jsonb` value is a
//! [`Json`] tree, with exact numbers and with object members sorted by key.

mod order;
mod parse;
pub mod slices;
#[cfg(test)]
mod tests;
mod write;

pub use parse::{MAX_DEPTH, validate};
pub use write::write_string;

use crate::error::SqlResult;
use crate::numeric::Numeric;

/// The maximum nesting depth of a JSON document that SQL functions build in memory. Parsing and
/// storing a document have a lower limit, [`MAX_DEPTH`].
pub const MAX_BUILT_DEPTH: usize = 5_000;

/// A `jsonb` value. The members of an object are sorted by key length and then by key bytes, and no
/// key occurs twice. Use [`Json::object`] to build an object in this form.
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
fn compare_keys(left: &str, right: &str) -> std::cmp::Ordering {
    limits::check();
    left.len().cmp(&right.len()).then_with(|| left.as_bytes().cmp(right.as_bytes()))
}

impl Json {
    /// Parses JSON text. Invalid input fails with 22P02, with PostgreSQL's DETAIL and CONTEXT.
    pub fn parse(text: &str) -> SqlResult<Json> {
        parse::parse(text)
    }

    /// Builds an object from unsorted pairs. If a key repeats, its last value is kept.
    pub fn object(mut pairs: Vec<(String, Json)>) -> Json {
        // The sort is stable, so repeated keys stay in input order.
        pairs.sort_by(|(left, _), (right, _)| compare_keys(left, right));
        let mut kept: Vec<(String, Json)> = Vec::with_capacity(pairs.len());
        for pair in pairs {
            match kept.last_mut() {
                Some(last) if last.0 == pair.0 => *last = pair,
                _ => kept.push(pair),
            }
        }
        Json::Object(kept)
    }

    pub fn get(&self, key: &str) -> Option<&Json> {
        let Json::Object(pairs) = self else {
            return None;
        };
        let index = pairs.binary_search_by(|(other, _)| compare_keys(other, key)).ok()?;
        pairs.get(index).map(|(_, value)| value)
    }

    /// The element of an array at `index`; negative indexes count from the end. `None` if there is
    /// no such element or this is not an array.
    pub fn get_index(&self, index: i64) -> Option<&Json> {
        let Json::Array(elements) = self else {
            return None;
        };
        let index = if index < 0 { index.checked_add(elements.len() as i64)? } else { index };
        elements.get(usize::try_from(index).ok()?)
    }

    /// The `#>` operator: follows `path`, in which each step is an object key or an array index.
    pub fn get_path<S: AsRef<str>>(&self, path: &[S]) -> Option<&Json> {
        path.iter().try_fold(self, |value, step| match value {
            Json::Object(_) => value.get(step.as_ref()),
            Json::Array(_) => value.get_index(step.as_ref().trim().parse::<i32>().ok()?.into()),
            _ => None,
        })
    }

    /// The `@>` operator: whether this value contains `other`.
    pub fn contains(&self, other: &Json) -> bool {
        match (self, other) {
            // As a special case, a top-level array contains a scalar that equals one of its
            // elements. This does not apply to nested arrays.
            (
                Json::Array(elements),
                Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_),
            ) => elements.iter().any(|element| element == other),
            _ => self.contains_inside(other),
        }
    }

    fn contains_inside(&self, other: &Json) -> bool {
        limits::check();
        match (self, other) {
            (Json::Object(_), Json::Object(pairs)) => pairs
                .iter()
                .all(|(key, value)| self.get(key).is_some_and(|own| own.contains_inside(value))),
            (Json::Array(own), Json::Array(wanted)) => {
                wanted.iter().all(|value| own.iter().any(|element| element.contains_inside(value)))
            }
            (Json::Object(_) | Json::Array(_), _) | (_, Json::Object(_) | Json::Array(_)) => false,
            _ => self == other,
        }
    }

    /// The name of the value's JSON type, as `jsonb_typeof` returns it.
    pub fn type_name(&self) -> &'static str {
        match self {
            Json::Null => "null",
            Json::Bool(_) => "boolean",
            Json::Number(_) => "number",
            Json::String(_) => "string",
            Json::Array(_) => "array",
            Json::Object(_) => "object",
        }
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
