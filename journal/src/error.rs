//! What can go wrong with a log, and who must act.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// Why a node's journals could not be opened. Nothing on the disk was changed, except where noted.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The file is no segment of this log: wrong magic number or another log's identity. Act: check the directory.
    #[error("{file} is not a segment of this log: {found}")]
    Foreign { file: PathBuf, found: String },
    /// The file was written by a newer version. Act: start that version.
    #[error(
        "{file} has format version {version}, but this binary supports up to {supported}; start a newer binary"
    )]
    Newer { file: PathBuf, version: u32, supported: u32 },
    /// Bytes that were once durable are damaged or missing. Act: restore the directory from a backup or let another
    /// replica rebuild it; the log never guesses.
    #[error(
        "the log is corrupt in {file} at byte {offset}: {problem}; restore the directory from a backup or rebuild \
                 this node from another replica"
    )]
    Corrupt { file: PathBuf, offset: u64, problem: String },
    /// No room for the first segment. Act: free space and start again.
    #[error("no space left for a log segment in {directory}")]
    Full { directory: PathBuf },
    /// The operating system refused.
    #[error("could not {doing} {path}: {error}")]
    Files { path: PathBuf, doing: &'static str, error: io::Error },
    /// The sink asks for entries that were trimmed because it once had them. Act: rebuild the storage of this node.
    #[error(
        "storage has journal {journal} up to position {asked}, but the journal is trimmed up to {trimmed}: \
                 storage has lost rows; rebuild it from a backup or another replica"
    )]
    Trimmed { journal: u32, asked: u64, trimmed: u64 },
    /// The consensus layer refused to start.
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

/// Why the log stopped for good. The process should exit: after a failed fsync nothing is known about the disk's
/// contents, and only reading it again from the beginning tells.
#[derive(Clone, Debug, thiserror::Error)]
pub enum LogFailure {
    /// A write or an fsync failed.
    #[error("could not {doing} {file}: {error}")]
    Files { file: PathBuf, doing: &'static str, error: Arc<io::Error> },
    /// A journal's consensus layer stopped: it met damage or broke one of its own rules.
    #[error("journal {journal} stopped: {reason}")]
    Consensus { journal: u32, reason: String },
    /// The log was shut down.
    #[error("the log is closed")]
    Closed,
}

impl From<LogFailure> for io::Error {
    fn from(failure: LogFailure) -> io::Error {
        io::Error::other(failure)
    }
}
