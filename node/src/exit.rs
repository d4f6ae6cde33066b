//! Fatal errors and their exit codes.

use std::process::ExitCode;

use membership::NodeError;
use serde::{Deserialize, Serialize};
use storage::EngineError;

/// Exit codes, as `quorate --help` and the manual list them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Code {
    Failure = 1,
    Usage = 2,
    NotReady = 4,
    PortInUse = 5,
    DataDirectory = 6,
    DiskFull = 7,
    Corrupt = 8,
    Clock = 9,
    /// Never an exit code: the process restarts in place with `exec`.
    Restart = 255,
}

/// An error that ends the program: a one-line message and an exit code.
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Exit {
    pub code: Code,
    pub message: String,
}

impl Exit {
    pub fn new(code: Code, message: impl Into<String>) -> Exit {
        Exit { code, message: message.into() }
    }

    pub fn failure(message: impl Into<String>) -> Exit {
        Exit::new(Code::Failure, message)
    }

    /// Any part of a node can fail over a corrupt block. If storage has recorded one, that is the cause to report.
    pub fn or_corruption(self, data_dir: &std::path::Path) -> Exit {
        match storage::recorded_corruption(&data_dir.join("storage")) {
            Some(reason) if self.code == Code::Failure => match self.message.contains(&reason) {
                true => Exit::new(Code::Corrupt, self.message),
                false => Exit::new(Code::Corrupt, format!("{self}; storage is corrupt: {reason}")),
            },
            _ => self,
        }
    }
}

impl From<NodeError> for Exit {
    fn from(error: NodeError) -> Exit {
        let code = match error {
            NodeError::Failed(_) => Code::Failure,
            NodeError::DataDirectory(_) | NodeError::Removed => Code::DataDirectory,
            NodeError::DiskFull(_) => Code::DiskFull,
            NodeError::Corrupt(_) => Code::Corrupt,
            NodeError::Clock(_) => Code::Clock,
            NodeError::Restart(_) => Code::Restart,
        };
        Exit::new(code, error.to_string())
    }
}

impl From<archive::Error> for Exit {
    fn from(error: archive::Error) -> Exit {
        use archive::Error;
        let code = match error {
            Error::Invalid(_) | Error::NoArchive(_) => Code::Usage,
            Error::Unavailable(_) | Error::NotReady(_) | Error::Fenced | Error::Trimmed => {
                Code::NotReady
            }
            Error::Incompatible(_) => Code::DataDirectory,
            Error::Missing(_)
            | Error::Damaged { .. }
            | Error::Unrestorable { .. }
            | Error::Inconsistent(_)
            | Error::Storage(EngineError::Corrupt(_)) => Code::Corrupt,
            Error::Storage(EngineError::Full { .. }) => Code::DiskFull,
            Error::Storage(_) => Code::Failure,
        };
        Exit::new(code, error.to_string())
    }
}

impl From<Exit> for NodeError {
    fn from(Exit { code, message }: Exit) -> NodeError {
        match code {
            Code::Failure | Code::Usage | Code::NotReady | Code::PortInUse => {
                NodeError::Failed(message)
            }
            Code::DataDirectory => NodeError::DataDirectory(message),
            Code::DiskFull => NodeError::DiskFull(message),
            Code::Corrupt => NodeError::Corrupt(message),
            Code::Clock => NodeError::Clock(message),
            Code::Restart => NodeError::Restart(message),
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(exit.code as u8)
    }
}

/// Converts an I/O error on the data directory into a message and an exit code for the operator.
pub fn from_io(path: &std::path::Path, doing: &str, error: &std::io::Error) -> Exit {
    let shown = path.display();
    match error.kind() {
        std::io::ErrorKind::StorageFull => Exit::new(
            Code::DiskFull,
            format!("disk full: could not {doing} {shown}; free space and start again"),
        ),
        std::io::ErrorKind::ReadOnlyFilesystem | std::io::ErrorKind::PermissionDenied => Exit::new(
            Code::DataDirectory,
            format!(
                "could not {doing} {shown}: {error}; give this user write access or another --data-dir"
            ),
        ),
        _ => Exit::new(Code::DataDirectory, format!("could not {doing} {shown}: {error}")),
    }
}
