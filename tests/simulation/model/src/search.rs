//! The two search strategies: exhaustive breadth-first search, and random walks.

use std::collections::{HashMap, VecDeque};

use crate::properties::{Violation, check};
use crate::world::{Action, World};

/// The result of a search.
#[derive(Clone, Debug)]
pub struct Report {
    /// The number of distinct states that the search reached.
    pub states: usize,
    /// The number of state transitions explored, including those that led to a state seen before.
    pub steps: usize,
    /// Whether every reachable state was explored.
    pub exhausted: bool,
    pub found: Option<(Violation, Vec<Action>)>,
}

impl Report {
    /// The counterexample as text.
    pub fn trace(&self) -> String {
        match &self.found {
            None => "no violation".to_owned(),
            Some((violation, path)) => {
                let steps: Vec<String> =
                    path.iter().map(|action| format!("  {action:?}")).collect();
                format!("{violation}\n{}", steps.join("\n"))
            }
        }
    }
}

/// Explores the states reachable from `start`, up to `max_states` distinct ones.
pub fn explore(start: &World, max_states: usize) -> Report {
    let mut parents: HashMap<u128, Option<(u128, Action)>> = HashMap::new();
    let mut frontier = VecDeque::new();
    let mut steps = 0;
    let mut actions = Vec::new();
    parents.insert(start.fingerprint(), None);
    frontier.push_back((start.clone(), start.fingerprint()));
    while let Some((world, fingerprint)) = frontier.pop_front() {
        actions.clear();
        world.actions(&mut actions);
        for action in &actions {
            let mut next = world.clone();
            steps += 1;
            if !next.perform(action) {
                continue;
            }
            let reached = next.fingerprint();
            if parents.contains_key(&reached) {
                continue;
            }
            parents.insert(reached, Some((fingerprint, action.clone())));
            if let Err(violation) = check(&next) {
                let path = path(&parents, reached);
                let found = Some((violation, path));
                return Report { states: parents.len(), steps, exhausted: false, found };
            }
            if parents.len() >= max_states {
                return Report { states: parents.len(), steps, exhausted: false, found: None };
            }
            frontier.push_back((next, reached));
        }
    }
    Report { states: parents.len(), steps, exhausted: true, found: None }
}

fn path(parents: &HashMap<u128, Option<(u128, Action)>>, mut at: u128) -> Vec<Action> {
    let mut path = Vec::new();
    while let Some(Some((parent, action))) = parents.get(&at) {
        path.push(action.clone());
        at = *parent;
    }
    path.reverse();
    path
}

/// A xorshift generator, so that a seed always gives the same walk.
struct Random(u64);

impl Random {
    fn next(&mut self, below: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0.wrapping_mul(0x2545_F491_4F6C_DD1D) >> 33) as usize % below
    }
}

/// One random walk of at most `length` steps.
pub fn walk(start: &World, seed: u64, length: usize) -> Report {
    let mut random = Random(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1);
    for _ in 0..4 {
        random.next(2);
    }
    let mut world = start.clone();
    let mut path = Vec::new();
    let mut actions = Vec::new();
    for _ in 0..length {
        actions.clear();
        world.actions(&mut actions);
        if actions.is_empty() {
            break;
        }
        // Prefer ordinary steps, or most walks would consist only of faults.
        let mut action = &actions[random.next(actions.len())];
        for _ in 0..2 {
            if !is_fault(action) {
                break;
            }
            action = &actions[random.next(actions.len())];
        }
        world.perform(action);
        path.push(action.clone());
        if let Err(violation) = check(&world) {
            let steps = path.len();
            return Report {
                states: steps,
                steps,
                exhausted: false,
                found: Some((violation, path)),
            };
        }
    }
    Report { states: path.len(), steps: path.len(), exhausted: false, found: None }
}

fn is_fault(action: &Action) -> bool {
    !matches!(
        action,
        Action::Deliver { is_duplicated: false, .. }
            | Action::Accept { .. }
            | Action::Result { .. }
    )
}
