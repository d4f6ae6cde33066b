//! The timestamp that a transaction's reads must reach after it has taken an advisory lock.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use protocol::Timestamp;

use crate::services::snapshots::Age;

/// The timestamp that a transaction's reads must reach, so that they include the commits of the
/// earlier holders of its advisory locks.
#[derive(Default)]
pub struct LockHorizon {
    /// The timestamp that reads must reach because of the most recently taken advisory lock.
    wanted: AtomicU64,
    /// The value of `wanted` that statements have caught up with. Their reads must be correct as of
    /// this timestamp.
    enforced: AtomicU64,
    /// Whether reads ignore the horizon. Set under AS OF SYSTEM TIME, which reads the past
    /// regardless of advisory locks.
    is_ignored: AtomicBool,
}

impl LockHorizon {
    pub fn raise(&self, horizon: Timestamp) {
        if !self.is_ignored.load(Ordering::Relaxed) {
            self.wanted.fetch_max(horizon.0, Ordering::Relaxed);
        }
    }

    pub fn set_age(&self, age: Age) {
        self.is_ignored.store(matches!(age, Age::At(_)), Ordering::Relaxed);
    }

    pub fn wanted(&self) -> Timestamp {
        Timestamp(self.wanted.load(Ordering::Relaxed))
    }

    pub fn is_pending(&self) -> bool {
        self.wanted().0 > self.enforced.load(Ordering::Relaxed)
    }

    /// If the earlier holders of the transaction's advisory locks may have committed after
    /// `snapshot`, returns the later timestamp at which each read must give the same result.
    pub fn beyond(&self, snapshot: Timestamp) -> Option<Timestamp> {
        Some(Timestamp(self.enforced.load(Ordering::Relaxed))).filter(|horizon| *horizon > snapshot)
    }

    pub fn enforce(&self, horizon: Timestamp) {
        self.enforced.store(horizon.0, Ordering::Relaxed);
    }
}
