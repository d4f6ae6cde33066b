//! Snapshots of a running node's disk, and rollbacks to them.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;

use crate::Server;
use crate::connect::{connect, rows};

/// Copies the data directory as a snapshot of the disk would, and returns the copy.
pub fn snapshot(server: &Server) -> PathBuf {
    let copy = server.data_directory().with_extension("snapshot");
    server.signal(Signal::STOP);
    // Try the copy up to three times. A thread of the node may finish a system call after SIGSTOP
    // is sent, and remove a file that is being copied.
    let is_copied = (0..3).any(|_| {
        let _ = std::fs::remove_dir_all(&copy);
        let copied = Command::new("cp").arg("-a").arg(server.data_directory()).arg(&copy).status();
        copied.expect("cp runs").success()
    });
    server.signal(Signal::CONT);
    assert!(is_copied, "could not copy the data directory");
    copy
}

/// Kills the node and puts the snapshot in the place of its data directory.
pub fn roll_back(server: &mut Server, snapshot: &Path) {
    server.kill();
    std::fs::remove_dir_all(server.data_directory()).expect("removed");
    std::fs::rename(snapshot, server.data_directory()).expect("renamed");
}

/// Makes the journals grow without any commit. Each query here reads at a timestamp above the
/// adjudicators' ceilings, which makes them append higher ceilings to their journals.
pub async fn raise_ceilings(server: &Server, times: usize) {
    let client = connect(server).await;
    for _ in 0..times {
        tokio::time::sleep(Duration::from_millis(700)).await;
        rows(&client, "select count(*) from pg_class").await;
    }
}
