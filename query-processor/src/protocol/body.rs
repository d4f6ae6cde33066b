//! Decodes the fields of a frontend message.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::{Buf, BytesMut};
use types::charset::Charset;
use types::{SqlError, SqlResult, sqlstate};

pub fn protocol_violation(message: impl Into<String>) -> SqlError {
    SqlError::new(sqlstate::PROTOCOL_VIOLATION, message)
}

/// A reader over the body of one message.
pub struct Body {
    bytes: BytesMut,
    charset: Charset,
}

impl Body {
    pub fn new(bytes: BytesMut, charset: Charset) -> Body {
        Body { bytes, charset }
    }

    fn short() -> SqlError {
        protocol_violation("insufficient data left in message")
    }

    /// Reads a NUL-terminated string.
    pub fn string(&mut self) -> SqlResult<String> {
        // Fast path for the empty name of the unnamed statement and portal.
        if self.bytes.first() == Some(&0) {
            self.bytes.advance(1);
            return Ok(String::new());
        }
        self.string_as(|text| text.into_owned())
    }

    /// Reads the client's SQL.
    pub fn sql(&mut self) -> SqlResult<Arc<str>> {
        self.string_as(|text| text.into())
    }

    fn string_as<T>(&mut self, convert: impl FnOnce(Cow<'_, str>) -> T) -> SqlResult<T> {
        let end = self
            .bytes
            .iter()
            .position(|byte| *byte == 0)
            .ok_or_else(|| protocol_violation("invalid string in message"))?;
        let text = convert(self.charset.decode(&self.bytes[..end])?);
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

    /// A counted list of format codes.
    pub fn formats(&mut self) -> SqlResult<Vec<i16>> {
        (0..self.count()?).map(|_| self.i16()).collect()
    }

    /// A counted list of length-prefixed values; `None` is NULL.
    pub fn values(&mut self) -> SqlResult<Vec<Option<BytesMut>>> {
        let count = self.count()?;
        let mut values = Vec::with_capacity(count.min(self.bytes.len()));
        for _ in 0..count {
            values.push(match self.i32()? {
                -1 => None,
                ..0 => return Err(protocol_violation("invalid message format")),
                length => Some(self.take(length as usize)?),
            });
        }
        Ok(values)
    }

    /// Fails if bytes are left over.
    pub fn end(&self) -> SqlResult<()> {
        match self.bytes.is_empty() {
            true => Ok(()),
            false => Err(protocol_violation("invalid message format")),
        }
    }
}
