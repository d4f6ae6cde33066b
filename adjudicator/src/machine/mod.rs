//! The adjudicator of one shard, as a state machine without I/O.
//!
//! [`Adjudicator::step`] takes a clock reading and an [`Input`], and produces [`Output`]s. This
//! file holds the state. Each submodule adds the handlers for one part of the protocol:
//!
//! | module | part |
//! | --- | --- |
//! | `commit` | single-shard commits, and status queries |
//! | `validation` | conflict detection |
//! | `multi_shard` | prepares, votes and decisions |
//! | `appends` | batching, and the results of journal appends |
//! | `closed_timestamps` | closed timestamps and the ceiling |
//! | `leadership` | failover |
//! | `transfer` | planned leader transfers |

/// Asserts a rule of the protocol, also in release builds. A `Mutation` turns the assertion off,
/// because its test must show that the checkers notice the broken rule.
macro_rules! invariant {
    ($machine:ident, $holds:expr, $rule:literal) => {
        assert!($holds || $machine.config.has_mutation(), $rule)
    };
}

mod appends;
mod closed_timestamps;
mod commit;
mod events;
mod leadership;
mod multi_shard;
mod transfer;
mod validation;

use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use protocol::adjudication::{Prepare, ShardMessage, Vote};
use protocol::journal::Position;
use protocol::transaction::{CommitRequest, DecidedTransaction, Unavailability};
use protocol::{ClockReading, JournalId, ShardId, Timestamp, TransactionId};

pub(crate) use self::closed_timestamps::VoteRange;
pub use self::events::{Input, Output};
use crate::config::Config;
use crate::conflict_history::{Capacity, ConflictHistory};
use crate::fences::Fences;
use crate::handover::Transfer;
use crate::index_entries::EntryLog;
use crate::outcomes::Outcomes;
use crate::schema_history::SchemaHistory;

/// A decided transaction that is not yet known to be durable.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct PendingCommit {
    id: TransactionId,
    tau_commit: Timestamp,
    /// The transaction is refused if the journal rejects its append. The shard then records the
    /// refusal together with this timestamp, which is just above the transaction's snapshot. When
    /// the shard later evicts that record, it raises its floor to this timestamp, so that a
    /// repeated request is refused as too old.
    floor_if_refused: Timestamp,
}

/// The contents of an append in flight.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum PendingAppend {
    /// A journal entry that holds these transactions.
    Commits(Vec<PendingCommit>),
    Ceiling(Timestamp),
}

/// The event that a waiting request needs before it is validated again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum WaitFor {
    Fence(TransactionId),
    Ceiling,
}

/// A request that waits for a fence or for a higher ceiling.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Waiter {
    Commit(CommitRequest),
    Prepare(Prepare),
}

impl Waiter {
    fn id(&self) -> TransactionId {
        match self {
            Waiter::Commit(request) => request.id,
            Waiter::Prepare(prepare) => prepare.id,
        }
    }
}

/// The sizes of the in-memory tables, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sizes {
    pub keys: usize,
    pub outcomes: usize,
    pub fences: usize,
    pub waiting: usize,
    pub in_flight: usize,
}

/// The state machine of one shard.
#[derive(Clone, Debug)]
pub struct Adjudicator {
    config: Arc<Config>,
    shard: ShardId,
    leading: bool,
    last_term: u64,
    /// The oldest `tau_start` that this shard accepts.
    floor: Timestamp,
    /// The highest timestamp that this shard has issued, closed, been asked to close, or learned
    /// from another shard. Every new commit is above it.
    highest_used: Timestamp,
    /// The durable upper bound on votes and closed timestamps.
    ceiling: Timestamp,
    last_position: Position,
    history: ConflictHistory,
    entries: EntryLog,
    schema: SchemaHistory,
    outcomes: Outcomes,
    fences: Fences,
    /// Votes that arrived before their prepare.
    early_votes: BTreeMap<TransactionId, Vec<Vote>>,
    waiting: VecDeque<(WaitFor, Waiter)>,
    /// The transactions that the shard has decided to commit and will append as the next journal
    /// entry.
    batch: Vec<DecidedTransaction>,
    batch_pending: Vec<PendingCommit>,
    batch_bytes: usize,
    in_flight: VecDeque<(u64, PendingAppend)>,
    /// While this many appends are in flight, decided transactions accumulate in `batch`.
    max_in_flight: usize,
    /// How long an append usually takes.
    append_nanos: u64,
    /// Appends that were in flight when this node lost the leadership. If such an append later
    /// reports success, the outcomes of its transactions change from unknown to committed.
    orphaned_appends: VecDeque<(u64, Vec<PendingCommit>)>,
    next_number: u64,
    is_raising_ceiling: bool,
    /// The token and timestamp of each waiting [`Input::CloseTimestamp`].
    close_requests: Vec<(u64, Timestamp)>,
    /// The current timestamp lead: how far commit timestamps run ahead of the clock.
    lead_nanos: u64,
    /// The crossbar delivers committed transactions to this shard. The shard has received all those
    /// with a timestamp in `(delivered_after, delivered_up_to]`.
    delivered_after: Timestamp,
    delivered_up_to: Timestamp,
    transfer: Transfer,
    /// The highest timestamp that this node has closed in its term, or knows to be committed in the
    /// journal. Only assertions read it, to check `highest_used` independently.
    highest_final: Timestamp,
    /// Set during a step. It stays set after a panic, when the state may be inconsistent.
    is_stepping: bool,
}

impl Adjudicator {
    /// The new adjudicator refuses all work until it receives [`Input::LeadershipGained`].
    pub fn new(shard: ShardId, config: Arc<Config>) -> Adjudicator {
        Adjudicator {
            history: ConflictHistory::new(
                Capacity { keys: config.max_keys, bytes: config.max_history_bytes },
                config.hash_seed,
            ),
            entries: EntryLog::new(config.max_entry_bytes),
            schema: SchemaHistory::new(config.max_tables),
            outcomes: Outcomes::new(config.max_outcomes),
            lead_nanos: config.lead_nanos,
            max_in_flight: config.max_in_flight,
            append_nanos: 0,
            config,
            shard,
            leading: false,
            last_term: 0,
            floor: Timestamp::ZERO,
            highest_used: Timestamp::ZERO,
            ceiling: Timestamp::ZERO,
            last_position: Position(0),
            fences: Fences::default(),
            early_votes: BTreeMap::new(),
            waiting: VecDeque::new(),
            batch: Vec::new(),
            batch_pending: Vec::new(),
            batch_bytes: 0,
            in_flight: VecDeque::new(),
            orphaned_appends: VecDeque::new(),
            next_number: 0,
            is_raising_ceiling: false,
            close_requests: Vec::new(),
            delivered_after: Timestamp::ZERO,
            delivered_up_to: Timestamp::ZERO,
            transfer: Transfer::default(),
            highest_final: Timestamp::ZERO,
            is_stepping: false,
        }
    }

    pub fn journal(&self) -> JournalId {
        JournalId(self.shard.0)
    }

    pub fn is_leading(&self) -> bool {
        self.leading
    }

    pub fn floor(&self) -> Timestamp {
        self.floor
    }

    pub fn ceiling(&self) -> Timestamp {
        self.ceiling
    }

    pub(crate) fn highest_used(&self) -> Timestamp {
        self.highest_used
    }

    /// The number of transactions that this shard has voted for without knowing the outcome yet.
    pub fn open_votes(&self) -> usize {
        self.fences.len()
    }

    pub fn sizes(&self) -> Sizes {
        Sizes {
            keys: self.history.len(),
            outcomes: self.outcomes.len(),
            fences: self.fences.len(),
            waiting: self.waiting.len(),
            in_flight: self.in_flight.len(),
        }
    }

    /// The time after which the caller must send [`Input::Tick`]; `None` if no deadline is pending.
    pub fn next_wake(&self) -> Option<Timestamp> {
        self.fences.next_deadline()
    }

    /// Processes one input at time `now`, and adds the resulting actions to `outputs`.
    pub fn step(&mut self, now: ClockReading, input: Input, outputs: &mut Vec<Output>) {
        assert!(!self.is_stepping, "no step follows one that has panicked");
        self.is_stepping = true;
        let (floor, highest_used, ceiling) = (self.floor, self.highest_used, self.ceiling);
        let led_term = self.leading.then_some(self.last_term);
        match input {
            Input::Message(ShardMessage::Commit(request)) => self.on_commit(now, request, outputs),
            Input::Message(ShardMessage::Prepare(prepare)) => {
                self.on_prepare(now, prepare, outputs)
            }
            Input::Message(ShardMessage::Vote(vote)) => self.on_vote(now, vote, outputs),
            Input::Message(ShardMessage::Decision(decision)) => {
                self.on_decision(now, decision, outputs)
            }
            Input::Message(ShardMessage::Status(query)) => {
                self.on_status_query(now, query, outputs)
            }
            Input::Flush => self.flush(outputs),
            Input::Appended { number, result } => self.on_appended(now, number, result, outputs),
            Input::LeadershipGained(leadership) => {
                self.on_leadership_gained(leadership);
                self.revoke_handover(now, outputs);
            }
            Input::LeadershipLost => {
                self.on_leadership_lost(
                    &Unavailability::Other("leadership has moved".to_owned()),
                    outputs,
                );
            }
            Input::Drain => self.drain(),
            Input::TransferEnded => self.on_transfer_ended(outputs),
            Input::HandoverReceived(handover) => self.on_handover(handover, outputs),
            Input::CloseTimestamp { token, at_least } => {
                self.close_timestamp(now, token, at_least, outputs)
            }
            Input::PushClosedTimestamp { token, lead_nanos } => {
                self.close_for_push(now, token, lead_nanos, outputs)
            }
            Input::Delivered { after, up_to, committed } => {
                self.on_delivered(now, after, up_to, committed, outputs);
            }
            Input::MakeVoteRoom { at_least } => self.make_vote_room(now, at_least, outputs),
            Input::Tick => self.expire_votes(now, outputs),
        }
        self.hand_over_if_drained(outputs);
        invariant!(self, self.floor >= floor, "the floor never falls");
        if led_term == Some(self.last_term) {
            invariant!(self, self.highest_used >= highest_used, "a used timestamp stays used");
            invariant!(self, self.ceiling >= ceiling, "a leader's ceiling never falls");
        }
        invariant!(self, self.leading || !self.has_work(), "only a leader has work in progress");
        self.is_stepping = false;
    }

    fn has_work(&self) -> bool {
        !(self.batch.is_empty()
            && self.in_flight.is_empty()
            && self.waiting.is_empty()
            && self.fences.is_empty()
            && self.close_requests.is_empty())
    }

    /// Hashes all state that affects future behaviour, independent of insertion order. The model
    /// checker uses it to recognize equal states.
    pub fn fingerprint(&self, hasher: &mut impl Hasher) {
        (self.shard, self.leading, self.last_term, self.floor, self.highest_used).hash(hasher);
        (self.ceiling, self.last_position, self.is_raising_ceiling, &self.close_requests)
            .hash(hasher);
        self.history.fingerprint(hasher);
        (&self.entries, &self.schema).hash(hasher);
        self.outcomes.fingerprint(hasher);
        (&self.fences, &self.early_votes, &self.waiting).hash(hasher);
        (&self.batch, &self.in_flight, &self.orphaned_appends).hash(hasher);
        (self.delivered_after, self.delivered_up_to, self.lead_nanos, &self.transfer).hash(hasher);
    }
}
