//! The advisory lock table: holders, wait queue and deadlock detection.

use std::collections::HashMap;

use catalog::AdvisoryKey;
use serde::{Deserialize, Serialize};
use types::{Oid, SqlError, SqlResult, sqlstate};

use crate::services::advisory::LockRequest;

/// Locks held at the same time.
const MAXIMUM_LOCKS: usize = 100_000;

/// A session, with the epoch of the lease that it holds its locks under.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Party {
    pub node: u32,
    pub epoch: u64,
    pub process_id: i32,
}

impl Party {
    /// Where only sessions of one node are known.
    pub fn here(process_id: i32) -> Party {
        Party { node: 0, epoch: 0, process_id }
    }
}

/// A lock's name: programs of different databases do not meet.
pub type Name = (Oid, AdvisoryKey);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    Shared,
    Exclusive,
}

impl Mode {
    pub fn conflicts(self, other: Mode) -> bool {
        self == Mode::Exclusive || other == Mode::Exclusive
    }

    pub fn word(self) -> &'static str {
        match self {
            Mode::Shared => "ShareLock",
            Mode::Exclusive => "ExclusiveLock",
        }
    }
}

/// How often a session holds a lock in one mode.
pub struct Held {
    pub party: Party,
    pub mode: Mode,
    pub word: &'static str,
    pub session: u32,
    pub transaction: u32,
}

pub struct Waiting {
    pub party: Party,
    pub name: Name,
    pub mode: Mode,
    pub word: &'static str,
    pub since: i64,
}

#[derive(Default)]
pub struct Table {
    pub held: HashMap<Name, Vec<Held>>,
    /// In the order they came.
    pub waiting: Vec<Waiting>,
}

impl Table {
    /// The sessions that keep `party` from having the lock; `ahead`: how many waiters came before it.
    pub fn blockers(&self, party: Party, name: &Name, mode: Mode, ahead: usize) -> Vec<Party> {
        let held = self.held.get(name).map_or(&[][..], Vec::as_slice);
        let own = held.iter().any(|held| held.party == party);
        let mut found: Vec<Party> = held
            .iter()
            .filter(|held| held.party != party && held.mode.conflicts(mode))
            .map(|held| held.party)
            .collect();
        // Who has it already need not queue behind others for more of it.
        if !own {
            let earlier = self.waiting.iter().take(ahead);
            found.extend(
                earlier
                    .filter(|other| other.name == *name && other.mode.conflicts(mode))
                    .map(|other| other.party),
            );
        }
        found.sort_unstable();
        found.dedup();
        found
    }

    pub fn blockers_of(&self, party: Party) -> Vec<Party> {
        match self.waiting.iter().position(|waiting| waiting.party == party) {
            Some(place) => {
                let waiting = &self.waiting[place];
                self.blockers(party, &waiting.name, waiting.mode, place)
            }
            None => Vec::new(),
        }
    }

    /// The sessions from `party` on that wait for each other in a circle.
    pub fn circle(&self, party: Party) -> Option<Vec<Party>> {
        let mut path = vec![party];
        let mut open = vec![self.blockers_of(party)];
        let mut seen = Vec::new();
        while let Some(candidates) = open.last_mut() {
            match candidates.pop() {
                Some(next) if next == party => return Some(path),
                Some(next) if seen.contains(&next) => {}
                Some(next) => {
                    seen.push(next);
                    path.push(next);
                    open.push(self.blockers_of(next));
                }
                None => {
                    open.pop();
                    path.pop();
                }
            }
        }
        None
    }

    pub fn deadlock(&self, circle: &[Party]) -> SqlError {
        let lines: Vec<String> = circle
            .iter()
            .enumerate()
            .filter_map(|(place, party)| {
                let waiting = self.waiting.iter().find(|one| one.party == *party)?;
                let (database, AdvisoryKey { class, object, part }) = waiting.name;
                let what = format!("advisory lock [{database},{class},{object},{part}]");
                Some(format!(
                    "Process {} waits for {} on {what}; blocked by process {}.",
                    party.process_id,
                    waiting.word,
                    circle[(place + 1) % circle.len()].process_id
                ))
            })
            .collect();
        SqlError::new(sqlstate::DEADLOCK_DETECTED, "deadlock detected").detail(lines.join("\n"))
    }

    pub fn hold(
        &mut self,
        party: Party,
        wanted: &LockRequest,
        for_transaction: bool,
    ) -> SqlResult<()> {
        let full = self.held.len() >= MAXIMUM_LOCKS;
        let locks = match self.held.get_mut(&wanted.name()) {
            None if full => {
                return Err(SqlError::new(sqlstate::OUT_OF_MEMORY, "out of shared memory")
                    .hint(format!("A node keeps at most {MAXIMUM_LOCKS} advisory locks.")));
            }
            Some(locks) => locks,
            None => self.held.entry(wanted.name()).or_default(),
        };
        let same = |held: &&mut Held| held.party == party && held.mode == wanted.mode;
        let counts = match locks.iter_mut().find(same) {
            Some(held) => held,
            None => {
                let LockRequest { mode, word, .. } = *wanted;
                locks.push(Held { party, mode, word, session: 0, transaction: 0 });
                locks.last_mut().expect("just put there")
            }
        };
        match for_transaction {
            true => counts.transaction += 1,
            false => counts.session += 1,
        }
        Ok(())
    }

    /// Lowers how often a session holds a lock; whether it holds less now.
    pub fn give_up(&mut self, party: Party, wanted: &LockRequest, for_transaction: bool) -> bool {
        let name = wanted.name();
        let Some(locks) = self.held.get_mut(&name) else { return false };
        let same = |held: &&mut Held| held.party == party && held.mode == wanted.mode;
        let Some(held) = locks.iter_mut().find(same) else { return false };
        let count = if for_transaction { &mut held.transaction } else { &mut held.session };
        if *count == 0 {
            return false;
        }
        *count -= 1;
        locks.retain(|held| held.session > 0 || held.transaction > 0);
        if locks.is_empty() {
            self.held.remove(&name);
        }
        true
    }
}
