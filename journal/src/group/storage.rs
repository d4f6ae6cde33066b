//! Implements openraft's log storage for one Raft group, on the WAL that all groups of the node
//! share.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::Stream;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{EntryPayload, Membership, OptionalSend, RaftLogReader};
use tokio::sync::oneshot;

use super::types::{
    Entry, JournalTypes, LogId, Vote, entry_id, from_log_entry, log_id, placeholder, stored_vote,
    to_log_entry, vote,
};
use crate::error::LogFailure;
use crate::log::holes::is_damaged;
use crate::log::{Completion, Log, LogEntry};

/// The approximate maximum size of one read from the WAL.
const READ_BYTES_MAX: u64 = 4 << 20;
/// The pause after a read has met a hole.
const HOLE_PAUSE: Duration = Duration::from_millis(50);

/// One group's view of the shared WAL.
#[derive(Clone)]
pub(crate) struct GroupLog {
    pub log: Log,
    pub group: u32,
}

impl GroupLog {
    async fn durable(&self, request: impl FnOnce(Completion)) -> Result<(), io::Error> {
        let (sender, receiver) = oneshot::channel();
        request(Box::new(move |result| {
            // The send fails if the caller has stopped waiting, which is harmless.
            let _ = sender.send(result);
        }));
        Ok(receiver.await.unwrap_or(Err(LogFailure::Closed))?)
    }

    /// Writes the first entry of a new group, which lists its voters. All initial voters write the
    /// same entry.
    pub async fn bootstrap(&self, voters: BTreeSet<u64>) -> Result<(), io::Error> {
        let membership = Membership::new_with_defaults(vec![voters], []);
        let entry = Entry {
            log_id: LogId::new_term_index(0, 0),
            payload: EntryPayload::Membership(membership),
        };
        let entry = to_log_entry(entry).map_err(io::Error::other)?;
        self.durable(|done| self.log.append(self.group, vec![entry], done)).await
    }

    pub async fn save_snapshot(&self, payload: Bytes) -> Result<(), io::Error> {
        self.durable(|done| self.log.save_snapshot(self.group, payload, done)).await
    }

    /// Moves an inline task to its host if it is about to read the entry at `index` from the disk. The
    /// cache evicts the oldest entries first, so it has the later ones if it has this one.
    async fn prepare_read(&self, index: u64) {
        if runtime::inline::is_in_scope() && self.is_evicted(index) {
            runtime::inline::hand_off().await;
        }
    }

    fn is_evicted(&self, index: u64) -> bool {
        let mut state = self.log.shared.state.lock();
        let group = state.groups.get_mut(&self.group);
        let slot = group.and_then(|group| group.slot_mut(index.max(group.first)));
        slot.is_some_and(|slot| slot.cached.is_none())
    }

    /// Reads entries from `start` on. If that one is a hole, returns `None` after a pause.
    async fn read_or_pause(&self, start: u64, end: u64) -> io::Result<Option<Vec<Entry>>> {
        let log = &self.log;
        self.prepare_read(start).await;
        let error = match log.read_intact(self.group, start..end, READ_BYTES_MAX) {
            Ok(found) => return decode(found).map(Some),
            Err(error) => error,
        };
        let may_repair = log.shared.has_peers.load(Ordering::Relaxed);
        if !may_repair || !is_damaged(&error) || log.refusal().is_some() {
            return Err(error);
        }
        tokio::time::sleep(HOLE_PAUSE).await;
        Ok(None)
    }

    /// Like `read_or_pause`, for a caller that cannot go on without the entry.
    pub async fn read_or_wait(&self, start: u64, end: u64) -> io::Result<Option<Vec<Entry>>> {
        let read = self.read_or_pause(start, end).await?;
        if read.is_none() {
            self.log.note_blocked(self.group, start);
        }
        Ok(read)
    }
}

fn decode(found: Vec<LogEntry>) -> io::Result<Vec<Entry>> {
    let decoded: Result<_, _> = found.into_iter().map(from_log_entry).collect();
    decoded.map_err(|problem| io::Error::new(io::ErrorKind::InvalidData, problem))
}

fn bounds(range: impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

impl RaftLogReader<JournalTypes> for GroupLog {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let (start, end) = bounds(range);
        // At its start, openraft reads single applied entries for their ids.
        let committed = self.log.committed(self.group);
        if end.checked_sub(start) == Some(1)
            && committed.is_some_and(|id| start <= id.index)
            && let Some(id) = self.log.holes(self.group, start, 1).pop()
            && id.index == start
        {
            return Ok(vec![placeholder(id)]);
        }
        self.prepare_read(start).await;
        decode(self.log.read(self.group, start, end, u64::MAX)?)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.log.vote(self.group).map(vote))
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        loop {
            if let Some(entries) = self.read_or_pause(start, end).await? {
                return Ok(entries);
            }
            // Only replication calls this, and the network sends no placeholder.
            let holes = self.log.holes(self.group, start, (end - start) as usize);
            let run = holes.into_iter().zip(start..).take_while(|(id, index)| id.index == *index);
            let placeholders: Vec<Entry> = run.map(|(id, _)| placeholder(id)).collect();
            if !placeholders.is_empty() {
                return Ok(placeholders);
            }
        }
    }

    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = bounds(range);
        // Read in chunks, because a long range may not fit in memory.
        let pieces = futures::stream::unfold(
            (self.clone(), start, None),
            move |(log, start, large)| async move {
                // The caller has used the previous piece.
                drop(large);
                if start >= end {
                    return None;
                }
                let large = log.log.shared.wait_to_read(log.group, start).await;
                let (piece, next) = match log.read_or_wait(start, end).await {
                    Ok(Some(entries)) if entries.is_empty() => return None,
                    Ok(entries) => {
                        let entries = entries.unwrap_or_default();
                        let next = start + entries.len() as u64;
                        (entries.into_iter().map(Ok).collect(), next)
                    }
                    Err(error) => (vec![Err(error)], end),
                };
                Some((piece, (log, next, large)))
            },
        );
        Box::pin(futures::StreamExt::flat_map(pieces, futures::stream::iter))
    }
}

impl RaftLogStorage<JournalTypes> for GroupLog {
    type LogReader = GroupLog;

    async fn get_log_state(&mut self) -> Result<LogState<JournalTypes>, io::Error> {
        let (purged, last) = self.log.bounds(self.group);
        Ok(LogState { last_purged_log_id: purged.map(log_id), last_log_id: last.map(log_id) })
    }

    async fn get_log_reader(&mut self) -> GroupLog {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let stored = stored_vote(vote);
        assert!(
            self.log.vote(self.group).is_none_or(|before| before.term <= stored.term),
            "the term of a node's vote never falls"
        );
        self.durable(|done| self.log.save_vote(self.group, stored, done)).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        if let Some(committed) = committed {
            self.log.note_committed(self.group, entry_id(&committed));
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.log.committed(self.group).map(log_id))
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<JournalTypes>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = entries.into_iter().map(to_log_entry).collect::<Result<Vec<_>, _>>();
        let entries = entries.map_err(io::Error::other)?;
        // A commit that came here inline continues inline on the WAL's thread, which holds no lock
        // when it reports a successful sync.
        let is_inline = runtime::inline::is_in_scope();
        let done: Completion = Box::new(move |result| match result {
            Ok(()) if is_inline => runtime::inline::run(|| callback.io_completed(Ok(()))),
            result => callback.io_completed(result.map_err(io::Error::from)),
        });
        self.log.append(self.group, entries, done);
        // If the WAL has stopped, return the error here as well as through the callback. After an
        // `Ok`, openraft might read the entries back before the callback has reported that the WAL
        // rejected them.
        self.log.refusal().map_or(Ok(()), |failure| Err(failure.into()))
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        debug_assert!(
            self.log.committed(self.group).map(|id| id.index) <= last.map(|id| id.index),
            "a committed entry is never truncated"
        );
        Ok(self.log.truncate(self.group, last.as_ref().map(entry_id))?)
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        self.durable(|done| self.log.purge(self.group, entry_id(&upto), done)).await
    }
}
