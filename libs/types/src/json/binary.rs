//! [`Jsonb`], a `jsonb` value in its stored form.
//!
//! ```text
//! 0 null · 1 false · 2 true · 3 length, number · 4 length, UTF-8
//! 5 count, values · 6 count, (length, key, value)…
//! ```
//! Lengths and counts are variable-length integers. An object's keys are unique, and sorted by
//! [`compare_keys`]. A container does not record its size, so reaching a member means skipping the
//! members before it. A large value that is searched more than once gets an [`Index`] instead.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use limits::shared::Publish;

use super::view::{Index, JsonbRef};
use super::{Builder, Json, MAX_DEPTH, compare_keys};
use crate::error::SqlResult;
use crate::numeric::Numeric;
use crate::varint;

pub(super) const NULL: u8 = 0;
pub(super) const FALSE: u8 = 1;
pub(super) const TRUE: u8 = 2;
pub(super) const NUMBER: u8 = 3;
pub(super) const STRING: u8 = 4;
pub(super) const ARRAY: u8 = 5;
pub(super) const OBJECT: u8 = 6;

/// The size from which a container is worth an [`Index`].
pub(super) const INDEXED_BYTES: usize = 2_048;

/// A `jsonb` value. It is cheap to clone, and its bytes are always well formed.
#[derive(Clone)]
pub struct Jsonb(Shared);

#[derive(Clone)]
enum Shared {
    Small(Arc<[u8]>),
    Large(Arc<Large>),
}

struct Large {
    bytes: Box<[u8]>,
    was_searched: AtomicBool,
    index: OnceLock<Arc<Index>>,
}

impl Jsonb {
    /// Takes bytes that are known to be well formed, and their index if they have one.
    pub(super) fn new(
        bytes: impl AsRef<[u8]> + Into<Box<[u8]>>,
        index: Option<&Arc<Index>>,
    ) -> Jsonb {
        Jsonb(if bytes.as_ref().len() < INDEXED_BYTES {
            Shared::Small(bytes.as_ref().into())
        } else {
            let was_searched = AtomicBool::new(index.is_some());
            let index = index.cloned().map_or_else(OnceLock::new, OnceLock::from);
            Shared::Large(Arc::new(Large { bytes: bytes.into(), was_searched, index }))
        })
    }

    /// Parses JSON text. Invalid input fails with 22P02, with PostgreSQL's DETAIL and CONTEXT.
    pub fn parse(text: &str) -> SqlResult<Jsonb> {
        super::parse::encode(text)
    }

    /// Copies a stored value. `None` if it is damaged, or nested deeper than [`MAX_DEPTH`].
    pub fn from_stored(bytes: &[u8]) -> Option<Jsonb> {
        let mut is_sorted = true;
        if !after_valid_value(bytes, 0, &mut is_sorted)?.is_empty() {
            return None;
        }
        Some(if is_sorted {
            Jsonb::new(bytes, None)
        } else {
            JsonbRef::new(bytes).to_tree().into()
        })
    }

    /// The stored form. Two values have the same bytes if they print the same.
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        match &self.0 {
            Shared::Small(bytes) => bytes,
            Shared::Large(large) => &large.bytes,
        }
    }

    /// A view for reading the whole value.
    #[inline]
    pub fn view(&self) -> JsonbRef<'_> {
        JsonbRef::new(self.as_bytes())
    }

    /// A view for looking up members. From the second call on, a large value has an index, so that
    /// a loop over its members, or a constant that is searched for every row, is not quadratic.
    pub fn for_search(&self) -> JsonbRef<'_> {
        let Shared::Large(large) = &self.0 else { return self.view() };
        if !large.was_searched.load(Ordering::Relaxed) {
            large.was_searched.store(true, Ordering::Relaxed);
            return self.view();
        }
        self.view().with_index(large.index.get_or_publish(|| Index::of(self.view()).into()))
    }

    pub fn to_tree(&self) -> Json {
        self.view().to_tree()
    }

    /// Whether arrays and objects nest at most `levels` deep.
    pub(crate) fn nests_within(&self, levels: usize) -> bool {
        // Each level takes a tag and a count.
        self.as_bytes().len() <= 2 * levels || Reader(self.as_bytes()).depth() <= levels
    }

    /// Estimates the heap memory of the value, in bytes.
    pub fn size_bytes(&self) -> usize {
        match &self.0 {
            Shared::Small(bytes) => 16 + bytes.len(),
            // A quarter is added for the index.
            Shared::Large(large) => size_of::<Large>() + large.bytes.len() / 4 * 5,
        }
    }
}

impl From<Json> for Jsonb {
    fn from(tree: Json) -> Jsonb {
        let mut builder = Builder::new();
        builder.tree(&tree);
        builder.finish()
    }
}

impl fmt::Debug for Jsonb {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.view(), formatter)
    }
}

/// Splits off a length and that many bytes.
#[inline(always)]
fn split_counted(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = varint::split(bytes)?;
    rest.split_at_checked(usize::try_from(length).ok()?)
}

/// Like [`split_counted`], and checks that the bytes are UTF-8.
#[inline(always)]
fn split_text(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (text, rest) = split_counted(bytes)?;
    // Most keys and many strings fit one word with their length, so one test finds them ASCII.
    let is_ascii = match bytes.first_chunk::<16>() {
        Some(word) if text.len() < 16 => {
            let high_bits = u128::from_le_bytes(*word) & u128::from_le_bytes([0x80; 16]);
            high_bits.trailing_zeros() as usize / 8 > text.len()
        }
        _ => text.is_ascii(),
    };
    (is_ascii || std::str::from_utf8(text).is_ok()).then_some((text, rest))
}

/// Checks the value at the start of `bytes`, and returns the bytes after it. `depth` is the number
/// of containers around it. Clears `is_sorted` if an object's keys are out of order.
#[inline(always)]
fn after_valid_value<'a>(bytes: &'a [u8], depth: usize, is_sorted: &mut bool) -> Option<&'a [u8]> {
    let (&tag, rest) = bytes.split_first()?;
    match tag {
        NULL | FALSE | TRUE => Some(rest),
        NUMBER => {
            let (number, rest) = split_counted(rest)?;
            Numeric::is_stored_form(number).then_some(rest)
        }
        STRING => Some(split_text(rest)?.1),
        ARRAY | OBJECT => after_valid_members(rest, tag == OBJECT, depth + 1, is_sorted),
        _ => None,
    }
}

fn after_valid_members<'a>(
    bytes: &'a [u8],
    has_keys: bool,
    depth: usize,
    is_sorted: &mut bool,
) -> Option<&'a [u8]> {
    let (count, mut rest) = varint::split(bytes)?;
    if count > 0 && depth > MAX_DEPTH {
        return None;
    }
    let mut previous: &[u8] = &[];
    for position in 0..count {
        check_now_and_then(position as usize);
        if has_keys {
            let key;
            (key, rest) = split_text(rest)?;
            *is_sorted &= position == 0 || compare_keys(previous, key).is_lt();
            previous = key;
        }
        rest = after_valid_value(rest, depth, is_sorted)?;
    }
    Some(rest)
}

/// Checks the statement's limits at a container's first member, and then at long intervals.
#[inline(always)]
fn check_now_and_then(position: usize) {
    if position.is_multiple_of(1_024) {
        limits::check();
    }
}

/// A scalar in its stored form, or the start of a container and its member count.
#[derive(Clone, Copy)]
pub(super) enum Token<'a> {
    Null,
    Bool(bool),
    Number(&'a [u8]),
    String(&'a [u8]),
    Array(usize),
    Object(usize),
}

/// Reads well-formed bytes from the front.
#[derive(Clone, Copy)]
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    /// Reads a length and that many bytes, such as an object's key.
    #[inline(always)]
    pub(super) fn counted(&mut self) -> &'a [u8] {
        let counted;
        (counted, self.0) = split_counted(self.0).unwrap_or_default();
        counted
    }

    #[inline(always)]
    fn count(&mut self) -> usize {
        let count;
        (count, self.0) = varint::split(self.0).unwrap_or_default();
        count as usize
    }

    #[inline(always)]
    pub(super) fn token(&mut self) -> Token<'a> {
        let Some((&tag, rest)) = self.0.split_first() else { return Token::Null };
        self.0 = rest;
        match tag {
            STRING => Token::String(self.counted()),
            NUMBER => Token::Number(self.counted()),
            OBJECT => Token::Object(self.count()),
            ARRAY => Token::Array(self.count()),
            FALSE | TRUE => Token::Bool(tag == TRUE),
            _ => Token::Null,
        }
    }

    /// Moves past one value.
    #[inline(always)]
    pub(super) fn skip(&mut self) {
        match self.token() {
            Token::Array(count) => *self = self.after_members(count, false),
            Token::Object(count) => *self = self.after_members(count, true),
            Token::Null | Token::Bool(_) | Token::Number(_) | Token::String(_) => {}
        }
    }

    fn after_members(mut self, count: usize, has_keys: bool) -> Reader<'a> {
        for position in 0..count {
            check_now_and_then(position);
            if has_keys {
                self.counted();
            }
            self.skip();
        }
        self
    }

    /// Moves past one value, and returns how deeply arrays and objects nest in it.
    fn depth(&mut self) -> usize {
        let (count, has_keys) = match self.token() {
            Token::Array(count) => (count, false),
            Token::Object(count) => (count, true),
            Token::Null | Token::Bool(_) | Token::Number(_) | Token::String(_) => return 0,
        };
        let mut deepest = 0;
        for position in 0..count {
            check_now_and_then(position);
            if has_keys {
                self.counted();
            }
            deepest = deepest.max(1 + self.depth());
        }
        deepest
    }

    /// Reads one value as a tree.
    pub(super) fn tree(&mut self) -> Json {
        limits::check();
        match self.token() {
            Token::Null => Json::Null,
            Token::Bool(value) => Json::Bool(value),
            Token::Number(bytes) => Json::Number(number(bytes)),
            Token::String(bytes) => Json::String(text(bytes).to_owned()),
            Token::Array(count) => {
                limits::reserve(count * size_of::<Json>());
                Json::Array((0..count).map(|_| self.tree()).collect())
            }
            Token::Object(count) => {
                limits::reserve(count * size_of::<(String, Json)>());
                let members = (0..count).map(|_| (text(self.counted()).to_owned(), self.tree()));
                Json::object(members.collect())
            }
        }
    }
}

/// The content of a [`Token::Number`].
pub(super) fn number(bytes: &[u8]) -> Numeric {
    Numeric::from_stored(bytes).unwrap_or_else(Numeric::zero)
}

/// The content of a [`Token::String`], or a key.
pub(super) fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap_or_default()
}
