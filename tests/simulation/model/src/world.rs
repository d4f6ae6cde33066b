//! The model's state and its transitions. They simulate the environment in which the production
//! state machines run.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use adjudicator::coordinator::{Coordinator, Event};
use adjudicator::handover::Handover;
use adjudicator::{Adjudicator, Config, Input, Mutation, Output};
use protocol::adjudication::{ClosedTimestamp, PushedClosedTimestamp, ShardMessage};
use protocol::journal::{JournalEntry, JournalError, Leadership, Position};
use protocol::key::ShardMap;
use protocol::transaction::{CommitRequest, Outcome};
use protocol::{ClockReading, ShardId, Timestamp, TransactionId};

use crate::digest::Digest;

/// How many more times each fault or external event may happen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Budget {
    /// How many more times the time may advance.
    pub time: u8,
    pub crashes: u8,
    /// How many more leader changes may occur in which the old leader keeps running.
    pub stale_leaders: u8,
    pub duplicates: u8,
    /// How many more times a node's clock may jump.
    pub clocks: u8,
    pub closes: u8,
    /// How many more appends may end with an unknown result.
    pub unknown_results: u8,
    pub timeouts: u8,
    /// How many more times the crossbar may report an advance of its watermark.
    pub deliveries: u8,
    /// How many more times a leader may announce a closed timestamp without being asked.
    pub pushes: u8,
    /// How many more planned leader transfers may begin.
    pub transfers: u8,
    /// How many more commits a coordinator may acknowledge as soon as the journal delivers them to
    /// its node, without waiting for the leader's reply.
    pub acknowledgements: u8,
}

/// Selects one of a shard's adjudicators.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Which {
    Leader,
    Stale,
}

/// One state transition of the model.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    Deliver {
        message: usize,
        which: Which,
        is_duplicated: bool,
    },
    /// The oldest pending append becomes durable.
    Accept {
        shard: usize,
    },
    /// Tells the adjudicator that the result of its oldest pending append is unknown.
    ReportUnknown {
        shard: usize,
    },
    /// Discards a pending append whose result was reported as unknown, so that it never becomes
    /// durable.
    Drop {
        shard: usize,
    },
    Result {
        shard: usize,
        which: Which,
    },
    Crash {
        shard: usize,
        surviving: usize,
    },
    Depose {
        shard: usize,
        surviving: usize,
    },
    /// A leader that stepped down resumes in the same term.
    ResumeLeadership {
        shard: usize,
    },
    /// A planned leader transfer begins.
    Drain {
        shard: usize,
    },
    /// The planned transfer fails, and the old leader resumes.
    TransferFails {
        shard: usize,
    },
    /// Elects the node to which the old leader sent its conflict history during a planned leader
    /// transfer. The history may be out of date, because other events may have happened since it
    /// was sent.
    ElectSuccessor {
        shard: usize,
    },
    Time,
    Tick {
        shard: usize,
        which: Which,
    },
    Clock {
        shard: usize,
        forward: bool,
    },
    CloseTimestamp {
        shard: usize,
        which: Which,
        ahead: u64,
    },
    /// The adjudicator announces a closed timestamp without being asked. It first starts to choose
    /// its commit timestamps `lead` ahead of the clock.
    Push {
        shard: usize,
        which: Which,
        lead: u64,
    },
    ReportDelivery,
    /// The journal delivers the transaction's durable entry to the coordinator's node. This can
    /// happen before the leader knows that the entry is durable.
    AcknowledgeDelivery {
        transaction: usize,
    },
    Timeout {
        transaction: usize,
    },
}

/// The state of one adjudicator in the model.
#[derive(Clone, Debug)]
pub struct Instance {
    pub machine: Arc<Adjudicator>,
    fingerprint: u64,
    term: u64,
    leadership: Leadership,
    awaits_leadership: bool,
    is_transferring: bool,
    /// The journal appends that are not durable yet. The `bool` is `true` once the adjudicator has
    /// been told that the append's result is unknown.
    pending: Vec<(u64, Arc<JournalEntry>, bool)>,
    results: Vec<(u64, Result<Position, JournalError>)>,
}

/// One durable entry of a journal in the model.
#[derive(Clone, Debug)]
pub struct Durable {
    pub term: u64,
    pub entry: Arc<JournalEntry>,
    digest: u64,
}

impl Durable {
    fn new(term: u64, entry: Arc<JournalEntry>) -> Durable {
        let mut hasher = Digest::default();
        (term, &entry).hash(&mut hasher);
        Durable { term, entry, digest: hasher.finish() }
    }
}

#[derive(Clone, Debug)]
pub struct Shard {
    pub leader: Instance,
    pub stale_leader: Option<Instance>,
    pub journal: Vec<Durable>,
    /// The conflict history that the old leader has sent in a planned transfer, which the next
    /// leader may adopt.
    handover: Option<Arc<Handover>>,
    clock_offset: i64,
}

/// A closed timestamp that has been given to a reader, with the Raft term in which it was issued.
#[derive(Clone, Copy, Debug, Hash)]
pub struct HeldClosedTimestamp {
    pub term: u64,
    pub closed: ClosedTimestamp,
    /// The highest timestamp among the commits that were still being appended when the closed
    /// timestamp was issued. Commits up to this value may appear in the journal later, without
    /// violating the closed timestamp.
    pub in_flight_up_to: Timestamp,
}

#[derive(Clone, Debug)]
pub struct Transaction {
    pub request: Arc<CommitRequest>,
    coordinator: Coordinator,
    started: bool,
    pub reported: Option<Outcome>,
    /// The true time at which the coordinator acknowledged the commit. Only
    /// `Action::AcknowledgeDelivery` sets this field; a reply from the leader does not.
    pub acknowledged_at: Option<Timestamp>,
    /// Every outcome that any adjudicator has sent for this transaction, whether or not the client
    /// received it.
    pub replied: Vec<Outcome>,
}

#[derive(Clone, Debug)]
struct Envelope {
    hash: u64,
    to: ShardId,
    message: ShardMessage,
}

/// A deliberate bug in the environment of the state machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// A coordinator acknowledges a commit as soon as the journal delivers it.
    SkipCommitWait,
    /// A journal reports an append as durable before a quorum has it.
    AcknowledgeBeforeQuorum,
    /// A journal accepts the appends of a deposed leader.
    DeposedLeaderAppends,
}

/// One state of the model.
#[derive(Clone, Debug)]
pub struct World {
    pub shards: Vec<Shard>,
    pub transactions: Vec<Transaction>,
    pub closed_timestamps: Vec<HeldClosedTimestamp>,
    network: Vec<Arc<Envelope>>,
    time: u64,
    delivered: Timestamp,
    /// Whether the network has duplicated a coordinator's request.
    pub has_duplicate: bool,
    budget: Budget,
    clock_error: u64,
    bug: Option<Bug>,
    config: Arc<Config>,
    outputs: Vec<Output>,
}

/// `START` is the model's initial time. Each time step adds `TIME_STEP`, and a leader raises its
/// ceiling in steps of `STRIDE`.
pub const START: u64 = 100;
pub const TIME_STEP: u64 = 3;
const STRIDE: u64 = 4;

/// An adjudicator configuration with small numbers, which keeps the state space small.
pub fn config(mutation: Option<Mutation>) -> Arc<Config> {
    Arc::new(Config {
        stride_nanos: STRIDE,
        minimum_room_nanos: 1,
        max_ahead_nanos: 50,
        assumed_keep_nanos: 1_000,
        history_age_nanos: 50,
        max_keys: 64,
        max_outcomes: 64,
        mutation,
        ..Config::default()
    })
}

impl World {
    /// Creates the initial state. Every shard has a leader, whose ceiling is the current time plus
    /// `STRIDE`, the step by which a leader raises its ceiling.
    pub fn new(
        requests: &[CommitRequest],
        map: &ShardMap,
        budget: Budget,
        clock_error: u64,
        config: Arc<Config>,
    ) -> World {
        let shards = map.shards().map(|shard| Shard {
            leader: Instance::new(shard, 1, initial_leadership(), None, config.clone()),
            stale_leader: None,
            journal: vec![Durable::new(
                1,
                Arc::new(JournalEntry::Ceiling(initial_leadership().ceiling)),
            )],
            handover: None,
            clock_offset: 0,
        });
        let transactions = requests.iter().map(|request| Transaction {
            request: Arc::new(request.clone()),
            coordinator: Coordinator::new(request.clone(), map, None),
            started: false,
            reported: None,
            acknowledged_at: None,
            replied: Vec::new(),
        });
        let mut world = World {
            shards: shards.collect(),
            transactions: transactions.collect(),
            closed_timestamps: Vec::new(),
            network: Vec::new(),
            time: START,
            delivered: Timestamp(START - 10),
            has_duplicate: false,
            budget,
            clock_error,
            bug: None,
            config,
            outputs: Vec::new(),
        };
        for shard in 0..world.shards.len() {
            world.close_timestamp(shard, Which::Leader, Timestamp(START - 1));
            world.accept(shard);
            world.result(shard, Which::Leader);
        }
        world.start_due();
        world
    }

    #[must_use]
    pub fn with_bug(self, bug: Bug) -> World {
        World { bug: Some(bug), ..self }
    }

    /// Lists the actions that are enabled in this state.
    pub fn actions(&self, actions: &mut Vec<Action>) {
        for (message, envelope) in self.network.iter().enumerate() {
            for which in self.instances(envelope.to.0 as usize) {
                actions.push(Action::Deliver { message, which, is_duplicated: false });
                if self.budget.duplicates > 0 {
                    actions.push(Action::Deliver { message, which, is_duplicated: true });
                }
            }
        }
        for shard in 0..self.shards.len() {
            self.shard_actions(shard, actions);
        }
        if self.budget.time > 0 {
            actions.push(Action::Time);
        }
        if self.budget.deliveries > 0 && self.watermark() > self.delivered {
            actions.push(Action::ReportDelivery);
        }
        if self.budget.acknowledgements > 0 {
            for (transaction, one) in self.transactions.iter().enumerate() {
                if one.reported.is_none() && self.durable_at(transaction).is_some() {
                    actions.push(Action::AcknowledgeDelivery { transaction });
                }
            }
        }
        if self.budget.timeouts > 0 {
            for (transaction, one) in self.transactions.iter().enumerate() {
                if one.started && one.reported.is_none() {
                    actions.push(Action::Timeout { transaction });
                }
            }
        }
    }

    fn shard_actions(&self, shard: usize, actions: &mut Vec<Action>) {
        let state = &self.shards[shard];
        if let Some((_, _, is_unknown)) = state.leader.pending.first() {
            actions.push(Action::Accept { shard });
            if *is_unknown {
                actions.push(Action::Drop { shard });
            } else if self.budget.unknown_results > 0 {
                actions.push(Action::ReportUnknown { shard });
            }
        }
        if state.leader.awaits_leadership {
            actions.push(Action::ResumeLeadership { shard });
        }
        if state.leader.is_transferring {
            actions.push(Action::TransferFails { shard });
        } else if self.budget.transfers > 0 && state.leader.machine.is_leading() {
            actions.push(Action::Drain { shard });
        }
        if state.handover.is_some() {
            actions.push(Action::ElectSuccessor { shard });
        }
        for surviving in 0..=state.leader.pending.len() {
            if self.budget.crashes > 0 {
                actions.push(Action::Crash { shard, surviving });
            }
            if self.budget.stale_leaders > 0 && state.stale_leader.is_none() {
                actions.push(Action::Depose { shard, surviving });
            }
        }
        for which in self.instances(shard) {
            let instance = self.instance(shard, which);
            if !instance.results.is_empty() {
                actions.push(Action::Result { shard, which });
            }
            let due = instance.machine.next_wake();
            if due.is_some_and(|due| due < self.reading(shard).earliest) {
                actions.push(Action::Tick { shard, which });
            }
            if self.budget.closes > 0 {
                for ahead in [0, STRIDE / 2, STRIDE + 2] {
                    actions.push(Action::CloseTimestamp { shard, which, ahead });
                }
            }
            if self.budget.pushes > 0 {
                for lead in [0, STRIDE / 2] {
                    actions.push(Action::Push { shard, which, lead });
                }
            }
        }
        if self.budget.clocks > 0 {
            actions.push(Action::Clock { shard, forward: true });
            actions.push(Action::Clock { shard, forward: false });
        }
    }

    /// Performs the action. Returns `false` if it had no effect other than to consume a message.
    pub fn perform(&mut self, action: &Action) -> bool {
        match *action {
            Action::Deliver { message, which, is_duplicated } => {
                return self.deliver(message, which, is_duplicated);
            }
            Action::Accept { shard } => self.accept(shard),
            Action::ReportUnknown { shard } => self.report_unknown(shard),
            Action::Drop { shard } => {
                self.shards[shard].leader.pending.remove(0);
            }
            Action::Result { shard, which } => self.result(shard, which),
            Action::Crash { shard, surviving } => {
                self.budget.crashes -= 1;
                self.succeed(shard, surviving, None);
            }
            Action::Depose { shard, surviving } => {
                self.budget.stale_leaders -= 1;
                let stale_leader = self.succeed(shard, surviving, None);
                self.shards[shard].stale_leader = Some(stale_leader);
            }
            Action::ResumeLeadership { shard } => {
                self.shards[shard].leader.awaits_leadership = false;
                let leadership = self.shards[shard].leader.leadership;
                self.step(shard, Which::Leader, Input::LeadershipGained(leadership));
            }
            Action::Drain { shard } => {
                self.budget.transfers -= 1;
                self.shards[shard].leader.is_transferring = true;
                self.step(shard, Which::Leader, Input::Drain);
            }
            Action::TransferFails { shard } => {
                self.shards[shard].leader.is_transferring = false;
                self.step(shard, Which::Leader, Input::TransferEnded);
            }
            Action::ElectSuccessor { shard } => {
                let handover = self.shards[shard].handover.take();
                self.succeed(shard, 0, handover);
            }
            Action::Time => {
                self.budget.time -= 1;
                self.time += TIME_STEP;
                self.start_due();
            }
            Action::Tick { shard, which } => self.step(shard, which, Input::Tick),
            Action::Clock { shard, forward } => {
                self.budget.clocks -= 1;
                self.shards[shard].clock_offset += if forward { 4 } else { -4 };
            }
            Action::CloseTimestamp { shard, which, ahead } => {
                self.budget.closes -= 1;
                self.close_timestamp(shard, which, Timestamp(self.time + ahead));
            }
            Action::Push { shard, which, lead } => {
                self.budget.pushes -= 1;
                self.step(shard, which, Input::PushClosedTimestamp { token: 0, lead_nanos: lead });
            }
            Action::ReportDelivery => {
                self.budget.deliveries -= 1;
                self.report_delivery();
            }
            Action::AcknowledgeDelivery { transaction } => {
                return self.acknowledge_delivery(transaction);
            }
            Action::Timeout { transaction } => {
                self.budget.timeouts -= 1;
                self.coordinate(transaction, Event::Timeout);
            }
        }
        true
    }

    fn instances(&self, shard: usize) -> impl Iterator<Item = Which> + use<> {
        let stale_leader = self.shards[shard].stale_leader.is_some();
        [Some(Which::Leader), stale_leader.then_some(Which::Stale)].into_iter().flatten()
    }

    fn instance(&self, shard: usize, which: Which) -> &Instance {
        let state = &self.shards[shard];
        match (which, &state.stale_leader) {
            (Which::Stale, Some(stale_leader)) => stale_leader,
            _ => &state.leader,
        }
    }

    fn instance_mut(&mut self, shard: usize, which: Which) -> &mut Instance {
        let state = &mut self.shards[shard];
        match (which, &mut state.stale_leader) {
            (Which::Stale, Some(stale_leader)) => stale_leader,
            _ => &mut state.leader,
        }
    }

    fn reading(&self, shard: usize) -> ClockReading {
        let now = self.time.saturating_add_signed(self.shards[shard].clock_offset);
        ClockReading {
            earliest: Timestamp(now - self.clock_error),
            latest: Timestamp(now + self.clock_error),
        }
    }

    fn deliver(&mut self, message: usize, which: Which, is_duplicated: bool) -> bool {
        let envelope = self.network[message].clone();
        let shard = envelope.to.0 as usize;
        if is_duplicated {
            self.budget.duplicates -= 1;
            self.has_duplicate |= match &envelope.message {
                ShardMessage::Commit(_) => true,
                ShardMessage::Prepare(prepare) => prepare.deciding_part.is_some(),
                _ => false,
            };
        } else {
            self.network.remove(message);
        }
        let before = self.instance(shard, which).fingerprint;
        let envelopes = self.network.len();
        let replies: usize = self.transactions.iter().map(|one| one.replied.len()).sum();
        self.step(shard, which, Input::Message(envelope.message.clone()));
        self.instance(shard, which).fingerprint != before
            || self.network.len() != envelopes
            || self.transactions.iter().map(|one| one.replied.len()).sum::<usize>() != replies
    }

    /// Feeds one input and then `Input::Flush` to an adjudicator's state machine, and carries out
    /// the outputs.
    fn step(&mut self, shard: usize, which: Which, input: Input) {
        let now = self.reading(shard);
        let mut outputs = std::mem::take(&mut self.outputs);
        let instance = self.instance_mut(shard, which);
        let machine = Arc::make_mut(&mut instance.machine);
        machine.step(now, input, &mut outputs);
        machine.step(now, Input::Flush, &mut outputs);
        instance.refresh();
        for output in outputs.drain(..) {
            self.perform_output(shard, which, output);
        }
        self.outputs = outputs;
    }

    fn perform_output(&mut self, shard: usize, which: Which, output: Output) {
        match output {
            Output::Append { number, entry } => match which {
                Which::Leader if self.bug == Some(Bug::AcknowledgeBeforeQuorum) => {
                    let Shard { leader, journal, .. } = &mut self.shards[shard];
                    leader.pending.push((number, entry, true));
                    let position = Position((journal.len() + leader.pending.len()) as u64);
                    leader.results.push((number, Ok(position)));
                }
                Which::Leader => self.shards[shard].leader.pending.push((number, entry, false)),
                Which::Stale if self.bug == Some(Bug::DeposedLeaderAppends) => {
                    let term = self.instance(shard, which).term;
                    self.shards[shard].journal.push(Durable::new(term, entry));
                    let position = Position(self.shards[shard].journal.len() as u64);
                    self.instance_mut(shard, which).results.push((number, Ok(position)));
                }
                // Raft rejects appends from a deposed leader. The fencing property, F1, relies on
                // this.
                Which::Stale => {
                    let result = Err(JournalError::NotLeader { leader: None });
                    self.instance_mut(shard, which).results.push((number, result));
                }
            },
            Output::Reply { id, outcome } => self.replied(id, outcome),
            Output::Send { to, message } => self.post(to, message),
            Output::Closed { answer: Ok(closed), .. } => {
                let term = self.instance(shard, which).term;
                self.closed_timestamps.push(HeldClosedTimestamp {
                    term,
                    closed,
                    in_flight_up_to: Timestamp::ZERO,
                });
            }
            Output::Closed { answer: Err(_), .. } => {}
            Output::Pushed {
                closed: Some(PushedClosedTimestamp { closed, in_flight_up_to }),
                ..
            } => {
                let term = self.instance(shard, which).term;
                self.closed_timestamps.push(HeldClosedTimestamp { term, closed, in_flight_up_to });
            }
            Output::Pushed { closed: None, .. } => {}
            Output::Status { id, status } => {
                if let Some(transaction) = self.transaction(id) {
                    self.coordinate(transaction, Event::Status(status));
                }
            }
            Output::Handover(handover) => self.shards[shard].handover = Some(handover),
            Output::AwaitLeadership => {
                self.instance_mut(shard, which).awaits_leadership = which == Which::Leader
            }
        }
    }

    fn transaction(&self, id: TransactionId) -> Option<usize> {
        self.transactions.iter().position(|one| one.request.id == id)
    }

    fn replied(&mut self, id: TransactionId, outcome: Outcome) {
        if let Some(transaction) = self.transaction(id) {
            let replied = &mut self.transactions[transaction].replied;
            if !replied.contains(&outcome) {
                replied.push(outcome.clone());
            }
            self.coordinate(transaction, Event::Reply(outcome));
        }
    }

    fn post(&mut self, to: ShardId, message: ShardMessage) {
        let mut hasher = Digest::default();
        (to, &message).hash(&mut hasher);
        let hash = hasher.finish();
        // Do not add a message that is already in the network. Duplicate delivery is modelled by a
        // separate action.
        if self.network.iter().all(|envelope| envelope.hash != hash) {
            self.network.push(Arc::new(Envelope { hash, to, message }));
        }
    }

    fn start_due(&mut self) {
        for transaction in 0..self.transactions.len() {
            let one = &mut self.transactions[transaction];
            if !one.started && one.request.tau_start <= Timestamp(self.time) {
                one.started = true;
                let mut actions = Vec::new();
                one.coordinator.start(&mut actions);
                self.coordinated(transaction, actions);
            }
        }
    }

    fn coordinate(&mut self, transaction: usize, event: Event) {
        let mut actions = Vec::new();
        self.transactions[transaction].coordinator.step(event, &mut actions);
        self.coordinated(transaction, actions);
    }

    fn coordinated(&mut self, transaction: usize, actions: Vec<adjudicator::coordinator::Action>) {
        for action in actions {
            match action {
                adjudicator::coordinator::Action::Send { to, message } => self.post(to, message),
                adjudicator::coordinator::Action::Wait { .. } => {}
                adjudicator::coordinator::Action::Done(outcome) => {
                    self.transactions[transaction].reported = Some(outcome);
                }
            }
        }
    }

    fn close_timestamp(&mut self, shard: usize, which: Which, at_least: Timestamp) {
        self.step(shard, which, Input::CloseTimestamp { token: at_least.0, at_least });
    }

    fn accept(&mut self, shard: usize) {
        let state = &mut self.shards[shard];
        let (number, entry, is_unknown) = state.leader.pending.remove(0);
        state.journal.push(Durable::new(state.leader.term, entry));
        let position = Position(state.journal.len() as u64);
        if !is_unknown {
            state.leader.results.push((number, Ok(position)));
        }
    }

    fn report_unknown(&mut self, shard: usize) {
        self.budget.unknown_results -= 1;
        let leader = &mut self.shards[shard].leader;
        leader.pending[0].2 = true;
        let result = Err(JournalError::Unknown { reason: "injected".to_owned() });
        leader.results.push((leader.pending[0].0, result));
    }

    fn result(&mut self, shard: usize, which: Which) {
        let (number, result) = self.instance_mut(shard, which).results.remove(0);
        self.step(shard, which, Input::Appended { number, result });
    }

    /// Replaces the shard's leader. The old leader's first `surviving` pending appends become
    /// durable before the election. Returns the old leader.
    fn succeed(
        &mut self,
        shard: usize,
        surviving: usize,
        handover: Option<Arc<Handover>>,
    ) -> Instance {
        for _ in 0..surviving {
            self.accept(shard);
        }
        let state = &mut self.shards[shard];
        let mut leadership = Leadership {
            term: state.leader.term + 1,
            ceiling: Timestamp::ZERO,
            last_commit: Timestamp::ZERO,
            position: Position(state.journal.len() as u64),
        };
        for durable in &state.journal {
            match durable.entry.as_ref() {
                JournalEntry::Ceiling(ceiling) => {
                    leadership.ceiling = leadership.ceiling.max(*ceiling);
                }
                JournalEntry::Transactions(all) => {
                    for one in all {
                        leadership.last_commit = leadership.last_commit.max(one.tau_commit);
                    }
                }
            }
        }
        let successor = Instance::new(
            ShardId(shard as u32),
            leadership.term,
            leadership,
            handover,
            self.config.clone(),
        );
        let mut old = std::mem::replace(&mut state.leader, successor);
        for (number, _, is_unknown) in std::mem::take(&mut old.pending) {
            if !is_unknown {
                let reason = "leadership moved".to_owned();
                old.results.push((number, Err(JournalError::Unknown { reason })));
            }
        }
        old
    }

    /// The watermark that a crossbar would compute from the journals and the closed timestamps.
    fn watermark(&self) -> Timestamp {
        let complete = self.shards.iter().enumerate().map(|(shard, state)| {
            let entries =
                state.journal.iter().rev().find_map(|durable| match durable.entry.as_ref() {
                    JournalEntry::Transactions(all) => all.last().map(|one| one.tau_commit),
                    JournalEntry::Ceiling(_) => None,
                });
            let closed_up_to = self
                .closed_timestamps
                .iter()
                .filter(|HeldClosedTimestamp { closed, in_flight_up_to, .. }| {
                    closed.journal.0 as usize == shard
                        && closed.after.0 as usize <= state.journal.len()
                        && *in_flight_up_to <= entries.unwrap_or_default()
                })
                .map(|held| held.closed.up_to)
                .max();
            entries.max(closed_up_to).unwrap_or_default()
        });
        complete.min().unwrap_or_default()
    }

    fn report_delivery(&mut self) {
        let (after, up_to) = (self.delivered, self.watermark());
        self.delivered = up_to;
        let committed: Vec<(TransactionId, Timestamp)> = self
            .committed()
            .filter(|(_, one)| one.tau_commit > after && one.tau_commit <= up_to)
            .map(|(_, one)| (one.id, one.tau_commit))
            .collect();
        for shard in 0..self.shards.len() {
            for which in self.instances(shard) {
                let committed = committed.clone();
                self.step(shard, which, Input::Delivered { after, up_to, committed });
            }
        }
    }

    /// The transaction's commit timestamp, if the transaction is in a journal.
    fn durable_at(&self, transaction: usize) -> Option<Timestamp> {
        let id = self.transactions[transaction].request.id;
        self.committed().find(|(_, one)| one.id == id).map(|(_, one)| one.tau_commit)
    }

    /// Tells the transaction's coordinator that the journal has delivered the commit to the
    /// coordinator's node. Returns whether the coordinator then reported an outcome.
    fn acknowledge_delivery(&mut self, transaction: usize) -> bool {
        let Some(tau_commit) = self.durable_at(transaction) else { return false };
        // Pass the true time as the clock's lower bound. A correct clock's lower bound is never
        // later than the true time, so this ends the commit wait as early as any correct clock
        // could.
        let now = Timestamp(self.time);
        let earliest = if self.bug == Some(Bug::SkipCommitWait) { Timestamp::MAX } else { now };
        self.coordinate(transaction, Event::Delivered { tau_commit, earliest });
        let one = &mut self.transactions[transaction];
        if one.reported.is_none() {
            return false;
        }
        one.acknowledged_at = Some(now);
        self.budget.acknowledgements -= 1;
        true
    }

    /// All transactions in all journals.
    pub fn committed(
        &self,
    ) -> impl Iterator<Item = (usize, &protocol::transaction::DecidedTransaction)> {
        self.shards.iter().enumerate().flat_map(|(shard, state)| {
            state.journal.iter().flat_map(move |durable| {
                match durable.entry.as_ref() {
                    JournalEntry::Transactions(all) => all.as_slice(),
                    JournalEntry::Ceiling(_) => &[],
                }
                .iter()
                .map(move |one| (shard, one))
            })
        })
    }

    /// A hash that identifies the state.
    pub fn fingerprint(&self) -> u128 {
        let mut hasher = Digest::default();
        (self.time, self.delivered, self.has_duplicate, self.budget).hash(&mut hasher);
        for shard in &self.shards {
            shard.leader.hash_into(&mut hasher);
            shard.stale_leader.is_some().hash(&mut hasher);
            if let Some(stale_leader) = &shard.stale_leader {
                stale_leader.hash_into(&mut hasher);
            }
            (shard.clock_offset, &shard.handover).hash(&mut hasher);
            for durable in &shard.journal {
                durable.digest.hash(&mut hasher);
            }
        }
        for one in &self.transactions {
            one.coordinator.fingerprint(&mut hasher);
            (one.started, &one.reported, one.acknowledged_at).hash(&mut hasher);
        }
        self.closed_timestamps.hash(&mut hasher);
        let network =
            self.network.iter().fold(0u64, |sum, envelope| sum.wrapping_add(envelope.hash));
        network.hash(&mut hasher);
        hasher.wide()
    }
}

fn initial_leadership() -> Leadership {
    Leadership {
        term: 1,
        ceiling: Timestamp(START - 10),
        last_commit: Timestamp(START - 10),
        position: Position(1),
    }
}

impl Instance {
    fn new(
        shard: ShardId,
        term: u64,
        leadership: Leadership,
        handover: Option<Arc<Handover>>,
        config: Arc<Config>,
    ) -> Instance {
        let mut machine = Adjudicator::new(shard, config);
        let now = ClockReading::exact(Timestamp(START));
        if let Some(handover) = handover {
            machine.step(now, Input::HandoverReceived(handover), &mut Vec::new());
        }
        machine.step(now, Input::LeadershipGained(leadership), &mut Vec::new());
        let mut instance = Instance {
            machine: Arc::new(machine),
            fingerprint: 0,
            term,
            leadership,
            awaits_leadership: false,
            is_transferring: false,
            pending: Vec::new(),
            results: Vec::new(),
        };
        instance.refresh();
        instance
    }

    fn refresh(&mut self) {
        let mut hasher = Digest::default();
        self.machine.fingerprint(&mut hasher);
        self.fingerprint = hasher.finish();
    }

    fn hash_into(&self, hasher: &mut impl Hasher) {
        (self.fingerprint, self.term, self.awaits_leadership, &self.pending, &self.results)
            .hash(hasher);
        self.is_transferring.hash(hasher);
    }
}
