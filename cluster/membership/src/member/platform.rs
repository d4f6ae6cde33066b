//! The machine resources that a node uses: a data directory and threads.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use runtime::files::Files;
use storage::{KvEngine, Storage, StorageOptions};

use crate::health::disk::FreeSpace;
use crate::transfer::trimming::StorageEvents;
use crate::{FailureSignal, Identity, NodeError};

/// A folder of the data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Folder {
    Journal,
    Storage,
    /// The folder into which a node that has fallen behind the journals downloads a copy of another
    /// node's storage.
    PartialSnapshot,
    /// The folder of a verified, durable copy of another node's storage, or of the storage that this node
    /// had under an earlier id. It replaces this node's storage at the next start.
    CompleteSnapshot,
    /// The damaged storage that such a copy has replaced. It is kept for the operator.
    DamagedStorage,
}

/// Why a data directory must not serve again. An operator can remove the mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mark {
    /// It lacks entries that the node has acknowledged.
    Outdated,
    /// It has commits that the cluster has lost.
    LostCommits,
}

impl Mark {
    pub fn file_name(self) -> &'static str {
        match self {
            Mark::Outdated => "outdated.txt",
            Mark::LostCommits => "lost-commits.txt",
        }
    }
}

/// A node's access to its data directory and to threads. The `quorate` binary and the simulator
/// each implement it. Methods may block.
pub trait Platform: Send + Sync {
    /// Changes the stored identity atomically and durably, and returns the result.
    fn update_identity(&self, change: &dyn Fn(&mut Identity)) -> Result<Identity, NodeError>;

    /// The last value given to [`Platform::store_address_cache`].
    fn load_address_cache(&self) -> Option<Vec<u8>>;

    /// Stores the cached list of nodes, atomically and durably.
    fn store_address_cache(&self, bytes: &[u8]) -> Result<(), NodeError>;

    /// Records durably why this directory must not serve again.
    fn store_mark(&self, mark: Mark, reason: &str) -> Result<(), NodeError>;

    /// The reason that was given to [`Platform::store_mark`], if any.
    fn load_mark(&self, mark: Mark) -> Option<String>;

    /// The file system and path of [`Folder::Journal`].
    fn journal_files(&self) -> (Arc<dyn Files>, PathBuf);

    /// Opens the storage engine in `folder`. Creates an empty engine if the folder does not exist.
    fn open_engine(&self, folder: Folder) -> Result<Arc<dyn KvEngine>, NodeError>;

    /// Restores the damaged files of [`Folder::Storage`] that have all their rows. Returns whether
    /// there were any.
    fn rebuild_storage_files(&self) -> bool;

    /// Makes the next reads of the WAL come from the disk, and not from the kernel's cache.
    fn evict_wal(&self);

    fn exists(&self, folder: Folder) -> bool;

    /// Removes a folder. Succeeds if the folder does not exist.
    fn remove(&self, folder: Folder) -> Result<(), NodeError>;

    /// Renames a folder atomically and durably. `to` must not exist.
    fn rename(&self, from: Folder, to: Folder) -> Result<(), NodeError>;

    /// Whether the disk has room for a transaction of this size. Called for every commit.
    fn has_space(&self, bytes: u64, now_ms: u64) -> bool;

    /// Whether the data directory's disk has enough free space. Called several times a second.
    fn free_space(&self) -> FreeSpace;

    /// The bytes that can be written before the free space is [`FreeSpace::Low`]; negative once it
    /// is. `None` if the size of the disk is unknown.
    fn spare_bytes(&self) -> Option<i64>;

    /// Runs `work` in the background, where it is allowed to block.
    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>);

    /// Starts running the crossbar's `driver` until it is stopped. If the driver fails, its error
    /// is reported through `failure`.
    fn start_crossbar(
        &self,
        driver: crossbar::Driver,
        failure: FailureSignal,
    ) -> Result<(), NodeError>;

    /// Flushes storage and collects its garbage periodically.
    fn start_maintenance(
        &self,
        storage: Arc<Storage>,
        events: StorageEvents,
    ) -> Result<(), NodeError>;

    /// Waits up to `timeout` for the crossbar to finish after it was told to stop, then stops
    /// storage maintenance. Later calls do nothing.
    fn stop_workers(&self, timeout: Duration);
}

/// Runs the blocking `work` in the background, and waits for its result. Fails if `work` panics or
/// the runtime is shutting down.
pub(crate) async fn blocking<T: Send + 'static>(
    platform: &dyn Platform,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, String> {
    let (sender, result) = tokio::sync::oneshot::channel();
    platform.spawn_blocking(Box::new(move || drop(sender.send(work()))));
    result.await.map_err(|_| "a background task ended unexpectedly".to_owned())
}

pub(crate) async fn open_storage(
    platform: &Arc<dyn Platform>,
    folder: Folder,
    options: StorageOptions,
) -> Result<Arc<Storage>, NodeError> {
    let owned = platform.clone();
    let open = move || {
        Storage::open(owned.open_engine(folder)?, options)
            .map_err(|error| NodeError::Corrupt(format!("storage: {error}")))
    };
    blocking(&**platform, open).await.map_err(NodeError::Failed)?
}
