//! Restarts the node in place with `exec`, which keeps its process id. A resync needs this.

use std::os::unix::process::CommandExt;

use rustix::process::{WaitOptions, wait};

use crate::exit::Exit;

/// Runs the binary again with the same arguments. Returns only if that fails.
pub fn exec(reason: &Exit) -> Exit {
    tracing::warn!("{reason}; restarting");
    let error = match std::env::current_exe() {
        Ok(binary) => std::process::Command::new(binary).args(std::env::args_os().skip(1)).exec(),
        Err(error) => error,
    };
    Exit::failure(format!(
        "{reason}; could not restart ({error}): start the node again to continue"
    ))
}

/// Reaps the query processors from before an `exec`, which kills them along with the threads that would have waited for
/// them. Must run before any child is started, or it could take that child's exit status.
pub fn reap_inherited_children() {
    while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
}
