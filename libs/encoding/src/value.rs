//! The encoding of one value of known kind. It is compact and little-endian, and does not preserve
//! order.

use std::sync::Arc;

use types::bits::BitString;
use types::json::Jsonb;
use types::network::Inet;
use types::numeric::Numeric;
use types::range::{Bound, Multirange, Range};
use types::vector::f16;
use types::{Array, ArrayDimension, Datum, Interval, Oid};
use uuid::Uuid;

use crate::kind::Kind;
use crate::reader::{put_varint, take, take_array, take_byte, take_length, take_varint, text};
use crate::spill::{read_nested, write_datum};
use crate::{EncodingError, RowView};

/// The most elements that an array's decoder reserves room for or decodes between two checks of the
/// statement's limits.
const ELEMENTS_AT_ONCE: usize = 4_096;

pub(crate) fn write_value(datum: &Datum, out: &mut Vec<u8>) {
    limits::check();
    match datum {
        Datum::Null => {}
        Datum::Bool(value) => out.push((*value).into()),
        Datum::Int2(value) => out.extend_from_slice(&value.to_le_bytes()),
        Datum::Int4(value) | Datum::Date(value) => out.extend_from_slice(&value.to_le_bytes()),
        Datum::Int8(value)
        | Datum::Time(value)
        | Datum::Timestamp(value)
        | Datum::TimestampTz(value) => out.extend_from_slice(&value.to_le_bytes()),
        Datum::Float4(value) => out.extend_from_slice(&value.to_le_bytes()),
        Datum::Float8(value) => out.extend_from_slice(&value.to_le_bytes()),
        Datum::Numeric(value) => value.write_stored(out),
        Datum::Hstore(value) => out.extend(value.to_bytes()),
        Datum::Text(value) | Datum::Citext(value) | Datum::Ltree(value) => {
            out.extend_from_slice(value.as_bytes())
        }
        Datum::Bytea(value) => out.extend_from_slice(value),
        Datum::Char(value) => out.push(*value),
        Datum::Oid(value) => out.extend_from_slice(&value.to_le_bytes()),
        Datum::Uuid(value) => out.extend_from_slice(value.as_bytes()),
        Datum::TimeTz(value, west) => {
            out.extend_from_slice(&value.to_le_bytes());
            out.extend_from_slice(&west.to_le_bytes());
        }
        Datum::Interval(value) => {
            out.extend_from_slice(&value.microseconds.to_le_bytes());
            out.extend_from_slice(&value.days.to_le_bytes());
            out.extend_from_slice(&value.months.to_le_bytes());
        }
        Datum::Jsonb(value) => out.extend_from_slice(value.as_bytes()),
        Datum::Array(array) => {
            out.extend_from_slice(&types::oid::to_stored(array.element).to_le_bytes());
            put_varint(array.dimensions.len() as u64, out);
            for dimension in &array.dimensions {
                out.extend_from_slice(&dimension.length.to_le_bytes());
                out.extend_from_slice(&dimension.lower.to_le_bytes());
            }
            put_varint(array.elements.len() as u64, out);
            array.elements.iter().for_each(|element| write_datum(element, out));
        }
        Datum::Record(fields) => {
            put_varint(fields.len() as u64, out);
            for (type_oid, field) in fields.iter() {
                out.extend_from_slice(&types::oid::to_stored(*type_oid).to_le_bytes());
                write_datum(field, out);
            }
        }
        Datum::Unsigned(value) => out.extend_from_slice(&value.to_le_bytes()),
        Datum::Money(value) => out.extend_from_slice(&value.to_le_bytes()),
        Datum::Enum(value) => out.extend_from_slice(&value.to_le_bytes()),
        Datum::Vector(values) => {
            values.iter().for_each(|value| out.extend_from_slice(&value.to_le_bytes()));
        }
        Datum::HalfVector(values) => {
            out.extend(values.iter().flat_map(|value| f16::from_f32(*value).to_le_bytes()));
        }
        Datum::SparseVector(vector) => crate::sparse::write(vector, out),
        Datum::Bits(value) => {
            put_varint(value.len() as u64, out);
            out.extend_from_slice(value.bytes());
        }
        Datum::Inet(value) => {
            out.push(value.bits);
            out.extend_from_slice(value.bytes());
        }
        Datum::Range(value) => write_range(value, out),
        Datum::Multirange(value) => {
            out.extend_from_slice(&types::oid::to_stored(value.element).to_le_bytes());
            put_varint(value.ranges.len() as u64, out);
            value.ranges.iter().for_each(|range| write_range(range, out));
        }
    }
}

/// Decodes a value that occupies all of `bytes`.
pub(crate) fn read_value(
    kind: Kind,
    mut bytes: &[u8],
    depth: usize,
) -> Result<Datum, EncodingError> {
    let input = &mut bytes;
    let datum = match kind {
        Kind::Null => Datum::Null,
        Kind::Bool => Datum::Bool(take_byte(input)? != 0),
        Kind::Int2 => Datum::Int2(i16::from_le_bytes(take_array(input)?)),
        Kind::Int4 => Datum::Int4(i32::from_le_bytes(take_array(input)?)),
        Kind::Int8 => Datum::Int8(i64::from_le_bytes(take_array(input)?)),
        Kind::Float4 => Datum::Float4(f32::from_le_bytes(take_array(input)?)),
        Kind::Float8 => Datum::Float8(f64::from_le_bytes(take_array(input)?)),
        Kind::Numeric => {
            let number = Numeric::from_stored(bytes);
            return number.map(Datum::Numeric).ok_or(EncodingError::Corrupt("number"));
        }
        Kind::Text => return Ok(Datum::Text(text(bytes)?.into())),
        Kind::Ltree => return Ok(Datum::Ltree(text(bytes)?.into())),
        Kind::Hstore => return crate::reader::hstore(bytes),
        Kind::Citext => return Ok(Datum::Citext(text(bytes)?.into())),
        Kind::Bytea => return Ok(Datum::Bytea(bytes.into())),
        Kind::Char => Datum::Char(take_byte(input)?),
        Kind::Oid => Datum::Oid(u32::from_le_bytes(take_array(input)?)),
        Kind::Uuid => Datum::Uuid(Uuid::from_bytes(take_array(input)?)),
        Kind::Date => Datum::Date(i32::from_le_bytes(take_array(input)?)),
        Kind::Time => Datum::Time(i64::from_le_bytes(take_array(input)?)),
        Kind::TimeTz => Datum::TimeTz(
            i64::from_le_bytes(take_array(input)?),
            i32::from_le_bytes(take_array(input)?),
        ),
        Kind::Timestamp => Datum::Timestamp(i64::from_le_bytes(take_array(input)?)),
        Kind::TimestampTz => Datum::TimestampTz(i64::from_le_bytes(take_array(input)?)),
        Kind::Interval => {
            let microseconds = i64::from_le_bytes(take_array(input)?);
            let days = i32::from_le_bytes(take_array(input)?);
            let months = i32::from_le_bytes(take_array(input)?);
            Datum::Interval(Arc::new(Interval { months, days, microseconds }))
        }
        Kind::Jsonb => {
            let value = Jsonb::from_stored(bytes);
            return value.map(Datum::Jsonb).ok_or(EncodingError::Corrupt("jsonb"));
        }
        Kind::Array => read_array(input, depth)?,
        Kind::Record => {
            let count = take_length(input)?;
            let mut fields = Vec::new();
            for _ in 0..count {
                let type_oid = types::oid::from_stored(u32::from_le_bytes(take_array(input)?));
                fields.push((type_oid, read_nested(input, depth + 1)?));
            }
            Datum::Record(fields.into())
        }
        Kind::Unsigned => Datum::Unsigned(u64::from_le_bytes(take_array(input)?)),
        Kind::Money => Datum::Money(i64::from_le_bytes(take_array(input)?)),
        Kind::Enum => Datum::Enum(f32::from_le_bytes(take_array(input)?)),
        Kind::Vector => {
            let (numbers, rest) = std::mem::take(input).as_chunks::<4>();
            if numbers.is_empty() || !rest.is_empty() {
                return Err(EncodingError::Corrupt("length of a vector"));
            }
            Datum::Vector(numbers.iter().map(|number| f32::from_le_bytes(*number)).collect())
        }
        Kind::HalfVector => read_half_vector(std::mem::take(input))?,
        Kind::SparseVector => crate::sparse::read(std::mem::take(input))?,
        Kind::Bits => {
            let length = usize::try_from(take_varint(input)?)
                .map_err(|_| EncodingError::Corrupt("length of a bit string"))?;
            let bits = BitString::from_bytes(length, std::mem::take(input));
            let wrong = EncodingError::Corrupt("length of a bit string");
            Datum::Bits(Arc::new(bits.ok_or(wrong)?))
        }
        Kind::Inet => Datum::Inet(Arc::new(read_inet(input)?)),
        Kind::Range => Datum::Range(Arc::new(read_range(input, depth)?)),
        Kind::Multirange => {
            let element = types::oid::from_stored(u32::from_le_bytes(take_array(input)?));
            let count = take_length(input)?;
            let mut ranges = Vec::new();
            for _ in 0..count {
                ranges.push(read_range(input, depth)?);
            }
            Datum::Multirange(Arc::new(Multirange { element, ranges }))
        }
    };
    if bytes.is_empty() { Ok(datum) } else { Err(EncodingError::Corrupt("length of a value")) }
}

fn write_range(range: &Range, out: &mut Vec<u8>) {
    out.extend_from_slice(&types::oid::to_stored(range.element).to_le_bytes());
    let flag = |condition: bool, bit: u8| u8::from(condition) << bit;
    out.push(
        flag(range.is_empty, 0) | flag(range.lower.inclusive, 1) | flag(range.upper.inclusive, 2),
    );
    for bound in [&range.lower, &range.upper] {
        write_datum(bound.value.as_ref().unwrap_or(&Datum::Null), out);
    }
}

fn read_range(input: &mut &[u8], depth: usize) -> Result<Range, EncodingError> {
    let element = types::oid::from_stored(u32::from_le_bytes(take_array(input)?));
    let flags = take_byte(input)?;
    let mut bound = |bit: u8| -> Result<Bound, EncodingError> {
        let value = read_nested(input, depth + 1)?;
        let value = if value.is_null() { None } else { Some(value) };
        Ok(Bound { value, inclusive: flags >> bit & 1 == 1 })
    };
    let (lower, upper) = (bound(1)?, bound(2)?);
    Ok(Range { element, is_empty: flags & 1 == 1, lower, upper })
}

/// Decodes a network address: one byte for the prefix length, then 4 or 16 address bytes.
fn read_inet(input: &mut &[u8]) -> Result<Inet, EncodingError> {
    let bits = take_byte(input)?;
    let bytes = std::mem::take(input);
    let mut inet = Inet { address: [0; 16], is_v6: bytes.len() == 16, bits };
    if bytes.len() != inet.bytes().len() || bits > inet.max_bits() {
        return Err(EncodingError::Corrupt("network address"));
    }
    inet.address[..bytes.len()].copy_from_slice(bytes);
    Ok(inet)
}

/// Decodes what precedes the elements of an array, and passes each dimension to `each`. Returns the
/// type and the number of the elements.
fn read_array_header(
    input: &mut &[u8],
    mut each: impl FnMut(ArrayDimension),
) -> Result<(Oid, usize), EncodingError> {
    let element = types::oid::from_stored(u32::from_le_bytes(take_array(input)?));
    let count = take_length(input)?;
    let mut product: i64 = i64::from(count > 0);
    for _ in 0..count {
        let length = i32::from_le_bytes(take_array(input)?);
        let lower = i32::from_le_bytes(take_array(input)?);
        product = product.saturating_mul(length.max(0).into());
        each(ArrayDimension { length, lower });
    }
    let count = take_length(input)?;
    if product != count as i64 {
        return Err(EncodingError::Corrupt("dimensions of an array"));
    }
    Ok((element, count))
}

fn read_half_vector(bytes: &[u8]) -> Result<Datum, EncodingError> {
    let (numbers, rest) = bytes.as_chunks::<2>();
    if numbers.is_empty() || !rest.is_empty() {
        return Err(EncodingError::Corrupt("length of a vector"));
    }
    let values = numbers.iter().map(|number| f16::from_le_bytes(*number).to_f32());
    Ok(Datum::HalfVector(values.collect()))
}

fn read_array(input: &mut &[u8], depth: usize) -> Result<Datum, EncodingError> {
    let mut dimensions = Vec::new();
    let (element, count) = read_array_header(input, |dimension| dimensions.push(dimension))?;
    let mut elements = Vec::with_capacity(count.min(ELEMENTS_AT_ONCE));
    while elements.len() < count {
        let first = read_nested(input, depth + 1)?;
        let (kind, wanted) = (Kind::of(&first), (count - elements.len() - 1).min(ELEMENTS_AT_ONCE));
        elements.push(first);
        let mut same = SameKind { kind, input, wanted, elements: &mut elements };
        match kind {
            Kind::Int4 => same.read(|bytes| Datum::Int4(i32::from_le_bytes(bytes))),
            Kind::Int8 => same.read(|bytes| Datum::Int8(i64::from_le_bytes(bytes))),
            Kind::Float4 => same.read(|bytes| Datum::Float4(f32::from_le_bytes(bytes))),
            Kind::Float8 => same.read(|bytes| Datum::Float8(f64::from_le_bytes(bytes))),
            Kind::Uuid => same.read(|bytes| Datum::Uuid(Uuid::from_bytes(bytes))),
            _ => {}
        }
    }
    Ok(Datum::Array(Arc::new(Array { element, dimensions, elements })))
}

/// Decodes consecutive array elements of one fixed-length kind, without a dispatch for each.
struct SameKind<'a, 'b> {
    kind: Kind,
    input: &'a mut &'b [u8],
    /// The most elements to decode.
    wanted: usize,
    elements: &'a mut Vec<Datum>,
}

impl SameKind<'_, '_> {
    fn read<const LENGTH: usize>(&mut self, decode: impl Fn([u8; LENGTH]) -> Datum) {
        for _ in 0..self.wanted {
            let rest = self.input.strip_prefix(&[self.kind as u8]);
            let Some((bytes, rest)) = rest.and_then(<[u8]>::split_first_chunk) else { return };
            self.elements.push(decode(*bytes));
            *self.input = rest;
        }
    }
}

/// Reads an array in place. The column must have a built-in array type whose elements are integers,
/// UUIDs or text. Each method returns `None` if the column is null.
impl RowView<'_> {
    /// The number of elements in all dimensions.
    pub fn array_length(&self, column: usize) -> Result<Option<usize>, EncodingError> {
        let Some(mut input) = self.raw(column)? else { return Ok(None) };
        Ok(Some(read_array_header(&mut input, drop)?.1))
    }

    /// The element of a one-dimensional array, or NULL if there is none with this subscript.
    pub fn array_element(
        &self,
        column: usize,
        subscript: i32,
    ) -> Result<Option<Datum>, EncodingError> {
        let Some(mut input) = self.raw(column)? else { return Ok(None) };
        let (mut dimensions, mut lower) = (0, 0);
        let (_, count) = read_array_header(&mut input, |dimension| {
            (dimensions, lower) = (dimensions + 1, dimension.lower);
        })?;
        let position = usize::try_from(i64::from(subscript) - i64::from(lower)).ok();
        let Some(position) = position.filter(|position| dimensions == 1 && *position < count)
        else {
            return Ok(Some(Datum::Null));
        };
        for _ in 0..position {
            take_element(&mut input)?;
        }
        read_nested(&mut input, 1).map(Some)
    }

    /// Whether an element equals `wanted`. NULL equals nothing.
    pub fn array_contains(
        &self,
        column: usize,
        wanted: &Datum,
    ) -> Result<Option<bool>, EncodingError> {
        let Some(mut input) = self.raw(column)? else { return Ok(None) };
        let wanted = match wanted {
            Datum::Null => return Ok(Some(false)),
            Datum::Int2(value) => Element::Integer((*value).into()),
            Datum::Int4(value) => Element::Integer((*value).into()),
            Datum::Int8(value) => Element::Integer(*value),
            Datum::Uuid(value) => Element::Bytes(value.as_bytes()),
            Datum::Text(value) => Element::Bytes(value.as_bytes()),
            _ => return Err(EncodingError::WrongType),
        };
        for _ in 0..read_array_header(&mut input, drop)?.1 {
            if take_element(&mut input)? == wanted {
                return Ok(Some(true));
            }
        }
        Ok(Some(false))
    }
}

/// An array element in its stored form.
#[derive(PartialEq, Eq)]
enum Element<'a> {
    Null,
    Integer(i64),
    /// A UUID or text.
    Bytes(&'a [u8]),
}

#[inline]
fn take_element<'a>(input: &mut &'a [u8]) -> Result<Element<'a>, EncodingError> {
    let kind = take_byte(input)?;
    Ok(if kind == Kind::Text as u8 {
        let length = take_length(input)?;
        Element::Bytes(take(input, length)?)
    } else if kind == Kind::Int4 as u8 {
        Element::Integer(i32::from_le_bytes(take_array(input)?).into())
    } else if kind == Kind::Int8 as u8 {
        Element::Integer(i64::from_le_bytes(take_array(input)?))
    } else if kind == Kind::Uuid as u8 {
        Element::Bytes(take(input, size_of::<Uuid>())?)
    } else if kind == Kind::Int2 as u8 {
        Element::Integer(i16::from_le_bytes(take_array(input)?).into())
    } else if kind == Kind::Null as u8 {
        Element::Null
    } else {
        return Err(EncodingError::WrongType);
    })
}
