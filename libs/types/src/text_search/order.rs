//! Sort keys for `tsvector` and `tsquery`. They give PostgreSQL's order, which differs from the
//! order of the text forms.

use super::{Query, Vector};
use crate::{Oid, oid};

impl Vector {
    /// A key whose byte order is PostgreSQL's order of `tsvector` values: by the size of
    /// PostgreSQL's stored form, then by lexemes, with positions in descending order.
    pub fn sort_key(&self) -> Vec<u8> {
        let bytes = self.lexemes.iter().fold(0, |at, lexeme| match lexeme.positions.len() {
            0 => at + lexeme.word.len(),
            count => (at + lexeme.word.len()).next_multiple_of(2) + 2 + 2 * count,
        });
        let count = self.lexemes.len();
        let mut key = [4 * count + bytes, count].map(|size| (size as u64).to_be_bytes()).concat();
        for lexeme in &self.lexemes {
            limits::check();
            key.push(lexeme.positions.is_empty().into());
            key.extend(lexeme.word.bytes().chain([0]));
            key.extend((!(lexeme.positions.len() as u16)).to_be_bytes());
            for position in &lexeme.positions {
                key.extend((!position.at).to_be_bytes().into_iter().chain([!position.weight]));
            }
        }
        key
    }
}

impl Query {
    /// A key that sorts `tsquery` values by size, then by structure. The text form breaks ties
    /// between queries that differ only in weights and prefix flags.
    pub fn sort_key(&self) -> Vec<u8> {
        let mut words = Vec::new();
        self.operands(&mut words);
        let bytes: usize = words.iter().map(|operand| operand.word.len() + 1).sum();
        let mut key = [self.nodes(), bytes].map(|size| (size as u64).to_be_bytes()).concat();
        self.push_structure(&mut key);
        key.extend(self.to_string().bytes());
        key
    }

    fn push_structure(&self, key: &mut Vec<u8>) {
        limits::check();
        let (rank, first, second, distance) = match self {
            Query::Empty | Query::Stop => return,
            Query::Word(operand) => {
                key.push(u8::MAX);
                key.extend((word_checksum(&operand.word) ^ i32::MAX).to_be_bytes());
                key.extend(operand.word.bytes().chain([0]));
                return;
            }
            Query::Phrase(left, right, distance) => (0, right, Some(left), *distance),
            Query::Or(left, right) => (1, right, Some(left), 0),
            Query::And(left, right) => (2, right, Some(left), 0),
            Query::Not(part) => (3, part, None, 0),
        };
        key.push(rank);
        for part in std::iter::once(first).chain(second) {
            part.push_structure(key);
        }
        key.extend((!distance).to_be_bytes());
    }
}

/// The checksum by which PostgreSQL orders the words of a `tsquery`. It is a variant of CRC-32 that
/// uses the bit-reflected table, but shifts left instead of right.
pub fn word_checksum(word: &str) -> i32 {
    let mut sum = u32::MAX;
    for byte in word.bytes() {
        let mut entry = (sum >> 24) ^ u32::from(byte);
        for _ in 0..8 {
            entry = if entry & 1 == 1 { (entry >> 1) ^ 0xEDB8_8320 } else { entry >> 1 };
        }
        sum = entry ^ (sum << 8);
    }
    (sum ^ u32::MAX) as i32
}

/// The sort key of a `tsvector` or `tsquery` value that is given in its text form. `None` for other
/// types.
pub fn sort_key(type_oid: Oid, text: &str) -> Option<Vec<u8>> {
    match type_oid {
        oid::TSVECTOR => Vector::parse(text).ok().map(|vector| vector.sort_key()),
        oid::TSQUERY => Query::parse(text).ok().map(|query| query.sort_key()),
        _ => None,
    }
}
