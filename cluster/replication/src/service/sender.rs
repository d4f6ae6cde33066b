//! The primary's side of a stream of commits. It reads the journals at the standby's pace and is
//! not on the commit path.

use std::sync::Arc;
use std::time::Duration;

use archive::history::Verdict;
use archive::stream::{CommitStream, StreamPosition};
use bytes::Bytes;
use protocol::Timestamp;
use protocol::storage::ReadStorage;
use tokio::time::Instant;
use transport::{Stream, StreamSender};

use super::{Replication, blocking, sent};
use crate::batch::{BATCH_BYTES, Batcher, Changes};
use crate::error::{Error, Result};
use crate::simulated::{Mutation, compare_positions, is_mutated};
use crate::state::ForkCheck;
use crate::timeline::Checkpoint;
use crate::wire::{self, Inbox, Message, Subscription};

/// The pause between two reads of the journals while commits are arriving. `IDLE_INTERVAL` applies
/// otherwise.
const BUSY_INTERVAL: Duration = Duration::from_millis(10);
const IDLE_INTERVAL: Duration = Duration::from_millis(100);
/// After the primary has sent a commit to a standby, it polls its journals more often (every
/// `BUSY_INTERVAL`) for this long.
const BUSY_FOR: Duration = Duration::from_millis(300);
/// How long the primary waits for the standby's next message, and for the standby to close the
/// stream after the last message.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(60);

impl Replication {
    pub(super) async fn serve_stream(self: Arc<Self>, body: Bytes, stream: Stream) {
        let Stream { mut sender, receiver } = stream;
        let mut inbox = Inbox::new(receiver, RECEIVE_TIMEOUT);
        let serve = async {
            self.check_active()?;
            let subscription: Subscription = wire::from_json(&body)?;
            let (Subscription::Commits { header, .. } | Subscription::Rows { header }) =
                &subscription;
            self.check_header(header)?;
            wire::check_versions(self.active_version(), header.supported_version)?;
            if !self.record().is_some_and(|record| record.others().any(|one| one == header.from)) {
                return Err(Error::unavailable("the primary has not admitted this standby"));
            }
            let standby = self.memory.lock().peers.get(header.from).map(|one| one.active_version);
            standby.map_or(Ok(()), |active| wire::check_not_older("standby", active))?;
            match &subscription {
                Subscription::Commits { header, from, until } => {
                    self.send_commits(&mut sender, header, from, *until).await
                }
                Subscription::Rows { header } => {
                    self.send_rows(&mut sender, &mut inbox).await?;
                    // The journals may have been trimmed during the copy.
                    sent::record(&self, header.from).await;
                    Ok(())
                }
            }
        };
        let last = serve.await.map_or_else(Message::Failed, |()| Message::End);
        if wire::send(&mut sender, &last).await.is_ok() {
            // Closing the stream could overtake the last message, so wait for the standby to close
            // it.
            while inbox.next().await.is_ok() {}
        }
    }

    /// Fails unless `position` is part of the history in this cluster's journals. `position` is the
    /// stream position at which a switchover or failover changed the primary.
    pub(super) async fn check_continues(&self, position: &StreamPosition) -> Result<()> {
        let record = self.record();
        let timelines = record.iter().flat_map(|record| record.state.history());
        let mut forks = timelines.filter_map(|timeline| timeline.fork.as_ref());
        let fork = forks.find(|fork| fork.position == *position);
        let last_write = fork.map_or(position.watermark, |fork| fork.last_write);
        self.check_on_history(position, last_write).await
    }

    /// Checks whether this cluster's journals still contain `fork`, the position at which a standby
    /// took over in a switchover. The position may be missing if this cluster's data directory was
    /// rolled back.
    pub(super) async fn check_fork(&self, fork: &Checkpoint) -> Result<ForkCheck> {
        match self.check_on_history(&fork.position, fork.last_write).await {
            Ok(()) => Ok(ForkCheck::OnHistory),
            Err(Error::Diverged) => Ok(ForkCheck::Diverged),
            // The journals are trimmed, so check the stored replication state instead. During a
            // switchover, the last commit to change this state is the one that stopped writes. The
            // standby takes over at that commit, so `fork` must end there. Otherwise this cluster's
            // data directory was rolled back, and may have commits that the new primary lacks.
            Err(Error::Trimmed) => match self.store.state_written_at()? {
                Some(marker_at) if fork.ends_at(marker_at) => Ok(ForkCheck::Trimmed),
                Some(_) | None => Ok(ForkCheck::Diverged),
            },
            Err(error @ (Error::Unavailable(_) | Error::Refused(_) | Error::Removed)) => Err(error),
        }
    }

    /// Fails if a standby has diverged, that is, if its stream `position` is not part of the
    /// history in this cluster's journals. `last_write` is the timestamp of the last write that the
    /// standby has applied, or of the snapshot that seeded the standby if that is later.
    async fn check_on_history(
        &self,
        position: &StreamPosition,
        last_write: Timestamp,
    ) -> Result<()> {
        let judge = || {
            let (source, position) = (self.store.source.clone(), position.clone());
            blocking(move || match is_mutated(Mutation::OnlyPositions) {
                true => {
                    Ok(compare_positions(&position, &*source.journals, source.storage.watermark()))
                }
                false => Ok(source.judge(&position, last_write)?),
            })
        };
        self.store.present().await?;
        let mut verdict = judge().await?;
        if verdict == Verdict::Behind {
            // The standby is ahead of this node. Either this node lags, or the whole cluster's data
            // was rolled back. Make an empty commit to find out which. If the standby's `position`
            // is part of this cluster's history, the new commit must come after `position`, both in
            // timestamp order and in journal order.
            let touched = self.store.update(Changes::NONE, |record, _| Ok(record.cloned())).await?;
            verdict = match touched.commit {
                Some((_, tau)) if tau <= position.watermark => Verdict::Diverged,
                _ => judge().await?,
            };
        }
        match verdict {
            Verdict::Continues => Ok(()),
            Verdict::Behind => {
                Err(Error::unavailable("the node's journals are behind the checkpoint"))
            }
            Verdict::Diverged => Err(Error::Diverged),
        }
    }

    async fn send_commits(
        &self,
        sender: &mut StreamSender,
        header: &wire::Header,
        from: &Checkpoint,
        until: Option<Timestamp>,
    ) -> Result<()> {
        if from.timeline.primary != self.cluster_id() {
            return Err(Error::unavailable("the checkpoint is of another cluster's timeline"));
        }
        let checked = self.check_on_history(&from.position, from.last_write).await;
        self.refresh()?;
        match checked {
            Ok(()) | Err(Error::Trimmed)
                if self.record().is_some_and(|record| record.state.has_lost_timeline_of(from)) =>
            {
                return Err(Error::Diverged);
            }
            Err(Error::Trimmed) if !sent::has_commits_of(self, header.from, from)? => {
                return Err(Error::refused(sent::UNPROVEN));
            }
            checked => checked?,
        }
        let streamed = self.stream_commits(sender, header, from, until).await;
        sent::record(self, header.from).await;
        streamed
    }

    /// Sends the commits after `from`, which must be on this cluster's history.
    async fn stream_commits(
        &self,
        sender: &mut StreamSender,
        header: &wire::Header,
        from: &Checkpoint,
        until: Option<Timestamp>,
    ) -> Result<()> {
        let open = |from: Checkpoint| {
            (CommitStream::new(from.position.clone()), Batcher::new(from, until))
        };
        let mut cursor = open(from.clone());
        let mut busy_until = Instant::now() + BUSY_FOR;
        loop {
            self.check_header(header)?;
            wire::check_versions(self.active_version(), header.supported_version)?;
            self.store.reach(self.now()).await?;
            // A standby's stored position may lack the timestamp of each journal's last commit.
            if cursor.1.end().position.heads.is_empty() {
                let end = cursor.1.end().clone();
                let position = self.store.with_heads(end.position.clone()).await?;
                cursor = open(Checkpoint { position, ..end });
            }
            let source = self.store.source.clone();
            let watermark = source.storage.watermark();
            let (commits, batches);
            (cursor, commits) = blocking(move || {
                let commits = cursor.0.pull(&*source.journals, watermark, BATCH_BYTES)?;
                Ok((cursor, commits))
            })
            .await?;
            let has_commits = !commits.is_empty();
            let slots = self.slots_to_send(cursor.0.position().watermark).await?;
            cursor.1.keeps_transactions = !slots.slots.is_empty();
            (cursor, batches) = blocking(move || {
                let (stream, batcher) = &mut cursor;
                let by_journal = commits.iter().map(|commit| (commit.journal, &**commit));
                let batches = batcher.cut(by_journal, stream.position())?;
                Ok((cursor, batches))
            })
            .await?;
            for batch in batches {
                wire::send(sender, &Message::of_batch(batch, &slots)).await?;
            }
            if cursor.1.is_over() {
                return Ok(());
            }
            if has_commits {
                busy_until = Instant::now() + BUSY_FOR;
            }
            if cursor.0.position().watermark >= watermark {
                let is_busy = Instant::now() < busy_until;
                let pause = tokio::time::sleep(if is_busy { BUSY_INTERVAL } else { IDLE_INTERVAL });
                let mut record = self.record.subscribe();
                // End the pause early if the replication state changes, so that the commit which
                // stops writes for a switchover reaches the standby at once.
                tokio::select! {
                    () = pause => {}
                    _ = record.changed() => {}
                }
            }
        }
    }
}
