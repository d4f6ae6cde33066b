//! Scenarios in which a voter goes back to an old copy of its directory, and a peer can tell.
//!
//! Checks: D1, R2

use membership::NodeError;
use protocol::ServiceId;

use super::short_logs::{ELECTIONS, JOURNAL, damaged, has_leader, leave_c_behind, wal};
use super::{A, B, C, Clients, Scenario, Step, ensure};
use crate::clock::SECOND;
use crate::damage::Directory;
use crate::operator::Operator;
use crate::world::{Provision, World};

pub const TOLD_COPY: Scenario = Scenario::new("told-copy", told_copy).with(damaged);
pub const UNCHECKED_COPY: Scenario =
    Scenario::new("unchecked-copy", unchecked_copy).clients(Clients::Never).with(damaged);
pub const COPIES_WITHOUT_CHECKPOINT: Scenario =
    Scenario::new("copies-without-checkpoint", copies_without_checkpoint).with(damaged);
pub const ONLY_VOTER: Scenario =
    Scenario::new("only-voter", only_voter).clients(Clients::Never).with(|plan| {
        damaged(plan);
        plan.set_nodes(1, 3);
    });

/// The machine must refuse its data directory, for a reason that contains `text`.
fn expect_refusal(world: &mut World, index: usize, text: &str) -> Step {
    match world.run_to_exit(index, "an old copy is not refused")? {
        NodeError::DataDirectory(reason) if reason.contains(text) => Ok(()),
        other => Err(format!("an old copy ends with {other:?}")),
    }
}

/// A acknowledges commits of B, and is then stopped and replaced by a copy from before them.
fn forget_commits(world: &mut World) -> Step {
    let copy = Directory::of(&world.machines[A]);
    world.insert_rows(B, 3)?;
    world.insert_rows(A, 1)?;
    world.kill(A);
    copy.put_back(&world.machines[A]);
    world.delivered.note_old_copy(world.machines[A].node);
    Ok(())
}

/// Only B has the commits. It answers A's start check and stops, and A restarts beside C.
fn told_copy(world: &mut World) -> Step {
    leave_c_behind(world, B)?;
    forget_commits(world)?;
    // B then no longer knows what A has acknowledged.
    world.restart(B);
    world.until_open(B)?;
    world.withhold(B, ServiceId::Journal)?;
    world.node(B)?.member.journals().set_may_campaign(JOURNAL, false);
    world.machines[A].directory.lock().checked_by.clear();
    world.start(A);
    let holder = u64::from(world.machines[B].id());
    world.until("a start check gets no answer", |world| {
        world.machines[A].directory.lock().checked_by.contains(&holder)
    })?;
    world.kill(B);
    world.restart(A);
    world.reconnect(C, &[A, B]);
    world.until_open(A)?;
    world.tick_while(ELECTIONS, |world| !has_leader(world));
    ensure(!has_leader(world), "a leader lacks the entries that a peer has reported")?;
    world.start(B);
    world.until_ready(A, "an old copy does not catch up")
}

/// A's start check reaches nobody. The leader must send it no entry, and its reports must stop it.
fn unchecked_copy(world: &mut World) -> Step {
    world.stop_checkpoints();
    world.make_leader(B, JOURNAL)?;
    world.insert_rows(A, 1)?;
    forget_commits(world)?;
    let last = wal(world, A).last_index();
    world.disconnect(A, &[B, C]);
    world.machines[A].directory.lock().skips_start_check = true;
    world.start_to_exit(A);
    world.until_open(A)?;
    let reports = world.withhold(A, ServiceId::StaleDataCheck)?;
    world.reconnect(A, &[B, C]);
    world.insert_rows(B, 1)?;
    world.pass(3 * SECOND)?;
    ensure(wal(world, A).last_index() == last, "an old copy is given entries")?;
    world.node(A)?.services.register(ServiceId::StaleDataCheck, reports);
    world.await_exit(A, "a running old copy is not noticed").map(drop)
}

/// The leader and a follower go back in turn. Without checkpoints, only their reports of synced
/// entries tell C how old the copies are.
fn copies_without_checkpoint(world: &mut World) -> Step {
    world.stop_checkpoints();
    world.make_leader(A, JOURNAL)?;
    world.insert_rows(A, 3)?;
    let copies = [A, B].map(|index| (index, Directory::of(&world.machines[index])));
    world.insert_rows(A, 3)?;
    // The nodes report about once a second.
    world.pass(3 * SECOND)?;
    [A, B].into_iter().for_each(|index| world.kill(index));
    for (index, copy) in copies {
        let latest = Directory::of(&world.machines[index]);
        copy.put_back(&world.machines[index]);
        expect_refusal(world, index, "older than what node")?;
        latest.put_back(&world.machines[index]);
        world.machines[index].directory.lock().marks.clear();
    }
    [A, B].into_iter().for_each(|index| world.start(index));
    world.expect_rows(&[A, B, C], 6)
}

/// A goes back to the time when it was the only voter, and meets the leader of a later term.
fn only_voter(world: &mut World) -> Step {
    let copy = Directory::of(&world.machines[A]);
    [B, C].into_iter().for_each(|index| world.provision(index, Provision::InService));
    let settling = Operator::settling(&world.plan);
    world.complete(settling);
    world.insert_rows(B, 1)?;
    world.kill(A);
    copy.put_back(&world.machines[A]);
    world.machines[A].directory.lock().address_cache = None;
    for _ in 0..2 {
        [B, C].into_iter().for_each(|index| world.restart(index));
        world.expect_rows(&[B, C], 1)?;
    }
    world.machines[A].directory.lock().waits_for_voters = true;
    expect_refusal(world, A, "knows no other node")?;
    world.machines[A].directory.lock().waits_for_voters = false;

    // The leader's requests arrive before anything that would stop the copy.
    world.disconnect(A, &[B, C]);
    world.start(A);
    world.until_ready(A, "a copy of the only voter does not start")?;
    world.withhold(A, ServiceId::Heartbeat)?;
    let reports = world.withhold(A, ServiceId::StaleDataCheck)?;
    world.reconnect(A, &[B, C]);
    let leads_alone = |world: &World| world.node(A).is_ok_and(|node| node.leads(JOURNAL));
    world.tick_while(ELECTIONS, leads_alone);
    ensure(leads_alone(world), "a copy of the only voter follows another leader")?;
    world.node(A)?.services.register(ServiceId::StaleDataCheck, reports);
    expect_refusal(world, A, "is an earlier copy")?;
    world.expect_rows(&[B, C], 1)
}
