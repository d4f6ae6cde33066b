//! The stored form of a row.
//!
//! ```text
//! version (1 byte) · width of an offset: 1, 2 or 4 (1 byte) · column count (2 bytes)
//! null bitmap, one bit a column · for each column the end of its value (width bytes) · values
//! ```
//! Numbers are little-endian, and offsets are relative to the first value. Locating a column takes
//! two offset reads, regardless of the other columns. A row may have fewer columns than its table:
//! columns added later take their default.
//!
//! A table row may end in a version stamp of 4 bytes, after its last value. Readers that do not
//! know the stamp ignore it. A row with large values has [another version](references).

mod projection;
pub mod references;
mod writer;

use std::ops::Range;

use types::numeric::Numeric;
use types::{Datum, Oid, oid};

use self::references::{LOADED_VERSION, SKIPPED, STORED_VERSION};
pub use self::writer::RowWriter;
use crate::EncodingError;
use crate::kind::Kind;
use crate::spill::{read_datum, write_datum};
use crate::value::{read_value, write_value};

/// The version of an ordinary row.
pub const ROW_VERSION: u8 = 1;
const HEADER_BYTES: usize = 4;

/// Converts an integer to the width of its column. Returns `None` if the value already has the
/// column's [`Kind`], and an error for any other mismatch.
fn fit(datum: &Datum, kind: Kind) -> Result<Option<Datum>, EncodingError> {
    let own = Kind::of(datum);
    if own == kind {
        return Ok(None);
    }
    let integer = match datum {
        Datum::Int2(value) => i64::from(*value),
        Datum::Int4(value) => i64::from(*value),
        Datum::Int8(value) => *value,
        _ => return Err(EncodingError::WrongType),
    };
    let fitted = match kind {
        Kind::Int2 => i16::try_from(integer).ok().map(Datum::Int2),
        Kind::Int4 => i32::try_from(integer).ok().map(Datum::Int4),
        Kind::Int8 => Some(Datum::Int8(integer)),
        _ => None,
    };
    fitted.map(Some).ok_or(EncodingError::WrongType)
}

/// Appends the stored form of a value that is not null.
#[inline]
fn write_column(value: &Datum, type_oid: Oid, out: &mut Vec<u8>) -> Result<(), EncodingError> {
    match Kind::of_type(type_oid) {
        Some(kind) => write_value(fit(value, kind)?.as_ref().unwrap_or(value), out),
        None => write_datum(value, out),
    }
    Ok(())
}

/// The width of the offsets in a row whose values have `length` bytes in total.
fn offset_width(length: usize) -> usize {
    match length {
        0..=0xff => 1,
        0x100..=0xffff => 2,
        _ => 4,
    }
}

/// Appends the encoded row to `out`. `types` has one entry per value. A value of a user-defined
/// type is stored with a byte that identifies its `Datum` variant, so that it can be decoded
/// without the catalog.
pub fn encode_row(values: &[Datum], types: &[Oid], out: &mut Vec<u8>) -> Result<(), EncodingError> {
    if values.len() != types.len() {
        return Err(EncodingError::WrongType);
    }
    let count = u16::try_from(values.len()).map_err(|_| EncodingError::WrongType)?;
    let start = out.len();
    // Assume two-byte offsets, which suit most rows. If the row needs another offset width, its
    // values are moved afterwards.
    let bitmap = start + HEADER_BYTES;
    let offsets = bitmap + values.len().div_ceil(8);
    let body = offsets + values.len() * 2;
    out.resize(body, 0);
    let mut ends = smallvec::SmallVec::<u32, 32>::new();
    for (index, (value, &type_oid)) in values.iter().zip(types).enumerate() {
        if value.is_null() {
            out[bitmap + index / 8] |= 1 << (index % 8);
        } else if let Err(error) = write_column(value, type_oid, out) {
            out.truncate(start);
            return Err(error);
        }
        ends.push(u32::try_from(out.len() - body).map_err(|_| EncodingError::WrongType)?);
    }
    let length = out.len() - body;
    let width = offset_width(length);
    let new_body = offsets + values.len() * width;
    if new_body < body {
        out.copy_within(body.., new_body);
        out.truncate(new_body + length);
    } else if new_body > body {
        out.resize(new_body + length, 0);
        out.copy_within(body..body + length, new_body);
    }
    for (index, end) in ends.iter().enumerate() {
        let at = offsets + index * width;
        out[at..at + width].copy_from_slice(&end.to_le_bytes()[..width]);
    }
    out[start] = ROW_VERSION;
    out[start + 1] = width as u8;
    out[start + 2..start + 4].copy_from_slice(&count.to_le_bytes());
    Ok(())
}

/// Decodes one value per entry of `types`. Columns missing from the row are null, and extra columns
/// are ignored.
pub fn decode_row(bytes: &[u8], types: &[Oid]) -> Result<Vec<Datum>, EncodingError> {
    let view = RowView::new(bytes)?;
    let mut row = vec![Datum::Null; types.len()];
    for (index, slot) in row.iter_mut().enumerate() {
        view.get_into(index, types[index], slot)?;
    }
    Ok(row)
}

#[inline]
fn int4(bytes: &[u8]) -> Option<i32> {
    bytes.try_into().ok().map(i32::from_le_bytes)
}

#[inline]
fn int8(bytes: &[u8]) -> Option<i64> {
    bytes.try_into().ok().map(i64::from_le_bytes)
}

/// A view of an encoded row that decodes individual columns on demand.
#[derive(Clone, Copy, Debug)]
pub struct RowView<'a> {
    bitmap: &'a [u8],
    /// The bitmap of the columns that have references; empty in an ordinary row.
    referenced: &'a [u8],
    offsets: &'a [u8],
    values: &'a [u8],
    count: usize,
    width: usize,
    is_loaded: bool,
}

impl<'a> RowView<'a> {
    #[inline]
    pub fn new(bytes: &'a [u8]) -> Result<RowView<'a>, EncodingError> {
        let (header, rest) =
            bytes.split_at_checked(HEADER_BYTES).ok_or(EncodingError::Truncated)?;
        if !matches!(header[0], ROW_VERSION | STORED_VERSION | LOADED_VERSION) {
            return Err(EncodingError::UnknownVersion(header[0]));
        }
        let width = usize::from(header[1]);
        if !matches!(width, 1 | 2 | 4) {
            return Err(EncodingError::Corrupt("width of offsets"));
        }
        let count = usize::from(u16::from_le_bytes([header[2], header[3]]));
        let (bitmap, rest) =
            rest.split_at_checked(count.div_ceil(8)).ok_or(EncodingError::Truncated)?;
        let (referenced, rest) = match header[0] {
            ROW_VERSION => (&[][..], rest),
            _ => rest.split_at_checked(bitmap.len()).ok_or(EncodingError::Truncated)?,
        };
        let (offsets, values) =
            rest.split_at_checked(count * width).ok_or(EncodingError::Truncated)?;
        let is_loaded = header[0] == LOADED_VERSION;
        Ok(RowView { bitmap, referenced, offsets, values, count, width, is_loaded })
    }

    /// How many columns were written.
    pub fn column_count(&self) -> usize {
        self.count
    }

    /// Whether the row was written with this column. If it was not, the caller must use the default
    /// from the column's descriptor.
    #[inline]
    pub fn has(&self, column: usize) -> bool {
        column < self.count
    }

    /// Whether the column is null. A column that the row does not have counts as null.
    #[inline]
    pub fn is_null(&self, column: usize) -> bool {
        !self.has(column)
            || self.bitmap.get(column / 8).is_some_and(|byte| byte >> (column % 8) & 1 == 1)
    }

    #[inline]
    fn end(&self, column: usize) -> usize {
        let at = column * self.width;
        match (self.width, self.offsets.get(at..)) {
            (1, Some(&[end, ..])) => end.into(),
            (2, Some(&[low, high, ..])) => u16::from_le_bytes([low, high]).into(),
            (4, Some(&[a, b, c, d, ..])) => u32::from_le_bytes([a, b, c, d]) as usize,
            _ => 0,
        }
    }

    /// Decodes one column. A column that the row does not have is null.
    pub fn get(&self, column: usize, type_oid: Oid) -> Result<Datum, EncodingError> {
        let mut bytes = match self.raw(column) {
            Ok(Some(bytes)) => bytes,
            Ok(None) => return Ok(Datum::Null),
            Err(EncodingError::NotLoaded) if self.is_loaded => return Ok(SKIPPED),
            Err(error) => return Err(error),
        };
        match Kind::of_type(type_oid) {
            Some(kind) => read_value(kind, bytes, 0),
            None => {
                let datum = read_datum(&mut bytes)?;
                if bytes.is_empty() {
                    Ok(datum)
                } else {
                    Err(EncodingError::Corrupt("length of a value"))
                }
            }
        }
    }

    /// As [`RowView::get`], but builds a value of a common type directly in `slot`. Moving a datum that
    /// has just been built stalls the CPU for longer than decoding it takes.
    #[cfg_attr(not(debug_assertions), inline(always))]
    pub fn get_into(
        &self,
        column: usize,
        type_oid: Oid,
        slot: &mut Datum,
    ) -> Result<(), EncodingError> {
        match (self.raw(column), type_oid) {
            (Ok(None), _) => *slot = Datum::Null,
            (Ok(Some(bytes)), oid::INT4) if let Some(value) = int4(bytes) => {
                *slot = Datum::Int4(value)
            }
            (Ok(Some(bytes)), oid::DATE) if let Some(value) = int4(bytes) => {
                *slot = Datum::Date(value)
            }
            (Ok(Some(bytes)), oid::INT8) if let Some(value) = int8(bytes) => {
                *slot = Datum::Int8(value)
            }
            (Ok(Some(bytes)), oid::TIMESTAMP) if let Some(value) = int8(bytes) => {
                *slot = Datum::Timestamp(value)
            }
            (Ok(Some(bytes)), oid::TIMESTAMPTZ) if let Some(value) = int8(bytes) => {
                *slot = Datum::TimestampTz(value)
            }
            (Ok(Some(&[byte])), oid::BOOL) => *slot = Datum::Bool(byte != 0),
            (Ok(Some(bytes)), oid::NUMERIC) if let Some(value) = Numeric::from_stored(bytes) => {
                *slot = Datum::Numeric(value)
            }
            (Ok(Some(bytes)), oid::TEXT | oid::VARCHAR | oid::BPCHAR)
                if let Ok(value) = str::from_utf8(bytes) =>
            {
                *slot = Datum::Text(value.into())
            }
            _ => *slot = self.get(column, type_oid)?,
        }
        Ok(())
    }

    /// The column's bytes; `None` if null or absent.
    #[inline]
    pub fn raw(&self, column: usize) -> Result<Option<&'a [u8]>, EncodingError> {
        if self.is_null(column) {
            return Ok(None);
        }
        if self.has_reference(column) {
            return self.loaded_value(column).map(Some);
        }
        self.values.get(self.extent(column)).map(Some).ok_or(EncodingError::Truncated)
    }

    /// The byte range of the column within the whole row; `None` if null or absent.
    pub fn place(&self, column: usize) -> Result<Option<Range<usize>>, EncodingError> {
        if self.raw(column)?.is_none() {
            return Ok(None);
        }
        let (values, extent) = (self.values_start(), self.extent(column));
        Ok(Some(values + extent.start..values + extent.end))
    }

    /// The row's version stamp, which the `xmin` column reports. `None` if the transaction that
    /// wrote the row stored no stamp.
    pub fn stamp(&self) -> Option<u32> {
        let end = self.count.checked_sub(1).map_or(0, |last| self.end(last));
        Some(u32::from_le_bytes(self.values.get(end..)?.try_into().ok()?))
    }

    /// The length of the encoded row without its version stamp.
    pub fn unstamped_bytes(&self) -> Result<usize, EncodingError> {
        let end = self.count.checked_sub(1).map_or(0, |last| self.end(last));
        let values = self.values.get(..end).ok_or(EncodingError::Truncated)?;
        Ok(self.values_start() + values.len())
    }

    /// Whether all values of the row are stored in it.
    pub fn is_ordinary(&self) -> bool {
        self.referenced.is_empty()
    }

    fn values_start(&self) -> usize {
        HEADER_BYTES + self.bitmap.len() + self.referenced.len() + self.offsets.len()
    }

    /// The byte range of the column within `values`.
    #[inline]
    fn extent(&self, column: usize) -> Range<usize> {
        let start = if column == 0 { 0 } else { self.end(column - 1) };
        start..self.end(column)
    }
}
