//! Helpers that consume a byte slice from the front, and variable-length integers.

pub(crate) use types::varint::put as put_varint;

use crate::EncodingError;

/// Consumes and returns the first `count` bytes.
pub(crate) fn take<'a>(bytes: &mut &'a [u8], count: usize) -> Result<&'a [u8], EncodingError> {
    let (taken, rest) = bytes.split_at_checked(count).ok_or(EncodingError::Truncated)?;
    *bytes = rest;
    Ok(taken)
}

pub(crate) fn take_array<const N: usize>(bytes: &mut &[u8]) -> Result<[u8; N], EncodingError> {
    take(bytes, N)?.try_into().map_err(|_| EncodingError::Truncated)
}

pub(crate) fn take_byte(bytes: &mut &[u8]) -> Result<u8, EncodingError> {
    take_array::<1>(bytes).map(|[byte]| byte)
}

pub(crate) fn take_varint(bytes: &mut &[u8]) -> Result<u64, EncodingError> {
    let Some((value, rest)) = types::varint::split(bytes) else {
        // The longest integer has ten bytes.
        let is_truncated = bytes.len() < 10;
        let corrupt = EncodingError::Corrupt("variable-length integer");
        return Err(if is_truncated { EncodingError::Truncated } else { corrupt });
    };
    *bytes = rest;
    Ok(value)
}

/// Reads a length or count, and checks that it does not exceed the remaining bytes.
pub(crate) fn take_length(bytes: &mut &[u8]) -> Result<usize, EncodingError> {
    let length = usize::try_from(take_varint(bytes)?).map_err(|_| EncodingError::Truncated)?;
    if length > bytes.len() {
        return Err(EncodingError::Truncated);
    }
    Ok(length)
}

pub(crate) fn text(bytes: &[u8]) -> Result<&str, EncodingError> {
    std::str::from_utf8(bytes).map_err(|_| EncodingError::Corrupt("text is not UTF-8"))
}

pub(crate) fn hstore(bytes: &[u8]) -> Result<types::Datum, EncodingError> {
    types::io::receive(types::oid::HSTORE, bytes, -1).map_err(|_| EncodingError::Corrupt("hstore"))
}
