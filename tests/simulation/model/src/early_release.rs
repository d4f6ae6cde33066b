//! Model check of a row lock that passes to its waiter when the holder's commit is appended, before that
//! commit is durable. Every interleaving is explored.
//!
//! The lock table is the production code. Each session locks one row, increments it and commits. The
//! journal makes its entries durable in order, or as a fault loses all that are not durable yet.

use std::collections::VecDeque;

use bytes::Bytes;
use locks::{Acquire, LockTable, Mode, Owner, Status, Wait};
use protocol::{Timestamp, TransactionId};

const TABLE_BYTES: usize = 4 << 10;

/// A deliberate bug: one rule of the protocol that the model changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    /// The lock table is told of the decision, but not of its commit timestamp.
    ForgetTimestamp,
    /// The waiter reads before its storage has reached the holder's commit.
    SkipWaitForStorage,
    /// The waiter reads the holder's write from the journal's entry, which may still be lost.
    ReadAppendedWrite,
    /// The decision releases the lock even if no session waits for it.
    ReleaseWithoutWaiter,
    /// The decision releases nothing.
    KeepUntilDurable,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Violation {
    /// The row's value differs from the number of durable commits.
    WrongValue,
    /// A commit was refused, although no append was lost.
    NeedlessRefusal,
    /// A session still waits for a holder whose commit is decided.
    LateGrant,
    /// The lock is free while a write is not durable, so SKIP LOCKED would take the row and wait.
    FreeTooEarly,
    /// Sessions wait forever.
    Stuck,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Session {
    New,
    Queued,
    Granted { horizon: u64 },
    Committing { snapshot: u64, value: u64 },
    Appended,
    Done,
}

#[derive(Clone, Copy)]
struct Entry {
    session: usize,
    tau_commit: u64,
    value: u64,
}

#[derive(Clone)]
struct State {
    table: LockTable,
    sessions: Vec<Session>,
    /// The timestamp of the last decision. The adjudicator remembers it even if its append is lost.
    last_decided: u64,
    in_flight: VecDeque<Entry>,
    /// The row's value in storage, and the number of durable commits.
    value: u64,
    commits: u64,
    losses: usize,
}

impl State {
    fn watermark(&self) -> u64 {
        self.in_flight.front().map_or(self.last_decided, |entry| entry.tau_commit - 1)
    }

    fn end(&mut self, session: usize) {
        self.sessions[session] = Session::Done;
        self.table.release(owner(session), 0..u64::MAX, Timestamp::ZERO);
    }

    /// Whether a new session would get the lock at once.
    fn is_free(&self) -> bool {
        self.table.clone().acquire(&request(self.sessions.len())).status == Status::Granted
    }

    fn waiters(&self) -> usize {
        self.table.list(false).len()
    }
}

fn owner(session: usize) -> Owner {
    Owner { process_id: session as i32, nonce: 0, database: 0 }
}

fn commit_id(session: usize) -> TransactionId {
    TransactionId(uuid::Uuid::from_u128(session as u128))
}

fn request(session: usize) -> Acquire {
    let (owner, keys) = (owner(session), vec![Bytes::from_static(b"row")]);
    let (mode, wait) = (Mode::Update, Wait::Queue);
    Acquire { owner, sequence: 0, mode, keys, wait, since: 0, check_at: 0 }
}

pub struct Model {
    pub sessions: usize,
    /// How often the journal may lose its entries in flight.
    pub losses: usize,
    pub mutation: Option<Mutation>,
}

impl Model {
    /// Returns the number of complete interleavings, or the first violation.
    pub fn check(&self) -> Result<u64, Violation> {
        self.explore(&State {
            table: LockTable::new(TABLE_BYTES),
            sessions: vec![Session::New; self.sessions],
            last_decided: 0,
            in_flight: VecDeque::new(),
            value: 0,
            commits: 0,
            losses: 0,
        })
    }

    fn explore(&self, state: &State) -> Result<u64, Violation> {
        let mut runs = u64::from(state.sessions.iter().all(|one| *one == Session::Done));
        // The sessions are alike, so they begin in the order of their numbers.
        let first_new = state.sessions.iter().position(|one| *one == Session::New);
        for session in 0..first_new.map_or(self.sessions, |first| first + 1) {
            let mut next = state.clone();
            self.step(&mut next, session)?;
            if next.sessions[session] != state.sessions[session] {
                runs += self.explore(&next)?;
            }
        }
        let mut next = state.clone();
        if let Some(Entry { session, tau_commit, value }) = next.in_flight.pop_front() {
            (next.value, next.commits) = (value, next.commits + 1);
            if next.value != next.commits {
                return Err(Violation::WrongValue);
            }
            next.table.committed(commit_id(session), Timestamp(tau_commit));
            next.end(session);
            runs += self.explore(&next)?;
        }
        if state.losses < self.losses && !state.in_flight.is_empty() {
            let mut next =
                State { losses: state.losses + 1, in_flight: VecDeque::new(), ..state.clone() };
            state.in_flight.iter().for_each(|entry| next.end(entry.session));
            runs += self.explore(&next)?;
        }
        if runs == 0 { Err(Violation::Stuck) } else { Ok(runs) }
    }

    /// Runs the next step of a session. Its state stays the same if it has to wait.
    fn step(&self, state: &mut State, session: usize) -> Result<(), Violation> {
        match state.sessions[session] {
            Session::New | Session::Queued => {
                let grant = state.table.acquire(&request(session));
                state.sessions[session] = match grant.status == Status::Granted {
                    true => Session::Granted { horizon: grant.horizon.0 },
                    false => Session::Queued,
                };
            }
            Session::Granted { horizon } => {
                let (snapshot, value) = match (self.mutation, state.in_flight.back()) {
                    (Some(Mutation::ReadAppendedWrite), Some(last)) => {
                        (last.tau_commit, last.value)
                    }
                    _ => (state.watermark(), state.value),
                };
                if snapshot >= horizon || self.mutation == Some(Mutation::SkipWaitForStorage) {
                    state.sessions[session] = Session::Committing { snapshot, value: value + 1 };
                    state.table.release_with_commit(owner(session), 1, commit_id(session));
                }
            }
            Session::Committing { snapshot, .. } if snapshot < state.last_decided => {
                if state.losses == 0 {
                    return Err(Violation::NeedlessRefusal);
                }
                state.end(session);
            }
            Session::Committing { value, .. } => self.decide(state, session, value)?,
            Session::Appended | Session::Done => {}
        }
        Ok(())
    }

    fn decide(&self, state: &mut State, session: usize, value: u64) -> Result<(), Violation> {
        state.last_decided += 1;
        let (id, tau_commit, waiters) = (commit_id(session), state.last_decided, state.waiters());
        state.in_flight.push_back(Entry { session, tau_commit, value });
        state.sessions[session] = Session::Appended;
        match self.mutation {
            Some(Mutation::ForgetTimestamp) => state.table.decided(id, Timestamp::ZERO),
            Some(Mutation::ReleaseWithoutWaiter) => {
                state.table.committed(id, Timestamp(tau_commit));
            }
            Some(Mutation::KeepUntilDurable) => {}
            Some(Mutation::SkipWaitForStorage | Mutation::ReadAppendedWrite) | None => {
                state.table.decided(id, Timestamp(tau_commit));
            }
        }
        if state.waiters() != waiters.saturating_sub(1) {
            return Err(Violation::LateGrant);
        }
        if state.is_free() { Err(Violation::FreeTooEarly) } else { Ok(()) }
    }
}
