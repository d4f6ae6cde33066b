//! Errors of the archive.

use protocol::storage::ReadError;
use storage::EngineError;

use crate::time::WallTime;

pub type Result<T> = std::result::Result<T, Error>;

/// An archive error. Its message never contains credentials or keys.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The request is invalid: the operator must correct the archive's URL, the key, a snapshot
    /// name or a restore time.
    #[error("{0}")]
    Invalid(String),
    #[error("there is no archive at {0}")]
    NoArchive(String),
    /// The store failed. A write may or may not have happened.
    #[error("the archive is unavailable: {0}")]
    Unavailable(String),
    #[error("archive object {0} is missing")]
    Missing(String),
    #[error("archive object {name} is damaged: {reason}")]
    Damaged { name: String, reason: String },
    /// Damage prevents a restore to the time that was asked for.
    #[error("{cause}; {}", describe_nearest(.nearest.as_ref()))]
    Unrestorable { cause: Box<Error>, nearest: Option<WallTime> },
    /// The archive's objects are undamaged, but reading them does not produce the expected rows.
    #[error("the archive is inconsistent: {0}")]
    Inconsistent(String),
    /// The archive belongs to another cluster, or only a newer binary can read it.
    #[error("{0}")]
    Incompatible(String),
    #[error("another node has taken over archiving")]
    Fenced,
    #[error("this node's journals were trimmed past the end of the archive")]
    Trimmed,
    /// The cluster is temporarily unable to supply what the archiver needs, for example because it
    /// has no quorum.
    #[error("{0}")]
    NotReady(String),
    #[error(transparent)]
    Storage(#[from] EngineError),
}

fn describe_nearest(nearest: Option<&WallTime>) -> String {
    match nearest {
        Some(time) => format!("the nearest restorable time is {time}"),
        None => "there is no restorable time, but named snapshots may be intact".to_owned(),
    }
}

impl Error {
    pub(crate) fn damaged(name: &str, reason: impl ToString) -> Error {
        Error::Damaged { name: name.to_owned(), reason: reason.to_string() }
    }

    /// Whether this error means that data in the archive is missing or corrupt, as opposed to a
    /// failure to reach it.
    pub fn is_damage(&self) -> bool {
        matches!(
            self,
            Error::Missing(_)
                | Error::Damaged { .. }
                | Error::Unrestorable { .. }
                | Error::Inconsistent(_)
        )
    }
}

impl From<ReadError> for Error {
    fn from(error: ReadError) -> Error {
        Error::NotReady(format!("could not read the cluster's rows: {error}"))
    }
}
