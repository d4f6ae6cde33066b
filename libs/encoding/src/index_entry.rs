//! The value of an index entry.
//!
//! ```text
//!  length (2, big endian) │ the indexed row's key, without its prefix │ the INCLUDE columns
//! ```

use types::{SqlError, SqlResult, sqlstate};

/// Splits the value of an index entry into the key of the indexed row (without its table prefix)
/// and the INCLUDE columns.
#[inline]
pub fn split_entry(value: &[u8]) -> SqlResult<(&[u8], &[u8])> {
    let corrupt = || SqlError::new(sqlstate::INDEX_CORRUPTED, "index entry is truncated");
    let (length, rest) = value.split_first_chunk::<2>().ok_or_else(corrupt)?;
    rest.split_at_checked(usize::from(u16::from_be_bytes(*length))).ok_or_else(corrupt)
}

/// Returns the key of a non-unique index entry without the row key at its end. What remains is the
/// index prefix and the indexed values.
pub fn indexed_part<'a>(key: &'a [u8], value: &[u8]) -> SqlResult<&'a [u8]> {
    Ok(&key[..key.len().saturating_sub(split_entry(value)?.0.len())])
}
