//! Model check of READ COMMITTED transactions that take row locks while an optimistic transaction
//! runs. Every interleaving is explored.
//!
//! The lock table is the production code. Commits are atomic steps here; the rest of this crate
//! checks that they really are atomic. Each transaction increments its rows. An update is therefore
//! lost if a commit overwrites a version that the committing transaction has not read.

use bytes::Bytes;
use locks::{Acquire, LEASE_TICKS, LockTable, Mode, Owner, Status, Wait};
use protocol::Timestamp;

const KEYS: usize = 2;
const TABLE_BYTES: usize = 64 << 10;

/// A transaction's concurrency mode, and the keys that it increments, in order.
#[derive(Clone, Copy, Debug)]
pub enum Plan {
    Locking(&'static [usize]),
    Optimistic(&'static [usize]),
}

/// A deliberate bug: one rule of the protocol that the model leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    /// When a transaction moves to a later snapshot, it trusts its locks and does not check whether
    /// the keys that it has read have changed. It then misses any change between a read and the new
    /// snapshot.
    TrustLocks,
    /// After locking a row, the transaction reads it at the statement's older snapshot, and so can
    /// miss the commit of the lock's previous holder.
    IgnoreHorizon,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Violation {
    LostUpdate,
    /// A transaction in locking mode was aborted, although no fault occurred and no optimistic
    /// transaction committed.
    NeedlessRefusal,
    /// Transactions wait forever, although they all lock keys in the same order.
    Stuck,
}

#[derive(Clone, Default)]
struct Transaction {
    steps: usize,
    is_done: bool,
    snapshot: u64,
    /// Each key that the transaction has read, with the timestamp of the read.
    reads: Vec<(usize, u64)>,
}

#[derive(Clone)]
struct State {
    table: LockTable,
    /// The commit timestamp of each key's latest version.
    versions: [u64; KEYS],
    now: u64,
    transactions: Vec<Transaction>,
    faults_left: usize,
    is_disturbed: bool,
}

fn owner(number: usize) -> Owner {
    Owner { process_id: number as i32, nonce: 0, database: 0 }
}

pub struct Model {
    pub plans: Vec<Plan>,
    /// The number of leader changes and lease expiries allowed.
    pub faults: usize,
    pub mutation: Option<Mutation>,
}

impl Model {
    /// Checks every interleaving. Returns the number of complete interleavings, or the first
    /// violation.
    pub fn check(&self) -> Result<u64, Violation> {
        self.explore(&State {
            table: LockTable::new(TABLE_BYTES),
            versions: [0; KEYS],
            now: 0,
            transactions: vec![Transaction::default(); self.plans.len()],
            faults_left: self.faults,
            is_disturbed: false,
        })
    }

    fn explore(&self, state: &State) -> Result<u64, Violation> {
        let open: Vec<usize> =
            (0..self.plans.len()).filter(|one| !state.transactions[*one].is_done).collect();
        let mut runs = u64::from(open.is_empty());
        for number in &open {
            let mut next = state.clone();
            if self.step(&mut next, *number)? {
                runs += self.explore(&next)?;
            }
        }
        if runs == 0 {
            return Err(Violation::Stuck);
        }
        let is_holder = |one: &&usize| {
            matches!(self.plans[**one], Plan::Locking(_))
                && !state.transactions[**one].reads.is_empty()
        };
        let holders: Vec<usize> = open.iter().filter(is_holder).copied().collect();
        if state.faults_left > 0 && !holders.is_empty() {
            let faulty =
                State { faults_left: state.faults_left - 1, is_disturbed: true, ..state.clone() };
            runs +=
                self.explore(&State { table: LockTable::new(TABLE_BYTES), ..faulty.clone() })?;
            for silent in &holders {
                let mut next = faulty.clone();
                for _ in 0..LEASE_TICKS {
                    open.iter()
                        .filter(|one| *one != silent)
                        .for_each(|one| next.table.renew(owner(*one)));
                    next.table.tick(Timestamp(next.now));
                }
                runs += self.explore(&next)?;
            }
        }
        Ok(runs)
    }

    /// Runs the next step of transaction `number`. Returns `false` if the transaction has to wait.
    fn step(&self, state: &mut State, number: usize) -> Result<bool, Violation> {
        let one = &mut state.transactions[number];
        one.steps += 1;
        match self.plans[number] {
            Plan::Optimistic(keys) if one.steps == 1 => {
                one.snapshot = state.now;
                one.reads = keys.iter().map(|key| (*key, state.now)).collect();
            }
            Plan::Locking(_) if one.steps == 1 => one.snapshot = state.now,
            Plan::Locking(keys) if one.reads.len() < keys.len() => {
                let (key, sequence) = (keys[one.reads.len()], one.steps as u64);
                let (owner, keys) = (owner(number), vec![Bytes::from(vec![key as u8])]);
                let (mode, wait) = (Mode::Update, Wait::No);
                let grant = state.table.acquire(&Acquire {
                    owner,
                    sequence,
                    mode,
                    keys,
                    wait,
                    since: 0,
                    check_at: 0,
                });
                if self.mutation != Some(Mutation::IgnoreHorizon) {
                    one.snapshot = one.snapshot.max(grant.horizon.0);
                }
                one.reads.push((key, one.snapshot));
                return Ok(grant.status == Status::Granted);
            }
            Plan::Locking(keys) if one.steps == keys.len() + 2 => {
                one.snapshot = state.now;
                let holds = one.reads.iter().all(|(key, read_at)| state.versions[*key] <= *read_at);
                if !holds && self.mutation != Some(Mutation::TrustLocks) {
                    self.end(state, number, false)?;
                }
            }
            Plan::Locking(_) | Plan::Optimistic(_) => {
                let holds = one.reads.iter().all(|(key, _)| state.versions[*key] <= one.snapshot);
                self.end(state, number, holds)?;
            }
        }
        Ok(true)
    }

    fn end(&self, state: &mut State, number: usize, commits: bool) -> Result<(), Violation> {
        let (one, is_locking) =
            (&mut state.transactions[number], matches!(self.plans[number], Plan::Locking(_)));
        one.is_done = true;
        if !commits && is_locking && !state.is_disturbed {
            return Err(Violation::NeedlessRefusal);
        }
        state.now += u64::from(commits);
        state.is_disturbed |= commits && !is_locking;
        for (key, read_at) in one.reads.iter().filter(|_| commits) {
            if std::mem::replace(&mut state.versions[*key], state.now) > *read_at {
                return Err(Violation::LostUpdate);
            }
        }
        state.table.release(
            owner(number),
            0..u64::MAX,
            Timestamp(if commits { state.now } else { 0 }),
        );
        Ok(())
    }
}
