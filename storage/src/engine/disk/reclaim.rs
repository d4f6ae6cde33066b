//! Reclaims disk space without waiting for leveled compaction, which runs only while there are
//! writes.

use std::sync::atomic::Ordering;

use fjall::AbstractTree;

use super::DiskEngine;
use crate::engine::{KvEngine, Space};

/// The size of the largest LSM tree that gets a full compaction. A full compaction delays flushes
/// and shutdown, so the paged engine relocates its leaves instead in a larger tree.
const FULL_COMPACTION_BYTES_MAX: u64 = 4 << 30;
/// The two conditions for a full compaction. The garbage must amount to at least
/// `GARBAGE_BYTES_MIN` bytes, and to at least the LSM tree's size divided by
/// [`BYTES_PER_GARBAGE_BYTE`].
const GARBAGE_BYTES_MIN: u64 = 4 << 20;
const BYTES_PER_GARBAGE_BYTE: u64 = 5;
/// A key that lies outside all of storage's key spaces. Writing a deletion of this key makes an
/// empty memtable non-empty, so that fjall can seal the memtable.
const UNUSED_KEY: &[u8] = &[Space::Meta as u8 - 1];

impl DiskEngine {
    /// Makes fjall flush, compact, and delete the files that no open read view needs. fjall does
    /// that work only when a memtable is sealed (closed to further writes), and it does not seal an
    /// empty memtable. The caller must hold the write lock.
    pub(super) fn request_compaction(&self) -> Result<(), fjall::Error> {
        self.needs_compaction.store(false, Ordering::Relaxed);
        // If a sealed memtable exists, fjall already has a flush and compaction pending, so nothing
        // more is needed.
        if self.tree.sealed_memtable_count() == 0 {
            self.tree.remove(UNUSED_KEY)?;
            self.seal_memtable()?;
        }
        Ok(())
    }

    /// Requests the compaction that was postponed while batches were being ingested as SSTables. If
    /// another large batch has been written since the previous call, the compaction stays postponed,
    /// unless the engine is congested. Returns whether the caller should call again soon.
    pub(super) fn compact_after_load(&self) -> Result<bool, fjall::Error> {
        let _writing = self.write_lock.lock();
        let is_loading = self.is_loading.swap(false, Ordering::Relaxed);
        let is_congested = self.is_congested();
        if is_congested {
            self.load_compaction.request();
        } else if !is_loading && self.needs_compaction.load(Ordering::Relaxed) {
            self.request_compaction()?;
        }
        Ok(is_loading || is_congested)
    }

    /// Runs a full compaction, and returns whether it ran. The compaction is skipped if there is
    /// too little garbage or free space, or if the LSM tree is too large. Files that the tree no
    /// longer uses are deleted even if the compaction is skipped.
    pub(super) fn compact_fully(&self, garbage: u64) -> Result<bool, fjall::Error> {
        let tree = &self.tree.tree;
        let flush = || {
            let writing = self.write_lock.lock();
            self.tree.remove(UNUSED_KEY)?;
            self.seal_memtable()?;
            drop(writing);
            tree.flush(&tree.get_flush_lock(), 0).map_err(fjall::Error::from)
        };
        flush()?;
        let bytes = tree.disk_space();
        let is_due = bytes <= FULL_COMPACTION_BYTES_MAX
            && garbage >= GARBAGE_BYTES_MIN.max(bytes / BYTES_PER_GARBAGE_BYTE)
            && self.free_bytes().is_none_or(|free| free > bytes + self.reserve_bytes);
        if is_due {
            // Seal and flush the memtable again just before compacting, so that the compaction
            // removes as much garbage as possible. fjall's compaction keeps every version that was
            // still readable before the memtable was last sealed.
            flush()?;
            self.tree.major_compact()?;
        }
        // Seal and flush the memtable twice. The first sealing makes the files that compaction has
        // replaced unreachable. The second makes fjall delete them.
        flush().and_then(|_| flush()).map(|_| is_due)
    }
}
