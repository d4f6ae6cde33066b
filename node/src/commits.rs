//! Commits as this node's query processors ask for them: the adjudicators, with storage's memory of outcomes behind
//! theirs, and the disk's room before.

mod status;

mod key_guard;

use std::sync::Arc;
use std::time::Duration;

use adjudicator::Cluster;
use adjudicator::cluster::Unsettled;
use protocol::adjudication::Commit;
use protocol::journal::BoxFuture;
use protocol::key::ShardMap;
use protocol::storage::ReadStorage;
use protocol::transaction::{
    CommitRequest, Outcome, Refusal, TransactionStatus, size_of_additions,
};
use protocol::{Timestamp, TransactionId};
use runtime::Clock;
use storage::Storage;

use crate::book::Book;
use crate::convoy::Convoy;
use crate::pulse::Pulses;
use crate::space::SpaceGuard;

/// How long the end of a commit is looked for after its adjudicator was lost.
const SETTLE_LIMIT: Duration = Duration::from_secs(15);
const SETTLE_POLL: Duration = Duration::from_millis(50);
/// A transaction that began below a new adjudicator's floor is told so when a new one can begin above it.
const FLOOR_LIMIT: Duration = Duration::from_secs(3);
/// A commit is given up when its node has been without a majority for so long. By then one that was never sent has been refused.
const CUT_OFF_LIMIT: Duration = Duration::from_secs(10);
const CUT_OFF_POLL: Duration = Duration::from_secs(2);
/// How long all adjudicators together are asked what became of a transaction.
const STATUS_LIMIT: Duration = Duration::from_secs(5);

/// See the file.
pub struct Commits {
    pub adjudicators: Cluster,
    pub storage: Arc<Storage>,
    pub clock: Arc<dyn Clock>,
    pub space: Arc<SpaceGuard>,
    pub book: Arc<Book>,
    pub pulses: Arc<Pulses>,
    pub convoy: Arc<Convoy>,
    pub shards: ShardMap,
}

/// Whether a transaction is among what is delivered up to a timestamp; `None` if storage does not get there.
async fn delivered(
    storage: Arc<Storage>,
    id: TransactionId,
    up_to: Timestamp,
) -> Option<Option<Timestamp>> {
    storage.wait_for(up_to).await.ok()?;
    storage.outcome(id).ok()
}

/// Asks a shard how a commit ended until that is certain; `None` if it is not in time.
async fn settle(
    adjudicators: &Cluster,
    storage: &Arc<Storage>,
    unsettled: Unsettled,
) -> Option<Outcome> {
    let look = async {
        loop {
            let found = |up_to| delivered(storage.clone(), unsettled.id, up_to);
            if let Some(outcome) = adjudicators.settle(&unsettled, found).await {
                return outcome;
            }
            tokio::time::sleep(SETTLE_POLL).await;
        }
    };
    tokio::time::timeout(SETTLE_LIMIT, look).await.ok()
}

/// Resolves when this node neither hears most others nor learns what is committed.
async fn cut_off(pulses: Arc<Pulses>, storage: Arc<Storage>, clock: Arc<dyn Clock>) {
    loop {
        tokio::time::sleep(CUT_OFF_POLL).await;
        let present = storage.wait_for(clock.now().latest);
        if tokio::time::timeout(CUT_OFF_LIMIT, present).await.is_err() && !pulses.hears_most() {
            return;
        }
    }
}

impl Commit for Commits {
    fn commit(&self, request: CommitRequest) -> BoxFuture<Outcome> {
        let has_old_nodes =
            || self.book.several() && !self.book.version().allows(protocol::ClusterVersion::V2);
        let is_stored =
            |key: &[u8]| matches!(self.storage.get(key, request.tau_start), Ok(Some(_)));
        if let Err(refusal) = key_guard::check(&request, has_old_nodes, is_stored) {
            return Box::pin(std::future::ready(Outcome::Refused(refusal)));
        }
        let sizes = request
            .writes
            .iter()
            .map(|write| write.key.len() + write.value.as_ref().map_or(0, bytes::Bytes::len))
            .chain([size_of_additions(&request.additions)]);
        let now_ms = self.clock.now().latest.0 / 1_000_000;
        if !self.space.admits(sizes.sum::<usize>() as u64, now_ms) {
            let reason = "the disk is full (53100)".to_owned();
            let refused = Outcome::Refused(Refusal::Unavailable { reason });
            return Box::pin(std::future::ready(refused));
        }
        if !self.book.several() {
            return self.adjudicators.commit(request);
        }
        let unsettled = self.adjudicators.unsettled(&request);
        if unsettled.is_some_and(|one| self.shards.home_of_shard(one.leader).is_none()) {
            self.pulses.count_commit();
        }
        let adjudicators = self.adjudicators.clone();
        let storage = self.storage.clone();
        let convoy = self.convoy.clone();
        let cut_off = cut_off(self.pulses.clone(), self.storage.clone(), self.clock.clone());
        let deciding = async move {
            let place = convoy.join().await;
            let outcome = adjudicators.commit(request).await;
            drop(place);
            match (outcome, unsettled) {
                (Outcome::Unknown { reason }, Some(unsettled)) => {
                    let settled = settle(&adjudicators, &storage, unsettled).await;
                    settled.unwrap_or(Outcome::Unknown { reason })
                }
                (Outcome::Refused(Refusal::TooOld { floor }), _) => {
                    // If it does not come in time, the next attempt is told the same.
                    let _ = tokio::time::timeout(FLOOR_LIMIT, storage.wait_for(floor)).await;
                    Outcome::Refused(Refusal::TooOld { floor })
                }
                (outcome, _) => outcome,
            }
        };
        let adjudicators = self.adjudicators.clone();
        Box::pin(async move {
            let outcome = tokio::select! {
                biased;
                outcome = deciding => outcome,
                () = cut_off => Outcome::Unknown { reason: "this node reaches no majority".to_owned() },
            };
            // A status query relies on the snapshot being in the past.
            if let (Outcome::Unknown { .. }, Some(unsettled)) = (&outcome, unsettled) {
                adjudicators.until_past(unsettled.tau_start).await;
            }
            outcome
        })
    }

    fn status(&self, id: TransactionId) -> BoxFuture<TransactionStatus> {
        let (adjudicators, storage) = (self.adjudicators.clone(), self.storage.clone());
        let (shards, cutoff) = (self.shards, self.clock.now().latest.max(storage.watermark()));
        Box::pin(async move {
            let status = status::resolve(&adjudicators, &storage, shards, id, cutoff);
            let status = tokio::time::timeout(STATUS_LIMIT, status).await;
            status.ok().flatten().unwrap_or(TransactionStatus::InProgress)
        })
    }
}
