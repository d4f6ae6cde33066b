//! Tracks free space on the data directory's disk, so that commits are rejected before any
//! component runs out of space.
//!
//! Storage needs room to flush the commits that were accepted, and for the compactions that free
//! space. So commits start to fail (SQLSTATE 53100) when the free space falls to
//! `--disk-reserve`. Storage's own reserve is half of that amount. Reads continue, and commits
//! resume when there is space again. The large files of a large database add to the reserve.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::RwLock;

/// The minimum interval between two measurements of the free disk space with `statvfs`. A
/// transaction larger than 1/64 of the disk reserve always causes a new measurement.
const REFRESH_MS: u64 = 20;
/// The bytes of free space that are required for each byte of a transaction. Each byte is written
/// to the journal and to storage, which also keeps the version that it replaces and compacts both.
const COPIES: u64 = 4;

pub struct DiskUsage {
    pub free_bytes: u64,
    pub size_bytes: u64,
    pub reserve_bytes: u64,
}

/// Monitors the free space of one file system. Refuses a transaction if writing it could leave less
/// free space than the reserve.
pub struct SpaceGuard {
    path: PathBuf,
    reserve_bytes: u64,
    merge_room: RwLock<Arc<AtomicU64>>,
    refreshed_at_ms: AtomicU64,
    free_bytes: AtomicU64,
    full: AtomicBool,
}

impl SpaceGuard {
    pub fn new(path: PathBuf, reserve_bytes: u64) -> SpaceGuard {
        SpaceGuard {
            path,
            reserve_bytes,
            merge_room: RwLock::default(),
            refreshed_at_ms: AtomicU64::new(0),
            free_bytes: AtomicU64::new(u64::MAX),
            full: AtomicBool::new(false),
        }
    }

    /// Adds storage's [`merge_room`](storage::DiskEngine::merge_room) to the reserve from now on.
    pub fn keep_room(&self, merge_room: Arc<AtomicU64>) {
        *self.merge_room.write() = merge_room;
    }

    fn reserved_bytes(&self) -> u64 {
        self.reserve_bytes.saturating_add(self.merge_room.read().load(Ordering::Relaxed))
    }

    /// Whether a transaction of this size may be written. `now_ms` may be any monotonic clock.
    pub fn admits(&self, bytes: u64, now_ms: u64) -> bool {
        let refreshed_at = self.refreshed_at_ms.load(Ordering::Relaxed);
        let large = bytes > self.reserve_bytes / 64;
        if large || now_ms >= refreshed_at.saturating_add(REFRESH_MS) {
            self.refreshed_at_ms.store(now_ms, Ordering::Relaxed);
            // If `statvfs` fails, keep the last known free space. A real disk problem will make the
            // writes fail anyway.
            if let Ok(disk) = rustix::fs::statvfs(&self.path) {
                let free = disk.f_bavail.saturating_mul(disk.f_frsize);
                self.free_bytes.store(free, Ordering::Relaxed);
            }
        }
        let needed = self.reserved_bytes().saturating_add(bytes.saturating_mul(COPIES));
        let admitted = self.free_bytes.load(Ordering::Relaxed) >= needed;
        self.full.store(!admitted, Ordering::Relaxed);
        admitted
    }

    /// Whether the free space is less than twice the reserve. Commits are refused only once it
    /// falls below the reserve itself.
    pub fn is_low(&self) -> bool {
        self.usage().is_some_and(|disk| disk.free_bytes / 2 < disk.reserve_bytes)
    }

    /// The free and total space of the disk, or `None` if `statvfs` fails.
    pub fn usage(&self) -> Option<DiskUsage> {
        let disk = rustix::fs::statvfs(&self.path).ok()?;
        Some(DiskUsage {
            free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
            size_bytes: disk.f_blocks.saturating_mul(disk.f_frsize),
            reserve_bytes: self.reserved_bytes(),
        })
    }

    /// Whether the last transaction was refused for lack of disk space.
    pub fn is_full(&self) -> bool {
        self.full.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transaction_is_rejected_only_if_free_disk_space_is_below_the_reserve() {
        let folder = tempfile::tempdir().expect("temporary directory");
        let roomy = SpaceGuard::new(folder.path().to_owned(), 1);
        assert!(roomy.admits(1, 1_000) && !roomy.is_full());
        roomy.keep_room(Arc::new(AtomicU64::new(u64::MAX / 2)));
        assert!(!roomy.admits(1, 1_000) && roomy.is_low());
        let tight = SpaceGuard::new(folder.path().to_owned(), u64::MAX / 2);
        assert!(!tight.admits(1, 1_000) && tight.is_full());
    }
}
