//! Applies deltas to the columns of an encoded row, without the table's schema.
//!
//! A `bigint` always takes eight bytes, so the sum overwrites the old value and the row's layout is
//! unchanged.

use crate::{EncodingError, RowView};

/// Returns the row with each delta added to its column, which must be a non-null `bigint`. A sum
/// that overflows would wrap; callers keep deltas and values small enough to rule that out.
pub fn add_to_columns(
    row: &[u8],
    deltas: impl IntoIterator<Item = (u16, i64)>,
) -> Result<Vec<u8>, EncodingError> {
    let view = RowView::new(row)?;
    let mut sum = row.to_vec();
    for (column, amount) in deltas {
        let range = view.place(usize::from(column))?;
        let range = range.ok_or(EncodingError::Corrupt("a counter is null"))?;
        let bytes = sum.get_mut(range).ok_or(EncodingError::Truncated)?;
        let bytes: &mut [u8; 8] = bytes.try_into().map_err(|_| EncodingError::WrongType)?;
        *bytes = i64::from_le_bytes(*bytes).wrapping_add(amount).to_le_bytes();
    }
    Ok(sum)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::{decode_row, encode_row};
    use types::{Datum, oid};

    const TYPES: [types::Oid; 4] = [oid::TEXT, oid::INT8, oid::INT8, oid::INT4];

    fn row(first: i64, second: Datum) -> Vec<u8> {
        let mut bytes = Vec::new();
        let values = [Datum::text("a name"), Datum::Int8(first), second, Datum::Int4(7)];
        encode_row(&values, &TYPES, &mut bytes).expect("fits");
        bytes
    }

    #[test]
    fn adding_deltas_to_an_encoded_row_matches_encoding_the_updated_row() {
        let sum = add_to_columns(&row(40, Datum::Int8(-1)), [(1, 2), (2, -5)]).expect("counters");
        assert_eq!(sum, row(42, Datum::Int8(-6)));
        assert_matches!(decode_row(&sum, &TYPES).expect("a row")[3], Datum::Int4(7));
    }

    #[test]
    fn deltas_reject_null_absent_and_non_bigint_columns() {
        for column in [0, 3, 9] {
            assert!(add_to_columns(&row(1, Datum::Int8(1)), [(column, 1)]).is_err(), "{column}");
        }
        assert!(add_to_columns(&row(1, Datum::Null), [(2, 1)]).is_err());
        assert!(add_to_columns(&[1, 1, 0], [(0, 1)]).is_err());
    }
}
