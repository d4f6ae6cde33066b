//! The standby's side of replication. One node of the cluster coordinates replication. That node
//! runs the replication state machine, and spends most of its time applying the primary's commits.

use std::sync::Arc;
use std::time::Duration;

use protocol::Timestamp;
use tokio::time::Instant;

use super::{Progress, Replication, TICK, export, link};
use crate::batch::Changes;
use crate::error::{Error, Result};
use crate::outcomes;
use crate::pending::Pending;
use crate::state::Step;
use crate::store::Record;
use crate::timeline::Checkpoint;
use crate::wire::Subscription;

/// How long a standby waits for the next message from the primary. The primary sends many
/// heartbeats within this time.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(5);
/// While the primary commits no writes, a standby stores its position in the commit stream at this
/// interval, so that the primary can trim its journals.
const IDLE_CHECKPOINT: Duration = Duration::from_secs(1);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(10);
/// How long a standby waits for a former primary from which it still needs commits. After this
/// time, the standby copies all rows from the current primary instead.
const FORMER_PRIMARY_WAIT: Duration = Duration::from_secs(5);

/// The standby's failures to follow the primary since it last made progress.
#[derive(Default)]
struct Failures {
    since: Option<Instant>,
    /// How many times in a row the primary has answered that it no longer has the journal entries
    /// that this standby needs. Each retry starts with a different node of the primary cluster.
    trimmed: usize,
}

impl Replication {
    pub(super) async fn follow(self: Arc<Self>) {
        let mut failures = Failures::default();
        for round in 0.. {
            let is_following = |record: &Record| {
                record.state.next_step() != Step::Lead && !record.state.history().is_empty()
            };
            let record = self
                .until(|record| record.is_some_and(is_following))
                .await
                .expect("the condition requires a record");
            if !self.is_coordinator() {
                tokio::time::sleep(TICK).await;
                continue;
            }
            let timeline = record.state.timeline();
            let result = tokio::select! {
                result = self.take_step(&record, round, &mut failures) => result,
                _ = self.until(|now| now.is_none_or(|now| now.state.timeline() != timeline)) => Ok(()),
            };
            let is_leading = self.record().is_some_and(|now| now.state.next_step() == Step::Lead);
            let error = result.err().filter(|_| !is_leading);
            self.set_error(error.clone());
            if error.is_some() {
                tokio::time::sleep(TICK).await;
            } else {
                failures = Failures::default();
            }
        }
    }

    async fn take_step(
        self: &Arc<Self>,
        record: &Record,
        round: usize,
        failures: &mut Failures,
    ) -> Result<()> {
        let (from, until) = match record.state.next_step() {
            Step::Lead => return Ok(()),
            Step::Export { epoch, since } => return export::run(self, epoch, since).await,
            Step::Seed => return self.seed(record, round).await,
            Step::Stream { from, until } => (from, until),
        };
        let nodes = self.addresses(from.timeline.primary).len();
        let Err(error) = self.apply_stream(from, until, round, failures).await else {
            return Ok(());
        };
        // If this standby is known to have diverged from the primary, keep reporting `Diverged`.
        // Once the primary's journals are trimmed, the primary can no longer detect the divergence,
        // and reports `Trimmed` instead. That error would make the standby copy the primary's rows
        // again, and so discard the commits that only the standby has.
        let error = match error {
            Error::Trimmed | Error::Unavailable(_) if record.state.has_diverged() => {
                Error::Diverged
            }
            error => error,
        };
        if error == Error::Diverged && !record.state.has_diverged() {
            self.update(Changes::NONE, |now, _| {
                let is_current = now.state.checkpoint() == record.state.checkpoint();
                Ok(is_current.then(|| now.with_state(now.state.diverged())))
            })
            .await?;
        }
        failures.trimmed = if error == Error::Trimmed { failures.trimmed + 1 } else { 0 };
        let failing_for = failures.since.get_or_insert_with(Instant::now).elapsed();
        if failures.trimmed >= nodes.max(1) || until.is_some() && failing_for >= FORMER_PRIMARY_WAIT
        {
            tracing::warn!(%error, "this standby cannot continue from its checkpoint");
            return self.seed(record, round).await;
        }
        Err(error)
    }

    async fn apply_stream(
        &self,
        mut stored: Checkpoint,
        until: Option<Timestamp>,
        round: usize,
        failures: &mut Failures,
    ) -> Result<()> {
        // In a switchover, the primary stops writes with a final marker commit. If this standby is
        // the target and has already applied that commit, it takes over now. This is needed if a
        // node applied the commit and then crashed before it took over.
        self.take_over_if_marked().await?;
        let source = stored.timeline.primary;
        let subscription =
            Subscription::Commits { header: self.header(source), from: stored.clone(), until };
        let (config, addresses) = (&self.config.transport, self.addresses(source));
        let mut stream =
            link::subscribe(config, &addresses, round, &subscription, RECEIVE_TIMEOUT).await?;
        let (mut stored_at, mut expired_at) = (Instant::now(), Instant::now());
        let (mut stored_slots, mut next) = (Vec::new(), None);
        loop {
            let current = self.record().filter(|_| self.is_coordinator());
            let Some(record) = current.filter(|record| record.state.checkpoint() == Some(&stored))
            else {
                return Ok(());
            };
            let first = match next.take() {
                Some(message) => message,
                None => stream.inbox.next().await?,
            };
            let mut pending = Pending::new(stored.clone());
            pending.push(first)?;
            while next.is_none()
                && !pending.is_complete()
                && let Some(message) = stream.inbox.ready()
            {
                next = pending.push(message?)?;
            }
            let is_due = stored_at.elapsed() >= IDLE_CHECKPOINT
                || until.is_some()
                || pending.is_last
                || pending.slots.slots != stored_slots
                || !pending.transactions.is_empty();
            let end = pending.end.clone();
            if !pending.changes.is_empty() || end.marker != stored.marker || is_due {
                let (run, bytes) = (record.state.seeded().run, pending.changes.size_bytes());
                self.add_slots(&mut pending, &record.state, &stored)?;
                let Pending { mut changes, commits, slots, .. } = pending;
                outcomes::record(run, &commits, &mut changes)?;
                if expired_at.elapsed() >= EXPIRY_INTERVAL {
                    outcomes::expire(
                        &*self.store.source.storage,
                        run,
                        end.position.watermark,
                        &mut changes,
                    )?;
                    expired_at = Instant::now();
                }
                if !self.commit_batch(&changes, &stored, &end).await? {
                    return Ok(());
                }
                metrics::counter!("quorate_replication_applied_transactions_total")
                    .increment(commits.len() as u64);
                metrics::counter!("quorate_replication_applied_bytes_total")
                    .increment(bytes as u64);
                if end != stored {
                    stored_slots = slots.slots;
                }
                (stored, stored_at) = (end.clone(), Instant::now());
                self.take_over_if_marked().await?;
            }
            self.note_progress(&end);
            *failures = Failures::default();
            if pending.is_last {
                return Err(Error::unavailable(
                    "the timeline has ended; waiting to hear of the next",
                ));
            }
        }
    }

    /// Commits `changes`. The same transaction moves the standby's stored position (its checkpoint)
    /// from `from` to `to`. Returns `false` if the position is not `to` afterwards. That happens if
    /// the position has advanced into the commit stream of the next primary, or if another node has
    /// changed the position.
    async fn commit_batch(
        &self,
        changes: &Changes,
        from: &Checkpoint,
        to: &Checkpoint,
    ) -> Result<bool> {
        if from == to {
            return Ok(true);
        }
        let apply = |record: &Record, _: &_| {
            Ok(record.state.apply(from, to).map(|state| record.with_state(state)))
        };
        Ok(self.update(changes, apply).await?.state.checkpoint() == Some(to))
    }

    async fn take_over_if_marked(&self) -> Result<()> {
        let is_marked = |record: Arc<Record>| {
            record
                .state
                .checkpoint()
                .and_then(|at| at.marker)
                .is_some_and(|attempt| attempt.target == self.cluster_id())
        };
        if self.record().is_some_and(is_marked) {
            self.transition(|state, start| state.take_over(start)).await?;
        }
        Ok(())
    }

    fn note_progress(&self, at: &Checkpoint) {
        let mut memory = self.memory.lock();
        memory.advance(
            Progress { timeline: at.timeline, complete: at.position.watermark },
            self.uptime(),
        );
        (memory.error, memory.has_peer_updates) = (None, true);
    }
}
