//! The workload and checker for advisory locks.
//!
//! [Sessions](session) take one or two locks, read the row that each lock guards, and overwrite it
//! without a conflict check if they hold the lock exclusively. So only the locks keep the writers apart.
//! The [`verdict`] replays the lock rows from the journals, and compares them with what the sessions
//! were told.
//!
//! Checks: K1, K2, K4, K5

pub(crate) mod scenarios;
mod session;
mod verdict;

use std::sync::Arc;
use std::time::Duration;

use coordination::advisory::{ClusterLocks, Mutation};
use parking_lot::Mutex;
use protocol::transaction::DecidedTransaction;
use protocol::{Timestamp, TransactionId};
use tokio::runtime::Handle;

use self::session::Session;
use super::lock_rows::SimulatedHost;
use super::{Bug, Subject, Workload};
use crate::fibers;
use crate::node::{Node, Setup};
use crate::trace::Trace;

pub const SUBJECT: Subject =
    Subject { name: "advisory", bugs: BUGS, marks: MARKS, new: || Arc::new(Advisory::default()) };

/// Random sessions seldom deadlock, so [`scenarios::SHARED_DEADLOCK`] requires that case.
const MARKS: &[&str] = &[
    "advisory: granted after a wait",
    "advisory: cancelled",
    "advisory: commit abandoned",
    "advisory: commit refused after the loss of a lock",
    "advisory: lease revoked",
    "advisory: disconnected",
    "advisory: free on another node",
];

const fn bug(description: &'static str, fault: &'static str, inject: fn()) -> Bug {
    Bug { description, plan: "advisory:calm", fault, inject }
}

const BUGS: &[Bug] = &[
    bug("advisory: the snapshot stays before the lock", "Advisory K1", || {
        Mutation::IgnoreHorizon.inject();
    }),
    bug("advisory: a release does not abort an undecided commit", "Advisory K5", || {
        Mutation::ReleaseWithoutFence.inject();
    }),
    bug("advisory: an abandoned commit is submitted again", "Advisory K5", || {
        Mutation::ResubmitAbandoned.inject();
    }),
    Bug {
        plan: "advisory:network",
        ..bug("advisory: a try reads stale rows", "Advisory K2", || {
            Mutation::TryOnStaleRows.inject();
        })
    },
    bug("advisory: a cancelled request forgets its commit", "Advisory K2", || {
        Mutation::ForgetUnknownChange.inject();
    }),
    bug("advisory: a change wakes nobody", "Advisory K4", || Mutation::IgnoreChanges.inject()),
    bug("advisory: the last waiter is served first", "Advisory K4", || {
        Mutation::JumpQueue.inject();
    }),
    bug("advisory: grants do not conflict", "Advisory K5", || Mutation::SkipGrantKey.inject()),
];

const LEASE: Duration = Duration::from_secs(5);
const FIRST_RANDOM_STREAM: u64 = 0x60;

/// A session's dealings with one lock in one transaction.
struct Stake {
    process_id: i32,
    lock: u32,
    /// The node's watermark before the first request.
    requested: Timestamp,
    /// Its watermark after the last grant, and the snapshot at which the lock's row was then read.
    granted: Option<Timestamp>,
    read_at: Option<Timestamp>,
    /// The commit that writes the lock's row.
    commit: Option<TransactionId>,
    /// The watermark when the session was told that it neither holds nor awaits the lock.
    freed: Option<Timestamp>,
}

#[derive(Default)]
struct Record {
    stakes: Vec<Stake>,
    /// The requests that got 40P01: the session, the lock, and the node's watermark afterwards.
    victims: Vec<(i32, u32, Timestamp)>,
    /// Locks that only one session has used, each with its node and the true time when it was freed.
    freed: Vec<(u32, u64, u64)>,
    /// The source of process ids and lock numbers.
    last_number: u32,
    /// Whether a node's background tasks have been frozen.
    has_frozen: bool,
    /// Whether nothing but its holders may delay a lock.
    is_calm: bool,
    /// Each running session holds a clone.
    sessions: Arc<()>,
}

#[derive(Default)]
struct Advisory(Arc<Mutex<Record>>);

impl Workload for Advisory {
    fn start(self: Arc<Self>, node: &Arc<Node>, setup: &Setup) {
        let host = SimulatedHost::new(node);
        let locks = ClusterLocks::new(Arc::<SimulatedHost>::downgrade(&host), LEASE);
        self.0.lock().is_calm = node.plan.mix == "calm";
        let workers = if node.plan.node_count > 4 { 1 } else { 2 };
        for number in 0..=workers {
            let mut session = Session {
                setup: setup.clone(),
                host: host.clone(),
                locks: locks.clone(),
                record: self.0.clone(),
                random: setup.random(FIRST_RANDOM_STREAM + number),
                process_id: 0,
            };
            fibers::spawn(&Handle::current(), move || session.run(number == 0));
        }
    }

    fn is_finished(&self, _: &[u64]) -> bool {
        Arc::strong_count(&self.0.lock().sessions) == 1
    }

    fn judge(&self, committed: &[DecidedTransaction], trace: &Trace) {
        verdict::judge(&self.0.lock(), committed, trace);
    }
}
