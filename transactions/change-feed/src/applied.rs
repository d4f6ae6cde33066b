//! How a standby's commit records the primary's transactions, and how the feed finds them again.
//!
//! The record is written as [markers](commit::export_markers), so only the journals keep it:
//!
//! ```text
//!  index prefix ‖ number of the part (4) ‖ bytes
//! ```
//!
//! Storage has the rows only as of whole commits of the standby. An [`Overlay`] supplies the versions
//! in between, but only for reads by key. So a transaction that the decoder reads in any other way
//! gets a commit of its own. A commit with one transaction needs no copy of it.

use std::sync::Arc;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::key::{
    DESCRIPTOR_TABLE, FIRST_TEMPORARY_TABLE, FIRST_USER_TABLE, NAME_TABLE, PRIMARY_INDEX,
    RANGE_DELETION_TABLE, REPLICATION_TABLE, STAGED_TABLE, SystemIndex, prefix, table_of,
};
use protocol::transaction::DecidedTransaction;
use serde::{Deserialize, Serialize};
use types::{SqlError, SqlResult, sqlstate};

use crate::lineage::Lineage;
use crate::overlay::Overlay;

const PART_BYTES: usize = 2_048;
/// A larger transaction gets a commit of its own, so that it is not copied.
const COPIED_BYTES_MAX: usize = 256 << 10;

/// A stored format.
#[derive(Serialize, Deserialize)]
enum Applied {
    /// The commit is one transaction, which the primary committed at `tau`.
    One {
        offset: u64,
        tau: Timestamp,
    },
    Several {
        offset: u64,
        commits: Vec<DecidedTransaction>,
    },
}

/// The commits of a primary at one timestamp. No snapshot can tell them apart, so they form one
/// transaction of the feed.
pub struct FeedTransaction {
    pub time: Timestamp,
    /// The timestamp on the primary.
    pub committed_at: Timestamp,
    /// The timestamp at which this cluster's storage has the writes.
    pub stored_at: Timestamp,
    pub commits: Vec<DecidedTransaction>,
    /// Given if other transactions have the same `stored_at`.
    pub overlay: Option<Arc<Overlay>>,
}

/// Whether a key is a part of a message of `pg_logical_emit_message`.
pub fn is_message(key: &[u8]) -> bool {
    key.starts_with(&SystemIndex::MessageMarkers.prefix())
}

/// Whether a key is one of the markers that the decoder reads.
pub fn is_decoded_marker(key: &[u8]) -> bool {
    let of_tables = [SystemIndex::TruncatedMarkers, SystemIndex::WrittenMarkers];
    is_message(key) || of_tables.iter().any(|index| key.starts_with(&index.prefix()))
}

/// Whether a standby must apply the commits of this one's timestamp apart from all others.
pub fn needs_own_commit(commit: &DecidedTransaction) -> bool {
    let is_scanned = |key| {
        let tables = [DESCRIPTOR_TABLE, NAME_TABLE, STAGED_TABLE, RANGE_DELETION_TABLE];
        table_of(key).is_some_and(|table| tables.contains(&table))
    };
    commit.size_bytes() > COPIED_BYTES_MAX
        || commit.writes.system_writes().any(|write| is_scanned(write.key))
}

/// The keys that a standby deletes in the commit that applies `commits`. `offset` is that of their term.
pub fn markers(commits: Vec<DecidedTransaction>, offset: u64) -> Vec<Bytes> {
    let mut keys = Vec::new();
    let applied = match &commits[..] {
        [] => return keys,
        [one] => {
            let own = one.writes.system_writes().filter(|write| is_decoded_marker(write.key));
            keys.extend(own.map(|write| one.writes.share(write.key)));
            Applied::One { offset, tau: one.tau_commit }
        }
        [_, _, ..] => Applied::Several { offset, commits },
    };
    let start = SystemIndex::AppliedMarkers.prefix();
    let encoded = postcard::to_vec(&applied).expect("plain data");
    let key = |(bytes, part): (&[u8], u32)| [&start[..], &part.to_be_bytes(), bytes].concat();
    keys.extend(encoded.chunks(PART_BYTES).zip(0_u32..).map(key).map(Bytes::from));
    keys
}

fn applied_by(commit: &DecidedTransaction) -> SqlResult<Option<Applied>> {
    let damaged = || {
        SqlError::new(sqlstate::DATA_CORRUPTED, "could not decode a former primary's transactions")
    };
    let start = SystemIndex::AppliedMarkers.prefix();
    let parts = commit.writes.system_writes().filter_map(|one| one.key.strip_prefix(&start[..]));
    let mut encoded = Vec::new();
    for (part, number) in parts.zip(0_u32..) {
        encoded.extend_from_slice(part.strip_prefix(&number.to_be_bytes()).ok_or_else(damaged)?);
    }
    let decode = || postcard::from_bytes(&encoded).map_err(|_| damaged());
    (!encoded.is_empty()).then(decode).transpose()
}

/// Whether a standby's commit changes what consumers see, or begins or ends a seeding.
fn concerns_feed(commit: &DecidedTransaction) -> bool {
    let deltas = commit.row_deltas.iter().map(|delta| &delta.key[..]);
    commit.writes.iter().map(|write| write.key).chain(deltas).any(|key| {
        let is_shared = |id| (FIRST_USER_TABLE..FIRST_TEMPORARY_TABLE).contains(&id);
        table_of(key).is_some_and(|table| table == DESCRIPTOR_TABLE || is_shared(table.0))
            || key == prefix(REPLICATION_TABLE, PRIMARY_INDEX)
    })
}

/// The transactions in consecutive commits of this cluster, in the order of feed time. Fails if the
/// cluster has applied some without a record.
pub fn transactions(
    commits: Vec<DecidedTransaction>,
    lineage: &Lineage,
) -> SqlResult<Vec<FeedTransaction>> {
    let mut found = Vec::<FeedTransaction>::new();
    for commit in commits {
        let stored_at = commit.tau_commit;
        let mut add = |time, committed_at, commit, overlay: Option<&Arc<Overlay>>| {
            if let Some(last) = found.last_mut().filter(|last| last.time == time) {
                return last.commits.push(commit);
            }
            let (commits, overlay) = (vec![commit], overlay.cloned());
            found.push(FeedTransaction { time, committed_at, stored_at, commits, overlay });
        };
        match (applied_by(&commit)?, lineage.feed_time(stored_at)) {
            (Some(Applied::One { offset, tau }), _) => {
                add(tau.plus_nanos(offset), tau, commit, None)
            }
            (Some(Applied::Several { offset, commits }), _) => {
                let has_one_time =
                    commits.iter().all(|one| one.tau_commit == commits[0].tau_commit);
                let overlay = (!has_one_time).then(|| Arc::new(Overlay::new(&commits)));
                for one in commits {
                    add(one.tau_commit.plus_nanos(offset), one.tau_commit, one, overlay.as_ref());
                }
            }
            (None, Some(time)) => add(time, stored_at, commit, None),
            (None, None) if concerns_feed(&commit) => {
                let message = "this cluster lacks transactions that the replication slot needs";
                return Err(SqlError::new(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
                    .detail("It received their rows as a standby, without a record of them.")
                    .hint("Drop the slot, create a new one, and copy the tables again."));
            }
            (None, None) => {}
        }
    }
    Ok(found)
}
