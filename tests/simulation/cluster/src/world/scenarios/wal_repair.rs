//! Scenarios in which entries of a WAL are damaged, and are fetched, skipped or found to be lost.
//!
//! Checks: D1, R1

use membership::NodeError;

use super::short_logs::{JOURNAL, damaged, has_leader, leave_c_behind, wal};
use super::{A, B, C, Scenario, Step, ensure};
use crate::clock::SECOND;
use crate::damage::{WalFiles, checkpoint};
use crate::plan::Plan;
use crate::world::World;

pub const TWO_DAMAGED_LOGS: Scenario =
    Scenario::new("two-damaged-logs", two_damaged_logs).with(damaged);
pub const HOLE: Scenario = Scenario::new("hole", hole).with(damaged);
pub const ENTRY_WITHOUT_COPY: Scenario =
    Scenario::new("entry-without-copy", entry_without_copy).with(damaged);
pub const LOST_WAL: Scenario = Scenario::new("lost-wal", lost_wal).with(single);
pub const DAMAGED_STORED_ENTRY: Scenario =
    Scenario::new("damaged-stored-entry", damaged_stored_entry).with(single);
pub const DAMAGED_TRIM: Scenario = Scenario::new("damaged-trim", damaged_trim).with(single);

fn single(plan: &mut Plan) {
    damaged(plan);
    plan.set_nodes(1, 1);
}

fn make_checkpoint(world: &World, index: usize) -> Step {
    world.machines[index].inspect(checkpoint).map(drop).ok_or_else(|| "a node is down".to_owned())
}

/// Neither A nor B may lead. B needs an entry that follows A's damaged one, also after A's restart.
fn two_damaged_logs(world: &mut World) -> Step {
    let first = leave_c_behind(world, A)?;
    world.insert_rows(A, 4)?;
    [A, B, C].into_iter().for_each(|index| world.kill(index));
    wal(world, A).damage_entry(first).store(&world.machines[A]);
    wal(world, B).damage_entry(first + 2).store(&world.machines[B]);
    world.reconnect(C, &[A, B]);
    [A, C].into_iter().for_each(|index| world.start(index));
    world.until_open(A)?;
    world.pass(SECOND)?;
    world.restart(A);
    world.start(B);
    world.until("two damaged logs do not repair each other", has_leader)?;
    world.expect_rows(&[A, B, C], 5)
}

/// A scrub finds a damaged entry, which cannot be trimmed.
fn hole(world: &mut World) -> Step {
    let first = leave_c_behind(world, A)?;
    world.insert_rows(A, 3)?;
    WalFiles::damage_in_place(&world.machines[B], first);
    world.machines[B].inspect(|node| node.member.journals().verify_wal(&mut |_| true));
    let has_hole =
        |world: &World| world.node(B).is_ok_and(|node| node.member.journals().has_holes(JOURNAL));
    ensure(has_hole(world), "a scrub overlooks a damaged entry")?;
    world.until("a hole is not filled", |world| !has_hole(world))
}

/// C needs an entry that A and B have stored, and then both lost. It must copy their rows.
fn entry_without_copy(world: &mut World) -> Step {
    let first = leave_c_behind(world, A)?;
    world.kill(C);
    world.insert_rows(A, 3)?;
    world.insert_rows(B, 1)?;
    for index in [A, B] {
        make_checkpoint(world, index)?;
        world.kill(index);
        wal(world, index).damage_entry(first).store(&world.machines[index]);
    }
    world.reconnect(C, &[A, B]);
    for index in [A, B, C] {
        let mut directory = world.machines[index].directory.lock();
        directory.has_lost_entries = true;
        directory.skips_checkpoints = false;
        drop(directory);
        world.start(index);
    }
    world.until_ready(C, "a lost entry blocks a member")
}

/// Only storage shows that a single node has had commits.
fn lost_wal(world: &mut World) -> Step {
    world.insert_rows(A, 2)?;
    make_checkpoint(world, A)?;
    world.kill(A);
    let intact = wal(world, A);
    WalFiles::default().store(&world.machines[A]);
    let violation = "a single node starts without its log";
    let error = world.run_to_exit(A, violation)?;
    ensure(matches!(error, NodeError::Corrupt(_)), &format!("{violation}: {error:?}"))?;
    intact.store(&world.machines[A]);
    world.start(A);
    world.until_ready(A, "a node does not start on its own log")
}

fn damaged_stored_entry(world: &mut World) -> Step {
    world.stop_checkpoints();
    let first = wal(world, A).last_index() + 1;
    world.insert_rows(A, 3)?;
    make_checkpoint(world, A)?;
    world.kill(A);
    wal(world, A).damage_entry(first).store(&world.machines[A]);
    world.start(A);
    world.until_ready(A, "a single node needs an entry that it has stored")
}

/// The damaged last write of a single node has no entry.
fn damaged_trim(world: &mut World) -> Step {
    world.insert_rows(A, 8)?;
    world.until("no trim is written", |world| wal(world, A).entry_of_last_write().is_none())?;
    world.kill(A);
    wal(world, A).damage_last_write().lose_power().store(&world.machines[A]);
    world.start(A);
    world.until_ready(A, "a single node needs the record of a trim")
}
