//! [`Platform`] on a simulated machine: the data directory is in memory and threads are tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use membership::health::disk::FreeSpace;
use membership::member::platform::{Folder, Mark};
use membership::transfer::trimming::StorageEvents;
use membership::{FailureSignal, Identity, NodeError, Platform};
use runtime::files::Files;
use storage::engine::Space;
use storage::{KvEngine, MaintenanceEvents, Storage};

use crate::disk::{LyingFiles, SimulatedEngine};
use crate::node::Setup;
use crate::plan::Mutant;

pub const JOURNAL: &str = "/journal";
const MERGE_STREAM: u64 = 0xD7;

/// The contents of a machine's data directory, except for the WAL. They survive restarts of the
/// process.
#[derive(Default)]
pub struct DataDirectory {
    pub identity: Option<Identity>,
    pub address_cache: Option<Vec<u8>>,
    pub marks: BTreeMap<Mark, String>,
    /// Whether the next start has `--wait-for-all-voters`.
    pub waits_for_voters: bool,
    /// Whether the next start reaches no peer, as if the process had been put back with its disk.
    pub skips_start_check: bool,
    /// The peers whose answers to a start check are durable.
    pub checked_by: BTreeSet<u64>,
    pub is_below_reserve: bool,
    pub engines: BTreeMap<Folder, SimulatedEngine>,
    /// How far this machine has read the commit stream. It stands for the end of an archive.
    pub read_up_to: Option<archive::stream::StreamPosition>,
    /// Whether damage has left no copy of some journal entry, so that storage or a reader may skip it.
    pub has_lost_entries: bool,
    /// Whether storage has just been replaced for that reason.
    pub has_skipped: bool,
    /// Whether the node takes its storage for one with a bad block.
    pub has_bad_block: bool,
    /// Whether new folders of storage do not match their checksums.
    pub damages_copies: bool,
    /// Whether storage makes no checkpoints, so that no entry is outlined or trimmed.
    pub skips_checkpoints: bool,
    /// The extra time of each piece of blocking work, such as a step of a copy.
    pub blocking_delay: Duration,
}

impl Platform for Setup {
    fn update_identity(&self, change: &dyn Fn(&mut Identity)) -> Result<Identity, NodeError> {
        let mut directory = self.directory.lock();
        let identity = directory.identity.as_mut().expect("stored before it is updated");
        change(identity);
        Ok(identity.clone())
    }

    fn load_address_cache(&self) -> Option<Vec<u8>> {
        self.directory.lock().address_cache.clone()
    }

    fn store_address_cache(&self, bytes: &[u8]) -> Result<(), NodeError> {
        self.directory.lock().address_cache = Some(bytes.to_vec());
        Ok(())
    }

    fn store_mark(&self, mark: Mark, reason: &str) -> Result<(), NodeError> {
        self.directory.lock().marks.insert(mark, reason.to_owned());
        Ok(())
    }

    fn load_mark(&self, mark: Mark) -> Option<String> {
        self.directory.lock().marks.get(&mark).cloned()
    }

    fn journal_files(&self) -> (Arc<dyn Files>, PathBuf) {
        match self.plan.is(Mutant::DiskLies) {
            true => (Arc::new(LyingFiles(self.files.clone())), JOURNAL.into()),
            false => (Arc::new(self.files.clone()), JOURNAL.into()),
        }
    }

    fn open_engine(&self, folder: Folder) -> Result<Arc<dyn KvEngine>, NodeError> {
        let directory = &mut *self.directory.lock();
        let new = || SimulatedEngine::new(directory.damages_copies);
        let engine = directory.engines.entry(folder).or_insert_with(new).open();
        Ok(engine.map_err(|error| NodeError::Corrupt(error.to_string()))?)
    }

    /// The simulated engines have no files.
    fn rebuild_storage_files(&self) -> bool {
        false
    }

    /// Simulated damage is never hidden by a cache.
    fn evict_wal(&self) {}

    fn exists(&self, folder: Folder) -> bool {
        match folder {
            Folder::Journal => {
                self.files.list(Path::new(JOURNAL)).is_ok_and(|names| !names.is_empty())
            }
            _ => self.directory.lock().engines.contains_key(&folder),
        }
    }

    fn remove(&self, folder: Folder) -> Result<(), NodeError> {
        assert!(folder != Folder::Journal || !self.exists(folder), "a node deletes its Raft log");
        self.directory.lock().engines.remove(&folder);
        Ok(())
    }

    fn rename(&self, from: Folder, to: Folder) -> Result<(), NodeError> {
        let directory = &mut *self.directory.lock();
        directory.has_skipped |= directory.has_lost_entries && to == Folder::Storage;
        let engines = &mut directory.engines;
        let engine = engines.remove(&from).expect("the source exists");
        assert!(engines.insert(to, engine).is_none(), "{to:?} exists");
        if to == Folder::Storage {
            self.trace.mark_under_faults("membership: resynced");
        }
        Ok(())
    }

    /// Always reports free space, so that a full disk is first noticed when a write to the WAL
    /// fails.
    fn has_space(&self, _bytes: u64, _now_ms: u64) -> bool {
        true
    }

    fn free_space(&self) -> FreeSpace {
        if self.directory.lock().is_below_reserve {
            FreeSpace::BelowReserve
        } else {
            FreeSpace::Enough
        }
    }

    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        // Delay the work, so that a simulated crash can happen between two pieces of blocking work.
        let delay = (self.disk_latency.0)() + self.directory.lock().blocking_delay;
        runtime::spawn(async move {
            tokio::time::sleep(delay).await;
            work();
        });
    }

    fn start_crossbar(
        &self,
        driver: crossbar::Driver,
        failure: FailureSignal,
    ) -> Result<(), NodeError> {
        runtime::spawn(async move {
            if let Err(reason) = driver.drive(tokio::time::sleep).await {
                failure.raise(NodeError::Failed(format!("crossbar: {reason}")));
            }
        });
        Ok(())
    }

    fn start_maintenance(
        &self,
        storage: Arc<Storage>,
        events: StorageEvents,
    ) -> Result<(), NodeError> {
        let setup = self.clone();
        if self.plan.damages_wal {
            // Stands in for the merging thread, except that no commit or read overlaps a merge.
            let (storage, mut random) = (storage.clone(), self.random(MERGE_STREAM));
            runtime::spawn(async move {
                loop {
                    tokio::time::sleep(Duration::from_millis(random.between(1, 500))).await;
                    // The next checkpoint repeats a failed merge, and reports its error.
                    let _ = storage.merge();
                }
            });
        }
        runtime::spawn(async move {
            loop {
                tokio::time::sleep(storage.options().persist_every).await;
                if setup.directory.lock().skips_checkpoints {
                    continue;
                }
                let flushed = storage.persist().map(|applied| events.durable(&applied));
                let collected = flushed.and_then(|()| storage.collect(u64::MAX));
                if let Err(error) = collected.and_then(|_| storage.compact()) {
                    return events.failed(&error);
                }
                if setup.plan.is(Mutant::CollectTooMuch) {
                    let engine = &setup.directory.lock().engines[&Folder::Storage];
                    [Space::History, Space::Undo]
                        .into_iter()
                        .for_each(|old| engine.remove_last(old));
                }
            }
        });
        Ok(())
    }

    /// Does nothing: the worker tasks end when the simulated process's runtime is dropped.
    fn stop_workers(&self, _timeout: Duration) {}

    fn spare_bytes(&self) -> Option<i64> {
        None
    }
}
