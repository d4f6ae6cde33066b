//! The timestamp that a transaction's reads must reach after it has taken an advisory lock.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use protocol::Timestamp;

use crate::services::snapshots::Age;

/// How far a transaction's reads must reach because of its advisory locks.
#[derive(Default)]
pub struct LockHorizon {
    /// The horizon of the latest lock.
    wanted: AtomicU64,
    /// The horizon that statements have caught up with.
    enforced: AtomicU64,
    /// Set under AS OF SYSTEM TIME, which reads the past regardless of locks.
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

    /// The timestamp at which a read as of `snapshot` must give the same result, if any.
    pub fn beyond(&self, snapshot: Timestamp) -> Option<Timestamp> {
        Some(Timestamp(self.enforced.load(Ordering::Relaxed))).filter(|horizon| *horizon > snapshot)
    }

    pub fn enforce(&self, horizon: Timestamp) {
        self.enforced.store(horizon.0, Ordering::Relaxed);
    }
}
