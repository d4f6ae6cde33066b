//! Scenarios in which a member acts on what it knew some time ago, or needs what others have
//! finished with.

use membership::{NodeState, Role};
use protocol::key::{NODE_TABLE, PRIMARY_INDEX, prefix};
use protocol::{JournalId, ServiceId};

use super::rows::has_trimmed_past;
use super::{A, B, C, Scenario, Step, ensure};
use crate::clock::{MILLI, SECOND};
use crate::operator::Operator;
use crate::world::{Provision, World};

pub const LATE_JOIN_REQUEST: Scenario =
    Scenario::new("late-join-request", late_join_request).with(|plan| {
        plan.set_nodes(3, 4);
        plan.has_own_ids = false;
        plan.relays = false;
    });
pub const OUTDATED_LEADER: Scenario =
    Scenario::new("outdated-leader", outdated_leader).with(|plan| {
        plan.set_nodes(2, 3);
        plan.shards = 2;
    });
pub const READER_ON_FOLLOWER: Scenario = Scenario::new("reader-on-follower", reader_on_follower);
pub const IDLE_WITNESS: Scenario =
    Scenario::new("idle-witness", idle_witness).with(|plan| plan.roles[C].0 = Role::Witness);

const JOURNAL: JournalId = JournalId(0);

/// A request to join waits on C, until its sender has joined through B. It must add no second node.
fn late_join_request(world: &mut World) -> Step {
    const D: usize = 3;
    world.make_leader(A, JOURNAL)?;
    world.disconnect(C, &[A, B]);
    // C's closed timestamps run out.
    world.pass(SECOND)?;
    world.provision(D, Provision::InService);
    world.pass(500 * MILLI)?;
    world.withhold(C, ServiceId::Join)?;
    world.restart(D);
    world.until_ready(D, "a node does not join")?;
    world.reconnect(C, &[A, B]);
    world.insert_rows(C, 1)?;
    world.pass(2 * SECOND)?;
    let members = world.node(A)?.member.membership().nodes().len();
    ensure(members == 4, "a late request adds a second node")
}

/// C restarts on storage that lists it as joining, and leads one journal while it cannot read the
/// other. It must keep all voters.
fn outdated_leader(world: &mut World) -> Step {
    world.machines[C].directory.lock().skips_checkpoints = true;
    world.provision(C, Provision::InService);
    world.until_open(C)?;
    let mut joining = world.machines[C].directory.lock().engines.clone();
    joining.values_mut().for_each(|engine| *engine = engine.after_crash(0));
    let plan = world.plan.clone();
    world.complete(Operator::settling(&plan));
    let shard = world.node(A)?.member.shards().shard_of(&prefix(NODE_TABLE, PRIMARY_INDEX));
    world.make_leader(A, JournalId(1 - shard.0))?;
    world.least_voters = 3;
    world.kill(C);
    world.machines[C].directory.lock().engines = joining;
    let shards = world.withhold(A, ServiceId::Shard)?;
    world.start(C);
    world.until_open(C)?;
    world.make_leader(C, JournalId(shard.0))?;
    world.pass(3 * SECOND)?;
    let is_outdated = world.node(C)?.member.membership().own_state() == NodeState::Joining;
    ensure(is_outdated, "the leader has caught up without one journal")?;
    world.node(A)?.services.register(ServiceId::Shard, shards);
    world.until_ready(C, "a node does not catch up")
}

/// The leader keeps the entries that a backup on another voter has yet to read.
fn reader_on_follower(world: &mut World) -> Step {
    world.make_leader(A, JOURNAL)?;
    let needed = world.delivered.last_transactions();
    world.machines[B].inspect(|node| node.member.journals().retain_after(Some(&needed)));
    world.pass(2 * SECOND)?;
    let trimmed = world.machines[A].trimmed.lock().clone();
    world.insert_rows(A, 10)?;
    world.pass(4 * SECOND)?;
    let is_kept = !has_trimmed_past(world, A, &needed.max(trimmed), 0);
    ensure(is_kept, "the leader trims what a reader on another voter needs")?;
    world.machines[B].inspect(|node| node.member.journals().retain_after(None));
    Ok(())
}

/// The last commits have no row that a witness stores. Every log must still be trimmed past them.
fn idle_witness(world: &mut World) -> Step {
    world.insert_rows(A, 10)
}
