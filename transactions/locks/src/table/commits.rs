//! Releases a transaction's locks with its commit, so that a distant session need not wait a round
//! trip for the release.
//!
//! The session tells the lock table the id of its commit, and only then lets its client see the
//! reply to COMMIT. That reply may still come before this node learns of the commit. So a lock whose
//! holder is committing does not simply count as busy:
//!
//! | this node knows | a request that queues | any other request |
//! | --- | --- | --- |
//! | that the commit is durable | the lock is free | the same |
//! | that it has decided the commit, at a timestamp that may be past | releases the lock | the same |
//! | the same, at a later timestamp | releases the lock | the lock is busy: no client has seen the commit |
//! | nothing | queues | waits until it knows more, or the session releases the lock |
//!
//! The next holder reads only when its storage has reached the commit's timestamp, and so sees the
//! commit if and only if it became durable.
//!
//! Upholds: K2

use bytes::Bytes;
use protocol::{Timestamp, TransactionId};

use super::{Claim, LockTable};
use crate::message::{Owner, Request};
use crate::mode::Mode;

/// A commit that will release the locks with sequence numbers below `before`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Commit {
    id: TransactionId,
    before: u64,
    /// The value of [`LockTable::commits_announced`] before this one.
    number: u64,
    decided_at: Option<Timestamp>,
}

/// Which commits may have been acknowledged when a request arrived.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival {
    /// The latest time that any clock may have shown.
    pub latest: Timestamp,
    pub commits_announced: u64,
}

impl LockTable {
    /// Makes [`LockTable::committed`] release the session's locks with sequence numbers below
    /// `before`. They stay held if the transaction `id` does not commit.
    pub fn release_with_commit(&mut self, owner: Owner, before: u64, id: TransactionId) {
        let Some(all) = self.leases.get_mut(owner) else { return };
        if all.commit.is_none_or(|known| known.before <= before && known.id != id) {
            all.commit =
                Some(Commit { id, before, number: self.commits_announced, decided_at: None });
            self.commits_announced += 1;
        }
        self.commits.insert(id, (owner, before));
    }

    pub(crate) fn commits_announced(&self) -> u64 {
        self.commits_announced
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
    /// that the grant travels while the entry is replicated.
    ///
    /// Without a waiter the locks stay, so that SKIP LOCKED skips the rows instead of waiting for storage.
    pub fn decided(&mut self, id: TransactionId, tau_commit: Timestamp) {
        let owner = self.commits.get(&id).map(|(owner, _)| *owner);
        let Some(all) = owner.and_then(|owner| self.leases.get_mut(owner)) else { return };
        if let Some(commit) = all.commit.as_mut().filter(|commit| commit.id == id) {
            commit.decided_at = Some(tau_commit);
        }
        let is_awaited = |key: &Bytes| self.locks.get(key).is_some_and(|one| !one.queue.is_empty());
        if all.held.iter().any(|held| is_awaited(&held.key)) {
            self.committed(id, tau_commit);
        }
    }

    /// The commit that will release the oldest lock of `owner`, if there is one.
    fn commit_of(&self, owner: Owner) -> Option<Commit> {
        let all = self.leases.get(owner)?;
        let oldest = all.held.first()?;
        all.commit.filter(|commit| oldest.sequence < commit.before)
    }

    /// Whether `owner` is committing, and this node knows nothing of the outcome.
    pub(crate) fn is_undecided(&self, owner: Owner) -> bool {
        self.commit_of(owner).is_some_and(|commit| commit.decided_at.is_none())
    }

    /// Looks at the holders that keep `owner` from locking `key` in `mode`. If all their commits may
    /// have been acknowledged at `arrival`, releases those that are decided, and returns one of the others.
    pub(crate) fn pass_commits(
        &mut self,
        owner: Owner,
        (key, mode): (&Bytes, Mode),
        arrival: Arrival,
    ) -> Option<Owner> {
        let commit_of = |held: &Claim| {
            let commit = self.commit_of(held.owner).filter(|commit| {
                held.sequence < commit.before
                    && commit.number < arrival.commits_announced
                    && commit.decided_at.is_none_or(|tau_commit| tau_commit <= arrival.latest)
            });
            Some((held.owner, commit?))
        };
        let holders = self.locks.get(key)?.holders_against(owner, mode);
        let mut undecided = None;
        for (holder, commit) in holders.map(commit_of).collect::<Option<Vec<_>>>()? {
            match commit.decided_at {
                Some(tau_commit) => self.committed(commit.id, tau_commit),
                None => undecided = Some(holder),
            }
        }
        undecided
    }

    /// The request that tells another lock table of the commit of `owner`, if it is committing.
    pub(crate) fn announcement_of_commit(&self, owner: Owner) -> Option<Request> {
        let Commit { id, before, .. } = self.commit_of(owner)?;
        Some(Request::ReleaseWithCommit { owner, before, id })
    }

    pub(super) fn forget_ended_commits(&mut self) {
        let leases = &self.leases;
        self.commits.retain(|_, (owner, before)| {
            let oldest = leases.get(*owner).and_then(|all| all.held.first());
            oldest.is_some_and(|held| held.sequence < *before)
        });
    }
}
