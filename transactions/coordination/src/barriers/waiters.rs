//! Wakes the transactions of this process that wait for DDL leases.
//!
//! One task reads the leases after each commit to them and at each expiry, and wakes the waiters that
//! nothing blocks any more. It ends with the last wait.
//!
//! Upholds: K6

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use limits::shared::Mutex;
use protocol::{TableId, Timestamp};
use tokio::sync::{Notify, oneshot};
use types::{Oid, SqlResult};
use uuid::Uuid;

use crate::barriers::{Leases, Mutation, stored};
use crate::lock_rows::{Host, LockIndex, applied_change};

/// The leases are read at least this often, because the clock by which they expire may step.
const LONGEST_SLEEP: Duration = Duration::from_secs(1);

struct Sleeper {
    holder: Option<Uuid>,
    ids: Vec<TableId>,
    /// Dropping it wakes the waiter.
    alarm: oneshot::Sender<()>,
}

#[derive(Default)]
struct State {
    sleepers: BTreeMap<Oid, Vec<Sleeper>>,
    has_reader: bool,
}

#[derive(Default)]
pub struct LeaseWaiters {
    state: Mutex<State>,
    /// Tells the reader of a database whose leases it has not read.
    has_new_database: Notify,
}

impl LeaseWaiters {
    /// Waits until no transaction but `holder` has a lease on any of `ids`, as of the watermark.
    pub async fn until_free(
        self: &Arc<Self>,
        host: Arc<dyn Host>,
        database: Oid,
        holder: Option<Uuid>,
        ids: Vec<TableId>,
    ) -> SqlResult<()> {
        loop {
            // The waiter registers before it reads, so the reader sees it after any later change.
            let (alarm, woken) = oneshot::channel();
            self.add(&host, database, Sleeper { holder, ids: ids.clone(), alarm });
            let leases = Leases::read(&*host, database, host.storage().watermark())?;
            if !leases.block_any(holder, ids.iter().copied()) {
                return Ok(());
            }
            let _ = woken.await;
        }
    }

    fn add(self: &Arc<Self>, host: &Arc<dyn Host>, database: Oid, sleeper: Sleeper) {
        let mut state = self.state.lock();
        let sleepers = state.sleepers.entry(database).or_default();
        if sleepers.is_empty() {
            self.has_new_database.notify_one();
        }
        sleepers.push(sleeper);
        if !std::mem::replace(&mut state.has_reader, true) {
            host.spawn(Box::pin(Arc::clone(self).follow_leases(Arc::clone(host))));
        }
    }

    async fn follow_leases(self: Arc<Self>, host: Arc<dyn Host>) {
        loop {
            let tau = host.storage().watermark();
            let Some(time) = self.wake(&*host, tau) else { return };
            let after = if Mutation::IgnoreChanges.is_active() { Timestamp::MAX } else { tau };
            tokio::select! {
                biased;
                () = self.has_new_database.notified() => {}
                () = applied_change(&*host, LockIndex::DdlLeases, after) => {}
                () = tokio::time::sleep(time) => {}
            }
        }
    }

    /// Wakes the waiters that are free as of `tau`. Returns how long the reader may sleep, or `None` if
    /// it must end.
    fn wake(&self, host: &dyn Host, tau: Timestamp) -> Option<Duration> {
        let databases: Vec<Oid> = self.state.lock().sleepers.keys().copied().collect();
        let mut time = LONGEST_SLEEP;
        for database in databases {
            // After a failure, each waiter reads the leases itself and gets the error.
            let leases = Leases::read(host, database, tau).unwrap_or_default();
            if let Some(until) = leases.first_expiry() {
                let left = u64::try_from(until.saturating_sub(stored::now(host))).unwrap_or(0);
                time = time.min(Duration::from_micros(left) + Duration::from_millis(1));
            }
            let is_blocked = |one: &Sleeper| leases.block_any(one.holder, one.ids.iter().copied());
            if let Some(sleepers) = self.state.lock().sleepers.get_mut(&database) {
                sleepers.retain(|one| !one.alarm.is_closed() && is_blocked(one));
            }
        }
        let mut state = self.state.lock();
        state.sleepers.retain(|_, sleepers| !sleepers.is_empty());
        state.has_reader = !state.sleepers.is_empty();
        state.has_reader.then_some(time)
    }
}
