//! Scenarios in which a member acts on what it knew some time ago, or needs what others have
//! finished with.

use std::path::Path;

use membership::{Command, NodeError, NodeState, Role};
use protocol::key::{NODE_TABLE, PRIMARY_INDEX, prefix};
use protocol::{JournalId, ServiceId};
use runtime::files::Files;

use super::rows::has_trimmed_past;
use super::short_logs::{ELECTIONS, has_leader};
use super::{A, B, C, Clients, Scenario, Step, ensure};
use crate::clock::{MILLI, SECOND};
use crate::damage::{Directory, checkpoint};
use crate::node::AWAITS_COPY;
use crate::operator::{Operator, statuses};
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
pub const TRIMMED_WITNESS: Scenario =
    Scenario::new("trimmed-witness", trimmed_witness).with(|plan| {
        plan.roles[C].0 = Role::Witness;
        plan.shards = 2;
        plan.segment_bytes = 16 << 10;
    });
pub const CRASH_AFTER_JOINS: Scenario =
    Scenario::new("crash-after-joins", crash_after_joins).with(|plan| {
        plan.set_nodes(1, 3);
        plan.shards = 4;
    });
pub const REMOVED_MAJORITY: Scenario = Scenario::new("removed-majority", removed_majority)
    .clients(Clients::Never)
    .with(|plan| plan.set_nodes(3, 5));

const JOURNAL: JournalId = JournalId(0);
const D: usize = 3;
const E: usize = 4;

/// A request to join waits on C, until its sender has joined through B. It must add no second node.
fn late_join_request(world: &mut World) -> Step {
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

/// The number of the oldest and of the newest segment of a machine's WAL.
fn segments(world: &World, index: usize) -> Step<(u64, u64)> {
    let names = world.machines[index].files.list(Path::new(crate::platform::JOURNAL));
    let names = names.map_err(|error| error.to_string())?;
    let number = |name: &String| name.strip_suffix(".log")?.parse::<u64>().ok();
    let numbers = || names.iter().filter_map(number);
    numbers().min().zip(numbers().max()).ok_or_else(|| "a WAL has no segment".to_owned())
}

/// Every node deletes segments although a witness stores no rows, and the witness needs none of them.
fn trimmed_witness(world: &mut World) -> Step {
    world.insert_rows(A, 1)?;
    let before = [segments(world, A)?, segments(world, B)?, segments(world, C)?];
    let is_trimmed = |world: &World| {
        let has_deleted =
            |index: usize| segments(world, index).is_ok_and(|it| it.0 > before[index].1);
        [A, B, C].into_iter().all(has_deleted)
    };
    for _ in 0..50 {
        if is_trimmed(world) {
            break;
        }
        world.block(A, |node| (0..20).for_each(|_| node.insert(&[0, 1])))?;
    }
    ensure(is_trimmed(world), "a witness keeps the logs from being trimmed")?;
    world.restart(C);
    world.until_ready(C, "a witness does not restart")?;
    ensure(!world.trace.marks().contains_key(AWAITS_COPY), "a witness needs a copy to restart")
}

/// All nodes crash when the rows of the new members are in the journals, but in no checkpoint.
fn crash_after_joins(world: &mut World) -> Step {
    world.stop_checkpoints();
    [B, C].into_iter().for_each(|index| world.provision(index, Provision::InService));
    world.expect_rows(&[B, C], 0)?;
    world.until("the new nodes do not vote", |world| {
        let mut journals = world.nodes().flat_map(statuses);
        journals.all(|it| it.members.iter().filter(|member| member.is_voter).count() == 3)
    })?;
    world.insert_rows(B, 1)?;
    for index in [A, B, C] {
        world.kill(index);
        // Storage keeps only its last checkpoint.
        Directory::of(&world.machines[index]).put_back(&world.machines[index]);
    }
    [A, B, C].into_iter().for_each(|index| world.start(index));
    world.expect_rows(&[A, B, C], 1)
}

/// Kills and decommissions a machine, and waits until the running nodes have applied its removal.
fn remove(world: &mut World, index: usize) -> Step {
    let id = world.machines[index].id();
    world.kill(index);
    world.execute(C, Command::Decommission { nodes: vec![id], force: true })?;
    world.until("a dead node is not removed", |world| {
        let mut records = world.nodes().map(|node| node.member.membership().get(id));
        records.all(|record| record.is_some_and(|it| it.state == NodeState::Gone))
    })
}

/// A and B were a majority, and are removed in turn while they are down. Each change of voters needs
/// a majority of the old ones, so B knows of A's removal and refuses it.
fn removed_majority(world: &mut World) -> Step {
    [D, E].into_iter().for_each(|index| world.provision(index, Provision::InService));
    let settling = Operator::settling(&world.plan);
    world.complete(settling);
    remove(world, A)?;
    world.machines[B].inspect(checkpoint);
    remove(world, B)?;
    [C, D, E].into_iter().for_each(|index| world.kill(index));
    world.start(B);
    let ended = world.run_to_exit(A, "a removed node is not told so")?;
    ensure(ended == NodeError::Removed, &format!("a removed node ends with {ended:?}"))?;
    world.until_open(B)?;
    world.tick_while(ELECTIONS, |world| !has_leader(world));
    ensure(!has_leader(world) && !world.node(B)?.is_ready(), "a removed node serves")
}
