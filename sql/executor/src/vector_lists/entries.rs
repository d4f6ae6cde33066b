//! The entries of vector indexes.
//!
//! ```text
//! entry  suffix length (2 bytes) ‖ suffix ‖ code length (2 bytes) ‖ code
//! ```
//!
//! The suffix identifies the row, and the [code](vectors::codes) is its quantized vector. In the
//! layout [`VectorLayout::KeysOnly`], which is written but never read, an entry ends after the suffix.
//! NULL has no entry, and neither has a zero vector in an index for the cosine distance.

use std::sync::Arc;

use catalog::VectorLayout;
use functions::vector_index::{VectorClass, as_vector};
use types::{Datum, SqlError, SqlResult, sqlstate};
use vectors::codes::{Prepared, point};

use super::{Lists, corrupted, list_prefix};
use crate::rows::IndexEntry;

/// The most non-zero elements of an indexed `sparsevec`, as in pgvector.
const SPARSE_ELEMENTS_MAX: usize = 1_000;

#[derive(Clone, Copy)]
pub struct Entry<'a> {
    pub suffix: &'a [u8],
    pub code: &'a [u8],
    /// The whole entry.
    pub bytes: &'a [u8],
}

impl<'a> Entry<'a> {
    /// Reads the first entry of `rest`, and advances past it.
    #[inline]
    pub fn take(rest: &mut &'a [u8]) -> SqlResult<Entry<'a>> {
        let whole = *rest;
        let suffix = take_part(rest)?;
        let code = take_part(rest)?;
        Ok(Entry { suffix, code, bytes: &whole[..whole.len() - rest.len()] })
    }

    /// Reads a stored value, which has one entry, or several if it is a block of a growing index.
    pub fn all(mut value: &'a [u8]) -> SqlResult<Vec<Entry<'a>>> {
        let mut entries = Vec::new();
        while !value.is_empty() {
            entries.push(Entry::take(&mut value)?);
        }
        Ok(entries)
    }
}

#[inline]
fn take_part<'a>(rest: &mut &'a [u8]) -> SqlResult<&'a [u8]> {
    let truncated = || corrupted("entry is truncated");
    let (length, bytes) = rest.split_first_chunk().ok_or_else(truncated)?;
    let length = usize::from(u16::from_be_bytes(*length));
    let (part, bytes) = bytes.split_at_checked(length).ok_or_else(truncated)?;
    *rest = bytes;
    Ok(part)
}

/// The code of an index key, unless it has no entry.
pub fn code_of(class: VectorClass, value: &Datum) -> SqlResult<Option<Vec<u8>>> {
    if matches!(value, Datum::SparseVector(vector) if vector.elements().len() > SPARSE_ELEMENTS_MAX)
    {
        let message = format!(
            "sparsevec cannot have more than {SPARSE_ELEMENTS_MAX} non-zero elements for hnsw index"
        );
        return Err(SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
    }
    let prepared = as_vector(value).and_then(|vector| Prepared::new(class.metric, vector));
    Ok(prepared.map(|prepared| prepared.code()))
}

/// The entry that a writer stores for a row whose index key is `value`. `index` is the index's key
/// prefix.
pub(crate) fn written_entry(
    (class, layout): (VectorClass, VectorLayout),
    index: &[u8],
    (value, suffix): (&Datum, &[u8]),
    lists: &dyn Fn() -> SqlResult<Arc<Lists>>,
) -> SqlResult<Option<IndexEntry>> {
    let (list, code) = match (layout, value) {
        (VectorLayout::KeysOnly, Datum::Vector(vector)) => (lists()?.list_of(vector), None),
        (VectorLayout::KeysOnly, _) => return Ok(None),
        (VectorLayout::Fixed, _) => {
            let Some(code) = code_of(class, value)? else { return Ok(None) };
            (lists()?.list_of(&point(class.metric, &code)).or(Some(0)), Some(code))
        }
        (VectorLayout::Growing, _) => {
            let code = code_of(class, value)?;
            (code.is_some().then_some(0), code)
        }
    };
    let Some(list) = list else { return Ok(None) };
    let mut entry = Vec::new();
    for part in [Some(suffix), code.as_deref()].into_iter().flatten() {
        let too_large =
            |_| SqlError::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, "index tuple too large");
        entry.extend_from_slice(&u16::try_from(part.len()).map_err(too_large)?.to_be_bytes());
        entry.extend_from_slice(part);
    }
    let key = [&list_prefix(index, list)[..], suffix].concat().into();
    Ok(Some(IndexEntry { key, value: entry.into(), exclusive: false }))
}
