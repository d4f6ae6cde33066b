//! Records the cluster's own events in `sys.events`, and keeps that table within its limits.
//!
//! The leader of journal 0 observes the state of the cluster and compares it with the last recorded
//! state. It commits the differences as events together with the new state. So each event is
//! recorded once, and nothing is written while nothing changes.
//!
//! Example with a crash: node 1 submits a commit with the event "node 3 is drained", and dies
//! before it learns the outcome. Node 2 is elected and reads the recorded state. It records its own
//! election, and records the drain only if node 1's transaction did not commit.

mod gaps;
mod outages;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use commit::{new_commit_id, request_at};
use membership::table::events::{JournalState, NodeObservation, Observation, State};
use membership::{Member, NodeRecord, Role};
use parking_lot::Mutex;
use protocol::adjudication::Commit;
use protocol::key::SystemIndex;
use protocol::storage::ReadStorage;
use protocol::transaction::{ConflictClass, Outcome, Write};
use protocol::{JournalId, Timestamp};
use query_processor::services::events::{EXPIRY_BATCH, Event, Log};
use query_processor::services::micros_of;
use replication::{Replication, WriteFence};
use tokio::time::Instant;

pub use self::gaps::QuorumGaps;

const OBSERVE_INTERVAL: Duration = Duration::from_millis(250);
/// How often a single-node cluster checks its state for events to record. The interval is longer
/// than in a multi-node cluster, because there is little to observe and an idle node should not
/// wake often.
const LONE_OBSERVE_INTERVAL: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(10);
/// A node is recorded as unresponsive once it has not answered heartbeats for this long.
const SILENCE: Duration = Duration::from_secs(5);
/// The maximum number of observations of the cluster's state that wait to be committed as events.
/// When the queue is full, a new observation replaces the newest one in it.
const PENDING_MAX: usize = 256;

struct Recorder {
    member: Arc<Member>,
    replication: Arc<Replication>,
    commits: WriteFence,
    /// A queue of observations of the cluster's state, oldest first, each with its time. They wait
    /// here until they are committed as events.
    pending: Mutex<VecDeque<(i64, Observation)>>,
    observed: tokio::sync::Notify,
}

/// Records the cluster's events in `sys.events` until the process ends. Returns at once on a
/// witness, which does not store that table.
pub async fn record(
    member: Arc<Member>,
    replication: Arc<Replication>,
    gaps: Arc<QuorumGaps>,
    role: Role,
) {
    if role == Role::Witness {
        return;
    }
    let commits = WriteFence::new(member.commits().clone(), member.storage().clone());
    let (pending, observed) = Default::default();
    let recorder = Recorder { member, replication, commits, pending, observed };
    tokio::join!(
        recorder.observe_changes(),
        recorder.commit_changes(),
        recorder.record_outages(&gaps),
        recorder.expire_events()
    );
}

fn state_key() -> Bytes {
    Bytes::copy_from_slice(&SystemIndex::ClusterEventState.prefix())
}

impl Recorder {
    fn now(&self) -> i64 {
        micros_of(self.member.clock().time_of_day())
    }

    /// The Raft term in which this node leads journal 0. `None` if it is not the leader.
    fn term(&self) -> Option<u64> {
        let membership = self.member.membership();
        let status = self.member.journals().status(JournalId(0)).ok()?;
        let leads = status.leader == Some(membership.node_id().into());
        leads.then_some(status.term)
    }

    /// Waits for a snapshot that includes every commit up to now, and returns its timestamp.
    async fn catch_up(&self) -> Result<Timestamp, String> {
        let (storage, now) = (self.member.storage(), self.member.clock().now().latest);
        let reached = tokio::time::timeout(CATCH_UP_TIMEOUT, storage.wait_for(now)).await;
        reached.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
        Ok(storage.watermark())
    }

    async fn commit(&self, tau: Timestamp, writes: Vec<Write>) -> Result<(), String> {
        let id = new_commit_id(self.member.clock().now().latest);
        match self.commits.commit(request_at(id, tau, writes)).await {
            Outcome::Committed { .. } => Ok(()),
            Outcome::Refused(refusal) => Err(format!("{refusal:?}")),
            Outcome::Unknown { reason } => Err(reason),
        }
    }

    async fn observe_changes(&self) {
        let mut changes = self.member.membership().subscribe();
        let mut silent_since = BTreeMap::new();
        let mut last: Option<Observation> = None;
        let mut last_time = 0;
        loop {
            changes.borrow_and_update();
            // Only the leader records events, but every node tracks how long its peers have been
            // unresponsive. A newly elected leader therefore already knows these durations.
            let nodes = self.member.membership().all().into_iter();
            let nodes = nodes.map(|node| self.observe_node(node, &mut silent_since)).collect();
            match self.term() {
                Some(term) if last.as_ref().is_some_and(|last| last.term == term) => {
                    let observation = self.observe(term, nodes);
                    if last.as_ref() != Some(&observation) {
                        // Observations are ordered by time. Give each one a later time than the
                        // previous one, even if the clock is set back.
                        last_time = self.now().max(last_time + 1);
                        self.enqueue(last_time, observation.clone());
                        last = Some(observation);
                    }
                }
                // This node has just become leader. Wait until its storage has applied all commits
                // so far, so that it does not observe an older state than the previous leader
                // recorded.
                Some(term) if self.catch_up().await.is_ok() => {
                    last = Some(Observation { term, ..Observation::default() });
                    continue;
                }
                Some(_) | None => {}
            }
            let is_alone = !self.member.membership().is_multi_node();
            let interval = if is_alone { LONE_OBSERVE_INTERVAL } else { OBSERVE_INTERVAL };
            // Observe again after a membership change or the interval, whichever comes first.
            let _ = tokio::time::timeout(interval, changes.changed()).await;
        }
    }

    /// Whether a majority of the voters of journal 0 answer this node's heartbeats.
    fn reaches_majority(&self) -> bool {
        let Ok(status) = self.member.journals().status(JournalId(0)) else { return false };
        let voters = || status.members.iter().filter(|one| one.is_voter);
        let answering = voters()
            .filter_map(|one| self.member.heartbeats().last_response(one.node.try_into().ok()?));
        answering.count() * 2 > voters().count()
    }

    fn observe_node(
        &self,
        record: NodeRecord,
        silent_since: &mut BTreeMap<u32, Instant>,
    ) -> NodeObservation {
        let heartbeats = self.member.heartbeats();
        let answers = if heartbeats.last_response(record.node).is_some() {
            silent_since.remove(&record.node);
            Some(true)
        } else if self.reaches_majority() {
            let since = silent_since.entry(record.node).or_insert_with(Instant::now);
            (since.elapsed() >= SILENCE).then_some(false)
        } else {
            // This node cannot reach a majority, so it may itself be partitioned. Do not count the
            // peer as unresponsive.
            silent_since.remove(&record.node);
            None
        };
        let disk = match record.node == self.member.membership().node_id() {
            true => Some(self.member.disk_health()),
            false => heartbeats.disk_health(record.node),
        };
        NodeObservation { disk, answers, record }
    }

    fn observe(&self, term: u64, nodes: Vec<NodeObservation>) -> Observation {
        let journal = |journal: u32| {
            let status = self.member.journals().status(JournalId(journal)).ok()?;
            let voters = status.members.iter().filter(|one| one.is_voter).map(|one| one.node);
            let is_settled = !status.is_changing && !status.is_joint;
            let state = JournalState {
                term: status.term,
                leader: status.leader?,
                voters: if is_settled { voters.collect() } else { Vec::new() },
            };
            Some((journal, state))
        };
        let replication = self.replication.status();
        Observation {
            term,
            nodes,
            journals: (0..self.member.shards().shard_count()).filter_map(journal).collect(),
            role: (replication.role, replication.epoch),
        }
    }

    fn enqueue(&self, time: i64, observation: Observation) {
        let mut pending = self.pending.lock();
        pending.truncate(PENDING_MAX - 1);
        pending.push_back((time, observation));
        self.observed.notify_one();
    }

    async fn commit_changes(&self) {
        loop {
            self.observed.notified().await;
            while !self.pending.lock().is_empty() {
                if let Err(reason) = self.commit_pending().await {
                    tracing::debug!(reason, "could not record cluster events; retrying");
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
            }
        }
    }

    async fn commit_pending(&self) -> Result<(), String> {
        let pending: Vec<_> = self.pending.lock().iter().cloned().collect();
        let tau = self.catch_up().await?;
        let stored = self.member.storage().get(&state_key(), tau);
        let mut state: State = match stored.map_err(|error| error.to_string())? {
            Some(json) => serde_json::from_slice(&json).map_err(|error| error.to_string())?,
            None => State::default(),
        };
        let status = self.member.journals().status(JournalId(0));
        state.adopt_new_journals(status.map_err(|error| error.to_string())?.term);
        let before = state.clone();
        let mut writes = Vec::new();
        for (time, observation) in &pending {
            for change in state.advance(*time, observation) {
                let event = Event {
                    happened_at: *time,
                    kind: change.kind.to_owned(),
                    node: change.node,
                    author: None,
                    description: change.description,
                };
                writes.push(Log::Cluster.insertion(event, writes.len() as u64));
            }
        }
        if state != before {
            let value = Some(serde_json::to_vec(&state).expect("plain data").into());
            writes.push(Write { key: state_key(), value, class: Some(ConflictClass::Exclusive) });
            self.commit(tau, writes).await?;
        }
        self.pending.lock().retain(|one| !pending.contains(one));
        Ok(())
    }

    /// Periodically deletes expired events from `sys.events`, which consists of the logs in
    /// `Log::ALL`. A log is skipped if it has not grown since the last deletion, so that an idle
    /// cluster commits nothing.
    async fn expire_events(&self) {
        let storage = self.member.storage();
        let mut newest_keys = [None, None];
        loop {
            tokio::time::sleep(EXPIRY_INTERVAL).await;
            for (log, seen) in Log::ALL.into_iter().zip(&mut newest_keys) {
                let is_replica = log == Log::Definitions && self.replication.is_read_only();
                if is_replica || self.term().is_none() {
                    continue;
                }
                let Ok(newest) = log.newest_key(&**storage, storage.watermark()) else { continue };
                if newest == *seen {
                    continue;
                }
                match self.expire(log).await {
                    Ok(()) => *seen = newest,
                    Err(reason) => tracing::debug!(reason, "could not delete old events"),
                }
            }
        }
    }

    async fn expire(&self, log: Log) -> Result<(), String> {
        loop {
            let (storage, now) = (self.member.storage().clone(), self.now());
            let batch =
                runtime::spawn_blocking(move || log.expired(&*storage, storage.watermark(), now));
            let batch = batch.await.map_err(|error| error.to_string())?;
            let deletions = batch.map_err(|error| error.to_string())?;
            if deletions.is_empty() {
                return Ok(());
            }
            for batch in deletions.chunks(EXPIRY_BATCH) {
                self.commit(self.catch_up().await?, batch.to_vec()).await?;
            }
            self.catch_up().await?;
        }
    }
}
