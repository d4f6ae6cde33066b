//! Scenarios in which a voter has lost the end of its log. It must help to elect no leader that
//! lacks a commit, and must not wait for an entry that nobody has.
//!
//! Checks: D1

use protocol::JournalId;
use protocol::storage::ReadStorage;

use super::{A, B, C, Scenario, Step, ensure};
use crate::clock::{MILLI, SECOND};
use crate::damage::WalFiles;
use crate::plan::Plan;
use crate::world::World;

pub const LOST_ENTRIES: Scenario = Scenario::new("lost-entries", lost_entries).with(damaged);
pub const DAMAGED_LAST_WRITE: Scenario =
    Scenario::new("damaged-last-write", damaged_last_write).with(damaged);
pub const LOST_SEGMENT: Scenario = Scenario::new("lost-segment", lost_segment).with(damaged);
pub const TORN_WRITE: Scenario = Scenario::new("torn-write", torn_write).with(damaged);

pub(super) const JOURNAL: JournalId = JournalId(0);
/// Several elections fit into this time.
pub(super) const ELECTIONS: u64 = 8 * SECOND;

/// Only a start begins a new segment, and a cut link stays cut.
pub(super) fn damaged(plan: &mut Plan) {
    plan.damages_wal = true;
    plan.segment_bytes = 256 << 10;
    plan.relays = false;
}

pub(super) fn wal(world: &World, index: usize) -> WalFiles {
    WalFiles::of(&world.machines[index])
}

/// Cuts C off from the `leader` and the other node. Returns the first index that C lacks, which no
/// checkpoint will cover.
pub(super) fn leave_c_behind(world: &mut World, leader: usize) -> Step<u64> {
    world.stop_checkpoints();
    world.make_leader(leader, JOURNAL)?;
    world.insert_rows(leader, 1)?;
    world.pass(500 * MILLI)?;
    world.disconnect(C, &[A, B]);
    world.pass(100 * MILLI)?;
    Ok(wal(world, C).last_index() + 1)
}

pub(super) fn has_leader(world: &World) -> bool {
    world.nodes().any(|node| node.leads(JOURNAL))
}

/// Starts B beside C, while only A has all commits.
fn expect_no_election(world: &mut World, violation: &str) -> Step {
    world.reconnect(C, &[B]);
    world.restart(B);
    world.until_open(B)?;
    world.tick_while(ELECTIONS, |world| !has_leader(world));
    ensure(!has_leader(world), violation)
}

fn bring_back_a(world: &mut World) -> Step {
    world.reconnect(C, &[A]);
    world.start(A);
    world.until_ready(B, "a short log is not completed")
}

/// B's log ends where C's does.
fn lost_entries(world: &mut World) -> Step {
    let first = leave_c_behind(world, A)?;
    world.insert_rows(A, 2)?;
    [A, B].into_iter().for_each(|index| world.kill(index));
    wal(world, B).damage_entry(first).store(&world.machines[B]);
    expect_no_election(world, "a leader lacks lost entries")?;
    expect_no_election(world, "a restart forgets lost entries")?;
    bring_back_a(world)
}

/// Starts commits on a machine, and returns when the last write of `writer` has an entry from
/// `first` on.
fn until_last_write_is_new(world: &mut World, index: usize, writer: usize, first: u64) -> Step {
    for _ in 0..100 {
        world.machines[index].spawn(|node| async move {
            let request = node.insertion(node.member.storage().watermark(), &[0]);
            node.member.commits().commit(request).await
        });
        let is_new = |world: &World| {
            wal(world, writer).entry_of_last_write().is_some_and(|id| id.index >= first)
        };
        world.tick_while(100 * MILLI, |world| !is_new(world));
        if is_new(world) {
            return Ok(());
        }
    }
    Err("no entry is written".to_owned())
}

/// B cannot tell whether it has completed and acknowledged its last write.
fn damaged_last_write(world: &mut World) -> Step {
    let first = leave_c_behind(world, A)?;
    until_last_write_is_new(world, A, B, first)?;
    [A, B].into_iter().for_each(|index| world.kill(index));
    wal(world, B).damage_last_write().lose_power().store(&world.machines[B]);
    expect_no_election(world, "a leader lacks a damaged last write")?;
    bring_back_a(world)
}

/// B loses the segment with its vote and its last commits. The end file has only the vote.
fn lost_segment(world: &mut World) -> Step {
    world.stop_checkpoints();
    world.make_leader(A, JOURNAL)?;
    world.restart(B);
    world.until_ready(B, "a node does not restart")?;
    leave_c_behind(world, B)?;
    world.insert_rows(B, 2)?;
    [A, B].into_iter().for_each(|index| world.kill(index));
    wal(world, B).remove_last_segment().lose_power().store(&world.machines[B]);
    expect_no_election(world, "a leader lacks a lost segment")?;
    bring_back_a(world)
}

/// Only A has written an entry, and that write is torn. Every election then needs A's vote.
fn torn_write(world: &mut World) -> Step {
    let first = leave_c_behind(world, A)?;
    world.disconnect(B, &[A]);
    world.pass(100 * MILLI)?;
    let first = first.max(wal(world, B).last_index() + 1);
    until_last_write_is_new(world, A, A, first)?;
    world.kill(A);
    wal(world, A).damage_last_write().lose_power().store(&world.machines[A]);
    world.reconnect(A, &[B, C]);
    world.start(A);
    world.until("a torn write prevents elections", has_leader)?;
    world.reconnect(B, &[C]);
    Ok(())
}
