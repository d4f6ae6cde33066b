//! Tracks the sessions of this node that depend on the node's advisory lock lease, and what each of
//! them holds. A state machine without I/O.
//!
//! Only its own session changes an owner's entries in a lock's rows. So the node knows what they must
//! be, and a change whose outcome is unknown can be repeated or undone.

use std::collections::{BTreeMap, BTreeSet};

use locks::advisory::{Holdings, Scope};
use protocol::{Timestamp, TransactionId};

use crate::advisory::LockName;
use crate::advisory::lease::Lease;

/// The number of abandoned commits that a node remembers. Each is resubmitted only for some seconds.
const ABANDONED_COMMITS_MAX: usize = 16_384;

/// A session's part in one lock. It exists as long as the lock's rows may list the session.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stake {
    /// The acquisitions that the session was granted, and has not released.
    pub held: Holdings,
    /// Whether a commit was submitted that ends all transaction-level acquisitions. Its write conflicts
    /// with nothing, so a later change must not store any of them again.
    pub is_ending: bool,
    /// Whether a change of the session's entries was submitted, and may still take effect.
    pub is_in_doubt: bool,
}

/// A session that depends on the node's advisory lock lease.
#[derive(Debug, Default)]
pub struct LeasedSession {
    /// The epoch of the node's lease at the time when the session took its advisory locks. The node
    /// starts a new epoch whenever its lease has lapsed.
    pub epoch: u64,
    pub stakes: BTreeMap<LockName, Stake>,
    /// The lock for which the session waits.
    pub awaited: Option<LockName>,
    /// The session's commits that were submitted and may still take effect.
    pub undecided: Vec<TransactionId>,
    /// When the session last requested a lock, or its locks moved to the cluster.
    pub requested_at: Timestamp,
    /// The number of running calls that take or release a lock.
    pub calls: u32,
    /// Whether the session has ended, and its locks are being released.
    pub has_ended: bool,
}

impl LeasedSession {
    /// Whether the commit `id` began after the session's last lock request. An earlier one belongs to a
    /// transaction whose COMMIT was interrupted, and that a child process is still resubmitting. It
    /// must not release the locks of a later transaction.
    fn precedes(&self, id: TransactionId) -> bool {
        // A commit id is a UUIDv7, whose first 48 bits are the cluster time in milliseconds.
        id.0.as_u128() >> 80 >= u128::from(self.requested_at.0 / 1_000_000)
    }

    /// Returns the locks that the commit `id` is to release, at most `limit` of them.
    pub fn begin_commit(&mut self, id: TransactionId, limit: usize) -> Vec<LockName> {
        self.undecided.push(id);
        let limit = if self.precedes(id) { limit } else { 0 };
        let held = self.stakes.iter_mut().filter(|(_, one)| one.held.has_scope(Scope::Transaction));
        let end = |(name, stake): (&LockName, &mut Stake)| {
            stake.is_ending = true;
            *name
        };
        held.take(limit).map(end).collect()
    }

    pub fn held_in(&self, scope: Scope) -> impl Iterator<Item = LockName> {
        let held = self.stakes.iter().filter(move |(_, stake)| stake.held.has_scope(scope));
        held.map(|(name, _)| *name)
    }

    pub fn holds_any(&self) -> bool {
        self.stakes.values().any(|stake| !stake.held.is_empty())
    }

    /// Forgets the session's stake in a lock whose rows are known to agree with it, if it is empty.
    pub fn forget_if_unused(&mut self, name: LockName) {
        if self.stakes.get(&name).is_some_and(|stake| stake.held.is_empty() && !stake.is_in_doubt) {
            self.stakes.remove(&name);
        }
    }
}

/// The node's advisory lock lease, and the sessions that hold locks under it, by process id.
#[derive(Default)]
pub struct LeasedSessions {
    lease: Option<Lease>,
    sessions: BTreeMap<i32, LeasedSession>,
    /// The first attempts of the commits that must not be submitted again, oldest first.
    abandoned: BTreeSet<u128>,
    has_renewer: bool,
    /// Whether a session has registered since the last renewal.
    was_used: bool,
}

fn first_attempt(id: TransactionId) -> u128 {
    id.attempts().map(|attempt| attempt.0.as_u128()).fold(u128::MAX, u128::min)
}

impl LeasedSessions {
    pub fn valid_lease(&self, now: Timestamp) -> Option<Lease> {
        self.lease.filter(|lease| lease.is_valid(now))
    }

    pub fn renewed(&mut self, lease: Lease) {
        self.lease = Some(lease);
    }

    pub fn get(&self, process_id: i32) -> Option<&LeasedSession> {
        self.sessions.get(&process_id)
    }

    pub fn process_ids(&self) -> Vec<i32> {
        let open = self.sessions.iter().filter(|(_, session)| !session.has_ended);
        open.map(|(process_id, _)| *process_id).collect()
    }

    /// Registers a session before it takes a lock. A session that is already registered keeps its
    /// lease epoch, even if that lease has lapsed.
    pub fn enter(&mut self, process_id: i32, epoch: u64) -> &mut LeasedSession {
        self.was_used = true;
        let new = || LeasedSession { epoch, ..LeasedSession::default() };
        self.sessions.entry(process_id).or_insert_with(new)
    }

    /// Applies `change` to a session, if it is registered. A session that is left without stakes and
    /// calls is removed, because it no longer depends on the lease.
    pub fn update<T>(
        &mut self,
        process_id: i32,
        change: impl FnOnce(&mut LeasedSession) -> T,
    ) -> Option<T> {
        let session = self.sessions.get_mut(&process_id)?;
        let result = change(session);
        if session.stakes.is_empty() && session.calls == 0 {
            self.sessions.remove(&process_id);
        }
        Some(result)
    }

    pub fn abandon(&mut self, id: TransactionId) {
        self.abandoned.insert(first_attempt(id));
        if self.abandoned.len() > ABANDONED_COMMITS_MAX {
            self.abandoned.pop_first();
        }
    }

    pub fn is_abandoned(&self, id: TransactionId) -> bool {
        !self.abandoned.is_empty() && self.abandoned.contains(&first_attempt(id))
    }

    /// The sessions that have lost their advisory locks because the node lost its lease. They stay
    /// registered until they end, so that their commits keep being refused.
    pub fn lost(&self, now: Timestamp) -> Vec<i32> {
        let epoch = self.valid_lease(now).map(|lease| lease.epoch);
        let is_lost = |session: &LeasedSession| Some(session.epoch) != epoch && !session.has_ended;
        let lost = self.sessions.iter().filter(|(_, session)| is_lost(session));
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
            holders.enter(process_id, 1).calls += 1;
        }
        holders.update(6, |holder| holder.calls -= 1);
        assert!(holders.lost(second(7)).is_empty());
        assert_eq!(holders.lost(second(9)), [5]);
        holders.renewed(Lease { epoch: 2, until: second(30) });
        assert_eq!(holders.enter(5, 2).epoch, 1);
        assert_eq!(holders.enter(6, 2).epoch, 2);
        assert_eq!(holders.lost(second(20)), [5]);
    }
}
