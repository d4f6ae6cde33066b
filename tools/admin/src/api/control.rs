//! The control socket in a node's data directory. The client sends one line with a JSON request,
//! and the node answers with one line of JSON.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The control socket in the data directory. Only the node's user can connect.
pub const SOCKET: &str = "control";
/// The size limit of one request or response on the control socket.
pub const MAXIMUM_LINE_BYTES: u64 = 64 << 10;

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ControlRequest {
    Upgrade { program: PathBuf },
}

/// A short path to the control socket in `directory`. It goes through `/proc/self/fd`, so it fits
/// Linux's length limit for socket paths however long the directory's own path is. It is valid
/// while `directory` is open.
pub fn socket_path(directory: &File) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}/{SOCKET}", directory.as_raw_fd()))
}
