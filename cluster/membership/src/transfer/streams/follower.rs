//! Receives one journal by stream while this node is outside its Raft group, and removes the log
//! that is left from the time when it was inside.

use std::sync::Arc;
use std::time::Duration;

use adjudicator::push::ClosedTimestampPusher;
use journal::Entries;
use journal::following::Snapshot;
use protocol::journal::{JournalEntry, Position};
use protocol::{JournalId, Timestamp};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use transport::{Class, Network, Transport};

use super::nearby::{Nearness, nearness};
use super::sources::{Situation, Sources};
use super::{Open, Request, Streamed, announcer, route};
use crate::member::Context;
use crate::member::hooks::{Event, Mutation};
use crate::wire;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
const CLEANUP_INTERVAL: Duration = Duration::from_secs(1);
/// A former member installs a snapshot this often even when its log is empty, because a segment with
/// truncated entries is kept until the snapshot has passed their indexes.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);

pub struct Follower {
    context: Arc<Context>,
    network: Network,
    pusher: Arc<ClosedTimestampPusher>,
    journal: JournalId,
    sources: watch::Sender<Sources>,
}

fn last_commit(entries: &Entries) -> Timestamp {
    let last = entries.iter().rev().find_map(|(_, entry)| match &**entry {
        JournalEntry::Transactions(all) => all.last(),
        JournalEntry::Ceiling(_) => None,
    });
    last.map_or(Timestamp::ZERO, |one| one.tau_commit)
}

impl Follower {
    /// Starts the tasks, which sleep until the journal is announced.
    pub fn start(
        context: Arc<Context>,
        network: Network,
        pusher: Arc<ClosedTimestampPusher>,
        journal: JournalId,
    ) -> Arc<Follower> {
        let sources = watch::Sender::default();
        let follower = Arc::new(Follower { context, network, pusher, journal, sources });
        runtime::spawn(follower.clone().follow());
        runtime::spawn(follower.clone().clean_up());
        follower
    }

    /// Records that the member `node` has announced the journal up to `end`.
    pub fn heard(&self, node: u64, end: Position) {
        self.sources.send_modify(|sources| sources.heard(node, end, Instant::now()));
    }

    /// The member to stream from; `None` if this node needs no stream.
    fn choose(&self, current: Option<u64>) -> Option<u64> {
        let membership = &self.context.membership;
        self.choose_by(current, |node| nearness(membership, membership.node_id().into(), node))
    }

    fn choose_by(&self, current: Option<u64>, near: impl Fn(u64) -> Nearness) -> Option<u64> {
        let Context { journals, membership, .. } = &*self.context;
        if !journals.is_following(self.journal) {
            return None;
        }
        let (leader, delivered) = (journals.leader(self.journal), journals.delivered(self.journal));
        let is_reachable = |node| u32::try_from(node).is_ok_and(|id| membership.is_reachable(id));
        let situation = Situation { now: Instant::now(), leader, current, delivered };
        self.sources.borrow().choose(situation, is_reachable, near)
    }

    async fn follow(self: Arc<Self>) {
        let mut heard = self.sources.subscribe();
        loop {
            heard.mark_unchanged();
            let source = self.choose(None);
            self.pusher.stream_from(self.journal, source);
            let Some(source) = source else {
                // The wait cannot fail, because `self` owns the channel's sender.
                let _ = heard.changed().await;
                continue;
            };
            let superseded = async {
                while self.choose(Some(source)) == Some(source) {
                    // A source also becomes silent by the mere passing of time.
                    let _ = timeout(announcer::INTERVAL, heard.changed()).await;
                }
            };
            let ended = tokio::select! {
                biased;
                ended = self.receive(source) => ended,
                () = superseded => Ok(()),
            };
            if let Err(reason) = ended {
                tracing::debug!(journal = %self.journal, source, reason, "journal stream ended");
                self.sources.send_modify(|sources| sources.failed(source, Instant::now()));
                sleep(RETRY_INTERVAL).await;
            }
        }
    }

    /// Delivers the entries of one stream. `Ok` means that it must be opened again.
    async fn receive(&self, source: u64) -> Result<(), String> {
        let (Context { journals, storage, hooks, .. }, journal) = (&*self.context, self.journal);
        let open =
            Open { journal, after: journals.delivered(journal), filter: storage.row_filter() };
        let (route, body) = (route(source, Class::Journal), wire::encode(&open));
        let opened = self.network.open(route, body, REQUEST_TIMEOUT).await;
        let mut stream = opened.map_err(|error| error.to_string())?;
        let received = metrics::counter!("quorate_journal_stream_received_bytes_total");
        loop {
            if let Some(room) = journals.back_pressure(journal) {
                room.await;
            }
            let body = stream.receiver.next().await.map_err(|ended| ended.reason)?;
            let body = body.ok_or("the member has closed the stream")?;
            received.increment(body.len() as u64);
            let Streamed::Entries(entries) = wire::decode(&body)? else {
                return self.skip_trimmed(source).await;
            };
            if !storage.admit_filtered(&open.filter, last_commit(&entries))
                && hooks.mutation() != Some(Mutation::KeepNarrowEntries)
            {
                return Ok(());
            }
            if !journals.deliver_streamed(journal, entries) {
                sleep(RETRY_INTERVAL).await;
                return Ok(());
            }
            hooks.observe(Event::Streamed {
                is_from_leader: journals.leader(journal) == Some(source),
            });
            if storage.row_filter() != open.filter {
                return Ok(());
            }
        }
    }

    async fn snapshot_near(&self, source: u64, near: Position) -> Result<Snapshot, String> {
        let (Context { journals, membership, .. }, journal) = (&*self.context, self.journal);
        let request = Request::Snapshot { journal, near, term: journals.local_term(journal) };
        membership.call(route(source, Class::Control), &request, REQUEST_TIMEOUT).await
    }

    /// Installs the oldest snapshot of a leader that has trimmed the next entry. That records the gap
    /// durably, and the node restarts to resync. Another member may have trimmed more than the leader.
    async fn skip_trimmed(&self, source: u64) -> Result<(), String> {
        let journals = &self.context.journals;
        let snapshot = self.snapshot_near(source, journals.delivered(self.journal)).await?;
        if snapshot.position() > journals.delivered(self.journal)
            && journals.leader(self.journal) == Some(source)
        {
            journals.install(self.journal, snapshot).await?;
        }
        Err("the member has trimmed the next entry".to_owned())
    }

    /// Replaces the entries of a former member by a snapshot, because they keep every later segment of
    /// the shared WAL. Like any trimming, this waits for the slowest node: this one may vote again.
    async fn clean_up(self: Arc<Self>) {
        let (Context { journals, hooks, .. }, journal) = (&*self.context, self.journal);
        let (mut heard, mut done, mut done_at) = (self.sources.subscribe(), None, Instant::now());
        while heard.changed().await.is_ok() {
            let has_log = journals.has_log(journal);
            if (has_log || done_at.elapsed() >= REFRESH_INTERVAL)
                && let Some(up_to) = journals.replaceable_up_to(journal)
                && Some(up_to) != done
                // The leader must see the term of this node's Raft group.
                && let Some(source) = self.choose_by(None, |_| Nearness::Far)
                && let Ok(snapshot) = self.snapshot_near(source, up_to).await
                && snapshot.position() <= up_to
                && journals.install(journal, snapshot).await.is_ok()
            {
                (done, done_at) = (Some(up_to), Instant::now());
                if has_log && !journals.has_log(journal) {
                    tracing::info!(%journal, "removed the log of a journal that this node has left");
                    hooks.observe(Event::LogRemoved);
                    if hooks.mutation() == Some(Mutation::ForgetVote) {
                        journals.forget_vote(journal);
                    }
                }
            }
            runtime::ticks::next(CLEANUP_INTERVAL).await;
        }
    }
}
