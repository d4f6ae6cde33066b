//! The workload and checker for delivery of notifications.
//!
//! Each node has a sender and a listener. The listener runs LISTEN and UNLISTEN in transactions that may
//! fail, stays busy for a while, and disconnects. In the end it listens on every channel until it has heard
//! its own last commit. The [`verdict`] compares what it has heard with the journals.
//!
//! Checks: N1

pub(crate) mod scenarios;
mod sessions;
mod verdict;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use commit::Committer;
use coordination::notifications::{Host, Mutation, Notifications};
use parking_lot::Mutex;
use protocol::Timestamp;
use protocol::storage::ReadStorage;
use protocol::transaction::DecidedTransaction;
use runtime::Clock;
use tokio::runtime::Handle;

use self::sessions::Client;
use super::{Bug, Subject, Workload};
use crate::fibers;
use crate::node::{Node, Setup};
use crate::trace::Trace;

pub const SUBJECT: Subject = Subject {
    name: "notifications",
    bugs: BUGS,
    marks: &[HEARD_LATE, UNLISTEN_FAILED],
    new: || Arc::new(Shared::default()),
};

const HEARD_LATE: &str = "notifications: heard a second after the commit";
const UNLISTEN_FAILED: &str = "notifications: UNLISTEN rolled back";

const BUGS: &[Bug] = &[
    Bug {
        description: "a notification is delivered before its commit is past",
        plan: "notifications:clocks",
        fault: "Notification early",
        inject: || Mutation::DeliverBeforePast.inject(),
    },
    Bug {
        description: "UNLISTEN takes effect before its commit",
        plan: "notifications:calm",
        fault: "Notification lost",
        inject: || Mutation::UnlistenBeforeCommit.inject(),
    },
    Bug {
        description: "a node that catches up skips old notifications",
        plan: "notifications:network",
        fault: "Notification lost",
        inject: || Mutation::SkipOldCommits.inject(),
    },
];

const CHANNELS: [&str; 3] = ["a", "b", "c"];

/// A notification: the number of its transaction, and its place in that.
type Sent = (u64, usize);

/// The time during which a session listened on a channel.
struct Subscription {
    channel: &'static str,
    /// The oldest snapshot that a query after LISTEN could get.
    visible: Timestamp,
    /// How many notifications the session had heard at UNLISTEN; `None` if it never ran that.
    ended_after: Option<usize>,
}

struct Heard {
    sent: Sent,
    /// The oldest snapshot that the next query could get.
    visible: Timestamp,
    watermark: Timestamp,
}

#[derive(Default)]
struct Session {
    node: u64,
    subscriptions: Vec<Subscription>,
    heard: Vec<Heard>,
}

#[derive(Default)]
struct Record {
    /// The channels that each transaction has tried to notify.
    sent: BTreeMap<u64, Vec<&'static str>>,
    sessions: Vec<Session>,
    audited: BTreeSet<u64>,
}

#[derive(Default)]
struct Shared(Arc<Mutex<Record>>);

impl Host for Node {
    fn storage(&self) -> &dyn ReadStorage {
        &*self.rows
    }

    fn committer(&self) -> &Arc<Committer> {
        &self.committer
    }

    fn clock(&self) -> &dyn Clock {
        &**self.member.clock()
    }

    fn others_commit(&self) -> bool {
        self.member.membership().is_multi_node()
    }
}

impl Shared {
    /// Starts the node's delivery of notifications. Returns a sender and a listener.
    fn connect(&self, node: &Arc<Node>) -> [Client; 2] {
        let notifications = Arc::new(Notifications::default());
        let subscribed_at = node.member.subscribe(Arc::<Notifications>::downgrade(&notifications));
        let task = notifications.clone().start(node.clone(), subscribed_at);
        fibers::spawn(&Handle::current(), || fibers::block_on(task));
        [150, 151].map(|stream| Client {
            node: node.clone(),
            setup: Setup::clone(&node.setup),
            notifications: notifications.clone(),
            record: self.0.clone(),
            random: node.setup.random(stream),
        })
    }
}

impl Workload for Shared {
    fn start(self: Arc<Self>, node: &Arc<Node>, _: &Setup) {
        let [mut sender, mut listener] = self.connect(node);
        fibers::spawn(&Handle::current(), move || sender.send_until_ending());
        fibers::spawn(&Handle::current(), move || listener.listen_and_audit());
    }

    fn is_finished(&self, nodes: &[u64]) -> bool {
        let record = self.0.lock();
        nodes.iter().all(|node| record.audited.contains(node))
    }

    fn judge(&self, committed: &[DecidedTransaction], trace: &Trace) {
        verdict::judge(&self.0.lock(), committed, trace);
    }
}
