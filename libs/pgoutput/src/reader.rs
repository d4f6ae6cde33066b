//! Reads big-endian fields from a message, checking its bounds.

use crate::{DecodeError, Lsn};

pub(crate) type Decoded<T> = Result<T, DecodeError>;

/// The bytes that are not read yet.
pub(crate) struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    pub fn bytes(&mut self, length: usize) -> Decoded<&'a [u8]> {
        self.0.split_off(..length).ok_or(DecodeError::Truncated)
    }

    fn array<const N: usize>(&mut self) -> Decoded<[u8; N]> {
        self.bytes(N)?.try_into().map_err(|_| DecodeError::Truncated)
    }

    pub fn u8(&mut self) -> Decoded<u8> {
        self.array().map(u8::from_be_bytes)
    }

    pub fn u16(&mut self) -> Decoded<u16> {
        self.array().map(u16::from_be_bytes)
    }

    pub fn u32(&mut self) -> Decoded<u32> {
        self.array().map(u32::from_be_bytes)
    }

    pub fn time(&mut self) -> Decoded<i64> {
        self.array().map(i64::from_be_bytes)
    }

    pub fn lsn(&mut self) -> Decoded<Lsn> {
        self.array().map(u64::from_be_bytes).map(Lsn)
    }

    /// Bytes that follow their 32-bit length.
    pub fn counted(&mut self) -> Decoded<&'a [u8]> {
        let length = self.u32()?;
        self.bytes(length as usize)
    }

    /// A string that ends with a zero byte.
    pub fn name(&mut self) -> Decoded<&'a str> {
        let length = self.0.iter().position(|byte| *byte == 0).ok_or(DecodeError::Truncated)?;
        let name = &self.bytes(length + 1)?[..length];
        str::from_utf8(name).map_err(|_| DecodeError::InvalidName)
    }

    /// `count` items of at least one byte each.
    pub fn list<T>(
        &mut self,
        count: usize,
        mut item: impl FnMut(&mut Self) -> Decoded<T>,
    ) -> Decoded<Vec<T>> {
        if count > self.0.len() {
            return Err(DecodeError::Truncated);
        }
        let mut items = Vec::with_capacity(count);
        for _ in 0..count {
            items.push(item(self)?);
        }
        Ok(items)
    }

    /// Returns `message` if nothing is left.
    pub fn finish<T>(self, message: T) -> Decoded<T> {
        if self.0.is_empty() { Ok(message) } else { Err(DecodeError::TrailingBytes) }
    }
}
