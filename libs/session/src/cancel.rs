//! Signals to a session from outside: statement cancellation, termination and drain.

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use dashmap::DashMap;
use limits::Retained;
use protocol::node_id::PROCESS_ID_RANGES;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use types::Oid;

const PROCESS_IDS_PER_NODE: i32 = 1_000_000;

/// The range of process ids that a node gives to its client sessions. For example, node 3 uses
/// 3,000,000 to 3,999,999.
pub fn process_ids(node: u32) -> Range<i32> {
    // A node that has lost its data rejoins under a new node id. It keeps the process id range of
    // its original node id, because no other node uses that range.
    let node = protocol::node_id::original(node);
    let range = (node.saturating_sub(1) % PROCESS_ID_RANGES + 1).cast_signed();
    range * PROCESS_IDS_PER_NODE..(range + 1) * PROCESS_IDS_PER_NODE
}

/// The secret that a CancelRequest must carry: 4 bytes in protocol 3.0, 32 in 3.2.
#[derive(Clone, PartialEq, Eq)]
pub struct CancelKey(pub Vec<u8>);

/// Why a session is asked to stop. Of two reasons, the later one in this list applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum StopReason {
    None,
    /// The session is older than its rule's `max_session_age`: it fails with 57P01 at its next
    /// transaction boundary.
    Expiry,
    /// The node is draining: the session fails with 57P01 at its next transaction boundary.
    Drain,
    /// A node shutdown or `pg_terminate_backend`: the session fails with 57P01 immediately.
    Terminate,
    /// The cluster is no longer the primary, and the session has run LISTEN or holds advisory
    /// locks: the session fails with 57P01 immediately.
    Demotion,
}

impl StopReason {
    /// The inverse of `reason as u8`.
    pub fn from_number(number: u8) -> StopReason {
        match number {
            0 => StopReason::None,
            1 => StopReason::Expiry,
            2 => StopReason::Drain,
            3 => StopReason::Terminate,
            4.. => StopReason::Demotion,
        }
    }

    /// Whether this reason also ends a running statement and an open transaction.
    pub fn is_immediate(self) -> bool {
        match self {
            StopReason::Terminate | StopReason::Demotion => true,
            StopReason::None | StopReason::Expiry | StopReason::Drain => false,
        }
    }
}

struct Signals {
    /// The running statement is to be cancelled (57014).
    cancel: AtomicBool,
    stop: AtomicU8,
    /// The session was open when its cluster stopped being the primary.
    has_seen_demotion: AtomicBool,
    /// Wakes the session's task, which then checks the other fields.
    wake: Notify,
}

/// A handle for signalling one live session.
#[derive(Clone)]
pub struct SessionHandle {
    pub process_id: i32,
    key: Arc<CancelKey>,
    signals: Arc<Signals>,
    retained: Retained,
}

impl SessionHandle {
    pub fn key(&self) -> &CancelKey {
        &self.key
    }

    /// The set that keeps the session's anonymous record types (`functions::record_shapes`) alive.
    /// This handle holds the set, so the types stay alive when the session moves to another query
    /// processor in the same process.
    pub fn retained(&self) -> &Retained {
        &self.retained
    }

    /// Asks the running statement, if there is one, to fail with 57014.
    pub fn cancel_statement(&self) {
        self.signals.cancel.store(true, Ordering::SeqCst);
        self.signals.wake.notify_waiters();
    }

    /// Discards a cancellation that arrived while no statement was running.
    pub fn clear_cancel(&self) {
        self.signals.cancel.store(false, Ordering::SeqCst);
    }

    pub fn is_cancelled(&self) -> bool {
        self.signals.cancel.load(Ordering::Relaxed)
    }

    pub fn stop(&self, reason: StopReason) {
        self.signals.stop.fetch_max(reason as u8, Ordering::SeqCst);
        if reason.is_immediate() {
            self.signals.cancel.store(true, Ordering::SeqCst);
        }
        self.signals.wake.notify_waiters();
    }

    pub fn stop_reason(&self) -> StopReason {
        StopReason::from_number(self.signals.stop.load(Ordering::Relaxed))
    }

    /// Resolves on any cancel, stop or wake after this call, even one that precedes the first poll.
    /// Call this before checking the flags, so that no signal is missed.
    pub fn signalled(&self) -> Notified<'_> {
        self.signals.wake.notified()
    }

    /// Wakes a session that is waiting for its client, so that it checks for signals and other
    /// pending work.
    pub fn wake(&self) {
        self.signals.wake.notify_waiters();
    }
}

/// All live sessions of a node, by process id.
#[derive(Default)]
pub struct CancelRegistry {
    sessions: DashMap<i32, SessionHandle>,
    /// The database of each session that has a client.
    databases: DashMap<i32, Oid>,
}

impl CancelRegistry {
    /// Registers a session under a process id that the caller chooses. Returns `None` if the id is
    /// in use.
    pub fn register(&self, process_id: i32, key: CancelKey) -> Option<SessionHandle> {
        let handle = SessionHandle {
            process_id,
            key: Arc::new(key),
            signals: Arc::new(Signals {
                cancel: AtomicBool::new(false),
                stop: AtomicU8::new(0),
                has_seen_demotion: AtomicBool::new(false),
                wake: Notify::new(),
            }),
            retained: Retained::default(),
        };
        match self.sessions.entry(process_id) {
            dashmap::Entry::Occupied(_) => None,
            dashmap::Entry::Vacant(entry) => {
                entry.insert(handle.clone());
                Some(handle)
            }
        }
    }

    /// Records that a client has logged in to a database with this session.
    pub fn logged_in(&self, process_id: i32, database: Oid) {
        self.databases.insert(process_id, database);
    }

    pub fn database_of(&self, process_id: i32) -> Option<Oid> {
        self.databases.get(&process_id).map(|database| *database)
    }

    /// The process ids of the sessions that have a client.
    pub fn clients(&self) -> HashSet<i32> {
        self.databases.iter().map(|entry| *entry.key()).collect()
    }

    pub fn remove(&self, process_id: i32) {
        self.databases.remove(&process_id);
        self.sessions.remove(&process_id);
    }

    pub fn contains(&self, process_id: i32) -> bool {
        self.sessions.contains_key(&process_id)
    }

    pub fn len(&self) -> usize {
        self.sessions.len()
    }

    pub fn is_empty(&self) -> bool {
        self.sessions.is_empty()
    }

    /// Handles a CancelRequest. The key is compared in constant time, and the caller does not learn
    /// whether it matched.
    pub fn cancel(&self, process_id: i32, key: &[u8]) {
        if let Some(session) = self.sessions.get(&process_id) {
            let expected = &session.key.0;
            let same_length = expected.len() == key.len();
            let difference = expected.iter().zip(key).fold(0u8, |sum, (a, b)| sum | (a ^ b));
            if same_length && difference == 0 {
                session.cancel_statement();
            }
        }
    }

    /// Implements `pg_cancel_backend`. Returns whether the session exists.
    pub fn cancel_by_process(&self, process_id: i32) -> bool {
        self.sessions.get(&process_id).is_some_and(|session| {
            session.cancel_statement();
            true
        })
    }

    /// Implements `pg_terminate_backend`. Returns whether the session exists.
    pub fn terminate_by_process(&self, process_id: i32) -> bool {
        self.sessions.get(&process_id).is_some_and(|session| {
            session.stop(StopReason::Terminate);
            true
        })
    }

    pub fn stop_by_process(&self, process_id: i32, reason: StopReason) {
        if let Some(session) = self.sessions.get(&process_id) {
            session.stop(reason);
        }
    }

    /// Records in every session that the cluster has stopped being the primary, and returns the
    /// sessions' process ids.
    pub fn note_demotion(&self) -> Vec<i32> {
        let mut process_ids = Vec::new();
        for session in &self.sessions {
            session.signals.has_seen_demotion.store(true, Ordering::SeqCst);
            process_ids.push(session.process_id);
        }
        process_ids
    }

    pub fn has_seen_demotion(&self, process_id: i32) -> bool {
        self.sessions
            .get(&process_id)
            .is_some_and(|session| session.signals.has_seen_demotion.load(Ordering::SeqCst))
    }

    /// Makes every waiting session check whether it should move.
    pub fn wake_all(&self) {
        self.sessions.iter().for_each(|entry| entry.value().wake());
    }

    pub fn stop_all(&self, reason: StopReason) {
        let handles: HashMap<i32, SessionHandle> =
            self.sessions.iter().map(|entry| (*entry.key(), entry.value().clone())).collect();
        for handle in handles.values() {
            handle.stop(reason);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn session_signal_before_first_poll_is_not_lost() {
        let registry = CancelRegistry::default();
        let handle = registry.register(7, CancelKey(vec![0; 4])).expect("free id");
        for signal in [SessionHandle::wake, SessionHandle::cancel_statement] {
            let signalled = handle.signalled();
            signal(&handle);
            tokio::time::timeout(std::time::Duration::from_secs(30), signalled)
                .await
                .expect("the signal came after the session began to listen");
        }
    }

    #[test]
    fn backend_pid_range_of_a_node_fits_in_a_positive_i32() {
        assert_eq!(process_ids(3), 3_000_000..4_000_000);
        for node in [0, PROCESS_ID_RANGES, PROCESS_ID_RANGES + 1, u32::MAX] {
            let ids = process_ids(node);
            assert!(ids.start > 0 && ids.end < i32::MAX - 100_000, "{node}");
        }
    }

    #[test]
    fn cancel_requires_matching_key() {
        let registry = CancelRegistry::default();
        let handle = registry.register(7, CancelKey(vec![1, 2, 3, 4])).expect("free id");
        assert!(registry.register(7, CancelKey(vec![0; 4])).is_none());
        registry.cancel(7, &[1, 2, 3, 5]);
        registry.cancel(7, &[1, 2, 3]);
        registry.cancel(8, &[1, 2, 3, 4]);
        assert!(!handle.is_cancelled());
        registry.cancel(7, &[1, 2, 3, 4]);
        assert!(handle.is_cancelled());
    }
}
