//! Restarts the node in place with `exec`, which keeps its process id. A restart is needed, for
//! example, to copy the node's storage again, to rejoin the cluster, and to recover from a lost
//! quorum.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;

use exit::Exit;
use rustix::process::{WaitOptions, wait};

use crate::binary::OWN_PROGRAM;

const PROCESS_NAME: &str = "/proc/self/comm";

/// Runs the same binary again with the same arguments, so a restart never upgrades the node by
/// accident. Returns only if that fails.
pub fn exec(reason: &Exit) -> Exit {
    tracing::warn!("{reason}; restarting");
    data_directory::privacy::restore_umask();
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_default();
    let error = std::process::Command::new(OWN_PROGRAM).arg0(name).args(arguments).exec();
    Exit::failure(format!(
        "{reason}; could not restart ({error}): start the node again to continue"
    ))
}

/// Restores the process name, so that `ps` and `pgrep` find the node. After [`exec`], the kernel
/// names the process `exe`.
pub fn restore_process_name() {
    let first = PathBuf::from(std::env::args_os().next().unwrap_or_default());
    if let Some(name) = first.file_name()
        && std::fs::read(PROCESS_NAME).is_ok_and(|current| current == b"exe\n")
    {
        // Ignore a failure: the process name is only shown to operators, for example by `ps`.
        let _ = std::fs::write(PROCESS_NAME, name.as_encoded_bytes());
    }
}

/// Reaps the query processors that the node started before it restarted with `exec`. The `exec`
/// kills them, and also ends the threads that would have waited for them. This function must run
/// before any new child is started, or it could consume that child's exit status.
pub fn reap_inherited_children() {
    while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {}
}
