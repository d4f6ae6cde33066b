//! The placement reconciler: changes each journal's Raft configuration step by step until it
//! matches the membership table.
//!
//! Every node reconciles the journals that it leads. Each step is derived from the current
//! configuration, so a new leader continues where the old one stopped. The leader of journal 0 also
//! removes dead nodes that are being decommissioned or were started with `--ephemeral`.
//!
//! A voter is replaced after it has been silent for some time. Every node, leader or not, watches
//! the heartbeats of all others, so a new leader already knows how long a voter has been silent.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use journal::{GroupStatus, MembershipError};
use parking_lot::Mutex;
use protocol::{JournalId, ShardId};
use tokio::time::{Instant, timeout};

use super::failure_detector::{Answer, FailureDetector, Liveness};
use super::flapping::Flapping;
use super::latency::Moves;
use super::regrouping::Regrouping;
use super::succession::Tenures;
use super::{Placement, Step};
use crate::NodeState;
use crate::health::disk::DiskHealth;
use crate::health::quorum;
use crate::member::Context;
use crate::member::hooks::Mutation;
use crate::table::changes::MembershipChanges;
use crate::transfer::streams::follows_by_stream;

const INTERVAL: Duration = Duration::from_millis(200);
/// A node that is being decommissioned counts as dead once it has been unreachable for this long.
const DEAD_AFTER: Duration = Duration::from_secs(2);
const READ_TIMEOUT: Duration = Duration::from_secs(2);

pub struct Reconciler {
    context: Arc<Context>,
    changes: Arc<MembershipChanges>,
    home_regions: Vec<String>,
    detector: FailureDetector,
    /// Since when each leaving node has been unreachable.
    unreachable_since: BTreeMap<u32, Instant>,
    flapping: BTreeMap<JournalId, Flapping>,
    moves: Mutex<Moves>,
    regrouping: Mutex<Regrouping>,
    tenures: Mutex<Tenures>,
}

impl Reconciler {
    pub fn new(
        context: Arc<Context>,
        changes: Arc<MembershipChanges>,
        home_regions: Vec<String>,
        repair_after: Duration,
    ) -> Reconciler {
        Reconciler {
            context,
            changes,
            home_regions,
            detector: FailureDetector::new(repair_after),
            unreachable_since: BTreeMap::new(),
            flapping: BTreeMap::new(),
            moves: Mutex::default(),
            regrouping: Mutex::default(),
            tenures: Mutex::default(),
        }
    }

    /// Runs until the process ends. Sleeps while the cluster has only this node.
    pub async fn run(mut self) {
        let context = self.context.clone();
        let membership = &context.membership;
        // The wait cannot fail, because `membership` owns the channel's sender.
        let _ = membership.subscribe().wait_for(|_| membership.is_multi_node()).await;
        let own = Some(u64::from(membership.node_id()));
        let mut observed_at = Instant::now();
        loop {
            let now = Instant::now();
            let elapsed = now - std::mem::replace(&mut observed_at, now);
            observe_heartbeats(&context, &mut self.detector, elapsed);
            self.observe_leaders(now);
            for journal in context.journal_ids() {
                if context.journals.leader(journal) == own
                    && let Err(error) = self.reconcile(journal).await
                    && !matches!(error, MembershipError::NotLeader { .. })
                {
                    tracing::info!(%journal, %error, "Raft configuration change failed; retrying");
                }
            }
            if context.journals.leader(JournalId(0)) == own
                && let Some(node) = self.find_dead_node(Instant::now())
                && let Err(reason) = self.changes.finish_removal(node).await
            {
                tracing::info!(node, %reason, "could not remove a dead node; retrying");
            }
            if context.journals.leader(JournalId(0)) == own
                && let Some(node) = self.find_dead_ephemeral_node()
                && let Err(reason) = self.changes.decommission_ephemeral(node).await
            {
                tracing::info!(node, %reason, "could not decommission an ephemeral node; retrying");
            }
            runtime::ticks::next(INTERVAL).await;
        }
    }

    fn home_of(&self, journal: JournalId) -> Option<&String> {
        self.home_regions.get(self.context.shards.home_of_shard(ShardId(journal.0))? as usize)
    }

    fn observe_leaders(&mut self, now: Instant) {
        let Context { journals, membership, heartbeats, .. } = &*self.context;
        let (nodes, leader_regions) = (membership.nodes(), membership.settings().leader_regions);
        let is_fit = |region: &str| {
            let mut there = nodes.iter().filter(|one| one.locality.region == region);
            there.any(|one| one.role.keeps_rows() && heartbeats.may_lead(one.node))
        };
        for journal in self.context.journal_ids() {
            let preferred = self.home_of(journal).into_iter().chain(&leader_regions);
            let (preferred, leader) =
                (Vec::from_iter(preferred.cloned()), journals.leader(journal));
            let leader = nodes.iter().find(|one| Some(u64::from(one.node)) == leader);
            let leading = leader.map(|one| one.locality.region.as_str());
            let flapping = self.flapping.entry(journal).or_default();
            if let Some((region, delay)) = flapping.observe(&preferred, leading, is_fit, now) {
                tracing::warn!(
                    %journal, region, ?delay,
                    "a preferred region has lost the leadership again; it returns after a delay"
                );
            }
        }
    }

    fn silent_voters(&self, status: &GroupStatus) -> BTreeSet<u64> {
        let is_silent = |node| self.detector.liveness(node) == Liveness::Silent;
        let voters =
            status.members.iter().filter(|member| member.is_voter).map(|member| member.node);
        voters.filter(|node| u32::try_from(*node).is_ok_and(is_silent)).collect()
    }

    async fn set_voters(
        &self,
        journal: JournalId,
        mut voters: BTreeSet<u64>,
    ) -> Result<(), MembershipError> {
        let journals = &self.context.journals;
        let status = journals.status(journal)?;
        let replaced = &self.silent_voters(&status) - &voters;
        if self.context.hooks.mutation() == Some(Mutation::RemoveVoterFirst) && !replaced.is_empty()
        {
            voters
                .retain(|node| status.members.iter().any(|one| one.node == *node && one.is_voter));
        }
        journals.change_voters(journal, voters.clone()).await?;
        if !replaced.is_empty() {
            tracing::warn!(%journal, ?replaced, ?voters, "replaced voters that had stopped answering");
        }
        Ok(())
    }

    async fn reconcile(&self, journal: JournalId) -> Result<(), MembershipError> {
        let journals = &self.context.journals;
        match self.next_step(journal)? {
            Step::Done | Step::Wait => Ok(()),
            Step::AddLearner(node) => journals.add_learner(journal, node).await,
            Step::SetVoters(voters) => {
                if self.is_reduction(journal, voters.len())? {
                    let is_confirmed = self.is_view_current().await
                        && self.next_step(journal)? == Step::SetVoters(voters.clone());
                    if !is_confirmed {
                        return Ok(());
                    }
                }
                self.set_voters(journal, voters).await
            }
            Step::RemoveLearner(node) => journals.remove(journal, node).await,
            Step::TransferLeader(node) => journals.transfer_leader(journal, node).await,
        }
    }

    /// Whether a change to `count` voters lowers their number, other than in a quorum recovery.
    fn is_reduction(&self, journal: JournalId, count: usize) -> Result<bool, MembershipError> {
        let Context { journals, membership, .. } = &*self.context;
        let status = journals.status(journal)?;
        let mut current = status.members.iter().filter(|member| member.is_voter).count();
        if status.is_joint {
            // Both the old and the new voters are listed.
            current = current.min(membership.settings().journal_replicas as usize);
        }
        Ok(count < current && journals.survivors(journal).is_none())
    }

    /// Whether this node's view has all possible voters that a strong read of the membership table finds.
    /// A restarted node can lead one journal before it has replayed the others.
    async fn is_view_current(&self) -> bool {
        let read = self.changes.transact(|table| Ok((Vec::new(), table.clone())));
        let Ok(Ok(table)) = timeout(READ_TIMEOUT, read).await else { return false };
        let view = &self.context.membership;
        let mut candidates = table.nodes.iter().filter(|one| one.may_vote());
        view.settings().journal_replicas == table.settings.journal_replicas
            && candidates
                .all(|one| view.get(one.node).is_some_and(|seen| seen.state != NodeState::Joining))
    }

    fn next_step(&self, journal: JournalId) -> Result<Step, MembershipError> {
        let Context { journals, membership, heartbeats, .. } = &*self.context;
        let status = journals.status(journal)?;
        if let Some(survivors) = journals.survivors(journal) {
            return Ok(if status.is_changing { Step::Wait } else { Step::SetVoters(survivors) });
        }
        let settings = membership.settings();
        let flapping = self.flapping.get(&journal);
        let delayed = flapping.map_or_else(Vec::new, |one| one.delayed_regions(Instant::now()));
        let configured = Placement {
            own: membership.node_id().into(),
            status: &status,
            nodes: &membership.all(),
            settings: &settings,
            preferred: settings.voters.get(journal.0 as usize).map_or(&[], Vec::as_slice),
            home: self.home_of(journal).map(String::as_str),
            near: &[],
            delayed: &delayed,
            may_lead: &|node| heartbeats.may_lead(node),
            pace: &|node| heartbeats.pace(node),
            is_reachable: &|node| membership.is_reachable(node),
            liveness: &|node| self.detector.liveness(node),
            follows_by_stream: &|node| follows_by_stream(membership, node),
        };
        let distances = heartbeats.distances();
        let faster = configured.faster_layouts(&distances);
        let layout = self.moves.lock().choose(journal, status.term, &faster, Instant::now());
        let writing = heartbeats.writing_region().filter(|region| {
            settings.leader_regions.is_empty()
                && !configured.has_faster_region_than(&distances, region)
        });
        let fastest = layout.as_ref().and_then(|layout| layout.leader.as_deref());
        let placement = Placement {
            home: configured.home.or(fastest).or(writing.as_deref()),
            near: layout.as_ref().map_or(&[], |layout| layout.voters.as_slice()),
            ..configured
        };
        let is_new = self.tenures.lock().is_new(journal, status.term, Instant::now());
        let may_stay = placement.leader_rank(placement.own).is_some();
        let step = match placement.next_step() {
            Step::TransferLeader(_) if is_new && may_stay => Step::Wait,
            step => step,
        };
        let is_settled = matches!(step, Step::Done | Step::Wait) && !status.is_changing;
        // Regrouping moves the leaders of all journals to one node.
        let lower = (0..journal.0).map(|lower| journals.leader(JournalId(lower)));
        let target = placement
            .group_leader(lower)
            .filter(|node| is_settled && !configured.is_clearly_slower_under(&distances, *node));
        let target = self.regrouping.lock().settled(journal, status.term, target, Instant::now());
        Ok(target.map_or(step, Step::TransferLeader))
    }

    /// Finds an ephemeral node that has died. A node counts as dead only if it misses heartbeats
    /// and connections to it fail. Heartbeats alone are not enough, because a live node also misses
    /// them while it copies another node's storage (a resync).
    fn find_dead_ephemeral_node(&self) -> Option<u32> {
        let membership = &self.context.membership;
        let nodes = membership.nodes().into_iter();
        let ephemeral = nodes.filter(|one| one.is_ephemeral && one.state.is_established());
        let is_dead = |node: &u32| self.detector.is_dead(*node) && !membership.is_reachable(*node);
        ephemeral.map(|one| one.node).find(is_dead)
    }

    /// Finds a node that is being decommissioned, is dead, and is needed neither as a voter nor for
    /// its rows.
    fn find_dead_node(&mut self, now: Instant) -> Option<u32> {
        let membership = &self.context.membership;
        let mut nodes = membership.nodes();
        nodes.retain(|one| one.state == NodeState::Leaving && !membership.is_reachable(one.node));
        let since = |node| self.unreachable_since.get(&node).copied().unwrap_or(now);
        self.unreachable_since = nodes.iter().map(|one| (one.node, since(one.node))).collect();
        let dead = self.unreachable_since.iter().filter(|(_, since)| now - **since >= DEAD_AFTER);
        dead.map(|(node, _)| *node).find(|node| self.context.can_do_without(*node))
    }
}

pub(crate) fn observe_heartbeats(
    context: &Context,
    detector: &mut FailureDetector,
    elapsed: Duration,
) {
    let has_quorum = context.journal_ids().any(|journal| quorum::has_quorum_in(context, journal));
    // Leave joining nodes out of failure detection, because they answer no heartbeats while
    // they copy rows.
    let mut nodes = context.membership.nodes();
    nodes.retain(|one| one.state != NodeState::Joining);
    let answers = nodes.iter().map(|one| (one.node, last_answer(context, one.node)));
    detector.observe(elapsed, has_quorum, answers);
}

pub(crate) fn last_answer(context: &Context, node: u32) -> Answer {
    match context.heartbeats.disk_health(node) {
        // This node never counts itself as failed. If its disk fails, it transfers its leadership,
        // and the new leader gives its place as a voter to another node.
        _ if node == context.membership.node_id() => Answer::Healthy,
        Some(DiskHealth::Full | DiskHealth::Stalled) => Answer::CannotWrite,
        _ if context.heartbeats.last_response(node).is_some() => Answer::Healthy,
        _ => Answer::Missing,
    }
}
