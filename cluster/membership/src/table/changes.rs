//! Commits changes to the membership table as optimistic read-modify-write transactions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use protocol::adjudication::Commit;
use protocol::slots::SlotSet;
use protocol::storage::ReadStorage;
use protocol::transaction::{CommitRequest, Outcome, Write};
use protocol::{Timestamp, TransactionId};
use tokio::time::Instant;

use crate::health::disk::forwarding;
use crate::health::recovery;
use crate::member::Context;
use crate::placement::placer;
use crate::table::commands;
use crate::table::view::{self, MembershipSnapshot};
use crate::transfer::replacement;
use crate::{ChangeError, ClusterSettings, Command, Divide, NodeRecord, NodeState, PlacementMode};

/// How long a change is retried across conflicts and elections.
const TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Write access to the membership table.
pub struct MembershipChanges {
    context: Arc<Context>,
    commits: Arc<dyn Commit>,
    is_enabled: AtomicBool,
}

fn unavailable(reason: impl ToString) -> ChangeError {
    ChangeError::Unavailable(reason.to_string())
}

impl MembershipChanges {
    pub(crate) fn new(context: Arc<Context>, commits: Arc<dyn Commit>) -> MembershipChanges {
        MembershipChanges { context, commits, is_enabled: AtomicBool::new(false) }
    }

    /// Allows membership changes. Called once the node has caught up and can commit.
    pub(crate) fn enable(&self) {
        self.is_enabled.store(true, Ordering::Release);
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.is_enabled.load(Ordering::Acquire)
    }

    /// Commits the writes that `decide` derives from the current membership table. After a
    /// conflict, `decide` is called again.
    pub async fn transact<T>(
        &self,
        decide: impl Fn(&MembershipSnapshot) -> Result<(Vec<Write>, T), ChangeError>,
    ) -> Result<T, ChangeError> {
        if !self.is_enabled() {
            return Err(unavailable("the node is starting"));
        }
        let storage = &self.context.storage;
        let started = Instant::now();
        loop {
            self.wait_for(self.context.clock.now().latest).await?;
            // Use storage's watermark as the snapshot, not the clock. A new shard leader refuses
            // snapshots below its floor, and that floor may be ahead of the clock.
            let tau_start = storage.watermark();
            let snapshot = view::read(storage.as_ref(), tau_start).map_err(unavailable)?;
            let (writes, result) = decide(&snapshot)?;
            if writes.is_empty() {
                return Ok(result);
            }
            match self.commits.commit(self.request(tau_start, writes)).await {
                Outcome::Committed { tau_commit } => {
                    return self.wait_for(tau_commit).await.map(|()| result);
                }
                Outcome::Unknown { reason } => return Err(unavailable(reason)),
                Outcome::Refused(refusal) if started.elapsed() >= TIMEOUT => {
                    let reason = format!("could not update the membership table: {refusal:?}");
                    return Err(unavailable(reason));
                }
                Outcome::Refused(_) => tokio::time::sleep(RETRY_INTERVAL).await,
            }
        }
    }

    async fn wait_for(&self, tau: Timestamp) -> Result<(), ChangeError> {
        let reached = tokio::time::timeout(TIMEOUT, self.context.storage.wait_for(tau)).await;
        reached.map_err(|_| unavailable("a journal has no leader"))?.map_err(unavailable)
    }

    fn request(&self, tau_start: Timestamp, writes: Vec<Write>) -> CommitRequest {
        let now_ms = self.context.clock.time_of_day().0 / 1_000_000;
        let id = uuid::Builder::from_unix_timestamp_millis(now_ms, &rand::random()).into_uuid();
        CommitRequest {
            id: TransactionId(id),
            tau_start,
            writes: writes.into(),
            row_deltas: Vec::new(),
            checks: Vec::new(),
            ranges: Vec::new(),
            schema: Vec::new(),
        }
    }

    /// Commits an operator's command and returns a message for the operator. The command takes
    /// effect asynchronously.
    pub async fn execute(&self, command: &Command) -> Result<String, ChangeError> {
        match forwarding::forward(&self.context, command).await {
            Some(answer) => answer,
            None => self.execute_here(command).await,
        }
    }

    pub(crate) async fn execute_here(&self, command: &Command) -> Result<String, ChangeError> {
        let membership = &self.context.membership;
        let is_reachable = &|node| membership.is_reachable(node);
        if let Command::Recover { lost } = command {
            // Declaring nodes lost cannot be undone, so validate the command first.
            commands::decide(&membership.snapshot(), command, is_reachable, is_reachable)?;
            recovery::declare_lost(&self.context, lost).await?;
        }
        let heartbeats = &self.context.heartbeats;
        let answers = match matches!(command, Command::Decommission { force: false, .. }) {
            true => heartbeats.poll_now().await,
            false => BTreeMap::new(),
        };
        let is_working = &|node| match node == membership.node_id() {
            true => heartbeats.not_working(node).is_none(),
            false => answers.get(&node).is_some_and(|answer| answer.not_working().is_none()),
        };
        self.transact(|snapshot| commands::decide(snapshot, command, is_reachable, is_working))
            .await
    }

    /// Starts to decommission a dead ephemeral node. Does nothing if the node has meanwhile
    /// restarted without `--ephemeral`.
    pub(crate) async fn decommission_ephemeral(&self, node: u32) -> Result<(), ChangeError> {
        let is_reachable = &|node| self.context.membership.is_reachable(node);
        // Force the removal even in a degraded cluster: an ephemeral node never counts towards the
        // required voters.
        let command = Command::Decommission { nodes: vec![node], force: true };
        let has_started = self.transact(|snapshot| {
            if !snapshot.present().any(|record| record.node == node && record.is_ephemeral) {
                return Ok((Vec::new(), false));
            }
            let (writes, _) = commands::decide(snapshot, &command, is_reachable, is_reachable)?;
            Ok((writes, true))
        });
        if has_started.await? {
            tracing::warn!(node, "removing an ephemeral node that has stopped answering");
        }
        Ok(())
    }

    /// Replaces a leaving node's row with a tombstone. Peers reject the node from then on.
    pub(crate) async fn finish_removal(&self, node: u32) -> Result<(), ChangeError> {
        self.transact(|snapshot| {
            if !placer::may_remove(&self.context, snapshot, node) {
                return Err(unavailable("the node's rows are still being copied"));
            }
            let is_leaving =
                |record: &&NodeRecord| record.node == node && record.state == NodeState::Leaving;
            let leaving = snapshot.nodes.iter().filter(is_leaving);
            Ok((leaving.map(|_| NodeRecord::gone(node).write()).collect(), ()))
        })
        .await
    }

    /// Updates this node's row in the membership table. A joining node becomes a member; any other
    /// state is kept.
    ///
    /// When this completes a join, it also decommissions the earlier nodes that had this node's
    /// address, and returns their ids. A new cluster gets the setting `divide`.
    pub(crate) async fn register(
        &self,
        own: &NodeRecord,
        divide: Divide,
    ) -> Result<Vec<u32>, ChangeError> {
        let answers = |node: u32| self.context.heartbeats.last_response(node).is_some();
        self.transact(|snapshot| {
            let known = snapshot.nodes.iter().find(|record| record.node == own.node);
            let state = match known.map(|record| record.state) {
                None | Some(NodeState::Joining) => NodeState::Member,
                Some(state) => state,
            };
            let mut wanted = NodeRecord { state, ..own.clone() };
            if let Some(known) = known {
                (wanted.wanted, wanted.held) = (known.wanted, known.held);
                wanted.assigned = known.assigned;
            }
            // After a join or a resync, storage may have fewer slots than the row says.
            let (stored, listed) = (self.context.storage.slots(), wanted.held);
            wanted.held =
                crate::transfer::moves::held_field(&wanted, &stored, SlotSet::NONE, SlotSet::ALL);
            let is_current = state == NodeState::Gone || known == Some(&wanted);
            let mut writes = if is_current { Vec::new() } else { vec![wanted.write()] };
            let mut replaced = Vec::new();
            if known.is_some_and(|record| record.state == NodeState::Joining) {
                for old in replacement::predecessors(snapshot, &wanted, answers) {
                    replaced.push(old.node);
                    writes.push(NodeRecord { state: NodeState::Leaving, ..old }.write());
                }
            }
            // Only a new cluster starts with automatic placement. An upgraded one has rows here,
            // and keeps its layout.
            if snapshot.nodes.is_empty() {
                let placement = PlacementMode::Auto;
                let mut settings = ClusterSettings { placement, ..snapshot.settings.clone() };
                settings.division.mode = divide;
                writes.push(settings.write());
            } else if !replaced.is_empty() || !is_current && wanted.held != listed {
                writes.push(snapshot.settings.write());
            }
            Ok((writes, replaced))
        })
        .await
    }
}
