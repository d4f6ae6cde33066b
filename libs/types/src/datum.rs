//! A SQL value.

use std::sync::Arc;

use uuid::Uuid;

use crate::oid::Oid;
use crate::text::Text;

/// One row of values.
pub type Row = Vec<Datum>;

/// A value of any SQL type. It takes 24 bytes and is cheap to clone. The SQL type comes from the
/// expression that computed the value: `text`, `varchar`, `bpchar`, `name`, `json`, `xml` and
/// `unknown` are all [`Datum::Text`], and `oid` and the `reg*` types are all [`Datum::Oid`].
#[derive(Clone, Debug, Default)]
pub enum Datum {
    #[default]
    Null,
    Bool(bool),
    Int2(i16),
    Int4(i32),
    Int8(i64),
    Float4(f32),
    Float8(f64),
    /// A `numeric`: an exact number of any size, NaN or an infinity.
    Numeric(crate::numeric::Numeric),
    Text(Text),
    Bytea(Arc<[u8]>),
    /// The one-byte type `"char"`.
    Char(u8),
    Oid(Oid),
    Uuid(Uuid),
    /// Days since 2000-01-01; `i32::MIN` and `i32::MAX` are −infinity and infinity.
    Date(i32),
    /// Microseconds since midnight, 0 to 86,400,000,000.
    Time(i64),
    /// Microseconds since midnight, and seconds *west* of UTC, as PostgreSQL stores it.
    TimeTz(i64, i32),
    /// Microseconds since 2000-01-01 00:00; `i64::MIN` and `i64::MAX` are −infinity and infinity.
    Timestamp(i64),
    /// Microseconds since 2000-01-01 00:00 UTC; `i64::MIN` and `i64::MAX` are −infinity and
    /// infinity.
    TimestampTz(i64),
    Interval(Arc<Interval>),
    /// `jsonb`. The type `json` keeps its input text and is [`Datum::Text`].
    Jsonb(crate::json::Jsonb),
    Array(Arc<Array>),
    /// A composite value, with the type of each field.
    Record(Arc<[(Oid, Datum)]>),
    /// An unsigned number of 64 bits: `xid8`, `pg_lsn`, and the bytes of `macaddr` and `macaddr8`.
    Unsigned(u64),
    /// A `money` value, in cents.
    Money(i64),
    /// An enum value, stored as the sort position of its label. That position never changes. The
    /// label itself is in the catalog.
    Enum(f32),
    /// `bit` and `varbit`.
    Bits(Arc<crate::bits::BitString>),
    /// `inet` and `cidr`.
    Inet(Arc<crate::network::Inet>),
    Range(Arc<crate::range::Range>),
    Multirange(Arc<crate::range::Multirange>),
    /// pgvector's `vector`: at least one number, all finite.
    Vector(Arc<[f32]>),
    /// `halfvec`: like a `vector`, but every number is exact in half precision.
    HalfVector(Arc<[f32]>),
    SparseVector(Arc<crate::vector::sparse::SparseVector>),
    /// `citext`: text that compares case-insensitively.
    Citext(Text),
    /// Labels joined by dots. Not [`Datum::Text`], because it orders label by label.
    Ltree(Text),
    Hstore(Arc<crate::hstore::Hstore>),
}

/// `interval`: separate months, days and microseconds, as in PostgreSQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub struct Interval {
    pub months: i32,
    pub days: i32,
    pub microseconds: i64,
}

/// An array with any number of dimensions. An empty array has no dimensions.
#[derive(Clone, Debug)]
pub struct Array {
    pub element: Oid,
    pub dimensions: Vec<ArrayDimension>,
    /// The elements, in row-major order.
    pub elements: Vec<Datum>,
}

/// One dimension of an array.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ArrayDimension {
    pub length: i32,
    /// The first subscript, usually 1.
    pub lower: i32,
}

impl Array {
    /// A one-dimensional array that starts at 1.
    pub fn from_elements(element: Oid, elements: Vec<Datum>) -> Array {
        let dimensions = match i32::try_from(elements.len()) {
            Ok(0) => Vec::new(),
            Ok(length) => vec![ArrayDimension { length, lower: 1 }],
            Err(_) => vec![ArrayDimension { length: i32::MAX, lower: 1 }],
        };
        Array { element, dimensions, elements }
    }
}

impl Datum {
    #[inline]
    pub fn is_null(&self) -> bool {
        matches!(self, Datum::Null)
    }

    /// Copies the text. Fails the statement with 53200 if the copy does not fit its memory budget.
    #[inline]
    pub fn text(text: impl Into<Text> + AsRef<str>) -> Datum {
        limits::reserve(text.as_ref().len());
        Datum::Text(text.into())
    }
}

const _: () = assert!(std::mem::size_of::<Datum>() <= 24);
