//! Advisory locks: in memory on a single node ([`LocalLocks`]), and in system rows under a lease in a
//! cluster ([`ClusterLocks`]). The `locks` crate has the rule for granting one lock.
//!
//! | module | job |
//! | --- | --- |
//! | `local` | the locks of a single node |
//! | `cluster` | taking and releasing a lock in a cluster, and the terms of its holder's commits |
//! | `change` | one small transaction on a lock's rows |
//! | `rows` | those rows, and their conflict classes |
//! | `lease` | the node's lease, and the fences that stop the commits of a former holder |
//! | `renewal` | keeps that lease, and ends the sessions that have lost it |
//! | `sessions` | what each session of the node holds |
//! | `queues` | wakes the node's waiters when the rows change |
//! | `deadlock` | finds deadlocks, and chooses their victims |
//! | `horizon` | how recent the reads after a lock must be |

mod change;
mod cluster;
mod deadlock;
mod horizon;
mod lease;
mod local;
mod mutation;
mod queues;
mod renewal;
mod rows;
mod sessions;

use std::pin::pin;

use futures::future::{Either, LocalBoxFuture, select};
use locks::advisory::{Mode, ReentrantLock, Scope};
use serde::{Deserialize, Serialize};
use types::{Oid, SqlResult};

pub use cluster::{ClusterLocks, CommitTerms};
pub use horizon::LockHorizon;
pub use lease::{is_fence, lost};
pub use local::{Attempt, LocalLocks};
pub use mutation::Mutation;

pub const ALL_SCOPES: &[Scope] = &[Scope::Session, Scope::Transaction];

pub type Lock = ReentrantLock<LockOwner>;

/// Identifies a session that holds or waits for advisory locks. This value is stored in the system
/// rows of those locks. `epoch` identifies the node's lease under which the session took the locks;
/// each new lease has a new epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LockOwner {
    pub node: u32,
    pub epoch: u64,
    pub process_id: i32,
}

/// Identifies a lock, by the columns of `pg_locks`. Each database has its own keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct LockName {
    pub database: Oid,
    pub class: u32,
    pub object: u32,
    pub part: i16,
}

/// One acquisition of a lock, which a session requests or releases.
#[derive(Clone, Copy, Debug)]
pub struct Acquisition {
    pub process_id: i32,
    pub name: LockName,
    pub mode: Mode,
    pub scope: Scope,
}

/// Which of the sessions that block a waiter are wanted.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Blockers {
    /// The conflicting holders and the conflicting waiters ahead, as `pg_blocking_pids` shows them.
    Direct,
    /// The holders for which it waits, directly or through the queue. A search for deadlocks needs no
    /// others, and so does not visit the whole queue.
    Holders,
}

impl Blockers {
    pub fn of(self, lock: &Lock, waiter: LockOwner) -> Vec<LockOwner> {
        match self {
            Blockers::Direct => lock.blockers_of(waiter),
            Blockers::Holders if !lock.is_blocked(waiter) => Vec::new(),
            Blockers::Holders => {
                let holders = lock.holders().iter().map(|held| held.owner);
                holders.filter(|holder| *holder != waiter).collect()
            }
        }
    }
}

/// The statement that requests a lock.
pub trait Requester {
    /// Fails if the statement was cancelled or has timed out.
    fn check(&self) -> SqlResult<()>;

    /// Resolves when [`Requester::check`] may fail, also if the cause precedes the first poll.
    fn signalled(&self) -> LocalBoxFuture<'_, ()>;

    /// Called when the request begins to wait for another session.
    fn begin_wait(&self) -> SqlResult<()>;

    /// Whether [`Requester::begin_wait`] was called.
    fn has_begun(&self) -> bool;
}

/// Awaits `work`, and drops it if `requester` is interrupted first.
pub async fn unless_interrupted<T>(
    requester: &dyn Requester,
    work: impl Future<Output = SqlResult<T>>,
) -> SqlResult<T> {
    let mut work = pin!(work);
    loop {
        let signalled = requester.signalled();
        requester.check()?;
        if let Either::Left((result, _)) = select(work.as_mut(), signalled).await {
            return result;
        }
    }
}
