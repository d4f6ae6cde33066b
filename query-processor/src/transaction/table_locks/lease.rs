//! DDL leases: expiring locks that a transaction holds on tables. One system row per database lists
//! each holder, the ids of the table locks that it holds, and when its lease expires.
//!
//! A lease is renewed only while its transaction makes progress. So a lease expires if its node is
//! dead, if its client is idle in the transaction, or if transactions wait for each other's leases.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use catalog::Relation;
use parking_lot::{Mutex, MutexGuard};
use protocol::key::SystemIndex;
use protocol::transaction::{CommitRequest, ConflictClass, Write};
use protocol::{TableId, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use types::{Oid, SqlResult};
use uuid::Uuid;

use crate::errors;
use crate::services::Services;
use crate::statistics::activity::LiveSession;
use crate::transaction::index_ids::ReservedIds;

/// A DDL lease that expires at least this far in the future is assumed to come from a node with a
/// wrong clock, and is ignored. The limit is the same on all nodes, whatever lease duration they
/// are configured with.
const IMPLAUSIBLE_MICROSECONDS: i64 = 20_000_000;
const RENEWAL: Duration = Duration::from_secs(1);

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

fn key(database: Oid) -> Bytes {
    [&SystemIndex::TableLockLeases.prefix()[..], &database.to_be_bytes()].concat().into()
}

impl Leases {
    /// The unexpired leases as of `tau`.
    pub fn read(services: &Services, database: Oid, tau: Timestamp) -> SqlResult<Leases> {
        let row = services.read_row(&key(database), tau)?;
        Ok(row.map(|row| Leases::decode(&row, services.now())).unwrap_or_default())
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
        leases.0.remove_expired(now);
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
        let stored: Vec<StoredLease> = stored.collect();
        let encode = || postcard::to_stdvec(&stored).expect("leases always serialize").into();
        (!stored.is_empty()).then(encode)
    }

    fn write(&self, database: Oid) -> Write {
        Write { key: key(database), value: self.encode(), class: Some(ConflictClass::Exclusive) }
    }

    /// Whether a transaction other than `holder` has a DDL lease (an expiring table lock) on `id`.
    pub fn blocks(&self, holder: Option<Uuid>, id: TableId) -> bool {
        self.0.iter().any(|(other, lease)| Some(other) != holder && lease.value.contains(&id))
    }

    /// Leases all table lock ids in `ids` to `holder` until `until`. If another transaction has
    /// leased any of them, leases none and returns `false`.
    fn grant(&mut self, holder: Uuid, ids: &BTreeSet<TableId>, until: i64) -> bool {
        if ids.iter().any(|id| self.blocks(Some(holder), *id)) {
            return false;
        }
        self.0.grant(holder, until).extend(ids);
        true
    }
}

/// The expiry of a lease that is granted or renewed now.
fn lease_end(services: &Services) -> i64 {
    let lease = i64::try_from(services.config.table_lock_lease.as_micros());
    services.now().saturating_add(lease.unwrap_or(i64::MAX))
}

async fn renew(services: &Services, database: Oid, holder: Uuid) -> SqlResult<()> {
    let make = |tau| {
        let mut leases = Leases::read(services, database, tau)?;
        let is_renewed = leases.0.renew(holder, lease_end(services));
        Ok((Vec::from_iter(is_renewed.then(|| leases.write(database))), ()))
    };
    services.committer.run_internal_transaction(make).await
}

async fn give_up(
    services: &Services,
    database: Oid,
    holder: Uuid,
    index_ids: ReservedIds,
) -> SqlResult<()> {
    let make = |tau| {
        let mut leases = Leases::read(services, database, tau)?;
        let mut writes = Vec::from_iter(leases.0.remove(holder).then(|| leases.write(database)));
        index_ids.give_back(services, tau, &mut writes)?;
        writes.sort_unstable_by(|left, right| left.key.cmp(&right.key));
        Ok((writes, ()))
    };
    services.committer.run_internal_transaction(make).await
}

/// One transaction's DDL lease, an expiring lock on tables. Dropping this value releases the lease
/// in the background.
pub struct Lease {
    holder: Uuid,
    database: Oid,
    state: Arc<LeaseState>,
    _release: oneshot::Sender<()>,
}

/// What a lease shares with the task that renews and releases it.
struct LeaseState {
    waited: AtomicBool,
    /// When the last commit that adds tables began. It also renews the lease, so the next renewal,
    /// which would conflict with it, is postponed.
    extended_at: Mutex<Instant>,
    /// Held during a renewal.
    renewing: tokio::sync::Mutex<()>,
    index_ids: Mutex<ReservedIds>,
}

impl Lease {
    /// Creates a DDL lease (an expiring table lock) that covers no tables yet, and renews it until
    /// `deadline`. If `session` is given, the lease is renewed only while that session makes
    /// progress.
    pub fn new(
        services: &Arc<Services>,
        database: Oid,
        session: Option<Arc<LiveSession>>,
        deadline: Instant,
    ) -> Lease {
        let (holder, extended_at) = (Uuid::new_v4(), Mutex::new(Instant::now()));
        let (waited, renewing, index_ids) = Default::default();
        let state = Arc::new(LeaseState { waited, extended_at, renewing, index_ids });
        let (release, mut released) = oneshot::channel();
        let lease = Lease { holder, database, state: Arc::clone(&state), _release: release };
        let services = Arc::clone(services);
        Arc::clone(&services).spawn(async move {
            let (mut last_change, mut due) = (0, Instant::now() + RENEWAL);
            while tokio::time::timeout_at(due.into(), &mut released).await.is_err() {
                let postponed = *state.extended_at.lock() + RENEWAL;
                if postponed > due {
                    due = postponed;
                    continue;
                }
                let is_running = session.as_ref().is_none_or(|session| {
                    let activity = session.shown();
                    let changed_at = std::mem::replace(&mut last_change, activity.state_changed_at);
                    (activity.state == "active" || activity.state_changed_at != changed_at)
                        && services.shared.locks.blockers_of(activity.process_id).is_empty()
                });
                let _renewing = state.renewing.lock().await;
                if !state.waited.swap(false, Ordering::Relaxed)
                    && is_running
                    && Instant::now() < deadline
                    && let Err(error) = renew(&services, database, holder).await
                {
                    tracing::debug!(%error, "could not renew a table lock lease");
                }
                due = Instant::now() + RENEWAL;
            }
            let index_ids = std::mem::take(&mut *state.index_ids.lock());
            if let Err(error) = give_up(&services, database, holder, index_ids).await {
                tracing::debug!(%error, "could not release a table lock lease; it will expire");
            }
        });
        lease
    }

    pub fn holder(&self) -> Uuid {
        self.holder
    }

    /// Records that the transaction is waiting for a row lock, a table lock or another
    /// transaction's DDL lease. This transaction's own lease then skips its next renewal, so that
    /// transactions that wait for each other eventually lose their leases.
    pub fn note_wait(&self) {
        self.state.waited.store(true, Ordering::Relaxed);
    }

    /// Waits until no renewal is in progress. It would conflict with a commit that adds tables.
    pub async fn wait_for_renewal(&self) {
        drop(self.state.renewing.lock().await);
    }

    pub fn index_ids(&self) -> MutexGuard<'_, ReservedIds> {
        self.state.index_ids.lock()
    }

    /// Extends this lease to the table locks in `ids`, and reserves index ids of `tables`. Returns
    /// `false`, and adds none, if another transaction has leased any of `ids`.
    pub async fn try_add(
        &self,
        services: &Services,
        ids: &BTreeSet<TableId>,
        tables: &[&Relation],
    ) -> SqlResult<bool> {
        let make = |tau| self.extension(services, ids, tables, tau);
        let index_ids = services.committer.run_internal_transaction(make).await?;
        let Some(index_ids) = index_ids else { return Ok(false) };
        self.index_ids().extend(index_ids);
        Ok(true)
    }

    /// Like [`Lease::try_add`], but as a part of the commit of `barrier`, which is tried once. Returns
    /// the commit's timestamp if it is known to have succeeded.
    pub async fn try_add_with(
        &self,
        services: &Services,
        ids: &BTreeSet<TableId>,
        tables: &[&Relation],
        mut barrier: CommitRequest,
    ) -> SqlResult<Option<Timestamp>> {
        let (storage, tau_start) = (&services.storage, barrier.tau_start);
        // The commit would be refused if the row of the leases has changed since its snapshot.
        let changed = storage.changed_keys(&[key(self.database)], tau_start, storage.watermark());
        if !changed.map_err(errors::from_read)?.is_empty() {
            return Ok(None);
        }
        let (writes, Some(index_ids)) = self.extension(services, ids, tables, tau_start)? else {
            return Ok(None);
        };
        barrier.writes = writes.into();
        let Ok(tau) = services.committer.commit_visibly(barrier).await else { return Ok(None) };
        self.index_ids().extend(index_ids);
        Ok(Some(tau))
    }

    /// The writes that extend this lease as of `tau`, and the index ids that they reserve. There are
    /// none if another transaction has leased any of `ids`.
    fn extension(
        &self,
        services: &Services,
        ids: &BTreeSet<TableId>,
        tables: &[&Relation],
        tau: Timestamp,
    ) -> SqlResult<(Vec<Write>, Option<ReservedIds>)> {
        let mut leases = Leases::read(services, self.database, tau)?;
        if !leases.grant(self.holder, ids, lease_end(services)) {
            return Ok((Vec::new(), None));
        }
        let mut writes = vec![leases.write(self.database)];
        let index_ids = ReservedIds::choose(services, tables, tau, &mut writes)?;
        writes.sort_unstable_by(|left, right| left.key.cmp(&right.key));
        *self.state.extended_at.lock() = Instant::now();
        Ok((writes, Some(index_ids)))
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
        assert!(leases.blocks(None, TableId(1)) && leases.blocks(Some(TWO), TableId(2)));
        assert!(!leases.blocks(Some(ONE), TableId(1)));
    }

    #[test]
    fn ddl_lease_expires_if_not_renewed_or_if_the_clock_is_set_back() {
        for end in [2 * LEASE_MICROSECONDS + 1, -3_600_000_000] {
            let mut leases = Leases::default();
            assert!(leases.grant(ONE, &[TableId(1)].into(), LEASE_MICROSECONDS));
            assert!(leases.0.renew(ONE, 2 * LEASE_MICROSECONDS));
            let row = leases.encode().expect("one lease");
            assert!(Leases::decode(&row, 2 * LEASE_MICROSECONDS).blocks(None, TableId(1)));
            let mut leases = Leases::decode(&row, end);
            assert!(!leases.blocks(None, TableId(1)) && !leases.0.renew(ONE, end));
            assert_eq!(leases.encode(), None);
        }
    }
}
