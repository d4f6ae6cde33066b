//! Writes a `jsonb` value in its stored form, from front to back.

use std::cell::Cell;
use std::ops::Range;

use smallvec::SmallVec;

use super::binary::{ARRAY, FALSE, NULL, NUMBER, OBJECT, Reader, STRING, TRUE};
use super::{Json, Jsonb, JsonbRef, MAX_BUILT_DEPTH, compare_keys};
use crate::numeric::Numeric;
use crate::varint;

/// Builds one [`Jsonb`]. Between [`Builder::open`] and [`Builder::close_object`], each value must
/// follow a [`Builder::key`].
#[derive(Clone)]
pub struct Builder {
    bytes: Vec<u8>,
    /// The offsets of the open containers, and of the keys and values directly in them.
    starts: SmallVec<usize, 16>,
}

/// An array or object that is being written. It holds the container's position in
/// `Builder::starts`.
#[derive(Clone, Copy)]
#[must_use]
pub struct Open(usize);

/// The bytes that an open container reserves for its tag and its count.
const HEADER_BYTES: usize = 2;
const INITIAL_BYTES: usize = 256;
const SPARE_BYTES_MAX: usize = 1_024;

thread_local! {
    /// The empty buffer of the last small value that this thread has built.
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

impl Default for Builder {
    fn default() -> Builder {
        Builder::new()
    }
}

impl Builder {
    pub fn new() -> Builder {
        let mut bytes = SPARE.try_with(Cell::take).unwrap_or_default();
        bytes.reserve_exact(INITIAL_BYTES);
        Builder { bytes, starts: SmallVec::new() }
    }

    /// The memory that the builder uses, in bytes.
    pub fn size_bytes(&self) -> usize {
        size_of::<Builder>() + self.bytes.len().max(INITIAL_BYTES) + size_of_val(&self.starts[..])
    }

    /// Starts a key or value with these bytes.
    fn begin(&mut self, bytes: &[u8]) {
        limits::reserve(bytes.len());
        self.starts.push(self.bytes.len());
        self.bytes.extend_from_slice(bytes);
    }

    fn counted(&mut self, text: &str) {
        limits::reserve(text.len());
        varint::put(text.len() as u64, &mut self.bytes);
        self.bytes.extend_from_slice(text.as_bytes());
    }

    pub fn key(&mut self, key: &str) {
        self.begin(&[]);
        self.counted(key);
    }

    pub fn null(&mut self) {
        self.begin(&[NULL]);
    }

    pub fn boolean(&mut self, value: bool) {
        self.begin(&[if value { TRUE } else { FALSE }]);
    }

    pub fn number(&mut self, value: &Numeric) {
        self.begin(&[NUMBER, 0]);
        let start = self.bytes.len();
        value.write_stored(&mut self.bytes);
        varint::fill((self.bytes.len() - start) as u64, start - 1, &mut self.bytes);
    }

    pub fn string(&mut self, value: &str) {
        self.begin(&[STRING]);
        self.counted(value);
    }

    pub fn copy(&mut self, value: JsonbRef<'_>) {
        self.begin(value.bytes);
    }

    pub fn tree(&mut self, value: &Json) {
        match value {
            Json::Null => self.null(),
            Json::Bool(value) => self.boolean(*value),
            Json::Number(value) => self.number(value),
            Json::String(value) => self.string(value),
            Json::Array(elements) => {
                let array = self.open();
                elements.iter().for_each(|element| self.tree(element));
                self.close_array(array);
            }
            Json::Object(pairs) => {
                let object = self.open();
                for (key, value) in pairs {
                    self.key(key);
                    self.tree(value);
                }
                self.close_object(object);
            }
        }
    }

    /// Starts an array or an object.
    pub fn open(&mut self) -> Open {
        self.begin(&[0; HEADER_BYTES]);
        Open(self.starts.len() - 1)
    }

    pub fn close_array(&mut self, array: Open) {
        self.close(array, ARRAY, self.starts.len() - array.0 - 1);
    }

    /// Sorts the members by key. If a key repeats, its last value is kept.
    pub fn close_object(&mut self, object: Open) {
        let key_at = |start: usize| Reader(&self.bytes[start..]).counted();
        let order = |left: usize, right: usize| {
            limits::check();
            compare_keys(key_at(left), key_at(right))
        };
        let keys = self.starts[object.0 + 1..].iter().step_by(2).copied();
        if keys.clone().is_sorted_by(|&left, &right| order(left, right).is_lt()) {
            let count = keys.len();
            return self.close(object, OBJECT, count);
        }
        let body = self.starts[object.0] + HEADER_BYTES..self.bytes.len();
        let ends = keys.clone().skip(1).chain([body.end]);
        let mut members: SmallVec<Range<usize>, 16> =
            keys.zip(ends).map(|(start, end)| start..end).collect();
        members
            .sort_by(|left, right| order(left.start, right.start).then(right.end.cmp(&left.end)));
        members.dedup_by(|later, earlier| order(later.start, earlier.start).is_eq());
        limits::reserve(body.len());
        let count = members.len();
        members.into_iter().for_each(|member| self.bytes.extend_from_within(member));
        self.bytes.drain(body);
        self.close(object, OBJECT, count);
    }

    fn close(&mut self, container: Open, tag: u8, count: usize) {
        let start = self.starts[container.0];
        self.starts.truncate(container.0 + 1);
        self.bytes[start] = tag;
        varint::fill(count as u64, start + 1, &mut self.bytes);
    }

    /// Returns the value. Fails the statement with 54001 if it nests deeper than
    /// [`MAX_BUILT_DEPTH`].
    pub fn finish(mut self) -> Jsonb {
        debug_assert_eq!(self.starts.len(), 1, "exactly one value");
        let value = if self.bytes.capacity() > SPARE_BYTES_MAX {
            Jsonb::new(self.bytes, None)
        } else {
            let value = Jsonb::new(self.bytes.as_slice(), None);
            self.bytes.clear();
            // A thread that is ending needs no buffer.
            let _ = SPARE.try_with(|spare| spare.set(self.bytes));
            value
        };
        if !value.nests_within(MAX_BUILT_DEPTH) {
            limits::check_depth(MAX_BUILT_DEPTH + 1, MAX_BUILT_DEPTH);
        }
        value
    }
}
