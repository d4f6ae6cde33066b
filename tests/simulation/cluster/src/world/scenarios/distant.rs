//! Steps and scenarios for nodes in several regions, where a follower may commit before its leader
//! knows of the commit.
//!
//! Checks: D1

use protocol::JournalId;

use super::{A, B, C, Scenario, Step, ensure};
use crate::clock::{MILLI, SECOND};
use crate::net::Link;
use crate::plan::Plan;
use crate::regions::Regions;
use crate::world::World;

pub const LEADER_AND_LEARNER: Scenario = Scenario::new("leader-and-learner", leader_and_learner)
    .with(|plan| {
        plan.set_nodes(4, 4);
        apart(plan);
    });
pub const FAR_LEADER: Scenario = Scenario::new("far-leader", far_leader).with(|plan| {
    apart(plan);
    plan.shards = 4;
});

const JOURNAL: JournalId = JournalId(0);

/// Gives each node a region of its own.
pub(crate) fn apart(plan: &mut Plan) {
    plan.regions = Some(Regions::equidistant(plan.node_count, 40 * MILLI));
    plan.clock_bound = MILLI;
    plan.config.stride_nanos = SECOND;
    plan.config.minimum_room_nanos = SECOND / 4;
    plan.relays = false;
}

/// From now on A leads, and hears of each commit long after B has acknowledged it.
pub(crate) fn let_b_commit_first(world: &mut World) -> Step {
    world.make_leader(A, JOURNAL)?;
    world.machines[A].inspect(|node| node.member.permit_short_lead());
    for follower in [B, C] {
        world.set_link(follower, A, Link { extra_delay: 100 * MILLI, ..Link::default() });
    }
    // Commits from another region shorten the leader's timestamp lead.
    world.insert_rows(B, 10)
}

/// The leader is cut off with a learner that reads. The two are no quorum.
fn leader_and_learner(world: &mut World) -> Step {
    let status = world.node(A)?.member.journals().status(JOURNAL).map_err(|it| it.to_string())?;
    let is_voter = |index: &usize| {
        let id = u64::from(world.machines[*index].id());
        status.members.iter().any(|member| member.node == id && member.is_voter)
    };
    let (voters, others): (Vec<usize>, Vec<usize>) = (0..4).partition(is_voter);
    let (&[leader, one, other], &[learner]) = (&voters[..], &others[..]) else {
        return Err(format!("the voters are {voters:?}"));
    };
    world.make_leader(leader, JOURNAL)?;
    world.insert_rows(learner, 10)?;
    world.pass(300 * MILLI)?;
    world.disconnect(leader, &[one, other]);
    world.disconnect(learner, &[one, other]);
    let request =
        world.machines[leader].inspect(|node| node.insertion(node.rows.watermark(), &[0]));
    let request = request.ok_or("the leader is down")?;
    let id = request.id;
    world.machines[leader].spawn(|node| async move { node.member.commits().commit(request).await });
    world.pass(SECOND)?;
    let is_delivered = world.delivered.transactions().iter().any(|one| one.id == id);
    ensure(!is_delivered, "a learner commits without a quorum")
}

/// A leads, and is far from B and C. They commit equally often, so no region makes most commits.
fn far_leader(world: &mut World) -> Step {
    let journals = Vec::from_iter((0..world.plan.shards).map(JournalId));
    let leads_all = |world: &World, index| {
        world.node(index).is_ok_and(|node| journals.iter().all(|journal| node.leads(*journal)))
    };
    journals.iter().try_for_each(|journal| world.make_leader(A, *journal))?;
    for (one, other, millis) in [(A, B, 100), (A, C, 100), (B, C, 5)] {
        let [one, other] = [one, other].map(|index| world.machines[index].node);
        world.net.set_distance(one, other, millis * MILLI);
        world.net.set_distance(other, one, millis * MILLI);
    }
    world.pass(15 * SECOND)?;
    ensure(leads_all(world, A), "the leaders move although nobody commits")?;
    for _ in 0..60 {
        if leads_all(world, B) || leads_all(world, C) {
            return Ok(());
        }
        let other = world.fork(C, |node| (0..2).for_each(|_| node.insert(&[0])))?;
        world.insert_rows(B, 2)?;
        world.join(other)?;
    }
    Err("the leaders stay far from the clients".to_owned())
}
