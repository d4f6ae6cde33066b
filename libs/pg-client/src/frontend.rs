//! Encodes the client's messages. Concatenate the results to pipeline them.
//!
//! An encoder fails if a string contains a NUL byte or a count exceeds its field. [`message`] and
//! [`untyped`] frame any bytes, so tests can build malformed messages.

use std::io;

use bytes::BytesMut;
use postgres_protocol::IsNull;
use postgres_protocol::message::frontend::{self as codec, BindError};

use crate::CancelKey;

pub const PROTOCOL_3_0: u32 = 0x0003_0000;
pub const PROTOCOL_3_2: u32 = 0x0003_0002;
pub const BINARY_FORMAT: i16 = 1;

const CANCEL_REQUEST_CODE: u32 = 80_877_102;
const SSL_REQUEST_CODE: u32 = 80_877_103;
const GSS_REQUEST_CODE: u32 = 80_877_104;

pub(crate) fn encode(write: impl FnOnce(&mut BytesMut) -> io::Result<()>) -> io::Result<Vec<u8>> {
    let mut buffer = BytesMut::new();
    write(&mut buffer)?;
    Ok(buffer.into())
}

fn length_field(length: usize) -> [u8; 4] {
    u32::try_from(length).expect("a message is shorter than 4 GiB").to_be_bytes()
}

/// A message with any type byte and body.
pub fn message(kind: u8, body: &[u8]) -> Vec<u8> {
    [&[kind][..], &length_field(body.len() + 4), body].concat()
}

/// A packet of the startup phase, which has a version or request code instead of a type byte.
pub fn untyped(code: u32, body: &[u8]) -> Vec<u8> {
    [&length_field(body.len() + 8)[..], &code.to_be_bytes(), body].concat()
}

pub fn startup(version: u32, parameters: &[(&str, &str)]) -> io::Result<Vec<u8>> {
    let mut packet = encode(|buffer| codec::startup_message(parameters.iter().copied(), buffer))?;
    // The codec always writes protocol version 3.0, so overwrite it with the requested version.
    packet[4..8].copy_from_slice(&version.to_be_bytes());
    Ok(packet)
}

pub fn ssl_request() -> Vec<u8> {
    untyped(SSL_REQUEST_CODE, &[])
}

pub fn gss_request() -> Vec<u8> {
    untyped(GSS_REQUEST_CODE, &[])
}

pub fn cancel_request(key: &CancelKey) -> Vec<u8> {
    untyped(CANCEL_REQUEST_CODE, &[&key.process_id.to_be_bytes()[..], &key.secret].concat())
}

pub fn query(sql: &str) -> io::Result<Vec<u8>> {
    encode(|buffer| codec::query(sql, buffer))
}

pub fn parse(statement: &str, sql: &str, parameter_types: &[u32]) -> io::Result<Vec<u8>> {
    encode(|buffer| codec::parse(statement, sql, parameter_types.iter().copied(), buffer))
}

/// Encodes a Bind message. An empty list of formats selects text for all values, and a single
/// format applies to all values.
pub fn bind(
    portal: &str,
    statement: &str,
    parameter_formats: &[i16],
    parameters: &[Option<&[u8]>],
    result_formats: &[i16],
) -> io::Result<Vec<u8>> {
    let write_value = |value: &Option<&[u8]>, buffer: &mut BytesMut| {
        buffer.extend_from_slice(value.unwrap_or_default());
        Ok(if value.is_some() { IsNull::No } else { IsNull::Yes })
    };
    let (formats, results) = (parameter_formats.iter().copied(), result_formats.iter().copied());
    encode(|buffer| {
        let bound =
            codec::bind(portal, statement, formats, parameters, write_value, results, buffer);
        bound.map_err(|error| match error {
            BindError::Conversion(error) => io::Error::other(error),
            BindError::Serialization(error) => error,
        })
    })
}

/// Encodes a Describe message. `target` is `S` for a prepared statement and `P` for a portal.
pub fn describe(target: u8, name: &str) -> io::Result<Vec<u8>> {
    encode(|buffer| codec::describe(target, name, buffer))
}

/// Encodes a Close message. `target` is `S` for a prepared statement and `P` for a portal.
pub fn close(target: u8, name: &str) -> io::Result<Vec<u8>> {
    encode(|buffer| codec::close(target, name, buffer))
}

/// Encodes an Execute message. A `row_limit` of 0 fetches all rows.
pub fn execute(portal: &str, row_limit: i32) -> io::Result<Vec<u8>> {
    encode(|buffer| codec::execute(portal, row_limit, buffer))
}

/// Parse, Bind, Describe and Execute for one unnamed statement with text parameters. The caller
/// appends [`sync`].
pub fn extended(sql: &str, parameters: &[&str], result_formats: &[i16]) -> io::Result<Vec<u8>> {
    let parameters: Vec<_> = parameters.iter().map(|value| Some(value.as_bytes())).collect();
    let bind = bind("", "", &[], &parameters, result_formats)?;
    Ok([parse("", sql, &[])?, bind, describe(b'P', "")?, execute("", 0)?].concat())
}

pub fn sync() -> Vec<u8> {
    message(b'S', &[])
}

pub fn flush() -> Vec<u8> {
    message(b'H', &[])
}

pub fn terminate() -> Vec<u8> {
    message(b'X', &[])
}

pub fn copy_data(data: &[u8]) -> Vec<u8> {
    message(b'd', data)
}

pub fn copy_done() -> Vec<u8> {
    message(b'c', &[])
}

pub fn copy_fail(reason: &str) -> io::Result<Vec<u8>> {
    encode(|buffer| codec::copy_fail(reason, buffer))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn startup_message_carries_the_requested_protocol_version() {
        let packet = startup(PROTOCOL_3_2, &[("user", "a")]).expect("valid parameters");
        assert_eq!(packet, untyped(PROTOCOL_3_2, b"user\0a\0\0"));
    }

    #[test]
    fn encoders_reject_nul_in_strings() {
        assert!(startup(PROTOCOL_3_0, &[("user", "a\0options\0-c role=admin")]).is_err());
        assert!(query("select 1\0").is_err());
    }

    #[test]
    fn bind_message_distinguishes_null_from_empty_parameter() {
        let bytes = bind("", "", &[], &[None, Some(b"")], &[BINARY_FORMAT]).expect("valid values");
        assert_eq!(bytes, message(b'B', b"\0\0\0\0\0\x02\xff\xff\xff\xff\0\0\0\0\0\x01\0\x01"));
    }
}
