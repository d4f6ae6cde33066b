//! Reads committed entries by position, for consumers that pull at their own pace, such as the
//! archiver. A node that follows a journal by stream reads them from the members' logs.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use futures::FutureExt;
use openraft::EntryPayload;
use protocol::journal::{BoxFuture, JournalEntry, Position};
use protocol::{JournalId, Timestamp};
use serde::{Deserialize, Serialize};

use crate::group::repair::Search;
use crate::group::types::from_log_entry;
use crate::log::holes::is_damaged;
use crate::node::Node;

/// The maximum number of bytes that one read returns. A read returns at least one entry, even if
/// that entry is larger.
const READ_BYTES: u64 = 256 << 10;

/// Consecutive committed entries.
pub type Entries = Vec<(Position, Arc<JournalEntry>)>;

/// Why committed entries could not be read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReadError {
    Trimmed,
    /// A later attempt may succeed.
    NotReady(String),
}

/// Reads the logs of other nodes. `members` lists those that may have the journal, best first.
pub trait RemoteJournals: Send + Sync {
    /// Reads at least one of the entries after `after`. One is known to be committed.
    fn read(
        &self,
        journal: JournalId,
        members: Vec<u64>,
        after: Position,
    ) -> BoxFuture<Result<Entries, ReadError>>;

    /// Like [`Node::trim_point_before`], for a committed position.
    fn trim_point_before(
        &self,
        journal: JournalId,
        members: Vec<u64>,
        position: Position,
    ) -> BoxFuture<Result<(Position, Timestamp), ReadError>>;

    /// The runtime on which the futures make progress.
    fn runtime(&self) -> &tokio::runtime::Handle;
}

/// Maps journal positions to Raft log indexes. The two differ because Raft's own entries (blank and
/// membership entries) have an index but no position.
#[derive(Default)]
pub(crate) struct PositionIndex {
    /// Maps journal positions to Raft log indexes. Each pair holds a position and the difference
    /// `index - position` that applies from that position on. Sorted by position.
    offsets: VecDeque<(Position, u64)>,
    last_index: u64,
}

impl PositionIndex {
    pub fn applied(&mut self, position: Position, index: u64) {
        let offset = index.wrapping_sub(position.0);
        if self.offsets.back().is_none_or(|last| last.1 != offset) {
            self.offsets.push_back((position, offset));
        }
        self.last_index = index;
    }

    pub fn forget_before(&mut self, position: Position) {
        while self.offsets.get(1).is_some_and(|next| next.0 <= position) {
            self.offsets.pop_front();
        }
    }

    /// The indexes of Raft's own entries after `index`.
    pub fn own_after(&self, index: u64) -> Vec<u64> {
        let indexes =
            self.offsets.iter().map(|(position, offset)| position.0.wrapping_add(*offset));
        indexes.filter(|own| *own > index).collect()
    }

    pub fn end(&self) -> Position {
        Position(self.offsets.back().map_or(0, |(_, offset)| self.last_index.wrapping_sub(*offset)))
    }

    /// The Raft log indexes of the applied entries after `position`. Returns `None` if `position`
    /// was trimmed from the log.
    pub fn after(&self, position: Position) -> Option<std::ops::Range<u64>> {
        let (_, offset) = self.offsets.iter().rfind(|(from, _)| *from <= position)?;
        Some(position.0.wrapping_add(*offset) + 1..self.last_index + 1)
    }
}

impl Node {
    /// Lets this node read the entries that it has received by stream. Only the first call counts.
    pub fn connect_remote(&self, remote: Arc<dyn RemoteJournals>) {
        self.remote.get_or_init(|| remote);
    }

    /// The reader of other logs and the nodes to ask, if this process has followed the journal.
    fn remote_for(&self, journal: JournalId) -> Option<(&Arc<dyn RemoteJournals>, Vec<u64>)> {
        let running = self.running.get(&journal).filter(|running| running.view.lock().is_some())?;
        let mut status = self.status(journal).ok()?;
        status.members.retain(|member| member.node != *running.raft.node_id());
        let leader = status.leader;
        status.members.sort_by_key(|member| (Some(member.node) != leader, !member.is_voter));
        Some((self.remote.get()?, status.members.iter().map(|member| member.node).collect()))
    }

    /// Reads the next committed entries after `position`, whole, from the local log or a member's.
    /// The result is empty only if the crossbar has received no later entry. Blocks on the disk.
    pub async fn read_committed(
        &self,
        journal: JournalId,
        position: Position,
    ) -> Result<Entries, ReadError> {
        // In this order, because an entry of the local log is readable before it is delivered.
        let (delivered, end) = (self.delivered(journal), self.end(journal).unwrap_or_default());
        let mut missing = ReadError::NotReady(format!(
            "journal {journal} on this node ends before position {}",
            position.max(delivered).0
        ));
        if position < end {
            match self.read_repaired(journal, position).await {
                Ok(Some(entries)) => return Ok(entries),
                Ok(None) => missing = ReadError::Trimmed,
                Err(error) => {
                    let reason = format!("could not read journal {journal}: {error}");
                    return Err(ReadError::NotReady(reason));
                }
            }
        }
        let known = delivered.max(end);
        match self.remote_for(journal) {
            remote if position == known && (position == end || remote.is_some()) => Ok(Vec::new()),
            Some((remote, members)) if position < known => {
                let mut entries = remote.read(journal, members, position).await?;
                entries.retain(|(position, _)| *position <= known);
                Ok(entries)
            }
            Some(_) | None => Err(missing),
        }
    }

    /// Like [`Node::read_after`], but waits while the members are searched for a damaged entry. One that
    /// none of them has counts as trimmed.
    async fn read_repaired(
        &self,
        journal: JournalId,
        position: Position,
    ) -> io::Result<Option<Entries>> {
        let error = match self.read_after(journal, position) {
            Err(error) if is_damaged(&error) => error,
            read => return read,
        };
        let Some(mut search) = self.running.get(&journal).map(|it| it.search.clone()) else {
            return Err(error);
        };
        // The round that is running may have begun before the damage was found.
        let awaited = search.borrow_and_update().round + 2;
        loop {
            let Search { round, is_exhausted, .. } = *search.borrow_and_update();
            match self.read_after(journal, position) {
                Err(error) if round >= awaited && is_exhausted => {
                    tracing::error!(
                        %journal, position = position.0 + 1, %error,
                        "a backup, a standby or a replication slot needs an entry of which no node has an intact copy"
                    );
                    return Ok(None);
                }
                Err(error) if round < awaited => search.changed().await.map_err(|_| error)?,
                read => return read,
            }
        }
    }

    /// Like [`Node::trim_point_before`], for [`Node::read_committed`].
    pub async fn find_trim_point(
        &self,
        journal: JournalId,
        position: Position,
    ) -> Result<(Position, Timestamp), ReadError> {
        let (delivered, end) = (self.delivered(journal), self.end(journal).unwrap_or_default());
        let position = position.min(delivered.max(end));
        match (self.trim_point_before(journal, position), self.remote_for(journal)) {
            (Some(found), remote) if position <= end || remote.is_none() => Ok(found),
            (_, Some((remote, members))) => {
                remote.trim_point_before(journal, members, position).await
            }
            (_, None) if end < delivered => {
                Err(ReadError::NotReady(format!("journal {journal} on this node is catching up")))
            }
            (_, None) => Err(ReadError::Trimmed),
        }
    }

    /// Runs one of the two reads above on the calling thread.
    pub fn block_on<T>(&self, read: impl Future<Output = T>) -> T {
        let mut read = std::pin::pin!(read);
        read.as_mut().now_or_never().unwrap_or_else(|| {
            let runtime =
                self.remote.get().expect("only a remote read or a repair waits").runtime();
            tokio::task::block_in_place(|| runtime.block_on(read))
        })
    }

    /// Reads the next committed entries after `position` from the local log. The result is empty if
    /// it has none yet, and `None` if they were trimmed. Blocks on the disk.
    pub fn read_after(
        &self,
        journal: JournalId,
        mut position: Position,
    ) -> io::Result<Option<Entries>> {
        let running = self.running.get(&journal).ok_or(io::ErrorKind::NotFound)?;
        let Some(indexes) = running.machine.indexes_after(position) else { return Ok(None) };
        let read = self.log.read_intact(journal.0, indexes.clone(), READ_BYTES)?;
        if !indexes.is_empty() && read.first().map(|entry| entry.id.index) != Some(indexes.start) {
            return Ok(None);
        }
        let mut entries = Vec::with_capacity(read.len());
        for entry in read {
            let entry = from_log_entry(entry).map_err(io::Error::other)?;
            if let EntryPayload::Normal(proposal) = entry.payload {
                position.0 += 1;
                entries.push((position, proposal.entry));
            }
        }
        Ok(Some(entries))
    }

    /// The position of the last committed entry in the local log.
    pub fn end(&self, journal: JournalId) -> Option<Position> {
        Some(self.running.get(&journal)?.machine.end())
    }

    /// Finds a position from which [`Node::read_after`] can start, at or shortly before `position`.
    /// Returns the found position, and the timestamp of the last commit at or before it. That
    /// timestamp is returned even if the commit has been trimmed. Returns `None` if `position`
    /// itself was trimmed.
    pub fn trim_point_before(
        &self,
        journal: JournalId,
        position: Position,
    ) -> Option<(Position, Timestamp)> {
        self.running.get(&journal)?.machine.trim_point_before(position)
    }

    pub fn journal_ids(&self) -> impl Iterator<Item = JournalId> + '_ {
        self.running.keys().copied()
    }

    /// The limit that [`Node::retain_after`] has set for the journal.
    pub fn retained_after(&self, journal: JournalId) -> Option<Position> {
        self.running.get(&journal)?.machine.trim_limit()
    }

    /// Limits trimming. `positions` maps a journal to a position, and the journal keeps all entries
    /// after that position, even if [`Node::trim`] allows removing them. A journal that is not in
    /// the map keeps all its entries. Passing `None` removes this limit from all journals. If the
    /// previous limit blocked a trim that the new one allows, the trim runs now.
    pub fn retain_after(&self, positions: Option<&BTreeMap<JournalId, Position>>) {
        for (journal, running) in &self.running {
            let limit = positions.map(|all| all.get(journal).copied().unwrap_or_default());
            if running.machine.limit_trimming(limit) {
                self.trim(*journal, Position::default());
            }
        }
    }
}
