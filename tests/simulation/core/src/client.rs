//! Simulated clients. Each runs one transaction at a time, from its snapshot to its reported
//! outcome.

use std::collections::BTreeMap;
use std::sync::Arc;

use adjudicator::coordinator::{Action, Coordinator, Event as CoordinatorEvent};
use bytes::Bytes;
use checkers::Status;
use checkers::durability::Reported;
use checkers::oracle::{ClientEvent, Observation};
use protocol::transaction::{Outcome, Refusal};
use protocol::{ShardId, Timestamp};

use crate::locking::Locking;
use crate::plan::{MILLI, Mutant, Rule, SECOND};
use crate::verdict::{TransactionRecord, check_snapshot};
use crate::work::{self, Intents, Kind, Step};
use crate::world::{Event, START, World};

/// A simulated client, which runs its transactions on one node.
#[derive(Debug)]
pub(crate) struct Client {
    pub node: usize,
    /// The lower bound for the next snapshot, so that a session sees its own commits.
    last_commit: Timestamp,
}

impl Client {
    pub fn new(node: usize) -> Client {
        Client { node, last_commit: Timestamp::ZERO }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Waiting for the watermark to reach the snapshot.
    Waiting,
    /// Waiting for a row lock, since this time in microseconds.
    Locking {
        since: i64,
    },
    Committing,
    /// Waiting until a commit at this timestamp may be acknowledged.
    CommitWait(Timestamp),
    Done,
}

/// The state of one simulated transaction.
#[derive(Debug)]
pub(crate) struct Transaction {
    pub client: usize,
    pub node: usize,
    pub kind: Kind,
    pub locking: Option<Box<Locking>>,
    pub tau_start: Timestamp,
    /// Set for a read-only transaction: no commit in its snapshot has a timestamp above this one.
    last_seen: Timestamp,
    pub stage: Stage,
    coordinator: Option<Coordinator>,
    timer: u32,
    pub seen: BTreeMap<u64, Bytes>,
    pub intents: Intents,
    pub reported: Reported,
    pub status: Status,
    pub invoked: u32,
    pub completed: Option<u32>,
    /// Whether this is one of the transactions that run at the end, to check that the cluster works
    /// again after the faults have stopped.
    pub is_final: bool,
    /// Whether the network has duplicated this transaction's commit request.
    pub duplicated: bool,
}

impl Transaction {
    pub fn record(&self) -> TransactionRecord<'_> {
        TransactionRecord {
            client: self.client as u32,
            kind: &self.kind,
            seen: &self.seen,
            intents: &self.intents,
            reported: self.reported,
            status: self.status,
            invoked: self.invoked,
            completed: self.completed,
        }
    }
}

impl World {
    pub(crate) fn begin(&mut self, client: usize) {
        if self.planned == 0 || !self.injects_faults && self.record.finals_begun {
            return;
        }
        let node = self.clients[client].node;
        if !self.may_begin(node) {
            return self.post(5 * MILLI, Event::Begin { client });
        }
        self.planned -= 1;
        let mut value = self.last_value;
        let kind = Kind::random(&mut self.random, &mut value);
        self.last_value = value;
        self.start(client, kind, false);
    }

    fn may_begin(&mut self, node: usize) -> bool {
        let state = &self.nodes[node];
        let ready = state.up
            && (self.plan.rule == Rule::Clock || state.replica.watermark >= state.serve_from);
        if state.up && !ready {
            self.schedule_poll(node);
        }
        ready
    }

    /// Starts the final transactions. Now that the faults have stopped, each node must be able to
    /// read all keys and to commit.
    pub(crate) fn final_reads(&mut self) {
        self.record.finals_begun = true;
        for node in 0..self.nodes.len() {
            if !self.may_begin(node) {
                self.record.finals_begun = false;
            }
        }
        if !self.record.finals_begun {
            return self.post(5 * MILLI, Event::FinalReads);
        }
        for node in 0..self.nodes.len() {
            let client = self.clients.len();
            self.clients.push(Client::new(node));
            let reads = (work::LISTS.0..=work::LISTS.1).map(|key| Step::Read { key });
            self.last_value += 1;
            let write = Step::Write { key: 110 + node as u64, value: self.last_value };
            self.record.finals_open += 3;
            self.start(client, Kind::Lists(reads.collect()), true);
            self.start(client, Kind::Registers(vec![write]), true);
            self.start(client, Kind::ReadAll { age: 0 }, true);
        }
    }

    pub(crate) fn retry_final(&mut self, client: usize, kind: Kind) {
        if self.may_begin(self.clients[client].node) {
            self.start(client, kind, true);
        } else {
            self.post(20 * MILLI, Event::RetryFinal { client, kind });
        }
    }

    fn start(&mut self, client: usize, kind: Kind, is_final: bool) {
        let node = self.clients[client].node;
        let latest = self.reading(node).latest;
        let watermark = self.nodes[node].replica.watermark;
        let past = |tau: Timestamp, ago: u64| Timestamp(tau.minus_nanos(ago).0.max(START - SECOND));
        let transaction = self.transactions.len();
        let mut tau_start = match self.plan.rule {
            Rule::Clock => latest.max(self.clients[client].last_commit),
            Rule::Watermark => watermark,
        };
        if kind == (Kind::ReadAll { age: 0 }) && self.plan.is(Mutant::CachedSnapshot) {
            tau_start = past(watermark, 100 * MILLI);
        }
        match kind {
            Kind::ReadAll { age } if age > 0 => tau_start = past(watermark, age * MILLI),
            _ => {
                let client_event =
                    ClientEvent::Began { transaction: transaction as u64, tau_start: tau_start.0 };
                self.record.client_events.push(client_event);
            }
        }
        let invoked = self.record.event();
        self.transactions.push(Transaction {
            client,
            node,
            locking: Locking::of(client, &kind),
            kind,
            tau_start,
            last_seen: Timestamp::ZERO,
            stage: Stage::Waiting,
            coordinator: None,
            timer: 0,
            seen: BTreeMap::new(),
            intents: Intents::default(),
            reported: Reported::Unknown,
            status: Status::Unknown,
            invoked,
            completed: None,
            is_final,
            duplicated: false,
        });
        self.nodes[node].active.push(transaction);
        self.nodes[node].poll_interval = MILLI;
        self.progress(node);
        self.schedule_poll(node);
    }

    /// The highest timestamp that the node is waiting for its watermark to reach, if any.
    pub(crate) fn wanted(&self, node: usize) -> Option<Timestamp> {
        let state = &self.nodes[node];
        let waiting = state.active.iter().filter_map(|transaction| {
            let one = &self.transactions[*transaction];
            match one.stage {
                Stage::Waiting => Some(one.tau_start),
                Stage::CommitWait(tau) if self.plan.rule == Rule::Watermark => Some(tau),
                _ => None,
            }
        });
        let serve = (self.plan.rule == Rule::Watermark).then_some(state.serve_from);
        waiting.chain(serve).filter(|tau| *tau > state.replica.watermark).max()
    }

    /// Resumes the node's transactions whose wait for the watermark or the clock is over.
    pub(crate) fn progress(&mut self, node: usize) {
        let mut place = 0;
        while let Some(transaction) = self.nodes[node].active.get(place).copied() {
            let watermark = self.nodes[node].replica.watermark;
            let one = &self.transactions[transaction];
            match one.stage {
                Stage::Waiting if watermark >= one.tau_start => self.read(transaction),
                Stage::CommitWait(tau) if self.may_acknowledge(node, tau) => {
                    self.acknowledge(transaction, tau)
                }
                _ => {}
            }
            if self.nodes[node].active.get(place) == Some(&transaction) {
                place += 1;
            }
        }
    }

    fn may_acknowledge(&self, node: usize, tau: Timestamp) -> bool {
        match self.plan.rule {
            _ if self.plan.is(Mutant::SkipCommitWait) => true,
            Rule::Watermark => self.nodes[node].replica.watermark >= tau,
            Rule::Clock => self.reading(node).earliest > tau,
        }
    }

    fn read(&mut self, transaction: usize) {
        if !self.step_locking(transaction) {
            return;
        }
        let one = &self.transactions[transaction];
        let (node, tau_start, client) = (one.node, one.tau_start, one.client);
        let mut seen = BTreeMap::new();
        for (first, last) in one.kind.reads() {
            let replica = &self.nodes[node].replica;
            let rows = replica.scan(&work::encode_key(first), &work::encode_key(last), tau_start);
            let rows: Vec<(u64, Bytes)> =
                rows.into_iter().map(|(key, value)| (work::decode_key(&key), value)).collect();
            let rows_decoded = rows.iter().map(|(key, value)| (*key, work::decode(*key, value)));
            let observation = Observation {
                transaction: transaction as u64,
                tau: tau_start.0,
                first,
                last,
                rows: rows_decoded.collect(),
            };
            check_snapshot(&observation, &mut self.record.faults);
            self.record.observations.push(observation);
            seen.extend(rows);
        }
        let one = &mut self.transactions[transaction];
        seen.extend(one.locking.iter().flat_map(|locking| locking.reads()));
        one.intents = one.kind.intents(&seen, &mut self.random);
        one.seen = seen;
        if one.intents.only_reads() {
            // Wait until the last commit in the snapshot is in the past on every clock. Until then,
            // that commit may not be visible on other nodes.
            one.last_seen = tau_start.min(self.nodes[node].replica.changed_at);
            let skips_wait = self.plan.is(Mutant::SkipSnapshotWait);
            one.stage = Stage::CommitWait(if skips_wait { Timestamp::ZERO } else { one.last_seen });
            return;
        }
        one.stage = Stage::Committing;
        let request = one.intents.request(transaction, tau_start, self.plan.omission());
        let nearest = (client % 2 == 0).then_some(ShardId(client as u32 % self.plan.shards));
        let mut coordinator = Coordinator::new(request, &self.map, nearest);
        let mut actions = Vec::new();
        coordinator.start(&mut actions);
        one.coordinator = Some(coordinator);
        self.act(transaction, actions);
    }

    pub(crate) fn coordinate(&mut self, transaction: usize, event: CoordinatorEvent) {
        let node = self.transactions[transaction].node;
        if !self.nodes[node].up {
            return;
        }
        let Some(coordinator) = &mut self.transactions[transaction].coordinator else { return };
        let mut actions = Vec::new();
        coordinator.step(event, &mut actions);
        self.act(transaction, actions);
    }

    pub(crate) fn coordinator_timeout(&mut self, transaction: usize, timer: u32) {
        if self.transactions[transaction].timer == timer {
            self.mark("coordinator timed out");
            self.coordinate(transaction, CoordinatorEvent::Timeout);
        }
    }

    fn act(&mut self, transaction: usize, actions: Vec<Action>) {
        let node = self.transactions[transaction].node;
        for action in actions {
            match action {
                Action::Send { to, message } => self.to_shard(node, to, Arc::new(message)),
                Action::Wait { nanos } => {
                    self.transactions[transaction].timer += 1;
                    let timer = self.transactions[transaction].timer;
                    self.post(nanos, Event::CoordinatorTimeout { transaction, timer });
                }
                Action::Done(outcome) => self.decided(transaction, outcome),
            }
        }
    }

    fn decided(&mut self, transaction: usize, outcome: Outcome) {
        let one = &mut self.transactions[transaction];
        one.coordinator = None;
        one.timer += 1;
        if one.stage != Stage::Committing {
            return;
        }
        match outcome {
            Outcome::Committed { tau_commit } => {
                one.stage = Stage::CommitWait(tau_commit);
                let node = one.node;
                self.progress(node);
                self.schedule_poll(node);
            }
            Outcome::Refused(refusal) => {
                let node = one.node;
                if let (Refusal::TooOld { floor }, Rule::Watermark) = (&refusal, self.plan.rule) {
                    // A new leader has raised the floor, the oldest snapshot that it accepts. Make
                    // this node's new transactions wait until its watermark reaches the floor.
                    let serve_from = &mut self.nodes[node].serve_from;
                    *serve_from = (*serve_from).max(*floor);
                }
                self.mark(match &refusal {
                    Refusal::Data { .. } => "refused: conflict",
                    Refusal::Fenced { .. } => "refused: fenced",
                    Refusal::TooOld { .. } => "refused: too old",
                    Refusal::KeyTooLong { .. } => "refused: key too long",
                    Refusal::ReadOnly => "refused: read only",
                    Refusal::Expired => "refused: votes expired",
                    Refusal::Unavailable { .. } | Refusal::DiskFull => "refused: unavailable",
                    Refusal::Schema { .. } => "refused: definition",
                });
                // These refusals apply to only one copy of the request. If the network duplicated
                // the request, the other copy may still commit. The coordinator keeps track of the
                // copies that it sent itself, but cannot know of a duplicate made by the network.
                //
                // Such a duplicate violates the transport's contract. Property A1 (a refused
                // transaction has not committed) therefore does not apply, and the outcome counts
                // as unknown.
                let applies_to_this_copy = matches!(
                    refusal,
                    Refusal::Unavailable { .. } | Refusal::DiskFull | Refusal::TooOld { .. }
                );
                if applies_to_this_copy && self.transactions[transaction].duplicated {
                    return self.complete(transaction, Status::Unknown, Reported::Unknown);
                }
                self.complete(transaction, Status::Failed, Reported::Refused);
            }
            Outcome::Unknown { .. } if self.plan.is(Mutant::RetryUnknown) => {
                self.send_again(transaction);
            }
            Outcome::Unknown { .. } => {
                self.mark("outcome unknown");
                self.complete(transaction, Status::Unknown, Reported::Unknown);
            }
        }
    }

    /// Implements the deliberate bug `RetryUnknown`: resubmits the transaction under a new id,
    /// although the first attempt may have committed.
    fn send_again(&mut self, transaction: usize) {
        let invoked = self.record.event();
        let one = &mut self.transactions[transaction];
        one.stage = Stage::Done;
        (one.status, one.reported, one.completed) =
            (Status::Failed, Reported::Refused, Some(invoked));
        let again = Transaction {
            kind: one.kind.clone(),
            locking: None,
            seen: one.seen.clone(),
            intents: one.intents.clone(),
            stage: Stage::Committing,
            coordinator: None,
            reported: Reported::Unknown,
            status: Status::Unknown,
            completed: None,
            timer: 0,
            invoked,
            ..*one
        };
        let index = self.transactions.len();
        let (node, tau_start) = (again.node, again.tau_start);
        let request = again.intents.request(index, tau_start, None);
        let mut coordinator = Coordinator::new(request, &self.map, None);
        let mut actions = Vec::new();
        coordinator.start(&mut actions);
        self.transactions.push(again);
        self.transactions[index].coordinator = Some(coordinator);
        let active = &mut self.nodes[node].active;
        active.retain(|other| *other != transaction);
        active.push(index);
        self.act(index, actions);
    }

    fn acknowledge(&mut self, transaction: usize, tau_commit: Timestamp) {
        let one = &self.transactions[transaction];
        let client = one.client;
        let number = transaction as u64;
        let is_current = !matches!(one.kind, Kind::ReadAll { age } if age > 0);
        if !one.intents.only_reads() {
            self.clients[client].last_commit = self.clients[client].last_commit.max(tau_commit);
            let client_event =
                ClientEvent::Acknowledged { transaction: number, tau_commit: tau_commit.0 };
            self.record.client_events.push(client_event);
            self.mark("committed");
        } else if is_current {
            // Later transactions must see what this read-only transaction saw, just as they must
            // see acknowledged writes. Record the last commit in its snapshot as acknowledged.
            let tau_commit = one.last_seen.0;
            self.record
                .client_events
                .push(ClientEvent::Acknowledged { transaction: number, tau_commit });
        }
        self.complete(
            transaction,
            Status::Committed,
            Reported::Committed { tau_commit: tau_commit.0 },
        );
    }

    pub(crate) fn complete(&mut self, transaction: usize, status: Status, reported: Reported) {
        self.release_locks(transaction, reported);
        let completed = self.record.event();
        let one = &mut self.transactions[transaction];
        one.stage = Stage::Done;
        let node = one.node;
        (one.status, one.reported, one.completed) = (status, reported, Some(completed));
        let (client, is_final, kind) = (one.client, one.is_final, one.kind.clone());
        self.nodes[node].active.retain(|other| *other != transaction);
        if is_final && status == Status::Committed {
            self.record.finals_open -= 1;
        } else if is_final {
            self.post(20 * MILLI, Event::RetryFinal { client, kind });
        } else {
            let think = self.random.below(60 * MILLI);
            self.post(think, Event::Begin { client });
        }
    }

    /// Ends a transaction without an outcome, because its node has crashed.
    pub(crate) fn abandon(&mut self, transaction: usize) {
        let one = &mut self.transactions[transaction];
        one.coordinator = None;
        one.stage = Stage::Done;
        one.timer += 1;
        let client = one.client;
        let think = self.random.below(60 * MILLI);
        self.post(think, Event::Begin { client });
    }
}
