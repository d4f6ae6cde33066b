//! Shares the threads and the memory of a process among roles, so that one role cannot stop the
//! others.
//!
//! Everything is charged to the role that logged in, which SET ROLE does not change. By default a
//! role may take more of a resource only while it holds little compared with what is still free. One
//! role therefore never gets all of it, and no limit depends on how many roles there are.
//!
//! | file | contents |
//! | --- | --- |
//! | `gate` | which statement gets a thread; a state machine without I/O |
//! | `threads` | a session's guards over the gate |
//! | `memory` | the memory that sessions keep between statements |
//! | `overload` | which new transactions run, wait or are refused when the CPUs cannot keep up |

mod gate;
#[cfg(test)]
mod gate_tests;
pub mod memory;
pub mod overload;
pub mod threads;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use serde::{Deserialize, Serialize};
use types::Oid;

use crate::admission::gate::{Capacity, Gate};
use crate::admission::memory::{Ledger, SessionMemory};
use crate::admission::overload::Overload;
use crate::admission::threads::{SessionThreads, SharedGate};

/// The default number of threads for running statements. One role gets half of them.
const THREADS_PER_CORE: usize = 512;
/// The numbers of threads stop growing at this many cores.
const MAXIMUM_CORES: usize = 16;

/// What the sessions of one role use.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct RoleUsage {
    pub sessions: usize,
    pub active_statements: usize,
    pub queued_statements: usize,
    /// The statements whose threads wait for a lock or a job.
    pub blocked_statements: usize,
    pub memory_bytes: usize,
    pub advisory_locks: usize,
}

impl RoleUsage {
    pub fn add(&mut self, other: RoleUsage) {
        self.sessions += other.sessions;
        self.active_statements += other.active_statements;
        self.queued_statements += other.queued_statements;
        self.blocked_statements += other.blocked_statements;
        self.memory_bytes += other.memory_bytes;
        self.advisory_locks += other.advisory_locks;
    }
}

pub type UsageByRole = BTreeMap<Oid, RoleUsage>;

/// The threads and the memory that the sessions of a process share.
pub struct Admission {
    gate: Arc<SharedGate>,
    ledger: Arc<Ledger>,
    pub overload: Arc<Overload>,
}

impl Admission {
    /// `threads` is the number of statements that may run at a time; by default it depends on the
    /// number of cores. `kept_bytes` is the memory that roles share by default.
    pub fn new(threads: Option<usize>, kept_bytes: usize) -> Admission {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let default = THREADS_PER_CORE * cores.min(MAXIMUM_CORES);
        // Parked and nested threads use no CPU, and a statement fails if it gets none.
        let (parked, nested) = (2 * default, 2 * default);
        let capacity = Capacity { running: threads.unwrap_or(default), parked, nested };
        Admission {
            gate: Arc::new(SharedGate::new(Gate::new(capacity))),
            ledger: Arc::new(Ledger::new(kept_bytes)),
            overload: Overload::new(cores),
        }
    }

    /// Registers a session of the role that logged in.
    pub fn register(&self, role: Oid, is_superuser: bool) -> SessionResources {
        SessionResources {
            memory: SessionMemory::new(Arc::clone(&self.ledger), role, is_superuser),
            threads: SessionThreads::new(Arc::clone(&self.gate), role, is_superuser),
            session_locks: AtomicUsize::new(0),
            has_transaction_locks: AtomicBool::new(false),
        }
    }

    /// The usage of each role that has sessions, without its advisory locks.
    pub fn usage(&self) -> UsageByRole {
        let mut usage = self.ledger.usage();
        for (role, threads) in self.gate.lock().roles() {
            let of_role = usage.entry(role).or_default();
            of_role.active_statements = threads.running;
            of_role.queued_statements = threads.queued;
            of_role.blocked_statements = threads.parked;
        }
        usage
    }

    /// The number of statements that wait for a thread, and not for their role's own limit.
    pub fn short_of_threads(&self) -> usize {
        self.gate.lock().short_of_threads()
    }
}

/// One session's part of [`Admission`].
pub struct SessionResources {
    pub memory: Arc<SessionMemory>,
    pub threads: Arc<SessionThreads>,
    /// The session-level advisory locks that were taken in this query processor. This field and the
    /// next only decide the session's place in the queue for a thread.
    session_locks: AtomicUsize,
    has_transaction_locks: AtomicBool,
}

impl SessionResources {
    pub fn advisory_locked(&self, for_transaction: bool) {
        if for_transaction {
            self.has_transaction_locks.store(true, Ordering::Relaxed);
        } else {
            self.session_locks.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Records that up to `count` session-level advisory locks were released.
    pub fn advisory_unlocked(&self, count: usize) {
        let held = self.session_locks.load(Ordering::Relaxed);
        self.session_locks.store(held.saturating_sub(count), Ordering::Relaxed);
    }

    pub fn holds_advisory_locks(&self) -> bool {
        self.session_locks.load(Ordering::Relaxed) > 0
            || self.has_transaction_locks.load(Ordering::Relaxed)
    }

    pub fn transaction_ended(&self) {
        self.has_transaction_locks.store(false, Ordering::Relaxed);
    }
}
