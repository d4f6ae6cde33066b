//! Group keys of the types `text`, `uuid` and `boolean`. Equal values of these types have equal
//! bytes, so a [`Dictionary`] numbers the values of a batch, and decodes each of them once.

use std::hash::Hasher;

use hashbrown::HashTable;
use planner::expression::Expr;
use types::{Datum, Oid, SqlResult, oid};

use super::{Columns, Input, Source};
use crate::keys::{FastHasher, normalize};

/// A column that is a group key.
#[derive(Clone, Copy)]
pub(super) struct CodedKey {
    source: Source,
    type_oid: Oid,
}

/// The type whose stored form `type_oid` has; `None` if its values cannot be compared as bytes.
fn stored_type(type_oid: Oid) -> Option<Oid> {
    match type_oid {
        oid::TEXT | oid::VARCHAR | oid::BPCHAR => Some(oid::TEXT),
        oid::UUID | oid::BOOL => Some(type_oid),
        _ => None,
    }
}

/// The stored form of a value that has a [`stored_type`]; `None` for NULL.
fn bytes_of(value: &Datum) -> Option<&[u8]> {
    match value {
        Datum::Text(text) => Some(text.as_bytes()),
        Datum::Uuid(value) => Some(value.as_bytes()),
        Datum::Bool(false) => Some(&[0]),
        Datum::Bool(true) => Some(&[1]),
        _ => None,
    }
}

impl CodedKey {
    pub(super) fn of(expression: &Expr, columns: &Columns<'_>) -> Option<CodedKey> {
        let Expr::Column { ty, .. } = expression else { return None };
        let (source, wanted) = (columns.source_of(expression)?, stored_type(ty.oid)?);
        let is_type = |type_oid| stored_type(type_oid) == Some(wanted);
        let has_type = columns.holds_only(source, is_type, |value| bytes_of(value).is_some());
        has_type.then_some(CodedKey { source, type_oid: ty.oid })
    }

    /// The key's bytes in a row, without the trailing blanks of `char(n)`; `None` for NULL.
    #[inline]
    fn bytes<'a>(&self, input: &Input<'a>) -> SqlResult<Option<&'a [u8]>> {
        let bytes = match self.source {
            Source::Encoded(position) if input.view.has(position) => input.view.raw(position)?,
            Source::Encoded(position) => input.codec.missing(position).and_then(bytes_of),
            Source::Joined { join, column } => input.joined(join, column).and_then(bytes_of),
            Source::Stored(_) => None,
        };
        let trimmed = |bytes: &'a [u8]| {
            &bytes[..bytes.iter().rposition(|&byte| byte != b' ').map_or(0, |last| last + 1)]
        };
        Ok(if self.type_oid == oid::BPCHAR { bytes.map(trimmed) } else { bytes })
    }
}

/// The values that one key has in a batch. A value's number is its position.
#[derive(Default)]
pub(super) struct Dictionary {
    values: Vec<Datum>,
    positions: HashTable<usize>,
    value_bytes: usize,
}

fn hash_bytes(bytes: &[u8]) -> u64 {
    let mut hasher = FastHasher::default();
    hasher.write(bytes);
    hasher.finish()
}

impl Dictionary {
    /// The number of the value that `key` has in a row; `None` for NULL.
    #[inline]
    pub(super) fn number(&mut self, key: &CodedKey, input: &Input<'_>) -> SqlResult<Option<i64>> {
        let Some(bytes) = key.bytes(input)? else { return Ok(None) };
        let (hash, values) = (hash_bytes(bytes), &mut self.values);
        if let Some(&found) = self.positions.find(hash, |&at| bytes_of(&values[at]) == Some(bytes))
        {
            return Ok(Some(found as i64));
        }
        let position = values.len();
        values.push(normalize(input.value(key.source)?, key.type_oid));
        let hash_at = |&at: &usize| hash_bytes(bytes_of(&values[at]).unwrap_or_default());
        self.positions.insert_unique(hash, position, hash_at);
        self.value_bytes += bytes.len();
        Ok(Some(position as i64))
    }

    pub(super) fn value(&self, number: Option<i64>) -> Datum {
        number.map_or(Datum::Null, |number| self.values[number as usize].clone())
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.value_bytes
    }
}
