//! Bounds the memory of the entries that are on their way into or out of the WAL.
//!
//! | entries | bound |
//! | --- | --- |
//! | received, and not yet written | a follower takes its next append only while they are within a limit |
//! | written | the cache |
//! | read for the state machine or the sink | a few megabytes for each journal |
//! | large | one at a time is decoded, read or applied |
//!
//! The holder of [`EntryLimits::large_turn`] waits only for its own disk, never for Raft or for another node.

use std::sync::Arc;

use tokio::sync::{Mutex, OwnedMutexGuard};

use super::Shared;

/// Limits on the memory of a WAL's entries.
#[derive(Clone, Debug)]
pub struct EntryLimits {
    /// The size of the unwritten entries above which a follower takes no further append.
    pub unwritten_bytes: u64,
    /// A larger entry stays in the log until all earlier commits are applied.
    pub large_bytes: u64,
    /// Held by whoever makes copies of a large entry. The node shares it with storage.
    pub large_turn: Arc<Mutex<()>>,
}

impl Default for EntryLimits {
    fn default() -> EntryLimits {
        EntryLimits { unwritten_bytes: u64::MAX, large_bytes: u64::MAX, large_turn: Arc::default() }
    }
}

impl Shared {
    pub(crate) fn is_large(&self, payload_bytes: usize) -> bool {
        payload_bytes as u64 > self.config.limits.large_bytes
    }

    /// Waits until the unwritten entries are within their limit, or the WAL has stopped.
    pub(crate) async fn wait_for_writer(&self) {
        let has_room = || {
            let state = self.state.lock();
            state.space.reserved <= self.config.limits.unwritten_bytes || state.refusal().is_some()
        };
        while !has_room() {
            let notified = self.space_changed.notified();
            if !has_room() {
                notified.await;
            }
        }
    }

    /// Waits until no other large entry is in memory. The caller keeps the guard while it has its own.
    pub(crate) async fn large_turn(&self) -> OwnedMutexGuard<()> {
        let guard = self.config.limits.large_turn.clone().lock_owned().await;
        self.wait_for_writer().await;
        guard
    }

    /// Takes the [turn](Shared::large_turn) if the entry at `index` is large.
    pub(crate) async fn wait_to_read(&self, group: u32, index: u64) -> Option<OwnedMutexGuard<()>> {
        let payload_bytes = {
            let mut state = self.state.lock();
            state.groups.get_mut(&group)?.slot_mut(index)?.payload_bytes
        };
        if !self.is_large(payload_bytes as usize) {
            return None;
        }
        Some(self.large_turn().await)
    }
}
