//! Deadlock detection over the waits of all nodes.
//!
//! [`search`] computes what PostgreSQL would do if each waiter checked at its `deadlock_timeout`. The
//! result depends only on the waits, so all nodes agree on it, and each acts for its own sessions.
//!
//! | cycle | resolution |
//! | --- | --- |
//! | two holders of a table lock ask for a stronger mode | the second to ask fails, whatever its `deadlock_timeout` |
//! | every member of the cycle waits for a lock holder | the victim is the first member whose `deadlock_timeout` expires after the cycle has formed |
//! | some members wait only because they are queued behind other waiters | no victim: one of these members, chosen by `last_in_a_queue`, moves ahead in its queue |
//!
//! A victim's wait is removed before the search goes on, so one victim can end several cycles.
//!
//! Upholds: K4

mod graph;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use self::graph::{Edges, Graph};
use crate::listing;
use crate::message::{Entry, Owner, Queue, Queued};
use crate::mutation::Mutation;

/// What one waiter must do to end a deadlock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resolution {
    /// The waiter, and the start of its wait.
    pub owner: Owner,
    pub since: i64,
    /// When the waiter is to act, in the unit of `since`.
    pub due_at: i64,
    pub action: Action,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// The waiter is the victim of this cycle. It comes first, and each member waits for the next.
    Fail(Vec<Member>),
    /// The waiter moves ahead of the earlier waiters in its queue.
    Overtake,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub process_id: i32,
    /// The key that the session waits for, and its request. `None` if it waits for an advisory lock.
    pub wait: Option<(Bytes, Queued)>,
}

/// Resolves all deadlocks among the waiters of `queues`. `other_blockers` returns the sessions that
/// keep a process from getting an advisory lock. Without a cycle, the time is linear in the waiters.
pub fn search(queues: &[Queue], other_blockers: impl Fn(i32) -> Vec<i32>) -> Vec<Resolution> {
    let mut graph = Graph::new(queues, other_blockers);
    // Every cycle has a member that holds a lock.
    let mut suspects = graph.suspected_holders();
    suspects.sort_by_key(|node| graph.request(*node).map(|one| (one.check_at, one.owner)));
    let mut resolutions = Vec::new();
    let mut fail = |graph: &mut Graph<'_>, cycle: Vec<usize>, wait: Queued, due_at| {
        let action = Action::Fail(cycle.iter().map(|node| graph.member(*node)).collect());
        resolutions.push(Resolution { owner: wait.owner, since: wait.since, due_at, action });
        if !Mutation::KeepVictims.is_active() {
            graph.remove(cycle[0]);
        }
    };
    for &node in &suspects {
        if let Some((wait, first)) = graph.request(node).zip(graph.earlier_upgrader(node)) {
            fail(&mut graph, vec![node, first], wait, i64::MIN);
        }
    }
    // A cycle can also form after all its members have checked, when an advisory wait closes it or
    // a request arrives late. The second pass finds those.
    for is_late in [false, true] {
        for &node in &suspects {
            let Some(wait) = graph.request(node) else { continue };
            let begun_by = if is_late { i64::MAX } else { wait.check_at };
            if let Some(cycle) = graph.cycle(node, Edges::Holders { begun_by }) {
                fail(&mut graph, cycle, wait, wait.check_at);
            }
        }
    }
    for node in suspects {
        while let Some(cycle) = graph.cycle(node, Edges::All)
            && let Some((overtaker, resolution)) = last_in_a_queue(&graph, cycle)
        {
            graph.let_pass(overtaker);
            resolutions.push(resolution);
        }
    }
    resolutions
}

/// Chooses the waiter that moves ahead in its queue to break `cycle`. A member is a candidate if it
/// waits for the next one only because of the queue order. Going around the cycle from the member whose
/// check is the first one due after the cycle formed, the last candidate is chosen.
fn last_in_a_queue(graph: &Graph<'_>, mut cycle: Vec<usize>) -> Option<(usize, Resolution)> {
    let waits =
        || cycle.iter().enumerate().filter_map(|(at, one)| Some((at, graph.request(*one)?)));
    let closed_at = waits().map(|(_, wait)| wait.since).max()?;
    let due_at = waits().map(|(_, wait)| wait.check_at).min()?;
    let (first, _) =
        waits().min_by_key(|(_, wait)| (wait.check_at < closed_at, wait.check_at, wait.owner))?;
    cycle.rotate_left(first);
    let edges = cycle.iter().zip(cycle.iter().cycle().skip(1));
    let (&overtaker, _) =
        edges.filter(|(one, next)| !graph.is_held_against(**one, **next)).last()?;
    let Queued { owner, since, .. } = graph.request(overtaker)?;
    Some((overtaker, Resolution { owner, since, due_at, action: Action::Overtake }))
}

#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// There is no cycle, or it is not time to act yet.
    NoCycle,
    /// A cycle exists only because of the order of wait queues. The cycle is broken if `process_id`
    /// moves ahead of the earlier waiters in its queue.
    Overtake { process_id: i32 },
    /// `cycle` lists process ids, each of which waits for the next. It starts with the waiter that
    /// ran the check.
    Deadlock { cycle: Vec<i32>, victim: i32 },
}

/// What [`search`] finds for `process_id` among `entries` at the time `now`.
pub fn check(
    process_id: i32,
    entries: &[Entry],
    now: i64,
    other_blockers: impl Fn(i32) -> Vec<i32>,
) -> Verdict {
    let mut queues = Vec::new();
    listing::add_entries(&mut queues, entries);
    let due = search(&queues, other_blockers).into_iter().filter(|one| one.due_at <= now);
    let mut verdicts = due.filter_map(|Resolution { owner, action, .. }| match action {
        Action::Overtake => {
            (owner.process_id == process_id).then_some(Verdict::Overtake { process_id })
        }
        Action::Fail(members) => {
            let mut cycle = Vec::from_iter(members.iter().map(|member| member.process_id));
            let own = cycle.iter().position(|member| *member == process_id)?;
            cycle.rotate_left(own);
            Some(Verdict::Deadlock { cycle, victim: owner.process_id })
        }
    });
    verdicts.next().unwrap_or(Verdict::NoCycle)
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
    use crate::{Mode, Waiting};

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
        assert_eq!(check(3, &entries, LATE, none), Verdict::Overtake { process_id: 3 });
        assert_eq!(check(4, &entries, LATE, none), Verdict::NoCycle);
    }

    /// Session 2 is in both cycles. It checks first, so its failure ends both.
    #[test]
    fn overlapping_deadlocks_share_a_victim() {
        let entries = [waits(1, 0, &[2], &[]), waits(2, 20, &[1, 3], &[]), waits(3, 25, &[2], &[])];
        let mut queues = Vec::new();
        listing::add_entries(&mut queues, &entries);
        let victims = Vec::from_iter(search(&queues, none).iter().map(|one| one.owner.process_id));
        assert_eq!(victims, [2]);
    }

    #[test]
    fn second_session_to_upgrade_a_table_lock_is_the_deadlock_victim_at_once() {
        let upgrade = |entry| Entry { mode: Mode::AccessExclusive, ..entry };
        let entries = [waits(2, 0, &[1], &[]), waits(1, 5, &[2], &[])].map(upgrade);
        assert_eq!(check(1, &entries, 5, none), Verdict::Deadlock { cycle: vec![1, 2], victim: 1 });
        assert_eq!(check(2, &entries, 5, none), Verdict::Deadlock { cycle: vec![2, 1], victim: 1 });
    }
}
