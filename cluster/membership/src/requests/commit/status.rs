//! Determines the final status of a submitted commit from its transaction id alone.
//!
//! The lookup uses the current time as a *cutoff*. It first asks storage whether the transaction
//! committed at or before the cutoff; storage records every commit up to its watermark. It then
//! asks every shard whether the transaction committed later. That query needs a snapshot timestamp,
//! and the lookup passes the cutoff. The transaction's real snapshot cannot be later than the
//! cutoff, because a commit is reported as unknown only once its snapshot is in the past.
//!
//! If a shard has not committed the transaction when it is asked, the shard refuses the transaction
//! from then on. The shard's later leaders refuse it too, because their floors are above the
//! cutoff.
//!
//! Storage must be asked first. A shard's leader does not know which transactions earlier leaders
//! committed, and would wrongly record such a transaction as refused.

use std::sync::Arc;
use std::time::Duration;

use adjudicator::Cluster;
use adjudicator::InDoubtCommit;
use futures::future::join_all;
use protocol::key::ShardMap;
use protocol::long_timers;
use protocol::storage::ReadStorage;
use protocol::transaction::{Outcome, TransactionStatus, outcome_retention_nanos};
use protocol::{Timestamp, TransactionId};
use storage::Storage;

use super::poll_outcome;

/// The maximum assumed difference between the system clock and commit timestamps. It matters
/// because the creation time in a transaction id comes from the system clock.
const CLOCK_MARGIN_NANOS: u64 = 3_600_000_000_000;
/// In a restored cluster, storage's outcome records are trusted to cover a transaction only if the
/// transaction's id was created at least this long after the restore point. The margin is small, so
/// that the restored cluster can soon look up its own commits.
const RESTORE_MARGIN_NANOS: u64 = 1_000_000_000;

/// Whether storage would still have an outcome record for transaction `id` at `now`, if the
/// transaction had committed. In a restored cluster, `loaded_at` is the restore point, and storage
/// has no outcome records up to that time.
fn is_retained(id: TransactionId, now: Timestamp, loaded_at: Timestamp) -> bool {
    let Some((seconds, _)) = id.0.get_timestamp().map(|time| time.to_unix()) else { return false };
    let Ok(created) = u64::try_from(Duration::from_secs(seconds).as_nanos()) else { return false };
    let latest = now.plus_nanos(long_timers::nanos(CLOCK_MARGIN_NANOS));
    let oldest = latest
        .minus_nanos(outcome_retention_nanos())
        .max(loaded_at.plus_nanos(RESTORE_MARGIN_NANOS));
    (oldest..latest).contains(&Timestamp(created))
}

/// Looks up the transaction ids in `attempts` in local storage, and returns the commit timestamp if
/// one of them has committed. The outer `None` means that storage cannot be read.
fn applied(storage: &Storage, attempts: &[TransactionId]) -> Option<Option<Timestamp>> {
    attempts.iter().find_map(|attempt| storage.outcome(*attempt).transpose()).transpose().ok()
}

/// Determines whether the transaction `id` has committed. Returns `None` if that cannot be
/// determined now.
pub async fn resolve(
    adjudicators: &Cluster,
    storage: &Arc<Storage>,
    shards: ShardMap,
    id: TransactionId,
    cutoff: Timestamp,
) -> Option<TransactionStatus> {
    let attempts: Vec<_> = id.attempts().collect();
    let mut found = applied(storage, &attempts)?;
    if found.is_none() {
        storage.wait_for(cutoff).await.ok()?;
        found = applied(storage, &attempts)?;
    }
    if let Some(tau_commit) = found {
        adjudicators.wait_until_past(tau_commit).await;
        return Some(TransactionStatus::Committed { tau_commit });
    }
    if !is_retained(id, cutoff, storage.loaded_at()) {
        return Some(TransactionStatus::Forgotten);
    }
    let queries = attempts.into_iter().flat_map(|id| {
        shards.shards().map(move |deciding_shard| InDoubtCommit {
            id,
            tau_start: cutoff,
            deciding_shard,
        })
    });
    let queries: Vec<_> = queries.map(|one| poll_outcome(adjudicators, storage, one)).collect();
    for outcome in join_all(queries).await {
        match outcome? {
            Outcome::Committed { tau_commit } => {
                return Some(TransactionStatus::Committed { tau_commit });
            }
            Outcome::Refused(_) => {}
            Outcome::Unknown { .. } => return None,
        }
    }
    Some(TransactionStatus::NotCommitted)
}
