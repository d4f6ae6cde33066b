//! The workload and checker for blocks of sequence values.
//!
//! The sessions of each node draw from a plain sequence and from an ordered one, in statements that fetch
//! values ahead, take locks and time out. They also alter the sequences, and set them to unused *eras* of
//! values. The nodes often disagree about the allocator. The [`verdict`] compares the values with the true
//! times of their calls.
//!
//! Checks: K1, Q1, Q2

mod host;
pub(crate) mod scenarios;
mod session;
mod verdict;

use std::sync::Arc;

use coordination::sequences::{Definition, Mutation, Sequence};
use parking_lot::Mutex;
use protocol::transaction::DecidedTransaction;
use tokio::runtime::Handle;
use types::Oid;

use self::host::Sequences;
use self::session::Session;
use super::{Bug, Subject, Workload};
use crate::fibers;
use crate::node::{Node, Setup};
use crate::trace::Trace;

pub const SUBJECT: Subject = Subject {
    name: "sequences",
    bugs: BUGS,
    marks: &[FORWARDED, UNANSWERED, SET, TIMED_OUT],
    new: || Arc::new(Shared::default()),
};

const FORWARDED: &str = "sequences: served by another node";
const UNANSWERED: &str = "sequences: the allocator did not answer";
const SET: &str = "sequences: set";
const TIMED_OUT: &str = "sequences: a call timed out";

const fn bug(
    description: &'static str,
    plan: &'static str,
    fault: &'static str,
    inject: fn(),
) -> Bug {
    Bug { description, plan, fault, inject }
}

const BUGS: &[Bug] = &[
    bug("reservations of sequence values do not conflict", "sequences:regions", REPEATED, || {
        Mutation::ReserveWithoutConflict.inject();
    }),
    bug("a node continues a block that is not the newest", "sequences:calm", REPEATED, || {
        Mutation::ContinueOlderBlock.inject();
    }),
    bug("sequence values are given back behind later ones", "sequences:calm", REPEATED, || {
        Mutation::GiveBackBehindOthers.inject();
    }),
    bug("a block outlives setval", "sequences:calm", OUTDATED, || Mutation::IgnoreEpoch.inject()),
    bug("ordered values come from an older block", "sequences:calm", UNORDERED, || {
        Mutation::ServeOlderBlock.inject();
    }),
    bug("fetched sequence values outlive a lock", "sequences:calm", UNORDERED, || {
        Mutation::KeepValuesAcrossLock.inject();
    }),
];

const REPEATED: &str = "Sequence value repeated";
const OUTDATED: &str = "Sequence value from before setval";
const UNORDERED: &str = "Sequence value out of order";

const PLAIN: Oid = 9_001;
const ORDERED: Oid = 9_002;
/// Each `setval` begins an era of this many values, which no other has.
const ERA: i64 = 1 << 40;

fn sequence(oid: Oid, generation: u64) -> Sequence<'static> {
    let definition = Definition {
        start: 1,
        increment: 1,
        minimum: 1,
        maximum: i64::MAX,
        cache: 1,
        generation,
        ..Definition::default()
    };
    Sequence { oid, name: "s", definition }
}

/// A call that has returned.
#[derive(Clone, Copy, Debug)]
struct Call {
    node: u64,
    sequence: Oid,
    value: i64,
    /// The call must follow all that had ended before this true time.
    began: u64,
    ended: u64,
}

#[derive(Default)]
struct Record {
    drawn: Vec<Call>,
    set: Vec<Call>,
    last_era: i64,
    /// The node that has just used a sequence, if its client goes on with it at once on another node.
    moves_from: Option<(u64, Oid)>,
    /// The generation of both definitions, which ALTER SEQUENCE increments.
    generation: u64,
    /// The nodes that have drawn from both sequences after the last fault.
    audited: Vec<u64>,
    has_true_clocks: bool,
}

#[derive(Default)]
struct Shared(Arc<Mutex<Record>>);

impl Workload for Shared {
    fn start(self: Arc<Self>, node: &Arc<Node>, setup: &Setup) {
        self.0.lock().has_true_clocks = !node.plan.clocks_beyond;
        let sequences = Sequences::start(node, setup.random(160));
        for stream in [161, 162] {
            let (sequences, record) = (sequences.clone(), self.0.clone());
            let mut session = Session::new(sequences, setup.clone(), record, setup.random(stream));
            fibers::spawn(&Handle::current(), move || {
                session.run();
                if stream == 161 {
                    session.audit();
                }
            });
        }
    }

    fn is_finished(&self, nodes: &[u64]) -> bool {
        let record = self.0.lock();
        nodes.iter().all(|node| record.audited.contains(node))
    }

    fn judge(&self, _: &[DecidedTransaction], trace: &Trace) {
        verdict::judge(&self.0.lock(), trace);
    }
}
