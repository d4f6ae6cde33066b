//! The workload of the `transit` plan: commits whose rows need seconds on a link, beside small ones.
//!
//! No fault is injected and no two sessions share a key. So while one node leads all journals, every commit
//! must succeed at its first attempt, and its rows must leave its node once. While the leaders are on several
//! nodes, one session goes on committing, and its votes may expire.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use commit::{new_commit_id, request_at};
use protocol::key::{PRIMARY_INDEX, prefix, spread_table};
use protocol::transaction::{ConflictClass, Outcome, Refusal, Write};
use protocol::{JournalId, Timestamp};
use tokio::runtime::Handle;

use crate::fibers::{self, block_on};
use crate::large::Stage;
use crate::node::{Node, Setup};
use crate::random::Random;

/// The events that a campaign of the `transit` plan must reach.
pub const MARKS: [&str; 2] = ["transit: large commit from another region", "transit: small commit"];

const TABLE: u32 = 91_000;
const LARGE_ROWS: usize = 300;
const SMALL_ROWS: usize = 3;
/// A large commit's keys alone outlast a vote on their way to a participant.
const LARGE_KEY_BYTES: usize = 400;
const VALUE_BYTES: usize = 200;
const PAUSE: Duration = Duration::from_millis(300);
/// Every node has heard of a new leader after this time.
const NEWS_DELAY: Duration = Duration::from_secs(1);

struct Session {
    node: Arc<Node>,
    setup: Setup,
    random: Random,
    is_large: bool,
}

impl Session {
    /// Bytes that the transport cannot compress.
    fn noise(&mut self, bytes: usize) -> Vec<u8> {
        (0..bytes / 8).flat_map(|_| self.random.word().to_le_bytes()).collect()
    }

    fn writes(&mut self) -> Vec<Write> {
        let (rows, key_bytes) =
            if self.is_large { (LARGE_ROWS, LARGE_KEY_BYTES) } else { (SMALL_ROWS, 16) };
        let table = prefix(spread_table(TABLE), PRIMARY_INDEX);
        let write = |_| Write {
            key: [&table[..], &self.noise(key_bytes)].concat().into(),
            value: Some(Bytes::from(self.noise(VALUE_BYTES))),
            class: Some(ConflictClass::Exclusive),
        };
        let mut writes: Vec<Write> = (0..rows).map(write).collect();
        writes.sort_by(|left, right| left.key.cmp(&right.key));
        writes
    }

    /// The leader and the term of each journal.
    fn leaders(&self) -> Option<Vec<(u64, u64)>> {
        let journals = self.node.member.journals();
        let leader = |journal| Some((journals.leader(journal)?, journals.local_term(journal)));
        (0..self.node.plan.shards).map(JournalId).map(leader).collect()
    }

    fn transact(&mut self) -> Option<()> {
        let leaders = self.leaders()?;
        let are_together = leaders.iter().all(|(leader, _)| *leader == leaders[0].0);
        let is_lone_writer = self.is_large && self.node.number == 1 + self.node.plan.seed % 3;
        if !are_together && !is_lone_writer {
            return None;
        }
        let tau = block_on(self.node.committer.fresh_snapshot(Timestamp::ZERO)).ok()?;
        let id = new_commit_id(self.node.member.clock().now().latest);
        let request = request_at(id, tau, self.writes());
        let (number, before) = (self.node.number, self.setup.net.bulk_bytes(self.node.number));
        let outcome = block_on(self.node.member.commits().commit(request));
        let trace = &self.node.trace;
        trace.line(format_args!(
            "node {number}, {id}, large: {}, {leaders:?}: {outcome:?}",
            self.is_large
        ));
        let is_committed = matches!(outcome, Outcome::Committed { .. });
        if !is_committed {
            block_on(tokio::time::sleep(NEWS_DELAY));
        }
        if self.leaders()? != leaders {
            return None;
        }
        if !are_together {
            return is_committed
                .then(|| trace.mark("transit: large commit with leaders on several nodes"));
        }
        match outcome {
            Outcome::Committed { .. } => {}
            // A transfer that has failed, or has just ended, also causes these.
            Outcome::Refused(Refusal::TooOld { .. } | Refusal::Unavailable { .. }) => return None,
            Outcome::Refused(_) | Outcome::Unknown { .. } => {
                trace.fault(format!("Transit: a commit of node {number} ends as {outcome:?}"));
            }
        }
        if !self.is_large {
            trace.mark(MARKS[1]);
        } else if leaders[0].0 != self.node.id() {
            trace.mark(MARKS[0]);
            // A prepare repeats its keys.
            let copy = (LARGE_ROWS * (2 * LARGE_KEY_BYTES + VALUE_BYTES)) as u64;
            let sent = self.setup.net.bulk_bytes(number) - before;
            if sent > copy * 3 / 2 {
                trace.fault(format!("Transit: node {number} sends {sent} bytes for {copy}"));
            }
        }
        Some(())
    }
}

/// Starts the node's two sessions.
pub fn start(node: &Arc<Node>, setup: &Setup) {
    for is_large in [false, true] {
        let random = setup.random(4 + u64::from(is_large));
        let mut session = Session { node: node.clone(), setup: setup.clone(), random, is_large };
        fibers::spawn(&Handle::current(), move || {
            loop {
                block_on(tokio::time::sleep(PAUSE));
                match session.setup.stage() {
                    Stage::Forming => {}
                    Stage::Running => _ = session.transact(),
                    Stage::Ending | Stage::Auditing => return,
                }
            }
        });
    }
}
