//! Deadlock detection over the waits of all nodes.
//!
//! Each waiter runs its own check. All members of a cycle compute what PostgreSQL would do:
//!
//! | cycle | resolution |
//! | --- | --- |
//! | two holders of a table lock ask for a stronger mode | the second to ask fails, whatever its `deadlock_timeout` |
//! | every member of the cycle waits for a lock holder | the victim is the first member whose `deadlock_timeout` expires after the cycle has formed |
//! | some members wait only because they are queued behind other waiters | no victim: one of these members, chosen by `last_in_a_queue`, moves ahead in its queue |

use std::collections::{BTreeMap, VecDeque};

use crate::message::{Entry, Waiting};

#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// There is no cycle, or the `deadlock_timeout` of the waiter that would detect it has not
    /// expired yet.
    NoCycle,
    /// A cycle exists only because of the order of wait queues. The cycle is broken if `process_id`
    /// moves ahead of the earlier waiters in its queue.
    Overtake { process_id: i32 },
    /// `cycle` lists process ids, each of which waits for the next. It starts with the waiter that
    /// ran the check.
    Deadlock { cycle: Vec<i32>, victim: i32 },
}

type Waits<'a> = BTreeMap<i32, (&'a Entry, &'a Waiting)>;

/// Checks whether the wait of `process_id` is part of a deadlock. `now` is in the unit of
/// [`Waiting::since`]. `other_blockers` returns the holders of the advisory lock that a process
/// waits for.
pub fn check(
    process_id: i32,
    entries: &[Entry],
    now: i64,
    other_blockers: impl Fn(i32) -> Vec<i32>,
) -> Verdict {
    let waits =
        entries.iter().filter_map(|one| Some((one.owner.process_id, (one, one.waiting.as_ref()?))));
    let waits: Waits<'_> = waits.filter(|(_, (_, wait))| !wait.is_optional).collect();
    let Some((_, own)) = waits.get(&process_id) else { return Verdict::NoCycle };
    let blockers = |process_id, with_queues: bool| match waits.get(&process_id) {
        Some((_, wait)) if with_queues => [&wait.holders[..], &wait.ahead].concat(),
        Some((_, wait)) => wait.holders.clone(),
        None => other_blockers(process_id),
    };
    if let Some(cycle) = shortest_cycle(process_id, |one| blockers(one, false)) {
        let first = first_to_check(&cycle, &waits).filter(|_| own.check_at <= now);
        let victim = second_to_upgrade(&cycle, &waits).or(first.map(|(member, _)| member));
        return victim.map_or(Verdict::NoCycle, |victim| Verdict::Deadlock { cycle, victim });
    }
    if own.ahead.is_empty() {
        return Verdict::NoCycle;
    }
    let cycle = shortest_cycle(process_id, |one| blockers(one, true));
    let overtaker = cycle.and_then(|cycle| last_in_a_queue(cycle, &waits, now));
    overtaker.map_or(Verdict::NoCycle, |process_id| Verdict::Overtake { process_id })
}

/// Each member of a wait cycle runs a deadlock check when its `deadlock_timeout` expires. Returns
/// the member whose check is the first one due after the cycle formed, and the time of that check.
/// If all checks were due before the cycle formed, returns the member with the earliest check.
fn first_to_check(cycle: &[i32], waits: &Waits<'_>) -> Option<(i32, i64)> {
    let members = || cycle.iter().filter_map(|member| Some((*member, waits.get(member)?.1)));
    let closed_at = members().map(|(_, wait)| wait.since).max()?;
    let checks = members().map(|(member, wait)| (member, wait.check_at));
    checks.min_by_key(|(member, check_at)| (*check_at < closed_at, *check_at, *member))
}

/// If the cycle consists of two sessions that are upgrading their locks on the same table, returns
/// the one that asked later.
fn second_to_upgrade(cycle: &[i32], waits: &Waits<'_>) -> Option<i32> {
    let [one, other] = *cycle else { return None };
    let ((entry, wait), (other_entry, other_wait)) = (waits.get(&one)?, waits.get(&other)?);
    let (_, second) = (wait.since, one).max((other_wait.since, other));
    (entry.mode.is_for_table() && entry.key == other_entry.key).then_some(second)
}

/// Chooses the process that moves ahead in its lock queue to break the deadlock `cycle`. A process
/// is a candidate if it waits for the next process in the cycle only because of the queue order.
/// Going around the cycle from the process that `first_to_check` returns, the last candidate is
/// chosen.
fn last_in_a_queue(mut cycle: Vec<i32>, waits: &Waits<'_>, now: i64) -> Option<i32> {
    let is_due = |member| waits.get(member).is_some_and(|(_, wait)| wait.check_at <= now);
    if !cycle.iter().any(is_due) {
        return None;
    }
    let (first, _) = first_to_check(&cycle, waits)?;
    let start = cycle.iter().position(|member| *member == first)?;
    cycle.rotate_left(start);
    let edges = cycle.iter().zip(cycle.iter().cycle().skip(1));
    let queued = edges.filter(|(waiter, next)| {
        waits.get(*waiter).is_some_and(|(_, wait)| !wait.holders.contains(next))
    });
    queued.last().map(|(waiter, _)| *waiter)
}

/// The shortest cycle of waits through `start`, in the order in which its members wait for each
/// other.
pub fn shortest_cycle<O: Copy + Ord, B: IntoIterator<Item = O>>(
    start: O,
    blockers: impl Fn(O) -> B,
) -> Option<Vec<O>> {
    shortest_path(start, start, blockers)
}

/// The shortest path from `from` to `to` in the wait-for graph. It begins with `from`, and ends
/// with the waiter that waits directly for `to`.
pub(crate) fn shortest_path<O: Copy + Ord, B: IntoIterator<Item = O>>(
    from: O,
    to: O,
    blockers: impl Fn(O) -> B,
) -> Option<Vec<O>> {
    let (mut open, mut reached_from) = (VecDeque::from([from]), BTreeMap::new());
    while let Some(waiter) = open.pop_front() {
        for blocker in blockers(waiter) {
            if blocker == to {
                let back =
                    std::iter::successors(Some(waiter), |one| reached_from.get(one).copied());
                let mut path: Vec<O> = back.collect();
                path.reverse();
                return Some(path);
            }
            if blocker != from {
                reached_from.entry(blocker).or_insert_with(|| {
                    open.push_back(blocker);
                    waiter
                });
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Mode, Owner};

    /// A time by which the `deadlock_timeout` of every waiter has passed.
    const LATE: i64 = 1_000;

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
    fn deadlock_victim_is_first_waiter_to_time_out_after_cycle_forms() {
        let entries = [
            waits(1, 0, &[2], &[]),
            waits(2, 15, &[3], &[]),
            waits(3, 20, &[1], &[]),
            waits(4, 0, &[1], &[]),
        ];
        assert_eq!(
            check(1, &entries, LATE, none),
            Verdict::Deadlock { cycle: vec![1, 2, 3], victim: 2 }
        );
        assert_eq!(
            check(3, &entries, LATE, none),
            Verdict::Deadlock { cycle: vec![3, 1, 2], victim: 2 }
        );
        assert_eq!(check(4, &entries, LATE, none), Verdict::NoCycle);
    }

    #[test]
    fn shortest_path_search_terminates_on_a_cyclic_wait_for_graph() {
        let blockers = |owner: usize| [vec![1], vec![0, 2], vec![3], vec![]][owner].clone();
        assert_eq!(shortest_path(0, 3, blockers), Some(vec![0, 1, 2]));
        assert_eq!(shortest_path(0, 4, blockers), None);
        assert_eq!(shortest_cycle(0, blockers), Some(vec![0, 1]));
    }

    #[test]
    fn deadlock_cycle_may_pass_through_an_advisory_lock() {
        let verdict = check(1, &[waits(1, 0, &[2], &[])], LATE, |_| vec![1]);
        assert_eq!(verdict, Verdict::Deadlock { cycle: vec![1, 2], victim: 1 });
    }

    #[test]
    fn deadlock_caused_by_queue_order_has_no_victim() {
        let entries = [waits(1, 0, &[3], &[]), waits(2, 0, &[1], &[]), waits(3, 0, &[], &[2])];
        assert_eq!(check(3, &entries, LATE, none), Verdict::Overtake { process_id: 3 });
        assert_eq!(check(1, &entries, LATE, none), Verdict::NoCycle);
    }

    #[test]
    fn no_cycle_is_reported_before_deadlock_timeout() {
        let hard = [waits(1, 0, &[2], &[]), waits(2, 5, &[1], &[])];
        assert_eq!(check(1, &hard, 9, none), Verdict::NoCycle);
        let soft = [waits(1, 0, &[3], &[]), waits(2, 1, &[1], &[]), waits(3, 2, &[], &[2])];
        assert_eq!(check(3, &soft, 9, none), Verdict::NoCycle);
        assert_eq!(check(3, &soft, 10, none), Verdict::Overtake { process_id: 3 });
    }

    #[test]
    fn deadlock_checks_agree_on_which_waiter_to_move_ahead() {
        let entries = [
            waits(1, 0, &[3], &[]),
            waits(2, 1, &[4], &[]),
            waits(3, 15, &[], &[2]),
            waits(4, 30, &[], &[1]),
        ];
        for member in [3, 4] {
            assert_eq!(check(member, &entries, LATE, none), Verdict::Overtake { process_id: 3 });
        }
    }

    #[test]
    fn second_session_to_upgrade_a_table_lock_is_the_deadlock_victim_at_once() {
        let upgrade = |entry| Entry { mode: Mode::AccessExclusive, ..entry };
        let entries = [waits(2, 0, &[1], &[]), waits(1, 5, &[2], &[])].map(upgrade);
        assert_eq!(check(1, &entries, 5, none), Verdict::Deadlock { cycle: vec![1, 2], victim: 1 });
        assert_eq!(check(2, &entries, 5, none), Verdict::Deadlock { cycle: vec![2, 1], victim: 1 });
    }
}
