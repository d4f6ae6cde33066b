//! Model check of READ COMMITTED transactions that take row locks while an optimistic transaction
//! runs. Every interleaving is explored.
//!
//! The lock table is the production code. Commits are atomic steps here; the rest of this crate
//! checks that they really are atomic. Each transaction increments its rows. An update is therefore
//! lost if a commit overwrites a version that the committing transaction has not read.

use bytes::Bytes;
use locks::{Acquire, LEASE_TICKS, LockTable, Mode, Owner, RowLock, Status, Wait};
use protocol::{Timestamp, TransactionId};

const KEYS: usize = 2;
const TABLE_BYTES: usize = 64 << 10;

/// A transaction's concurrency mode, and the keys that it increments, in order.
#[derive(Clone, Copy, Debug)]
pub enum Plan {
    Locking(&'static [usize]),
    /// Reads all its keys, and then requests their locks together, in the opposite order. If that
    /// fails, it releases them and continues as `Locking`. Its commit releases its locks.
    Collecting(&'static [usize]),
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
    /// A transaction that has got its collected locks does not check the keys that it read before.
    SkipConfirmation,
    /// As `SkipConfirmation`, and COMMIT validates those keys only from the time of the grant.
    ValidateFromGrant,
    /// A transaction keeps the collected locks that it got before another one was busy.
    KeepPartialGrant,
    /// The locks are released when the commit is sent, instead of when it is durable.
    ReleaseBeforeCommit,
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
    /// The number of keys whose collected locks have been granted, each by a leader of its own. `None`
    /// unless the transaction still has to confirm them.
    granted: Option<usize>,
    horizon: u64,
    has_validated: bool,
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

fn commit_id(number: usize) -> TransactionId {
    TransactionId(uuid::Uuid::from_u128(number as u128))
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
            !matches!(self.plans[**one], Plan::Optimistic(_))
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
            Plan::Collecting(keys) if one.steps == 1 => {
                (one.snapshot, one.granted) = (state.now, Some(0));
                one.reads = keys.iter().map(|key| (*key, state.now)).collect();
            }
            Plan::Collecting(_) if one.granted.is_some() => self.confirm(state, number),
            Plan::Locking(keys) | Plan::Collecting(keys) if one.reads.len() < keys.len() => {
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
            Plan::Locking(_) | Plan::Collecting(_) if !one.has_validated => {
                (one.snapshot, one.has_validated) = (state.now, true);
                let least = match self.mutation {
                    Some(Mutation::ValidateFromGrant) => one.horizon,
                    _ => 0,
                };
                let holds = one
                    .reads
                    .iter()
                    .all(|(key, read_at)| state.versions[*key] <= least.max(*read_at));
                if !holds && self.mutation != Some(Mutation::TrustLocks) {
                    self.end(state, number, false)?;
                } else if matches!(self.plans[number], Plan::Collecting(_)) {
                    state.table.release_with_commit(owner(number), u64::MAX, commit_id(number));
                    if self.mutation == Some(Mutation::ReleaseBeforeCommit) {
                        state.table.committed(commit_id(number), Timestamp(state.now));
                    }
                }
            }
            Plan::Locking(_) | Plan::Collecting(_) | Plan::Optimistic(_) => {
                let holds = one.reads.iter().all(|(key, _)| state.versions[*key] <= one.snapshot);
                self.end(state, number, holds)?;
            }
        }
        Ok(true)
    }

    /// Delivers the request for the next collected lock. After the last one, checks the reads.
    fn confirm(&self, state: &mut State, number: usize) {
        let one = &mut state.transactions[number];
        let granted = one.granted.take().expect("the locks are not confirmed");
        let key = Bytes::from(vec![one.reads[one.reads.len() - 1 - granted].0 as u8]);
        let lock = RowLock { key, mode: Mode::Update, sequence: one.steps as u64, is_kept: true };
        let grant = state.table.acquire_all(owner(number), &[lock]);
        one.horizon = one.horizon.max(grant.horizon.0);
        let is_granted = grant.status == Status::Granted;
        if is_granted && granted + 1 < one.reads.len() {
            one.granted = Some(granted + 1);
            return;
        }
        one.snapshot = one.snapshot.max(one.horizon);
        let is_unchanged = |(key, read_at): &(usize, u64)| {
            !(read_at + 1..=one.snapshot).contains(&state.versions[*key])
        };
        match self.mutation {
            Some(Mutation::SkipConfirmation | Mutation::ValidateFromGrant) if is_granted => {}
            _ if is_granted && one.reads.iter().all(is_unchanged) => {}
            Some(Mutation::KeepPartialGrant) => one.reads.clear(),
            _ => {
                one.reads.clear();
                state.table.release(owner(number), 0..u64::MAX, Timestamp(one.horizon));
            }
        }
    }

    fn end(&self, state: &mut State, number: usize, commits: bool) -> Result<(), Violation> {
        let (one, is_locking) =
            (&mut state.transactions[number], !matches!(self.plans[number], Plan::Optimistic(_)));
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
        if commits {
            state.table.committed(commit_id(number), Timestamp(state.now));
        }
        state.table.release(
            owner(number),
            0..u64::MAX,
            Timestamp(if commits { state.now } else { 0 }),
        );
        Ok(())
    }
}
