//! Fast path for comparisons of the most common types, which avoids a function call.
//!
//! Functions are identified by their `pg_proc` OID. Operands of any other type use the general
//! path.

use std::cmp::Ordering;

use types::{Datum, Oid};

/// A comparison operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Test {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

impl Test {
    #[inline]
    pub fn accepts(self, order: Ordering) -> bool {
        match self {
            Test::Equal => order == Ordering::Equal,
            Test::NotEqual => order != Ordering::Equal,
            Test::Less => order == Ordering::Less,
            Test::LessOrEqual => order != Ordering::Greater,
            Test::Greater => order == Ordering::Greater,
            Test::GreaterOrEqual => order != Ordering::Less,
        }
    }

    /// The test that accepts exactly the orders that this one rejects.
    pub(crate) fn negated(self) -> Test {
        match self {
            Test::Equal => Test::NotEqual,
            Test::NotEqual => Test::Equal,
            Test::Less => Test::GreaterOrEqual,
            Test::LessOrEqual => Test::Greater,
            Test::Greater => Test::LessOrEqual,
            Test::GreaterOrEqual => Test::Less,
        }
    }

    /// The same test with its operands exchanged.
    pub(crate) fn swapped(self) -> Test {
        match self {
            Test::Equal | Test::NotEqual => self,
            Test::Less => Test::Greater,
            Test::LessOrEqual => Test::GreaterOrEqual,
            Test::Greater => Test::Less,
            Test::GreaterOrEqual => Test::LessOrEqual,
        }
    }
}

/// Maps a function OID to the comparison that the function performs. It knows `=`, `<>`, `<`, `<=`,
/// `>` and `>=` for int4, int8, numeric and date. For boolean and uuid it knows only `=` and `<>`,
/// and also for text, where these do not depend on the collation.
#[inline]
pub(crate) fn test_of(function: Oid) -> Option<Test> {
    Some(match function {
        65 | 467 | 1718 | 1086 | 67 | 60 | 2956 => Test::Equal,
        144 | 468 | 1719 | 1091 | 157 | 84 | 2959 => Test::NotEqual,
        66 | 469 | 1722 | 1087 => Test::Less,
        149 | 471 | 1723 | 1088 => Test::LessOrEqual,
        147 | 470 | 1720 | 1089 => Test::Greater,
        150 | 472 | 1721 | 1090 => Test::GreaterOrEqual,
        _ => return None,
    })
}

/// As [`test_of`], for a comparison that is not sent to another node. It also knows timestamps, and the
/// order of text by its bytes.
#[inline]
pub fn local_test_of(function: Oid) -> Option<Test> {
    match function {
        1152 | 2052 => Some(Test::Equal),
        1153 | 2053 => Some(Test::NotEqual),
        740 | 1154 | 2054 => Some(Test::Less),
        741 | 1155 | 2055 => Some(Test::LessOrEqual),
        742 | 1157 | 2057 => Some(Test::Greater),
        743 | 1156 | 2056 => Some(Test::GreaterOrEqual),
        other => test_of(other),
    }
}

/// Compares two values; `None` if the fast path does not support their types.
#[inline]
pub fn order(left: &Datum, right: &Datum) -> Option<Ordering> {
    match (left, right) {
        (Datum::Int4(left), Datum::Int4(right)) | (Datum::Date(left), Datum::Date(right)) => {
            Some(left.cmp(right))
        }
        (Datum::Int8(left), Datum::Int8(right))
        | (Datum::Timestamp(left), Datum::Timestamp(right))
        | (Datum::TimestampTz(left), Datum::TimestampTz(right)) => Some(left.cmp(right)),
        (Datum::Bool(left), Datum::Bool(right)) => Some(left.cmp(right)),
        (Datum::Uuid(left), Datum::Uuid(right)) => Some(left.cmp(right)),
        (Datum::Text(left), Datum::Text(right)) => Some(left.as_bytes().cmp(right.as_bytes())),
        (Datum::Numeric(_), Datum::Numeric(_)) => Some(types::compare::compare(left, right)),
        _ => None,
    }
}
