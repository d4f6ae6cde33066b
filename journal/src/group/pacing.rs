//! Times a group's heartbeats, and stops openraft's timer while no election can be due.
//!
//! openraft's own timer wakes each group five times per heartbeat interval, at a random phase.
//!
//! | this node | openraft's timer | this module |
//! | --- | --- | --- |
//! | is the only member | off | sleeps |
//! | leads | off | triggers a heartbeat at each [tick](runtime::ticks), together with the node's other groups |
//! | has heard from its leader within the election timeout | off | checks again at the next tick |
//! | otherwise | on | the same |
//!
//! openraft first waits for the leader's lease to end, which takes longer than a tick. So it starts its
//! elections on time.
//!
//! A node whose journals are idle, and whose followers answer promptly, sends heartbeats only every
//! [`QUIET_INTERVAL`]. The first append does not wait, because the leader's lease is longer.
//!
//! A leader whose heartbeats no quorum answers stops sending them for a while. If it can send but not
//! receive, the followers then elect another leader. openraft's `quorum_loss_probe_interval` does the
//! same, but counts from the last response, so it would depose an idle leader that had paused briefly.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use protocol::JournalId;
use runtime::ticks;
use tokio::time::Instant;

use crate::log::Log;
use crate::node::{JournalConfig, RaftGroup};

/// Half of the shortest leader lease that any node can have.
const QUIET_INTERVAL: Duration = Duration::from_millis(200);
/// The configured heartbeat interval applies for this long after an append or a slow response.
const BUSY_TIME: Duration = Duration::from_secs(1);

/// The heartbeat interval, which all groups of a node share.
pub(crate) struct Pace {
    heartbeat: Duration,
    election: Duration,
    busy_until: Mutex<Instant>,
}

impl Pace {
    pub fn new(config: &JournalConfig) -> Pace {
        Pace {
            heartbeat: Duration::from_millis(config.heartbeat_ms),
            election: Duration::from_millis(config.election_ms),
            busy_until: Mutex::new(Instant::now()),
        }
    }

    /// A distant follower or an overloaded machine leaves too little of the lease for the long interval.
    fn note_response(&self, elapsed: Duration) {
        if elapsed > self.heartbeat / 2 {
            self.note_busy();
        }
    }

    fn note_busy(&self) {
        *self.busy_until.lock() = Instant::now() + BUSY_TIME;
    }

    /// Whether to send a heartbeat, if the oldest one that no quorum has answered is `unanswered` old.
    /// After the lease, phases without heartbeats and with them alternate. Each outlasts an election
    /// timeout that follows the lease.
    fn may_send(&self, unanswered: Duration) -> bool {
        let patience = (self.election * 4 / 3).saturating_sub(self.heartbeat);
        let phase = (self.election * 3).as_nanos().max(1);
        unanswered.checked_sub(patience).is_none_or(|over| over.as_nanos() / phase % 2 == 1)
    }

    fn interval(&self) -> Duration {
        match Instant::now() < *self.busy_until.lock() {
            true => self.heartbeat,
            false => self.quiet_interval(),
        }
    }

    fn quiet_interval(&self) -> Duration {
        QUIET_INTERVAL.min(self.election * 2 / 3).max(self.heartbeat)
    }
}

/// One group's view of the responses to its heartbeats.
pub(crate) struct Responses {
    pace: Arc<Pace>,
    /// The followers whose acknowledgements came after openraft had stopped waiting. openraft learns of
    /// those only with the [next heartbeat](super::heartbeats).
    late: Mutex<BTreeSet<u64>>,
}

impl Responses {
    pub fn new(pace: Arc<Pace>) -> Responses {
        Responses { pace, late: Mutex::default() }
    }

    /// Notes that a heartbeat was answered, or has failed, after `elapsed`.
    pub fn note(&self, elapsed: Duration) {
        self.pace.note_response(elapsed);
    }

    pub fn note_late_ack(&self, follower: u64) {
        self.late.lock().insert(follower);
    }

    /// Whether a quorum has answered since this last returned true. `is_acknowledged` says whether
    /// openraft has seen that.
    fn take_quorum(
        &self,
        is_acknowledged: bool,
        leader: u64,
        voter_sets: &[BTreeSet<u64>],
    ) -> bool {
        let mut late = self.late.lock();
        let has_majority = |voters: &BTreeSet<u64>| {
            let answered = voters.iter().filter(|voter| **voter == leader || late.contains(voter));
            answered.count() > voters.len() / 2
        };
        let has_quorum = is_acknowledged || voter_sets.iter().all(has_majority);
        if has_quorum {
            late.clear();
        }
        has_quorum
    }
}

/// Runs until the group stops. Must be an inline task, so that the groups' heartbeats share a write.
pub(crate) async fn run(raft: RaftGroup, journal: JournalId, log: Log, responses: Arc<Responses>) {
    let mut changes = raft.server_metrics();
    loop {
        let (own, leader, leads, members) = {
            let metrics = changes.borrow_and_update();
            let leads = metrics.state == ServerState::Leader;
            (metrics.id, metrics.current_leader, leads, metrics.membership_config.clone())
        };
        let (has_peers, voter_sets) = (members.nodes().count() > 1, members.get_joint_config());
        // openraft elects the only voter at its next tick, without a timeout.
        let follows = has_peers && !leads && leader.is_some() && !members.voter_ids().eq([own]);
        raft.runtime_config().tick(has_peers && !leads);
        let is_running = tokio::select! {
            biased;
            changed = changes.changed() => changed.is_ok(),
            () = lead(&raft, journal, &log, &responses, own, voter_sets), if has_peers && leads => false,
            () = follow(&raft, &responses.pace), if follows => false,
        };
        if !is_running {
            return;
        }
    }
}

/// Sends heartbeats until the group stops.
async fn lead(
    raft: &RaftGroup,
    journal: JournalId,
    log: &Log,
    responses: &Responses,
    own: u64,
    voter_sets: &[BTreeSet<u64>],
) {
    let (metrics, pace) = (raft.data_metrics(), &responses.pace);
    let (mut known, mut acknowledged, mut unanswered_since) = (None, None, Instant::now());
    loop {
        let last = log.bounds(journal.0).1;
        if std::mem::replace(&mut known, last) != last {
            pace.note_busy();
        }
        ticks::next(pace.interval()).await;
        let latest = metrics.borrow_watched().last_quorum_acked;
        let is_acknowledged = std::mem::replace(&mut acknowledged, latest) != latest;
        match responses.take_quorum(is_acknowledged, own, voter_sets) {
            true => unanswered_since = Instant::now(),
            false => pace.note_busy(),
        }
        if pace.may_send(unanswered_since.elapsed()) && raft.trigger().heartbeat().await.is_err() {
            return;
        }
    }
}

/// Runs openraft's timer only while the leader is silent, until the group stops.
async fn follow(raft: &RaftGroup, pace: &Pace) {
    while let Ok(heard_at) = raft.with_raft_state(|state| state.vote_last_modified()).await {
        let is_silent = heard_at.is_none_or(|at| openraft::Instant::elapsed(&at) >= pace.election);
        raft.runtime_config().tick(is_silent);
        ticks::next(pace.quiet_interval()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn late_acknowledgements_count_once_and_only_from_a_quorum() {
        let responses = Responses::new(Arc::new(Pace::new(&JournalConfig::single("/log"))));
        let joint = [BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 4, 5])];
        let has_quorum = [9, 2, 4, 4].map(|follower| {
            responses.note_late_ack(follower);
            responses.take_quorum(false, 1, &joint)
        });
        assert_eq!(has_quorum, [false, false, true, false]);
        assert!(responses.take_quorum(false, 1, &[BTreeSet::from([1])]), "the only voter");
    }

    #[tokio::test]
    async fn unanswered_leader_alternates_between_silence_and_heartbeats() {
        let config = JournalConfig::single("/log");
        let pace = Pace::new(&JournalConfig { heartbeat_ms: 60, election_ms: 300, ..config });
        let sends = [0, 339, 340, 1_239, 1_240, 2_139, 2_140]
            .map(|unanswered| pace.may_send(Duration::from_millis(unanswered)));
        assert_eq!(sends, [true, true, false, false, true, true, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn heartbeats_are_rare_only_while_responses_are_prompt() {
        let pace_of = |heartbeat_ms, election_ms| {
            Pace::new(&JournalConfig { heartbeat_ms, election_ms, ..JournalConfig::single("/log") })
        };
        let quiet = [(60, 300), (60, 60_000), (50, 150), (400, 2_000)]
            .map(|(heartbeat, election)| pace_of(heartbeat, election).interval().as_millis());
        assert_eq!(quiet, [200, 200, 100, 400]);
        let pace = pace_of(60, 300);
        pace.note_response(Duration::from_millis(2));
        assert_eq!(pace.interval(), QUIET_INTERVAL);
        pace.note_response(Duration::from_millis(70));
        assert_eq!(pace.interval(), pace.heartbeat);
        tokio::time::advance(BUSY_TIME).await;
        assert_eq!(pace.interval(), QUIET_INTERVAL);
    }
}
