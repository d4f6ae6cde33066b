//! The Raft state machine of a journal. It assigns positions to committed entries, tracks the
//! highest ceiling and the last commit timestamp, and passes the entries to the [`Feed`].
//!
//! - A *position* counts journal entries only. Raft's own entries (a new leader's blank entry,
//!   membership changes) have none, so positions are consecutive.
//! - A Raft snapshot contains this state but no rows. A replica that installs one skips positions,
//!   so it must copy the rows from another node.
//! - The durable snapshot is never ahead of what storage has persisted, because a restart can only
//!   deliver the entries after it.
//!
//! The last rule needs past states. The state machine therefore keeps a copy of its state, a *trim
//! point*, every few positions, and builds a snapshot from the newest one that storage has passed.
//! It also adds a trim point in each WAL segment: all journals share the WAL, and a quiet one must
//! not pin old segments.
//!
//! Example: position 1,000 is applied, storage has persisted 900, and the snapshot is of the trim
//! point at 896. After a crash the state machine loads that snapshot and replays the WAL from 897.
//! The feed drops 897 to 900 and delivers the rest again.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use futures::{FutureExt, Stream, StreamExt, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine, Snapshot};
use openraft::{EntryPayload, OptionalSend, RaftLogReader, RaftSnapshotBuilder};
use parking_lot::Mutex;
use protocol::Timestamp;
use protocol::journal::{JournalEntry, JournalSink, Leadership, Position};
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};

use super::feed::{Committed, Feed};
use super::storage::GroupLog;
use super::types::{CommittedLeader, JournalTypes, LogId, SnapshotMeta, StoredMembership, log_id};
use crate::Mutation;
use crate::agreement::StoredPrefix;
use crate::log::EntryId;
use crate::log::outline::Outline;
use crate::reader::PositionIndex;

/// The maximum number of trim points, the saved states up to which the log can be trimmed. When
/// there are more, every second one is dropped and the distance between new ones doubles.
const TRIM_POINTS_MAX: usize = 4096;
/// The maximum number of committed entries that are delivered to the crossbar in one call.
const DELIVERY_MAX: usize = 1024;
/// A batch of committed entries for the crossbar ends as soon as its total size reaches this many
/// bytes.
const DELIVERY_BYTES_MAX: usize = 1 << 20;
const SNAPSHOT_VERSION: u8 = 1;
/// openraft does not watch the state machine's task, so a panic there must stop the WAL.
const STATE_MACHINE: &str = "a journal's state machine";

/// The state of a journal's Raft state machine, which is also the content of its Raft snapshots.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct MachineState {
    pub applied: Option<LogId>,
    pub membership: StoredMembership,
    pub position: Position,
    pub ceiling: Timestamp,
    pub last_commit: Timestamp,
}

impl MachineState {
    pub(crate) fn encode(&self) -> Result<Vec<u8>, io::Error> {
        postcard::serialize_with_flavor(self, vec![SNAPSHOT_VERSION]).map_err(io::Error::other)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<MachineState, io::Error> {
        let damaged = |problem: String| io::Error::new(io::ErrorKind::InvalidData, problem);
        match bytes.split_first() {
            Some((&SNAPSHOT_VERSION, rest)) => {
                postcard::from_bytes(rest).map_err(|error| damaged(format!("{error:?}")))
            }
            _ => Err(damaged("unsupported snapshot version".into())),
        }
    }

    pub(crate) fn snapshot(
        &self,
    ) -> Result<Snapshot<CommittedLeader, u64, (), Vec<u8>>, io::Error> {
        let meta =
            SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() };
        Ok(Snapshot { meta, snapshot: self.encode()? })
    }
}

/// The part of the state machine that the [`crate::Node`] and the journal's handle also use.
pub(crate) struct StateMachineShared {
    trim_points: Mutex<TrimPoints>,
    /// The last entry covered by the durable snapshot. Locked while a snapshot is written.
    saved: tokio::sync::Mutex<Option<LogId>>,
    /// The journal's state at the start of the latest Raft term. It is published once the term's
    /// first entry has been applied.
    pub leadership: watch::Sender<Option<Leadership>>,
    /// Notified after entries have been applied.
    pub applied: Notify,
}

#[derive(Default)]
struct TrimPoints {
    /// The states from which a snapshot may be built, in ascending order.
    states: VecDeque<MachineState>,
    /// The number of journal entries between trim points. The first entry in a new WAL segment also
    /// gets a trim point.
    stride: u64,
    /// The newest WAL segment in which a trim point (a saved state up to which the log can be
    /// trimmed) has been recorded.
    segment: Option<u64>,
    /// The position up to which the journal may be trimmed. It advances to `requested`, the
    /// position that storage has persisted, but not beyond `limit`.
    trim: Position,
    /// The highest position that storage has reported as persisted.
    requested: Position,
    /// A reader still needs the entries after this position, so the log must not be trimmed beyond
    /// it.
    limit: Option<Position>,
    positions: PositionIndex,
    /// The state after the last applied entry.
    latest: MachineState,
    /// Whether the next state becomes a trim point, whatever its distance from the last one.
    is_due: bool,
    /// The first trim point after a hole that is given up.
    abandoned: Option<MachineState>,
}

impl StateMachineShared {
    /// Makes a Raft snapshot durable, unless a newer one is durable already. A newer one can exist
    /// because the state machine keeps running while a snapshot is built. In that time it may
    /// install the leader's snapshot and purge the log up to it.
    pub async fn save(&self, log: &GroupLog, state: &MachineState) -> Result<(), io::Error> {
        let mut saved = self.saved.lock().await;
        if state.applied >= *saved {
            log.save_snapshot(state.encode()?.into()).await?;
            *saved = state.applied;
        }
        Ok(())
    }

    /// Allows the log to be trimmed up to `position`. The log can be trimmed only at a saved state,
    /// called a trim point. Returns the Raft log index of the newest trim point up to which the log
    /// may now be trimmed, if there is one.
    pub fn trim(&self, position: Position) -> Option<u64> {
        let trim_points = &mut *self.trim_points.lock();
        trim_points.requested = trim_points.requested.max(position);
        let (requested, abandoned) = (trim_points.requested, trim_points.abandoned.as_ref());
        // A reader that needs an abandoned entry must not hold up a member.
        let abandoned = abandoned.map(|state| state.position).filter(|at| *at <= requested);
        let limit = trim_points.limit.map(|limit| limit.max(abandoned.unwrap_or_default()));
        let allowed = limit.map_or(requested, |limit| limit.min(requested));
        trim_points.trim = trim_points.trim.max(allowed);
        let &MachineState { applied, position, .. } = trim_points.trimmable()?;
        trim_points.positions.forget_before(position);
        applied.map(|id| id.index)
    }

    /// Keeps the entries after `limit` from being trimmed, because a reader still needs them.
    /// Returns true if the limit has changed and the old limit was preventing a requested trim.
    pub fn limit_trimming(&self, limit: Option<Position>) -> bool {
        let trim_points = &mut *self.trim_points.lock();
        std::mem::replace(&mut trim_points.limit, limit) != limit
            && trim_points.requested > trim_points.trim
    }

    /// The Raft log indexes of the applied entries after `position`; `None` if the position was
    /// trimmed. See [`PositionIndex::after`].
    pub fn indexes_after(&self, position: Position) -> Option<std::ops::Range<u64>> {
        self.trim_points.lock().positions.after(position)
    }

    /// The position of the last applied entry.
    pub fn end(&self) -> Position {
        self.trim_points.lock().positions.end()
    }

    /// The state after the last applied entry.
    pub fn latest(&self) -> MachineState {
        self.trim_points.lock().latest.clone()
    }

    /// The last applied configuration. Unlike the effective one, it is never rolled back.
    pub fn membership(&self) -> StoredMembership {
        self.trim_points.lock().latest.membership.clone()
    }

    /// Whether `node` votes in the last applied configuration.
    pub fn is_voter(&self, node: u64) -> bool {
        let membership = &self.trim_points.lock().latest.membership;
        membership.get_joint_config().iter().any(|voters| voters.contains(&node))
    }

    /// The log index of the applied configuration, if that has `node` as a voter or learner.
    pub fn member_since(&self, node: u64) -> Option<u64> {
        let membership = &self.trim_points.lock().latest.membership;
        membership.membership().get_node(&node)?;
        membership.log_id().as_ref().map(|id| id.index)
    }

    /// Gives up the entry at `hole`, or none. Returns `false` if it has not been applied.
    pub fn abandon(&self, hole: Option<u64>) -> bool {
        let trim_points = &mut *self.trim_points.lock();
        trim_points.abandoned = None;
        let Some(hole) = hole.filter(|_| !Mutation::NeverAbandon.is_active()) else { return true };
        let is_past = |state: &&MachineState| state.applied.is_some_and(|id| id.index >= hole);
        if !trim_points.states.iter().any(|state| is_past(&state)) && is_past(&&trim_points.latest)
        {
            trim_points.states.push_back(trim_points.latest.clone());
        }
        trim_points.abandoned = trim_points.states.iter().find(is_past).cloned();
        trim_points.abandoned.is_some()
    }

    pub fn abandoned(&self) -> Option<MachineState> {
        self.trim_points.lock().abandoned.clone()
    }

    /// The outline of the applied entries; `None` if the log does not have them all.
    pub fn outline(&self, log: &GroupLog) -> Option<Outline> {
        let (base, applied, own) = {
            let trim_points = self.trim_points.lock();
            let base = trim_points.states.front().filter(|it| it.position <= trim_points.trim)?;
            let own = trim_points.positions.own_after(base.applied?.index);
            (base.clone(), trim_points.latest.clone(), own)
        };
        let terms = log.log.terms(log.group, base.applied?.index, applied.applied?.index)?;
        Some(Outline { base, applied, terms, own })
    }

    pub fn trim_limit(&self) -> Option<Position> {
        self.trim_points.lock().limit
    }

    /// The position up to which the journal may be trimmed.
    pub fn trim_position(&self) -> Position {
        self.trim_points.lock().trim
    }

    /// The state at the newest trim point at or before `position`, or else at the oldest one.
    pub fn state_near(&self, position: Position) -> Option<MachineState> {
        let states = &self.trim_points.lock().states;
        states.iter().rfind(|state| state.position <= position).or(states.front()).cloned()
    }

    /// Finds the newest point at or before `position` at which the log can be trimmed. Returns its
    /// position and the timestamp of the last commit up to it.
    pub fn trim_point_before(&self, position: Position) -> Option<(Position, Timestamp)> {
        let trim_points = self.trim_points.lock();
        let point = trim_points.states.iter().rfind(|state| state.position <= position)?;
        Some((point.position, point.last_commit))
    }

    /// Finds the newest point at or before Raft log index `index` at which the log can be trimmed,
    /// and returns its journal position.
    pub fn trim_point_at(&self, index: u64) -> Option<Position> {
        let trim_points = self.trim_points.lock();
        let is_before = |state: &&MachineState| state.applied.is_some_and(|id| id.index <= index);
        trim_points.states.iter().rfind(is_before).map(|state| state.position)
    }
}

impl TrimPoints {
    /// Returns the newest saved state (trim point) up to which the log may be trimmed, which is the
    /// last one at or before the position `self.trim`. Drops the older trim points.
    fn trimmable(&mut self) -> Option<&MachineState> {
        while self.states.get(1).is_some_and(|next| next.position <= self.trim) {
            self.states.pop_front();
        }
        self.states.front().filter(|state| state.position <= self.trim)
    }

    /// Records an applied entry. If it is time for another point at which the log can be trimmed,
    /// also saves a copy of `state`. `segment` is the WAL segment of the entry, if known.
    fn add(&mut self, state: &MachineState, segment: Option<u64>) {
        if let Some(id) = state.applied {
            self.positions.applied(state.position, id.index);
        }
        let latest = &mut self.latest;
        (latest.applied, latest.position) = (state.applied, state.position);
        (latest.ceiling, latest.last_commit) = (state.ceiling, state.last_commit);
        if latest.membership.log_id() != state.membership.log_id() {
            latest.membership.clone_from(&state.membership);
        }
        let is_due = std::mem::take(&mut self.is_due) || segment > self.segment;
        self.segment = self.segment.max(segment);
        let last = self.states.back().map_or(0, |last| last.position.0);
        assert!(last <= state.position.0, "trim points are in position order");
        match self.states.back_mut() {
            // Replace the saved state with the current one, because only Raft's own entries (blank
            // and membership entries) were applied in between. Such entries are never delivered to
            // storage, so they can be trimmed as soon as the entries before them can.
            Some(point) if point.position == state.position => {
                point.clone_from(state);
                return;
            }
            Some(_) if !is_due && state.position.0 < last + self.stride => return,
            _ => {}
        }
        self.states.push_back(state.clone());
        if self.states.len() > TRIM_POINTS_MAX {
            self.stride *= 2;
            let mut keep = false;
            self.states.retain(|_| {
                keep = !keep;
                keep
            });
        }
    }
}

/// The parts of the state that a hole may have changed, and that no later entry has set.
#[derive(Default)]
struct Unknown {
    last_commit: bool,
    membership: bool,
}

pub(crate) struct StateMachine {
    log: GroupLog,
    pub feed: Arc<Feed>,
    stored: StoredPrefix,
    /// The journal's state at the start of a new Raft term. It is set when the term's first entry
    /// is applied, and kept here until it is published in `shared.leadership`.
    term_start: Option<Leadership>,
    state: MachineState,
    unknown: Unknown,
    pub shared: Arc<StateMachineShared>,
}

impl StateMachine {
    /// Restores the state machine from the durable Raft snapshot. `sink`, the receiver of committed
    /// entries, already has what `stored` describes.
    pub fn open(
        log: GroupLog,
        sink: Arc<dyn JournalSink>,
        stored: StoredPrefix,
        trim_stride: u64,
    ) -> Result<StateMachine, io::Error> {
        let state = match log.log.snapshot(log.group) {
            Some(bytes) => MachineState::decode(&bytes)?,
            None => MachineState::default(),
        };
        stored
            .check_commit(state.position, state.last_commit)
            .map_err(|found| log.log.stop_for(found))?;
        let mut trim_points = TrimPoints { stride: trim_stride.max(1), ..TrimPoints::default() };
        trim_points.trim = state.position;
        if state.applied.is_some() {
            trim_points.add(&state, None);
        }
        let shared = StateMachineShared {
            trim_points: Mutex::new(trim_points),
            saved: tokio::sync::Mutex::new(state.applied),
            leadership: watch::Sender::new(None),
            applied: Notify::new(),
        };
        let feed = Feed::new(stored.journal, log.clone(), sink, stored.position);
        let (shared, unknown) = (Arc::new(shared), Unknown::default());
        Ok(StateMachine { log, feed, stored, term_start: None, state, unknown, shared })
    }

    /// Applies the entries that were committed before a restart. openraft could replay them itself,
    /// but it reads 64 entries at a time regardless of their size, which could use too much memory.
    pub async fn replay(&mut self) -> Result<(), io::Error> {
        let GroupLog { log, group } = self.log.clone();
        let Some(committed) = log.committed(group) else { return Ok(()) };
        let holes = log.holes(group, 0, usize::MAX);
        if let Some(outline) = log.outline(group).filter(|_| !holes.is_empty()) {
            for hole in holes {
                self.replay_before(hole.index).await?;
                self.pass_hole(hole, &outline);
            }
            self.replay_before(outline.last().map_or(0, |id| id.index + 1)).await?;
            (self.state, self.unknown) = (outline.applied, Unknown::default());
            self.note_applied(None);
        }
        self.replay_before(committed.index + 1).await
    }

    async fn replay_before(&mut self, end: u64) -> Result<(), io::Error> {
        let mut log = self.log.clone();
        let first = self.state.applied.map_or(0, |id| id.index + 1);
        if log.log.segment_of(log.group, first).is_none() {
            // There is nothing to replay: either no entry follows the snapshot, or the log has a
            // gap after it, which openraft reports.
            return Ok(());
        }
        let entries = log.entries_stream(first..end).await;
        self.apply(Box::pin(entries.map_ok(|entry| (entry, None)))).await
    }

    /// Advances the state over an entry that cannot be read.
    fn pass_hole(&mut self, id: EntryId, outline: &Outline) {
        let (position, later) = (outline.position_at(id.index), &outline.applied);
        if position > self.state.position {
            // A higher ceiling only makes a new leader start later.
            self.state.ceiling = self.state.ceiling.max(later.ceiling);
            self.unknown.last_commit = true;
            self.feed.push_hole(id.index, position);
        } else {
            self.unknown.membership =
                later.membership.log_id().is_some_and(|it| it.index > id.index);
            if !self.unknown.membership {
                self.state.membership.clone_from(&later.membership);
            }
        }
        (self.state.applied, self.state.position) = (Some(log_id(id)), position);
        // If the hole is abandoned, the log is trimmed no further than necessary.
        self.shared.trim_points.lock().is_due = true;
        self.note_applied(None);
    }

    /// Records the last applied entry. A state with unknown parts cannot be a trim point.
    fn note_applied(&self, segment: Option<u64>) {
        let trim_points = &mut *self.shared.trim_points.lock();
        if !self.unknown.last_commit && !self.unknown.membership {
            trim_points.add(&self.state, segment);
        } else if let Some(id) = self.state.applied {
            trim_points.positions.applied(self.state.position, id.index);
        }
    }

    /// Applies one Raft entry to the state. Returns the journal entry with its position, or `None`
    /// for one of Raft's own entries (blank or membership).
    fn apply_entry(
        &mut self,
        id: LogId,
        payload: &EntryPayload<super::types::Proposal, u64, ()>,
    ) -> Option<Committed> {
        let term = id.leader_id.term;
        let previous = self.state.applied.replace(id);
        debug_assert!(
            previous.is_none_or(|previous| previous.index < id.index),
            "entries are applied once, in index order"
        );
        if previous.is_none_or(|previous| previous.leader_id.term < term) {
            self.term_start = Some(Leadership {
                term,
                ceiling: self.state.ceiling,
                last_commit: self.state.last_commit,
                position: self.state.position,
            });
        }
        match payload {
            EntryPayload::Blank => None,
            EntryPayload::Membership(membership) => {
                self.state.membership = StoredMembership::new(Some(id), membership.clone());
                self.unknown.membership = false;
                None
            }
            EntryPayload::Normal(proposal) => {
                self.state.position.0 += 1;
                match &*proposal.entry {
                    JournalEntry::Ceiling(ceiling) => {
                        self.state.ceiling = self.state.ceiling.max(*ceiling);
                    }
                    JournalEntry::Transactions(transactions) => {
                        let last = transactions.last().map_or(Timestamp::ZERO, |t| t.tau_commit);
                        self.state.last_commit = self.state.last_commit.max(last);
                        self.unknown.last_commit &= transactions.is_empty();
                    }
                }
                let (position, entry) = (self.state.position, proposal.entry.clone());
                let is_large = self.log.log.shared.is_large(proposal.encoded.len());
                Some(Committed { index: id.index, position, entry, is_large })
            }
        }
    }

    /// The position of the durable snapshot. Entries up to it cannot be delivered again. Valid only
    /// before [`StateMachine::replay`].
    pub fn trimmed(&self) -> Position {
        self.state.position
    }
}

impl RaftStateMachine<JournalTypes> for StateMachine {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.state.applied, self.state.membership.clone()))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<JournalTypes>, io::Error>> + Unpin + OptionalSend,
    {
        let _guard = self.log.log.stop_on_panic(STATE_MACHINE);
        let mut entries = entries.fuse();
        while let Some(first) = entries.next().await {
            // Collect the entries that are available now, up to the size limits of one delivery.
            // Deliver them to the crossbar in one call, and then complete their appends.
            let (mut deliveries, mut responses, mut bytes) = (Vec::new(), Vec::new(), 0);
            let mut next = Some(first);
            let mut is_full = false;
            while let Some(ready) = next.take() {
                let (entry, responder) = ready?;
                if let EntryPayload::Normal(proposal) = &entry.payload {
                    bytes += proposal.encoded.len();
                    let position = Position(self.state.position.0 + 1);
                    let previous = (!self.unknown.last_commit).then_some(self.state.last_commit);
                    self.stored
                        .check_entry(position, &proposal.entry, previous)
                        .map_err(|found| self.log.log.stop_for(found))?;
                }
                deliveries.extend(self.apply_entry(entry.log_id, &entry.payload));
                let segment = self.log.log.segment_of(self.log.group, entry.log_id.index);
                self.note_applied(segment);
                responses.extend(responder.map(|responder| (responder, self.state.position)));
                is_full = deliveries.len() >= DELIVERY_MAX || bytes >= DELIVERY_BYTES_MAX;
                if !is_full {
                    next = entries.next().now_or_never().flatten();
                }
            }
            self.feed.push(deliveries);
            // Publish a new term only after `feed.push` above. `JournalHandle::lead` returns once
            // the term is published, and its caller assumes that all entries of earlier terms are
            // already queued for delivery.
            if let Some(term_start) = self.term_start.take() {
                self.shared.leadership.send_replace(Some(term_start));
            }
            for (responder, position) in responses {
                responder.send(position);
            }
            self.shared.applied.notify_waiters();
            if is_full {
                runtime::inline::yield_now().await;
            }
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        // Unless openraft forces a snapshot, build one only from a saved state whose entries
        // storage has already persisted. If a snapshot were ahead of storage, openraft would purge
        // entries that must be delivered again after a crash.
        let possible = self.shared.trim_points.lock().trimmable().is_some();
        if possible || force { Some(self.get_snapshot_builder().await) } else { None }
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let state = self.shared.trim_points.lock().trimmable().cloned();
        SnapshotBuilder {
            log: self.log.clone(),
            shared: self.shared.clone(),
            state: state.unwrap_or_else(|| self.state.clone()),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Vec<u8>,
    ) -> Result<(), io::Error> {
        let _guard = self.log.log.stop_on_panic(STATE_MACHINE);
        let mut state = MachineState::decode(&snapshot)?;
        self.stored
            .check_commit(state.position, state.last_commit)
            .map_err(|found| self.log.log.stop_for(found))?;
        state.applied = meta.last_log_id;
        state.membership = meta.last_membership.clone();
        self.shared.save(&self.log, &state).await?;
        self.feed.skip_to(state.position);
        {
            let trim_points = &mut *self.shared.trim_points.lock();
            trim_points.states.clear();
            trim_points.positions = PositionIndex::default();
            trim_points.add(&state, None);
            trim_points.trim = trim_points.trim.max(state.position);
        }
        let term = state.applied.map_or(0, |id| id.leader_id.term);
        self.shared.leadership.send_replace(Some(Leadership {
            term,
            ceiling: state.ceiling,
            last_commit: state.last_commit,
            position: state.position,
        }));
        self.state = state;
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<Snapshot<CommittedLeader, u64, (), Vec<u8>>>, io::Error> {
        match self.log.log.snapshot(self.log.group) {
            Some(bytes) => Ok(Some(MachineState::decode(&bytes)?.snapshot()?)),
            None => Ok(None),
        }
    }
}

/// Builds a Raft snapshot from one saved state of the state machine, and makes the snapshot
/// durable.
pub(crate) struct SnapshotBuilder {
    shared: Arc<StateMachineShared>,
    log: GroupLog,
    state: MachineState,
}

impl RaftSnapshotBuilder<JournalTypes> for SnapshotBuilder {
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(
        &mut self,
    ) -> Result<Snapshot<CommittedLeader, u64, (), Vec<u8>>, io::Error> {
        self.shared.save(&self.log, &self.state).await?;
        self.state.snapshot()
    }
}
