//! Scenarios that repeat one kind of fault under many clients. The checkers of the clients' history
//! find the violations.
//!
//! Checks: I1, I2, I3, L1, D1, D2, A1

use std::sync::atomic::Ordering;

use protocol::JournalId;

use super::{A, B, C, Clients, Scenario, Step};
use crate::client::CLIENTS;
use crate::clock::{MILLI, SECOND};
use crate::net::Link;
use crate::plan::Plan;
use crate::world::World;

pub const CONTENTION: Scenario = busy("contention", contention).with(|plan| {
    crowded(plan);
    plan.shards = 2;
});
pub const SKEWED_CLOCKS: Scenario = busy("skewed-clocks", skewed_clocks).with(|plan| {
    crowded(plan);
    plan.clock_bound = 100 * MILLI;
});
pub const SLOW_JOURNAL: Scenario = busy("slow-journal", slow_journal).with(|plan| {
    crowded(plan);
    plan.shards = 3;
});
pub const LOST_REPLIES: Scenario = busy("lost-replies", lost_replies).with(crowded);
pub const RESTARTS: Scenario = busy("restarts", restarts).with(crowded);
pub const WRONG_CLOCKS: Scenario = busy("wrong-clocks", wrong_clocks).with(|plan| {
    plan.clocks_beyond = true;
    plan.retention = 2 * SECOND;
});
pub const STALLED_DISK: Scenario =
    busy("stalled-disk", stalled_disk).with(|plan| plan.retention = 2 * SECOND);
pub const LATE_DISK_FAULT: Scenario = busy("late-disk-fault", late_disk_fault);

const fn busy(name: &'static str, run: fn(&mut World) -> Step) -> Scenario {
    Scenario::new(name, run).clients(Clients::During)
}

fn crowded(plan: &mut Plan) {
    plan.clients = 24;
    plan.clock_bound = MILLI;
    plan.relays = false;
}

fn until_marked(world: &mut World, mark: &'static str, count: u64) -> Step {
    let marked = move |world: &World| world.trace.marks().get(mark).copied().unwrap_or(0);
    let goal = marked(world) + count;
    world.until(&format!("too seldom: {mark}"), |world| marked(world) >= goal)
}

fn contention(world: &mut World) -> Step {
    until_marked(world, "committed", 1_000)
}

/// A reader on A sees commits whose timestamps are still ahead of C's clock.
fn skewed_clocks(world: &mut World) -> Step {
    let bound = world.plan.clock_bound.cast_signed();
    world.machines[A].skew.offset.store(bound, Ordering::SeqCst);
    world.machines[C].skew.offset.store(-bound, Ordering::SeqCst);
    until_marked(world, "committed", 400)
}

/// The last journal's entries reach C long after those of the others.
fn slow_journal(world: &mut World) -> Step {
    for (leader, journal) in [(A, 0), (A, 1), (B, 2)] {
        world.make_leader(leader, JournalId(journal))?;
    }
    world.set_link(B, C, Link { extra_delay: 200 * MILLI, ..Link::default() });
    until_marked(world, "committed", 400)
}

fn lost_replies(world: &mut World) -> Step {
    for _ in 0..10 {
        until_marked(world, "committed", 20)?;
        for client in (CLIENTS..).take(world.plan.clients) {
            world.plan.nodes().for_each(|node| world.net.reset(node, client));
        }
    }
    Ok(())
}

/// A follower replays the commits that it has missed.
fn restarts(world: &mut World) -> Step {
    world.make_leader(A, JournalId(0))?;
    for _ in 0..6 {
        world.kill(C);
        until_marked(world, "committed", 40)?;
        world.start(C);
        world.until_ready(C, "a node does not restart")?;
        until_marked(world, "committed", 40)?;
    }
    Ok(())
}

/// C's clock shows a time before the initial rows. A's is then ahead by more than the retention.
fn wrong_clocks(world: &mut World) -> Step {
    let behind = (world.now + 5 * SECOND).cast_signed();
    world.machines[C].skew.offset.store(-behind, Ordering::SeqCst);
    world.restart(C);
    world.pass(4 * SECOND)?;
    world.machines[C].skew.offset.store(0, Ordering::SeqCst);
    world.machines[A].skew.offset.store(3 * SECOND.cast_signed(), Ordering::SeqCst);
    world.pass(3 * SECOND)
}

/// The replicas are compared although one of them is behind by more than the retention.
fn stalled_disk(world: &mut World) -> Step {
    world.make_leader(A, JournalId(0))?;
    world.machines[C].sync.store(16 * SECOND, Ordering::SeqCst);
    world.pass(6 * SECOND)
}

/// A disk fails only after its node has restarted.
fn late_disk_fault(world: &mut World) -> Step {
    world.kill(C);
    world.machines[C].has_disk_fault = true;
    world.machines[C].files.fail_syncs(2, 1);
    world.start(C);
    until_marked(world, "process ended by itself", 1)
}
