//! Model check of statements that insert rows under an exclusion constraint in locking mode. Every
//! interleaving is explored.
//!
//! The lock table and its announcements are the production code. A statement first searches for all its
//! rows, and then announces them with one request. Unless that confirms the searches, it starts again,
//! and announces each row before its search. COMMIT repeats the searches, and is atomic here.

use bytes::Bytes;
use locks::{Acquire, LockTable, Mode, Owner, RowLock, Status, Wait, announcement};
use protocol::Timestamp;

const TABLE_BYTES: usize = 4 << 10;

/// Two rows conflict if they are in one group and their slots are equal or adjacent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row {
    pub group: u8,
    pub slot: u8,
}

impl Row {
    fn conflicts_with(self, other: Row) -> bool {
        self.group == other.group && self.slot.abs_diff(other.slot) <= 1
    }

    fn key(self, session: usize) -> Bytes {
        announcement::key(&[self.group], &[self.slot, session as u8])
    }

    fn of_key(key: &Bytes) -> Row {
        let (group, row) = announcement::parts(key).expect("only announcements are locked");
        Row { group: group[0], slot: row[0] }
    }
}

/// A deliberate bug: one rule of the protocol that the model leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    /// The request takes the announcements like row locks, and so learns of no other session's.
    AcquireAsRowLocks,
    /// The request announces only the statement's first row.
    AnnounceFirstRow,
    /// The searches are not checked against the commits up to the grant's horizon.
    IgnoreHorizon,
    /// A statement that starts again keeps its announcements.
    KeepAnnouncements,
    /// COMMIT does not repeat the searches.
    TrustAnnouncements,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Violation {
    /// Two committed rows conflict.
    ConflictingRows,
    /// COMMIT found a conflict that the statement should have waited for, although no lock was lost.
    NeedlessRefusal,
    /// A statement started again, although no other session has a conflicting row.
    NeedlessRestart,
    /// Sessions wait forever, although they all insert in the same order.
    Stuck,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Session {
    New,
    Searched {
        snapshot: usize,
    },
    /// It has announced and searched this many rows.
    Announced(usize),
    Done,
}

#[derive(Clone)]
struct State {
    table: LockTable,
    sessions: Vec<Session>,
    /// The rows of each commit. The commit at position `n` has the timestamp `n + 1`.
    commits: Vec<&'static [Row]>,
    has_lost_locks: bool,
}

impl State {
    fn finds_conflict(&self, rows: &[Row], snapshot: usize) -> bool {
        any_conflict(rows, self.commits[..snapshot].concat())
    }

    fn end(&mut self, session: usize, tau_commit: usize) {
        self.sessions[session] = Session::Done;
        self.table.release(owner(session), 0..u64::MAX, Timestamp(tau_commit as u64));
    }
}

fn any_conflict(rows: &[Row], others: impl IntoIterator<Item = Row>) -> bool {
    others.into_iter().any(|other| rows.iter().any(|row| row.conflicts_with(other)))
}

fn owner(session: usize) -> Owner {
    Owner { process_id: session as i32, nonce: 0, database: 0 }
}

pub struct Model {
    /// The rows of each session's statement.
    pub statements: Vec<&'static [Row]>,
    /// Whether a failover may empty the lock table once.
    pub may_lose_locks: bool,
    pub mutation: Option<Mutation>,
}

impl Model {
    /// Returns the number of complete interleavings, or the first violation.
    pub fn check(&self) -> Result<u64, Violation> {
        self.explore(&State {
            table: LockTable::new(TABLE_BYTES),
            sessions: vec![Session::New; self.statements.len()],
            commits: Vec::new(),
            has_lost_locks: false,
        })
    }

    fn explore(&self, state: &State) -> Result<u64, Violation> {
        let mut runs = u64::from(state.sessions.iter().all(|one| *one == Session::Done));
        for session in 0..self.statements.len() {
            let mut next = state.clone();
            self.step(&mut next, session)?;
            if next.sessions[session] != state.sessions[session] {
                runs += self.explore(&next)?;
            }
        }
        if runs == 0 {
            return Err(Violation::Stuck);
        }
        if self.may_lose_locks && !state.has_lost_locks && state.table.held_bytes() > 0 {
            let table = LockTable::new(TABLE_BYTES);
            runs += self.explore(&State { table, has_lost_locks: true, ..state.clone() })?;
        }
        Ok(runs)
    }

    /// Runs the next step of a session. Its state stays the same if it has to wait.
    fn step(&self, state: &mut State, session: usize) -> Result<(), Violation> {
        let (rows, now) = (self.statements[session], state.commits.len());
        match state.sessions[session] {
            Session::New if state.finds_conflict(rows, now) => state.end(session, 0),
            Session::New => state.sessions[session] = Session::Searched { snapshot: now },
            Session::Searched { snapshot } => self.confirm(state, session, snapshot)?,
            Session::Announced(count) if count < rows.len() => {
                let (owner, keys) = (owner(session), vec![rows[count].key(session)]);
                let (sequence, mode, wait) = (1, Mode::KeyWrite, Wait::No);
                let request = Acquire { owner, sequence, mode, keys, wait, since: 0, check_at: 0 };
                let (grant, others) = state.table.announce(&request);
                let row = &rows[count..=count];
                if any_conflict(row, others.iter().map(Row::of_key)) {
                    return Ok(());
                }
                match state.finds_conflict(row, grant.horizon.0 as usize) {
                    true => state.end(session, 0),
                    false => state.sessions[session] = Session::Announced(count + 1),
                }
            }
            Session::Announced(_) if !state.finds_conflict(rows, now) => {
                state.commits.push(rows);
                state.end(session, now + 1);
            }
            Session::Announced(_) if self.mutation == Some(Mutation::TrustAnnouncements) => {
                return Err(Violation::ConflictingRows);
            }
            Session::Announced(_) if state.has_lost_locks => state.end(session, 0),
            Session::Announced(_) => return Err(Violation::NeedlessRefusal),
            Session::Done => {}
        }
        Ok(())
    }

    /// Announces all rows of a statement that has searched for them at `snapshot`.
    fn confirm(&self, state: &mut State, session: usize, snapshot: usize) -> Result<(), Violation> {
        let rows = self.statements[session];
        let lock = |row: &Row| {
            let key = row.key(session);
            RowLock { key, mode: Mode::KeyWrite, sequence: 0, is_kept: true }
        };
        let mut locks = Vec::from_iter(rows.iter().map(lock));
        if self.mutation == Some(Mutation::AnnounceFirstRow) {
            locks.truncate(1);
        }
        let (grant, others) = match self.mutation == Some(Mutation::AcquireAsRowLocks) {
            true => (state.table.acquire_all(owner(session), &locks), Vec::new()),
            false => state.table.announce_all(owner(session), &locks),
        };
        let latest = match self.mutation == Some(Mutation::IgnoreHorizon) {
            true => snapshot,
            false => snapshot.max(grant.horizon.0 as usize),
        };
        if grant.status == Status::Granted
            && !any_conflict(rows, others.iter().map(Row::of_key))
            && !state.finds_conflict(rows, latest)
        {
            state.sessions[session] = Session::Announced(rows.len());
            return Ok(());
        }
        let mut others = self.statements.iter().enumerate().filter(|(one, _)| *one != session);
        if !others.any(|(_, other)| any_conflict(rows, other.iter().copied())) {
            return Err(Violation::NeedlessRestart);
        }
        if self.mutation != Some(Mutation::KeepAnnouncements) {
            state.table.release(owner(session), 0..1, Timestamp::ZERO);
        }
        state.sessions[session] = Session::Announced(0);
        Ok(())
    }
}
