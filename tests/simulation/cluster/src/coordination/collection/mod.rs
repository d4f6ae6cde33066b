//! The workload and checker for lock collection. Sessions lock rooms, and then read, as a trigger that
//! guards a booking does. That read must include the commit of each earlier holder of the room.
//!
//! Checks: K1, K3

pub(crate) mod scenarios;
mod session;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coordination::collection::Mutation;
use parking_lot::Mutex;
use protocol::transaction::DecidedTransaction;
use protocol::{Timestamp, TransactionId};
use tokio::runtime::Handle;

use self::session::Session;
use super::{Bug, Subject, Workload, lock_service};
use crate::fibers;
use crate::node::{Node, Setup};
use crate::trace::Trace;

pub const SUBJECT: Subject =
    Subject { name: "collection", bugs: BUGS, marks: MARKS, new: || Arc::new(Record::default()) };

const MARKS: &[&str] = &[
    "collection: confirmed",
    "collection: not confirmed",
    "collection: cancelled",
    "collection: deleted row released",
    "collection: optimistic holder refused",
];

const BUGS: &[Bug] = &[
    Bug {
        description: "collected locks are confirmed without their claims",
        plan: "collection:calm",
        fault: "K1: validation",
        inject: || Mutation::SkipValidation.inject(),
    },
    Bug {
        description: "a lock leaves no claim",
        plan: "collection:calm",
        fault: "K3",
        inject: || Mutation::LockWithoutClaim.inject(),
    },
];

/// How a transaction has held its rooms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Locking,
    /// Only the lock service knows of its locks, as of the rows that an exclusion constraint announces.
    /// It runs only where no lock is lost.
    WithoutClaims,
    Optimistic,
}

/// A transaction that has been submitted.
struct Holder {
    kind: Kind,
    rooms: Vec<u8>,
    /// The snapshot of its read after the locks.
    read_at: Timestamp,
    /// It has released its locks without knowing its outcome.
    is_in_doubt: bool,
}

#[derive(Default)]
struct Record {
    holders: Mutex<BTreeMap<TransactionId, Holder>>,
    /// The commits that have failed the validation of a transaction which had lost no lock.
    winners: Mutex<BTreeSet<TransactionId>>,
    /// Each running session holds a clone.
    sessions: Arc<()>,
}

impl Workload for Record {
    fn start_without_sessions(self: Arc<Self>, node: &Arc<Node>, setup: &Setup) {
        lock_service::connect(node, setup);
    }

    fn start(self: Arc<Self>, node: &Arc<Node>, setup: &Setup) {
        let session = Session::new(node, setup, self);
        fibers::spawn(&Handle::current(), move || session.run());
    }

    fn is_finished(&self, _: &[u64]) -> bool {
        Arc::strong_count(&self.sessions) == 1
    }

    fn judge(&self, committed: &[DecidedTransaction], trace: &Trace) {
        let holders = self.holders.lock();
        let known =
            committed.iter().filter_map(|one| Some((one.tau_commit, holders.get(&one.id)?)));
        let committed: Vec<(Timestamp, &Holder)> = known.collect();
        for (end, holder) in &committed {
            let missed = committed.iter().filter(|(tau, _)| holder.read_at < *tau && tau < end);
            for (tau, other) in missed {
                let Some(room) = holder.rooms.iter().find(|room| other.rooms.contains(room)) else {
                    continue;
                };
                let has = |kind| holder.kind == kind || other.kind == kind;
                if has(Kind::WithoutClaims) && (holder.is_in_doubt || other.is_in_doubt) {
                    continue;
                }
                let guarantee = if has(Kind::Optimistic) { "K3" } else { "K1" };
                trace.fault(format!(
                    "{guarantee}: a read at {} under the lock of room {room} misses the commit at {tau}",
                    holder.read_at
                ));
            }
        }
        for id in self.winners.lock().iter() {
            if holders.get(id).is_some_and(|one| one.kind == Kind::Locking && !one.is_in_doubt) {
                trace.fault(format!("K1: validation fails on the earlier holder {}", id.0));
            }
        }
    }
}
