//! Errors of encoding and decoding.

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodingError {
    /// The bytes end too early.
    #[error("encoded value is truncated")]
    Truncated,
    /// The bytes are not a valid encoding.
    #[error("encoded value is corrupt: {0}")]
    Corrupt(&'static str),
    /// The row was written by a newer version.
    #[error("unknown row format {0}")]
    UnknownVersion(u8),
    /// The column's value is stored apart, and was not loaded into the row.
    #[error("a large value was not loaded")]
    NotLoaded,
    /// The value is not of the column's type.
    #[error("value does not have the type of its column")]
    WrongType,
    /// Values of this type have no order, so they cannot be part of a key.
    #[error("type {0} cannot be in a key")]
    Unsupported(types::Oid),
}
impl From<EncodingError> for types::SqlError {
    fn from(error: EncodingError) -> types::SqlError {
        let state = match error {
            EncodingError::Truncated
            | EncodingError::Corrupt(_)
            | EncodingError::UnknownVersion(_) => types::sqlstate::DATA_CORRUPTED,
            EncodingError::NotLoaded | EncodingError::WrongType => types::sqlstate::INTERNAL_ERROR,
            EncodingError::Unsupported(_) => types::sqlstate::FEATURE_NOT_SUPPORTED,
        };
        types::SqlError::new(state, error.to_string())
    }
}
