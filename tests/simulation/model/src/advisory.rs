//! Model check of an advisory lock that is stored as one row for each owner. Every interleaving is
//! explored.
//!
//! The lock, its conflict classes and the conflict matrix are the production code. A session changes
//! its row in two steps: it reads all rows, and it commits. Commits are atomic here; the rest of this
//! crate checks that they really are.

use std::collections::BTreeMap;

use adjudicator::classes::{Relation, relation};
use locks::advisory::{Mode, ReentrantLock, Scope, Waiter};
use protocol::transaction::ConflictClass;

type Lock = ReentrantLock<usize>;

/// A deliberate bug: one rule of the protocol that the model changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    /// A shared grant is not checked for conflicts.
    UncheckedSharedGrant,
    /// Only an owner's first grant is checked, and not a change from shared to exclusive.
    UncheckedUpgrade,
    /// Every change conflicts with every other, as if the lock had one row.
    OneRow,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Violation {
    /// Two sessions hold the lock in conflicting modes.
    NoExclusion,
    /// A commit that grants nothing was refused, or any commit although all requests are shared.
    NeedlessRefusal,
    /// Sessions wait forever.
    Stuck,
}

/// A change of one session's row that is not committed yet.
#[derive(Clone)]
struct Change {
    row: Lock,
    class: Option<ConflictClass>,
    is_grant: bool,
    /// The number of checked commits in its snapshot.
    snapshot: usize,
}

#[derive(Clone, Default)]
struct Session {
    grants: usize,
    change: Option<Change>,
    was_overtaken: bool,
    is_done: bool,
}

#[derive(Clone, Default)]
struct State {
    rows: BTreeMap<usize, Lock>,
    /// The classes in which commits have checked the lock's grant key.
    history: Vec<ConflictClass>,
    sessions: Vec<Session>,
}

impl State {
    fn lock(&self) -> Lock {
        let mut lock = Lock::default();
        lock.append(self.rows.values());
        lock
    }
}

pub struct Model {
    /// The modes that each session requests in turn, before it releases them all.
    pub plans: Vec<&'static [Mode]>,
    pub mutation: Option<Mutation>,
}

impl Model {
    /// Returns the number of complete interleavings, or the first violation.
    pub fn check(&self) -> Result<u64, Violation> {
        let sessions = vec![Session::default(); self.plans.len()];
        self.explore(&State { sessions, ..State::default() })
    }

    fn explore(&self, state: &State) -> Result<u64, Violation> {
        let mut runs = u64::from(state.sessions.iter().all(|session| session.is_done));
        for owner in (0..self.plans.len()).filter(|owner| !state.sessions[*owner].is_done) {
            let mut next = state.clone();
            match next.sessions[owner].change.take() {
                Some(change) => self.commit(&mut next, owner, change)?,
                None => match self.prepare(state, owner) {
                    Some(change) => next.sessions[owner].change = Some(change),
                    None => continue,
                },
            }
            runs += self.explore(&next)?;
        }
        if runs == 0 { Err(Violation::Stuck) } else { Ok(runs) }
    }

    /// The next change of a session's row; `None` if the session has to wait.
    fn prepare(&self, state: &State, owner: usize) -> Option<Change> {
        let (session, mut lock, mut is_grant) = (&state.sessions[owner], state.lock(), false);
        match self.plans[owner].get(session.grants).copied() {
            Some(mode) => {
                let must_queue = session.was_overtaken && lock.waiter(owner).is_none();
                is_grant = !must_queue && lock.try_acquire(owner, mode, Scope::Transaction);
                if !is_grant {
                    lock.enqueue_last(Waiter { owner, mode, since: 0 });
                }
            }
            None => lock.release_scopes(owner, &[Scope::Transaction]),
        }
        let before = state.rows.get(&owner).cloned().unwrap_or_default();
        let row = lock.by_owner().remove(&owner).unwrap_or_default();
        let class = row.grant_class(&before);
        let class = match self.mutation {
            None => class,
            Some(Mutation::UncheckedSharedGrant) => {
                class.filter(|class| *class != ConflictClass::KeyShare)
            }
            Some(Mutation::UncheckedUpgrade) => class.filter(|_| !before.is_held_by(owner)),
            Some(Mutation::OneRow) => Some(ConflictClass::Exclusive),
        };
        (row != before).then_some(Change { row, class, is_grant, snapshot: state.history.len() })
    }

    fn commit(&self, state: &mut State, owner: usize, change: Change) -> Result<(), Violation> {
        let session = &mut state.sessions[owner];
        let since = &state.history[change.snapshot..];
        let conflicts =
            |mine| since.iter().any(|other| relation(mine, *other) == Relation::Conflict);
        if change.class.is_some_and(conflicts) {
            session.was_overtaken = true;
            let has_exclusive = self.plans.iter().any(|plan| plan.contains(&Mode::Exclusive));
            let is_needed = change.is_grant && has_exclusive;
            return if is_needed { Ok(()) } else { Err(Violation::NeedlessRefusal) };
        }
        session.grants += usize::from(change.is_grant);
        session.was_overtaken = false;
        session.is_done = change.row.is_unused();
        state.history.extend(change.class);
        state.rows.insert(owner, change.row);
        let lock = state.lock();
        let holders = lock.holders();
        let mut exclusive = holders.iter().filter(|held| held.mode == Mode::Exclusive);
        match exclusive.any(|held| holders.iter().any(|other| other.owner != held.owner)) {
            true => Err(Violation::NoExclusion),
            false => Ok(()),
        }
    }
}
