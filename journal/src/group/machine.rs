//! A group's state machine: counts positions, remembers the highest ceiling and the last commit, and delivers.
//!
//! Positions count journal entries only; the entries that Raft makes for itself (a new leader's blank entry, changes of
//! membership) have none. So positions grow by one without gaps, except for a replica that was caught up by a snapshot:
//! a snapshot holds no rows, so this replica's sink sees the position jump and must get the rows elsewhere.
//!
//! The durable snapshot is not of the newest state but of the state at the trim position, because after a restart
//! everything behind the trim position must be delivered again. To know that older state without reading the log
//! twice, the machine keeps a mark of its state every so many entries and takes the newest one that may be trimmed.
//! It also marks each new log segment: all journals share the log, and a quiet one must not pin old segments.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use futures::{FutureExt, Stream, StreamExt, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine, Snapshot};
use openraft::{EntryPayload, OptionalSend, RaftLogReader, RaftSnapshotBuilder};
use parking_lot::Mutex;
use protocol::journal::{JournalEntry, JournalSink, Leadership, Position};
use protocol::{JournalId, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::feed::{Committed, Feed};
use super::storage::GroupLog;
use super::types::{CommittedLeader, JournalTypes, LogId, SnapshotMeta, StoredMembership};
use crate::reader::PositionIndex;

/// So many marks are kept; when there are more, every other one goes.
const MARKS_MAX: usize = 4096;
/// At most this many entries are delivered at once.
const DELIVERY_MAX: usize = 1024;
/// A delivery ends with the entry that takes it beyond this.
const DELIVERY_BYTES_MAX: usize = 1 << 20;
const SNAPSHOT_VERSION: u8 = 1;

/// All that a group remembers of its entries.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct MachineState {
    pub applied: Option<LogId>,
    pub membership: StoredMembership,
    pub position: Position,
    pub ceiling: Timestamp,
    pub last_commit: Timestamp,
}

impl MachineState {
    fn encode(&self) -> Result<Vec<u8>, io::Error> {
        postcard::to_extend(self, vec![SNAPSHOT_VERSION]).map_err(io::Error::other)
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<MachineState, io::Error> {
        let damaged = |problem: String| io::Error::new(io::ErrorKind::InvalidData, problem);
        match bytes.split_first() {
            Some((&SNAPSHOT_VERSION, rest)) => {
                postcard::from_bytes(rest).map_err(|error| damaged(error.to_string()))
            }
            _ => Err(damaged("unsupported snapshot version".into())),
        }
    }

    fn snapshot(&self) -> Result<Snapshot<CommittedLeader, u64, (), Vec<u8>>, io::Error> {
        let meta =
            SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() };
        Ok(Snapshot { meta, snapshot: self.encode()? })
    }
}

/// What the machine and the journal's front share.
pub(crate) struct MachineShared {
    marks: Mutex<Marks>,
    /// The last entry of the durable snapshot; locked while one is written.
    saved: tokio::sync::Mutex<Option<LogId>>,
    /// The state at the beginning of the latest term whose first entry was applied.
    pub leadership: watch::Sender<Option<Leadership>>,
}

#[derive(Default)]
struct Marks {
    /// Ascending; only states that a snapshot may be made of.
    states: VecDeque<MachineState>,
    /// A mark is made every so many positions.
    stride: u64,
    /// The newest log segment that has a mark.
    segment: Option<u64>,
    /// What storage has persisted.
    trim: Position,
    /// The highest position that trimming was asked for.
    requested: Position,
    /// A reader still needs the entries after this position.
    limit: Option<Position>,
    positions: PositionIndex,
}

impl MachineShared {
    /// Makes a snapshot durable, unless a newer one is. Builders run beside the machine, which may have installed the leader's
    /// snapshot meanwhile; the log is then purged up to that one.
    async fn save(&self, log: &GroupLog, state: &MachineState) -> Result<(), io::Error> {
        let mut saved = self.saved.lock().await;
        if state.applied >= *saved {
            log.save_snapshot(state.encode()?.into()).await?;
            *saved = state.applied;
        }
        Ok(())
    }

    /// The entries up to `position` are not needed any more. Returns the index that the log may be cut at, if a newer
    /// snapshot than before is possible.
    pub fn trim(&self, position: Position) -> Option<u64> {
        let marks = &mut *self.marks.lock();
        marks.requested = marks.requested.max(position);
        let allowed = marks.limit.map_or(marks.requested, |limit| limit.min(marks.requested));
        marks.trim = marks.trim.max(allowed);
        let &MachineState { applied, position, .. } = marks.trimmable()?;
        marks.positions.forget_before(position);
        applied.map(|id| id.index)
    }

    /// Returns whether the limit has changed while it held trimming back.
    pub fn limit_trimming(&self, limit: Option<Position>) -> bool {
        let marks = &mut *self.marks.lock();
        std::mem::replace(&mut marks.limit, limit) != limit && marks.requested > marks.trim
    }

    /// See [`PositionIndex::after`].
    pub fn indexes_after(&self, position: Position) -> Option<std::ops::Range<u64>> {
        self.marks.lock().positions.after(position)
    }

    /// The position of the last applied entry.
    pub fn end(&self) -> Position {
        self.marks.lock().positions.end()
    }

    /// The newest mark at or before a position, and the last commit up to that mark.
    pub fn mark_before(&self, position: Position) -> Option<(Position, Timestamp)> {
        let marks = self.marks.lock();
        let mark = marks.states.iter().rfind(|state| state.position <= position)?;
        Some((mark.position, mark.last_commit))
    }

    /// The newest position at or before a log index that the journal can be trimmed to.
    pub fn mark_at(&self, index: u64) -> Option<Position> {
        let marks = self.marks.lock();
        let is_before = |state: &&MachineState| state.applied.is_some_and(|id| id.index <= index);
        marks.states.iter().rfind(is_before).map(|state| state.position)
    }
}

impl Marks {
    /// The newest mark that may be trimmed. Older ones are dropped.
    fn trimmable(&mut self) -> Option<&MachineState> {
        while self.states.get(1).is_some_and(|next| next.position <= self.trim) {
            self.states.pop_front();
        }
        self.states.front().filter(|state| state.position <= self.trim)
    }

    /// `segment` holds the state's last entry, if that is known.
    fn add(&mut self, state: &MachineState, segment: Option<u64>) {
        if let Some(id) = state.applied {
            self.positions.applied(state.position, id.index);
        }
        let is_new_segment = segment > self.segment;
        self.segment = self.segment.max(segment);
        let last = self.states.back().map_or(0, |last| last.position.0);
        match self.states.back_mut() {
            // Raft's own entries: nobody needs them again.
            Some(mark) if mark.position == state.position => {
                mark.clone_from(state);
                return;
            }
            Some(_) if !is_new_segment && state.position.0 < last + self.stride => return,
            _ => {}
        }
        self.states.push_back(state.clone());
        if self.states.len() > MARKS_MAX {
            self.stride *= 2;
            let mut keep = false;
            self.states.retain(|_| {
                keep = !keep;
                keep
            });
        }
    }
}

pub(crate) struct Machine {
    log: GroupLog,
    feed: Arc<Feed>,
    /// A term whose first entry was taken in, and that is not announced yet.
    begun: Option<Leadership>,
    state: MachineState,
    pub shared: Arc<MachineShared>,
}

impl Machine {
    /// Starts from the durable snapshot. `persisted` is what the sink has already.
    pub fn open(
        journal: JournalId,
        log: GroupLog,
        sink: Arc<dyn JournalSink>,
        persisted: Position,
        mark_stride: u64,
    ) -> Result<Machine, io::Error> {
        let state = match log.log.snapshot(log.group) {
            Some(bytes) => MachineState::decode(&bytes)?,
            None => MachineState::default(),
        };
        let mut marks = Marks { stride: mark_stride.max(1), ..Marks::default() };
        marks.trim = state.position;
        if state.applied.is_some() {
            marks.add(&state, None);
        }
        let shared = MachineShared {
            marks: Mutex::new(marks),
            saved: tokio::sync::Mutex::new(state.applied),
            leadership: watch::Sender::new(None),
        };
        let feed = Feed::new(journal, log.clone(), sink, persisted);
        Ok(Machine { log, feed, begun: None, state, shared: Arc::new(shared) })
    }

    /// Applies what was committed before a restart. openraft would too, but it reads 64 entries at a time, whatever their size.
    pub async fn replay(&mut self) -> Result<(), io::Error> {
        let mut log = self.log.clone();
        let Some(committed) = log.log.committed(log.group) else { return Ok(()) };
        let first = self.state.applied.map_or(0, |id| id.index + 1);
        if log.log.segment_of(log.group, first).is_none() {
            // Nothing follows the snapshot, or there is a hole, which openraft reports.
            return Ok(());
        }
        let entries = log.entries_stream(first..=committed.index).await;
        self.apply(Box::pin(entries.map_ok(|entry| (entry, None)))).await
    }

    /// Takes one entry in; returns it with its position if it is a journal entry.
    fn fold(
        &mut self,
        id: LogId,
        payload: &EntryPayload<super::types::Proposal, u64, ()>,
    ) -> Option<Committed> {
        let term = id.leader_id.term;
        let previous = self.state.applied.replace(id);
        if previous.is_none_or(|previous| previous.leader_id.term < term) {
            self.begun = Some(Leadership {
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
                    }
                }
                let (position, entry) = (self.state.position, proposal.entry.clone());
                Some(Committed { index: id.index, position, entry })
            }
        }
    }

    /// Entries up to here cannot be delivered any more.
    pub fn trimmed(&self) -> Position {
        self.state.position
    }
}

impl RaftStateMachine<JournalTypes> for Machine {
    type SnapshotData = Vec<u8>;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.state.applied, self.state.membership.clone()))
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<JournalTypes>, io::Error>> + Unpin + OptionalSend,
    {
        let mut entries = entries.fuse();
        while let Some(first) = entries.next().await {
            // What is ready is taken together: one delivery, then the answers.
            let (mut deliveries, mut answers, mut bytes) = (Vec::new(), Vec::new(), 0);
            let mut next = Some(first);
            let mut is_full = false;
            while let Some(ready) = next.take() {
                let (entry, responder) = ready?;
                if let EntryPayload::Normal(proposal) = &entry.payload {
                    bytes += proposal.encoded.len();
                }
                deliveries.extend(self.fold(entry.log_id, &entry.payload));
                let segment = self.log.log.segment_of(self.log.group, entry.log_id.index);
                self.shared.marks.lock().add(&self.state, segment);
                answers.extend(responder.map(|responder| (responder, self.state.position)));
                is_full = deliveries.len() >= DELIVERY_MAX || bytes >= DELIVERY_BYTES_MAX;
                if !is_full {
                    next = entries.next().now_or_never().flatten();
                }
            }
            self.feed.push(deliveries);
            // Only now: whoever is told that a term has begun may rely on the feed having everything before it.
            if let Some(begun) = self.begun.take() {
                self.shared.leadership.send_replace(Some(begun));
            }
            for (responder, position) in answers {
                responder.send(position);
            }
            if is_full {
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<Builder> {
        // A snapshot beyond what storage has persisted would keep it from being delivered again.
        let possible = self.shared.marks.lock().trimmable().is_some();
        if possible || force { Some(self.get_snapshot_builder().await) } else { None }
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let state = self.shared.marks.lock().trimmable().cloned();
        Builder {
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
        let mut state = MachineState::decode(&snapshot)?;
        state.applied = meta.last_log_id;
        state.membership = meta.last_membership.clone();
        self.shared.save(&self.log, &state).await?;
        self.feed.skip_to(state.position);
        {
            let marks = &mut *self.shared.marks.lock();
            marks.states.clear();
            marks.positions = PositionIndex::default();
            marks.add(&state, None);
            marks.trim = marks.trim.max(state.position);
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

/// Makes a snapshot durable.
pub(crate) struct Builder {
    shared: Arc<MachineShared>,
    log: GroupLog,
    state: MachineState,
}

impl RaftSnapshotBuilder<JournalTypes> for Builder {
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(
        &mut self,
    ) -> Result<Snapshot<CommittedLeader, u64, (), Vec<u8>>, io::Error> {
        self.shared.save(&self.log, &self.state).await?;
        self.state.snapshot()
    }
}
