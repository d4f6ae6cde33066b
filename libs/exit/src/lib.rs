//! Fatal errors and their exit codes, shared by `quorate start` and the operator commands.
//!
//! [`files`] reads and writes small private files, and reports its failures as fatal errors.
//! [`text`] decodes the files that people edit, and [`output`] prints.
//! [`BUILD_WARNING`] is the warning that the commands share.

pub mod files;
pub mod output;
pub mod text;

use std::process::ExitCode;

use serde::{Deserialize, Serialize};

/// What `quorate start`, `demo` and `bench` say about a debug build.
pub const BUILD_WARNING: Option<&str> = match cfg!(debug_assertions) {
    true => Some("this debug build is not for benchmarks; use `cargo run --release`"),
    false => None,
};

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
    /// This value is never used as an exit code. It makes the process restart in place with `exec`.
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
