//! A session of the `barriers` workload. It calls the protocol in the order in which the query
//! processor's `session/table_locks.rs` does.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use commit::{CommitFailure, new_commit_id, request_at};
use coordination::barriers::{Lease, LeaseHolder, LeaseWaiters, Taken, Validation};
use coordination::lock_rows::Host;
use parking_lot::Mutex;
use protocol::transaction::{Check, ConflictClass, Refusal, SchemaUse, Write};
use protocol::{TableId, Timestamp};
use tokio::time::{sleep, timeout};
use types::SqlResult;
use uuid::Uuid;

use super::{Barrier, Record, Transaction};
use crate::coordination::lock_rows::SimulatedHost;
use crate::fibers::block_on;
use crate::large::{Stage, work};
use crate::node::Setup;
use crate::random::Random;

pub const DATABASE: u32 = 77;
pub const LEASE: Duration = Duration::from_secs(2);
const TABLE: TableId = TableId(4_400);
/// A table that is never leased.
const SETTINGS: TableId = TableId(4_401);

/// The row that a schema change may read before it takes its lease.
pub fn setting() -> Bytes {
    work::key(SETTINGS, 0)
}

struct Client(Arc<AtomicBool>);

impl LeaseHolder for Client {
    fn is_running(&mut self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    fn give_back(&self, _: Timestamp, _: &mut Vec<Write>) -> SqlResult<()> {
        Ok(())
    }
}

pub struct Session {
    pub setup: Setup,
    pub host: Arc<SimulatedHost>,
    pub waiters: Arc<LeaseWaiters>,
    pub record: Arc<Mutex<Record>>,
    pub random: Random,
    /// The leases of transactions whose clients never return.
    pub idle: Vec<Lease>,
}

/// A step that returns `None` has failed, and its transaction is rolled back.
impl Session {
    pub fn run(&mut self) {
        let _running = self.record.lock().sessions.clone();
        loop {
            self.pause(600);
            let _ = match (self.setup.stage(), self.random.below(10)) {
                (Stage::Forming, _) => None,
                (Stage::Running, 0..6) => self.write(),
                (Stage::Running, 6..8) => self.change_setting(),
                (Stage::Running, _) => self.define(),
                (Stage::Ending | Stage::Auditing, _) => break,
            };
        }
        // Every lease ends, although the idle transactions do not.
        let _ = block_on(self.until_free(None));
    }

    fn pause(&mut self, most_ms: u64) {
        block_on(sleep(Duration::from_millis(self.random.between(1, most_ms))));
    }

    /// How long the client waits before it disconnects.
    fn patience(&mut self) -> Duration {
        let most_ms = self.random.pick(&[100, 3_000, 10_000, 10_000]);
        Duration::from_millis(self.random.between(most_ms / 10, most_ms))
    }

    fn snapshot(&self) -> Option<Timestamp> {
        block_on(self.host.committer().fresh_snapshot(Timestamp::ZERO)).ok()
    }

    async fn until_free(&self, holder: Option<Uuid>) -> Option<()> {
        /// Records a wait also if its client disconnects.
        struct Timer<'a>(&'a Session, Timestamp);
        impl Drop for Timer<'_> {
            fn drop(&mut self) {
                // The clock cannot be read while a killed process unwinds.
                if !std::thread::panicking() {
                    self.0.record.lock().waits.push((self.1, self.0.host.clock().time_of_day()));
                }
            }
        }
        let _timer = Timer(self, self.host.clock().time_of_day());
        self.waiters.until_free(self.host.clone(), DATABASE, holder, vec![TABLE]).await.ok()
    }

    fn commit(&mut self, snapshot: Timestamp, key: Bytes, used: SchemaUse) -> Option<()> {
        let id = new_commit_id(self.host.clock().now().latest);
        let write = Write { key, value: Some("value".into()), class: None };
        let mut request = request_at(id, snapshot, vec![write]);
        request.schema.push(used);
        let is_ddl = !matches!(used, SchemaUse::Rows(_));
        self.record.lock().transactions.push(Transaction { id, snapshot, is_ddl });
        let outcome = block_on(self.host.committer().commit_visibly(request));
        if !is_ddl && matches!(outcome, Err(CommitFailure::Refused(Refusal::Schema { .. }))) {
            self.setup.trace.mark("barriers: writer aborted");
        }
        outcome.ok().map(drop)
    }

    fn write(&mut self) -> Option<()> {
        let snapshot = self.snapshot()?;
        self.pause(100);
        let (patience, began) = (self.patience(), self.setup.base.elapsed());
        block_on(timeout(patience, self.until_free(None))).ok()??;
        if self.setup.base.elapsed() > began {
            self.setup.trace.mark("barriers: writer waited");
        }
        // The commit may be held up after it has looked at the leases.
        self.pause(150);
        let key = work::key(TABLE, self.random.below(1 << 20) as u32);
        self.commit(snapshot, key, SchemaUse::Rows(TABLE))
    }

    fn change_setting(&mut self) -> Option<()> {
        let (id, class) = (new_commit_id(self.host.clock().now().latest), ConflictClass::Exclusive);
        let write =
            Write { key: setting(), value: Some(id.to_string().into()), class: Some(class) };
        let request = request_at(id, self.snapshot()?, vec![write]);
        block_on(self.host.committer().commit_visibly(request)).ok().map(drop)
    }

    fn define(&mut self) -> Option<()> {
        let mut snapshot = self.snapshot()?;
        let read_at = self.random.per_mille(600).then_some(snapshot);
        self.pause(300);
        let is_running = Arc::new(AtomicBool::new(true));
        let lease = Lease::new(self.host.clone(), DATABASE, LEASE, Client(is_running.clone()));
        let patience = self.patience();
        match block_on(timeout(patience, self.take(&lease, read_at))).ok()?? {
            Some(tau) => {
                self.record.lock().barriers.push(Barrier { holder: lease.holder(), read_at, tau });
                snapshot = tau;
            }
            None => self.setup.trace.mark("barriers: snapshot stayed"),
        }
        if self.random.per_mille(150) {
            self.setup.trace.mark("barriers: holder idle");
            is_running.store(false, Ordering::Relaxed);
            self.record.lock().idle.push((lease.holder(), self.host.clock().time_of_day()));
            self.idle.push(lease);
            return None;
        }
        let most_ms = self.random.pick(&[100, 100, 400, 2_500]);
        self.pause(most_ms);
        self.commit(snapshot, work::key(SETTINGS, 1), SchemaUse::DefinitionAndRows(TABLE))?;
        self.setup.trace.mark("barriers: DDL committed");
        Some(())
    }

    /// Returns the timestamp of the barrier, if there is one.
    async fn take(&self, lease: &Lease, read_at: Option<Timestamp>) -> Option<Option<Timestamp>> {
        let (committer, ids) = (self.host.committer(), BTreeSet::from([TABLE]));
        let validate = || {
            let mut probe = committer.new_probe(read_at.unwrap_or_default());
            probe.checks.push(Check { key: setting(), class: ConflictClass::Read });
            probe
        };
        let validation = read_at.is_some().then_some::<Validation<'_>>(&validate);
        loop {
            lease.wait_for_renewal().await;
            match lease.try_take(&ids, validation, &()).await.ok()? {
                Taken::WithBarrier(tau) => return Some(Some(tau)),
                Taken::WithoutBarrier => return Some(None),
                Taken::Busy => {}
            }
            let _waiting = lease.begin_wait();
            self.until_free(Some(lease.holder())).await?;
        }
    }
}
