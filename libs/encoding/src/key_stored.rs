//! Encodes key columns directly from the values of an encoded row.

use types::{Datum, Oid, oid};

use crate::EncodingError;
use crate::key::{KeyColumn, VALUE_TAG, encode_column, put_escaped};
use crate::kind::Kind;
use crate::reader::text;
use crate::value::read_value;

/// Whether the type is a built-in type without members that [`encode_stored_column`] accepts.
pub fn is_scalar(type_oid: Oid) -> bool {
    matches!(
        type_oid,
        oid::BOOL
            | oid::INT2
            | oid::INT4
            | oid::INT8
            | oid::FLOAT4
            | oid::FLOAT8
            | oid::NUMERIC
            | oid::TEXT
            | oid::VARCHAR
            | oid::BPCHAR
            | oid::BYTEA
            | oid::UUID
            | oid::DATE
            | oid::TIME
            | oid::TIMESTAMP
            | oid::TIMESTAMPTZ
    )
}

/// Appends what [`encode_column`] appends for the decoded form of `stored`, which is the result of
/// [`RowView::raw`](crate::RowView::raw).
pub fn encode_stored_column(
    stored: Option<&[u8]>,
    column: &KeyColumn,
    out: &mut Vec<u8>,
) -> Result<(), EncodingError> {
    let Some(stored) = stored else { return encode_column(&Datum::Null, column, out) };
    let escaped = match column.type_oid {
        oid::TEXT | oid::VARCHAR => Some(text(stored)?.as_bytes()),
        oid::BPCHAR => Some(text(stored)?.trim_end_matches(' ').as_bytes()),
        oid::BYTEA => Some(stored),
        oid::UUID if stored.len() == 16 => None,
        other => {
            let kind = Kind::of_type(other).ok_or(EncodingError::Unsupported(other))?;
            return encode_column(&read_value(kind, stored, 0)?, column, out);
        }
    };
    out.push(VALUE_TAG);
    let start = out.len();
    match escaped {
        Some(bytes) => put_escaped(bytes, out),
        None => out.extend_from_slice(stored),
    }
    if column.descending {
        out[start..].iter_mut().for_each(|byte| *byte = !*byte);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{RowView, encode_row};

    #[test]
    fn key_of_a_stored_value_equals_the_key_of_its_datum() {
        for (type_oid, value) in [
            (oid::INT2, Datum::Int2(-3)),
            (oid::INT4, Datum::Null),
            (oid::FLOAT4, Datum::Float4(-0.0)),
            (oid::TEXT, Datum::text("")),
            (oid::VARCHAR, Datum::text("é  ")),
            (oid::BPCHAR, Datum::text(" é  ")),
            (oid::BYTEA, Datum::Bytea(vec![0, 1, 0, 255, 0].into())),
            (oid::UUID, Datum::Uuid(uuid::Uuid::from_u128(0xff00_0102))),
        ] {
            let mut row = Vec::new();
            encode_row(std::slice::from_ref(&value), &[type_oid], &mut row).expect("encoded");
            let stored = RowView::new(&row).and_then(|view| view.raw(0)).expect("a row");
            for column in [KeyColumn::ascending(type_oid), KeyColumn::descending(type_oid)] {
                let (mut key, mut expected) = (vec![9], vec![9]);
                encode_stored_column(stored, &column, &mut key).expect("encoded");
                encode_column(&value, &column, &mut expected).expect("encoded");
                assert_eq!(key, expected, "{value:?}");
            }
        }
    }
}
