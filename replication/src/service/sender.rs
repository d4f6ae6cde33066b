//! The primary's side of a stream of commits. It reads the journals at the standby's pace and is not on the commit path.

use std::sync::Arc;
use std::time::Duration;

use archive::stream::{CommitStream, StreamPosition};
use bytes::Bytes;
use protocol::Timestamp;
use protocol::storage::ReadStorage;
use tokio::time::Instant;
use transport::{Stream, StreamSender};

use super::{Replication, blocking};
use crate::batch::{BATCH_BYTES, Batcher};
use crate::error::{Error, Result};
use crate::timeline::Checkpoint;
use crate::wire::{self, Inbox, Message, Subscription};

/// Between two reads of the journals while there are commits, and otherwise.
const BUSY_INTERVAL: Duration = Duration::from_millis(10);
const IDLE_INTERVAL: Duration = Duration::from_millis(100);
/// How long after a commit the stream counts as busy.
const BUSY_FOR: Duration = Duration::from_millis(300);
/// For the standby's next message, and for it to read the last one.
const PATIENCE: Duration = Duration::from_secs(60);

impl Replication {
    pub(super) async fn serve_stream(self: Arc<Self>, body: Bytes, stream: Stream) {
        let Stream { mut sender, receiver } = stream;
        let mut inbox = Inbox::new(receiver, PATIENCE);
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
            match &subscription {
                Subscription::Commits { header, from, until } => {
                    self.send_commits(&mut sender, header, from, *until).await
                }
                Subscription::Rows { .. } => self.send_rows(&mut sender, &mut inbox).await,
            }
        };
        let last = serve.await.map_or_else(Message::Failed, |()| Message::End);
        if wire::send(&mut sender, &last).await.is_ok() {
            // Ending the stream could overtake the message, so the standby ends it.
            while inbox.next().await.is_ok() {}
        }
    }

    /// Fails unless this cluster's journals continue the history that ends at the position.
    pub(super) async fn check_continues(&self, position: &StreamPosition) -> Result<()> {
        let watermark = self.store.present().await?.watermark;
        let storage = &self.store.source.storage;
        if let Some((id, tau)) = position.last_commit
            && watermark.nanos_since(tau) < storage.options().outcome_retention_nanos
        {
            // Another node's watermark may have been ahead of the clock.
            self.store.reach(tau).await?;
            if storage.outcome(id)? != Some(tau) {
                return Err(Error::Diverged);
            }
        }
        self.store.reach(position.watermark).await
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
        self.check_continues(&from.position).await?;
        let mut cursor =
            (CommitStream::new(from.position.clone()), Batcher::new(from.clone(), until));
        let mut busy_until = Instant::now() + BUSY_FOR;
        loop {
            self.check_header(header)?;
            wire::check_versions(self.active_version(), header.supported_version)?;
            self.store.reach(self.now()).await?;
            let source = self.store.source.clone();
            let watermark = source.storage.watermark();
            let (batches, has_commits);
            (cursor, batches, has_commits) = blocking(move || {
                let (stream, batcher) = &mut cursor;
                let commits = stream.pull(&*source.journals, watermark, BATCH_BYTES)?;
                let batches =
                    batcher.cut(commits.iter().map(|commit| &**commit), stream.position())?;
                Ok((cursor, batches, !commits.is_empty()))
            })
            .await?;
            for batch in batches {
                wire::send(sender, &Message::Batch(batch)).await?;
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
                // A marker does not wait.
                tokio::select! {
                    () = pause => {}
                    _ = record.changed() => {}
                }
            }
        }
    }
}
