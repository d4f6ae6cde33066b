//! Names as SQL text.

pub use syntax::{quote_identifier, quote_literal};

/// `schema.name`, each quoted where it must be.
pub fn qualified(schema: &str, name: &str) -> String {
    format!("{}.{}", quote_identifier(schema), quote_identifier(name))
}
