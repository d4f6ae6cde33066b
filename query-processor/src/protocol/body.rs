//! Decodes the fields of a frontend message.

use bytes::{Buf, BytesMut};
use types::{SqlError, SqlResult, sqlstate};

use crate::wire;

pub fn protocol_violation(message: impl Into<String>) -> SqlError {
    SqlError::new(sqlstate::PROTOCOL_VIOLATION, message)
}

/// Reads a message's fields from its own bytes.
pub struct Body {
    bytes: BytesMut,
}

impl Body {
    pub fn new(bytes: BytesMut) -> Body {
        Body { bytes }
    }

    fn short() -> SqlError {
        protocol_violation("insufficient data left in message")
    }

    /// A string up to its zero byte.
    pub fn string(&mut self) -> SqlResult<String> {
        // The names of the unnamed statement and portal, which most messages speak of.
        if self.bytes.first() == Some(&0) {
            self.bytes.advance(1);
            return Ok(String::new());
        }
        let end = self
            .bytes
            .iter()
            .position(|byte| *byte == 0)
            .ok_or_else(|| protocol_violation("invalid string in message"))?;
        let text = wire::utf8(&self.bytes[..end])?.to_owned();
        self.bytes.advance(end + 1);
        Ok(text)
    }

    pub fn i16(&mut self) -> SqlResult<i16> {
        if self.bytes.len() < 2 {
            return Err(Self::short());
        }
        Ok(self.bytes.get_i16())
    }

    pub fn count(&mut self) -> SqlResult<usize> {
        Ok(usize::from(self.i16()? as u16))
    }

    pub fn i32(&mut self) -> SqlResult<i32> {
        if self.bytes.len() < 4 {
            return Err(Self::short());
        }
        Ok(self.bytes.get_i32())
    }

    pub fn byte(&mut self) -> SqlResult<u8> {
        if self.bytes.is_empty() {
            return Err(Self::short());
        }
        Ok(self.bytes.get_u8())
    }

    pub fn take(&mut self, length: usize) -> SqlResult<BytesMut> {
        if self.bytes.len() < length {
            return Err(Self::short());
        }
        Ok(self.bytes.split_to(length))
    }

    /// Nothing may be left over.
    pub fn end(&self) -> SqlResult<()> {
        match self.bytes.is_empty() {
            true => Ok(()),
            false => Err(protocol_violation("invalid message format")),
        }
    }
}
