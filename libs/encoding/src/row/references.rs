//! Rows whose large values are stored apart, each in a *record* of its own.
//!
//! ```text
//! row        as an ordinary row, but with a second bitmap after the null bitmap: the columns with a reference
//! reference  length of the value (4 bytes) · XXH3 hash of the value (8 bytes)
//! record     that hash · the value
//! ```
//! Such a row has version 2 in storage. A reader turns it into a *loaded* row of version 3, which is
//! never stored, and in which each reference is followed by its value unless the reader skipped it.

use types::{Datum, Oid};
use xxhash_rust::xxh3::xxh3_64;

use super::{HEADER_BYTES, RowView, offset_width};
use crate::EncodingError;
use crate::kind::Kind;

pub(super) const STORED_VERSION: u8 = 2;
pub(super) const LOADED_VERSION: u8 = 3;
const REFERENCE_BYTES: usize = 12;

/// What a skipped value decodes to. No built-in type that [`may_be_large`] has such a value.
pub const SKIPPED: Datum = Datum::Char(0xFF);

/// Whether `value` may be [`SKIPPED`]. A domain over `"char"` can have the same value.
#[inline]
pub fn is_skipped(value: &Datum) -> bool {
    matches!(value, Datum::Char(0xFF))
}

/// Whether the values of a type have no small limit on their size.
pub fn may_be_large(type_oid: Oid) -> bool {
    use Kind::*;
    match Kind::of_type(type_oid) {
        None => true,
        Some(
            Numeric | Text | Bytea | Jsonb | Array | Record | Bits | Range | Multirange | Vector
            | HalfVector | SparseVector | Citext | Ltree | Hstore,
        ) => true,
        Some(
            Null | Bool | Int2 | Int4 | Int8 | Float4 | Float8 | Char | Oid | Uuid | Date | Time
            | TimeTz | Timestamp | TimestampTz | Interval | Unsigned | Money | Enum | Inet,
        ) => false,
    }
}

/// Whether `row` is a stored row with references, which must be loaded to read their columns.
#[inline]
pub fn has_references(row: &[u8]) -> bool {
    row.first() == Some(&STORED_VERSION)
}

/// The columns of a stored row that have references. Anything else has none.
pub fn references(row: &[u8]) -> impl Iterator<Item = (usize, Reference)> {
    let view = has_references(row).then(|| RowView::new(row).ok()).flatten();
    view.into_iter().flat_map(|view| {
        (0..view.count).filter_map(move |column| Some((column, view.reference(column)?)))
    })
}

/// The total size of the values that a stored row refers to.
pub fn referenced_bytes(row: &[u8]) -> usize {
    references(row).map(|(_, reference)| reference.bytes()).sum()
}

/// Identifies a value that is stored apart from its row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Reference {
    length: u32,
    hash: u64,
}

impl Reference {
    /// Returns the reference to a value in its stored form, and the value's record.
    pub fn with_record(value: &[u8]) -> Result<(Reference, Vec<u8>), EncodingError> {
        let length = u32::try_from(value.len()).map_err(|_| EncodingError::WrongType)?;
        let hash = xxh3_64(value);
        Ok((Reference { length, hash }, [&hash.to_le_bytes(), value].concat()))
    }

    /// Returns the reference that matches a record, and the record's value.
    pub fn of_record(record: &[u8]) -> Option<(Reference, &[u8])> {
        let (hash, value) = record.split_first_chunk()?;
        let length = u32::try_from(value.len()).ok()?;
        Some((Reference { length, hash: u64::from_le_bytes(*hash) }, value))
    }

    /// The value in `record`; `None` if the record has another value.
    pub fn value_in(self, record: &[u8]) -> Option<&[u8]> {
        Reference::of_record(record).filter(|(found, _)| *found == self).map(|(_, value)| value)
    }

    pub fn bytes(self) -> usize {
        self.length as usize
    }
}

impl<'a> RowView<'a> {
    #[inline]
    pub(super) fn has_reference(&self, column: usize) -> bool {
        self.referenced.get(column / 8).is_some_and(|byte| byte >> (column % 8) & 1 == 1)
    }

    fn reference(&self, column: usize) -> Option<Reference> {
        let bytes = self.has_reference(column).then(|| self.values.get(self.extent(column)))??;
        let (length, rest) = bytes.split_first_chunk()?;
        let (length, hash) =
            (u32::from_le_bytes(*length), u64::from_le_bytes(*rest.first_chunk()?));
        Some(Reference { length, hash })
    }

    /// The value of a column that has a reference.
    #[cold]
    pub(super) fn loaded_value(&self, column: usize) -> Result<&'a [u8], EncodingError> {
        let bytes = self.values.get(self.extent(column));
        match bytes.and_then(|bytes| bytes.get(REFERENCE_BYTES..)) {
            None => Err(EncodingError::Truncated),
            Some([]) => Err(EncodingError::NotLoaded),
            Some(value) => Ok(value),
        }
    }

    /// Bytes that differ between the versions of a row, whichever of its large values are loaded.
    pub fn version_bytes(&self) -> Vec<u8> {
        if self.referenced.is_empty() {
            return [self.bitmap, self.offsets, self.values].concat();
        }
        let mut bytes = self.bitmap.to_vec();
        for column in 0..self.count {
            let value = self.values.get(self.extent(column)).unwrap_or_default();
            let most = if self.has_reference(column) { REFERENCE_BYTES } else { usize::MAX };
            bytes.extend_from_slice(&value[..value.len().min(most)]);
        }
        bytes.extend(self.stamp().into_iter().flat_map(u32::to_le_bytes));
        bytes
    }

    /// Returns the row to store, in which `columns` have references in place of their values. The
    /// columns must be in ascending order.
    pub fn with_references(
        &self,
        columns: &[(usize, Reference)],
    ) -> Result<Vec<u8>, EncodingError> {
        let columns: Vec<_> = columns.iter().map(|&(at, one)| (at, one, &[][..])).collect();
        self.rebuild(STORED_VERSION, &columns)
    }

    /// Returns the loaded form of a stored row. `columns` has all its references in ascending
    /// order, each with its value, or with no bytes to skip it.
    pub fn with_values(
        &self,
        columns: &[(usize, Reference, &[u8])],
    ) -> Result<Vec<u8>, EncodingError> {
        self.rebuild(LOADED_VERSION, columns)
    }

    fn rebuild(
        &self,
        version: u8,
        replaced: &[(usize, Reference, &[u8])],
    ) -> Result<Vec<u8>, EncodingError> {
        let part = |column: usize| match replaced.binary_search_by_key(&column, |one| one.0) {
            Ok(found) => Ok((Some(replaced[found].1), replaced[found].2)),
            Err(_) => self.raw(column).map(|value| (None, value.unwrap_or_default())),
        };
        let parts = (0..self.count).map(part).collect::<Result<Vec<_>, _>>()?;
        let size = |(reference, value): &(Option<Reference>, &[u8])| {
            value.len() + reference.map_or(0, |_| REFERENCE_BYTES)
        };
        let length: usize = parts.iter().map(size).sum();
        u32::try_from(length).map_err(|_| EncodingError::WrongType)?;
        let (width, bitmap_bytes) = (offset_width(length), self.bitmap.len());
        let head = HEADER_BYTES + 2 * bitmap_bytes + width * self.count;
        let mut row = Vec::with_capacity(head + length + size_of::<u32>());
        row.extend_from_slice(&[version, width as u8]);
        row.extend_from_slice(&(self.count as u16).to_le_bytes());
        row.extend_from_slice(self.bitmap);
        row.resize(HEADER_BYTES + 2 * bitmap_bytes, 0);
        let mut end = 0;
        for (column, part) in parts.iter().enumerate() {
            if part.0.is_some() {
                let (at, bit) = (HEADER_BYTES + column / 8, 1 << (column % 8));
                row[at] &= !bit;
                row[at + bitmap_bytes] |= bit;
            }
            end += size(part);
            row.extend_from_slice(&(end as u32).to_le_bytes()[..width]);
        }
        for (reference, value) in parts {
            if let Some(Reference { length, hash }) = reference {
                row.extend_from_slice(&length.to_le_bytes());
                row.extend_from_slice(&hash.to_le_bytes());
            }
            row.extend_from_slice(value);
        }
        row.extend(self.stamp().into_iter().flat_map(u32::to_le_bytes));
        Ok(row)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use types::oid;

    use super::*;
    use crate::deltas::add_to_columns;
    use crate::encode_row;

    const TYPES: [Oid; 4] = [oid::TEXT, oid::INT8, oid::TEXT, oid::TEXT];

    fn view(row: &[u8]) -> RowView<'_> {
        RowView::new(row).expect("a row")
    }

    /// A stamped row whose first column is stored apart, and the reference and record of that column.
    fn stored(text: &str) -> (Vec<u8>, Reference, Vec<u8>) {
        let (values, mut row) =
            ([Datum::text(text), Datum::Int8(7), Datum::Null, Datum::text("z")], Vec::new());
        encode_row(&values, &TYPES, &mut row).expect("encoded");
        row.extend_from_slice(&[1, 2, 3, 4]);
        let (reference, record) = Reference::with_record(text.as_bytes()).expect("fits");
        (view(&row).with_references(&[(0, reference)]).expect("rebuilt"), reference, record)
    }

    #[test]
    fn row_with_a_reference_and_its_record_match_their_golden_bytes() {
        let (row, _, record) = stored("abc");
        let hash = [0x50, 0x39, 0x2F, 0x89, 0x94, 0x5F, 0xAF, 0x78];
        let head = [2, 1, 4, 0, 0b100, 0b1, 12, 20, 20, 21, 3, 0, 0, 0];
        assert_eq!(row, [&head[..], &hash, &7_i64.to_le_bytes(), b"z", &[1, 2, 3, 4]].concat());
        assert_eq!(record, [&hash[..], b"abc"].concat());
    }

    #[test]
    fn referenced_column_is_an_error_until_it_is_loaded_or_skipped() {
        for length in [1, 300, 70_000] {
            let text = "x".repeat(length);
            let (row, reference, record) = stored(&text);
            assert_eq!(references(&row).collect::<Vec<_>>(), [(0, reference)]);
            assert_eq!(view(&row).get(0, oid::TEXT).err(), Some(EncodingError::NotLoaded));
            let value = reference.value_in(&record).expect("its own record");
            let loaded = view(&row).with_values(&[(0, reference, value)]).expect("rebuilt");
            let skipped = view(&row).with_values(&[(0, reference, &[])]).expect("rebuilt");
            assert_eq!(view(&loaded).raw(0), Ok(Some(text.as_bytes())));
            assert!(is_skipped(&view(&skipped).get(0, oid::TEXT).expect("skipped")));
            for other in [view(&row), view(&loaded), view(&skipped)] {
                assert_eq!((other.raw(2), other.raw(3)), (Ok(None), Ok(Some(&b"z"[..]))));
                assert_eq!(other.stamp(), Some(0x0403_0201));
                assert_eq!(other.version_bytes(), view(&row).version_bytes());
            }
        }
    }

    #[test]
    fn record_of_another_value_is_refused() {
        let ((_, reference, _), (_, _, record)) = (stored("abc"), stored("abd"));
        assert_eq!((reference.value_in(&record), reference.value_in(&[1])), (None, None));
    }

    #[test]
    fn delta_changes_a_counter_beside_a_reference() {
        let (row, reference, _) = stored("abc");
        let sum = add_to_columns(&row, [(1, 5)]).expect("a counter");
        assert_matches!(view(&sum).get(1, oid::INT8), Ok(Datum::Int8(12)));
        assert_eq!(references(&sum).collect::<Vec<_>>(), [(0, reference)]);
    }
}
