//! Errors of replication. They are also sent between clusters, so their variant order is fixed.

use protocol::storage::ReadError;
use serde::{Deserialize, Serialize};

pub type Result<T> = std::result::Result<T, Error>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Error {
    /// A temporary failure, so retrying may help. If the operation was a commit, it may or may not
    /// have happened.
    #[error("{0}")]
    Unavailable(String),
    /// A permanent failure that an operator must resolve.
    #[error("{0}")]
    Refused(String),
    #[error("this cluster was removed from its global database")]
    Removed,
    /// The primary has trimmed journal entries that the standby needs, so the standby must copy all
    /// rows again.
    #[error("the journals no longer reach back to the checkpoint")]
    Trimmed,
    #[error(
        "the timelines have diverged: this standby is not on the primary's history, so the primary's data directory was \
         rolled back or copied; fail over to this standby, or discard its rows with quorate cluster rejoin --allow-data-loss"
    )]
    Diverged,
}

impl Error {
    pub(crate) fn unavailable(reason: impl ToString) -> Error {
        Error::Unavailable(reason.to_string())
    }

    pub(crate) fn refused(reason: impl ToString) -> Error {
        Error::Refused(reason.to_string())
    }
}

impl From<ReadError> for Error {
    fn from(error: ReadError) -> Error {
        Error::unavailable(error)
    }
}

impl From<archive::Error> for Error {
    fn from(error: archive::Error) -> Error {
        match error {
            archive::Error::Trimmed => Error::Trimmed,
            other => Error::unavailable(other),
        }
    }
}
