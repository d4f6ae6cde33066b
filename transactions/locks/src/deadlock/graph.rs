//! The wait-for graph. Its edges lead through the locks, so its size is linear in the waiters.

use std::cell::RefCell;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::{Member, shortest_cycle};
use crate::message::{Owner, Queue, Queued};
use crate::mode::Mode;

/// A waiting session.
struct Node<'a> {
    process_id: i32,
    /// `None` for an advisory lock.
    wait: Option<(&'a Bytes, Queued)>,
    lock: usize,
    mode: Mode,
    /// How many of the lock's first waiters it must queue behind, if their modes conflict.
    behind: usize,
    is_removed: bool,
}

/// The nodes that hold or await one lock, with their modes. A holder that does not wait is in no cycle.
#[derive(Default)]
struct Lock {
    holders: Vec<(usize, Mode)>,
    waiters: Vec<(usize, Mode)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Edges {
    /// Only those to holders, among the waits that have begun by this time.
    Holders { begun_by: i64 },
    /// Also those to earlier waiters.
    All,
}

pub struct Graph<'a> {
    nodes: Vec<Node<'a>>,
    locks: Vec<Lock>,
}

impl<'a> Graph<'a> {
    pub fn new(queues: &'a [Queue], other_blockers: impl Fn(i32) -> Vec<i32>) -> Graph<'a> {
        // If two lock tables list a session, the earlier wait has ended.
        let mut latest = BTreeMap::<i32, (usize, Queued)>::new();
        for (lock, queue) in queues.iter().enumerate() {
            for wait in queue.waiters.iter().filter(|wait| !wait.is_optional) {
                let known = latest.entry(wait.owner.process_id).or_insert((lock, *wait));
                if known.1.since < wait.since {
                    *known = (lock, *wait);
                }
            }
        }
        let node = |(process_id, (lock, wait)): (i32, (usize, Queued))| Node {
            process_id,
            wait: Some((&queues[lock].key, wait)),
            lock,
            mode: wait.mode,
            behind: 0,
            is_removed: false,
        };
        let mut graph = Graph { nodes: latest.into_iter().map(node).collect(), locks: Vec::new() };
        let advisory = graph.add_advisory_waits(queues, other_blockers);
        let numbers: BTreeMap<i32, usize> =
            graph.nodes.iter().enumerate().map(|(at, node)| (node.process_id, at)).collect();
        for (number, queue) in queues.iter().enumerate() {
            // An ended session may have had the same process id.
            let find = |graph: &Graph<'_>, owner: Owner| {
                let node = *numbers.get(&owner.process_id)?;
                graph.request(node).is_none_or(|wait| wait.owner == owner).then_some(node)
            };
            let holders =
                queue.holders.iter().filter_map(|held| Some((find(&graph, held.0)?, held.1)));
            let mut lock = Lock { holders: holders.collect(), waiters: Vec::new() };
            for wait in &queue.waiters {
                let Some(node) = find(&graph, wait.owner) else { continue };
                if graph.nodes[node].lock == number && !wait.passes {
                    graph.nodes[node].behind = lock.waiters.len();
                }
                lock.waiters.push((node, wait.mode));
            }
            graph.locks.push(lock);
        }
        for blockers in advisory {
            let holders =
                blockers.iter().filter_map(|one| Some((*numbers.get(one)?, Mode::KeyWrite)));
            graph.locks.push(Lock { holders: holders.collect(), waiters: Vec::new() });
        }
        graph
    }

    /// Adds a node for each advisory wait that blocks a waiter of `queues`, directly or not. Each such
    /// wait counts as a lock of its own, after those of `queues`. Returns the holders of these locks.
    fn add_advisory_waits(
        &mut self,
        queues: &[Queue],
        other_blockers: impl Fn(i32) -> Vec<i32>,
    ) -> Vec<Vec<i32>> {
        let mut seen = BTreeSet::from_iter(self.nodes.iter().map(|node| node.process_id));
        let awaited = BTreeSet::from_iter(self.nodes.iter().map(|node| node.lock));
        let holders = awaited.into_iter().flat_map(|lock| &queues[lock].holders);
        let mut open = Vec::from_iter(holders.map(|(owner, _)| owner.process_id));
        let mut locks = Vec::new();
        while let Some(process_id) = open.pop() {
            let blockers =
                if seen.insert(process_id) { other_blockers(process_id) } else { continue };
            if !blockers.is_empty() {
                let (lock, mode) = (queues.len() + locks.len(), Mode::KeyWrite);
                let node =
                    Node { process_id, wait: None, lock, mode, behind: 0, is_removed: false };
                self.nodes.push(node);
                open.extend(&blockers);
                locks.push(blockers);
            }
        }
        locks
    }

    /// The waiting holders that may be in a cycle. A lock is ruled out, with its holders and waiters,
    /// once all the locks that it waits for are.
    pub fn suspected_holders(&self) -> Vec<usize> {
        let mut awaited = vec![0_usize; self.locks.len()];
        let mut dependents = vec![Vec::new(); self.locks.len()];
        for (number, lock) in self.locks.iter().enumerate() {
            let elsewhere =
                lock.waiters.iter().filter(|(node, _)| self.nodes[*node].lock != number);
            for (node, _) in lock.holders.iter().chain(elsewhere) {
                awaited[number] += 1;
                dependents[self.nodes[*node].lock].push(number);
            }
        }
        let mut ruled_out =
            Vec::from_iter((0..self.locks.len()).filter(|lock| awaited[*lock] == 0));
        while let Some(lock) = ruled_out.pop() {
            for &dependent in &dependents[lock] {
                awaited[dependent] -= 1;
                ruled_out.extend((awaited[dependent] == 0).then_some(dependent));
            }
        }
        let holders = self.locks.iter().flat_map(|lock| &lock.holders).map(|(node, _)| *node);
        let suspects = holders.filter(|node| awaited[self.nodes[*node].lock] > 0);
        BTreeSet::from_iter(suspects).into_iter().collect()
    }

    /// The request of a node that waits for a row or table lock.
    pub fn request(&self, node: usize) -> Option<Queued> {
        self.nodes[node].wait.map(|(_, wait)| wait)
    }

    pub fn member(&self, node: usize) -> Member {
        let Node { process_id, wait, .. } = self.nodes[node];
        Member { process_id, wait: wait.map(|(key, wait)| (key.clone(), wait)) }
    }

    pub fn remove(&mut self, node: usize) {
        self.nodes[node].is_removed = true;
    }

    pub fn let_pass(&mut self, node: usize) {
        self.nodes[node].behind = 0;
    }

    /// The other nodes among `claims` whose modes conflict with the request of `node`.
    fn conflicting(&self, node: usize, claims: &[(usize, Mode)]) -> impl Iterator<Item = usize> {
        let wanted = self.nodes[node].mode;
        let conflicting = claims.iter().filter(move |(other, mode)| {
            *other != node && mode.conflicts_with(wanted) && !self.nodes[*other].is_removed
        });
        conflicting.map(|(other, _)| *other)
    }

    fn holders_against(&self, node: usize) -> impl Iterator<Item = usize> {
        self.conflicting(node, &self.locks[self.nodes[node].lock].holders)
    }

    pub fn is_held_against(&self, node: usize, holder: usize) -> bool {
        self.holders_against(node).any(|other| other == holder)
    }

    /// A holder of the same table as `node` that has asked for a stronger mode before it, if each of
    /// the two blocks the other.
    pub fn earlier_upgrader(&self, node: usize) -> Option<usize> {
        let (key, own) = self.nodes[node].wait.filter(|(_, wait)| wait.mode.is_for_table())?;
        self.holders_against(node).find(|other| {
            self.nodes[*other].wait.is_some_and(|(other_key, wait)| {
                other_key == key && (wait.since, wait.owner) < (own.since, own.owner)
            }) && self.is_held_against(*other, node)
        })
    }

    /// The shortest cycle through `start`, which comes first.
    pub fn cycle(&self, start: usize, edges: Edges) -> Option<Vec<usize>> {
        if self.nodes[start].is_removed {
            return None;
        }
        let has_begun = |node: &usize| match edges {
            Edges::Holders { begun_by } => {
                self.request(*node).is_none_or(|one| one.since <= begun_by)
            }
            Edges::All => true,
        };
        // For each lock and mode whose holders have been reached, how many of its waiters have been too.
        // The edges of `start` do not count, because they leave out `start` itself.
        let reached = RefCell::new(BTreeMap::<(usize, Mode), usize>::new());
        shortest_cycle(start, |node| {
            let Node { lock, mode, behind, .. } = self.nodes[node];
            let end = if edges == Edges::All { behind } else { 0 };
            let known = match reached.borrow_mut().entry((lock, mode)) {
                Entry::Occupied(mut known) => Some(known.insert(end.max(*known.get()))),
                Entry::Vacant(_) if node == start => None,
                Entry::Vacant(unknown) => {
                    unknown.insert(end);
                    None
                }
            };
            let Lock { holders, waiters } = &self.locks[lock];
            let holders = self.conflicting(node, if known.is_none() { holders } else { &[] });
            let ahead = self.conflicting(node, &waiters[known.unwrap_or(0).min(end)..end]);
            Vec::from_iter(holders.chain(ahead).filter(has_begun))
        })
    }
}
