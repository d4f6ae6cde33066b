//! The messages and traits of the commit protocol (`docs/internals/commit-protocol.md`).
//!
//! The order of fields and variants is part of the wire format.

use serde::{Deserialize, Serialize};

use crate::identity::{JournalId, ShardId, TransactionId};
use crate::journal::{BoxFuture, Position};
use crate::run::{CheckRun, DecidedRun};
use crate::time::Timestamp;
use crate::transaction::{
    CommitRequest, Outcome, RangeCheck, Refusal, RowDelta, SchemaUse, TransactionStatus,
};

/// The query processor's interface to all adjudicators.
///
/// Contract: a request may be sent again with the same id, and gets the same outcome. Dropping the
/// future leaves the outcome unknown. `Outcome::Committed` is durable. It becomes visible to reads
/// once storage's watermark has reached `tau_commit`, and the caller waits for that before it
/// replies to its client.
pub trait Commit: Send + Sync {
    fn commit(&self, request: CommitRequest) -> BoxFuture<Outcome>;

    /// Commits like [`Commit::commit`], and also names the session whose client awaits the outcome.
    /// A query processor that runs as a child process passes the session to its parent, because the
    /// parent may have to reply to that client itself.
    fn commit_for(&self, session: i32, request: CommitRequest) -> BoxFuture<Outcome>;

    /// Looks up the outcome of a transaction.
    fn status(&self, id: TransactionId) -> BoxFuture<TransactionStatus>;
}

/// A journal's guarantee that no entry after position `after` has a commit at or below `up_to`. It
/// holds across leader changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ClosedTimestamp {
    pub journal: JournalId,
    pub up_to: Timestamp,
    pub after: Position,
}

/// Why a timestamp could not be closed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
pub enum CloseTimestampError {
    /// The adjudicator is not the leader, or is overloaded. The caller may retry.
    #[error("closed timestamp unavailable: {reason}")]
    Unavailable { reason: String },
    /// The timestamp is too far in the future. Closing it would delay every commit until then.
    #[error("cannot close timestamps beyond {at_most} yet")]
    TooFarAhead { at_most: Timestamp },
    #[error("no such journal")]
    UnknownJournal,
}

/// Asks adjudicators to close timestamps.
///
/// Contract: the result has `up_to >= at_least`. The answer is immediate if `at_least` is under the
/// adjudicator's ceiling and no commit at or below `at_least` is in flight. Otherwise the answer
/// waits for one journal append. Dropping the future does not withdraw the request.
pub trait TimestampCloser: Send + Sync {
    fn close_timestamp(
        &self,
        journal: JournalId,
        at_least: Timestamp,
    ) -> BoxFuture<Result<ClosedTimestamp, CloseTimestampError>>;
}

/// A closed timestamp that a leader sends without being asked. The leader may still have appends in
/// flight when it sends one. So the receiver may use it only after the journal has delivered the
/// entry at `closed.after` *and* all commits up to `in_flight_up_to`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct PushedClosedTimestamp {
    pub closed: ClosedTimestamp,
    /// The highest commit timestamp at or below `closed.up_to` whose append may not be durable yet;
    /// zero if there is none.
    pub in_flight_up_to: Timestamp,
}

/// Receives the closed timestamps that adjudicators send without being asked. They may arrive in
/// any order.
pub trait ClosedTimestampSink: Send + Sync {
    fn push(&self, closed: Vec<PushedClosedTimestamp>);
}

/// The part of a transaction that one shard validates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Part {
    /// The shard's keys, both written and only checked.
    pub keys: CheckRun,
    pub ranges: Vec<RangeCheck>,
    pub schema: Vec<SchemaUse>,
}

/// The fields that only the deciding shard receives in its [`Prepare`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DecidingPart {
    /// The other shards, whose votes are needed.
    pub participants: Vec<ShardId>,
    /// All of the transaction's writes, including those that other shards validate.
    pub writes: DecidedRun,
    pub row_deltas: Vec<RowDelta>,
}

/// Asks a shard for its vote.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Prepare {
    pub id: TransactionId,
    pub tau_start: Timestamp,
    /// The shard that collects the votes and appends the transaction to its journal.
    pub deciding_shard: ShardId,
    pub part: Part,
    /// Set only in the message to the deciding shard.
    pub deciding_part: Option<DecidingPart>,
}

/// A participant's answer to [`Prepare`], sent to the deciding shard.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Vote {
    pub id: TransactionId,
    pub from: ShardId,
    pub answer: VoteAnswer,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum VoteAnswer {
    /// The shard agrees to a commit at any timestamp with `minimum <= tau_commit <= tau_max`.
    Yes {
        minimum: Timestamp,
        tau_max: Timestamp,
    },
    No(Refusal),
}

/// The outcome that the deciding shard has chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Verdict {
    /// The deciding shard is appending the transaction to its journal with this timestamp. If the
    /// append fails, the other shards keep writes in their conflict histories that never committed.
    /// Those writes can only cause extra aborts.
    Committed { tau_commit: Timestamp },
    /// The transaction will never be in a journal.
    Aborted,
}

/// The deciding shard's message to the other participants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Decision {
    pub id: TransactionId,
    pub verdict: Verdict,
}

/// Asks the deciding shard for the outcome of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct StatusQuery {
    pub id: TransactionId,
    /// The transaction's snapshot timestamp. With it, the shard can answer `NotCommitted` for a
    /// transaction that it has never received, and refuse that transaction from then on.
    pub tau_start: Option<Timestamp>,
}

/// One shard's knowledge of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ShardStatus {
    /// The transaction is committed and durable.
    Committed { tau_commit: Timestamp },
    /// The transaction is not in this shard's journal, and never will be.
    NotCommitted,
    /// This shard has yet to decide, or its append is in flight.
    InProgress,
    /// This shard is only a participant, so the outcome must be requested from `deciding_shard`.
    OtherShardDecides { deciding_shard: ShardId },
    /// The shard does not know the outcome. It never received the transaction, has evicted the
    /// outcome from memory, does not know whether its append succeeded, or is not the leader.
    Unknown,
}

/// A message to a shard, from a coordinator or from another shard.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ShardMessage {
    /// A single-shard commit: all keys belong to this shard.
    Commit(CommitRequest),
    Prepare(Prepare),
    Vote(Vote),
    Decision(Decision),
    Status(StatusQuery),
}
