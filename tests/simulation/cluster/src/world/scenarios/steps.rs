//! The steps that scenarios share.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use commit::request_at;
use futures::FutureExt;
use membership::{Command, NodeError};
use protocol::key::{PRIMARY_INDEX, prefix, spread_table};
use protocol::storage::{Direction, ScanRequest};
use protocol::transaction::{CommitRequest, ConflictClass, Write};
use protocol::{JournalId, ServiceId, ShardId, Timestamp};
use tokio::task::JoinHandle;
use transport::Service;

use super::{Step, ensure};
use crate::clock::SECOND;
use crate::fibers::{self, block_on};
use crate::net::Link;
use crate::node::{Exit, Node};
use crate::world::World;

/// The longest wait for one step.
const PATIENCE: u64 = 30 * SECOND;
const TRANSFER_ATTEMPTS: usize = 10;
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
const TABLE: u32 = 92_000;

impl Node {
    /// A request that inserts a new row on each of `shards`.
    pub(crate) fn insertion(&self, snapshot: Timestamp, shards: &[u32]) -> CommitRequest {
        let id = commit::new_commit_id(self.member.clock().now().latest);
        let table = prefix(spread_table(TABLE), PRIMARY_INDEX);
        let write = |shard: &u32| {
            let key = (0..u32::MAX)
                .map(|salt| [&table[..], &salt.to_le_bytes(), id.0.as_bytes()].concat())
                .find(|key| self.member.shards().shard_of(key) == ShardId(*shard))
                .expect("the table is spread over all shards");
            let class = Some(ConflictClass::Exclusive);
            Write { key: key.into(), value: Some(Bytes::from_static(b"row")), class }
        };
        let mut writes: Vec<Write> = shards.iter().map(write).collect();
        writes.sort_by(|one, other| one.key.cmp(&other.key));
        request_at(id, snapshot, writes)
    }

    /// Tries until it has committed a new row on each of `shards`. It must run in a fiber.
    pub(crate) fn insert(&self, shards: &[u32]) {
        loop {
            if let Ok(snapshot) = block_on(self.committer.fresh_snapshot(Timestamp::ZERO))
                && block_on(self.committer.commit_visibly(self.insertion(snapshot, shards))).is_ok()
            {
                return;
            }
            block_on(tokio::time::sleep(RETRY_INTERVAL));
        }
    }

    /// Counts the rows of [`Node::insert`] in a fresh snapshot. It must run in a fiber.
    fn count_rows(&self) -> Option<usize> {
        let tau = block_on(self.committer.fresh_snapshot(Timestamp::ZERO)).ok()?;
        let bound = |index| Bytes::copy_from_slice(&prefix(spread_table(TABLE), index));
        let request = ScanRequest {
            start: bound(PRIMARY_INDEX),
            end: bound(PRIMARY_INDEX + 1),
            tau,
            direction: Direction::Ascending,
            filter: None,
            limit: None,
        };
        let mut cursor = self.rows.scan(request).ok()?;
        let mut rows = Vec::new();
        while cursor.next_batch(&mut rows, 256).ok()? {}
        Some(rows.len())
    }

    pub(super) fn leads(&self, journal: JournalId) -> bool {
        self.member.journals().leader(journal) == Some(self.id())
    }
}

impl World {
    pub(crate) fn pass(&mut self, nanos: u64) -> Step {
        self.tick_while(nanos, |_| true);
        ensure(self.trace.faults().is_empty(), "another check has failed")
    }

    pub(crate) fn until(&mut self, violation: &str, holds: impl Fn(&World) -> bool) -> Step {
        self.tick_while(PATIENCE, |world| !holds(world));
        ensure(holds(self), violation)
    }

    pub(super) fn until_ready(&mut self, index: usize, violation: &str) -> Step {
        self.until(violation, |world| world.machines[index].opened().is_some_and(Node::is_ready))
    }

    pub(super) fn until_open(&mut self, index: usize) -> Step {
        self.until("a node does not open", |world| world.node(index).is_ok())
    }

    pub(crate) fn node(&self, index: usize) -> Step<&Node> {
        self.machines[index].opened().ok_or_else(|| format!("node {} is down", index + 1))
    }

    /// Runs a task in a machine's process, and returns its result.
    pub(super) fn call<F>(
        &mut self,
        index: usize,
        task: impl FnOnce(Arc<Node>) -> F,
    ) -> Step<F::Output>
    where
        F: Future<Output: Send + 'static> + Send + 'static,
    {
        let task = self.machines[index].spawn(task).ok_or("a node is down")?;
        self.join(task)
    }

    /// Starts blocking work in a machine's process.
    pub(crate) fn fork<T: Send + 'static>(
        &self,
        index: usize,
        work: impl FnOnce(Arc<Node>) -> T + Send + 'static,
    ) -> Step<JoinHandle<T>> {
        let task = self.machines[index].spawn(|node| async { fibers::run(|| work(node)).await });
        task.ok_or_else(|| format!("node {} is down", index + 1))
    }

    pub(crate) fn join<T>(&mut self, task: JoinHandle<T>) -> Step<T> {
        self.until("a task does not end", |_| task.is_finished())?;
        task.now_or_never().and_then(Result::ok).ok_or_else(|| "a node has ended".to_owned())
    }

    /// Runs blocking work in a machine's process, and returns its result.
    pub(crate) fn block<T: Send + 'static>(
        &mut self,
        index: usize,
        work: impl FnOnce(Arc<Node>) -> T + Send + 'static,
    ) -> Step<T> {
        let task = self.fork(index, work)?;
        self.join(task)
    }

    /// Commits rows to the first journal through a machine, one after the other.
    pub(crate) fn insert_rows(&mut self, index: usize, count: usize) -> Step {
        self.block(index, move |node| (0..count).for_each(|_| node.insert(&[0])))
    }

    /// Each of the machines must become ready, and read `count` inserted rows.
    pub(super) fn expect_rows(&mut self, indexes: &[usize], count: usize) -> Step {
        for &index in indexes {
            self.until_ready(index, "a node does not become ready")?;
            let found = self.block(index, |node| {
                loop {
                    match node.count_rows() {
                        Some(found) => return found,
                        None => block_on(tokio::time::sleep(RETRY_INTERVAL)),
                    }
                }
            })?;
            ensure(found == count, &format!("node {} has {found} of {count} rows", index + 1))?;
        }
        Ok(())
    }

    /// Repeats a command on a machine until it has committed.
    pub(super) fn execute(&mut self, index: usize, command: Command) -> Step {
        self.call(index, |node| async move {
            while node.member.changes().execute(&command).await.is_err() {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        })
    }

    /// Returns when all running nodes know that the machine leads `journal`.
    pub(crate) fn make_leader(&mut self, index: usize, journal: JournalId) -> Step {
        let id = u64::from(self.machines[index].id());
        let leads = |world: &World| {
            world.nodes().all(|node| node.member.journals().leader(journal) == Some(id))
        };
        for _ in 0..TRANSFER_ATTEMPTS {
            if leads(self) {
                return Ok(());
            }
            for machine in &self.machines {
                // Only the leader accepts this.
                machine.spawn(move |node| async move {
                    node.member.journals().transfer_leader(journal, id).await.is_ok()
                });
            }
            self.tick_while(SECOND, |world| !leads(world));
        }
        ensure(leads(self), "the leadership does not move")
    }

    /// Makes a running node refuse the requests to a service, until it restarts or gets the service
    /// back.
    pub(crate) fn withhold(&self, index: usize, id: ServiceId) -> Step<Arc<dyn Service>> {
        let services = &self.node(index)?.services;
        let service = services.get(id.number()).ok_or_else(|| format!("no service {id:?}"))?;
        services.remove(id);
        Ok(service)
    }

    pub(super) fn set_link(&self, from: usize, to: usize, link: Link) {
        self.net.set_link(self.machines[from].node, self.machines[to].node, link);
    }

    /// Cuts the links between a machine and each of `others`.
    pub(crate) fn disconnect(&self, index: usize, others: &[usize]) {
        let cut = Link { is_cut: true, ..Link::default() };
        for &other in others {
            self.set_link(index, other, cut);
            self.set_link(other, index, cut);
        }
    }

    /// Restores the links between a machine and each of `others`. What was in transit is lost.
    pub(crate) fn reconnect(&self, index: usize, others: &[usize]) {
        for &other in others {
            let ends = (self.machines[index].node, self.machines[other].node);
            self.net.forget(ends.0, ends.1);
            self.net.reset(ends.0, ends.1);
            self.set_link(index, other, Link::default());
            self.set_link(other, index, Link::default());
        }
    }

    pub(super) fn restart(&mut self, index: usize) {
        self.kill(index);
        self.start(index);
    }

    pub(super) fn stop_checkpoints(&self) {
        self.machines.iter().for_each(|it| it.directory.lock().skips_checkpoints = true);
    }

    /// Starts a machine unless it runs, and returns the error with which its process ends.
    pub(super) fn run_to_exit(&mut self, index: usize, violation: &str) -> Step<NodeError> {
        self.start_to_exit(index);
        self.await_exit(index, violation)
    }

    pub(super) fn start_to_exit(&mut self, index: usize) {
        self.machines[index].may_exit = true;
        self.start(index);
    }

    pub(super) fn await_exit(&mut self, index: usize, violation: &str) -> Step<NodeError> {
        self.until(violation, |world| !world.is_up(index))?;
        self.machines[index].may_exit = false;
        match self.machines[index].exit.take() {
            Some(Exit::Error(error)) => Ok(error),
            Some(Exit::JoinInterrupted) | None => Err(violation.to_owned()),
        }
    }
}
