//! Finds deadlocks among advisory locks.
//!
//! A blocked session waits for all other holders of its lock: directly, or through a waiter ahead of it.
//! So the wait-for graph has edges only to holders, and a session that is merely queued between the
//! members of a cycle is no member.
//!
//! In a cluster, every node searches the same rows and must choose the same victims. It adds the waits
//! to the graph in a fixed order, and a wait that would close a cycle is that cycle's victim.
//!
//! Upholds: K4

use std::collections::{BTreeMap, BTreeSet};

use locks::advisory::Mode;
use locks::deadlock::shortest_cycle;
use types::{SqlError, sqlstate};

use crate::advisory::{Lock, LockName, LockOwner};

/// The wait of one member of a cycle.
#[derive(Clone, Copy)]
pub struct Member {
    pub owner: LockOwner,
    pub name: LockName,
    pub mode: Mode,
    pub since: i64,
}

pub struct Deadlock {
    /// Each waits for the next. The first is the victim.
    pub members: Vec<Member>,
}

impl Deadlock {
    /// 40P01, with the cycle as its detail.
    pub fn error(&self) -> SqlError {
        let line = |(waiter, blocker): (&Member, &Member)| {
            let LockName { database, class, object, part } = waiter.name;
            format!(
                "Process {} waits for {} on advisory lock [{database},{class},{object},{part}]; \
                 blocked by process {}.",
                waiter.owner.process_id,
                waiter.mode.name(),
                blocker.owner.process_id
            )
        };
        let edges = self.members.iter().zip(self.members.iter().cycle().skip(1));
        let detail = edges.map(line).collect::<Vec<_>>().join("\n");
        SqlError::new(sqlstate::DEADLOCK_DETECTED, "deadlock detected").detail(detail)
    }
}

/// Searches for a cycle through `start`. `awaited_by` returns the lock that blocks a session.
pub fn find_through<'a>(
    start: LockOwner,
    awaited_by: impl Fn(LockOwner) -> Option<(&'a LockName, &'a Lock)>,
) -> Option<Deadlock> {
    let holders = |owner| {
        let all = awaited_by(owner).into_iter().flat_map(|(_, lock)| lock.holders());
        all.map(|held| held.owner).filter(move |holder| *holder != owner)
    };
    let member = |owner| {
        let (name, lock) = awaited_by(owner)?;
        let waiter = lock.waiter(owner)?;
        Some(Member { owner, name: *name, mode: waiter.mode, since: waiter.since })
    };
    let members = shortest_cycle(start, holders)?.into_iter().map(member);
    Some(Deadlock { members: members.collect::<Option<_>>()? })
}

/// All deadlocks. Each has a victim that is no member of the others.
pub fn find_all(locks: &BTreeMap<LockName, Lock>) -> Vec<Deadlock> {
    let contended = || locks.iter().filter(|(_, lock)| !lock.waiters().is_empty());
    let holders: BTreeSet<LockOwner> =
        contended().flat_map(|(_, lock)| lock.holders()).map(|held| held.owner).collect();
    let mut waits = Vec::new();
    for (name, lock) in contended() {
        let waiters = lock.waiters().iter().filter(|waiter| holders.contains(&waiter.owner));
        // A wait that only the queue causes comes last, because it may end with a victim's.
        waits.extend(waiters.map(|one| (!lock.has_conflicting_holder(one), one.owner, name, lock)));
    }
    waits.sort_by_key(|(is_only_queued, owner, ..)| (*is_only_queued, *owner));
    let (mut graph, mut victims, mut deadlocks) = (BTreeMap::new(), BTreeSet::new(), Vec::new());
    for (is_only_queued, owner, name, lock) in waits {
        if is_only_queued && lock.blockers_of(owner).iter().all(|ahead| victims.contains(ahead)) {
            continue;
        }
        graph.insert(owner, (name, lock));
        if let Some(deadlock) = find_through(owner, |member| graph.get(&member).copied()) {
            graph.remove(&owner);
            victims.insert(owner);
            deadlocks.push(deadlock);
        }
    }
    deadlocks
}

#[cfg(test)]
mod tests {
    use locks::advisory::Mode::{Exclusive, Shared};
    use locks::advisory::{Scope, Waiter};

    use super::*;

    /// Makes the requests in order. Each is a session, a lock and a mode.
    fn victims(requests: &[(i32, u32, Mode)]) -> Vec<i32> {
        let mut locks = BTreeMap::<LockName, Lock>::new();
        for &(process_id, object, mode) in requests {
            let owner = LockOwner { node: 1, epoch: 1, process_id };
            let lock =
                locks.entry(LockName { database: 5, class: 0, object, part: 1 }).or_default();
            if !lock.try_acquire(owner, mode, Scope::Session) {
                lock.enqueue_last(Waiter { owner, mode, since: 0 });
            }
        }
        find_all(&locks).iter().map(|deadlock| deadlock.members[0].owner.process_id).collect()
    }

    /// Checks: K4
    #[test]
    fn advisory_deadlock_spares_the_sessions_that_are_queued_between_its_members() {
        let requests = [(1, 7), (2, 8), (9, 7), (8, 8), (1, 8), (2, 7)];
        assert_eq!(victims(&requests.map(|(session, lock)| (session, lock, Exclusive))), [2]);
        let through_queue =
            [(1, 7, Shared), (2, 8, Exclusive), (9, 7, Exclusive), (2, 7, Shared), (1, 8, Shared)];
        assert_eq!(victims(&through_queue), [2]);
    }

    /// Checks: K4
    #[test]
    fn advisory_deadlocks_with_a_common_victim_have_no_other() {
        let held = [(1, 7, Shared), (3, 7, Shared), (2, 8, Exclusive)];
        let awaited = [(2, 7, Exclusive), (1, 8, Shared), (3, 8, Shared)];
        assert_eq!(victims(&[held, awaited].concat()), [2]);
        let upgrades = [Shared, Exclusive].map(|mode| [1, 2, 3].map(|session| (session, 7, mode)));
        assert_eq!(victims(&upgrades.concat()), [2, 3]);
    }
}
