//! What a transaction has besides its reads and writes: its id, start time, deadlines, isolation
//! level, access mode, constraint timing and changes of settings.
//!
//! A transaction block creates its [`TransactionState`] before it has a snapshot, and shares it with
//! the [`Transaction`](super::Transaction). Statements, functions, triggers and cursors read it
//! through their transaction. So they see each other's changes, and a procedure gets a new state
//! with each COMMIT.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use change_feed::lineage::Failover;
use commit::outcome::Xid;
use executor::EarlyWrites;
use parking_lot::Mutex;
use protocol::TransactionId;
use types::{Oid, SqlResult};

use crate::settings::changes::SettingChanges;
use crate::transaction::writing_cursors::WritingCursors;

/// The lost commit that a transaction replays.
#[derive(Clone, Copy, Debug)]
pub struct Replayed {
    pub commit: TransactionId,
    /// The failover that lost the commit.
    pub failover: Failover,
    /// Whether the operator has allowed the commit to replace newer writes.
    pub overwrites: bool,
}

pub struct TransactionState {
    started_at: i64,
    begun: Instant,
    /// The session's `transaction_timeout`, which the session keeps current.
    timeout_millis: Option<Arc<AtomicU64>>,
    /// Assigned on first use.
    xid: Mutex<Option<Xid>>,
    is_serializable: AtomicBool,
    is_read_only: AtomicBool,
    is_provisional: AtomicBool,
    /// The SET CONSTRAINTS commands so far, in order: each has a constraint's OID, or 0 for ALL,
    /// and whether it was set to DEFERRED.
    constraint_timing: Mutex<Vec<(Oid, bool)>>,
    pub setting_changes: Mutex<SettingChanges>,
    pub early_writes: EarlyWrites,
    pub writing_cursors: WritingCursors,
    pub replayed: OnceLock<Replayed>,
}

/// The state at a savepoint, or at the start of a block with exception handlers.
#[derive(Clone, Copy, Debug)]
pub struct StateMark {
    pub is_read_only: bool,
    constraint_timing: usize,
    early_writes: u64,
}

impl TransactionState {
    pub fn new(
        started_at: i64,
        (is_serializable, is_read_only): (bool, bool),
        timeout_millis: Option<Arc<AtomicU64>>,
    ) -> Arc<TransactionState> {
        Arc::new(TransactionState {
            started_at,
            begun: Instant::now(),
            timeout_millis,
            xid: Mutex::new(None),
            is_serializable: is_serializable.into(),
            is_read_only: is_read_only.into(),
            is_provisional: false.into(),
            constraint_timing: Mutex::default(),
            setting_changes: Mutex::default(),
            early_writes: EarlyWrites::default(),
            writing_cursors: WritingCursors::default(),
            replayed: OnceLock::new(),
        })
    }

    /// The state of a transaction that the server runs for itself.
    pub fn internal(started_at: i64) -> Arc<TransactionState> {
        TransactionState::new(started_at, (false, false), None)
    }

    /// The value of `now()`, in microseconds since 2000-01-01 UTC.
    pub fn started_at(&self) -> i64 {
        self.started_at
    }

    pub fn begun(&self) -> Instant {
        self.begun
    }

    /// The time at which `transaction_timeout` ends the session.
    pub fn timeout(&self) -> Option<Instant> {
        let millis = self.timeout_millis.as_ref()?.load(Ordering::Relaxed);
        (millis > 0).then(|| self.begun + Duration::from_millis(millis))
    }

    pub fn xid(&self) -> Option<Xid> {
        *self.xid.lock()
    }

    pub fn xid_or_assign(&self, assign: impl FnOnce() -> SqlResult<Xid>) -> SqlResult<Xid> {
        let mut xid = self.xid.lock();
        let assigned = xid.map_or_else(assign, Ok)?;
        Ok(*xid.insert(assigned))
    }

    pub fn take_xid(&self) -> Option<Xid> {
        self.xid.lock().take()
    }

    pub fn is_serializable(&self) -> bool {
        self.is_serializable.load(Ordering::Relaxed)
    }

    /// The level must not change once the transaction has its snapshot.
    pub fn set_serializable(&self, is_serializable: bool) {
        self.is_serializable.store(is_serializable, Ordering::Relaxed);
    }

    pub fn is_read_only(&self) -> bool {
        self.is_read_only.load(Ordering::Relaxed)
    }

    pub fn set_read_only(&self, is_read_only: bool) {
        self.is_read_only.store(is_read_only, Ordering::Relaxed);
    }

    /// Whether a procedure's COMMIT or ROLLBACK began the transaction, and nothing has used its
    /// snapshot yet. SET TRANSACTION may then replace the snapshot.
    pub fn is_provisional(&self) -> bool {
        self.is_provisional.load(Ordering::Relaxed)
    }

    pub fn set_provisional(&self, is_provisional: bool) {
        self.is_provisional.store(is_provisional, Ordering::Relaxed);
    }

    pub fn set_constraint_timing(&self, timing: &[(Oid, bool)]) {
        self.constraint_timing.lock().extend_from_slice(timing);
    }

    /// Whether a constraint is deferred. `initially` is its declared default, which applies unless
    /// SET CONSTRAINTS has set this constraint or ALL.
    pub fn is_deferred(&self, constraint: Oid, initially: bool) -> bool {
        let timing = self.constraint_timing.lock();
        let last = timing.iter().rfind(|(oid, _)| *oid == constraint || *oid == 0);
        last.map_or(initially, |(_, deferred)| *deferred)
    }

    pub fn memory_bytes(&self) -> usize {
        size_of_val(self.constraint_timing.lock().as_slice())
    }

    pub fn mark(&self) -> StateMark {
        let constraint_timing = self.constraint_timing.lock().len();
        let early_writes = self.early_writes.mark();
        StateMark { is_read_only: self.is_read_only(), constraint_timing, early_writes }
    }

    pub fn roll_back_to(&self, mark: StateMark) {
        self.set_read_only(mark.is_read_only);
        self.constraint_timing.lock().truncate(mark.constraint_timing);
        self.early_writes.roll_back_to(mark.early_writes);
    }
}

impl crate::governor::Timed for TransactionState {
    fn deadline(&self) -> Option<Instant> {
        self.timeout()
    }
}
