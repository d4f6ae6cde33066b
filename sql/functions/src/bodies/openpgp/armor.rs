//! ASCII armor: base64 between two marker lines, with headers and a checksum (RFC 4880, section 6).

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use limits::Checked;
use types::{Datum, Row, SqlError, SqlResult, sqlstate};

use super::failure;
use crate::bodies::arguments::{array, bytes, invalid_parameter, reserve_length, text};
use crate::bodies::binary::pieces;
use crate::context::EvalContext;

/// These bytes make a line of 76 characters.
const LINE_BYTES: usize = 57;

fn corrupt() -> SqlError {
    failure("Corrupt ascii-armor")
}

/// The CRC-24 of `data`, in base64.
fn checksum(data: &[u8]) -> String {
    let mut crc = 0xB7_04CE_u32;
    for byte in pieces(data).flatten() {
        crc ^= u32::from(*byte) << 16;
        for _ in 0..8 {
            crc = if crc & 0x80_0000 == 0 { crc << 1 } else { (crc << 1) ^ 0x186_4CFB };
        }
    }
    STANDARD.encode(&crc.to_be_bytes()[1..])
}

/// `part` is `key` or `value`.
fn header_part<'a>(element: &'a Datum, part: &str) -> SqlResult<&'a str> {
    if element.is_null() {
        let message = format!("null value not allowed for header {part}");
        return Err(SqlError::new(sqlstate::NULL_VALUE_NOT_ALLOWED, message));
    }
    let forbidden = match text(std::slice::from_ref(element), 0)? {
        text if !text.is_ascii() => "non-ASCII characters",
        text if part == "key" && text.contains(": ") => "\": \"",
        text if text.contains('\n') => "newlines",
        text => return Ok(text),
    };
    Err(invalid_parameter(format!("header {part} must not contain {forbidden}")))
}

/// `armor(data [, keys, values])`.
pub(crate) fn armor(context: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let data = bytes(arguments, 0)?;
    let mut out = String::from("-----BEGIN PGP MESSAGE-----\n");
    if arguments.len() > 1 {
        let (keys, values) = (array(arguments, 1)?, array(arguments, 2)?);
        let mismatch = |message: &str| Err(SqlError::new(sqlstate::ARRAY_SUBSCRIPT_ERROR, message));
        if keys.dimensions.len() > 1 || keys.dimensions.len() != values.dimensions.len() {
            return mismatch("wrong number of array subscripts");
        }
        if keys.elements.len() != values.elements.len() {
            return mismatch("mismatched array dimensions");
        }
        for (key, value) in keys.elements.iter().zip(&values.elements).checked() {
            out.extend([header_part(key, "key")?, ": ", header_part(value, "value")?, "\n"]);
        }
    }
    reserve_length(context, out.len() + data.len().div_ceil(LINE_BYTES) * 77 + 64)?;
    out.push('\n');
    for line in data.chunks(LINE_BYTES).checked() {
        STANDARD.encode_string(line, &mut out);
        out.push('\n');
    }
    out.extend(["=", checksum(data).as_str(), "\n-----END PGP MESSAGE-----\n"]);
    Ok(Datum::text(out))
}

/// The text before and after the first line that starts with `start` and ends with five dashes.
fn split_at_marker<'a>(text: &'a str, start: &str) -> SqlResult<(&'a str, &'a str)> {
    let mut offset = 0;
    for line in text.split_inclusive('\n').checked() {
        if line.starts_with(start) && line.trim_end().ends_with("-----") {
            return Ok((&text[..offset], &text[offset + line.len()..]));
        }
        offset += line.len();
    }
    Err(corrupt())
}

/// The headers and the body of the first armored block in `text`. An empty line separates them.
fn sections(text: &str) -> SqlResult<(&str, &str)> {
    let (_, rest) = split_at_marker(text, "-----BEGIN")?;
    let (block, _) = split_at_marker(rest, "-----END")?;
    let headers = block.split_inclusive('\n').checked();
    let length = headers.take_while(|line| !line.starts_with(['\r', '\n'])).map(str::len).sum();
    Ok(block.split_at(length))
}

pub(crate) fn dearmor(_: &dyn EvalContext, arguments: &[Datum]) -> SqlResult<Datum> {
    let (_, body) = sections(text(arguments, 0)?)?;
    let (encoded, stated) = body.rsplit_once('=').ok_or_else(corrupt)?;
    limits::reserve(2 * encoded.len());
    let compact: String = encoded.split_ascii_whitespace().checked().collect();
    match STANDARD.decode(compact) {
        Ok(data) if stated.starts_with(&checksum(&data)) => Ok(Datum::Bytea(data.into())),
        _ => Err(corrupt()),
    }
}

pub(crate) fn headers(
    _: &dyn EvalContext,
    arguments: &[Datum],
    emit: &mut dyn FnMut(Row) -> SqlResult<bool>,
) -> SqlResult<()> {
    for line in sections(text(arguments, 0)?)?.0.lines().checked() {
        let (key, value) = line.split_once(": ").ok_or_else(corrupt)?;
        if !emit(vec![Datum::text(key), Datum::text(value)])? {
            break;
        }
    }
    Ok(())
}
