//! Model check of the rows and keys with which advisory locks are committed. Every interleaving is
//! explored.
//!
//! Each session tries the lock once, and releases it if it got it. A change has two steps: it reads the
//! rows, and it commits the writes of [`LockRows::writes`] unless their keys have a conflict.

use commit::claim::classes_conflict;
use locks::advisory::Mode::{self, Exclusive, Shared};

use super::*;

const NAME: LockName = LockName { database: 5, class: 3, object: 7, part: 1 };

/// A deliberate bug in the keys that a grant checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mutation {
    /// The grant key is not checked, which leaves the owner's row.
    SkipGrantKey,
    /// A grant of either mode conflicts with every other grant.
    ExclusiveGrantKey,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Violation {
    /// Two sessions hold the lock in conflicting modes.
    NoExclusion,
    /// The rows lack a holder, or have one that has released the lock.
    WrongHolders,
    /// A try has failed, although all sessions request the shared mode.
    NeedlessFailure,
}

#[derive(Clone, Default)]
struct Session {
    /// The writes that are not committed yet, and the number of commits in their snapshot.
    change: Option<(Vec<Write>, usize)>,
    is_holder: bool,
    is_done: bool,
}

#[derive(Clone, Default)]
struct State {
    table: BTreeMap<Bytes, Bytes>,
    commits: Vec<Vec<Write>>,
    sessions: Vec<Session>,
}

impl State {
    fn rows(&self) -> LockRows {
        let mut rows = LockRows::default();
        for (key, value) in &self.table {
            rows.add(key, value).expect("written by the test");
        }
        rows
    }
}

fn owner(session: usize) -> LockOwner {
    LockOwner { node: session as u32, epoch: 1, process_id: 9 }
}

struct Model<'a> {
    modes: &'a [Mode],
    mutation: Option<Mutation>,
}

impl Model<'_> {
    fn explore(&self, state: &State) -> Result<u64, Violation> {
        let mut runs = u64::from(state.sessions.iter().all(|session| session.is_done));
        for session in (0..self.modes.len()).filter(|one| !state.sessions[*one].is_done) {
            let mut next = state.clone();
            match next.sessions[session].change.take() {
                Some((writes, snapshot)) => self.commit(&mut next, session, writes, snapshot)?,
                None => self.prepare(&mut next, session)?,
            }
            runs += self.explore(&next)?;
        }
        Ok(runs)
    }

    fn prepare(&self, state: &mut State, session: usize) -> Result<(), Violation> {
        let mode = self.modes[session];
        let rows = state.rows();
        let mut lock = rows.lock(|_| true);
        if state.sessions[session].is_holder {
            lock.release_scopes(owner(session), &[Scope::Session]);
        } else if !lock.try_acquire(owner(session), mode, Scope::Session) {
            return self.fail(state, session);
        }
        let mut writes = rows.writes(NAME, &lock);
        match self.mutation {
            Some(Mutation::SkipGrantKey) => writes.retain(|one| one.key != grant_key(NAME)),
            Some(Mutation::ExclusiveGrantKey) => {
                let grants = writes.iter_mut().filter(|one| one.key == grant_key(NAME));
                grants.for_each(|one| one.class = Some(ConflictClass::Exclusive));
            }
            None => {}
        }
        state.sessions[session].change = Some((writes, state.commits.len()));
        Ok(())
    }

    fn fail(&self, state: &mut State, session: usize) -> Result<(), Violation> {
        state.sessions[session].is_done = true;
        let has_exclusive = self.modes.contains(&Exclusive);
        if has_exclusive { Ok(()) } else { Err(Violation::NeedlessFailure) }
    }

    fn commit(
        &self,
        state: &mut State,
        session: usize,
        writes: Vec<Write>,
        snapshot: usize,
    ) -> Result<(), Violation> {
        let conflicts = |mine: &&Write| {
            let others = state.commits[snapshot..].iter().flatten();
            let mut classes = others.filter(|one| one.key == mine.key).filter_map(|one| one.class);
            mine.class.is_some_and(|class| classes.any(|other| classes_conflict(class, other)))
        };
        let refused = Vec::from_iter(writes.iter().filter(conflicts).map(|one| one.key.clone()));
        if !refused.is_empty() {
            let is_overtaken = refused.contains(&grant_key(NAME));
            let fails = is_overtaken && !state.sessions[session].is_holder;
            return if fails { self.fail(state, session) } else { Ok(()) };
        }
        for Write { key, value, .. } in writes.clone() {
            match value {
                Some(value) => state.table.insert(key, value),
                None => state.table.remove(&key),
            };
        }
        state.commits.push(writes);
        let one = &mut state.sessions[session];
        (one.is_done, one.is_holder) = (one.is_holder, !one.is_holder);
        self.check_holders(state)
    }

    fn check_holders(&self, state: &State) -> Result<(), Violation> {
        let (lock, all) = (state.rows().lock(|_| true), 0..self.modes.len());
        let holders = Vec::from_iter(all.clone().filter(|one| state.sessions[*one].is_holder));
        if holders.len() > 1 && holders.iter().any(|one| self.modes[*one] == Exclusive) {
            return Err(Violation::NoExclusion);
        }
        match all.filter(|one| lock.is_held_by(owner(*one))).eq(holders) {
            true => Ok(()),
            false => Err(Violation::WrongHolders),
        }
    }
}

/// Returns the number of complete interleavings, or the first violation. The first
/// `combined_holders` sessions begin with the lock, in the combined row.
fn check(
    modes: &[Mode],
    combined_holders: usize,
    mutation: Option<Mutation>,
) -> Result<u64, Violation> {
    let mut state = State { sessions: vec![Session::default(); modes.len()], ..State::default() };
    let mut combined = Lock::default();
    for (session, mode) in modes.iter().enumerate().take(combined_holders) {
        assert!(combined.try_acquire(owner(session), *mode, Scope::Session));
        state.sessions[session].is_holder = true;
    }
    let Write { key, value, .. } = write(lock_key(NAME), &combined, None);
    state.table.extend(value.map(|value| (key, value)));
    Model { modes, mutation }.explore(&state)
}

#[test]
fn advisory_lock_rows_exclude_in_all_interleavings() {
    for (modes, combined_holders) in [
        (&[Shared, Shared][..], 0),
        (&[Exclusive, Exclusive], 0),
        (&[Shared, Shared, Exclusive], 0),
        (&[Exclusive, Shared, Exclusive], 1),
        (&[Shared, Shared, Exclusive], 1),
        (&[Shared, Shared, Shared], 2),
        (&[Shared, Shared, Exclusive], 2),
    ] {
        let result = check(modes, combined_holders, None);
        assert!(result.is_ok_and(|runs| runs > 1), "{modes:?}, {combined_holders}: {result:?}");
    }
}

#[test]
fn advisory_lock_model_detects_each_wrong_key() {
    for (mutation, other, violation) in [
        (Mutation::SkipGrantKey, Exclusive, Violation::NoExclusion),
        (Mutation::ExclusiveGrantKey, Shared, Violation::NeedlessFailure),
    ] {
        assert_eq!(check(&[Shared, other], 0, Some(mutation)), Err(violation), "{mutation:?}");
    }
}
