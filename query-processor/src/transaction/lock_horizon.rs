//! Tracks the timestamp up to which a transaction must see other commits after it has taken an
//! advisory lock, so that it sees the writes of the lock's previous holders.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use protocol::Timestamp;

use crate::services::snapshots::Age;

/// The timestamp up to which a transaction must see other commits, so that it sees the writes of
/// the previous holders of its advisory locks.
#[derive(Default)]
pub struct LockHorizon {
    /// The timestamp that the snapshot must reach in order to include the commits of the previous
    /// holders of all advisory locks taken so far.
    wanted: AtomicU64,
    /// The timestamp as of which reads must currently be correct. It lags behind `wanted` until the
    /// session has tried to advance its snapshot for the latest advisory lock.
    enforced: AtomicU64,
    /// Whether taking an advisory lock leaves the transaction's reads unaffected. Set under AS OF
    /// SYSTEM TIME, which reads the past regardless of what the lock's previous holders committed.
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
