//! Reads and searches a `jsonb` value in its stored form, without allocating.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::sync::Arc;

use super::binary::{INDEXED_BYTES, Reader, Token, number, text};
use super::{Json, Jsonb, compare_keys};
use crate::numeric::Numeric;

/// A borrowed [`Jsonb`], or a part of one.
#[derive(Clone, Copy)]
pub struct JsonbRef<'a> {
    /// Exactly one well-formed value.
    pub(super) bytes: &'a [u8],
    index: Option<&'a Arc<Index>>,
}

/// The top level of a `jsonb` value.
#[derive(Clone)]
pub enum Value<'a> {
    Null,
    Bool(bool),
    Number(Numeric),
    String(&'a str),
    Array(Elements<'a>),
    Object(Members<'a>),
}

/// The elements of an array.
#[derive(Clone)]
pub struct Elements<'a> {
    reader: Reader<'a>,
    remaining: usize,
}

impl<'a> Iterator for Elements<'a> {
    type Item = JsonbRef<'a>;

    #[inline]
    fn next(&mut self) -> Option<JsonbRef<'a>> {
        limits::check();
        self.remaining = self.remaining.checked_sub(1)?;
        let bytes = self.reader.0;
        if self.remaining == 0 {
            return Some(JsonbRef::new(bytes));
        }
        self.reader.skip();
        Some(JsonbRef::new(&bytes[..bytes.len() - self.reader.0.len()]))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.remaining, Some(self.remaining))
    }
}

impl ExactSizeIterator for Elements<'_> {}

/// The keys and values of an object, in the order of [`compare_keys`].
#[derive(Clone)]
pub struct Members<'a>(Elements<'a>);

impl<'a> Members<'a> {
    /// The value of `key`. Consumes the members up to it, so that a search for ascending keys reads
    /// each member once.
    fn seek(&mut self, key: &[u8]) -> Option<JsonbRef<'a>> {
        while self.0.remaining > 0 {
            let mut after_key = self.0.reader;
            let order = compare_keys(after_key.counted(), key);
            if order.is_gt() {
                break;
            }
            self.0.reader = after_key;
            let value = self.0.next();
            if order.is_eq() {
                return value;
            }
        }
        None
    }
}

impl<'a> Iterator for Members<'a> {
    type Item = (&'a str, JsonbRef<'a>);

    fn next(&mut self) -> Option<(&'a str, JsonbRef<'a>)> {
        if self.0.remaining == 0 {
            return None;
        }
        Some((text(self.0.reader.counted()), self.0.next()?))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.0.size_hint()
    }
}

impl ExactSizeIterator for Members<'_> {}

/// Where the members of a large array or object start.
#[derive(Default)]
pub(super) struct Index {
    /// The offset of each element or key in the container's bytes.
    starts: Vec<usize>,
    /// The indexes of the members that are large themselves, by ascending position.
    nested: Vec<(usize, Arc<Index>)>,
}

impl Index {
    pub(super) fn of(container: JsonbRef<'_>) -> Index {
        let (mut members, has_keys) = match container.value() {
            Value::Array(elements) => (elements, false),
            Value::Object(members) => (members.0, true),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {
                return Index::default();
            }
        };
        limits::reserve(members.len() * size_of::<usize>());
        let mut index = Index { starts: Vec::with_capacity(members.len()), nested: Vec::new() };
        for position in 0..members.len() {
            index.starts.push(container.bytes.len() - members.reader.0.len());
            if has_keys {
                members.reader.counted();
            }
            if let Some(member) = members.next()
                && member.bytes.len() >= INDEXED_BYTES
            {
                index.nested.push((position, Index::of(member).into()));
            }
        }
        index
    }

    /// The value of the member at `position` of the container that has these `bytes`.
    fn member<'a>(&'a self, bytes: &'a [u8], position: usize, has_key: bool) -> JsonbRef<'a> {
        let end = self.starts.get(position + 1).copied().unwrap_or(bytes.len());
        let mut reader = Reader(&bytes[self.starts[position]..end]);
        if has_key {
            reader.counted();
        }
        let nested = self.nested.binary_search_by_key(&position, |nested| nested.0);
        JsonbRef { bytes: reader.0, index: nested.ok().map(|at| &self.nested[at].1) }
    }
}

impl<'a> JsonbRef<'a> {
    #[inline]
    pub(super) fn new(bytes: &'a [u8]) -> JsonbRef<'a> {
        JsonbRef { bytes, index: None }
    }

    pub(super) fn with_index(self, index: &'a Arc<Index>) -> JsonbRef<'a> {
        JsonbRef { index: Some(index), ..self }
    }

    /// The stored form, as a slice of the enclosing value's.
    pub fn as_bytes(self) -> &'a [u8] {
        self.bytes
    }

    /// The first token, and the members that follow it if it starts a container.
    #[inline]
    fn open(self) -> (Token<'a>, Elements<'a>) {
        let mut reader = Reader(self.bytes);
        let token = reader.token();
        let remaining = match token {
            Token::Array(count) | Token::Object(count) => count,
            Token::Null | Token::Bool(_) | Token::Number(_) | Token::String(_) => 0,
        };
        (token, Elements { reader, remaining })
    }

    pub fn value(self) -> Value<'a> {
        match self.open() {
            (Token::Null, _) => Value::Null,
            (Token::Bool(value), _) => Value::Bool(value),
            (Token::Number(bytes), _) => Value::Number(number(bytes)),
            (Token::String(bytes), _) => Value::String(text(bytes)),
            (Token::Array(_), elements) => Value::Array(elements),
            (Token::Object(_), members) => Value::Object(Members(members)),
        }
    }

    /// The elements of an array or the values of an object. A scalar has none.
    pub fn children(self) -> impl Iterator<Item = JsonbRef<'a>> {
        let (token, mut members) = self.open();
        std::iter::from_fn(move || {
            if matches!(token, Token::Object(_)) && members.remaining > 0 {
                members.reader.counted();
            }
            members.next()
        })
    }

    /// Whether the value is neither an array nor an object.
    pub fn is_scalar(self) -> bool {
        !matches!(self.open().0, Token::Array(_) | Token::Object(_))
    }

    /// The name of the value's JSON type, as `jsonb_typeof` returns it.
    pub fn type_name(self) -> &'static str {
        match self.open().0 {
            Token::Null => "null",
            Token::Bool(_) => "boolean",
            Token::Number(_) => "number",
            Token::String(_) => "string",
            Token::Array(_) => "array",
            Token::Object(_) => "object",
        }
    }

    /// The value of an object's member. `None` if there is none or this is not an object.
    pub fn get(self, key: &str) -> Option<JsonbRef<'a>> {
        let (Token::Object(_), members) = self.open() else { return None };
        self.member(&mut Members(members), key.as_bytes())
    }

    /// Finds `key` by the object's index, or else among its remaining `members`.
    fn member(self, members: &mut Members<'a>, key: &[u8]) -> Option<JsonbRef<'a>> {
        let Some(index) = self.index else { return members.seek(key) };
        let order = |start: &usize| -> Ordering {
            compare_keys(Reader(&self.bytes[*start..]).counted(), key)
        };
        Some(index.member(self.bytes, index.starts.binary_search_by(order).ok()?, true))
    }

    /// The element of an array at `index`; negative indexes count from the end. `None` if there is
    /// no such element or this is not an array.
    pub fn get_index(self, index: i64) -> Option<JsonbRef<'a>> {
        let (Token::Array(count), mut elements) = self.open() else { return None };
        let index = if index < 0 { index.checked_add(count as i64)? } else { index };
        let position = usize::try_from(index).ok().filter(|&position| position < count)?;
        match self.index {
            Some(index) => Some(index.member(self.bytes, position, false)),
            None => elements.nth(position),
        }
    }

    /// Follows one step of the path of `#>`, which is an object key or an array index.
    pub fn get_step(self, step: &str) -> Option<JsonbRef<'a>> {
        match self.open().0 {
            Token::Array(_) => self.get_index(step.trim().parse::<i32>().ok()?.into()),
            _ => self.get(step),
        }
    }

    /// Whether this value is the string `wanted`.
    pub fn is_string(self, wanted: &str) -> bool {
        matches!(self.open().0, Token::String(bytes) if bytes == wanted.as_bytes())
    }

    /// The `?` operator: whether `key` is a key of this object, an element of this array, or this
    /// string.
    pub fn has_key(self, key: &str) -> bool {
        match self.open() {
            (Token::Object(_), _) => self.get(key).is_some(),
            (Token::Array(_), mut elements) => elements.any(|element| element.is_string(key)),
            _ => self.is_string(key),
        }
    }

    /// The `@>` operator: whether this value contains `other`.
    pub fn contains(self, other: JsonbRef<'_>) -> bool {
        match self.open() {
            // As a special case, a top-level array contains a scalar that equals one of its
            // elements. This does not apply to nested arrays.
            (Token::Array(_), mut elements) if other.is_scalar() => {
                elements.any(|element| element.contains_inside(other))
            }
            _ => self.contains_inside(other),
        }
    }

    fn contains_inside(self, other: JsonbRef<'_>) -> bool {
        let ((token, own), (other_token, mut wanted)) = (self.open(), other.open());
        match (token, other_token) {
            (Token::Object(_), Token::Object(count)) => {
                let mut own = Members(own);
                (0..count).all(|_| {
                    let found = self.member(&mut own, wanted.reader.counted());
                    found.zip(wanted.next()).is_some_and(|(own, value)| own.contains_inside(value))
                })
            }
            (Token::Array(_), Token::Array(_)) => {
                wanted.all(|value| own.clone().any(|element| element.contains_inside(value)))
            }
            (Token::Number(left), Token::Number(right)) => number(left) == number(right),
            _ => self.bytes == other.bytes,
        }
    }

    /// The result of `->>`: a string without its quotes, and `None` for JSON null.
    pub fn to_text(self) -> Option<Cow<'a, str>> {
        match self.open().0 {
            Token::Null => None,
            Token::String(bytes) => Some(text(bytes).into()),
            Token::Bool(value) => Some(if value { "true" } else { "false" }.into()),
            Token::Number(_) | Token::Array(_) | Token::Object(_) => {
                let mut written = String::with_capacity(self.bytes.len() + 16);
                self.write(&mut written);
                Some(written.into())
            }
        }
    }

    /// Copies the value. The copy shares the value's index.
    pub fn to_jsonb(self) -> Jsonb {
        limits::reserve(self.bytes.len());
        Jsonb::new(self.bytes, self.index)
    }

    pub fn to_tree(self) -> Json {
        Reader(self.bytes).tree()
    }
}
