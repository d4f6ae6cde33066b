//! Scenarios in which a commit meets a change of its shard's leader or ceiling.
//!
//! Checks: A1, L1

use adjudicator::remote::{ShardRequest, ShardResponse};
use protocol::adjudication::{ShardMessage, ShardStatus, StatusQuery};
use protocol::transaction::{CommitRequest, Outcome};
use protocol::{JournalId, ShardId, Timestamp};

use super::{A, B, C, Scenario, Step, ensure};
use crate::clock::{MILLI, SECOND};
use crate::fibers::block_on;
use crate::net::Link;
use crate::node::Node;
use crate::world::World;

pub const LEADER_WITHOUT_QUORUM: Scenario =
    Scenario::new("leader-without-quorum", leader_without_quorum);
pub const LATE_DUPLICATE: Scenario = Scenario::new("late-duplicate", late_duplicate);
pub const COMMIT_IN_DOUBT: Scenario =
    Scenario::new("commit-in-doubt", commit_in_doubt).with(|plan| {
        // The commit wait then outlasts the search for the outcome.
        plan.clock_bound = 1_500 * MILLI;
        plan.relays = false;
    });
pub const LOST_ROOM: Scenario = Scenario::new("lost-room", lost_room).with(|plan| {
    plan.shards = 2;
    plan.clock_bound = MILLI;
    plan.config.stride_nanos = SECOND;
    plan.config.minimum_room_nanos = SECOND / 4;
});

const JOURNAL: JournalId = JournalId(0);
const SHARD: ShardId = ShardId(0);

/// A request with a current snapshot, which has not been submitted.
fn new_request(world: &mut World, index: usize) -> Step<CommitRequest> {
    world.insert_rows(index, 1)?;
    world.block(index, |node| {
        let snapshot = block_on(node.committer.fresh_snapshot(Timestamp::ZERO));
        Ok(node.insertion(snapshot.map_err(|error| error.to_string())?, &[0]))
    })?
}

/// A's appends and its requests for closed timestamps are rejected. If it repeats either without a
/// pause, the run never ends.
fn leader_without_quorum(world: &mut World) -> Step {
    world.make_leader(A, JOURNAL)?;
    let request = new_request(world, A)?;
    world.disconnect(A, &[B, C]);
    world.machines[A].spawn(|node| async move { node.member.commits().commit(request).await });
    let writer = world.fork(A, |node| node.insert(&[0]))?;
    world.pass(8 * SECOND)?;
    world.reconnect(A, &[B, C]);
    world.join(writer)
}

/// The followers refuse a copy of a committed request. The next leader must not take that for the
/// outcome.
fn late_duplicate(world: &mut World) -> Step {
    world.make_leader(A, JOURNAL)?;
    let request = new_request(world, A)?;
    let query = StatusQuery { id: request.id, tau_start: Some(request.tau_start) };
    let duplicate = ShardMessage::Commit(request.clone());
    let outcome =
        world.call(A, |node| async move { node.member.commits().commit(request).await })?;
    ensure(matches!(outcome, Outcome::Committed { .. }), "a request does not commit")?;
    for index in [B, C] {
        let message = duplicate.clone();
        world.machines[index].inspect(|it| it.member.adjudicators().handle_message(SHARD, message));
    }
    world.pass(100 * MILLI)?;
    world.kill(A);
    world.insert_rows(B, 1)?;
    let leader = if world.node(B)?.leads(JOURNAL) { B } else { C };
    let answer = world.call(leader, |node| async move {
        node.member.adjudicators().handle_request(SHARD, ShardRequest::Status(query)).await
    })?;
    let is_true = matches!(
        answer,
        ShardResponse::Status(ShardStatus::Committed { .. } | ShardStatus::Unknown)
    );
    ensure(is_true, &format!("a commit is reported as {answer:?}"))
}

/// The leader fails before its reply to B. B finds the outcome in storage, and still owes the
/// commit wait.
fn commit_in_doubt(world: &mut World) -> Step {
    world.make_leader(A, JOURNAL)?;
    let request = new_request(world, B)?;
    let id = request.id;
    world.set_link(A, B, Link { is_cut: true, ..Link::default() });
    let committing = world.fork(B, |node| {
        let outcome = block_on(node.member.commits().commit(request));
        (outcome, node.member.clock().now().earliest)
    })?;
    world.until("a request does not commit", |world| {
        world.delivered.transactions().iter().any(|one| one.id == id)
    })?;
    world.kill(A);
    world.reconnect(A, &[B]);
    let (outcome, earliest) = world.join(committing)?;
    ensure(world.trace.marks().contains_key("doubt settled"), "no commit is in doubt")?;
    let is_past = matches!(outcome, Outcome::Committed { tau_commit } if tau_commit < earliest);
    ensure(is_past, &format!("a commit in doubt ends as {outcome:?} at {earliest}"))
}

/// The higher ceiling of the two shards, if both have ample room for a vote.
fn ceiling_with_room(node: &Node) -> Option<Timestamp> {
    let state = |shard| block_on(node.member.adjudicators().shard_state(ShardId(shard)));
    let ceilings = [state(0)?.ceiling, state(1)?.ceiling];
    let room = node.plan.config.minimum_room_nanos + 100 * MILLI;
    let needed = node.member.clock().now().latest.plus_nanos(room);
    ceilings.into_iter().max().filter(|_| ceilings.iter().all(|ceiling| *ceiling > needed))
}

/// A commit of two shards finds room for its votes. An earlier request in the deciding shard's
/// inbox then raises that shard's timestamps above the other's ceiling.
fn lost_room(world: &mut World) -> Step {
    [JournalId(0), JournalId(1)].into_iter().try_for_each(|id| world.make_leader(A, id))?;
    let outcome = world.block(A, |node| {
        let ceiling = loop {
            node.insert(&[0, 1]);
            if let Some(ceiling) = ceiling_with_room(&node) {
                break ceiling;
            }
        };
        let shards = node.member.adjudicators();
        let routed = shards.route(node.insertion(node.rows.watermark(), &[0, 1]));
        let deciding = routed.in_doubt().expect("it has writes").deciding_shard;
        // No other task runs between this request and the commit's check of the room.
        let _closing = shards.close_timestamp(JournalId(deciding.0), ceiling.plus_nanos(MILLI));
        block_on(routed.run())
    })?;
    let is_committed = matches!(outcome, Outcome::Committed { .. });
    ensure(is_committed, &format!("a commit that has lost its room ends as {outcome:?}"))
}
