//! Proves that a standby may seed again, when the primary has trimmed the journals that it needs.
//!
//! Seeding discards what only the standby has, so the primary must know that it has every commit
//! that the standby has applied. A primary whose data directory was rolled back does not. Without
//! the journals, it has these proofs:
//!
//! | proof | lasts |
//! | --- | --- |
//! | storage has the outcome of the standby's last commit | 24 hours |
//! | a row, written when a stream or a seeding ends, says how far this history was sent to the standby | for good |
//!
//! A stream begins only at a position that is on this history. A rollback also takes back the rows
//! of the streams that it has undone. So no row covers a commit that the primary has lost.

use std::time::Duration;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::key::{PRIMARY_INDEX, REPLICATION_TABLE, prefix};
use protocol::storage::ReadStorage;
use uuid::Uuid;

use super::Replication;
use crate::batch::{Change, Changes};
use crate::error::{Error, Result};
use crate::store::Record;
use crate::timeline::Checkpoint;

pub(super) const UNPROVEN: &str = "the timelines may have diverged: the primary has trimmed the journals that \
    this standby needs, and cannot prove that it has the standby's last commits; if the primary's \
    data directory was rolled back, this standby has their only copy; otherwise copy the primary's \
    rows with quorate cluster rejoin --allow-data-loss";

/// A stream may end because the quorum is lost, so its row must wait for the quorum's return.
const RECORD_TRIES: usize = 300;
const RECORD_PAUSE: Duration = Duration::from_secs(1);

fn key(standby: Uuid) -> Bytes {
    [&prefix(REPLICATION_TABLE, PRIMARY_INDEX)[..], b"sent/", standby.as_bytes()].concat().into()
}

fn sent_until(storage: &dyn ReadStorage, standby: Uuid, tau: Timestamp) -> Result<Timestamp> {
    let row = storage.get(&key(standby), tau)?;
    let bytes = row.and_then(|row| <[u8; 8]>::try_from(&row[..]).ok());
    Ok(bytes.map_or(Timestamp::ZERO, |bytes| Timestamp(u64::from_be_bytes(bytes))))
}

/// Records that a stream to `standby` has ended. It has sent nothing after the commit's snapshot.
pub(super) async fn record(service: &Replication, standby: Uuid) {
    let mut recorded = commit_row(service, standby).await;
    for _ in 1..RECORD_TRIES {
        let Err(Error::Unavailable(_)) = recorded else { break };
        tokio::time::sleep(RECORD_PAUSE).await;
        recorded = commit_row(service, standby).await;
    }
    match recorded {
        Ok(()) => tracing::info!(%standby, "the stream to a standby has ended"),
        Err(error) => tracing::info!(%standby, %error, "could not record the end of a stream"),
    }
}

async fn commit_row(service: &Replication, standby: Uuid) -> Result<()> {
    let changes_at = |tau: Timestamp| {
        let mut changes = Changes::default();
        changes.push(key(standby), Change::Put(Bytes::copy_from_slice(&tau.0.to_be_bytes())))?;
        Ok(changes)
    };
    let if_primary =
        |record: &Record, _: &_| Ok(record.state.is_writable().then(|| record.clone()));
    service.update_with(changes_at, if_primary).await.map(drop)
}

/// Whether this cluster is known to have every commit of a standby at `from`. The caller must have
/// compared the standby's last commit with storage's outcomes, and found no divergence.
pub(super) fn has_commits_of(
    service: &Replication,
    standby: Uuid,
    from: &Checkpoint,
) -> Result<bool> {
    let storage = &*service.store.source.storage;
    let now = ReadStorage::watermark(storage);
    let retention = storage.options().outcome_retention_nanos;
    let has_outcome =
        from.position.last_commit.is_some_and(|(_, tau)| now.nanos_since(tau) < retention);
    Ok(has_outcome || from.last_write <= sent_until(storage, standby, now)?)
}
