//! Decodes a settings file, so that its meaning does not depend on the editor that saved it.

use serde::de::{DeserializeOwned, Error as _};

#[derive(Debug, thiserror::Error)]
#[error("it is not UTF-8 text")]
pub struct InvalidText {
    /// The decoded text, with U+FFFD for the invalid bytes.
    pub lossy: String,
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, which Windows PowerShell writes. The text has
/// no byte order mark, and its lines end with LF.
pub fn decode(bytes: &[u8]) -> Result<String, InvalidText> {
    let (text, _, has_errors) = encoding_rs::UTF_8.decode(bytes);
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    if has_errors { Err(InvalidText { lossy: text }) } else { Ok(text) }
}

/// Like [`decode`], for a file whose comments may have any encoding.
pub fn decode_lossy(bytes: &[u8]) -> String {
    decode(bytes).unwrap_or_else(|invalid| invalid.lossy)
}

pub fn parse_json<T: DeserializeOwned>(bytes: &[u8]) -> serde_json::Result<T> {
    serde_json::from_str(&decode(bytes).map_err(serde_json::Error::custom)?)
}

#[cfg(test)]
mod tests;
