//! The `id` field of `.keyvalue()`, which identifies an object within its document.
//!
//! It is the offset that the object has in PostgreSQL's `jsonb` layout.

use std::cell::{Cell, OnceCell};
use std::collections::HashMap;

use types::json::{JsonbRef, Value};

/// An object outside the queried document gets a multiple of this number as its `.keyvalue()` id.
/// An object inside the document uses its byte offset, which is always smaller.
const OUTSIDE_STEP: i64 = 10_000_000_000;
const WORD_BYTES: usize = 4;

/// The offset of each object, by the address of its stored form.
type Offsets = HashMap<*const u8, usize>;

pub(super) struct ObjectIds<'a> {
    document: JsonbRef<'a>,
    offsets: OnceCell<Offsets>,
    last_outside: Cell<i64>,
}

impl<'a> ObjectIds<'a> {
    pub fn new(document: JsonbRef<'a>) -> ObjectIds<'a> {
        ObjectIds { document, offsets: OnceCell::new(), last_outside: Cell::new(0) }
    }

    pub fn of(&self, object: JsonbRef<'_>) -> i64 {
        let offsets = self.offsets.get_or_init(|| {
            let mut offsets = Offsets::new();
            lay_out(self.document, 0, &mut offsets);
            offsets
        });
        if let Some(offset) = offsets.get(&object.as_bytes().as_ptr()) {
            return *offset as i64;
        }
        self.last_outside.set(self.last_outside.get().wrapping_add(OUTSIDE_STEP));
        self.last_outside.get()
    }
}

/// Computes the byte offset that each object in `value` would have in PostgreSQL's `jsonb` format,
/// if `value` started at offset `at`, and records it in `offsets`. Returns the offset at which
/// `value` ends.
fn lay_out(value: JsonbRef<'_>, at: usize, offsets: &mut Offsets) -> usize {
    limits::check();
    let body = at.next_multiple_of(WORD_BYTES) + WORD_BYTES;
    let mut after = |at: usize| value.children().fold(at, |at, child| lay_out(child, at, offsets));
    match value.value() {
        Value::Null | Value::Bool(_) => at,
        Value::String(text) => at + text.len(),
        Value::Number(number) => body + 2 + 2 * number.groups().map_or(0, |parts| parts.2.len()),
        Value::Array(items) => after(body + WORD_BYTES * items.len()),
        Value::Object(members) => {
            let keys: usize = members.map(|(key, _)| 2 * WORD_BYTES + key.len()).sum();
            let end = after(body + keys);
            offsets.insert(value.as_bytes().as_ptr(), body - WORD_BYTES);
            end
        }
    }
}
