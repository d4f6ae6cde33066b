//! The workload and checker for DDL leases and barriers.
//!
//! [Sessions](session) write one table, or take its lease and change its definition. Some of those
//! disconnect at any step, and some stay idle in their transaction for good. The [`verdict`] takes the
//! commits and the leases from the journals.
//!
//! Checks: K6

mod session;
mod verdict;

use std::sync::Arc;

use coordination::barriers::Mutation;
use parking_lot::Mutex;
use protocol::transaction::DecidedTransaction;
use protocol::{Timestamp, TransactionId};
use tokio::runtime::Handle;
use uuid::Uuid;

use self::session::Session;
use super::lock_rows::SimulatedHost;
use super::{Bug, Subject, Workload};
use crate::fibers;
use crate::node::{Node, Setup};
use crate::plan::Plan;
use crate::trace::Trace;

pub const SUBJECT: Subject =
    Subject { name: "barriers", bugs: BUGS, marks: MARKS, new: || Arc::new(Barriers::default()) };

const MARKS: &[&str] = &[
    "barriers: writer waited",
    "barriers: writer aborted",
    "barriers: DDL committed",
    "barriers: snapshot stayed",
    "barriers: holder idle",
];

const fn bug(description: &'static str, fault: &'static str, inject: fn()) -> Bug {
    Bug { description, plan: "barriers:calm", fault, inject }
}

const BUGS: &[Bug] = &[
    bug("barriers: a barrier aborts no writer", "Barriers K6: missed", || {
        Mutation::BarrierClaimsNothing.inject();
    }),
    bug("barriers: the snapshot moves past a changed read", "Barriers K6: moved", || {
        Mutation::AdvanceUnvalidated.inject();
    }),
    bug("barriers: writers ignore leases", "Barriers K6: ignored", || {
        Mutation::IgnoreLeases.inject();
    }),
    bug("barriers: a lease never expires", "Barriers K6: waited", || {
        Mutation::IgnoreExpiry.inject();
    }),
    bug("barriers: an idle transaction's lease is renewed", "Barriers K6: renewed", || {
        Mutation::RenewWhileIdle.inject();
    }),
    bug("barriers: a release wakes nobody", "Barriers K6: waited", || {
        Mutation::IgnoreChanges.inject();
    }),
];

const FIRST_RANDOM_STREAM: u64 = 0x70;

/// A transaction that has sent its COMMIT.
struct Transaction {
    id: TransactionId,
    snapshot: Timestamp,
    is_ddl: bool,
}

struct Barrier {
    holder: Uuid,
    /// The snapshot at which the transaction had read the setting, if it had.
    read_at: Option<Timestamp>,
    tau: Timestamp,
}

#[derive(Default)]
struct Record {
    plan: Option<Arc<Plan>>,
    transactions: Vec<Transaction>,
    barriers: Vec<Barrier>,
    /// The holders that became idle for good, each with its node's time.
    idle: Vec<(Uuid, Timestamp)>,
    /// The node's time at the start and the end of each wait for a lease.
    waits: Vec<(Timestamp, Timestamp)>,
    /// Each running session holds a clone.
    sessions: Arc<()>,
}

#[derive(Default)]
struct Barriers(Arc<Mutex<Record>>);

impl Workload for Barriers {
    fn start(self: Arc<Self>, node: &Arc<Node>, setup: &Setup) {
        let (host, waiters) = (SimulatedHost::new(node), Arc::default());
        self.0.lock().plan = Some(node.plan.clone());
        for number in 0..if node.plan.node_count > 4 { 1 } else { 2 } {
            let mut session = Session {
                setup: setup.clone(),
                host: host.clone(),
                waiters: Arc::clone(&waiters),
                record: self.0.clone(),
                random: setup.random(FIRST_RANDOM_STREAM + number),
                idle: Vec::new(),
            };
            fibers::spawn(&Handle::current(), move || session.run());
        }
    }

    fn is_finished(&self, _: &[u64]) -> bool {
        Arc::strong_count(&self.0.lock().sessions) == 1
    }

    fn judge(&self, committed: &[DecidedTransaction], trace: &Trace) {
        verdict::judge(&self.0.lock(), committed, trace);
    }
}
