//! The `id` field of `.keyvalue()`, which identifies an object within its document.
//!
//! It is the offset that the object has in PostgreSQL's `jsonb` layout.

use std::cell::{Cell, OnceCell};
use std::collections::HashMap;

use types::json::Json;

/// An object outside the queried document gets a multiple of this number as its `.keyvalue()` id.
/// An object inside the document uses its byte offset, which is always smaller.
const OUTSIDE_STEP: i64 = 10_000_000_000;
const WORD_BYTES: usize = 4;

type Offsets = HashMap<*const Json, usize>;

pub(super) struct ObjectIds<'a> {
    document: &'a Json,
    offsets: OnceCell<Offsets>,
    last_outside: Cell<i64>,
}

impl<'a> ObjectIds<'a> {
    pub fn new(document: &'a Json) -> ObjectIds<'a> {
        ObjectIds { document, offsets: OnceCell::new(), last_outside: Cell::new(0) }
    }

    pub fn of(&self, object: &Json) -> i64 {
        let offsets = self.offsets.get_or_init(|| {
            let mut offsets = Offsets::new();
            lay_out(self.document, 0, &mut offsets);
            offsets
        });
        if let Some(offset) = offsets.get(&std::ptr::from_ref(object)) {
            return *offset as i64;
        }
        self.last_outside.set(self.last_outside.get().wrapping_add(OUTSIDE_STEP));
        self.last_outside.get()
    }
}

/// Computes the byte offset that each object in `value` would have in PostgreSQL's `jsonb` format,
/// if `value` started at offset `at`, and records it in `offsets`. Returns the offset at which
/// `value` ends.
fn lay_out(value: &Json, at: usize, offsets: &mut Offsets) -> usize {
    limits::check();
    let body = at.next_multiple_of(WORD_BYTES) + WORD_BYTES;
    match value {
        Json::Null | Json::Bool(_) => at,
        Json::String(text) => at + text.len(),
        Json::Number(number) => body + 2 + 2 * number.groups().map_or(0, |parts| parts.2.len()),
        Json::Array(items) => items
            .iter()
            .fold(body + WORD_BYTES * items.len(), |at, item| lay_out(item, at, offsets)),
        Json::Object(pairs) => {
            offsets.insert(value, body - WORD_BYTES);
            let keys: usize = pairs.iter().map(|(key, _)| 2 * WORD_BYTES + key.len()).sum();
            pairs.iter().fold(body + keys, |at, (_, item)| lay_out(item, at, offsets))
        }
    }
}
