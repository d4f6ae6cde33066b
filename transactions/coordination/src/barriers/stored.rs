//! The system row that lists a database's DDL leases: each holder, the lock ids that it holds, and
//! when its lease expires.

use std::collections::BTreeSet;

use bytes::Bytes;
use commit::micros_of;
use protocol::transaction::{ConflictClass, Write};
use protocol::{TableId, Timestamp};
use serde::{Deserialize, Serialize};
use types::{Oid, SqlResult};
use uuid::Uuid;

use crate::barriers::Mutation;
use crate::lock_rows::{Host, LockIndex, read_row};

/// A DDL lease that expires at least this far in the future is assumed to come from a node with a
/// wrong clock, and is ignored. The limit is the same on all nodes, whatever lease duration they
/// are configured with.
const IMPLAUSIBLE_MICROSECONDS: i64 = 20_000_000;

/// One holder's lease. The lease row of a database is a list of these.
#[derive(Debug, Serialize, Deserialize)]
struct StoredLease {
    holder: Uuid,
    /// When the lease expires, in microseconds since 2000-01-01 UTC.
    until: i64,
    ids: BTreeSet<TableId>,
}

/// The DDL leases (expiring table locks) of one database.
#[derive(Debug, Default)]
pub struct Leases(locks::lease::Leases<Uuid, i64, BTreeSet<TableId>>);

/// The time by which leases expire, in microseconds since 2000-01-01 UTC.
pub fn now(host: &dyn Host) -> i64 {
    micros_of(host.clock().time_of_day())
}

pub fn key(database: Oid) -> Bytes {
    [&LockIndex::DdlLeases.prefix()[..], &database.to_be_bytes()].concat().into()
}

impl Leases {
    /// The unexpired leases as of `tau`.
    pub fn read(host: &dyn Host, database: Oid, tau: Timestamp) -> SqlResult<Leases> {
        let row = read_row(host, &key(database), tau)?;
        Ok(row.map(|row| Leases::decode(&row, now(host))).unwrap_or_default())
    }

    /// Decodes the row that stores the DDL leases. Leaves out the leases that have expired at
    /// `now`, and those whose expiry is implausibly far in the future.
    fn decode(row: &[u8], now: i64) -> Leases {
        // Treat an unreadable row as holding no DDL leases, instead of blocking commits. This is
        // safe, because the leases only decide who waits; conflicts are still detected at commit.
        let stored: Vec<StoredLease> = postcard::from_bytes(row).unwrap_or_default();
        let mut leases = Leases::default();
        for StoredLease { holder, until, ids } in stored {
            if until < now + IMPLAUSIBLE_MICROSECONDS {
                *leases.0.grant(holder, until) = ids;
            }
        }
        if !Mutation::IgnoreExpiry.is_active() {
            leases.0.remove_expired(now);
        }
        leases
    }

    /// Encodes the leases as the value of their system row. Returns `None` if there are no leases;
    /// the row is then deleted.
    fn encode(&self) -> Option<Bytes> {
        let stored = self.0.iter().map(|(holder, lease)| StoredLease {
            holder,
            until: lease.until,
            ids: lease.value.clone(),
        });
        let mut stored: Vec<StoredLease> = stored.collect();
        stored.sort_unstable_by_key(|lease| lease.holder);
        let encode = || postcard::to_vec(&stored).expect("leases always serialize").into();
        (!stored.is_empty()).then(encode)
    }

    pub(super) fn write(&self, database: Oid) -> Write {
        Write { key: key(database), value: self.encode(), class: Some(ConflictClass::Exclusive) }
    }

    /// Whether a transaction other than `holder` has a lease on any of `ids`.
    pub fn block_any(&self, holder: Option<Uuid>, ids: impl IntoIterator<Item = TableId>) -> bool {
        let others = || self.0.iter().filter(|(other, _)| Some(*other) != holder);
        let is_leased = |id| others().any(|(_, lease)| lease.value.contains(&id));
        ids.into_iter().any(is_leased) && !Mutation::IgnoreLeases.is_active()
    }

    pub(super) fn first_expiry(&self) -> Option<i64> {
        self.0.iter().map(|(_, lease)| lease.until).min()
    }

    /// Returns `false` if `holder` has no lease.
    pub(super) fn renew(&mut self, holder: Uuid, until: i64) -> bool {
        self.0.renew(holder, until)
    }

    /// Returns `false` if `holder` had no lease.
    pub(super) fn remove(&mut self, holder: Uuid) -> bool {
        self.0.remove(holder)
    }

    /// Leases all table lock ids in `ids` to `holder` until `until`. If another transaction has
    /// leased any of them, leases none and returns `false`.
    pub(super) fn grant(&mut self, holder: Uuid, ids: &BTreeSet<TableId>, until: i64) -> bool {
        if self.block_any(Some(holder), ids.iter().copied()) {
            return false;
        }
        self.0.grant(holder, until).extend(ids);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE_MICROSECONDS: i64 = 5_000_000;
    const ONE: Uuid = Uuid::from_u128(1);
    const TWO: Uuid = Uuid::from_u128(2);

    #[test]
    fn ddl_lease_is_granted_on_all_tables_or_none() {
        let mut leases = Leases::default();
        assert!(leases.grant(ONE, &[TableId(1)].into(), 0));
        assert!(!leases.grant(TWO, &[TableId(1), TableId(2)].into(), 0));
        assert!(leases.grant(ONE, &[TableId(2)].into(), 0));
        assert!(leases.block_any(None, [TableId(1)]) && leases.block_any(Some(TWO), [TableId(2)]));
        assert!(!leases.block_any(Some(ONE), [TableId(1)]));
    }

    #[test]
    fn ddl_lease_expires_if_not_renewed_or_if_the_clock_is_set_back() {
        for end in [2 * LEASE_MICROSECONDS + 1, -3_600_000_000] {
            let mut leases = Leases::default();
            assert!(leases.grant(ONE, &[TableId(1)].into(), LEASE_MICROSECONDS));
            assert!(leases.0.renew(ONE, 2 * LEASE_MICROSECONDS));
            let row = leases.encode().expect("one lease");
            assert!(Leases::decode(&row, 2 * LEASE_MICROSECONDS).block_any(None, [TableId(1)]));
            let mut leases = Leases::decode(&row, end);
            assert!(!leases.block_any(None, [TableId(1)]) && !leases.0.renew(ONE, end));
            assert_eq!(leases.encode(), None);
        }
    }
}
