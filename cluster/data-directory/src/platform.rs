//! [`Platform`] on a real machine: the data directory's files and operating system threads.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak, mpsc};
use std::time::Duration;

use exit::from_io;
use membership::health::disk::FreeSpace;
use membership::member::identity::JoinProgress;
use membership::member::platform::{Folder, Mark};
use membership::transfer::trimming::StorageEvents;
use membership::{FailureSignal, Identity, NodeError, Platform};
use parking_lot::Mutex;
use runtime::files::{Files, SystemFiles};
use storage::{
    DiskEngine, DiskOptions, EngineError, KvEngine, Maintenance, PageOptions, PagedEngine, Storage,
};

use crate::disk_space::SpaceGuard;
use crate::origin;
use crate::small_files::{self, ADDRESS_CACHE};

/// How often a running node verifies its small files.
const REPAIR_INTERVAL: Duration = Duration::from_hours(1);

/// Converts the old files in the folder of an engine, before that is opened.
pub type Convert = fn(&Path) -> Result<(), EngineError>;

pub struct SystemPlatform {
    directory: PathBuf,
    disk: DiskOptions,
    pages: PageOptions,
    space: Arc<SpaceGuard>,
    convert: Convert,
    /// A channel that disconnects when the crossbar's thread ends, so that shutdown can wait for
    /// the thread.
    crossbar_ended: Mutex<Option<mpsc::Receiver<()>>>,
    maintenance: Mutex<Option<Maintenance>>,
    /// The engine of [`Folder::Storage`].
    engine: Mutex<Weak<DiskEngine>>,
}

impl SystemPlatform {
    pub fn new(
        directory: PathBuf,
        disk: DiskOptions,
        pages: PageOptions,
        space: Arc<SpaceGuard>,
        convert: Convert,
    ) -> SystemPlatform {
        let (crossbar_ended, maintenance, engine) = Default::default();
        SystemPlatform {
            directory,
            disk,
            pages,
            space,
            convert,
            crossbar_ended,
            maintenance,
            engine,
        }
    }

    fn path(&self, folder: Folder) -> PathBuf {
        self.directory.join(match folder {
            Folder::Journal => "journal",
            Folder::Storage => "storage",
            Folder::PartialSnapshot => "storage.partial",
            Folder::CompleteSnapshot => "storage.new",
            Folder::DamagedStorage => "damaged/storage",
        })
    }

    fn engine_failed(&self, folder: Folder, error: EngineError) -> NodeError {
        let kind = match error {
            EngineError::Corrupt(_) | EngineError::BadBlock { .. } => NodeError::Corrupt,
            EngineError::Full { .. } => NodeError::DiskFull,
            EngineError::Locked | EngineError::Unavailable(_) | EngineError::Fatal(_) => {
                NodeError::DataDirectory
            }
        };
        kind(format!("storage in {} could not be opened: {error}", self.path(folder).display()))
    }

    /// Whether storage began with the rows of a backup. Even a complete log cannot rebuild it then.
    fn has_had_restored_rows(&self) -> bool {
        crate::identity(&self.directory).is_some_and(|own| {
            let is_restored =
                origin::is_restored(own.cluster_id) || origin::FILE.exists(&self.directory);
            is_restored && own.joined != Some(JoinProgress::Admitted)
        })
    }

    /// Begins to repair and delete files. Until the whole node has opened, an operator may need them
    /// as they are.
    fn start_repairs(&self) -> Result<(), NodeError> {
        let engine = self.engine.lock().upgrade().expect("storage is open");
        engine.activate().map_err(|error| self.engine_failed(Folder::Storage, error))?;
        let directory = self.directory.clone();
        small_files::repair(&directory);
        runtime::spawn(async move {
            loop {
                tokio::time::sleep(REPAIR_INTERVAL).await;
                let directory = directory.clone();
                drop(runtime::spawn_blocking(move || small_files::repair(&directory)).await);
            }
        });
        Ok(())
    }
}

fn no_thread(error: std::io::Error) -> NodeError {
    NodeError::Failed(format!("could not start a thread: {error}"))
}

impl Platform for SystemPlatform {
    fn update_identity(&self, change: &dyn Fn(&mut Identity)) -> Result<Identity, NodeError> {
        Ok(crate::update(&self.directory, change)?)
    }

    fn load_address_cache(&self) -> Option<Vec<u8>> {
        let cache = ADDRESS_CACHE.read(&self.directory);
        cache.inspect_err(|error| tracing::warn!(%error, "ignoring the address cache")).ok()?
    }

    fn store_address_cache(&self, bytes: &[u8]) -> Result<(), NodeError> {
        Ok(ADDRESS_CACHE.write(&self.directory, bytes)?)
    }

    fn store_mark(&self, mark: Mark, reason: &str) -> Result<(), NodeError> {
        Ok(exit::files::write_private(&self.directory.join(mark.file_name()), reason.as_bytes())?)
    }

    fn load_mark(&self, mark: Mark) -> Option<String> {
        let path = self.directory.join(mark.file_name());
        match std::fs::read(&path) {
            Ok(reason) => Some(String::from_utf8_lossy(&reason).into_owned()),
            Err(error) => path.exists().then(|| format!("{}: {error}", path.display())),
        }
    }

    fn journal_files(&self) -> (Arc<dyn Files>, PathBuf) {
        (Arc::new(SystemFiles), self.path(Folder::Journal))
    }

    fn open_engine(&self, folder: Folder) -> Result<Arc<dyn KvEngine>, NodeError> {
        let failed = |error| self.engine_failed(folder, error);
        (self.convert)(&self.path(folder)).map_err(failed)?;
        let disk = DiskEngine::open_unchanged(&self.path(folder), &self.disk).map_err(failed)?;
        let disk = Arc::new(disk);
        if folder == Folder::Storage {
            if disk.approximate_bytes() == 0 && self.has_had_restored_rows() {
                let reason = "its files are missing, and the log does not have the restored rows";
                return Err(failed(EngineError::Corrupt(reason.to_owned())));
            }
            *self.engine.lock() = Arc::downgrade(&disk);
            self.space.keep_room(disk.merge_room());
        }
        let engine = PagedEngine::open(disk, &self.pages).map_err(failed)?;
        Ok(origin::attach_base(&self.directory, Arc::new(engine))?)
    }

    fn rebuild_storage_files(&self) -> bool {
        storage::rebuild_table_files(&self.path(Folder::Storage))
    }

    fn evict_wal(&self) {
        let entries = std::fs::read_dir(self.path(Folder::Journal)).into_iter().flatten().flatten();
        for file in entries.filter_map(|entry| std::fs::File::open(entry.path()).ok()) {
            // After a failure, the cached bytes are verified.
            let _ = rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed);
        }
    }

    fn exists(&self, folder: Folder) -> bool {
        self.path(folder).exists()
    }

    fn remove(&self, folder: Folder) -> Result<(), NodeError> {
        match std::fs::remove_dir_all(self.path(folder)) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(from_io(&self.path(folder), "remove", &error).into())
            }
            _ => Ok(()),
        }
    }

    fn rename(&self, from: Folder, to: Folder) -> Result<(), NodeError> {
        let target = self.path(to);
        std::fs::create_dir_all(target.parent().unwrap_or(&self.directory))
            .and_then(|()| std::fs::rename(self.path(from), &target))
            .and_then(|()| std::fs::File::open(&self.directory)?.sync_all())
            .map_err(|error| from_io(&self.path(from), "rename", &error).into())
    }

    fn has_space(&self, bytes: u64, now_ms: u64) -> bool {
        self.space.admits(bytes, now_ms)
    }

    fn free_space(&self) -> FreeSpace {
        match self.space.usage() {
            Some(disk) if disk.free_bytes < disk.reserve_bytes => FreeSpace::BelowReserve,
            Some(disk) if disk.free_bytes / 2 < disk.reserve_bytes => FreeSpace::Low,
            _ => FreeSpace::Enough,
        }
    }

    fn spare_bytes(&self) -> Option<i64> {
        let disk = self.space.usage()?;
        let spare = i128::from(disk.free_bytes) - 2 * i128::from(disk.reserve_bytes);
        Some(spare.clamp(i64::MIN.into(), i64::MAX.into()) as i64)
    }

    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        tokio::task::spawn_blocking(work);
    }

    fn start_crossbar(
        &self,
        driver: crossbar::Driver,
        failure: FailureSignal,
    ) -> Result<(), NodeError> {
        let runtime = tokio::runtime::Handle::current();
        let (running, ended) = mpsc::channel();
        *self.crossbar_ended.lock() = Some(ended);
        let thread = std::thread::Builder::new().name("crossbar".to_owned()).spawn(move || {
            // Enter the tokio runtime, because the crossbar's requests to other nodes need its
            // sockets and timers.
            let _entered = runtime.enter();
            if let Err(reason) = driver.run() {
                failure.raise(NodeError::Failed(format!("crossbar: {reason}")));
            }
            drop(running);
        });
        thread.map(drop).map_err(no_thread)
    }

    fn start_maintenance(
        &self,
        storage: Arc<Storage>,
        events: StorageEvents,
    ) -> Result<(), NodeError> {
        self.start_repairs()?;
        *self.maintenance.lock() = Some(Maintenance::start(storage, events).map_err(no_thread)?);
        Ok(())
    }

    fn stop_workers(&self, timeout: Duration) {
        if let Some(ended) = self.crossbar_ended.lock().take() {
            // No message is ever sent on this channel. The call returns when the crossbar thread
            // ends and drops the sender, or on timeout.
            let _ = ended.recv_timeout(timeout);
        }
        drop(self.maintenance.lock().take());
    }
}
