//! Limits on the nesting depth of values. A loop can wrap a value once per iteration, and dropping
//! a value is recursive, so unlimited nesting would overflow the stack.

use std::sync::Arc;

use crate::json::{self, Json, Jsonb};
use crate::range::Range;
use crate::{Datum, Oid};

/// How deeply records, arrays and ranges may nest in memory.
const MAX_DEPTH: usize = 1_000;

impl Datum {
    /// A composite value of arbitrary fields. Fails the statement with 54001 if it nests too
    /// deeply.
    pub fn record(fields: impl Into<Arc<[(Oid, Datum)]>>) -> Datum {
        let record = Datum::Record(fields.into());
        limits::check_depth(record.depth(&mut |_| ()), MAX_DEPTH);
        record
    }

    /// Whether arrays, records and ranges nest at most `levels` deep in this value, and each
    /// `jsonb` value in it nests at most [`json::MAX_DEPTH`] deep.
    pub fn nests_within(&self, levels: usize) -> bool {
        let mut json_fits = true;
        let depth = self.depth(&mut |json| json_fits &= json.nests_within(json::MAX_DEPTH));
        depth <= levels && json_fits
    }

    /// How deeply arrays, records and ranges are nested in this value.
    fn depth(&self, visit_json: &mut dyn FnMut(&Jsonb)) -> usize {
        fn bounds(range: &Range) -> impl Iterator<Item = &Datum> {
            range.lower.value.iter().chain(&range.upper.value)
        }
        let inner = |value: &Datum| {
            limits::check();
            1 + value.depth(visit_json)
        };
        let deepest = match self {
            Datum::Record(fields) => fields.iter().map(|field| &field.1).map(inner).max(),
            Datum::Array(array) => array.elements.iter().map(inner).max(),
            Datum::Range(range) => bounds(range).map(inner).max(),
            Datum::Multirange(all) => all.ranges.iter().flat_map(bounds).map(inner).max(),
            Datum::Jsonb(json) => {
                visit_json(json);
                None
            }
            _ => None,
        };
        deepest.unwrap_or(0)
    }
}

impl Json {
    fn clone_at(&self, depth: usize) -> Json {
        limits::check_depth(depth, json::MAX_BUILT_DEPTH);
        let inner = |value: &Json| value.clone_at(depth + 1);
        match self {
            Json::Null => Json::Null,
            Json::Bool(value) => Json::Bool(*value),
            Json::Number(value) => Json::Number(value.clone()),
            Json::String(value) => Json::String(value.clone()),
            Json::Array(items) => Json::Array(items.iter().map(inner).collect()),
            Json::Object(pairs) => {
                Json::Object(pairs.iter().map(|(key, value)| (key.clone(), inner(value))).collect())
            }
        }
    }
}

/// Cloning checks the nesting depth and the statement's limits.
impl Clone for Json {
    fn clone(&self) -> Json {
        self.clone_at(0)
    }
}
