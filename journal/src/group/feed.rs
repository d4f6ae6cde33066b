//! Delivers one journal's committed entries to the sink (the node's crossbar), with back-pressure.
//!
//! Normally the Raft state machine passes entries straight through. When the sink applies
//! back-pressure, the feed records only a range of log indexes, the backlog. A task reads those
//! entries from the WAL as the sink drains. So replay, catch-up and join need bounded memory
//! however long the log is.
//!
//! A [large](crate::EntryLimits::large_bytes) entry always enters the backlog. The feed announces its
//! timestamp, and reads it again once the sink has applied all earlier commits. Otherwise the sink would
//! need the next entry of every journal in memory, to know which is first.
//!
//! The Raft state machine must not wait for the sink. The sink drains only when every journal has a
//! leader that can append, and an append completes only when the state machine has applied it.
//!
//! A [journal stream](crate::following) enters the same feed. Each position is delivered once, from
//! whichever source has it first, so a node can change between stream and Raft log at any time.

use std::io;
use std::sync::Arc;

use openraft::EntryPayload;
use parking_lot::Mutex;
use protocol::journal::{BoxFuture, JournalEntry, JournalSink, Position};
use protocol::{JournalId, Timestamp};

use super::storage::GroupLog;
use super::types::Entry;
use crate::error::LogFailure;
use crate::reader::Entries;

/// A committed journal entry.
pub(crate) struct Committed {
    pub index: u64,
    pub position: Position,
    pub entry: Arc<JournalEntry>,
    pub is_large: bool,
}

/// The inclusive range of log indexes that are committed but not yet delivered.
#[derive(Clone, Copy)]
struct Backlog {
    first: u64,
    last: u64,
}

struct State {
    delivered: Position,
    backlog: Option<Backlog>,
}

pub(crate) struct Feed {
    journal: JournalId,
    log: GroupLog,
    sink: Arc<dyn JournalSink>,
    /// This mutex is held during each call that delivers entries to the sink, so that the calls
    /// stay in order.
    state: Mutex<State>,
}

impl Feed {
    /// Creates the feed, which delivers one journal's committed entries to `sink`. `sink` already
    /// has all entries up to position `delivered`.
    pub fn new(
        journal: JournalId,
        log: GroupLog,
        sink: Arc<dyn JournalSink>,
        delivered: Position,
    ) -> Arc<Feed> {
        Arc::new(Feed { journal, log, sink, state: Mutex::new(State { delivered, backlog: None }) })
    }

    /// Delivers the next committed entries to `sink`, which is the crossbar. Under back-pressure,
    /// it only adds their log indexes to the backlog. A task later reads those entries from the
    /// WAL.
    pub fn push(self: &Arc<Feed>, mut entries: Vec<Committed>) {
        let mut state = self.state.lock();
        entries.retain(|one| one.position > state.delivered);
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return };
        if let Some(backlog) = &mut state.backlog {
            assert!(first.index > backlog.last, "the backlog grows at its end");
            backlog.last = last.index;
            return;
        }
        assert_eq!(first.position.0, state.delivered.0 + 1, "no position is skipped silently");
        if entries.iter().any(|one| one.is_large) || self.sink.back_pressure(self.journal).is_some()
        {
            state.backlog = Some(Backlog { first: first.index, last: last.index });
            runtime::spawn(self.clone().catch_up());
        } else {
            state.delivered = last.position;
            let entries = entries.into_iter().map(|one| (one.position, one.entry));
            self.sink.deliver(self.journal, entries.collect());
        }
    }

    /// Like [`Feed::push`], for an entry that is a hole. The backlog waits for its repair.
    pub fn push_hole(self: &Arc<Feed>, index: u64, position: Position) {
        let state = &mut *self.state.lock();
        match &mut state.backlog {
            _ if position <= state.delivered => {}
            Some(backlog) => backlog.last = index,
            None => {
                state.backlog = Some(Backlog { first: index, last: index });
                runtime::spawn(self.clone().catch_up());
            }
        }
    }

    /// Whether the next entry to deliver is a hole.
    pub fn is_blocked(&self) -> bool {
        let backlog = self.state.lock().backlog;
        backlog.is_some_and(|backlog| self.log.log.is_hole(self.log.group, backlog.first))
    }

    /// Delivers consecutive entries from a stream. Returns `false` and delivers nothing if the local
    /// log has the next entries, or if entries are missing before these.
    pub fn push_streamed(&self, mut entries: Entries) -> bool {
        let mut state = self.state.lock();
        entries.retain(|(position, _)| *position > state.delivered);
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return true };
        if state.backlog.is_some() || first.0.0 != state.delivered.0 + 1 {
            return false;
        }
        state.delivered = last.0;
        self.sink.deliver(self.journal, entries);
        true
    }

    pub fn delivered(&self) -> Position {
        self.state.lock().delivered
    }

    pub fn back_pressure(&self) -> Option<BoxFuture<()>> {
        self.sink.back_pressure(self.journal)
    }

    /// Skips the entries up to `position`, which a Raft snapshot has replaced. The snapshot
    /// contains no rows, so the receiver of the entries (`sink`) is told that it has missed them.
    pub fn skip_to(&self, position: Position) {
        let mut state = self.state.lock();
        if position > state.delivered {
            self.sink.skipped(self.journal, state.delivered, position);
            *state = State { delivered: position, backlog: None };
        }
    }

    async fn catch_up(self: Arc<Feed>) {
        let _guard = self.log.log.stop_on_panic("the delivery of a journal's backlog");
        let (log, mut announced) = (&self.log, None);
        loop {
            match self.sink.back_pressure(self.journal) {
                Some(drained) => drained.await,
                None => tokio::task::yield_now().await,
            }
            let Some(backlog) = self.state.lock().backlog else { return };
            let large = log.log.shared.wait_to_read(log.group, backlog.first).await;
            let read = log.read_or_wait(backlog.first, backlog.last + 1).await;
            let Some(read) = read.transpose() else { continue };
            if large.is_some()
                && announced.replace(backlog.first) != Some(backlog.first)
                && let Some(tau) = read.as_deref().ok().and_then(first_commit)
                && let Some(earlier_applied) = self.announce(backlog.first, tau)
            {
                drop((read, large));
                earlier_applied.await;
                continue;
            }
            if let Err(error) = self.deliver_backlog(backlog.first, read) {
                let (journal, reason) = (self.journal.0, error.to_string());
                return log.log.stop(LogFailure::Consensus { journal, reason });
            }
            if self.state.lock().backlog.is_none() {
                return;
            }
        }
    }

    /// Announces the entry at the log index `first`, if that is still the next one.
    fn announce(&self, first: u64, tau: Timestamp) -> Option<BoxFuture<()>> {
        let state = self.state.lock();
        state.backlog.filter(|backlog| backlog.first == first)?;
        Some(self.sink.announce(self.journal, state.delivered, tau))
    }

    /// Passes entries that were read from the WAL, starting at log index `first`, to the sink. Does
    /// nothing if a Raft snapshot has replaced the undelivered entries in the meantime.
    fn deliver_backlog(&self, first: u64, read: io::Result<Vec<Entry>>) -> io::Result<()> {
        let mut state = self.state.lock();
        let Some(backlog) = state.backlog.filter(|backlog| backlog.first == first) else {
            return Ok(());
        };
        let read = read?;
        if read.first().map(|entry| entry.log_id.index) != Some(first) {
            return Err(io::Error::other(format!("entry {first} was trimmed before its delivery")));
        }
        let next = first + read.len() as u64;
        state.backlog = (next <= backlog.last).then_some(Backlog { first: next, ..backlog });
        let mut entries = Vec::with_capacity(read.len());
        for entry in read {
            if let EntryPayload::Normal(proposal) = entry.payload {
                state.delivered.0 += 1;
                entries.push((state.delivered, proposal.entry));
            }
        }
        self.sink.deliver(self.journal, entries);
        Ok(())
    }
}

/// The timestamp of the first commit in the first of `entries`.
fn first_commit(entries: &[Entry]) -> Option<Timestamp> {
    let EntryPayload::Normal(proposal) = &entries.first()?.payload else { return None };
    match &*proposal.entry {
        JournalEntry::Transactions(all) => Some(all.first()?.tau_commit),
        JournalEntry::Ceiling(_) => None,
    }
}
