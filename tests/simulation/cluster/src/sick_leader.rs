//! Simulates a full disk on the node that leads a journal, and checks that this node gives up its
//! leadership.

use crate::clock::SECOND;
use crate::operator::statuses;
use crate::world::World;

const STEP_DOWN_LIMIT: u64 = 5 * SECOND;
/// How long the leader's disk stays full. This is long enough for the leader to step down
/// (`STEP_DOWN_LIMIT`), and for the cluster to then gather the leaders of all journals on one node.
/// The test therefore notices if that step makes the node with the full disk a leader again.
const SICKNESS: u64 = 9 * SECOND;

/// Makes the disk of the first journal's leader report that it is full. Returns `false` if that
/// journal has no leader.
pub fn begin(world: &World) -> bool {
    let leader = world.nodes().find(|node| statuses(node)[0].leader == Some(node.id()));
    let Some(leader) = leader else { return false };
    world.machines[leader.number as usize - 1].directory.lock().is_below_reserve = true;
    true
}

/// Checks that nodes with a full disk have given up their leadership. `elapsed` is the time since
/// the disk became full. Returns whether the fault is over.
pub fn watch(world: &World, elapsed: u64) -> bool {
    for machine in world.machines.iter().filter(|one| one.directory.lock().is_below_reserve) {
        let sick = u64::from(machine.id());
        let mut views = world.nodes().flat_map(statuses);
        if elapsed >= STEP_DOWN_LIMIT && views.any(|one| one.leader.is_none_or(|id| id == sick)) {
            world.trace.fault(format!("Liveness: no healthy leader has replaced sick node {sick}"));
        }
        machine.directory.lock().is_below_reserve = elapsed < SICKNESS;
    }
    elapsed >= SICKNESS
}
