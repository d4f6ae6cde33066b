//! Samples disk usage in the background, so that a stalled disk cannot block the status routes.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use admin::api::status::DiskStatus;
use data_directory::disk_space::{DiskUsage, SpaceGuard};
use exit::Exit;
use membership::health::disk::DiskHealth;
use parking_lot::Mutex;
use storage::Storage;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Default)]
struct Sample {
    disk: DiskStatus,
    storage_bytes: u64,
}

/// The latest measurements of the file system's space and of the size of the node's storage.
pub struct DiskSamples {
    latest: Arc<Mutex<Sample>>,
    /// Dropping this sender stops the sampling thread.
    _running: mpsc::Sender<()>,
}

fn take_sample(latest: &Mutex<Sample>, space: &SpaceGuard, storage: &Storage) {
    if let Some(DiskUsage { free_bytes, size_bytes, reserve_bytes }) = space.usage() {
        let health = DiskHealth::Healthy;
        latest.lock().disk = DiskStatus { health, free_bytes, size_bytes, reserve_bytes };
    }
    let bytes = storage.approximate_bytes();
    latest.lock().storage_bytes = bytes;
}

impl DiskSamples {
    /// Starts a thread that samples disk usage. The thread holds `storage` only weakly, so it does
    /// not keep storage open.
    pub fn start(space: Arc<SpaceGuard>, storage: &Arc<Storage>) -> Result<DiskSamples, Exit> {
        let latest = Arc::new(Mutex::new(Sample::default()));
        take_sample(&latest, &space, storage);
        let (running, ended) = mpsc::channel();
        let (shared, storage) = (latest.clone(), Arc::downgrade(storage));
        let thread = std::thread::Builder::new().name("disk-samples".to_owned()).spawn(move || {
            while ended.recv_timeout(SAMPLE_INTERVAL) == Err(mpsc::RecvTimeoutError::Timeout) {
                let Some(storage) = storage.upgrade() else { return };
                take_sample(&shared, &space, &storage);
            }
        });
        thread.map_err(|error| Exit::failure(format!("could not start a thread: {error}")))?;
        Ok(DiskSamples { latest, _running: running })
    }

    pub fn storage_bytes(&self) -> u64 {
        self.latest.lock().storage_bytes
    }

    /// The latest sample, combined with the disk health that the node reports to its peers.
    pub fn status(&self, health: DiskHealth) -> DiskStatus {
        let disk = self.latest.lock().disk;
        match health == DiskHealth::Healthy && disk.is_low() {
            true => DiskStatus { health: DiskHealth::LowSpace, ..disk },
            false => DiskStatus { health, ..disk },
        }
    }
}
