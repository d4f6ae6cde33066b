//! Reads columns of fixed-width integer types from stored rows, without building a `Datum`.
//!
//! Dates and timestamps count as integers here, because they are stored and ordered as integers.

use encoding::RowView;
use types::{Datum, Oid, SqlResult, oid};

use crate::context::internal;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IntegerKind {
    Int2,
    Int4,
    Int8,
    Date,
    Timestamp,
    TimestampTz,
}

impl IntegerKind {
    pub fn of_type(type_oid: Oid) -> Option<IntegerKind> {
        Some(match type_oid {
            oid::INT2 => IntegerKind::Int2,
            oid::INT4 => IntegerKind::Int4,
            oid::INT8 => IntegerKind::Int8,
            oid::DATE => IntegerKind::Date,
            oid::TIMESTAMP => IntegerKind::Timestamp,
            oid::TIMESTAMPTZ => IntegerKind::TimestampTz,
            _ => return None,
        })
    }

    /// Whether `value` is NULL or of this kind.
    pub(crate) fn describes(self, value: &Datum) -> bool {
        value.is_null() || split(value).is_some_and(|(kind, _)| kind == self)
    }

    /// Converts a number that was read from a value of this kind back to that value.
    #[inline]
    pub fn datum(self, number: Option<i64>) -> Datum {
        let Some(number) = number else { return Datum::Null };
        match self {
            IntegerKind::Int2 => Datum::Int2(number as i16),
            IntegerKind::Int4 => Datum::Int4(number as i32),
            IntegerKind::Int8 => Datum::Int8(number),
            IntegerKind::Date => Datum::Date(number as i32),
            IntegerKind::Timestamp => Datum::Timestamp(number),
            IntegerKind::TimestampTz => Datum::TimestampTz(number),
        }
    }
}

#[inline]
fn split(value: &Datum) -> Option<(IntegerKind, i64)> {
    Some(match *value {
        Datum::Int2(number) => (IntegerKind::Int2, number.into()),
        Datum::Int4(number) => (IntegerKind::Int4, number.into()),
        Datum::Int8(number) => (IntegerKind::Int8, number),
        Datum::Date(number) => (IntegerKind::Date, number.into()),
        Datum::Timestamp(number) => (IntegerKind::Timestamp, number),
        Datum::TimestampTz(number) => (IntegerKind::TimestampTz, number),
        _ => return None,
    })
}

/// Returns the number in `value`; `None` if it is NULL or has no [`IntegerKind`].
#[inline]
pub fn integer_of(value: &Datum) -> Option<i64> {
    split(value).map(|(_, number)| number)
}

/// A table column whose type has an [`IntegerKind`].
#[derive(Clone, Copy, Debug)]
pub struct IntegerColumn {
    position: usize,
    type_oid: Oid,
    pub kind: IntegerKind,
    /// The column's value in rows that were written before the column was added.
    missing: Option<i64>,
}

impl IntegerColumn {
    pub fn new(position: usize, type_oid: Oid, missing: &Datum) -> Option<IntegerColumn> {
        let kind = IntegerKind::of_type(type_oid).filter(|kind| kind.describes(missing))?;
        Some(IntegerColumn { position, type_oid, kind, missing: integer_of(missing) })
    }

    /// Returns the column's value in a stored row; `None` for NULL.
    #[inline]
    pub fn read(&self, view: &RowView<'_>) -> SqlResult<Option<i64>> {
        use IntegerKind::{Date, Int2, Int4, Int8, Timestamp, TimestampTz};
        if !view.has(self.position) {
            return Ok(self.missing);
        }
        let Some(bytes) = view.raw(self.position)? else { return Ok(None) };
        let number = match self.kind {
            Int2 => bytes.try_into().map(i16::from_le_bytes).map(i64::from),
            Int4 | Date => bytes.try_into().map(i32::from_le_bytes).map(i64::from),
            Int8 | Timestamp | TimestampTz => bytes.try_into().map(i64::from_le_bytes),
        };
        number.map(Some).or_else(|_| self.report_corruption(view))
    }

    /// Returns the error that the general decoder gives for a value of the wrong length.
    #[cold]
    fn report_corruption(&self, view: &RowView<'_>) -> SqlResult<Option<i64>> {
        view.get(self.position, self.type_oid)?;
        Err(internal("a stored integer has the wrong length"))
    }
}
