//! Deadlock detection over the waits of all nodes.
//!
//! Each waiter checks for itself. All members of a cycle compute the same victim, the one that PostgreSQL would choose:
//! the first whose `deadlock_timeout` expires after the cycle has closed.

use std::collections::{BTreeMap, VecDeque};

use crate::message::{Entry, Waiting};

#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    NoCycle,
    /// A cycle may depend on the waiter's place in a queue, so it should overtake.
    Overtake,
    /// The process ids in the order in which they wait for each other, starting with the waiter that asked.
    Deadlock {
        cycle: Vec<i32>,
        victim: i32,
    },
}

/// `other_blockers` names whom a process waits for outside the lock tables.
pub fn check(
    process_id: i32,
    entries: &[Entry],
    other_blockers: impl Fn(i32) -> Vec<i32>,
) -> Verdict {
    let waits =
        entries.iter().filter_map(|one| Some((one.owner.process_id, one.waiting.as_ref()?)));
    let waits: BTreeMap<i32, &Waiting> = waits.filter(|(_, wait)| !wait.is_optional).collect();
    let Some(own) = waits.get(&process_id) else { return Verdict::NoCycle };
    let blockers = |process_id, with_queues: bool| match waits.get(&process_id) {
        Some(wait) if with_queues => [&wait.holders[..], &wait.ahead].concat(),
        Some(wait) => wait.holders.clone(),
        None => other_blockers(process_id),
    };
    if let Some(cycle) = shortest_cycle(process_id, |one| blockers(one, false)) {
        let members = || cycle.iter().filter_map(|member| Some((*member, *waits.get(member)?)));
        let closed_at = members().map(|(_, wait)| wait.since).max().unwrap_or_default();
        let first = members()
            .min_by_key(|(member, wait)| (wait.check_at < closed_at, wait.check_at, *member));
        return Verdict::Deadlock { victim: first.map_or(process_id, |(member, _)| member), cycle };
    }
    match !own.ahead.is_empty() && shortest_cycle(process_id, |one| blockers(one, true)).is_some() {
        true => Verdict::Overtake,
        false => Verdict::NoCycle,
    }
}

fn shortest_cycle(start: i32, blockers: impl Fn(i32) -> Vec<i32>) -> Option<Vec<i32>> {
    let (mut open, mut reached_from) = (VecDeque::from([start]), BTreeMap::new());
    while let Some(waiter) = open.pop_front() {
        for blocker in blockers(waiter) {
            if blocker == start {
                let back =
                    std::iter::successors(Some(waiter), |one| reached_from.get(one).copied());
                let mut cycle: Vec<i32> = back.collect();
                cycle.reverse();
                return Some(cycle);
            }
            reached_from.entry(blocker).or_insert_with(|| {
                open.push_back(blocker);
                waiter
            });
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Mode, Owner};

    fn waits(process_id: i32, since: i64, holders: &[i32], ahead: &[i32]) -> Entry {
        let (holders, ahead) = (holders.to_vec(), ahead.to_vec());
        Entry {
            owner: Owner { process_id, nonce: 0, database: 5 },
            key: "key".into(),
            mode: Mode::Update,
            waiting: Some(Waiting {
                since,
                check_at: since + 10,
                is_optional: false,
                holders,
                ahead,
            }),
        }
    }

    fn none(_: i32) -> Vec<i32> {
        Vec::new()
    }

    #[test]
    fn all_members_choose_the_first_to_check_after_the_cycle_closed() {
        let entries = [
            waits(1, 0, &[2], &[]),
            waits(2, 15, &[3], &[]),
            waits(3, 20, &[1], &[]),
            waits(4, 0, &[1], &[]),
        ];
        assert_eq!(check(1, &entries, none), Verdict::Deadlock { cycle: vec![1, 2, 3], victim: 2 });
        assert_eq!(check(3, &entries, none), Verdict::Deadlock { cycle: vec![3, 1, 2], victim: 2 });
        assert_eq!(check(4, &entries, none), Verdict::NoCycle);
    }

    #[test]
    fn a_cycle_may_pass_through_an_advisory_lock() {
        let verdict = check(1, &[waits(1, 0, &[2], &[])], |_| vec![1]);
        assert_eq!(verdict, Verdict::Deadlock { cycle: vec![1, 2], victim: 1 });
    }

    #[test]
    fn a_cycle_through_a_queue_has_no_victim() {
        let entries = [waits(1, 0, &[3], &[]), waits(2, 0, &[1], &[]), waits(3, 0, &[], &[2])];
        assert_eq!(check(3, &entries, none), Verdict::Overtake);
        assert_eq!(check(1, &entries, none), Verdict::NoCycle);
    }
}
