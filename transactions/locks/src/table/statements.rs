//! The requests that save a distant session round trips: all row locks of a statement at once, a
//! choice among the candidates of SKIP LOCKED, and a release that takes effect with the commit.

use bytes::Bytes;
use protocol::{Timestamp, TransactionId};

use super::{Claim, LockTable};
use crate::message::{Choice, Chosen, Grant, Owner, RowLock, Status, Verdict};
use crate::mode::Mode;

impl LockTable {
    fn holders_against(&self, owner: Owner, wanted: &RowLock) -> impl Iterator<Item = &Claim> {
        let (lock, mode) = (self.locks.get(&wanted.key), wanted.mode);
        lock.into_iter().flat_map(move |lock| lock.conflicting_holders(owner, mode))
    }

    fn is_busy(&self, owner: Owner, wanted: &RowLock) -> bool {
        self.holders_against(owner, wanted).next().is_some()
    }

    fn take(&mut self, owner: Owner, wanted: &RowLock) {
        let claim = Claim { owner, sequence: wanted.sequence, mode: wanted.mode };
        let is_held = self.locks.get(&wanted.key).is_some_and(|lock| lock.holders.contains(&claim));
        if wanted.is_kept && wanted.mode != Mode::Probe && !is_held {
            self.leases.grant(owner, self.lease_end());
            self.hold(claim, &wanted.key);
        }
    }

    /// Takes all `locks` if all are free, and otherwise none. So it cannot cause a deadlock, whatever
    /// their order.
    pub fn acquire_all(&mut self, owner: Owner, locks: &[RowLock]) -> Grant {
        let mut horizon = Timestamp::ZERO;
        if let Some(position) = locks.iter().position(|wanted| self.is_busy(owner, wanted)) {
            return Grant { granted: position, horizon, status: Status::Busy };
        }
        if self.held_bytes >= self.maximum_bytes {
            return Grant { granted: 0, horizon, status: Status::Full };
        }
        for wanted in locks {
            self.take(owner, wanted);
            horizon = horizon.max(self.horizons.of(&wanted.key, wanted.mode));
        }
        Grant { granted: locks.len(), horizon, status: Status::Granted }
    }

    /// Examines the candidates in order, until enough are granted or the table is full.
    pub fn choose(&mut self, choice: &Choice) -> Chosen {
        let verdicts = vec![Verdict::NotExamined; choice.candidates.len()];
        let (mut chosen, mut left) = (Chosen { verdicts, horizon: Timestamp::ZERO }, choice.count);
        for (wanted, verdict) in choice.candidates.iter().zip(&mut chosen.verdicts) {
            if left == 0 || self.held_bytes >= self.maximum_bytes {
                break;
            }
            if self.is_busy(choice.owner, wanted) {
                *verdict = Verdict::Busy;
                continue;
            }
            let horizon = self.horizons.of(&wanted.key, wanted.mode);
            chosen.horizon = chosen.horizon.max(horizon);
            if horizon > choice.since {
                *verdict = Verdict::MayHaveChanged;
                continue;
            }
            self.take(choice.owner, wanted);
            (*verdict, left) = (Verdict::Granted, left - 1);
        }
        chosen
    }

    /// Whether one of the candidates is held by a transaction that has sent its commit.
    pub(crate) fn is_blocked_by_commit(&self, choice: &Choice) -> bool {
        let is_committing = |held: &Claim| {
            self.leases.get(held.owner).is_some_and(|all| held.sequence < all.committing_before)
        };
        let mut candidates = choice.candidates.iter();
        candidates.any(|wanted| self.holders_against(choice.owner, wanted).any(is_committing))
    }

    /// Makes [`LockTable::committed`] release the session's locks with sequence numbers below
    /// `before`. They stay held if the transaction `id` does not commit.
    pub fn release_with_commit(&mut self, owner: Owner, before: u64, id: TransactionId) {
        if let Some(all) = self.leases.get_mut(owner) {
            all.committing_before = all.committing_before.max(before);
            self.commits.insert(id, (owner, before));
        }
    }

    pub(crate) fn awaits_commits(&self) -> bool {
        !self.commits.is_empty()
    }

    /// Reports that the transaction `id` is durable, with the timestamp `tau_commit`.
    pub fn committed(&mut self, id: TransactionId, tau_commit: Timestamp) {
        if let Some((owner, before)) = self.commits.remove(&id) {
            self.release(owner, 0..before, tau_commit);
        }
    }

    /// Reports that this node has decided to commit the transaction `id` at `tau_commit`, and is
    /// appending it to a journal. If a session waits for one of its locks, they are released now, so
    /// that the grant travels while the entry is replicated. That session reads only when its storage has
    /// reached `tau_commit`, and so sees the commit if and only if it became durable.
    ///
    /// Without a waiter the locks stay, so that SKIP LOCKED skips the rows instead of waiting for storage.
    pub fn decided(&mut self, id: TransactionId, tau_commit: Timestamp) {
        let all = self.commits.get(&id).and_then(|(owner, _)| self.leases.get(*owner));
        let is_awaited = |key: &Bytes| self.locks.get(key).is_some_and(|one| !one.queue.is_empty());
        if all.is_some_and(|all| all.held.iter().any(|held| is_awaited(&held.key))) {
            self.committed(id, tau_commit);
        }
    }

    pub(super) fn forget_ended_commits(&mut self) {
        let leases = &self.leases;
        self.commits.retain(|_, (owner, before)| {
            let oldest = leases.get(*owner).and_then(|all| all.held.first());
            oldest.is_some_and(|held| held.sequence < *before)
        });
    }
}
