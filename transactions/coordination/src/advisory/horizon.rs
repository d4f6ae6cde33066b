//! Tracks the timestamp up to which a transaction must see other commits after it has taken an
//! advisory lock. This lets the transaction see the writes of the lock's previous holders.
//!
//! Upholds: K1

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use commit::snapshots::Age;
use protocol::Timestamp;

use crate::advisory::Mutation;

/// The timestamp up to which a transaction must see other commits. It covers the commits of all
/// earlier holders of the transaction's advisory locks.
#[derive(Default)]
pub struct LockHorizon {
    /// The timestamp that the snapshot must reach so that it includes the commits of every session
    /// that earlier held one of this transaction's advisory locks.
    wanted: AtomicU64,
    /// The timestamp as of which the transaction's reads must be correct. A new advisory lock
    /// raises only `wanted`. This field is raised to `wanted` later, once the session has tried to
    /// advance its snapshot.
    enforced: AtomicU64,
    /// If set, advisory locks do not raise `wanted`. It is set under AS OF SYSTEM TIME, which reads
    /// the past regardless of what a lock's previous holders committed.
    is_ignored: AtomicBool,
}

impl LockHorizon {
    pub fn raise(&self, horizon: Timestamp) {
        if !self.is_ignored.load(Ordering::Relaxed) && !Mutation::IgnoreHorizon.is_active() {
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

    /// Returns the enforced timestamp if it is later than `snapshot`. In that case, earlier holders
    /// of the transaction's advisory locks may have committed after `snapshot`. The caller must
    /// then check that each read gives the same result at both timestamps.
    pub fn beyond(&self, snapshot: Timestamp) -> Option<Timestamp> {
        Some(Timestamp(self.enforced.load(Ordering::Relaxed))).filter(|horizon| *horizon > snapshot)
    }

    pub fn enforce(&self, horizon: Timestamp) {
        self.enforced.store(horizon.0, Ordering::Relaxed);
    }
}
