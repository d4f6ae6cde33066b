//! Destroys voters or whole zones without any operator command, and checks that the cluster repairs
//! itself.

use std::collections::{BTreeMap, BTreeSet};

use journal::GroupStatus;
use protocol::JournalId;

use crate::node::ZONES;
use crate::operator::{statuses, voter_count};
use crate::world::{Provision, World};

fn voters(status: &GroupStatus) -> BTreeSet<u64> {
    status.members.iter().filter(|member| member.is_voter).map(|member| member.node).collect()
}

pub fn set_machine(world: &mut World, index: usize, provision: Provision) {
    world.machines[index].is_absent = provision == Provision::Off;
    world.provision(index, provision);
}

/// Permanently turns off one running voter of the first journal. Returns `false` if no such voter
/// is known.
pub fn destroy_voter(world: &mut World) -> bool {
    let Some(voters) = world.nodes().next().map(|node| voters(&statuses(node)[0])) else {
        return false;
    };
    let running = world.nodes().filter(|node| voters.contains(&node.id()));
    let running: Vec<usize> = running.map(|node| node.number as usize - 1).collect();
    if running.is_empty() {
        return false;
    }
    let index = world.random.pick(&running);
    set_machine(world, index, Provision::Off);
    true
}

pub fn set_zone(world: &mut World, zone: u64, provision: Provision) {
    world.zone_down = (provision == Provision::Off).then_some(zone);
    for node in world.plan.nodes().filter(|node| node % ZONES == zone) {
        set_machine(world, node as usize - 1, provision);
    }
}

/// The voters of each journal, or `None` until the cluster has repaired itself. Repair is complete
/// when all running nodes agree on the voters, and no other choice of running nodes would give more
/// voters or a better spread over the zones.
pub fn repaired_voters(world: &World) -> Option<Vec<BTreeSet<u64>>> {
    let may_vote =
        world.nodes().filter(|node| world.plan.roles[node.number as usize - 1].0.votes());
    let zones: BTreeMap<u64, u64> = may_vote.map(|node| (node.id(), node.number % ZONES)).collect();
    let possible = voter_count(world).min(zones.len());
    let is_best = |voters: &BTreeSet<u64>| {
        let (voting, spare): (Vec<(&u64, &u64)>, Vec<_>) =
            zones.iter().partition(|(id, _)| voters.contains(*id));
        let in_zone = |zone: &u64| voting.iter().filter(|(_, other)| *other == zone).count();
        let fullest = voting.iter().map(|(_, zone)| in_zone(zone)).max().unwrap_or(0);
        voting.len() == possible && spare.iter().all(|(_, zone)| in_zone(zone) + 1 >= fullest)
    };
    let mut views = world.nodes().map(|node| statuses(node).iter().map(voters).collect::<Vec<_>>());
    let first = views.next()?;
    (views.all(|view| view == first) && first.iter().all(is_best)).then_some(first)
}

/// Reports a violation if the journal has too few voters. Automatic repair must never lower the
/// number of voters, not even between two membership changes. `status` must come from the journal's
/// leader.
pub fn check_voters(world: &World, journal: JournalId, status: &GroupStatus) {
    let (voters, least) = (voters(status), world.least_voters);
    if voters.len() < least {
        world.trace.fault(format!(
            "Redundancy: journal {journal} has the voters {voters:?}, fewer than {least}"
        ));
    }
}
