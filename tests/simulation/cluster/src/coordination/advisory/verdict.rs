//! Checks the record of the `advisory` workload against the lock rows in the journals.
//!
//! | fault | requires |
//! | --- | --- |
//! | K1 | a holder's snapshot has the commits of all earlier holders |
//! | K2 | the rows list no session after it was told that it is rid of the lock |
//! | K4 | no grant passes an earlier waiter; grants are prompt; each victim has a deadlock of its own |
//! | K5 | holders do not conflict, and a session commits only while it holds its locks |

use std::collections::{BTreeMap, BTreeSet};

use coordination::advisory::{Lock, LockOwner};
use locks::advisory::Mode;
use locks::deadlock::shortest_cycle;
use protocol::Timestamp;
use protocol::key::{LOCK_TABLE, PRIMARY_INDEX, prefix};
use protocol::transaction::DecidedTransaction;

use super::{Record, Stake};
use crate::clock::MILLI;
use crate::trace::Trace;

/// Without faults, most waiters ask for a free lock within this time.
const PROMPT: u64 = 250 * MILLI;

/// One wait of a session for a lock.
#[derive(Clone, Default)]
struct Wait {
    process_id: i32,
    lock: u32,
    /// The commit that queued it, and that commit's snapshot.
    queued: Timestamp,
    saw: Timestamp,
    unblocked: Option<Timestamp>,
    /// The shortest cycles through it, as sets of positions in `Replay::waits`.
    cycles: BTreeSet<BTreeSet<usize>>,
}

#[derive(Default)]
struct Replay {
    /// The epoch of each node's stored lease.
    epochs: BTreeMap<u32, u64>,
    rows: BTreeMap<u32, BTreeMap<LockOwner, Lock>>,
    waits: Vec<Wait>,
    waiting: BTreeMap<LockOwner, usize>,
    /// For each session and lock: when it was granted a mode, and the intervals in which it had a row.
    grants: BTreeMap<(i32, u32), Vec<Timestamp>>,
    listed: BTreeMap<(i32, u32), Vec<(Timestamp, Timestamp)>>,
    /// For each grant to a waiter, how long the lock had been free for it.
    delays: Vec<u64>,
    faults: Vec<String>,
}

fn number<const N: usize>(key: &[u8], at: usize) -> [u8; N] {
    key[at..at + N].try_into().expect("the length is right")
}

fn conflict(one: Mode, other: Mode) -> bool {
    one == Mode::Exclusive || other == Mode::Exclusive
}

impl Replay {
    /// The lock, without the sessions whose lease has been revoked.
    fn lock(&self, lock: u32) -> Lock {
        let has_lease = |owner: &LockOwner| self.epochs.get(&owner.node) == Some(&owner.epoch);
        let (rows, mut whole) = (self.rows.get(&lock).into_iter().flatten(), Lock::default());
        whole.append(rows.filter(|(owner, _)| has_lease(owner)).map(|(_, part)| part));
        whole
    }

    fn apply(&mut self, commit: &DecidedTransaction, trace: &Trace) {
        let (start, mut changed) = (prefix(LOCK_TABLE, PRIMARY_INDEX), Vec::new());
        for write in commit.writes.system_writes() {
            let Some(key) = write.key.strip_prefix(&start[..]) else { continue };
            match (key[0], key.len(), write.value) {
                (0, _, Some(value)) => {
                    let (epoch, _): (u64, u64) = postcard::from_bytes(value).expect("a lease");
                    self.epochs.insert(u32::from_be_bytes(number(key, 1)), epoch);
                }
                (0, _, None) => {
                    trace.mark("advisory: lease revoked");
                    self.epochs.remove(&u32::from_be_bytes(number(key, 1)));
                }
                (1, 31, value) => {
                    let owner = LockOwner {
                        node: u32::from_be_bytes(number(key, 15)),
                        epoch: u64::from_be_bytes(number(key, 19)),
                        process_id: i32::from_be_bytes(number(key, 27)),
                    };
                    let part = value.map(|value| postcard::from_bytes(value).expect("a lock"));
                    let lock = u32::from_be_bytes(number(key, 9));
                    let rows = self.rows.entry(lock).or_default();
                    let before = match part {
                        Some(part) => rows.insert(owner, part),
                        None => rows.remove(&owner),
                    };
                    changed.push((lock, owner, before.unwrap_or_default()));
                }
                _ => {}
            }
        }
        for (lock, owner, before) in &changed {
            self.note_change(commit, *lock, *owner, before);
        }
        if !changed.is_empty() {
            self.note_waits(commit.tau_commit);
        }
    }

    fn note_change(
        &mut self,
        commit: &DecidedTransaction,
        lock: u32,
        owner: LockOwner,
        before: &Lock,
    ) {
        let (tau, process_id, whole) = (commit.tau_commit, owner.process_id, self.lock(lock));
        let after = self.rows[&lock].get(&owner).cloned().unwrap_or_default();
        let listed = self.listed.entry((process_id, lock)).or_default();
        match (before.is_unused(), after.is_unused(), listed.last_mut()) {
            (true, false, _) => listed.push((tau, Timestamp::MAX)),
            (false, true, Some(last)) => last.1 = tau,
            _ => {}
        }
        let has_left = before.waiter(owner).is_some() && after.waiter(owner).is_none();
        let wait = has_left.then(|| self.waiting.remove(&owner)).flatten();
        let wait = wait.map(|place| self.waits[place].clone());
        if before.waiter(owner).is_none() && after.waiter(owner).is_some() {
            self.waiting.insert(owner, self.waits.len());
            let (queued, saw) = (tau, commit.tau_start);
            self.waits.push(Wait { process_id, lock, queued, saw, ..Wait::default() });
        }
        for own in after.holders() {
            let mut others = whole.holders().iter().filter(|other| other.owner != owner);
            if whole.is_held_by(owner) && others.any(|other| conflict(own.mode, other.mode)) {
                self.faults.push(format!("K5: at {tau}, lock {lock} is {whole:?}"));
            }
        }
        if after.holders().len() > before.holders().len() {
            self.grants.entry((process_id, lock)).or_default().push(tau);
        }
        let Some(granted) = after.holders().first().filter(|_| before.holders().is_empty()) else {
            return;
        };
        let saw = wait.as_ref().map_or(commit.tau_start, |wait| wait.saw);
        for other in whole.waiters().iter().filter(|other| conflict(other.mode, granted.mode)) {
            if self.waiting.get(&other.owner).is_some_and(|place| self.waits[*place].queued <= saw)
            {
                self.faults
                    .push(format!("K4: at {tau}, {process_id} passes {other:?} at lock {lock}"));
            }
        }
        let unblocked = wait.and_then(|wait| wait.unblocked);
        self.delays.extend(unblocked.map(|since| commit.tau_start.0.saturating_sub(since.0)));
    }

    fn note_waits(&mut self, tau: Timestamp) {
        let mut blockers = BTreeMap::new();
        for (owner, place) in &self.waiting {
            let lock = self.lock(self.waits[*place].lock);
            let unblocked = &mut self.waits[*place].unblocked;
            if lock.blockers_of(*owner).is_empty() {
                unblocked.get_or_insert(tau);
                continue;
            }
            *unblocked = None;
            // Directly or through the queue, a blocked session waits for all other holders.
            let holders = lock.holders().iter().filter(|held| held.owner != *owner);
            let waits = holders.filter_map(|held| self.waiting.get(&held.owner).copied());
            blockers.insert(*place, Vec::from_iter(waits));
        }
        for place in blockers.keys() {
            let cycle =
                shortest_cycle(*place, |one| blockers.get(&one).cloned().unwrap_or_default());
            self.waits[*place].cycles.extend(cycle.map(BTreeSet::from_iter));
        }
    }

    /// The last commit that granted a mode of the lock of `stake`.
    fn grant_of(&self, stake: &Stake) -> Option<Timestamp> {
        let (grants, by) = (self.grants.get(&(stake.process_id, stake.lock))?, stake.granted?);
        grants.iter().copied().rfind(|tau| stake.requested < *tau && *tau <= by)
    }

    fn check_stakes(&mut self, stakes: &[Stake], commits: &BTreeMap<usize, Timestamp>) {
        for (place, stake) in stakes.iter().enumerate() {
            let Stake { process_id, lock, .. } = *stake;
            let grant = self.grant_of(stake);
            if stake.granted.is_some() && grant.is_none() {
                self.faults.push(format!("K5: {process_id} got lock {lock} without a commit"));
            }
            for (earlier, at) in commits.iter().map(|(other, at)| (&stakes[*other], *at)) {
                if earlier.lock == lock
                    && stake.read_at.is_some_and(|snapshot| snapshot < at)
                    && self.grant_of(earlier) < grant
                {
                    let holder = earlier.process_id;
                    self.faults.push(format!("K1: {process_id} misses {holder} at lock {lock}"));
                }
            }
            let mut later = stakes[place + 1..].iter();
            let next = later.find(|other| (other.process_id, other.lock) == (process_id, lock));
            let until = next.map_or(Timestamp::MAX, |next| next.requested);
            let mut listed = self.listed.get(&(process_id, lock)).into_iter().flatten();
            if let Some(freed) = stake.freed
                && listed.any(|(from, to)| *from <= until && freed < *to)
            {
                self.faults.push(format!("K2: lock {lock} lists {process_id} after {freed}"));
            }
        }
    }

    fn check_victims(&mut self, victims: &[(i32, u32, Timestamp)]) {
        let mut only_cycles = BTreeSet::new();
        for &(process_id, lock, by) in victims {
            let is_own = |wait: &&Wait| (wait.process_id, wait.lock) == (process_id, lock);
            let wait = self.waits.iter().filter(is_own).rfind(|wait| wait.queued <= by);
            let cycles = wait.map(|wait| wait.cycles.clone()).unwrap_or_default();
            if cycles.is_empty() {
                self.faults.push(format!("K4: the victim {process_id} was in no deadlock"));
            } else if cycles.len() == 1 && !only_cycles.insert(cycles) {
                self.faults.push(format!("K4: {process_id} is the second victim of its deadlock"));
            }
        }
    }
}

pub fn judge(record: &Record, journals: &[DecidedTransaction], trace: &Trace) {
    let mut journals = Vec::from_iter(journals);
    journals.sort_by_key(|commit| commit.tau_commit);
    let mut writers = BTreeMap::<u128, Vec<usize>>::new();
    for (place, stake) in record.stakes.iter().enumerate() {
        for id in stake.commit.into_iter().flat_map(|id| id.attempts()) {
            writers.entry(id.0.as_u128()).or_default().push(place);
        }
    }
    let (mut replay, mut commits) = (Replay::default(), BTreeMap::new());
    for commit in journals {
        for place in writers.get(&commit.id.0.as_u128()).into_iter().flatten() {
            let Stake { process_id, lock, .. } = record.stakes[*place];
            commits.insert(*place, commit.tau_commit);
            if !replay.lock(lock).holders().iter().any(|held| held.owner.process_id == process_id) {
                replay.faults.push(format!("K5: {process_id} commits without lock {lock}"));
            }
        }
        replay.apply(commit, trace);
    }
    replay.check_stakes(&record.stakes, &commits);
    replay.check_victims(&record.victims);
    // A waiter whose request was lost asks again later.
    let (late, all) =
        (replay.delays.iter().filter(|delay| **delay > PROMPT).count(), replay.delays.len());
    if record.is_calm && !record.has_frozen && late > 3 + all / 10 {
        replay.faults.push(format!("K4: {late} of {all} waiters were woken late"));
    }
    replay.faults.into_iter().for_each(|fault| trace.fault(format!("Advisory {fault}")));
}
