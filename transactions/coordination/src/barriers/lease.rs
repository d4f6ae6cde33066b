//! One transaction's DDL lease, an expiring lock on tables.
//!
//! A lease is renewed only while its transaction makes progress. So a lease expires if its node is
//! dead, if its client is idle in the transaction, or if transactions wait for each other's leases.
//!
//! Upholds: K6

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use commit::errors;
use commit::probe::Probe;
use parking_lot::Mutex;
use protocol::transaction::Write;
use protocol::{TableId, Timestamp};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};
use types::{Oid, SqlResult};
use uuid::Uuid;

use crate::barriers::Mutation;
use crate::barriers::barrier::{Validation, barrier, claiming, validating_barrier};
use crate::barriers::stored::{self, Leases};
use crate::lock_rows::Host;

const RENEWAL: Duration = Duration::from_secs(1);

/// The transaction that holds a lease, as the task that renews and releases the lease sees it.
pub trait LeaseHolder: Send + Sync {
    /// Whether the transaction has made progress since the last call.
    fn is_running(&mut self) -> bool;

    /// Adds to the commit that releases the lease the writes that return what was reserved with it.
    fn give_back(&self, tau: Timestamp, writes: &mut Vec<Write>) -> SqlResult<()>;
}

/// Something that is reserved by the commit that extends a lease, which saves a commit of its own.
pub trait Reservation: Sync {
    type Reserved: Send;

    /// Chooses what to reserve as of `tau`, and adds the writes that reserve it.
    fn choose(&self, tau: Timestamp, writes: &mut Vec<Write>) -> SqlResult<Self::Reserved>;

    /// Called once those writes have committed.
    fn keep(&self, reserved: Self::Reserved);
}

impl Reservation for () {
    type Reserved = ();

    fn choose(&self, _: Timestamp, _: &mut Vec<Write>) -> SqlResult<()> {
        Ok(())
    }

    fn keep(&self, (): ()) {}
}

/// The result of [`Lease::try_take`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Taken {
    /// Another transaction has leased one of the ids.
    Busy,
    /// The ids are leased, but the snapshot must not move.
    WithoutBarrier,
    /// The ids are leased, and the snapshot must move to this timestamp.
    WithBarrier(Timestamp),
}

/// Dropping this value releases the lease in the background.
pub struct Lease {
    state: Arc<State>,
    _release: oneshot::Sender<()>,
}

/// What a lease shares with the task that renews and releases it.
struct State {
    host: Arc<dyn Host>,
    holder: Uuid,
    database: Oid,
    /// How long the lease lasts after a renewal.
    time: Duration,
    /// The number of the transaction's running waits, and whether one has ended since the last renewal.
    waits: AtomicU32,
    has_waited: AtomicBool,
    /// When the last commit that adds tables began. It also renews the lease, so the next renewal,
    /// which would conflict with it, is postponed.
    extended_at: Mutex<Instant>,
    /// Held during a renewal.
    renewing: tokio::sync::Mutex<()>,
}

/// A wait of the lease's transaction for another transaction. Meanwhile the lease is not renewed, so that
/// transactions that wait for each other eventually lose their leases.
pub struct Waiting(Arc<State>);

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.has_waited.store(true, Ordering::Relaxed);
        self.0.waits.fetch_sub(1, Ordering::Relaxed);
    }
}

impl State {
    fn read(&self, tau: Timestamp) -> SqlResult<Leases> {
        Leases::read(&*self.host, self.database, tau)
    }

    /// The expiry of a lease that is granted or renewed now.
    fn end(&self) -> i64 {
        let micros = i64::try_from(self.time.as_micros()).unwrap_or(i64::MAX);
        stored::now(&*self.host).saturating_add(micros)
    }

    async fn renew(&self) -> SqlResult<()> {
        let make = |tau| {
            let mut leases = self.read(tau)?;
            let is_renewed = leases.renew(self.holder, self.end());
            Ok((Vec::from_iter(is_renewed.then(|| leases.write(self.database))), ()))
        };
        self.host.committer().run_internal_transaction(make).await
    }

    async fn give_up(&self, holder: &impl LeaseHolder) -> SqlResult<()> {
        let make = |tau| {
            let mut leases = self.read(tau)?;
            let is_removed = leases.remove(self.holder);
            let mut writes = Vec::from_iter(is_removed.then(|| leases.write(self.database)));
            holder.give_back(tau, &mut writes)?;
            writes.sort_unstable_by(|left, right| left.key.cmp(&right.key));
            Ok((writes, ()))
        };
        self.host.committer().run_internal_transaction(make).await
    }

    async fn keep(&self, mut holder: impl LeaseHolder, mut released: oneshot::Receiver<()>) {
        let mut due = Instant::now() + RENEWAL;
        while timeout_at(due, &mut released).await.is_err() {
            let postponed = *self.extended_at.lock() + RENEWAL;
            if postponed > due {
                due = postponed;
                continue;
            }
            let is_running = holder.is_running() || Mutation::RenewWhileIdle.is_active();
            let _renewing = self.renewing.lock().await;
            if !self.has_waited.swap(false, Ordering::Relaxed)
                && self.waits.load(Ordering::Relaxed) == 0
                && is_running
                && let Err(error) = self.renew().await
            {
                tracing::debug!(%error, "could not renew a table lock lease");
            }
            due = Instant::now() + RENEWAL;
        }
        if let Err(error) = self.give_up(&holder).await {
            tracing::debug!(%error, "could not release a table lock lease; it will expire");
        }
    }
}

impl Lease {
    /// Creates a lease that covers no tables yet, and lasts for `time` after each renewal.
    pub fn new(
        host: Arc<dyn Host>,
        database: Oid,
        time: Duration,
        holder: impl LeaseHolder + 'static,
    ) -> Lease {
        let (waits, has_waited, renewing) = Default::default();
        let state = Arc::new(State {
            host,
            holder: uuid::Builder::from_random_bytes(rand::random()).into_uuid(),
            database,
            time,
            waits,
            has_waited,
            extended_at: Mutex::new(Instant::now()),
            renewing,
        });
        let ((release, released), kept) = (oneshot::channel(), Arc::clone(&state));
        state.host.spawn(Box::pin(async move { kept.keep(holder, released).await }));
        Lease { state, _release: release }
    }

    pub fn holder(&self) -> Uuid {
        self.state.holder
    }

    /// Records that the transaction begins to wait for a row lock, a table lock or another
    /// transaction's DDL lease.
    pub fn begin_wait(&self) -> Waiting {
        self.state.waits.fetch_add(1, Ordering::Relaxed);
        Waiting(Arc::clone(&self.state))
    }

    /// Waits until no renewal is in progress. It would conflict with a commit that adds tables.
    pub async fn wait_for_renewal(&self) {
        drop(self.state.renewing.lock().await);
    }

    /// Extends this lease to the lock ids `ids`, and commits a barrier on them. The barrier checks
    /// `validation`, if that is given. Storage has the barrier on return, and it is in the past.
    pub async fn try_take(
        &self,
        ids: &BTreeSet<TableId>,
        validation: Option<Validation<'_>>,
        reservation: &impl Reservation,
    ) -> SqlResult<Taken> {
        let host = &*self.state.host;
        let watermark = host.storage().watermark();
        if self.state.read(watermark)?.block_any(Some(self.holder()), ids.iter().copied()) {
            return Ok(Taken::Busy);
        }
        let probe = validation.map_or_else(|| host.committer().new_probe(watermark), |new| new());
        let tau = match self.try_add_with(ids, claiming(probe, ids), reservation).await? {
            Some(tau) => Some(tau),
            None if !self.try_add(ids, reservation).await? => return Ok(Taken::Busy),
            None => match validation {
                Some(validation) => validating_barrier(host, ids, validation).await?,
                None => barrier(host, ids).await?,
            },
        };
        let Some(tau) = tau else { return Ok(Taken::WithoutBarrier) };
        host.committer().wait_for_storage(tau).await?;
        host.committer().wait_until_past(tau).await;
        Ok(Taken::WithBarrier(tau))
    }

    /// Extends this lease to the lock ids `ids`, without a barrier. Returns `false`, and adds none, if
    /// another transaction has leased any of them.
    pub async fn try_add(
        &self,
        ids: &BTreeSet<TableId>,
        reservation: &impl Reservation,
    ) -> SqlResult<bool> {
        let make = |tau| self.extension(ids, reservation, tau);
        let reserved = self.state.host.committer().run_internal_transaction(make).await?;
        Ok(reserved.map(|reserved| reservation.keep(reserved)).is_some())
    }

    /// Like [`Lease::try_add`], but as a part of the commit of `barrier`, which is tried once. Returns
    /// the commit's timestamp if it is known to have succeeded.
    async fn try_add_with(
        &self,
        ids: &BTreeSet<TableId>,
        barrier: Probe,
        reservation: &impl Reservation,
    ) -> SqlResult<Option<Timestamp>> {
        let (host, mut barrier) = (&self.state.host, barrier.into_request());
        let (storage, tau_start) = (host.storage(), barrier.tau_start);
        // The commit would be refused if the row of the leases has changed since its snapshot.
        let keys = [stored::key(self.state.database)];
        let changed = storage.changed_keys(&keys, tau_start, storage.watermark());
        if !changed.map_err(errors::from_read)?.is_empty() {
            return Ok(None);
        }
        let (writes, Some(reserved)) = self.extension(ids, reservation, tau_start)? else {
            return Ok(None);
        };
        barrier.writes = writes.into();
        let Ok(tau) = host.committer().commit_visibly(barrier).await else { return Ok(None) };
        reservation.keep(reserved);
        Ok(Some(tau))
    }

    /// The writes that extend this lease as of `tau`, and what they reserve. There are none if another
    /// transaction has leased any of `ids`.
    fn extension<R: Reservation>(
        &self,
        ids: &BTreeSet<TableId>,
        reservation: &R,
        tau: Timestamp,
    ) -> SqlResult<(Vec<Write>, Option<R::Reserved>)> {
        let mut leases = self.state.read(tau)?;
        if !leases.grant(self.holder(), ids, self.state.end()) {
            return Ok((Vec::new(), None));
        }
        let mut writes = vec![leases.write(self.state.database)];
        let reserved = reservation.choose(tau, &mut writes)?;
        writes.sort_unstable_by(|left, right| left.key.cmp(&right.key));
        *self.state.extended_at.lock() = Instant::now();
        Ok((writes, Some(reserved)))
    }
}
