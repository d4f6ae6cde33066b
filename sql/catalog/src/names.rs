//! Formats object names as SQL text, with quotes where needed.

pub use syntax::{quote_identifier, quote_literal};

/// Longer identifiers are truncated.
pub(crate) const MAXIMUM_NAME_BYTES: usize = 63;

/// Formats `schema.name`, quoting each part if necessary.
pub fn qualified(schema: &str, name: &str) -> String {
    format!("{}.{}", quote_identifier(schema), quote_identifier(name))
}
