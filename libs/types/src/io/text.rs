//! The text form of every type.

use std::fmt::Write;
use std::sync::Arc;

use uuid::Uuid;

use super::modifier::NAME_BYTES;
use super::scalar::{
    parse_bool, parse_bytea, parse_float4, parse_float8, parse_integer, write_bytea,
};
use super::{
    InputContext, apply_modifier, invalid_syntax, parse_array, unsupported, write_array,
    write_float4, write_float8,
};
use crate::bits::BitString;
use crate::builtin::{element_of, multirange_of, range_of, type_by_sql_name, type_name};
use crate::error::{SqlError, SqlResult};
use crate::formats::{Formats, IntervalFormat};
use crate::json::{self, Jsonb};
use crate::jsonpath::JsonPath;
use crate::numeric::{Numeric, trim};
use crate::oid::{self, Oid};
use crate::{Array, Datum, datetime, ltree, money, network, range, sqlstate, text_search, vector};

/// Parses the text form of a value and applies the type modifier, as is done for a literal or a
/// parameter.
pub fn input(
    type_oid: Oid,
    text: &str,
    modifier: i32,
    context: &InputContext<'_>,
) -> SqlResult<Datum> {
    limits::check();
    reject_zero_byte(text)?;
    let datum = match type_oid {
        oid::BOOL => Datum::Bool(parse_bool(text)?),
        oid::INT2 => Datum::Int2(parse_int2(text)?),
        oid::INT4 => Datum::Int4(parse_int4(text)?),
        oid::INT8 => Datum::Int8(parse_integer(text, i64::MIN, i64::MAX, "bigint")?),
        oid::FLOAT4 => Datum::Float4(parse_float4(text)?),
        oid::FLOAT8 => Datum::Float8(parse_float8(text)?),
        oid::NUMERIC => Datum::Numeric(Numeric::parse(text)?),
        oid::XML if context.formats.xml_documents_only && !super::xml::is_document(text) => {
            return Err(SqlError::new("2200M", "invalid XML document"));
        }
        oid::TEXT
        | oid::VARCHAR
        | oid::BPCHAR
        | oid::UNKNOWN
        | oid::CSTRING
        | oid::REFCURSOR
        | oid::XML => Datum::text(text),
        oid::NAME => Datum::text(truncate_name(text)),
        oid::CHAR => Datum::Char(parse_char(text)),
        oid::BYTEA => Datum::Bytea(parse_bytea(text)?.into()),
        oid::TID => crate::tid::parse(text)?,
        oid::UUID => Datum::Uuid(parse_uuid(text)?),
        oid::JSON => {
            json::validate(text)?;
            Datum::text(text)
        }
        oid::JSONB => Datum::Jsonb(Jsonb::parse(text)?),
        oid::TSVECTOR => Datum::text(text_search::Vector::parse(text)?.to_string()),
        oid::TSQUERY => Datum::text(text_search::Query::parse(text)?.to_string()),
        oid::JSONPATH => Datum::text(JsonPath::parse(text)?.to_string()),
        oid::DATE => Datum::Date(datetime::parse_date(text, context)?),
        oid::TIME => Datum::Time(datetime::parse_time(text, modifier, context)?),
        oid::TIMETZ => {
            let (time, west) = datetime::parse_timetz(text, modifier, context)?;
            Datum::TimeTz(time, west)
        }
        oid::TIMESTAMP => Datum::Timestamp(datetime::parse_timestamp(text, modifier, context)?),
        oid::TIMESTAMPTZ => {
            Datum::TimestampTz(datetime::parse_timestamptz(text, modifier, context)?)
        }
        oid::INTERVAL => {
            let format = context.formats.interval_format;
            Datum::Interval(Arc::new(datetime::parse_interval(text, modifier, format)?))
        }
        oid::OID | oid::XID | oid::CID => Datum::Oid(parse_oid(text, &type_name(type_oid))?),
        oid::REGTYPE
        | oid::REGCLASS
        | oid::REGPROC
        | oid::REGPROCEDURE
        | oid::REGOPER
        | oid::REGOPERATOR
        | oid::REGNAMESPACE
        | oid::REGROLE
        | oid::REGCONFIG
        | oid::REGDICTIONARY
        | oid::REGCOLLATION => Datum::Oid(parse_oid_alias(type_oid, text)?),
        oid::INT2VECTOR | oid::OIDVECTOR => parse_vector(type_oid, text)?,
        oid::XID8 => Datum::Unsigned(parse_unsigned(text, "xid8")?),
        oid::PG_LSN => Datum::Unsigned(parse_lsn(text)?),
        oid::MACADDR => Datum::Unsigned(network::parse_macaddr(text, false)?),
        oid::MACADDR8 => Datum::Unsigned(network::parse_macaddr(text, true)?),
        oid::CITEXT => Datum::Citext(text.into()),
        oid::TXID_SNAPSHOT | oid::PG_SNAPSHOT => {
            Datum::text(crate::snapshot::Snapshot::parse(text)?.to_string())
        }
        oid::HSTORE => Datum::Hstore(Arc::new(crate::hstore::Hstore::parse(text)?)),
        oid::LTREE => ltree::validate(text).map(|()| Datum::Ltree(text.into()))?,
        oid::LQUERY => Datum::text(ltree::PathQuery::parse(text)?.to_string()),
        oid::LTXTQUERY => Datum::text(ltree::TextQuery::parse(text)?.to_string()),
        oid::QUERY_INT => Datum::text(crate::query_int::parse(text)?.to_string()),
        oid::VECTOR | oid::HALFVEC | oid::SPARSEVEC => vector::parse(type_oid, text)?,
        oid::POINT | oid::CUBE | oid::EARTH => crate::geometry::input(type_oid, text)?,
        oid::LO => Datum::Oid(parse_oid(text, "oid")?),
        oid::MONEY => Datum::Money(money::parse_money(text)?),
        oid::BIT | oid::VARBIT => Datum::Bits(Arc::new(BitString::parse(text)?)),
        oid::INET => Datum::Inet(Arc::new(network::Inet::parse(text, false)?)),
        oid::CIDR => Datum::Inet(Arc::new(network::Inet::parse(text, true)?)),
        oid::VOID => Datum::text(""),
        oid::RECORD => return Err(anonymous_record()),
        _ => match element_of(type_oid) {
            Some(element) => {
                let array = parse_array(element, text, context.formats, &mut |text| {
                    input(element, text, modifier, context)
                })?;
                return Ok(Datum::Array(Arc::new(array)));
            }
            None => parse_range_type(type_oid, text, context)?,
        },
    };
    apply_modifier(type_oid, datum, modifier, false)
}

fn reject_zero_byte(text: &str) -> SqlResult<()> {
    if !text.contains('\0') {
        return Ok(());
    }
    let message = "invalid byte sequence for encoding \"UTF8\": 0x00";
    Err(SqlError::new(sqlstate::CHARACTER_NOT_IN_REPERTOIRE, message))
}

/// Parses a built-in range or multirange. Fails for any other type.
fn parse_range_type(type_oid: Oid, text: &str, context: &InputContext<'_>) -> SqlResult<Datum> {
    if let Some(element) = range_of(type_oid) {
        let mut read = |text: &str| input(element, text, -1, context);
        let subtype = range::Subtype::of_built_in(element);
        return Ok(Datum::Range(Arc::new(range::parse_range(subtype, text, &mut read)?)));
    }
    let element = multirange_of(type_oid).ok_or_else(|| unsupported(type_oid, "accept"))?;
    let mut read = |text: &str| input(element, text, -1, context);
    let subtype = range::Subtype::of_built_in(element);
    Ok(Datum::Multirange(Arc::new(range::parse_multirange(subtype, text, &mut read)?)))
}

fn anonymous_record() -> SqlError {
    SqlError::new(
        sqlstate::FEATURE_NOT_SUPPORTED,
        "input of anonymous composite types is not implemented",
    )
}

fn parse_int2(text: &str) -> SqlResult<i16> {
    Ok(parse_integer(text, i16::MIN.into(), i16::MAX.into(), "smallint")? as i16)
}

fn parse_int4(text: &str) -> SqlResult<i32> {
    Ok(parse_integer(text, i32::MIN.into(), i32::MAX.into(), "integer")? as i32)
}

/// The longest prefix of whole characters that fits a `name`.
fn truncate_name(text: &str) -> &str {
    let mut end = text.len().min(NAME_BYTES);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}

/// Parses `"char"`: the first byte, or an octal escape `\ooo`. Further characters are ignored, as
/// in PostgreSQL.
fn parse_char(text: &str) -> u8 {
    match text.as_bytes() {
        [b'\\', high @ b'0'..=b'3', middle @ b'0'..=b'7', low @ b'0'..=b'7'] => {
            (high - b'0') << 6 | (middle - b'0') << 3 | (low - b'0')
        }
        bytes => bytes.first().copied().unwrap_or(0),
    }
}

/// Parses an unsigned integer, such as an `xid8`, as C does: in decimal, in hexadecimal after `0x`,
/// or in octal after a leading zero.
fn parse_unsigned(text: &str, name: &str) -> SqlResult<u64> {
    let unsigned = trim(text).strip_prefix('-');
    let body = unsigned.unwrap_or(trim(text));
    let (digits, radix) = match body.as_bytes() {
        [b'0', b'x' | b'X', ..] => (&body[2..], 16),
        [b'0', _, ..] => (&body[1..], 8),
        _ => (body, 10),
    };
    if digits.is_empty() || !digits.chars().all(|character| character.is_digit(radix)) {
        return Err(invalid_syntax(name, text));
    }
    let value = u64::from_str_radix(digits, radix).map_err(|_| super::out_of_range(name, text))?;
    Ok(if unsigned.is_some() { value.wrapping_neg() } else { value })
}

/// Parses a `pg_lsn`, such as `16/B374D848`.
fn parse_lsn(text: &str) -> SqlResult<u64> {
    let half = |part: &str| {
        let plain = (1..=8).contains(&part.len()) && part.bytes().all(|b| b.is_ascii_hexdigit());
        plain.then(|| u64::from_str_radix(part, 16).ok()).flatten()
    };
    text.split_once('/')
        .and_then(|(high, low)| Some(half(high)? << 32 | half(low)?))
        .ok_or_else(|| invalid_syntax("pg_lsn", text))
}

fn parse_oid(text: &str, name: &str) -> SqlResult<Oid> {
    let digits = trim(text).trim_start_matches(['-', '+']);
    let value = match digits.as_bytes() {
        // As in C, a leading zero means octal. The prefixes `0b` and `0o` and underscores are not
        // accepted.
        [b'0', b'0'..=b'9', ..] => {
            let octal = parse_unsigned(digits, name).map_err(|_| invalid_syntax(name, text))?;
            i64::from(u32::try_from(octal).map_err(|_| super::out_of_range(name, text))?)
        }
        [b'0', b'b' | b'B' | b'o' | b'O', ..] => return Err(invalid_syntax(name, text)),
        digits if digits.contains(&b'_') => return Err(invalid_syntax(name, text)),
        _ => parse_integer(text, i32::MIN.into(), u32::MAX.into(), name)?,
    };
    // Negative numbers wrap around, as in PostgreSQL.
    Ok(value as u32)
}

/// Parses a UUID: 32 hexadecimal digits, optionally in braces. A hyphen may follow any group of
/// four digits.
fn parse_uuid(text: &str) -> SqlResult<Uuid> {
    // The two usual forms. The library also accepts a URN, which is longer.
    if matches!(text.len(), 32 | 36)
        && let Ok(uuid) = Uuid::try_parse(text)
    {
        return Ok(uuid);
    }
    let wrong = || invalid_syntax("uuid", text);
    let body = match text.strip_prefix('{') {
        Some(rest) => rest.strip_suffix('}').ok_or_else(wrong)?,
        None => text,
    };
    let mut bytes = [0u8; 16];
    let mut count = 0;
    let mut hyphen_allowed = false;
    for character in body.chars() {
        if character == '-' {
            if !hyphen_allowed || count == 32 {
                return Err(wrong());
            }
            hyphen_allowed = false;
            continue;
        }
        let digit = character.to_digit(16).ok_or_else(wrong)? as u8;
        let byte = bytes.get_mut(count / 2).ok_or_else(wrong)?;
        *byte = *byte << 4 | digit;
        count += 1;
        hyphen_allowed = count % 4 == 0;
    }
    if count == 32 { Ok(Uuid::from_bytes(bytes)) } else { Err(wrong()) }
}

/// Parses a `reg*` value that needs no catalog: a number, `-` or the name of a built-in type.
/// Callers resolve other names in the catalog before they call [`input`].
fn parse_oid_alias(type_oid: Oid, text: &str) -> SqlResult<Oid> {
    let body = trim(text);
    if body == "-" {
        return Ok(0);
    }
    if !body.is_empty() && body.bytes().all(|byte| byte.is_ascii_digit()) {
        return parse_oid(body, "oid");
    }
    if type_oid == oid::REGTYPE
        && let Some(found) = type_by_sql_name(body)
    {
        return Ok(found);
    }
    let (state, what) = match type_oid {
        oid::REGTYPE => (sqlstate::UNDEFINED_OBJECT, "type"),
        oid::REGCLASS => (sqlstate::UNDEFINED_TABLE, "relation"),
        oid::REGPROC | oid::REGPROCEDURE => (sqlstate::UNDEFINED_FUNCTION, "function"),
        oid::REGOPER | oid::REGOPERATOR => (sqlstate::UNDEFINED_FUNCTION, "operator"),
        oid::REGNAMESPACE => (sqlstate::INVALID_SCHEMA_NAME, "schema"),
        oid::REGROLE => (sqlstate::UNDEFINED_OBJECT, "role"),
        oid::REGCOLLATION => (sqlstate::UNDEFINED_OBJECT, "collation"),
        _ => (sqlstate::UNDEFINED_OBJECT, "text search object"),
    };
    Err(SqlError::new(state, format!("{what} \"{body}\" does not exist")))
}

/// Parses `int2vector` or `oidvector`: numbers separated by blanks. Subscripts start at 0.
fn parse_vector(type_oid: Oid, text: &str) -> SqlResult<Datum> {
    let mut elements = Vec::new();
    for word in text.split_ascii_whitespace() {
        limits::check();
        elements.push(if type_oid == oid::INT2VECTOR {
            Datum::Int2(parse_int2(word)?)
        } else {
            Datum::Oid(parse_oid(word, "oid")?)
        });
    }
    let element = if type_oid == oid::INT2VECTOR { oid::INT2 } else { oid::OID };
    let mut array = Array::from_elements(element, elements);
    array.dimensions.iter_mut().for_each(|dimension| dimension.lower = 0);
    Ok(Datum::Array(Arc::new(array)))
}

/// Appends the text form; NULL appends nothing. A user-defined type (an enum, a domain) is written
/// according to its datum's variant.
pub fn output(type_oid: Oid, datum: &Datum, formats: &Formats, out: &mut String) {
    limits::check();
    // Writing to a string cannot fail, so the results of `write!` are ignored.
    match datum {
        Datum::Null => {}
        Datum::Bool(value) => out.push(if *value { 't' } else { 'f' }),
        Datum::Int2(value) => {
            let _ = write!(out, "{value}");
        }
        Datum::Int4(value) => {
            let _ = write!(out, "{value}");
        }
        Datum::Int8(value) => {
            let _ = write!(out, "{value}");
        }
        Datum::Float4(value) => write_float4(*value, formats.extra_float_digits, out),
        Datum::Float8(value) => write_float8(*value, formats.extra_float_digits, out),
        Datum::Numeric(value) => value.write(out),
        Datum::Text(value) | Datum::Citext(value) | Datum::Ltree(value) => out.push_str(value),
        Datum::Hstore(value) => value.write(out),
        Datum::Bytea(value) if type_oid == oid::TID => formats.sent_tids.write(value, out),
        Datum::Bytea(value) => write_bytea(value, formats.bytea_format, out),
        Datum::Char(0) => {}
        Datum::Char(value) if value.is_ascii() => out.push((*value).into()),
        Datum::Char(value) => {
            let _ = write!(out, "\\{value:03o}");
        }
        Datum::Oid(value) => write_oid(type_oid, *value, out),
        Datum::Uuid(value) => out.push_str(value.hyphenated().encode_lower(&mut [0; 36])),
        Datum::Date(value) => datetime::format_date(*value, formats, out),
        Datum::Time(value) => datetime::format_time(*value, out),
        Datum::TimeTz(value, west) => datetime::format_timetz(*value, *west, out),
        Datum::Timestamp(value) => datetime::format_timestamp(*value, formats, out),
        Datum::TimestampTz(value) => datetime::format_timestamptz(*value, formats, out),
        Datum::Interval(value) => {
            let format: IntervalFormat = formats.interval_format;
            datetime::format_interval(value, format, out);
        }
        Datum::Jsonb(value) => value.view().write(out),
        Datum::Array(array) if matches!(type_oid, oid::INT2VECTOR | oid::OIDVECTOR) => {
            for (index, element) in array.elements.iter().enumerate() {
                out.push_str(if index > 0 { " " } else { "" });
                output(array.element, element, formats, out);
            }
        }
        Datum::Array(array) => write_array(array, out, &mut |element, out| {
            output(array.element, element, formats, out);
        }),
        Datum::Record(fields) => write_record(fields, formats, out),
        Datum::Unsigned(value) => match type_oid {
            oid::PG_LSN => {
                let _ = write!(out, "{:X}/{:X}", value >> 32, value & 0xffff_ffff);
            }
            oid::MACADDR => network::write_macaddr(*value, false, out),
            oid::MACADDR8 => network::write_macaddr(*value, true, out),
            _ => {
                let _ = write!(out, "{value}");
            }
        },
        Datum::Money(value) => money::write_money(*value, out),
        // An enum value holds only its sort position, and its label is in the catalog, which is not
        // available here. As a fallback, print the position.
        Datum::Enum(position) => {
            let _ = write!(out, "{position}");
        }
        Datum::Bits(value) => {
            limits::reserve(value.len());
            out.reserve(value.len());
            let _ = write!(out, "{value}");
        }
        Datum::Vector(values) | Datum::HalfVector(values) => vector::write(values, out),
        Datum::SparseVector(vector) => vector.write(out),
        Datum::Inet(value) => value.write(type_oid == oid::CIDR, out),
        Datum::Range(value) => range::write_range(value, out, &mut |bound, out| {
            output(value.element, bound, formats, out);
        }),
        Datum::Multirange(value) => range::write_multirange(value, out, &mut |bound, out| {
            output(value.element, bound, formats, out);
        }),
    }
}

/// Writes an `oid` or a `reg*` value. Only built-in types have names here; other objects appear as
/// numbers.
fn write_oid(type_oid: Oid, value: Oid, out: &mut String) {
    match type_oid {
        oid::REGTYPE
        | oid::REGCLASS
        | oid::REGPROC
        | oid::REGPROCEDURE
        | oid::REGOPER
        | oid::REGOPERATOR
            if value == 0 =>
        {
            out.push('-');
        }
        oid::REGTYPE => match crate::builtin::format_type(value, -1) {
            Some(name) => out.push_str(&name),
            None => {
                let _ = write!(out, "{value}");
            }
        },
        _ => {
            let _ = write!(out, "{value}");
        }
    }
}

/// Writes a record such as `(1,"a b",)`. A NULL field is empty, and quotes and backslashes are
/// doubled.
fn write_record(fields: &[(Oid, Datum)], formats: &Formats, out: &mut String) {
    out.push('(');
    for (index, (type_oid, datum)) in fields.iter().enumerate() {
        if index > 0 {
            out.push(',');
        }
        if datum.is_null() {
            continue;
        }
        let mut text = String::new();
        output(*type_oid, datum, formats, &mut text);
        let quoted = text.is_empty()
            || text.chars().any(|character| {
                matches!(character, '"' | '\\' | '(' | ')' | ',')
                    || matches!(character, ' ' | '\t' | '\n' | '\r' | '\u{b}' | '\u{c}')
            });
        if !quoted {
            out.push_str(&text);
            continue;
        }
        out.push('"');
        for character in text.chars() {
            limits::check();
            if matches!(character, '"' | '\\') {
                out.push(character);
            }
            out.push(character);
        }
        out.push('"');
    }
    out.push(')');
}
