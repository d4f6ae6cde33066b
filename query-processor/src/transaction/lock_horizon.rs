//! Tracks the timestamp up to which a transaction must see other commits after it has taken an
//! advisory lock. This lets the transaction see the writes of the lock's previous holders.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use protocol::Timestamp;

use crate::services::snapshots::Age;

/// The timestamp up to which a transaction must see other commits. Commits up to it include the
/// writes of the sessions that held the transaction's advisory locks earlier.
#[derive(Default)]
pub struct LockHorizon {
    /// The timestamp that the snapshot must reach so that it includes the commits of every session
    /// that earlier held one of this transaction's advisory locks.
    wanted: AtomicU64,
    /// The transaction's reads must currently be correct as of this timestamp. After a new advisory
    /// lock is granted, it stays behind `wanted` until the session has tried to advance its
    /// snapshot.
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

    /// Returns a timestamp after `snapshot` if the earlier holders of the transaction's advisory
    /// locks may have committed after `snapshot`. Each read must give the same result at the
    /// returned timestamp as at `snapshot`.
    pub fn beyond(&self, snapshot: Timestamp) -> Option<Timestamp> {
        Some(Timestamp(self.enforced.load(Ordering::Relaxed))).filter(|horizon| *horizon > snapshot)
    }

    pub fn enforce(&self, horizon: Timestamp) {
        self.enforced.store(horizon.0, Ordering::Relaxed);
    }
}
