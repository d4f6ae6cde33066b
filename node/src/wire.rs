//! How the node's own services write their messages: a version, then postcard. What is behind a message is not looked at, so a
//! later program may add to it.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

const VERSION: u8 = 1;

pub fn encode(message: &impl Serialize) -> Bytes {
    postcard::to_extend(message, vec![VERSION]).expect("plain data").into()
}

/// The message, and what is behind it.
pub fn decode_part<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, &[u8]), String> {
    match bytes.split_first() {
        Some((&VERSION, rest)) => {
            postcard::take_from_bytes(rest).map_err(|error| error.to_string())
        }
        _ => Err("of another version".to_owned()),
    }
}

pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    decode_part(bytes).map(|(message, _)| message)
}

/// Takes a field that was added behind a message; its default if an earlier program wrote the message.
pub fn take_added<T: DeserializeOwned + Default>(behind: &mut &[u8]) -> Result<T, String> {
    if behind.is_empty() {
        return Ok(T::default());
    }
    let (field, rest) = postcard::take_from_bytes(behind).map_err(|error| error.to_string())?;
    *behind = rest;
    Ok(field)
}
