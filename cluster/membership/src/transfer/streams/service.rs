//! The RPC service of journal streams: receives announcements, and serves the local log to followers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use journal::{Entries, ReadError};
use protocol::JournalId;
use protocol::journal::{JournalEntry, Position};
use tokio::sync::watch;
use transport::{Caller, Network, Service, Stream, StreamSender};

use super::follower::Follower;
use super::{Announcements, Open, Request, Streamed};
use crate::member::Context;
use crate::member::hooks::Mutation;
use crate::member::platform::blocking;
use crate::wire;

/// A follower without open transactions gets the entries of all journals in one write per tick of this length.
const BATCHING_DELAY: Duration = Duration::from_millis(20);
/// Cached entries up to this size are filtered in the stream's task, and others on a blocking thread.
const INLINE_BYTES_MAX: u64 = 128 << 10;
/// A response to [`Request::Read`] joins this many reads of the local log.
const READS_PER_RESPONSE: usize = 4;
/// Only a response of one read may be larger.
const RESPONSE_BYTES_MAX: usize = 4 << 20;

pub struct StreamService {
    pub context: Arc<Context>,
    pub network: Network,
    /// Indexed by journal.
    pub followers: Vec<Arc<Follower>>,
    pub reading_nodes: watch::Receiver<BTreeSet<u64>>,
}

/// Reads the local log. The result is empty if that has no committed entry after `after`.
fn read(context: &Context, journal: JournalId, after: Position) -> Result<Entries, ReadError> {
    if context.journals.end(journal).is_some_and(|end| end <= after) {
        return Ok(Vec::new());
    }
    let read = context.journals.read_after(journal, after);
    read.map_err(|error| ReadError::NotReady(format!("could not read journal {journal}: {error}")))?
        .ok_or(ReadError::Trimmed)
}

fn read_several(
    context: &Context,
    journal: JournalId,
    after: Position,
) -> Result<Entries, ReadError> {
    let is_lost = || context.journals.is_lost_after(journal, after);
    let first = read(context, journal, after);
    let mut entries = first.map_err(|error| if is_lost() { ReadError::Trimmed } else { error })?;
    let bytes = |entries: &Entries| -> usize {
        let sizes = entries.iter().map(|(_, entry)| match &**entry {
            JournalEntry::Transactions(all) => all.iter().map(|one| one.size_bytes()).sum(),
            JournalEntry::Ceiling(_) => 0_usize,
        });
        sizes.sum()
    };
    for _ in 1..READS_PER_RESPONSE {
        let Some(&(last, _)) = entries.last() else { break };
        let more = read(context, journal, last).unwrap_or_default();
        if more.is_empty() || bytes(&entries) + bytes(&more) > RESPONSE_BYTES_MAX {
            break;
        }
        entries.extend(more);
    }
    Ok(entries)
}

/// The next message of a stream that has sent the entries up to `after`, and its last position.
fn next_message(
    context: &Context,
    open: &Open,
    after: Position,
) -> Result<(Bytes, Position), ReadError> {
    let mut entries = read(context, open.journal, after)?;
    context.hooks.observe_streamed(open.journal, &entries);
    for (_, entry) in &mut entries {
        *entry = open.filter.apply(entry);
        if context.hooks.mutation() == Some(Mutation::OmitFilteredCommits)
            && let JournalEntry::Transactions(all) = Arc::make_mut(entry)
        {
            all.retain(|one| one.keys() > 0);
        }
    }
    let last = entries.last().map_or(after, |(position, _)| *position);
    Ok((wire::encode(&Streamed::Entries(entries)), last))
}

/// Sends entries until the stream fails or reaches trimmed ones.
async fn send_entries(
    context: &Arc<Context>,
    open: Arc<Open>,
    sender: &mut StreamSender,
    (follower, mut reading_nodes): (u64, watch::Receiver<BTreeSet<u64>>),
) -> Result<(), String> {
    let (journals, journal, mut after) = (&context.journals, open.journal, open.after);
    let sent = metrics::counter!("quorate_journal_stream_sent_bytes_total");
    loop {
        journals.wait_for_entry(journal, after).await;
        let end = journals.end(journal).ok_or("there is no such journal")?;
        let message = if journals.has_cached(journal, after, INLINE_BYTES_MAX) {
            next_message(context, &open, after)
        } else {
            let (owned, open) = (context.clone(), open.clone());
            blocking(&*context.platform, move || next_message(&owned, &open, after)).await?
        };
        let (body, last) = match message {
            Ok(message) => message,
            Err(ReadError::NotReady(reason)) => {
                journals.note_blocked(journal, after);
                return Err(reason);
            }
            Err(ReadError::Trimmed) => {
                let sent = sender.send(wire::encode(&Streamed::Trimmed)).await;
                return sent.map_err(|ended| ended.reason);
            }
        };
        sent.increment(body.len() as u64);
        sender.send(body).await.map_err(|ended| ended.reason)?;
        after = last;
        if after >= end {
            let reads =
                async { reading_nodes.wait_for(|all| all.contains(&follower)).await.is_ok() };
            tokio::select! {
                biased;
                _ = reads => {}
                () = runtime::ticks::next(BATCHING_DELAY) => {}
            }
        }
    }
}

async fn answer(context: Arc<Context>, caller: Caller, request: Request) -> Result<Bytes, String> {
    runtime::inline::opt_out().await;
    let journals = &context.journals;
    match request {
        Request::Read { journal, after } => {
            let owned = context.clone();
            let read = move || wire::encode(&read_several(&owned, journal, after));
            blocking(&*context.platform, read).await
        }
        Request::TrimPoint { journal, position } => {
            let found = match journals.trim_point_before(journal, position) {
                _ if journals.end(journal) < Some(position) => {
                    Err(ReadError::NotReady("the member is behind".to_owned()))
                }
                found => found.ok_or(ReadError::Trimmed),
            };
            Ok(wire::encode(&found))
        }
        Request::Snapshot { journal, near, term } => {
            journals.adopt_term(journal, caller.node, term).await;
            Ok(wire::encode(&journals.snapshot_near(journal, near).ok_or("the log is empty")?))
        }
    }
}

impl Service for StreamService {
    fn is_inline(&self) -> bool {
        true
    }

    fn notice(&self, caller: Caller, body: Bytes) {
        let Ok(Announcements { address, journals }) = wire::decode(&body) else {
            return tracing::warn!(node = caller.node, "could not decode an announcement");
        };
        let known = u32::try_from(caller.node).ok().and_then(|id| self.context.membership.get(id));
        if known.is_none_or(|record| record.node_addr != address) {
            self.network.set_address(caller.node, address);
        }
        for announcement in journals {
            let (journal, end) = (announcement.journal, announcement.end);
            self.context.journals.learn(announcement);
            if let Some(follower) = self.followers.get(journal.0 as usize) {
                follower.heard(caller.node, end);
            }
        }
    }

    fn request(&self, caller: Caller, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let context = self.context.clone();
        Box::pin(async move { answer(context, caller, wire::decode(&body)?).await })
    }

    fn stream(&self, caller: Caller, body: Bytes, stream: Stream) -> BoxFuture<'static, ()> {
        let (context, readers) = (self.context.clone(), (caller.node, self.reading_nodes.clone()));
        Box::pin(async move {
            let Stream { mut sender, mut receiver } = stream;
            let send = async {
                let open = Arc::new(wire::decode::<Open>(&body)?);
                send_entries(&context, open, &mut sender, readers).await?;
                // Closing the stream could overtake its last message, so the follower closes it.
                std::future::pending::<Result<(), String>>().await
            };
            tokio::select! {
                biased;
                _ = receiver.next() => {}
                sent = send => tracing::debug!(node = caller.node, ?sent, "journal stream ended"),
            }
        })
    }
}
