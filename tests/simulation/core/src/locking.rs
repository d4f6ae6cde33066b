//! READ COMMITTED bank transfers that take row locks, and run concurrently with the simulation's
//! optimistic transactions.
//!
//! Each node runs the production lock table. A transfer locks one account and reads it at a
//! snapshot that includes the previous lock holder's commit, and then does the same with the second
//! account. It then takes a fresh snapshot, checks in its node's replica that both accounts are
//! unchanged at that snapshot, and commits from that snapshot. Lock messages are lost and delayed
//! like all other messages, a crash drops the node's lock table, and leases expire.

use bytes::Bytes;
use checkers::Status as Ended;
use checkers::durability::Reported;
use locks::deadlock::{self, Verdict};
use locks::{Acquire, Grant, LockTable, Mode, Owner, Status, Wait};
use protocol::Timestamp;

use crate::client::Stage;
use crate::plan::{MILLI, Mutant, Rule};
use crate::work::{self, Kind};
use crate::world::{Event, World};

const POLL: u64 = 150 * MILLI;
pub(crate) const TICK: u64 = 200 * MILLI;

pub(crate) fn new_table() -> LockTable {
    LockTable::new(1 << 20)
}

#[derive(Clone, Debug)]
pub(crate) enum LockEvent {
    Poll { transaction: usize, sequence: u64 },
    Acquire { node: usize, transaction: usize, request: Acquire },
    Granted { transaction: usize, sequence: u64, grant: Grant },
    Release { node: usize, transaction: usize, horizon: Timestamp },
    Tick,
}

/// The progress of a bank transfer that runs in locking mode.
#[derive(Debug)]
pub(crate) struct Locking {
    accounts: [u64; 2],
    /// The number of this transaction's lock requests that have been granted. It also serves as the
    /// sequence number of the next request.
    granted: u64,
    /// The accounts that were read under their locks.
    reads: Vec<(u64, Option<Bytes>)>,
}

impl Locking {
    /// Returns the initial locking state if this transaction is to run under row locks. That is the
    /// case for the transfers of every second client.
    pub fn of(client: usize, kind: &Kind) -> Option<Box<Locking>> {
        let &Kind::Transfer { from, to, .. } = kind else { return None };
        let locking = Locking { accounts: [from, to], granted: 0, reads: Vec::new() };
        (client % 2 == 1 && from != to).then(|| Box::new(locking))
    }

    pub fn reads(&self) -> impl Iterator<Item = (u64, Bytes)> {
        self.reads.iter().filter_map(|(key, value)| Some((*key, value.clone()?)))
    }
}

fn owner(transaction: usize) -> Owner {
    Owner { process_id: transaction as i32, nonce: 0, database: 0 }
}

impl World {
    /// Advances a transaction in locking mode by one step, once the watermark has reached its
    /// snapshot. Returns whether it may commit now.
    pub(crate) fn step_locking(&mut self, transaction: usize) -> bool {
        let (node, now) = (self.transactions[transaction].node, self.now);
        let fresh = match self.plan.rule {
            Rule::Clock => self.reading(node).latest,
            Rule::Watermark => self.nodes[node].replica.watermark,
        };
        let (one, replica) = (&mut self.transactions[transaction], &self.nodes[node].replica);
        let Some(locking) = &mut one.locking else { return true };
        let read = |key: u64| replica.read(&work::encode_key(key), one.tau_start);
        if locking.reads.len() == locking.accounts.len() {
            let holds = locking.reads.iter().all(|(key, value)| read(*key) == *value);
            if !holds && !self.plan.is(Mutant::TrustLocks) {
                self.mark("locks: refused by validation");
                self.complete(transaction, Ended::Failed, Reported::Refused);
                return false;
            }
            return true;
        }
        if let Some(key) = locking.accounts[..locking.granted as usize].last() {
            locking.reads.push((*key, read(*key)));
        }
        if locking.reads.len() == locking.accounts.len() {
            one.tau_start = one.tau_start.max(fresh);
            self.schedule_poll(node);
            return self.nodes[node].replica.watermark >= fresh && self.step_locking(transaction);
        }
        let sequence = locking.granted;
        one.stage = Stage::Locking { since: (now / 1_000) as i64 };
        self.post(0, Event::Lock(LockEvent::Poll { transaction, sequence }));
        false
    }

    pub(crate) fn release_locks(&mut self, transaction: usize, reported: Reported) {
        let one = &self.transactions[transaction];
        let (from, is_locking) = (one.node, one.locking.is_some());
        let horizon = match reported {
            Reported::Committed { tau_commit } => Timestamp(tau_commit),
            Reported::Unknown => self.reading(from).latest,
            Reported::Refused => Timestamp::ZERO,
        };
        if is_locking && matches!(reported, Reported::Committed { .. }) {
            self.mark("locks: committed");
        }
        for node in (0..self.nodes.len()).filter(|_| is_locking) {
            self.send(from, node, Event::Lock(LockEvent::Release { node, transaction, horizon }));
        }
    }

    /// The lock request for which the transaction is waiting. `None` if it is not waiting, or if
    /// that request's sequence number is not `sequence`.
    fn open_request(&self, transaction: usize, sequence: u64) -> Option<Acquire> {
        let one = &self.transactions[transaction];
        let Stage::Locking { since } = one.stage else { return None };
        let locking = one.locking.as_ref().filter(|locking| locking.granted == sequence)?;
        let keys = vec![work::encode_key(locking.accounts[sequence as usize])];
        let (owner, mode, wait) = (owner(transaction), Mode::Update, Wait::Queue);
        Some(Acquire {
            owner,
            sequence,
            mode,
            keys,
            wait,
            since,
            check_at: since + POLL as i64 / 1_000,
        })
    }

    pub(crate) fn lock_event(&mut self, event: LockEvent) {
        match event {
            LockEvent::Poll { transaction, sequence } => self.poll(transaction, sequence),
            LockEvent::Acquire { node, transaction, request } if self.nodes[node].up => {
                let (grant, sequence) =
                    (self.nodes[node].locks.acquire(&request), request.sequence);
                let granted = LockEvent::Granted { transaction, sequence, grant };
                self.send(node, self.transactions[transaction].node, Event::Lock(granted));
            }
            LockEvent::Acquire { .. } => {}
            LockEvent::Granted { transaction, sequence, grant } => {
                self.granted(transaction, sequence, grant)
            }
            LockEvent::Release { node, transaction, horizon } => {
                self.nodes[node].locks.release(owner(transaction), 0..u64::MAX, horizon);
            }
            LockEvent::Tick => self.tick_leases(),
        }
    }

    fn poll(&mut self, transaction: usize, sequence: u64) {
        let Some(request) = self.open_request(transaction, sequence) else { return };
        let waits: Vec<_> = self.nodes.iter().flat_map(|node| node.locks.list(false)).collect();
        let own = request.owner.process_id;
        if matches!(deadlock::check(own, &waits, i64::MAX, |_| Vec::new()), Verdict::Deadlock { victim, .. } if victim == own)
        {
            self.mark("locks: deadlock");
            return self.complete(transaction, Ended::Failed, Reported::Refused);
        }
        let node = self.journals[self.map.shard_of(&request.keys[0]).0 as usize].leader;
        let acquire = LockEvent::Acquire { node, transaction, request };
        self.send(self.transactions[transaction].node, node, Event::Lock(acquire));
        self.post(POLL, Event::Lock(LockEvent::Poll { transaction, sequence }));
    }

    fn granted(&mut self, transaction: usize, sequence: u64, grant: Grant) {
        if grant.status != Status::Granted {
            return self.mark("locks: waited");
        }
        if self.open_request(transaction, sequence).is_none() {
            return;
        }
        let one = &mut self.transactions[transaction];
        one.locking.iter_mut().for_each(|locking| locking.granted += 1);
        (one.stage, one.tau_start) = (Stage::Waiting, one.tau_start.max(grant.horizon));
        let node = one.node;
        self.progress(node);
        self.schedule_poll(node);
    }

    fn tick_leases(&mut self) {
        for node in self.up_nodes() {
            for from in self.up_nodes().into_iter().filter(|from| !self.cut[*from][node]) {
                for transaction in self.nodes[from].active.clone() {
                    self.nodes[node].locks.renew(owner(transaction));
                }
            }
            let now = self.reading(node).latest;
            self.nodes[node].locks.take_woken();
            if !self.nodes[node].locks.tick(now).is_empty() {
                self.mark("locks: lease expired");
            }
        }
        self.post(TICK, Event::Lock(LockEvent::Tick));
    }
}
