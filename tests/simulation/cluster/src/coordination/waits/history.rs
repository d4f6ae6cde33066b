//! The lock requests of one simulation, and the faults that the nodes have noticed.
//!
//! Times are nanoseconds of true time. No two are equal, and their order is that of the events.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use locks::deadlock::Member;
use locks::{Mode, Owner};
use parking_lot::Mutex;
use protocol::JournalId;

use crate::clock::MILLI;
use crate::node::{Node, Setup};

/// The time of what has not happened.
pub const NEVER: u64 = u64::MAX / 2;
const WATCH_INTERVAL: Duration = Duration::from_millis(50);
/// A process that has not run for this long was paused.
const PAUSE: u64 = 200 * MILLI;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    Granted,
    /// A request that does not wait was told so.
    Busy,
    Victim(Vec<Member>),
    /// The session has timed out, was cancelled, has died or never looks at the answer.
    Unknown,
}

/// One session's request for one key.
#[derive(Clone, Debug)]
pub struct Claim {
    pub node: u64,
    pub owner: Owner,
    pub key: Bytes,
    pub mode: Mode,
    pub may_wait: bool,
    /// The start of its wait, as the lock tables list it.
    pub since: i64,
    pub requested: u64,
    /// When its node first heard that it is queued.
    pub queued: u64,
    pub answer: Answer,
    pub answered: u64,
    /// When the session began to give the lock up.
    pub ending: u64,
    /// When a client would have been told that the request or its transaction has ended.
    pub ended: u64,
}

#[derive(Default)]
pub struct History {
    now: u64,
    /// Whether the plan injects no faults, so that nothing takes long.
    pub is_calm: bool,
    pub claims: Vec<Claim>,
    /// The rows of the requests that have ended, in that order.
    pub ended_rows: Vec<Bytes>,
    /// When each node was down or paused, or had lock requests that failed or were slow.
    pub outages: Vec<(u64, Range<u64>)>,
    /// When some node saw the leader of a shard change.
    pub leader_changes: Vec<u64>,
}

/// One process's access to the [`History`].
#[derive(Clone)]
pub struct Recorder {
    pub history: Arc<Mutex<History>>,
    pub setup: Setup,
}

/// Records the end of a process.
struct Running(Recorder);

impl Drop for Running {
    fn drop(&mut self) {
        let history = &mut *self.0.history.lock();
        history.outages.push((self.0.setup.node, history.now..history.now + 1));
    }
}

impl Recorder {
    pub fn new(history: &Arc<Mutex<History>>, setup: &Setup) -> Recorder {
        history.lock().is_calm = setup.plan.mix == "calm";
        Recorder { history: history.clone(), setup: setup.clone() }
    }

    pub fn now(&self) -> u64 {
        let elapsed = u64::try_from(self.setup.base.elapsed().as_nanos()).unwrap_or(NEVER);
        let mut history = self.history.lock();
        history.now = (history.now + 1).max(self.setup.begun + elapsed);
        history.now
    }

    /// Changes the claim with this number, given the current time.
    pub fn update(&self, claim: usize, change: impl FnOnce(&mut Claim, u64)) {
        let now = self.now();
        change(&mut self.history.lock().claims[claim], now);
    }

    /// Records that the claim has ended, and has its row probed.
    pub fn end(&self, claim: usize) {
        self.update(claim, |claim, now| claim.ended = now);
        let History { claims, ended_rows, .. } = &mut *self.history.lock();
        let Claim { key, mode, .. } = &claims[claim];
        ended_rows.extend((!mode.is_for_table()).then(|| key.clone()));
    }

    pub fn note_outage(&self, since: u64) {
        let now = self.now();
        self.history.lock().outages.push((self.setup.node, since..now));
    }

    /// Records this process's start, pauses and end, and the changes of leader that it sees.
    pub async fn watch(self, node: Arc<Node>) {
        let _running = Running(self.clone());
        self.note_outage(self.setup.begun);
        let (mut known, mut last) = (Vec::new(), self.now());
        loop {
            let leader = |shard| node.member.journals().leader(JournalId(shard));
            let (leaders, now) = (Vec::from_iter((0..node.plan.shards).map(leader)), self.now());
            if now - last > PAUSE {
                self.note_outage(last);
            }
            if leaders != known {
                self.history.lock().leader_changes.push(now);
            }
            (known, last) = (leaders, now);
            tokio::time::sleep(WATCH_INTERVAL).await;
        }
    }
}
