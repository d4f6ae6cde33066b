//! The archiver's access to the local node's journals and storage, and the rule for which rows
//! belong in a backup.

use std::sync::Arc;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::key::{
    BACKUP_TABLE, CLUSTER_EVENT_TABLE, FIRST_TEMPORARY_TABLE, LOCK_TABLE, NODE_TABLE,
    NOTIFICATION_TABLE, PREFIX_BYTES, PRIMARY_INDEX, REPLICATION_TABLE, SEQUENCE_TABLE,
    SUBSCRIPTION_TABLE, SystemIndex, is_temporary, prefix, table_of,
};
use protocol::paging::Page;
use protocol::storage::{Direction, ReadStorage, ScanRequest};
use storage::Storage;

use crate::error::{Error, Result};
use crate::history::{self, Verdict};
use crate::stream::{JournalReader, StreamPosition};

/// The key tag of the rows that assign a range of temporary table ids to a node. These rows are
/// stored in the system table for sequences.
const TEMPORARY_RANGE_TAG: u8 = 2;

/// The key of a marker row that exists only while a standby is copying the primary's rows. During
/// that time the standby's other rows are inconsistent.
pub fn seeding_key() -> Bytes {
    Bytes::copy_from_slice(&prefix(REPLICATION_TABLE, PRIMARY_INDEX))
}

/// Whether a key belongs in a backup. Keys that describe the original cluster's nodes and sessions
/// are left out. A restored cluster must not contact those nodes or wait for their locks. Nor may
/// it write to the original cluster's archive, or take over that cluster's role as a primary or
/// standby. The connection strings of subscriptions are left out too: they hold passwords, and
/// without them a restored cluster cannot consume the original's replication slots.
pub fn is_archived(key: &[u8]) -> bool {
    match table_of(key) {
        Some(NODE_TABLE | NOTIFICATION_TABLE | LOCK_TABLE | BACKUP_TABLE | CLUSTER_EVENT_TABLE) => {
            false
        }
        // A replication slot is a position in this cluster's own journals.
        Some(protocol::key::SLOT_TABLE) => false,
        Some(REPLICATION_TABLE) => key == prefix(REPLICATION_TABLE, PRIMARY_INDEX),
        Some(SEQUENCE_TABLE) if key.starts_with(&prefix(SEQUENCE_TABLE, PRIMARY_INDEX)) => {
            key.get(PREFIX_BYTES) != Some(&TEMPORARY_RANGE_TAG)
        }
        Some(SUBSCRIPTION_TABLE) => {
            let omitted = [SystemIndex::SubscriptionConnections, SystemIndex::SubscriptionStatus];
            !omitted.iter().any(|index| key.starts_with(&index.prefix()))
        }
        _ => !is_temporary(key),
    }
}

#[derive(Clone)]
pub struct Source {
    pub journals: Arc<dyn JournalReader>,
    /// This node's local storage.
    pub storage: Arc<Storage>,
    /// Reads the rows of all storage shards, whether they are stored on this node or on others.
    pub rows: Arc<dyn ReadStorage>,
}

impl Source {
    /// The position that local storage has reached in the commit stream. The `heads` field (each
    /// journal's last commit timestamp) is left empty.
    pub fn position(&self) -> StreamPosition {
        let mut applied = self.storage.applied();
        for journal in self.journals.journals() {
            applied.positions.entry(journal).or_default();
        }
        StreamPosition {
            watermark: applied.watermark,
            positions: applied.positions,
            ..StreamPosition::default()
        }
    }

    /// Checks whether `position`, up to which an archive or standby has read the commit stream,
    /// belongs to this node's history. It does not if the commits came from a diverged copy of the
    /// cluster; see [`history::judge`]. Blocks on disk I/O.
    pub fn judge(&self, position: &StreamPosition, snapshot: Timestamp) -> Result<Verdict> {
        let own = self.position();
        let applied = own.watermark;
        // Fail if a journal cannot yet be read at the position that storage has applied. After a
        // restart, storage may be ahead of the local journals until their leaders have sent the
        // commit index.
        for (journal, at) in own.positions {
            match self.journals.read(journal, at) {
                Ok(_) | Err(Error::Trimmed) => {}
                Err(error) => return Err(error),
            }
        }
        // Compare the last commit of `position` with storage's record of that transaction's
        // outcome. That record is found by transaction id and outlives the journal entry, so this
        // detects divergence even after the journal has been trimmed.
        if let Some((id, tau)) = position.last_commit
            && tau <= applied
            && applied.nanos_since(tau) < self.storage.options().outcome_retention_nanos
            && self.storage.outcome(id)? != Some(tau)
        {
            return Ok(Verdict::Diverged);
        }
        match history::judge(position, snapshot, &*self.journals, applied) {
            Err(Error::Trimmed) if applied < position.watermark => Ok(Verdict::Behind),
            verdict => verdict,
        }
    }

    /// Checks that this node can continue the archive from `tip`, the position in the commit stream
    /// at which the archive ends. Fails if the node's journals are behind that position or have
    /// diverged from it.
    pub(crate) fn check_continues(&self, tip: &StreamPosition) -> Result<()> {
        match self.judge(tip, Timestamp::ZERO)? {
            Verdict::Continues => Ok(()),
            Verdict::Behind => Err(Error::NotReady(
                "this node is behind the archive; if that lasts, its data directory is a copy or was rolled back"
                    .to_owned(),
            )),
            Verdict::Diverged => Err(Error::Incompatible(
                "the archive and this cluster have diverged, so its data directory is a copy or was rolled back; \
                 give it a new --archive"
                    .to_owned(),
            )),
        }
    }
}

/// Calls `visit` for each row that belongs in a backup, in key order. The rows come from the
/// cluster's storage as of `at`. They are read in pages, each with a new scan, so that a slow
/// visitor does not keep the storage engine from deleting old files.
pub fn scan(
    rows: &dyn ReadStorage,
    at: Timestamp,
    mut visit: impl FnMut(&[u8], &[u8]) -> Result<()>,
) -> Result<()> {
    let _pin = rows.pin_snapshot(at);
    let mut request = ScanRequest {
        start: Bytes::new(),
        end: Bytes::copy_from_slice(&FIRST_TEMPORARY_TABLE.to_be_bytes()),
        tau: at,
        direction: Direction::Ascending,
        filter: None,
        limit: None,
    };
    loop {
        let page = Page::read(rows, request.clone(), usize::MAX)?.unpack()?;
        page.rows
            .iter()
            .filter(|row| is_archived(&row.key))
            .try_for_each(|row| visit(&row.key, &row.value))?;
        let Some(last) = page.rows.back().filter(|_| page.more) else { return Ok(()) };
        request.start = [&last.key[..], &[0]].concat().into();
    }
}
