//! Tracks the sessions of this node that depend on the node's advisory lock lease. A state machine
//! without I/O.

use std::collections::HashMap;

use locks::advisory::Counts;
use protocol::{Timestamp, TransactionId};

use crate::services::advisory::lease::Lease;

/// A session that depends on the node's advisory lock lease. It holds an advisory lock, waits for
/// one, or may still be listed in a lock's system row.
#[derive(Clone, Copy, Debug, Default)]
pub struct LeasedSession {
    /// The epoch of the node's lease at the time when the session took its advisory locks. The node
    /// starts a new epoch whenever its lease has lapsed.
    pub epoch: u64,
    /// The number of the session's advisory lock acquisitions that it has not released, summed over
    /// all locks. An acquisition that is still waiting counts too.
    pub locks: Counts,
    /// The number of the session's commits that were submitted and may still take effect.
    pub undecided_commits: u32,
    /// When the session last requested a lock, or its locks moved to the cluster.
    pub requested_at: Timestamp,
}

impl LeasedSession {
    /// Whether the commit `id` began after the session's last lock request. An earlier one belongs to a
    /// transaction whose COMMIT was interrupted, and that a child process is still resubmitting. It
    /// must not release the locks of a later transaction.
    pub fn precedes(&self, id: TransactionId) -> bool {
        // A commit id is a UUIDv7, whose first 48 bits are the cluster time in milliseconds.
        id.0.as_u128() >> 80 >= u128::from(self.requested_at.0 / 1_000_000)
    }
}

/// The node's advisory lock lease, and the sessions that hold locks under it, by process id.
#[derive(Default)]
pub struct LeasedSessions {
    lease: Option<Lease>,
    sessions: HashMap<i32, LeasedSession>,
    has_renewer: bool,
    /// Whether a session has registered since the last renewal.
    was_used: bool,
}

impl LeasedSessions {
    pub fn valid_lease(&self, now: Timestamp) -> Option<Lease> {
        self.lease.filter(|lease| lease.is_valid(now))
    }

    pub fn renewed(&mut self, lease: Lease) {
        self.lease = Some(lease);
    }

    pub fn get(&self, process_id: i32) -> Option<LeasedSession> {
        self.sessions.get(&process_id).copied()
    }

    pub fn process_ids(&self) -> Vec<i32> {
        self.sessions.keys().copied().collect()
    }

    /// Registers a session before it takes a lock, and updates its lock counts with `count`. A
    /// session that is already registered keeps its lease epoch, even if that lease has lapsed.
    pub fn enter(
        &mut self,
        process_id: i32,
        epoch: u64,
        count: impl FnOnce(&mut LeasedSession),
    ) -> LeasedSession {
        self.was_used = true;
        let holder = self
            .sessions
            .entry(process_id)
            .or_insert(LeasedSession { epoch, ..LeasedSession::default() });
        count(holder);
        *holder
    }

    /// Applies `change` to a session's counts. A session that is left without locks is removed,
    /// because it no longer depends on the lease.
    pub fn update(&mut self, process_id: i32, change: impl FnOnce(&mut LeasedSession)) {
        let Some(holder) = self.sessions.get_mut(&process_id) else { return };
        change(holder);
        if holder.locks.is_zero() {
            self.sessions.remove(&process_id);
        }
    }

    pub fn remove(&mut self, process_id: i32) -> Option<LeasedSession> {
        self.sessions.remove(&process_id)
    }

    /// The sessions that have lost their advisory locks because the node lost its lease. They stay
    /// registered until they end, so that their commits keep being refused.
    pub fn lost(&self, now: Timestamp) -> Vec<i32> {
        let epoch = self.valid_lease(now).map(|lease| lease.epoch);
        let lost = self.sessions.iter().filter(|(_, holder)| Some(holder.epoch) != epoch);
        lost.map(|(process_id, _)| *process_id).collect()
    }

    /// Whether the caller must start the task that renews the lease.
    pub fn claim_renewer(&mut self) -> bool {
        !std::mem::replace(&mut self.has_renewer, true)
    }

    /// Whether the task that renews the lease must continue. It must continue while any session is
    /// registered. It also continues between short locks, so that they need not wait for a renewal.
    /// After it has stopped, the next session to register starts a new task.
    pub fn keeps_renewer(&mut self) -> bool {
        self.has_renewer = std::mem::take(&mut self.was_used) || !self.sessions.is_empty();
        self.has_renewer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn second(number: u64) -> Timestamp {
        Timestamp(number * 1_000_000_000)
    }

    #[test]
    fn commit_that_began_before_an_advisory_lock_request_does_not_release_the_lock() {
        let session = LeasedSession { requested_at: second(10), ..LeasedSession::default() };
        for (began, releases) in [(9, false), (10, true), (11, true)] {
            let mut attempts = commit::new_commit_id(second(began)).attempts();
            assert!(attempts.all(|id| session.precedes(id) == releases), "{began}");
        }
    }

    #[test]
    fn advisory_locks_are_permanently_lost_when_the_node_lease_expires() {
        let mut holders = LeasedSessions::default();
        holders.renewed(Lease { epoch: 1, until: second(10) });
        for process_id in [5, 6] {
            holders.enter(process_id, 1, |holder| holder.locks.session += 1);
        }
        holders.update(6, |holder| holder.locks.session -= 1);
        assert!(holders.lost(second(7)).is_empty());
        assert_eq!(holders.lost(second(9)), [5]);
        holders.renewed(Lease { epoch: 2, until: second(30) });
        assert_eq!(holders.enter(5, 2, |holder| holder.locks.session += 1).epoch, 1);
        assert_eq!(holders.enter(6, 2, |holder| holder.locks.session += 1).epoch, 2);
        assert_eq!(holders.lost(second(20)), [5]);
    }
}
