//! Observes the nodes, and commits the placer's plans while this node leads journal 0.
//!
//! Every node observes, so a new leader already knows how long a node has been silent.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use protocol::JournalId;
use protocol::storage::ReadStorage;
use tokio::time::Instant;

use super::division::{Report, Trends};
use super::progress::OldestRead;
use super::space::{self, AMPLE};
use super::{Cluster, Divide, Health, Node, Plan, SlotSizes, Weights, has_history, whole_regions};
use crate::health::disk::DiskHealth;
use crate::member::Context;
use crate::placement::replicas::failure_detector::{Answer, FailureDetector, Liveness};
use crate::placement::replicas::reconciler::{last_answer, observe_heartbeats};
use crate::table::changes::MembershipChanges;
use crate::table::view::MembershipSnapshot;
use crate::{NodeRecord, NodeState};

const INTERVAL: Duration = Duration::from_millis(200);
/// Slots are balanced once no node has joined for this long, so that each moves only once.
const JOIN_PAUSE: Duration = Duration::from_secs(3);
/// The longest wait for a node that has begun to join.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest time for which a node gets no slots after it was short of space. Cancelling its gain
/// frees space, and it would otherwise fill its disk again at once.
const SPACE_BACKOFF: Duration = Duration::from_mins(5);

/// Runs automatic placement on one node.
pub struct Placer {
    context: Arc<Context>,
    changes: Arc<MembershipChanges>,
    space_backoff: Duration,
    history: Mutex<History>,
    last_plan: LastPlan,
    /// The plan for the time when no more nodes join and the late ones have returned.
    last_eventual_plan: LastPlan,
}

/// A plan and its inputs, which rarely change.
#[derive(Default)]
struct LastPlan(Mutex<Option<(Cluster, Plan)>>);

impl LastPlan {
    fn of(&self, cluster: Cluster) -> Plan {
        let mut last = self.0.lock();
        last.take_if(|(inputs, _)| *inputs != cluster);
        let (_, plan) = last.get_or_insert_with(|| {
            let plan = cluster.plan();
            (cluster, plan)
        });
        plan.clone()
    }
}

struct History {
    detector: FailureDetector,
    /// For each node: whether it is still joining, and since when that has been so.
    joins: BTreeMap<u32, (bool, Instant)>,
    short_of_space_at: BTreeMap<u32, Instant>,
    /// The capacity that each node has last reported.
    capacities: BTreeMap<u32, u16>,
    trends: Trends,
}

fn oldest_read(context: &Context) -> OldestRead {
    let storage = &context.storage;
    let retained = context.clock.now().earliest.minus_nanos(storage.options().retention_nanos);
    let (feed, slot) = storage.oldest_replication_slot().unwrap_or_default();
    let tau = storage.oldest_snapshot().into_iter().fold(retained.min(feed), Ord::min);
    let reader = if tau == retained {
        "a historical read within --version-retention".to_owned()
    } else if tau == feed {
        format!("replication slot {slot}")
    } else {
        let has_it = |one: &NodeRecord| {
            let response = context.heartbeats.last_response(one.node);
            response.is_some_and(|response| response.heartbeat.oldest_snapshot == Some(tau))
        };
        let node = context.membership.nodes().into_iter().find(has_it);
        let place = node.map(|one| format!(" on node {}", one.node)).unwrap_or_default();
        format!("an open transaction{place}")
    };
    // A restored or cloned cluster has no versions from before its start, whatever the retention.
    OldestRead { tau: tau.max(storage.horizon()), reader }
}

fn is_short_of_space(context: &Context, node: u32) -> bool {
    matches!(context.heartbeats.disk_health(node), Some(DiskHealth::LowSpace | DiskHealth::Full))
}

fn reported_capacity(context: &Context, node: u32) -> Option<u16> {
    context.heartbeats.last_response(node)?.space?.capacity
}

/// The cluster according to the last heartbeats alone, in which no node counts as dead.
fn observe(context: &Context, snapshot: &MembershipSnapshot) -> Cluster {
    let oldest_read = oldest_read(context).tau;
    // A node that is starting may list slots that it has lost in a resync. A slow disk also keeps
    // a node from leading, but does not put its slots in doubt.
    let is_in_service = |node| {
        let heartbeats = &context.heartbeats;
        heartbeats.may_lead(node) || heartbeats.disk_health(node) == Some(DiskHealth::Slow)
    };
    let node = |record: &NodeRecord| Node {
        record: record.clone(),
        health: match last_answer(context, record.node) {
            Answer::Healthy => Health::Live,
            Answer::CannotWrite | Answer::Missing => Health::Late,
        },
        is_reachable: context.membership.is_reachable(record.node),
        answers: context.heartbeats.last_response(record.node).is_some(),
        has_room: !is_short_of_space(context, record.node),
        capacity: reported_capacity(context, record.node).unwrap_or(AMPLE).into(),
        has_history: has_history(record, oldest_read) && is_in_service(record.node),
    };
    Cluster {
        nodes: snapshot.present().map(node).collect(),
        copies: snapshot.settings.copies(),
        whole_regions: whole_regions(snapshot.present(), &context.home_regions),
        division: snapshot.settings.division,
        weights: snapshot.settings.weights.clone(),
        journals: context.journal_ids().count(),
        voters_per_journal: snapshot.settings.journal_replicas as usize,
        voters: snapshot.settings.voters.clone(),
        is_growing: false,
        mutation: context.hooks.mutation(),
    }
}

/// Whether the rows of the leaving node `node` have enough copies elsewhere.
pub(crate) fn may_remove(context: &Context, snapshot: &MembershipSnapshot, node: u32) -> bool {
    let cluster = observe(context, snapshot);
    let Some(leaving) = cluster.nodes.iter().find(|one| one.record.node == node) else {
        return true;
    };
    if snapshot.settings.is_automatic() && leaving.record.is_placed() {
        return cluster.may_remove(leaving);
    }
    // Nothing copies this node's rows. If slots have ever moved, the other copies may have been
    // dropped since the node began to leave.
    let others = snapshot.present().filter(|one| one.state.is_established());
    others.fold(leaving.record.kept_slots(), |rest, one| rest - one.kept_slots()).is_empty()
        || !snapshot.has_moved_slots()
}

impl Placer {
    pub(crate) fn new(
        context: Arc<Context>,
        changes: Arc<MembershipChanges>,
        copy_after: Duration,
    ) -> Arc<Placer> {
        let history = Mutex::new(History {
            detector: FailureDetector::new(copy_after),
            joins: BTreeMap::new(),
            short_of_space_at: BTreeMap::new(),
            capacities: BTreeMap::new(),
            trends: Trends::default(),
        });
        let space_backoff = copy_after.min(SPACE_BACKOFF);
        let (last_plan, last_eventual_plan) = Default::default();
        Arc::new(Placer { context, changes, space_backoff, history, last_plan, last_eventual_plan })
    }

    /// Whether the placement is not yet the final one: slots are moving, or will move once the joins
    /// pause and the late nodes answer again.
    pub fn is_rebalancing(&self) -> bool {
        let snapshot = self.context.membership.snapshot();
        snapshot.settings.is_automatic() && self.has_work(&self.cluster(&snapshot))
    }

    fn has_work(&self, cluster: &Cluster) -> bool {
        let eventual = cluster.eventual();
        eventual.has_moves()
            || !self.last_eventual_plan.of(eventual).is_empty()
            || !self.last_plan.of(cluster.clone()).is_empty()
    }

    /// Says what keeps slots from moving, in one sentence for each cause.
    pub fn waits(&self) -> Vec<String> {
        let snapshot = self.context.membership.snapshot();
        let cluster = self.cluster(&snapshot);
        let mut waits = cluster.missing_donors();
        if snapshot.settings.is_automatic() {
            waits.extend(cluster.lack_of_room());
            waits.extend(cluster.incomplete_regions());
            if self.has_work(&cluster) {
                waits.extend(cluster.awaited_nodes(&oldest_read(&self.context)));
            }
        }
        waits
    }

    /// Whether `node` has answered no heartbeat for `--copy-after`.
    pub(crate) fn is_dead(&self, node: u32) -> bool {
        self.history.lock().detector.is_dead(node)
    }

    fn cluster(&self, snapshot: &MembershipSnapshot) -> Cluster {
        let (mut cluster, history) = (observe(&self.context, snapshot), self.history.lock());
        for node in &mut cluster.nodes {
            let id = node.record.node;
            node.has_room = !history.short_of_space_at.contains_key(&id);
            node.capacity = history.capacities.get(&id).copied().unwrap_or(AMPLE).into();
            node.health = match (history.detector.liveness(id), node.health) {
                (Liveness::Silent | Liveness::Recovering, Health::Late) => Health::Dead,
                (Liveness::Silent | Liveness::Recovering, _) => Health::Late,
                (Liveness::Live | Liveness::Late, health) => health,
            };
            let is_joining = node.record.state == NodeState::Joining;
            let pause = if is_joining { JOIN_TIMEOUT } else { JOIN_PAUSE };
            let seen = history.joins.get(&id).filter(|(was_joining, _)| *was_joining == is_joining);
            cluster.is_growing |=
                node.record.is_placed() && seen.is_none_or(|(_, since)| since.elapsed() < pause);
        }
        cluster
    }

    /// The leader's next change. A change of the reasons is one of its own, because it depends on how
    /// long this node has observed the others.
    fn plan_for(&self, snapshot: &MembershipSnapshot) -> Plan {
        if !snapshot.settings.is_automatic() {
            return Plan::default();
        }
        let (cluster, stored) = (self.cluster(snapshot), snapshot.settings.division.reasons);
        let can_divide = cluster.division.mode == Divide::Auto && cluster.can_divide();
        let reasons = self.history.lock().trends.reasons(stored, can_divide, Instant::now());
        if reasons != stored {
            return Plan { reasons: Some(reasons), ..Plan::default() };
        }
        match self.revised_weights(&cluster) {
            None => self.last_plan.of(cluster),
            weights => Plan { weights, ..Plan::default() },
        }
    }

    /// New weights for the slots, if the nodes' reports call for them.
    fn revised_weights(&self, cluster: &Cluster) -> Option<Weights> {
        let sizes =
            |node: &Node| self.context.heartbeats.last_response(node.record.node)?.slot_sizes;
        let reports: Vec<SlotSizes> = cluster.nodes.iter().filter_map(sizes).collect();
        let assigned: Vec<_> = cluster.staying().map(|node| node.record.assigned_slots()).collect();
        cluster.weights.revised(&SlotSizes::combined(&reports)?, &assigned)
    }

    /// The figures of the nodes that take slots and are not dead.
    fn reports(&self, history: &History) -> Vec<Report> {
        let Context { membership, heartbeats, .. } = &*self.context;
        let report = |record: &NodeRecord| {
            let node = record.node;
            let stays = record.is_placed() && record.state.is_established();
            let response = heartbeats.last_response(node);
            (stays && (response.is_some() || !history.detector.is_dead(node))).then(|| Report {
                capacity: history.capacities.get(&node).copied().unwrap_or(AMPLE).into(),
                held: record.held_slots().len(),
                load: response.filter(|_| heartbeats.may_lead(node)).and_then(|one| one.load),
            })
        };
        membership.nodes().iter().filter_map(report).collect()
    }

    fn record_history(&self, elapsed: Duration) {
        let (history, now) = (&mut *self.history.lock(), Instant::now());
        observe_heartbeats(&self.context, &mut history.detector, elapsed);
        history.short_of_space_at.retain(|_, at| now - *at < self.space_backoff);
        let before = std::mem::take(&mut history.joins);
        history.capacities.retain(|node, _| before.contains_key(node));
        for NodeRecord { node, state, .. } in self.context.membership.nodes() {
            let is_joining = state == NodeState::Joining;
            let known = before.get(&node).filter(|(was_joining, _)| *was_joining == is_joining);
            history.joins.insert(node, known.copied().unwrap_or((is_joining, now)));
            history
                .capacities
                .extend(reported_capacity(&self.context, node).map(|one| (node, one)));
            if is_short_of_space(&self.context, node) {
                history.short_of_space_at.insert(node, now);
            }
        }
        self.context.heartbeats.meter.sample(elapsed);
        let reports = self.reports(history);
        history.trends.observe(&reports, now);
    }

    async fn commit_plan(&self) {
        let committed = self.changes.transact(|table| {
            let plan = self.plan_for(table);
            let count = |one: &NodeRecord| (one.node, one.assigned_slots().len());
            let assigned: Vec<_> = plan.records.iter().map(count).collect();
            let reasons = plan.reasons;
            Ok((plan.writes(table), (assigned, reasons)))
        });
        match committed.await {
            Ok((_, Some(reasons))) => {
                tracing::warn!(?reasons, "changed the reasons to divide rows")
            }
            Ok((assigned, None)) => tracing::info!(?assigned, "changed the placement"),
            Err(reason) => tracing::info!(%reason, "could not change the placement; retrying"),
        }
    }

    /// Runs until the process ends. Sleeps while the cluster has only this node.
    pub(crate) async fn run(self: Arc<Self>) {
        let Context { membership, journals, .. } = &*self.context;
        // The wait cannot fail, because `membership` owns the channel's sender.
        let _ = membership.subscribe().wait_for(|_| membership.is_multi_node()).await;
        runtime::spawn(space::report(self.context.clone(), self.space_backoff));
        let mut observed_at = Instant::now();
        loop {
            let now = Instant::now();
            self.record_history(now - std::mem::replace(&mut observed_at, now));
            if journals.leader(JournalId(0)) == Some(membership.node_id().into())
                && self.changes.is_enabled()
                && !self.plan_for(&membership.snapshot()).is_empty()
            {
                self.commit_plan().await;
            }
            runtime::ticks::next(INTERVAL).await;
        }
    }
}
