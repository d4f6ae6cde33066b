//! The simulated operator: starts and destroys machines, sends cluster commands and waits for their
//! effect.
//!
//! Each [`Operation`] expands into steps, which run in order. A failed command is retried on a
//! random node. A step that does not complete after the faults have stopped is a liveness
//! violation.

use std::collections::{BTreeSet, VecDeque};

use futures::FutureExt;
use journal::GroupStatus;
use membership::transfer::streams::follows_by_stream;
use membership::{Command, NodeRecord, NodeState, Role};
use protocol::JournalId;
use protocol::slots::SlotSet;
use serde::Deserialize;
use tokio::task::JoinHandle;

use crate::clock::{MILLI, SECOND};
use crate::delivered::Positions;
use crate::node::{Node, ZONES};
use crate::plan::Plan;
use crate::random::Random;
use crate::world::{Provision, World};
use crate::{placement, repair, sick_leader};

/// The longest time for which the simulated operator keeps a node stopped. The operator waits for
/// the other nodes to trim log entries that the node needs, but restarts the node after this time
/// even if they have not.
const MAXIMUM_OUTAGE: u64 = 15 * SECOND;
/// A margin, in log entries, for deciding that a stopped node can no longer catch up from the log.
/// The other nodes must have trimmed this many entries beyond the node's position. The margin is
/// needed because logs are not trimmed at exactly the requested position.
const TRIM_MARGIN: u64 = 12;
/// The longest wait for slots to move. Under faults they may have moved while nodes were joining.
const MOVE_TIMEOUT: u64 = 8 * SECOND;

/// One operation in the simulated operator's script, as written in a plan file. The numbers in it
/// identify machines, counting from 1.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Operation {
    /// All these machines join concurrently.
    Join(Vec<usize>),
    /// One of these machines is drained and undrained.
    Drain(Vec<usize>),
    /// One of these machines is decommissioned. In half of the simulations, the machine is
    /// destroyed first.
    Remove(Vec<usize>),
    /// One of these machines is stopped, and stays down until the other nodes have trimmed log
    /// entries that it needs to catch up.
    Outage(Vec<usize>),
    /// Half of the machines are destroyed, and the operator restores the quorum with the `recover`
    /// command.
    LoseHalf,
    /// A voter is destroyed, and the cluster repairs itself without a command.
    LoseVoter,
    /// A zone stays down until the cluster has repaired itself, and then comes back. The operator
    /// gives no command.
    ZoneOutage,
    /// A node that copies or hands over slots is destroyed, and the cluster repairs itself.
    LoseDuringMove,
    /// A zone goes down while slots move, and comes back after its nodes have counted as dead.
    ZoneOutageDuringMove,
    /// All but this many machines are decommissioned at once. In half of the simulations, one of
    /// them is destroyed while it leaves.
    Shrink(usize),
    /// The disk of the first journal's leader is full for a while. That node must give up its
    /// leadership.
    SickLeader,
    WaitMs(u64),
}

impl Operation {
    pub(crate) fn is_valid(&self, machines: u64) -> bool {
        match self {
            Self::Join(all) | Self::Drain(all) | Self::Remove(all) | Self::Outage(all) => {
                !all.is_empty() && all.iter().all(|one| (1..=machines as usize).contains(one))
            }
            Self::Shrink(count) => (3..machines as usize).contains(count),
            Self::LoseHalf
            | Self::LoseDuringMove
            | Self::ZoneOutageDuringMove
            | Self::LoseVoter
            | Self::ZoneOutage
            | Self::SickLeader
            | Self::WaitMs(_) => true,
        }
    }

    fn steps(&self, plan: &Plan, random: &mut Random) -> Vec<Step> {
        match self {
            Self::Join(all) => all
                .iter()
                .map(|one| Step::Start(one - 1))
                .chain(all.iter().map(|one| Step::AwaitReady(one - 1)))
                .collect(),
            Self::Drain(all) => {
                let index = random.pick(all) - 1;
                vec![Step::Drain(index), Step::Undrain(index), Step::Mark("membership: drained")]
            }
            Self::Remove(all) => {
                let index = random.pick(all) - 1;
                if random.per_mille(500) {
                    return vec![
                        Step::Decommission(index),
                        Step::Mark("membership: decommissioned: live node"),
                    ];
                }
                // Before destroying the node, wait until each journal has all its voters. Only then
                // can the cluster survive the loss of a node.
                vec![
                    Step::Settle,
                    Step::Destroy(index),
                    Step::Decommission(index),
                    Step::Mark("membership: decommissioned: dead node"),
                ]
            }
            Self::Outage(all) => {
                let index = random.pick(all) - 1;
                vec![Step::Outage(index), Step::Start(index), Step::AwaitReady(index)]
            }
            Self::LoseHalf => {
                let mut all: Vec<usize> = (0..plan.node_count as usize).collect();
                let lost: Vec<usize> =
                    (0..all.len() / 2).map(|_| all.swap_remove(random.index(all.len()))).collect();
                let recover =
                    [Step::Recover(lost.clone()), Step::Mark("membership: quorum recovered")];
                lost.into_iter().map(Step::Destroy).chain(recover).collect()
            }
            Self::LoseVoter => vec![
                Step::AwaitRepair,
                Step::DestroyVoter,
                Step::AwaitRepair,
                Step::Mark("membership: dead voter replaced"),
            ],
            Self::ZoneOutage => {
                let zone = random.below(ZONES);
                vec![
                    Step::AwaitRepair,
                    Step::SetZone(zone, Provision::Off),
                    // Keep the zone down for longer than the repair delay. This wait is needed
                    // because `AwaitRepair` returns at once if no other node can replace the zone's
                    // voters.
                    Step::Wait(plan.repair_after * 3 / 2),
                    Step::AwaitRepair,
                    Step::SetZone(zone, Provision::InService),
                    Step::AwaitRepair,
                    Step::Mark("membership: zone lost and regained"),
                ]
            }
            Self::LoseDuringMove => vec![
                Step::AwaitMove,
                Step::DestroyMovingNode,
                Step::AwaitRepair,
                Step::Mark("placement: node lost and its slots copied"),
            ],
            Self::ZoneOutageDuringMove => {
                let zone = random.below(ZONES);
                vec![
                    Step::AwaitMove,
                    Step::SetZone(zone, Provision::Off),
                    Step::Wait(plan.repair_after * 2),
                    Step::SetZone(zone, Provision::InService),
                    Step::AwaitRepair,
                    Step::Mark("placement: zone lost and regained"),
                ]
            }
            Self::Shrink(count) => vec![Step::Shrink(*count), Step::Mark("placement: shrunk")],
            Self::SickLeader => vec![
                Step::Settle,
                Step::FillLeader,
                Step::WatchSickLeader,
                Step::Mark("membership: sick leader replaced"),
                // Wait for the other nodes to learn that the full disk has space again. A leader
                // with a full disk steps down only if it sees a majority of healthy disks. Without
                // this wait, the next leader might not step down if its own disk fills up.
                Step::Wait(2 * SECOND),
            ],
            Self::WaitMs(millis) => vec![Step::Wait(millis * MILLI)],
        }
    }
}

/// One step of an [`Operation`]. Machines are identified by their zero-based index in the world.
#[derive(Clone, Debug)]
enum Step {
    Start(usize),
    AwaitReady(usize),
    SetVoters,
    /// Waits until all nodes are ready and agree on the expected members and voter count.
    Settle,
    /// Like `Settle`, but also waits until the journals have as many running voters as possible,
    /// spread over the zones as evenly as possible, and until slots have stopped moving.
    AwaitRepair,
    /// Waits until the cluster is repaired and its voters and slots have stayed the same for twice
    /// the repair delay.
    AwaitFixedPoint,
    /// Like `Settle`, but also waits until slots have stopped moving.
    AwaitSlots,
    AwaitMove,
    DestroyMovingNode,
    Shrink(usize),
    DestroyVoter,
    FillLeader,
    WatchSickLeader,
    SetZone(u64, Provision),
    Drain(usize),
    Undrain(usize),
    Destroy(usize),
    Decommission(usize),
    Recover(Vec<usize>),
    Outage(usize),
    Wait(u64),
    Mark(&'static str),
}

/// The simulated operator's progress in the current step of its script.
#[derive(Default)]
struct Progress {
    started: Option<u64>,
    command: Option<JoinHandle<bool>>,
    is_accepted: bool,
    positions: Option<Positions>,
    /// The voters of each journal and the slots of each machine at the previous poll. `None` if the
    /// cluster was still repairing itself at that poll.
    layout: Option<(Vec<BTreeSet<u64>>, Vec<(u64, SlotSet)>)>,
    leaving: Option<Vec<usize>>,
}

pub(crate) struct Operator {
    steps: VecDeque<Step>,
    progress: Progress,
}

impl Operator {
    fn new(steps: impl IntoIterator<Item = Step>) -> Operator {
        Operator { steps: steps.into_iter().collect(), progress: Progress::default() }
    }

    /// Forms the initial cluster.
    pub fn forming(plan: &Plan) -> Operator {
        let joins = (1..plan.initial_nodes as usize).map(Step::Start);
        Operator::new(
            [Step::Start(0), Step::SetVoters].into_iter().chain(joins).chain([Step::Settle]),
        )
    }

    pub fn scripted(plan: &Plan, random: &mut Random) -> Operator {
        Operator::new(plan.script.iter().flat_map(|operation| operation.steps(plan, random)))
    }

    pub fn settling(plan: &Plan) -> Operator {
        Operator::new([if plan.relies_on_repair() {
            Step::AwaitFixedPoint
        } else {
            Step::AwaitSlots
        }])
    }

    /// Runs steps until one has to wait. Returns whether all are complete.
    pub fn poll(&mut self, world: &mut World) -> bool {
        while let Some(step) = self.steps.front() {
            if !self.progress.poll(step, world) {
                if !world.trace.is_fault_phase() && !matches!(step, Step::Recover(_)) {
                    stop_waiting_for_absent_nodes(world);
                }
                return false;
            }
            world.trace.line(format_args!("operator: {step:?} is complete"));
            self.steps.pop_front();
            self.progress = Progress::default();
        }
        true
    }

    pub fn report_stuck(&self, world: &World) {
        for node in world.nodes() {
            let states: Vec<_> =
                node.member.membership().all().iter().map(|one| (one.node, one.state)).collect();
            let (number, ready, journals) = (node.number, node.is_ready(), statuses(node));
            let slots =
                |one: &NodeRecord| (one.assigned_slots(), one.wanted_slots(), one.held_slots());
            let slots: Vec<_> = node.member.membership().nodes().iter().map(slots).collect();
            world
                .trace
                .line(format_args!("stuck: node {number}: assigned, wanted, held {slots:?}"));
            world
                .trace
                .line(format_args!("stuck: node {number}, ready {ready}, {states:?} {journals:?}"));
        }
        world.trace.fault(format!("Liveness: the operator is stuck at {:?}", self.steps[0]));
    }
}

impl Progress {
    fn poll(&mut self, step: &Step, world: &mut World) -> bool {
        let elapsed = world.now - *self.started.get_or_insert(world.now);
        match *step {
            Step::Start(index) => {
                world.provision(index, Provision::InService);
                true
            }
            Step::Destroy(index) => {
                world.provision(index, Provision::Off);
                true
            }
            Step::Mark(name) => {
                world.trace.mark_under_faults(name);
                true
            }
            Step::Wait(nanos) => elapsed >= nanos,
            Step::AwaitReady(index) => world.machines[index].opened().is_some_and(Node::is_ready),
            Step::Settle => is_settled(world),
            Step::AwaitSlots => is_settled(world) && placement::is_repaired(world),
            Step::AwaitRepair => is_repaired(world),
            Step::AwaitFixedPoint => self.stays_in_place(world, elapsed),
            Step::AwaitMove => placement::is_copying(world) || elapsed >= MOVE_TIMEOUT,
            Step::DestroyMovingNode => placement::destroy_moving_node(world),
            Step::Shrink(count) => self.shrink(world, count),
            Step::DestroyVoter => repair::destroy_voter(world),
            Step::FillLeader => sick_leader::begin(world),
            Step::WatchSickLeader => sick_leader::watch(world, elapsed),
            Step::SetZone(zone, provision) => {
                repair::set_zone(world, zone, provision);
                true
            }
            Step::SetVoters => {
                let journal_replicas = Some(world.plan.voters);
                self.submit(
                    world,
                    Command::Set {
                        journal_replicas,
                        leader_regions: None,
                        placement: None,
                        divide: None,
                        copies: None,
                    },
                )
            }
            Step::Drain(index) => {
                let node = world.machines[index].id();
                let has_moved =
                    |status: &GroupStatus| status.leader.is_some_and(|id| id != u64::from(node));
                self.submit(world, Command::Drain { node })
                    && world.nodes().any(|one| statuses(one).iter().all(has_moved))
            }
            Step::Undrain(index) => {
                let node = world.machines[index].id();
                self.submit(world, Command::Undrain { node })
            }
            Step::Decommission(index) => {
                world.machines[index].may_leave = true;
                let node = world.machines[index].id();
                self.submit(world, Command::Decommission { nodes: vec![node], force: false })
                    && is_decommissioned(world, node)
                    && world.machines[index].provision == Provision::Off
            }
            Step::Recover(ref lost) => {
                let lost: Vec<u32> = lost.iter().map(|index| world.machines[*index].id()).collect();
                // Repeat the command until the lost nodes are decommissioned, because a surviving
                // node forgets the command if it restarts.
                self.is_accepted = false;
                self.submit(world, Command::Recover { lost: lost.clone() });
                lost.iter().all(|node| is_decommissioned(world, *node))
            }
            Step::Outage(index) => {
                let before = self.positions.get_or_insert_with(|| {
                    world.provision(index, Provision::Off);
                    world.delivered.last_transactions()
                });
                let is_left_behind = before.iter().any(|(journal, position)| {
                    world.in_service().all(|machine| {
                        machine
                            .trimmed
                            .lock()
                            .get(journal)
                            .is_some_and(|trimmed| trimmed.0 > position.0 + TRIM_MARGIN)
                    })
                });
                is_left_behind || elapsed >= MAXIMUM_OUTAGE
            }
        }
    }

    fn stays_in_place(&mut self, world: &World, elapsed: u64) -> bool {
        let voters = repair::repaired_voters(world).filter(|_| is_settled(world));
        let slots =
            placement::settled_slots(world).filter(|slots| placement::is_even(world, slots));
        let layout = voters.zip(slots);
        if layout.is_none() || layout != self.layout {
            (self.layout, self.started) = (layout, None);
            return false;
        }
        elapsed >= 2 * world.plan.repair_after
    }

    fn shrink(&mut self, world: &mut World, count: usize) -> bool {
        let leaving =
            self.leaving.get_or_insert_with(|| placement::choose_leaving(world, count)).clone();
        for index in &leaving {
            (world.machines[*index].may_leave, world.machines[*index].is_absent) = (true, false);
        }
        let nodes: Vec<u32> = leaving.iter().map(|index| world.machines[*index].id()).collect();
        let was_accepted = self.is_accepted;
        if !self.submit(world, Command::Decommission { nodes: nodes.clone(), force: false }) {
            return false;
        }
        if !was_accepted && world.random.per_mille(500) {
            world.provision(leaving[0], Provision::Off);
        }
        nodes.iter().all(|node| is_decommissioned(world, *node))
            && leaving.iter().all(|index| world.machines[*index].provision == Provision::Off)
    }

    /// Sends the command, unless a node has already accepted it or an attempt is in flight. Returns
    /// whether a node has accepted it.
    fn submit(&mut self, world: &mut World, command: Command) -> bool {
        if let Some(finished) = self.command.take_if(|command| command.is_finished()) {
            self.is_accepted = matches!(finished.now_or_never(), Some(Ok(true)));
        }
        if !self.is_accepted && self.command.is_none() {
            let open: Vec<_> = world.machines.iter().filter(|one| one.opened().is_some()).collect();
            let Some(machine) = open.get(world.random.index(open.len().max(1))) else {
                return false;
            };
            self.command = machine.spawn(|node| async move {
                let result = node.member.changes().execute(&command).await;
                node.trace
                    .line(format_args!("operator: node {} {command:?}: {result:?}", node.number));
                result.is_ok()
            });
        }
        self.is_accepted
    }
}

pub(crate) fn statuses(node: &Node) -> Vec<GroupStatus> {
    let status = |journal| node.member.journals().status(JournalId(journal)).expect("opened");
    (0..node.plan.shards).map(status).collect()
}

/// A node with a torn write may wait for a voter that the script has turned off. This ends the wait
/// as `quorate cluster recover` does, but keeps the members that the script expects.
fn stop_waiting_for_absent_nodes(world: &World) {
    let off = world.machines.iter().filter(|one| one.provision == Provision::Off);
    let ids = off.filter_map(|one| one.directory.lock().identity.as_ref().map(|own| own.node_id));
    let lost: BTreeSet<u64> = ids.map(u64::from).collect();
    for node in world.nodes() {
        node.member.journals().stop_waiting_for(&lost);
    }
}

fn is_decommissioned(world: &World, id: u32) -> bool {
    world
        .nodes()
        .filter_map(|node| node.member.membership().get(id))
        .any(|record| record.state == NodeState::Gone)
}

/// The ids of the members whose role satisfies `wanted`, including those that were destroyed but
/// not decommissioned.
fn members(world: &World, wanted: fn(Role) -> bool) -> BTreeSet<u64> {
    let members = world.machines.iter().filter(|one| one.is_absent || one.opened().is_some());
    let members = members.filter(|one| wanted(world.plan.roles[one.node as usize - 1].0));
    members.map(|one| one.id().into()).collect()
}

/// The number of voters that each journal should have. This is normally the configured number. If
/// fewer members are eligible to vote, it is their count, rounded down to an odd number.
pub(crate) fn voter_count(world: &World) -> usize {
    let (may_vote, configured) = (members(world, Role::votes).len(), world.plan.voters as usize);
    if may_vote >= configured { configured } else { may_vote.saturating_sub(1) | 1 }
}

fn is_repaired(world: &World) -> bool {
    is_settled(world) && repair::repaired_voters(world).is_some() && placement::is_repaired(world)
}

fn is_settled(world: &World) -> bool {
    if !world.in_service().all(|machine| machine.opened().is_some_and(Node::is_ready)) {
        return false;
    }
    let (all, may_vote, may_lead) =
        (members(world, |_| true), members(world, Role::votes), members(world, Role::keeps_rows));
    let voter_count = voter_count(world);
    let is_placed = |node: &Node, status: &GroupStatus| {
        let voters: BTreeSet<u64> =
            status.members.iter().filter(|one| one.is_voter).map(|one| one.node).collect();
        let has_log = |id: &&u64| {
            voters.contains(*id)
                || status.leader == Some(**id)
                || !follows_by_stream(node.member.membership(), **id as u32)
        };
        !status.is_changing
            && !status.is_joint
            && status.leader.is_some_and(|leader| may_lead.contains(&leader))
            && status.members.iter().map(|one| &one.node).eq(all.iter().filter(has_log))
            && voters.len() == voter_count
            && voters.is_subset(&may_vote)
    };
    world.nodes().all(|node| {
        let table = node
            .member
            .membership()
            .nodes()
            .into_iter()
            .map(|one| (u64::from(one.node), one.state));
        table.eq(all.iter().map(|id| (*id, NodeState::Member)))
            && statuses(node).iter().all(|status| is_placed(node, status))
    })
}
