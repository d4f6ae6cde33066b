//! The lease under which a node's sessions hold advisory locks, and the fencing of their commits.
//!
//! ```text
//!  locks ‖ 0 ‖ node                  the lease: its epoch and when it expires
//!  locks ‖ 2 ‖ node ‖ epoch          fence of the lease
//!  locks ‖ 2 ‖ node ‖ epoch ‖ pid    fence of one session
//! ```
//!
//! Here a fence is a key that stores no row and exists only to cause conflicts. The commit of a
//! lock holder is checked for conflicts on both of its fences. A transaction that names a fence in
//! its write set is therefore either ordered after that commit or makes it fail.
//!
//! 1. A lease that has lapsed is never renewed. The node terminates the sessions that hold locks
//!    under it, and starts a new epoch.
//! 2. The transaction that takes a lock from an expired lease revokes the lease: it deletes the row
//!    and writes the fence. A holder with a later snapshot finds no row; one with an earlier
//!    snapshot conflicts on the fence.
//! 3. If a lock is released while a commit of its session is undecided, the release also writes the
//!    session's fence.
//!
//! Clocks only decide when a lease may be revoked. Mutual exclusion of commits does not depend on
//! them.
//!
//! Upholds: K5

use std::time::Duration;

use bytes::Bytes;
use protocol::Timestamp;
use protocol::key::PREFIX_BYTES;
use protocol::transaction::{Check, ConflictClass, Write};
use serde::{Deserialize, Serialize};
use types::{SqlError, SqlResult, sqlstate};

use crate::advisory::LockOwner;
use crate::lock_rows::{Host, LockIndex, rows_with_prefix};

/// A node stops relying on its lease this long before the lease expires. After the expiry, other
/// nodes may revoke the lease.
const MARGIN: Duration = Duration::from_secs(2);

const LEASE_ROW: u8 = 0;
pub const LOCK_ROW: u8 = 1;
const FENCE: u8 = 2;

/// A node's advisory lock lease, in the form in which its system row stores it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Lease {
    pub epoch: u64,
    pub until: Timestamp,
}

/// Builds a key in the system table that stores advisory locks and their leases.
pub fn key(parts: &[&[u8]]) -> Bytes {
    let start = LockIndex::Advisory.prefix();
    [&[&start[..]], parts].concat().concat().into()
}

/// The start of all leases.
pub fn leases() -> Bytes {
    key(&[&[LEASE_ROW]])
}

fn row_key(node: u32) -> Bytes {
    key(&[&[LEASE_ROW], &node.to_be_bytes()])
}

pub fn is_lease(changed: &[u8]) -> bool {
    changed.get(PREFIX_BYTES) == Some(&LEASE_ROW)
}

/// The start of all fences.
pub fn fences() -> Bytes {
    key(&[&[FENCE]])
}

fn lease_fence(node: u32, epoch: u64) -> Bytes {
    key(&[&[FENCE], &node.to_be_bytes(), &epoch.to_be_bytes()])
}

pub fn session_fence(owner: LockOwner) -> Bytes {
    [&lease_fence(owner.node, owner.epoch)[..], &owner.process_id.to_be_bytes()].concat().into()
}

/// Whether `refused`, the key on which a commit conflicted, is a fence. Fences are written to
/// revoke advisory locks, so such a conflict means that the committing session has lost its locks.
pub fn is_fence(refused: &[u8]) -> bool {
    refused.starts_with(&fences())
}

/// The conflict checks that are added to every commit of a session that holds advisory locks. They
/// make the commit fail if the session has lost its locks.
pub fn fence_checks(owner: LockOwner) -> [Check; 2] {
    let keys = [lease_fence(owner.node, owner.epoch), session_fence(owner)];
    keys.map(|key| Check { key, class: ConflictClass::Read })
}

/// Returns a write that deletes `key`. A fence key never has a row, so the only effect of deleting
/// one is a conflict with the commits that check that key.
pub fn deletion(key: Bytes) -> Write {
    Write { key, value: None, class: Some(ConflictClass::Exclusive) }
}

pub fn corrupt() -> SqlError {
    SqlError::new(sqlstate::DATA_CORRUPTED, "could not decode a row of the advisory lock table")
}

/// The error for a session whose lease has lapsed.
pub fn lost() -> SqlError {
    SqlError::new(sqlstate::SERIALIZATION_FAILURE, "the session has lost its advisory locks")
        .detail("The node could not renew its lease in time. The transaction did not commit.")
        .hint("Reconnect, take the locks again and retry the transaction.")
}

/// The stored leases of all nodes.
pub struct Leases {
    /// Each node's advisory lock lease, by node id. The value is the lease's epoch, which changes
    /// whenever the node replaces a lapsed lease.
    by_node: locks::lease::Leases<u32, Timestamp, u64>,
    now: Timestamp,
}

impl Leases {
    pub fn read(host: &dyn Host, tau: Timestamp) -> SqlResult<Leases> {
        Leases::read_prefix(host, leases(), tau)
    }

    /// Reads only this node's lease.
    pub fn read_own(host: &dyn Host, tau: Timestamp) -> SqlResult<Leases> {
        Leases::read_prefix(host, row_key(host.node().number()), tau)
    }

    fn read_prefix(host: &dyn Host, start: Bytes, tau: Timestamp) -> SqlResult<Leases> {
        let mut by_node = locks::lease::Leases::default();
        for row in rows_with_prefix(host, start, tau)? {
            let node = row.key.get(PREFIX_BYTES + 1..).and_then(|node| node.try_into().ok());
            let Lease { epoch, until } = postcard::from_bytes(&row.value).map_err(|_| corrupt())?;
            *by_node.grant(u32::from_be_bytes(node.ok_or_else(corrupt)?), until) = epoch;
        }
        Ok(Leases { by_node, now: host.clock().now().earliest })
    }

    /// Whether the lease under which a session took its locks is still valid.
    pub fn covers(&self, owner: LockOwner) -> bool {
        self.by_node.get_valid(owner.node, self.now) == Some(&owner.epoch)
    }

    /// The writes that revoke all expired advisory lock leases. A transaction that takes a lock
    /// away from a session whose lease has expired must include these writes.
    pub fn revocations(&self) -> impl Iterator<Item = Write> {
        let mut expired: Vec<(u32, &u64)> = self.by_node.expired(self.now).collect();
        expired.sort_unstable();
        let keys = |(node, epoch): (u32, &u64)| [row_key(node), lease_fence(node, *epoch)];
        expired.into_iter().flat_map(keys).map(deletion)
    }
}

impl Lease {
    /// Whether the node that holds this lease may still rely on it at `now`.
    pub fn is_valid(&self, now: Timestamp) -> bool {
        Duration::from_nanos(self.until.0.saturating_sub(now.0)) >= MARGIN
    }

    /// Extends the node's advisory lock lease `current`. If there is none, or it has expired or
    /// been revoked, starts a new lease with a new epoch.
    pub async fn renew(
        host: &dyn Host,
        current: Option<Lease>,
        time: Duration,
    ) -> SqlResult<Lease> {
        let node = host.node().number();
        let make = |tau| {
            let Leases { by_node, now } = Leases::read(host, tau)?;
            let kept =
                current.filter(|current| by_node.get_valid(node, now) == Some(&current.epoch));
            let epoch = kept.map_or_else(rand::random, |kept| kept.epoch);
            let until = now.plus_nanos(time.as_nanos() as u64);
            let lease = Lease { epoch, until };
            let value = postcard::to_vec(&lease).expect("two numbers always serialize");
            let mut writes = vec![Write { value: Some(value.into()), ..deletion(row_key(node)) }];
            let replaced = by_node.get(node).filter(|stored| **stored != epoch);
            writes.extend(replaced.map(|old| deletion(lease_fence(node, *old))));
            Ok((writes, lease))
        };
        host.committer().run_internal_transaction(make).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revoking_an_advisory_lock_lease_does_not_abort_commits_under_other_leases() {
        let mut by_node = locks::lease::Leases::default();
        *by_node.grant(1, Timestamp(99)) = 7;
        *by_node.grant(2, Timestamp(100)) = 8;
        let leases = Leases { by_node, now: Timestamp(100) };
        let written: Vec<Bytes> = leases.revocations().map(|write| write.key).collect();
        let state = |node, epoch| {
            let owner = LockOwner { node, epoch, process_id: 5 };
            let is_fenced = fence_checks(owner).iter().any(|check| written.contains(&check.key));
            (leases.covers(owner), is_fenced)
        };
        assert_eq!(state(1, 7), (false, true));
        assert_eq!(state(2, 8), (true, false));
        assert_eq!(state(2, 6), (false, false), "an earlier epoch was fenced when it was replaced");
        assert!(written.contains(&row_key(1)) && !written.contains(&row_key(2)));
    }
}
