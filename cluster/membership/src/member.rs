//! One running cluster member: its journals, adjudicators, crossbar and storage, and their
//! lifecycle.
//!
//! ```text
//! open ──▶ become_ready ──▶ register ──▶ (serving) ──▶ try_leave, if decommissioned ──▶ shutdown
//!   └────▶ resync ──▶ restart
//! ```
//!
//! The caller watches [`Member::failed`] throughout and ends the process when it resolves.

pub mod budget;
pub mod clocks;
pub mod cluster_version;
pub mod hooks;
pub mod identity;
pub mod platform;
mod routing;
pub(crate) mod startup;
mod subscriber;
pub(crate) mod wal_scrub;
pub(crate) mod witness;

use std::sync::{Arc, Once, Weak};
use std::time::Duration;

use adjudicator::Cluster;
use adjudicator::push::ClosedTimestampPusher;
use crossbar::Crossbar;
use futures::future::BoxFuture;
use journal::Node as Journals;
use parking_lot::Mutex;
use protocol::adjudication::Commit;
use protocol::delivery::DeliverySink;
use protocol::key::ShardMap;
use protocol::storage::ReadStorage;
use protocol::{JournalId, Timestamp};
use runtime::Clock;
use storage::scattered::Scattered;
use storage::{Storage, StorageOptions};
use tokio::sync::watch;
use transport::Network;

use crate::health::disk::DiskHealth;
use crate::health::disk::monitor::DiskMonitor;
use crate::health::heartbeat::Heartbeats;
use crate::health::lag::LagMonitor;
use crate::health::quorum::QuorumMonitor;
use crate::health::{lost_commits, stale_data_check};
use crate::member::budget::CommitBudget;
use crate::member::clocks::{ClockStatus, ClockSync};
use crate::member::cluster_version::Versions;
use crate::member::hooks::{Hooks, Mutation};
use crate::member::platform::blocking;
use crate::placement::placer::{self, Placer};
use crate::placement::replicas::succession::successor_at_stop;
use crate::requests::remote_reads::RemoteReplicas;
use crate::requests::short_lead;
use crate::table::changes::MembershipChanges;
use crate::transfer::comparison::{Comparison, Report};
use crate::transfer::join::JoinRequest;
use crate::transfer::moves::{self, Mover};
use crate::transfer::repair::{Missing, RepairState};
use crate::transfer::resync::{Cause, Resync};
use crate::{
    ChangeError, Command, Divide, FailureSignal, Identity, Locality, Membership, NodeError,
    NodeState, Platform,
};

/// How long the node of a single-node cluster may take to replay its journals at startup.
const READY_TIMEOUT: Duration = Duration::from_mins(2);
const LEADER_POLL: Duration = Duration::from_millis(2);
const REGISTER_RETRY: Duration = Duration::from_secs(1);
/// How long a leaving node waits for the commit of its own removal.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);
/// When a new node replaces an old one, it waits up to this long for the old node to stop being a
/// Raft voter.
const REPLACE_TIMEOUT: Duration = Duration::from_secs(30);
const REPLACE_POLL: Duration = Duration::from_millis(20);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a failed node waits for its crossbar thread to stop. The thread may be stuck on the
/// failed disk.
const ABORT_TIMEOUT: Duration = Duration::from_secs(1);

/// The source of cluster time.
pub enum ClockSource {
    /// The machine's clock, [synchronized](crate::member::clocks) with the peers. `max_offset` is the bound
    /// on the wall clock's error that the operator has declared, if any, and `chronyd` the command
    /// port at which to ask for one. With `may_share`, nodes on loopback addresses read one hardware
    /// counter, and need not measure their offsets. With `may_be_reference`, a leader offers its clock to
    /// distant nodes as the reference.
    System {
        max_offset: Option<Duration>,
        chronyd: Option<std::net::SocketAddr>,
        may_share: bool,
        may_be_reference: bool,
    },
    /// A clock supplied by the caller. Its bounds are trusted, and not checked against other nodes.
    External(Arc<dyn Clock>),
}

/// The arguments of [`Member::open`].
pub struct MemberConfig {
    pub identity: Identity,
    pub platform: Arc<dyn Platform>,
    pub network: Network,
    /// The RPC registry of `network`.
    pub services: transport::Services,
    /// The address at which peers reach this node.
    pub node_addr: String,
    pub clock: ClockSource,
    /// The options for storage. Their `share` field (the part of the rows that this node stores) is
    /// ignored, because `identity` determines the share.
    pub storage: StorageOptions,
    pub budget: CommitBudget,
    /// A lower bound for the election timeout, which is otherwise derived from round-trip times.
    pub min_election_timeout: Duration,
    /// How long a node may be unresponsive before another node replaces it as a voter. An ephemeral
    /// node is removed from the cluster after this time.
    pub repair_after: Duration,
    /// How long a node may be unresponsive before its slots are copied to other nodes.
    pub copy_after: Duration,
    /// The setting for a cluster that this node creates.
    pub divide: Divide,
    pub is_ephemeral: bool,
    /// Whether the journals stay inactive until all peers that can vote have answered the start check.
    pub waits_for_voters: bool,
    pub finalize_after: Option<Duration>,
    pub max_journal_retention: Option<u64>,
    pub hooks: Arc<dyn Hooks>,
}

/// The result of opening a data directory.
pub enum Opened {
    Running(Arc<Member>),
    /// This node's storage needs journal entries that have been trimmed, or is damaged. The node must
    /// first restore its storage from other nodes.
    Behind(Box<Resync>),
}

/// The handles that this crate's services share.
pub(crate) struct Context {
    pub shards: ShardMap,
    pub home_regions: Vec<String>,
    pub storage: Arc<Storage>,
    pub journals: Arc<Journals>,
    pub membership: Arc<Membership>,
    pub heartbeats: Arc<Heartbeats>,
    pub clock: Arc<dyn Clock>,
    pub platform: Arc<dyn Platform>,
    pub hooks: Arc<dyn Hooks>,
    pub repair: Arc<RepairState>,
    /// What the comparisons of replicas have found.
    pub compared: Mutex<Report>,
    /// What the last complete pass over the WAL has found.
    pub wal_damage: watch::Sender<Option<String>>,
}

impl Context {
    pub fn journal_ids(&self) -> impl Iterator<Item = JournalId> + use<> {
        (0..self.shards.shard_count()).map(JournalId)
    }

    /// Lets the storage of a stopped single node pass the last entries that have no commit, so that its next
    /// start does not depend on them. Blocks on the disk.
    fn persist_positions(&self) {
        if !self.membership.peers().is_empty() || self.journals.failure().borrow().is_some() {
            return;
        }
        let watermark = self.storage.watermark();
        let end = |journal| Some((journal, self.journals.end_if_stored(journal, watermark)?));
        let ends: Vec<_> = self.journal_ids().filter_map(end).collect();
        if let Err(error) = self.storage.persist_positions(&ends) {
            tracing::warn!(%error, "could not store the positions of the journals");
        }
    }

    /// Whether the leaving node `node` is needed neither as a voter nor for its rows.
    pub fn can_do_without(&self, node: u32) -> bool {
        self.is_non_voter(node) && placer::may_remove(self, &self.membership.snapshot(), node)
    }

    /// Whether `node` is a non-voter in the committed Raft configuration of every journal, as far
    /// as this node knows.
    pub fn is_non_voter(&self, node: u32) -> bool {
        let votes = |member: &journal::Member| member.node == u64::from(node) && member.is_voter;
        self.journal_ids().all(|journal| {
            self.journals.status(journal).is_ok_and(|status| {
                !status.is_changing && !status.is_joint && !status.members.iter().any(votes)
            })
        })
    }
}

/// A node's running roles. End them with [`Member::shutdown`] or [`Member::abort`].
pub struct Member {
    context: Arc<Context>,
    adjudicators: Cluster,
    crossbar: Arc<Crossbar>,
    pusher: Arc<ClosedTimestampPusher>,
    commits: Arc<dyn Commit>,
    awaited_commits: Arc<crate::requests::commit::deliveries::AwaitedCommits>,
    late_subscriber: Arc<subscriber::LateSubscriber>,
    changes: Arc<MembershipChanges>,
    versions: Arc<Versions>,
    placer: Arc<Placer>,
    quorum: Arc<QuorumMonitor>,
    lag: Arc<LagMonitor>,
    disk: Arc<DiskMonitor>,
    clock_sync: Option<Arc<ClockSync>>,
    budget: CommitBudget,
    is_ephemeral: bool,
    divide: Divide,
    network: Network,
    failure: FailureSignal,
    mover_started: Once,
    may_lack_slots: bool,
}

impl Member {
    /// Opens the roles without waiting for a quorum.
    pub fn open(config: MemberConfig) -> BoxFuture<'static, Result<Opened, NodeError>> {
        // Boxed so that openraft's generics are compiled once here, not in every caller.
        Box::pin(startup::open(config))
    }

    pub fn storage(&self) -> &Arc<Storage> {
        &self.context.storage
    }

    pub fn journals(&self) -> &Arc<Journals> {
        &self.context.journals
    }

    pub fn membership(&self) -> &Arc<Membership> {
        &self.context.membership
    }

    pub fn budget(&self) -> CommitBudget {
        self.budget
    }

    pub fn heartbeats(&self) -> &Arc<Heartbeats> {
        &self.context.heartbeats
    }

    pub fn clock(&self) -> &Arc<dyn Clock> {
        &self.context.clock
    }

    pub fn pusher(&self) -> &Arc<ClosedTimestampPusher> {
        &self.pusher
    }

    pub fn adjudicators(&self) -> &Cluster {
        &self.adjudicators
    }

    /// Lets commits from other regions shorten the timestamp lead. The caller's sessions must be able to
    /// read above the watermark.
    pub fn permit_short_lead(&self) {
        let context = Arc::downgrade(&self.context);
        self.pusher.shorten_lead_if(move |readers| {
            context.upgrade().is_some_and(|context| short_lead::is_possible(&context, readers))
        });
    }

    pub fn commits(&self) -> &Arc<dyn Commit> {
        &self.commits
    }

    /// Sets the one observer of the commits that this node's journals deliver.
    pub fn observe_commits(&self, observer: crate::requests::commit::deliveries::CommitObserver) {
        assert!(self.awaited_commits.observer.set(observer).is_ok(), "commits have one observer");
    }

    /// Sets the one observer of the commits that this node's adjudicators have decided, and append.
    pub fn observe_decisions(&self, observer: crate::requests::commit::deliveries::CommitObserver) {
        let is_first = self.awaited_commits.decision_observer.set(observer).is_ok();
        assert!(is_first, "decisions have one observer");
    }

    /// Shows `sink` each delivery of the crossbar before storage applies it. Returns the timestamp after which
    /// it gets every commit. It must not block.
    pub fn subscribe(&self, sink: Weak<dyn DeliverySink>) -> Timestamp {
        self.late_subscriber.subscribe(sink)
    }

    pub fn changes(&self) -> &Arc<MembershipChanges> {
        &self.changes
    }

    pub fn versions(&self) -> &Arc<Versions> {
        &self.versions
    }

    pub fn placer(&self) -> &Placer {
        &self.placer
    }

    pub fn quorum(&self) -> &Arc<QuorumMonitor> {
        &self.quorum
    }

    /// The monitor runs only on a node that serves SQL.
    pub fn lag(&self) -> &Arc<LagMonitor> {
        &self.lag
    }

    /// This node's disk health. In a single-node cluster the disk is sampled only by this call, so
    /// a stall is detected only by comparing the samples of two calls.
    pub fn disk_health(&self) -> DiskHealth {
        self.disk.health()
    }

    pub fn network(&self) -> &Network {
        &self.network
    }

    pub fn shards(&self) -> ShardMap {
        self.context.shards
    }

    /// How the clock of `node` compares with this node's clock. `None` if that node has not
    /// answered a clock probe recently.
    pub fn clock_status(&self, node: u32) -> Option<ClockStatus> {
        self.clock_sync.as_ref()?.status(node)
    }

    /// What this node has lost in bad blocks, and has tried in vain to repair.
    pub fn missing_ranges(&self) -> Option<Missing> {
        self.context.repair.missing.lock().clone()
    }

    /// Returns when all known bad blocks are repaired, or else listed in [`Member::missing_ranges`].
    pub async fn repair_bad_blocks(&self) {
        if storage::repair::Repair::of(self.storage()).is_some_and(|it| it.damage().is_some()) {
            self.context.repair.attempt().await;
        }
    }

    /// Begins a comparison of all replicas.
    pub fn compare_replicas(&self) -> Comparison {
        Comparison::new(self.context.clone())
    }

    /// The result of the comparisons that any node has run since this one started.
    pub fn last_comparison(&self) -> Report {
        self.context.compared.lock().clone()
    }

    /// A reader of all rows, local or remote.
    pub fn rows(&self) -> Arc<dyn ReadStorage> {
        let here = self.storage().clone();
        let replicas = RemoteReplicas::new(self.membership().clone(), self.heartbeats().clone());
        Arc::new(Scattered { here, replicas: Arc::new(replicas) })
    }

    /// Waits until every shard has a leader and storage has reached the leaders' floor. A
    /// transaction that takes its snapshot after that is not refused as too old.
    pub async fn become_ready(&self) -> Result<(), NodeError> {
        let catch_up = async {
            for shard in self.shards().shards() {
                while !self.adjudicators.shard_state(shard).await.is_some_and(|state| state.leading)
                {
                    tokio::time::sleep(LEADER_POLL).await;
                }
            }
            // A cluster that was restored from a backup may have rows that are newer than the floor
            // of its shards. So storage must also reach `loaded_at`, the timestamp to which the
            // cluster was restored.
            let floor = self.adjudicators.floor().await.max(self.storage().loaded_at());
            if let Some(sync) = &self.clock_sync {
                sync.resume_from(floor).await;
            }
            let reached = self.storage().wait_for(floor).await;
            if let Some(sync) = &self.clock_sync {
                sync.wait_until(floor.min(self.storage().changed_at())).await;
            }
            reached.map_err(|error| error.to_string())
        };
        // In a multi-node cluster, the node waits for a quorum indefinitely.
        let timeout = if self.membership().is_multi_node() { Duration::MAX } else { READY_TIMEOUT };
        let caught_up = tokio::time::timeout(timeout, catch_up).await;
        caught_up.unwrap_or_else(|_| Err("timed out".to_owned())).map_err(|reason| {
            NodeError::Failed(format!("storage did not catch up with the journals: {reason}"))
        })?;
        self.changes.enable();
        // After a resync, the row may list slots that are gone. Peers must not count on them, so the
        // node is then in service only once `register` has corrected the row.
        let listed = self.membership().get(self.membership().node_id()).map(|own| own.held_slots());
        let stored = self.storage().slots().held();
        self.heartbeats().set_in_service(stored.includes(listed.unwrap_or_default()));
        Ok(())
    }

    /// Publishes this node's addresses in the membership table, which also completes a join. From
    /// then on, the node gains and drops slots.
    pub async fn register(&self, description: &JoinRequest) -> Result<(), NodeError> {
        let mut own = description.record(self.membership().node_id());
        own.is_ephemeral = self.is_ephemeral;
        let mutation = self.context.hooks.mutation();
        own.commit_bytes =
            self.budget.commit_bytes.filter(|_| mutation != Some(Mutation::HideCommitLimit));
        // If the node was started without `--locality`, keep the locality in its membership row.
        if own.locality == Locality::default()
            && let Some(known) = self.membership().get(own.node)
        {
            own.locality = known.locality;
        }
        let replaced = loop {
            let error = match self.changes.register(&own, self.divide).await {
                Ok(replaced) => break replaced,
                Err(error) => error,
            };
            if matches!(error, ChangeError::Refused(_)) || !self.membership().is_multi_node() {
                return Err(NodeError::Failed(format!("could not register this node: {error}")));
            }
            tracing::warn!(reason = %error, "not ready yet: catching up, or waiting for a quorum");
            tokio::time::sleep(REGISTER_RETRY).await;
        };
        if mutation == Some(Mutation::ClearLossAtStart) {
            drop(self.changes.execute(&Command::ClearLostCommits).await);
        }
        self.heartbeats().set_in_service(true);
        self.mover_started.call_once(|| {
            runtime::spawn(Mover::new(self.context.clone(), self.changes.clone()).run());
        });
        // Delay this node's readiness until the node that it replaces is no longer a Raft voter, and
        // until this node has its rows. This matters when an operator replaces disks one by one, and
        // takes readiness as the signal to replace the next disk.
        let begun = tokio::time::Instant::now();
        for node in replaced {
            tracing::warn!(node, "decommissioning the node that had this address before");
            while !self.context.is_non_voter(node) && begun.elapsed() < REPLACE_TIMEOUT {
                tokio::time::sleep(REPLACE_POLL).await;
            }
        }
        if self.may_lack_slots {
            moves::wait_for_first_slots(&self.context, &self.placer).await;
        }
        runtime::spawn(self.quorum.clone().run());
        Ok(())
    }

    /// Completes this node's decommissioning: once the node no longer votes and its rows have been
    /// copied, it commits its own removal. Returns whether the node has left.
    ///
    /// Peers reject a node as soon as they apply its removal, so the node may never learn that the
    /// removal has committed. A timeout therefore counts as success. If the removal did not commit,
    /// the placement reconciler removes the node after the node has stopped.
    pub async fn try_leave(&self) -> bool {
        let (node, state) = (self.membership().node_id(), self.membership().own_state());
        if state != NodeState::Leaving || !self.context.can_do_without(node) {
            return state == NodeState::Gone;
        }
        match tokio::time::timeout(LEAVE_TIMEOUT, self.changes.finish_removal(node)).await {
            Ok(Ok(())) | Err(_) => true,
            Ok(Err(reason)) => {
                tracing::info!(%reason, "could not commit this node's removal; retrying");
                false
            }
        }
    }

    /// Resolves when the node must stop: a role has failed, or peers report that the node was
    /// removed.
    pub async fn failed(&self) -> NodeError {
        let error = self.first_failure().await;
        let (platform, own) = (&*self.context.platform, self.membership().node_id());
        // Other roles may have noticed first that the journals have stopped.
        let failure = self.journals().failure().borrow().clone();
        match failure {
            _ if self.context.hooks.mutation() == Some(Mutation::RejoinWithLostCommits) => error,
            Some(journal::LogFailure::Mismatch(proof)) if !self.membership().peers().is_empty() => {
                lost_commits::keep(platform, own, &proof)
            }
            Some(journal::LogFailure::OldCopy { journal, .. }) => {
                let reason = stale_data_check::older_than_acknowledged(own, JournalId(journal));
                stale_data_check::mark_outdated(platform, reason)
            }
            Some(_) | None => error,
        }
    }

    async fn first_failure(&self) -> NodeError {
        let (mut log, mut removed) = (self.journals().failure(), self.network.decommissioned());
        tokio::select! {
            biased;
            _ = removed.wait_for(|removed| *removed) => NodeError::Removed,
            error = self.failure.wait() => error,
            shard = self.adjudicators.failed() => {
                NodeError::Failed(format!("the adjudicator of shard {} has panicked", shard.0))
            }
            failed = log.wait_for(Option::is_some) => match failed.as_deref() {
                Ok(Some(journal::LogFailure::Mismatch(found))) => {
                    let platform = &*self.context.platform;
                    startup::open_failed(&found.clone().into(), self.membership(), platform)
                }
                Ok(Some(reason @ journal::LogFailure::Restart { .. })) => {
                    NodeError::Restart(reason.to_string())
                }
                Ok(Some(reason)) => NodeError::Failed(format!("the journal failed: {reason}")),
                _ => NodeError::Failed("the journal has stopped".to_owned()),
            },
        }
    }

    /// Prepares to replace the storage of a node that damage has stopped. Its journals must be shut down.
    pub fn resync(&self, identity: Identity, reason: String) -> Resync {
        self.abort();
        self.damaged(identity, reason)
    }

    /// Tries once to copy this node's rows from a peer, while the node runs. If that succeeds, the node
    /// has stopped and set its storage aside, and must restart. Returns whether it has.
    pub async fn replace_storage(
        &self,
        identity: Identity,
        reason: String,
    ) -> Result<bool, NodeError> {
        let resync = self.damaged(identity, reason);
        if !resync.copy_beside(&self.context).await? {
            return Ok(false);
        }
        self.abort();
        if let Err(error) = resync.set_aside() {
            tracing::warn!(%error, "could not keep the damaged storage");
        }
        Ok(true)
    }

    /// Deletes what failed calls of [`Member::replace_storage`] have copied.
    pub fn remove_partial_copy(&self) -> Result<(), NodeError> {
        self.context.platform.remove(platform::Folder::PartialSnapshot)
    }

    fn damaged(&self, identity: Identity, reason: String) -> Resync {
        Resync {
            identity,
            membership: self.membership().clone(),
            network: self.network.clone(),
            platform: self.context.platform.clone(),
            cause: Cause::Damaged { reason, repairer: None },
            mutation: self.context.hooks.mutation(),
        }
    }

    /// Whether a peer has reported that this node was removed.
    pub fn is_removed(&self) -> bool {
        *self.network.decommissioned().borrow()
    }

    async fn transfer_leaderships(&self) {
        let (journals, own) = (self.journals(), u64::from(self.membership().node_id()));
        let transfer = |journal| async move {
            let Ok(status) = journals.status(journal) else { return };
            let (membership, heartbeats) = (self.membership(), self.heartbeats());
            let mut nodes = membership.nodes();
            nodes.retain(|one| membership.is_reachable(one.node));
            let successor =
                successor_at_stop(own, &status, &nodes, |node| heartbeats.may_lead(node));
            if let Some(successor) = successor
                && journals.transfer_leader(journal, successor).await.is_ok()
            {
                // Keep running until the new leader is known, because until then other nodes send
                // their lock releases to this node.
                while journals.leader(journal).is_none_or(|leader| leader == own) {
                    tokio::time::sleep(LEADER_POLL).await;
                }
            }
        };
        futures::future::join_all(self.context.journal_ids().map(transfer)).await;
    }

    /// Transfers leaderships, stops the roles and flushes storage.
    pub async fn shutdown(&self) {
        self.heartbeats().announce_stop();
        // If the leader transfers time out, shut down anyway; the peers then hold an election.
        let _ = tokio::time::timeout(TRANSFER_TIMEOUT, self.transfer_leaderships()).await;
        self.journals().shutdown().await;
        self.network.close();
        self.crossbar.stop();
        let context = self.context.clone();
        let stop = move || {
            context.platform.stop_workers(Duration::MAX);
            context.persist_positions();
        };
        // The result is ignored: it is an error only after a panic, which was logged when it
        // happened.
        let _ = blocking(&*self.context.platform, stop).await;
    }

    /// Stops the worker threads, which must not outlive the async runtime. Blocks briefly.
    pub fn abort(&self) {
        self.crossbar.stop();
        self.context.platform.stop_workers(ABORT_TIMEOUT);
    }
}
