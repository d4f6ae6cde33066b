//! The lease under which a node's process assigns transaction ids. Revoking it aborts them all.
//!
//! ```text
//!  outcomes ‖ 2 ‖ 2 ‖ lease    an empty row, from the first id until the revocation
//! ```
//!
//! A commit reads the row at its snapshot. For the time since then, it lists the lease's *fence* as
//! a table that it writes, and a revocation changes that table's definition. Every shard checks
//! definitions, so a commit needs no further shard. A lease does not expire, and costs nothing
//! while it is held.

use std::time::Duration;

use commit::outcome::{self, Xid};
use commit::{CommitFailure, new_commit_id, request_at};
use protocol::key::SystemIndex;
use protocol::transaction::{ConflictClass, Refusal, SchemaUse, Write};
use protocol::{TableId, Timestamp, node_id};
use serde::{Deserialize, Serialize};
use types::{SqlError, SqlResult, sqlstate};

use crate::services::Services;

/// The fences begin with the [`read_id`](crate::services::commit::read_id) of an OID above those of
/// all relations.
const FIRST_FENCE: u32 = 0xFF00_0000;
/// If two leases share a fence, the revocation of one aborts the other's open transactions too.
const FENCES: u32 = 1 << 23;
/// The tries and pauses together outlast the election of a leader.
const TRIES: usize = 100;
const PAUSE: Duration = Duration::from_millis(100);

/// A lease is named by an id of its node that is smaller than all ids assigned under it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lease(pub Xid);

pub fn is_fence(table: TableId) -> bool {
    (FIRST_FENCE..FIRST_FENCE + FENCES).contains(&table.0)
}

fn prefix() -> Vec<u8> {
    [&SystemIndex::OutcomeRecords.prefix()[..], &[2]].concat()
}

/// The leases of all nodes as of `tau`.
pub fn all(services: &Services, tau: Timestamp) -> SqlResult<Vec<Lease>> {
    let rows = services.rows_with_prefix(prefix(), tau)?;
    let names = rows.iter().filter_map(|row| row.key.last_chunk().copied());
    Ok(names.map(|name| Lease(Xid(i64::from_be_bytes(name)))).collect())
}

/// Returns a timestamp after which no id of `leases` commits.
pub async fn revoke(services: &Services, leases: &[Lease]) -> SqlResult<Timestamp> {
    change(services, None, |lease| leases.contains(&lease)).await
}

impl Lease {
    fn key(self) -> Vec<u8> {
        [&prefix()[..], &self.0.0.to_be_bytes()].concat()
    }

    pub(super) fn fence(self) -> TableId {
        let time = self.0.0 >> node_id::TRANSACTION_ID_BITS;
        TableId(FIRST_FENCE + time as u32 % FENCES)
    }

    /// Whether the lease, which was committed at `leased_at`, had been revoked by `tau`.
    pub(super) fn is_revoked(
        self,
        services: &Services,
        leased_at: Timestamp,
        tau: Timestamp,
    ) -> SqlResult<bool> {
        Ok(leased_at <= tau && services.read_row(&self.key(), tau)?.is_none())
    }

    /// Commits the lease, and revokes the node's earlier ones.
    pub(super) async fn take(self, services: &Services) -> SqlResult<Timestamp> {
        let node = services.node.number();
        change(services, Some(self), |lease| lease != self && lease.0.is_from(node)).await
    }

    fn write(self, is_held: bool) -> Write {
        let value = is_held.then(bytes::Bytes::new);
        Write { key: self.key().into(), value, class: Some(ConflictClass::Exclusive) }
    }
}

/// Adds the lease `taken`, and revokes those that `is_revoked` selects. Returns a timestamp by
/// which that has happened. Repeating it is harmless, so an unknown outcome is retried too.
async fn change(
    services: &Services,
    taken: Option<Lease>,
    is_revoked: impl Fn(Lease) -> bool,
) -> SqlResult<Timestamp> {
    let committer = &services.committer;
    let mut cause = String::new();
    for _ in 0..TRIES {
        let tau = committer.fresh_snapshot(Timestamp::ZERO).await?;
        let mut revoked = all(services, tau)?;
        revoked.retain(|lease| is_revoked(*lease));
        let mut writes = Vec::from_iter(revoked.iter().map(|lease| lease.write(false)));
        writes.extend(taken.map(|lease| lease.write(true)));
        if writes.is_empty() {
            return Ok(tau);
        }
        writes.sort_by(|left, right| left.key.cmp(&right.key));
        let mut request = request_at(new_commit_id(outcome::now(committer)), tau, writes);
        request.schema.extend(revoked.iter().map(|lease| SchemaUse::Definition(lease.fence())));
        cause = match committer.commit_visibly(request).await {
            Ok(tau) => return Ok(tau),
            Err(CommitFailure::Refused(refusal @ (Refusal::ReadOnly | Refusal::DiskFull))) => {
                return Err(crate::errors::from_refusal(refusal, |_, _| None));
            }
            Err(CommitFailure::Refused(refusal)) => {
                crate::errors::from_refusal(refusal, |_, _| None).to_string()
            }
            Err(CommitFailure::Unknown { reason, .. }) => reason,
        };
        tokio::time::sleep(PAUSE).await;
    }
    Err(unchanged(cause))
}

pub(super) fn unchanged(cause: String) -> SqlError {
    let message = "could not change a lease on transaction IDs";
    SqlError::new(sqlstate::CANNOT_CONNECT_NOW, message).detail(cause)
}
