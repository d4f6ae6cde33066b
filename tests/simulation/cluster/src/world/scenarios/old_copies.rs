//! Scenarios in which a voter goes back to an old copy of its directory, and a peer can tell.
//!
//! Checks: D1, R2

use protocol::ServiceId;

use super::short_logs::{ELECTIONS, JOURNAL, damaged, has_leader, leave_c_behind, wal};
use super::{A, B, C, Clients, Scenario, Step, ensure};
use crate::clock::SECOND;
use crate::damage::Directory;
use crate::world::World;

pub const TOLD_COPY: Scenario = Scenario::new("told-copy", told_copy).with(damaged);
pub const UNCHECKED_COPY: Scenario =
    Scenario::new("unchecked-copy", unchecked_copy).clients(Clients::Never).with(damaged);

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
