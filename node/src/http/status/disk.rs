//! Samples disk usage in the background, so that a stalled disk cannot block the status routes.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use membership::disk::DiskHealth;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use storage::Storage;

use crate::exit::Exit;
use crate::server::disk_space::{DiskUsage, SpaceGuard};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Space is also low if less than this percentage is free, and less than [`AMPLE_BYTES`].
const LOW_PERCENT: u64 = 15;
const AMPLE_BYTES: u64 = 16 << 30;

/// The data directory's file system. The sizes are zero if it does not report them.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct DiskStatus {
    pub health: DiskHealth,
    pub free_bytes: u64,
    pub size_bytes: u64,
    pub reserve_bytes: u64,
}

impl DiskStatus {
    fn is_low(&self) -> bool {
        self.free_bytes < (self.size_bytes / 100 * LOW_PERCENT).min(AMPLE_BYTES)
    }

    pub fn warning(&self) -> Option<String> {
        let (free, size) = (self.free_bytes >> 20, self.size_bytes >> 20);
        Some(match self.health {
            DiskHealth::Healthy => return None,
            DiskHealth::LowSpace => format!(
                "Disk space is low: {free} of {size} MiB are free, and writes stop at {} MiB.",
                self.reserve_bytes >> 20
            ),
            DiskHealth::Full => {
                "The disk is full: writes are refused until there is space.".to_owned()
            }
            DiskHealth::Stalled => "The disk is stalled: a write does not return.".to_owned(),
            DiskHealth::Slow => "The disk is much slower than those of the other nodes.".to_owned(),
        })
    }
}

#[derive(Clone, Copy, Default)]
struct Sample {
    disk: DiskStatus,
    storage_bytes: u64,
}

/// The latest sizes of the file system and of storage.
pub struct DiskSamples {
    latest: Arc<Mutex<Sample>>,
    /// Dropping it ends the thread.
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
    /// Samples on a thread of its own, which does not keep storage open.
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

/// Whether a node with this disk cannot apply commits.
pub fn is_unusable(health: DiskHealth) -> bool {
    matches!(health, DiskHealth::Full | DiskHealth::Stalled)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_is_low_below_both_percentage_and_absolute_limit() {
        let is_low = |free: u64, size: u64| {
            DiskStatus { free_bytes: free << 30, size_bytes: size << 30, ..DiskStatus::default() }
                .is_low()
        };
        assert!(is_low(14, 100) && !is_low(16, 100) && !is_low(20, 1_000) && !is_low(0, 0));
    }
}
