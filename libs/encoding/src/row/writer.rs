//! Builds encoded rows from the stored bytes of their values, in buffers that are reused.

use std::ops::Range;

use types::{Datum, Oid};

use super::{ROW_VERSION, offset_width, write_column};
use crate::EncodingError;

/// Collects the values of one row, in any order, and writes the same bytes as
/// [`encode_row`](super::encode_row). A column that was not set is null.
#[derive(Clone, Debug)]
pub struct RowWriter {
    values: Vec<u8>,
    /// For each column, the range of its value in `values`.
    places: Vec<Option<Range<usize>>>,
}

impl RowWriter {
    pub fn new(columns: usize) -> RowWriter {
        RowWriter { values: Vec::new(), places: vec![None; columns] }
    }

    /// Makes all columns null.
    #[inline]
    pub fn clear(&mut self) {
        self.values.clear();
        self.places.fill(None);
    }

    /// Gives all columns the values that they have in `template`.
    #[inline]
    pub fn reset_to(&mut self, template: &RowWriter) {
        self.values.clone_from(&template.values);
        self.places.clone_from(&template.places);
    }

    /// Sets a column to `stored`, the bytes that [`RowView::raw`](super::RowView::raw) returns.
    #[inline]
    pub fn set_raw(&mut self, column: usize, stored: &[u8]) {
        self.set_padded(column, stored, 0);
    }

    /// Sets a text column to `text` followed by `blanks` blanks.
    #[inline]
    pub fn set_padded(&mut self, column: usize, text: &[u8], blanks: usize) {
        let start = self.values.len();
        self.values.extend_from_slice(text);
        self.values.resize(self.values.len() + blanks, b' ');
        self.places[column] = Some(start..self.values.len());
    }

    pub fn set(
        &mut self,
        column: usize,
        value: &Datum,
        type_oid: Oid,
    ) -> Result<(), EncodingError> {
        let start = self.values.len();
        if !value.is_null() {
            write_column(value, type_oid, &mut self.values)?;
        }
        self.places[column] = (!value.is_null()).then_some(start..self.values.len());
        Ok(())
    }

    /// Appends the encoded row to `out`.
    pub fn write(&self, out: &mut Vec<u8>) -> Result<(), EncodingError> {
        let count = u16::try_from(self.places.len()).map_err(|_| EncodingError::WrongType)?;
        let length: usize = self.places.iter().flatten().map(Range::len).sum();
        u32::try_from(length).map_err(|_| EncodingError::WrongType)?;
        let width = offset_width(length);
        out.extend_from_slice(&[ROW_VERSION, width as u8]);
        out.extend_from_slice(&count.to_le_bytes());
        for places in self.places.chunks(8) {
            let bits = places.iter().enumerate();
            out.push(bits.fold(0, |byte, (bit, place)| byte | u8::from(place.is_none()) << bit));
        }
        let mut end = 0;
        for place in &self.places {
            end += place.as_ref().map_or(0, Range::len);
            match width {
                1 => out.push(end as u8),
                2 => out.extend_from_slice(&(end as u16).to_le_bytes()),
                _ => out.extend_from_slice(&(end as u32).to_le_bytes()),
            }
        }
        for place in self.places.iter().flatten() {
            out.extend_from_slice(&self.values[place.clone()]);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use types::oid;

    use super::*;
    use crate::{RowView, encode_row};

    #[test]
    fn row_writer_writes_the_bytes_of_encode_row_for_each_offset_width() {
        let mut writer = RowWriter::new(10);
        for length in [0, 1, 243, 244, 65_523, 65_524] {
            let (mut values, mut types) = (vec![Datum::Null; 10], [oid::INT8; 10]);
            (values[1], types[1]) = (Datum::text("x".repeat(length)), oid::TEXT);
            (values[4], types[4]) = (Datum::Int4(-7), oid::INT4);
            values[8] = Datum::Int2(3);
            writer.clear();
            for column in (0..10).rev() {
                writer.set(column, &values[column], types[column]).expect("the type fits");
            }
            let (mut written, mut expected) = (Vec::new(), Vec::new());
            writer.write(&mut written).expect("written");
            encode_row(&values, &types, &mut expected).expect("encoded");
            assert!(written == expected, "{length}");
            written.extend_from_slice(&[1, 2, 3, 4]);
            let view = RowView::new(&written).expect("a row");
            assert_eq!(view.unstamped_bytes(), Ok(expected.len()));
        }
    }
}
