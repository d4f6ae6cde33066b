//! The btree order of `jsonb`, and its hash.

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};

use super::Jsonb;
use super::binary::{Reader, Token, number};

fn rank(token: Token<'_>) -> u8 {
    match token {
        Token::Null => 0,
        Token::String(_) => 1,
        Token::Number(_) => 2,
        Token::Bool(_) => 3,
        Token::Array(_) => 4,
        Token::Object(_) => 5,
    }
}

impl Ord for Jsonb {
    /// Object > array > boolean > number > string > null. Arrays and objects compare by member
    /// count first. A top-level empty array sorts before everything, as in PostgreSQL.
    fn cmp(&self, other: &Jsonb) -> Ordering {
        let (mut left, mut right) = (Reader(self.as_bytes()), Reader(other.as_bytes()));
        let is_empty = |mut value: Reader<'_>| matches!(value.token(), Token::Array(0));
        is_empty(right).cmp(&is_empty(left)).then_with(|| compare(&mut left, &mut right))
    }
}

/// Compares the next values of two readers. If they are equal, both readers end up after them.
fn compare(left: &mut Reader<'_>, right: &mut Reader<'_>) -> Ordering {
    limits::check();
    let (count, has_keys) = match (left.token(), right.token()) {
        (Token::String(left), Token::String(right)) => return left.cmp(right),
        (Token::Number(left), Token::Number(right)) => return number(left).cmp(&number(right)),
        (Token::Bool(left), Token::Bool(right)) => return left.cmp(&right),
        (Token::Array(left), Token::Array(right)) | (Token::Object(left), Token::Object(right))
            if left != right =>
        {
            return left.cmp(&right);
        }
        (Token::Array(count), Token::Array(_)) => (count, false),
        (Token::Object(count), Token::Object(_)) => (count, true),
        (left, right) => return rank(left).cmp(&rank(right)),
    };
    for _ in 0..count {
        let keys = if has_keys { left.counted().cmp(right.counted()) } else { Ordering::Equal };
        let order = keys.then_with(|| compare(left, right));
        if order.is_ne() {
            return order;
        }
    }
    Ordering::Equal
}

impl PartialOrd for Jsonb {
    fn partial_cmp(&self, other: &Jsonb) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Jsonb {
    fn eq(&self, other: &Jsonb) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Jsonb {}

impl Hash for Jsonb {
    fn hash<H: Hasher>(&self, state: &mut H) {
        hash_next(&mut Reader(self.as_bytes()), state);
    }
}

fn hash_next<H: Hasher>(reader: &mut Reader<'_>, state: &mut H) {
    limits::check();
    let hash_text = |text: &[u8], state: &mut H| {
        state.write(text);
        state.write_u8(0xff);
    };
    let token = reader.token();
    rank(token).hash(state);
    match token {
        Token::Null => {}
        Token::Bool(value) => value.hash(state),
        Token::Number(bytes) => number(bytes).hash(state),
        Token::String(text) => hash_text(text, state),
        Token::Array(count) | Token::Object(count) => {
            count.hash(state);
            for _ in 0..count {
                if matches!(token, Token::Object(_)) {
                    hash_text(reader.counted(), state);
                }
                hash_next(reader, state);
            }
        }
    }
}
