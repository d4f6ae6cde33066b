//! Converts between the two listings of waits.
//!
//! A [`Queue`] names each session once, so its size is linear. An [`Entry`] names all blockers of one
//! waiter, which is what `pg_blocking_pids` shows.

use std::collections::BTreeMap;

use crate::message::{Entry, Owner, Queue, Queued, Waiting};
use crate::mode::Mode;

/// One entry for each waiter of `queues`, and the `granted` ones, in ascending order.
pub(crate) fn entries(queues: &[Queue], granted: Vec<Entry>) -> Vec<Entry> {
    let mut entries = granted;
    for Queue { key, holders, waiters } in queues {
        let mut earlier = BTreeMap::<Mode, Vec<i32>>::new();
        for &Queued { owner, mode, passes, is_optional, since, check_at } in waiters {
            let holders =
                holders.iter().filter(|held| held.0 != owner && held.1.conflicts_with(mode));
            let ahead = earlier.iter().filter(|(other, _)| !passes && other.conflicts_with(mode));
            let waiting = Waiting {
                since,
                check_at,
                is_optional,
                holders: holders.map(|(holder, _)| holder.process_id).collect(),
                ahead: ahead.flat_map(|(_, waiters)| waiters).copied().collect(),
            };
            entries.push(Entry { owner, key: key.clone(), mode, waiting: Some(waiting) });
            earlier.entry(mode).or_default().push(owner.process_id);
        }
    }
    entries.sort_unstable();
    entries
}

/// Adds a queue for each waiter of `entries`. Its blockers appear in the strongest mode. Those that
/// are ahead of it appear as optional waiters, because their own waits have their own queues.
pub(crate) fn add_entries(queues: &mut Vec<Queue>, entries: &[Entry]) {
    if entries.is_empty() {
        return;
    }
    let waiters = queues.iter().flat_map(|queue| &queue.waiters).map(|waiter| waiter.owner);
    let owners = waiters.chain(entries.iter().map(|entry| entry.owner));
    let owners: BTreeMap<i32, Owner> = owners.map(|owner| (owner.process_id, owner)).collect();
    for Entry { owner, key, mode, waiting } in entries {
        let Some(Waiting { since, check_at, is_optional, holders, ahead }) = waiting else {
            continue;
        };
        let strongest = if mode.is_for_table() { Mode::AccessExclusive } else { Mode::KeyWrite };
        let owner_of = |&process_id: &i32| {
            owners.get(&process_id).copied().unwrap_or(Owner { process_id, ..*owner })
        };
        let own = Queued {
            owner: *owner,
            mode: *mode,
            passes: false,
            is_optional: *is_optional,
            since: *since,
            check_at: *check_at,
        };
        let earlier =
            |one| Queued { owner: owner_of(one), mode: strongest, is_optional: true, ..own };
        queues.push(Queue {
            key: key.clone(),
            holders: holders.iter().map(|one| (owner_of(one), strongest)).collect(),
            waiters: ahead.iter().map(earlier).chain([own]).collect(),
        });
    }
}
