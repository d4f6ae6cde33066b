//! Errors from opening and writing the WAL.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// This node has applied other entries than its journal has.
#[derive(Clone, Debug, thiserror::Error)]
#[error("storage and the log of journal {journal} disagree: {problem}")]
pub struct Mismatch {
    pub journal: u32,
    pub problem: String,
}

/// Why a node's journals could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The file has a wrong name or the identity of another WAL.
    #[error("{file} is not a segment of this log: {found}")]
    Foreign { file: PathBuf, found: String },
    /// The file was written by a newer binary.
    #[error(
        "{file} has format version {version}, but this binary supports up to {supported}; start a newer binary"
    )]
    Newer { file: PathBuf, version: u32, supported: u32 },
    /// Bytes that were durable are damaged or missing. Recovery never repairs them by guessing.
    #[error("the log is corrupt in {file} at byte {offset}: {problem}")]
    Corrupt { file: PathBuf, offset: u64, problem: String },
    #[error(transparent)]
    Mismatch(#[from] Mismatch),
    /// The disk has no space for the first segment.
    #[error("no space left for a log segment in {directory}")]
    Full { directory: PathBuf },
    /// A file system call failed.
    #[error("could not {doing} {path}: {error}")]
    Files { path: PathBuf, doing: &'static str, error: io::Error },
    /// Storage needs journal entries that no longer exist. They were trimmed because storage had
    /// earlier reported them as persisted.
    #[error(
        "storage has journal {journal} up to position {asked}, but the journal is trimmed up to {trimmed}: \
                 storage has lost rows; rebuild it from a backup or another replica"
    )]
    Trimmed { journal: u32, asked: u64, trimmed: u64 },
    /// The Raft group could not start.
    #[error("journal {journal} did not start: {reason}")]
    Consensus { journal: u32, reason: String },
}

impl OpenError {
    pub(crate) fn files(
        path: impl Into<PathBuf>,
        doing: &'static str,
    ) -> impl FnOnce(io::Error) -> OpenError {
        let path = path.into();
        move |error| {
            if error.kind() == io::ErrorKind::StorageFull {
                let directory = path.parent().map(PathBuf::from).unwrap_or(path);
                return OpenError::Full { directory };
            }
            OpenError::Files { path, doing, error }
        }
    }
}

/// Why the WAL stopped permanently. The process should exit: after a failed fsync the contents of
/// the disk are unknown until recovery has read them again.
#[derive(Clone, Debug, thiserror::Error)]
pub enum LogFailure {
    /// A write or an fsync failed.
    #[error("could not {doing} {file}: {error}")]
    Files { file: PathBuf, doing: &'static str, error: Arc<io::Error> },
    /// A journal's Raft group stopped on corrupt data or a violated invariant.
    #[error("journal {journal} stopped: {reason}")]
    Consensus { journal: u32, reason: String },
    #[error(transparent)]
    Mismatch(Mismatch),
    /// This node has forgotten entries that it wrote as the leader.
    #[error(
        "node {peer} has entries of journal {journal} that this node has written and no longer has"
    )]
    OldCopy { journal: u32, peer: u64 },
    /// The node must start again, so that recovery rebuilds a log.
    #[error("this node {reason} in journal {journal}, and restarts")]
    Restart { journal: u32, reason: &'static str },
    /// A thread or task of the journals has panicked.
    #[error("{part} has panicked")]
    Panicked { part: &'static str },
    /// The WAL was shut down.
    #[error("the log is closed")]
    Closed,
}

impl From<LogFailure> for io::Error {
    fn from(failure: LogFailure) -> io::Error {
        io::Error::other(failure)
    }
}
