//! Runs the job's rounds on a node whose storage is a map, and whose wall clock the test sets.

use std::collections::BTreeMap;
use std::pin::Pin;

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::adjudication::Commit;
use protocol::journal::BoxFuture;
use protocol::storage::{
    ChangeWatch, Changed, ReadError, ReadStorage, ScanCursor, ScanRequest, SnapshotPin, StoredRow,
};
use protocol::transaction::{CommitRequest, Outcome, TransactionStatus};
use protocol::{ClockReading, ClusterVersion};
use runtime::Clock;
use runtime::clock::ClockState;
use tokio::runtime::Handle;
use uuid::Uuid;

use super::*;
use crate::staged::state::Phase;
use crate::uncertain_reads::KeyRange;
use crate::{Host, Node, timestamp_of};

const OWN_NODE: u32 = 1;
const LEASE: Duration = Duration::from_secs(30);
const TAU: Timestamp = Timestamp(1);

#[tokio::test(start_paused = true)]
async fn restarted_node_aborts_its_transaction_that_reaches_storage_after_the_start() {
    let (node, committer) = start();
    let [early, late] = [1, 2].map(|id| granted_now(&committer, id, Phase::Prepared));
    node.store(&early);
    node.pass_seconds(2).await;
    let orphans = orphans(&committer);
    node.pass_seconds(1).await;
    node.store(&late);
    round(&committer, &orphans).await.expect("runs");
    let aborted = Some(Phase::Aborted);
    assert_eq!(*node.written.lock(), [aborted, None, aborted, None]);
    assert_eq!(node.states(), []);
}

#[tokio::test(start_paused = true)]
async fn restarted_node_completes_its_published_transaction() {
    let (node, committer) = start();
    let published = granted_now(&committer, 1, Phase::Published);
    node.pass_seconds(2).await;
    let orphans = orphans(&committer);
    node.store(&published);
    round(&committer, &orphans).await.expect("runs");
    assert_eq!(*node.written.lock(), [None]);
}

#[tokio::test(start_paused = true)]
async fn restarted_node_leaves_the_transactions_of_other_nodes_and_of_new_sessions() {
    let (node, committer) = start();
    let foreign = State { node: OWN_NODE + 1, ..granted_now(&committer, 1, Phase::Prepared) };
    node.store(&foreign);
    node.pass_seconds(2).await;
    let orphans = orphans(&committer);
    let new = granted_now(&committer, 2, Phase::Staging);
    node.store(&new);
    node.pass_seconds(1).await;
    round(&committer, &orphans).await.expect("runs");
    assert_eq!(node.states(), [foreign, new]);
}

#[tokio::test(start_paused = true)]
async fn new_transaction_survives_a_wall_clock_that_is_set_after_the_start() {
    for seconds in [-600, -20, 20] {
        let (node, committer) = start();
        let orphans = orphans(&committer);
        node.pass_seconds(5).await;
        let before = granted_now(&committer, 1, Phase::Staging);
        node.move_wall_clock(seconds);
        let new = [before, granted_now(&committer, 2, Phase::Staging)];
        new.iter().for_each(|state| node.store(state));
        node.pass_seconds(1).await;
        round(&committer, &orphans).await.expect("runs");
        assert_eq!(node.states(), new, "{seconds} s");
    }
}

fn start() -> (Arc<FakeNode>, Arc<Committer>) {
    let node = Arc::new(FakeNode::default());
    let host = Box::new(Threads(Handle::current()));
    let committer =
        Committer::new(node.clone(), node.clone(), node.clone(), node.clone(), host, LEASE);
    (node, committer)
}

/// A transaction of this node that has just renewed its lease.
fn granted_now(committer: &Committer, id: u128, phase: Phase) -> State {
    State {
        id: TransactionId(Uuid::from_u128(id)),
        phase,
        node: OWN_NODE,
        lease_until: lease_end(committer),
        tables: Vec::new(),
        first_key: Bytes::new(),
    }
}

#[derive(Default)]
struct FakeNode {
    rows: Mutex<BTreeMap<Bytes, Bytes>>,
    wall_microseconds: Mutex<i64>,
    /// The phase of each state row that was committed; `None` for a deletion.
    written: Mutex<Vec<Option<Phase>>>,
}

impl FakeNode {
    fn store(&self, state: &State) {
        let write = state.write();
        self.rows.lock().insert(write.key, write.value.expect("not a deletion"));
    }

    fn states(&self) -> Vec<State> {
        State::read_all(self, TAU).expect("reads")
    }

    fn move_wall_clock(&self, seconds: i64) {
        *self.wall_microseconds.lock() += seconds * 1_000_000;
    }

    async fn pass_seconds(&self, seconds: u8) {
        self.move_wall_clock(seconds.into());
        tokio::time::advance(Duration::from_secs(seconds.into())).await;
    }
}

impl Commit for FakeNode {
    fn commit(&self, request: CommitRequest) -> BoxFuture<Outcome> {
        for write in request.writes.iter() {
            let state = write.value.map(|row| State::decode(row).expect("a state row"));
            self.written.lock().push(state.as_ref().map(|state| state.phase));
            match state {
                Some(state) => self.store(&state),
                None => drop(self.rows.lock().remove(write.key)),
            }
        }
        Box::pin(std::future::ready(Outcome::Committed { tau_commit: TAU.next() }))
    }

    fn commit_for(&self, _: i32, _: CommitRequest) -> BoxFuture<Outcome> {
        unreachable!()
    }

    fn status(&self, _: TransactionId) -> BoxFuture<TransactionStatus> {
        unreachable!()
    }
}

impl Clock for FakeNode {
    fn now(&self) -> ClockReading {
        ClockReading::exact(TAU)
    }

    fn is_synchronized(&self) -> bool {
        true
    }

    fn time_of_day(&self) -> Timestamp {
        timestamp_of(*self.wall_microseconds.lock())
    }

    fn ahead_of_wall(&self) -> Duration {
        unreachable!()
    }

    fn export(&self) -> ClockState {
        unreachable!()
    }
}

impl Node for FakeNode {
    fn number(&self) -> u32 {
        OWN_NODE
    }

    fn cluster_version(&self) -> ClusterVersion {
        ClusterVersion::LATEST
    }

    fn others_commit(&self) -> bool {
        false
    }

    fn is_standby(&self) -> bool {
        false
    }

    fn reader_begins(&self) -> Timestamp {
        unreachable!()
    }

    fn refresh_clock(&self) -> BoxFuture<()> {
        unreachable!()
    }

    fn lag(&self) -> BoxFuture<Option<Duration>> {
        Box::pin(std::future::ready(None))
    }

    fn last_write(&self, _: Vec<KeyRange>, _: (Timestamp, Timestamp)) -> BoxFuture<Timestamp> {
        unreachable!()
    }

    fn last_pending_write(&self, _: &[KeyRange], _: (Timestamp, Timestamp)) -> Timestamp {
        unreachable!()
    }
}

impl ReadStorage for FakeNode {
    fn watermark(&self) -> Timestamp {
        TAU
    }

    fn wait_for(&self, _: Timestamp) -> BoxFuture<Result<(), ReadError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    fn get(&self, key: &[u8], _: Timestamp) -> Result<Option<Bytes>, ReadError> {
        Ok(self.rows.lock().get(key).cloned())
    }

    fn scan(&self, request: ScanRequest) -> Result<Box<dyn ScanCursor>, ReadError> {
        let row =
            |(key, value): (&Bytes, &Bytes)| StoredRow { key: key.clone(), value: value.clone() };
        Ok(Box::new(Rows(self.rows.lock().range(request.start..request.end).map(row).collect())))
    }

    fn catalog_changed_at(&self) -> Timestamp {
        unreachable!()
    }

    fn changed_at(&self) -> Timestamp {
        unreachable!()
    }

    fn staged_changed_at(&self) -> Timestamp {
        unreachable!()
    }

    fn locks_logged_at(&self) -> Timestamp {
        unreachable!()
    }

    fn written_after(
        &self,
        _: &[Bytes],
        _: Timestamp,
        _: Timestamp,
    ) -> Result<Vec<bool>, ReadError> {
        unreachable!()
    }

    fn changed_keys(
        &self,
        _: &[Bytes],
        _: Timestamp,
        _: Timestamp,
    ) -> Result<Vec<Changed>, ReadError> {
        unreachable!()
    }

    fn is_remote(&self) -> bool {
        false
    }

    fn is_scattered(&self) -> bool {
        false
    }

    fn oldest_snapshot(&self) -> Option<Timestamp> {
        unreachable!()
    }

    fn pin_snapshot(&self, _: Timestamp) -> SnapshotPin {
        unreachable!()
    }

    fn pin_past_snapshot(&self, _: Timestamp) -> SnapshotPin {
        unreachable!()
    }

    fn watch(&self, _: Bytes, _: Bytes) -> Option<Arc<dyn ChangeWatch>> {
        unreachable!()
    }
}

struct Rows(Vec<StoredRow>);

impl ScanCursor for Rows {
    fn next_batch(&mut self, rows: &mut Vec<StoredRow>, _: usize) -> Result<bool, ReadError> {
        rows.append(&mut self.0);
        Ok(false)
    }

    fn split(self: Box<Self>, _: usize) -> Result<Vec<Box<dyn ScanCursor>>, ReadError> {
        unreachable!()
    }
}

struct Threads(Handle);

impl Host for Threads {
    fn spawn(&self, task: BoxFuture<()>) {
        self.0.spawn(task);
    }

    fn start_inline(&self, _: BoxFuture<()>) {
        unreachable!()
    }

    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        self.0.spawn_blocking(work);
    }

    fn block_on(&self, future: Pin<&mut dyn Future<Output = ()>>) {
        self.0.block_on(future);
    }

    fn commit_begins(&self, _: &CommitRequest) {}
}
