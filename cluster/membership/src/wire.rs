//! The encoding of RPC messages between nodes: a version byte, then postcard.
//!
//! Trailing bytes are ignored, so a newer binary can append fields.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

const VERSION: u8 = 1;

pub fn encode(message: &impl Serialize) -> Bytes {
    postcard::serialize_with_flavor(message, vec![VERSION]).expect("plain data").into()
}

/// Decodes a message from the start of `bytes`, and returns it with the bytes that follow it.
pub fn decode_prefix<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, &[u8]), String> {
    match bytes.split_first() {
        Some((&VERSION, rest)) => {
            postcard::take_from_bytes(rest).map_err(|error| format!("{error:?}"))
        }
        _ => Err("unsupported message version".to_owned()),
    }
}

pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    decode_prefix(bytes).map(|(message, _)| message)
}

/// Decodes an appended field, or returns its default if the sender has left it out.
pub fn take_optional<T: DeserializeOwned + Default>(trailing: &mut &[u8]) -> Result<T, String> {
    if trailing.is_empty() {
        return Ok(T::default());
    }
    let (field, rest) =
        postcard::take_from_bytes(trailing).map_err(|error| format!("{error:?}"))?;
    *trailing = rest;
    Ok(field)
}
