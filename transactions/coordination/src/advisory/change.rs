//! Changes a session's entries in a lock's rows, with a small transaction.
//!
//! A change is *in doubt* from its submission until its outcome is known, which may be never. The next
//! change of the same entries then writes their row even if it looks right. The two commits conflict,
//! so the earlier one either is seen by the later one or never takes effect. Every edit must therefore
//! give the same result when it is repeated.
//!
//! Upholds: K2

use commit::{CommitFailure, errors, new_commit_id, request_at};
use protocol::transaction::{Refusal, Write};
use protocol::{Timestamp, TransactionId};
use types::{SqlError, SqlResult, sqlstate};

use crate::advisory::cluster::ClusterLocks;
use crate::advisory::sessions::Stake;
use crate::advisory::{Lock, LockName, LockOwner, Mutation, lease, rows};
use crate::lock_rows::Host;

/// How often a change is submitted while its outcome is unknown.
const UNKNOWN_TRIES: usize = 3;

fn is_unknown(error: &SqlError) -> bool {
    error.sqlstate() == sqlstate::TRANSACTION_RESOLUTION_UNKNOWN
}

pub struct Change<'a> {
    pub locks: &'a ClusterLocks,
    pub host: &'a dyn Host,
    pub owner: LockOwner,
    pub name: LockName,
    /// The session's undecided commits that must not take effect after this change.
    pub aborts: &'a [TransactionId],
}

/// An edit as of a snapshot.
struct Prepared<T> {
    tau: Timestamp,
    writes: Vec<Write>,
    result: T,
}

impl Change<'_> {
    /// The session's stake, and whether the session has ended.
    fn stake(&self) -> (Stake, bool) {
        let sessions = self.locks.sessions.lock();
        let session = sessions.get(self.owner.process_id);
        let stake = session.and_then(|session| session.stakes.get(&self.name).copied());
        (stake.unwrap_or_default(), session.is_some_and(|session| session.has_ended))
    }

    pub fn set_doubt(&self, is_in_doubt: bool) {
        self.locks.sessions.lock().update(self.owner.process_id, |session| {
            let stake = session.stakes.entry(self.name).or_default();
            stake.is_in_doubt = is_in_doubt && !Mutation::ForgetUnknownChange.is_active();
        });
    }

    /// `known` is the result of [`Change::stake`] before the first submission.
    fn prepare<T>(
        &self,
        known: (Stake, bool),
        edit: &impl Fn(&mut Lock) -> SqlResult<T>,
    ) -> SqlResult<Prepared<T>> {
        let ((stake, has_ended), owner, name) = (known, self.owner, self.name);
        let (tau, leases, rows) = self.locks.queues.read(self.host, name, owner)?;
        let is_lost = !leases.covers(owner);
        if is_lost && !has_ended {
            return Err(lease::lost());
        }
        let before = rows.lock(|owner| leases.covers(owner));
        let mut lock = before.clone();
        let result = edit(&mut lock)?;
        let fences = !self.aborts.is_empty() && !Mutation::ReleaseWithoutFence.is_active();
        // The entries of an expired lease must be deleted too, because a late renewal may revive it.
        if lock == before && !stake.is_in_doubt && !fences && !is_lost {
            return Ok(Prepared { tau, writes: Vec::new(), result });
        }
        let mut writes = rows.writes(name, &lock);
        if stake.is_in_doubt {
            rows.add_rewrite(name, owner, &mut writes);
        }
        if Mutation::SkipGrantKey.is_active() {
            writes.retain(|write| write.key != rows::grant_key(name));
        }
        writes.extend(leases.revocations());
        writes.extend(fences.then(|| lease::deletion(lease::session_fence(owner))));
        Ok(Prepared { tau, writes, result })
    }

    /// Applies `edit` to the lock, and commits the lock if it has changed. `edit` is called again
    /// whenever that commit is retried.
    pub async fn commit<T>(&self, edit: impl Fn(&mut Lock) -> SqlResult<T>) -> SqlResult<T> {
        let mut tries = 0;
        loop {
            let known = self.stake();
            let prepared = self.prepare(known, &edit)?;
            if prepared.writes.is_empty() {
                return Ok(prepared.result);
            }
            // The rows may be read later than at the transaction's snapshot, which only adds conflicts.
            let make = |_| self.prepare(known, &edit).map(|again| (again.writes, again.result));
            self.set_doubt(true);
            let result = self.host.committer().run_internal_transaction(make).await;
            tries += 1;
            match &result {
                Ok(_) => self.set_doubt(false),
                Err(error) if !is_unknown(error) => self.set_doubt(known.0.is_in_doubt),
                Err(_) if tries < UNKNOWN_TRIES => continue,
                Err(_) => {}
            }
            return result;
        }
    }

    /// Like [`Change::commit`], but returns `None` if the first commit loses to another session's grant
    /// of a conflicting mode. A distant session would lose each retry too.
    pub async fn commit_unless_overtaken<T>(
        &self,
        edit: impl Fn(&mut Lock) -> SqlResult<T>,
    ) -> SqlResult<Option<T>> {
        let known = self.stake();
        if !known.0.is_in_doubt {
            let Prepared { tau, writes, result } = self.prepare(known, &edit)?;
            if writes.is_empty() {
                return Ok(Some(result));
            }
            let request = request_at(new_commit_id(self.host.clock().now().latest), tau, writes);
            self.set_doubt(true);
            let outcome = self.host.committer().commit_visibly(request).await;
            self.set_doubt(matches!(outcome, Err(CommitFailure::Unknown { .. })));
            match outcome {
                Ok(_) => return Ok(Some(result)),
                Err(CommitFailure::Refused(Refusal::Data { key, .. }))
                    if key == rows::grant_key(self.name) =>
                {
                    return Ok(None);
                }
                Err(CommitFailure::Refused(refusal @ Refusal::ReadOnly)) => {
                    return Err(errors::from_refusal(refusal, |_, _| None));
                }
                Err(CommitFailure::Refused(_) | CommitFailure::Unknown { .. }) => {}
            }
        }
        self.commit(edit).await.map(Some)
    }
}
