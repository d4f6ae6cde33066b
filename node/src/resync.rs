//! Replaces the storage of a member that needs journal entries which the others have trimmed.
//!
//! 1. A leader sends a Raft snapshot instead of the entries. The node stops applying and restarts its process.
//! 2. At startup the log begins after storage ends. The node copies another node's storage to `storage.partial`.
//! 3. If the copy reaches the log, it is renamed to `storage.new`, and the process restarts again.
//! 4. At startup `storage.new` replaces `storage`.
//!
//! Each step follows from what is on disk, so a crash anywhere repeats it. The log and its votes are kept, and with them
//! the node's id. The old rows stay until the copy is durable, and are never served.

use std::collections::BTreeMap;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use axum::routing::get;
use protocol::JournalId;
use protocol::journal::Position;
use storage::{DiskOptions, StorageOptions};
use tokio::net::TcpListener;
use transport::Network;

use crate::book::Book;
use crate::copies::{Broken, copy_once};
use crate::data_directory::{DataDirectory, gone};
use crate::exit::{Code, Exit, from_io};
use crate::local_cluster::open_storage;
use crate::record::{NodeRecord, Standing};

const PARTIAL: &str = "storage.partial";
const COMPLETE: &str = "storage.new";
/// Between two rounds through the sources.
const RETRY: Duration = Duration::from_secs(2);

/// A node whose storage must be replaced before it can run.
pub struct Resync {
    book: Arc<Book>,
    network: Network,
    disk: DiskOptions,
    /// What a copy must have of each journal.
    required: BTreeMap<JournalId, Position>,
}

impl Resync {
    pub fn new(
        book: Arc<Book>,
        network: Network,
        disk: DiskOptions,
        required: BTreeMap<JournalId, Position>,
    ) -> Resync {
        Resync { book, network, disk, required }
    }

    /// Copies until it succeeds, and answers health checks meanwhile. Ends with [`Code::Restart`] or a failure.
    pub async fn run(self, directory: &DataDirectory, http: TcpListener) -> Exit {
        let not_ready = || async {
            let body = serde_json::json!({ "ready": false, "reason": "resyncing" });
            (StatusCode::SERVICE_UNAVAILABLE, axum::Json(body))
        };
        let router = axum::Router::new().route("/healthz", get("ok\n")).fallback(not_ready);
        tokio::spawn(async move { axum::serve(http, router).await });
        let mut dismissed = self.network.dismissed();
        tokio::select! {
            copied = self.copy(directory) => {
                copied.err().unwrap_or_else(|| Exit::new(Code::Restart, "storage was copied"))
            }
            _ = dismissed.wait_for(|dismissed| *dismissed) => {
                Exit::new(Code::DataDirectory, gone(&directory.path, self.book.own()))
            }
        }
    }

    async fn copy(&self, directory: &DataDirectory) -> Result<(), Exit> {
        let partial = directory.file(PARTIAL);
        loop {
            for source in self.sources(directory) {
                tracing::warn!(source, "storage is behind the journals; copying another node's");
                remove(&partial)?;
                let copied =
                    copy_once(&self.network, source, &partial, &self.disk, &directory.identity);
                match copied.await {
                    Ok(()) if self.is_recent(partial.clone()).await? => {
                        return rename(&directory.path, PARTIAL, COMPLETE);
                    }
                    Ok(()) => tracing::warn!(source, "that node's storage is behind too"),
                    Err(Broken::OnTheWay(reason)) => {
                        tracing::warn!(source, reason, "the copy failed")
                    }
                    Err(Broken::Here(reason)) => {
                        remove(&partial)?;
                        return Err(Exit::failure(format!(
                            "could not store a copy of node {source}'s storage in {}: {reason}; it needs free space for \
                             all of this node's rows",
                            partial.display()
                        )));
                    }
                }
            }
            tracing::warn!(
                "no node could give a copy of this node's rows; retrying. Start one that has them, or join a new node and \
                 run quorate node decommission {}",
                self.book.own()
            );
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Nodes that keep this node's rows, those of its region first.
    fn sources(&self, directory: &DataDirectory) -> Vec<u64> {
        let (identity, own) = (&directory.identity, self.book.own());
        let region = self.book.get(own).unwrap_or_default().locality.region;
        let mut nodes = self.book.nodes();
        // The membership here is old: a node that was joining may be a member by now. If not, it refuses.
        let as_member = |one: &NodeRecord| NodeRecord { standing: Standing::Member, ..one.clone() };
        nodes.retain(|one| {
            one.node != own && as_member(one).can_give(identity.role, identity.share)
        });
        nodes.sort_by_key(|one| one.locality.region != region);
        nodes.iter().map(|one| u64::from(one.node)).collect()
    }

    async fn is_recent(&self, copy: PathBuf) -> Result<bool, Exit> {
        let storage = open_storage(copy, self.disk.clone(), StorageOptions::default()).await?;
        let copied = storage.applied().positions;
        let has = |journal| copied.get(journal).copied().unwrap_or_default();
        Ok(self.required.iter().all(|(journal, required)| has(journal) >= *required))
    }
}

/// Puts a finished copy, if there is one, in the place of storage. Must run before storage is opened.
pub fn install_copy(directory: &Path) -> Result<(), Exit> {
    if !directory.join(COMPLETE).exists() {
        return Ok(());
    }
    remove(&directory.join("storage"))?;
    rename(directory, COMPLETE, "storage")
}

/// Runs the binary again in this process, with the same arguments. Returns only if that fails.
pub fn restart(reason: &Exit) -> Exit {
    tracing::warn!("{reason}; restarting");
    let error = match std::env::current_exe() {
        Ok(binary) => std::process::Command::new(binary).args(std::env::args_os().skip(1)).exec(),
        Err(error) => error,
    };
    Exit::failure(format!(
        "{reason}; could not restart ({error}): start the node again to continue"
    ))
}

fn remove(folder: &Path) -> Result<(), Exit> {
    match std::fs::remove_dir_all(folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(from_io(folder, "remove", &error))
        }
        _ => Ok(()),
    }
}

fn rename(directory: &Path, from: &str, to: &str) -> Result<(), Exit> {
    std::fs::rename(directory.join(from), directory.join(to))
        .and_then(|()| std::fs::File::open(directory)?.sync_all())
        .map_err(|error| from_io(&directory.join(from), "rename", &error))
}
