//! The workload and checker for waiting for row and table locks, cancellation and deadlocks.
//!
//! Each node runs the real lock table, router and client. Its [sessions](session) lock a few keys in
//! any order, wait, time out, are cancelled and commit. They write each request to a [`History`], which
//! the [`verdict`] checks.
//!
//! Checks: K2, K4

mod history;
mod link;
pub(crate) mod scenarios;
mod session;
mod verdict;

use std::sync::Arc;

use coordination::waits::{Detector, Host, Mutation};
use locks::Client;
use parking_lot::Mutex;
use protocol::transaction::DecidedTransaction;
use tokio::runtime::Handle;

use self::history::{History, Recorder};
use self::link::Link;
use self::session::Session;
use super::{Bug, Subject, Workload, lock_service};
use crate::fibers;
use crate::node::{Node, Setup};
use crate::trace::Trace;

pub const SUBJECT: Subject =
    Subject { name: "waits", bugs: BUGS, marks: MARKS, new: || Arc::new(Record::default()) };

const MARKS: &[&str] = &[
    "waits: granted after a wait",
    "waits: granted after a change of leader",
    "waits: deadlock",
    "waits: timed out",
    "waits: cancelled",
    "waits: late request refused",
    "waits: released with a commit",
];

const BUGS: &[Bug] = &[
    Bug {
        description: "a cancelled lock request stays in its queue",
        plan: "waits:calm",
        fault: "Released lock",
        inject: || Mutation::KeepCancelled.inject(),
    },
    Bug {
        description: "a released lock goes to the newest waiter",
        plan: "waits:calm",
        fault: "Queue order",
        inject: || locks::Mutation::GrantNewest.inject(),
    },
    Bug {
        description: "a lock table does not wake its waiters",
        plan: "waits:calm",
        fault: "Late grant",
        inject: || locks::Mutation::ForgetWake.inject(),
    },
    Bug {
        description: "nobody searches for deadlocks",
        plan: "waits:calm",
        fault: "Liveness: the workload `waits`",
        inject: || Mutation::NoSearch.inject(),
    },
    Bug {
        description: "a waiter does not move ahead to end a deadlock of queues",
        plan: "waits:calm",
        fault: "Liveness: the workload `waits`",
        inject: || Mutation::NoOvertaking.inject(),
    },
    Bug {
        description: "each member of a deadlock is a victim",
        plan: "waits:calm",
        fault: "Victim",
        inject: || locks::Mutation::KeepVictims.inject(),
    },
];

/// The first of this workload's streams of random numbers.
const STREAM: u64 = 60;

#[derive(Default)]
struct Record {
    history: Arc<Mutex<History>>,
    /// Each running session holds a clone.
    sessions: Arc<()>,
}

/// The sessions of this workload take no advisory locks.
struct WithoutAdvisoryLocks;

impl Host for WithoutAdvisoryLocks {
    fn advisory_blockers(&self, _: i32) -> Vec<i32> {
        Vec::new()
    }

    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        work();
    }
}

impl Workload for Record {
    fn start_without_sessions(self: Arc<Self>, node: &Arc<Node>, setup: &Setup) {
        lock_service::connect(node, setup);
        runtime::spawn(Recorder::new(&self.history, setup).watch(node.clone()));
    }

    fn start(self: Arc<Self>, node: &Arc<Node>, setup: &Setup) {
        self.clone().start_without_sessions(node, setup);
        let recorder = Recorder::new(&self.history, setup);
        let random = Mutex::new(setup.random(STREAM));
        let link = Link { router: lock_service::router(node), recorder: recorder.clone(), random };
        let client = Client::start(Arc::new(link));
        let detector = Detector::new(client.clone(), Arc::new(WithoutAdvisoryLocks));
        let count = if node.plan.node_count > 4 { 3 } else { 4 };
        for number in 1..=count {
            let mut session = Session {
                node: node.clone(),
                recorder: recorder.clone(),
                client: client.clone(),
                detector: detector.clone(),
                random: setup.random(STREAM + number),
            };
            let running = self.sessions.clone();
            fibers::spawn(&Handle::current(), move || {
                match number == count {
                    true => fibers::block_on(session.probe()),
                    false => fibers::block_on(session.run()),
                }
                drop(running);
            });
        }
    }

    fn is_finished(&self, _: &[u64]) -> bool {
        Arc::strong_count(&self.sessions) == 1
    }

    fn judge(&self, _: &[DecidedTransaction], trace: &Trace) {
        verdict::judge(&self.history.lock(), trace);
    }
}
