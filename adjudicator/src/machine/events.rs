//! The inputs and outputs of the state machine.

use std::sync::Arc;

use protocol::adjudication::{
    CloseTimestampError, ClosedTimestamp, PushedClosedTimestamp, ShardMessage, ShardStatus,
};
use protocol::journal::{JournalEntry, JournalError, Leadership, Position};
use protocol::transaction::Outcome;
use protocol::{ShardId, Timestamp, TransactionId};

use crate::handover::Handover;

/// An event that the state machine reacts to.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Input {
    /// A message from a coordinator or from another shard.
    Message(ShardMessage),
    /// Ends a batch of inputs: the commits decided so far become one journal entry.
    Flush,
    /// The result of the [`Output::Append`] with this number.
    Appended { number: u64, result: Result<Position, JournalError> },
    /// This node has become the journal's leader.
    LeadershipGained(Leadership),
    /// This node is no longer the journal's leader.
    LeadershipLost,
    /// Starts a planned leader transfer: the adjudicator finishes the work in progress, then steps
    /// down and outputs its state for the next leader as an [`Output::Handover`].
    Drain,
    /// The planned leader transfer has ended, successfully or not.
    TransferEnded,
    /// The current leader is about to transfer its leadership to this node.
    HandoverReceived(Arc<Handover>),
    /// Asks the shard to close a timestamp at or above `at_least`. The reply is an
    /// [`Output::Closed`] with the same `token`.
    CloseTimestamp { token: u64, at_least: Timestamp },
    /// Asks for the highest timestamp that can be closed without waiting, so that the caller can
    /// push it to other nodes. After this event, the shard chooses commit timestamps that are
    /// `lead_nanos` ahead of the clock. The reply is an [`Output::Pushed`] with the same `token`.
    PushClosedTimestamp { token: u64, lead_nanos: u64 },
    /// A prepare is about to arrive, whose commit timestamp will be `at_least` or higher. The shard raises
    /// its ceiling if its vote could not last long enough.
    MakeVoteRoom { at_least: Timestamp },
    /// The crossbar has delivered the transactions of all journals with timestamps above `after`
    /// and up to `up_to`. `committed` lists them.
    Delivered { after: Timestamp, up_to: Timestamp, committed: Vec<(TransactionId, Timestamp)> },
    /// The time that [`Adjudicator::next_wake`] returned has passed.
    Tick,
}

/// An action for the caller to perform.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Output {
    /// Append `entry` to the journal. Appends must start in the order of these outputs.
    Append { number: u64, entry: Arc<JournalEntry> },
    /// Send the outcome to the transaction's coordinator.
    Reply { id: TransactionId, outcome: Outcome },
    /// Send a message to another shard.
    Send { to: ShardId, message: ShardMessage },
    /// The answer to [`Input::CloseTimestamp`].
    Closed { token: u64, answer: Result<ClosedTimestamp, CloseTimestampError> },
    /// The answer to [`Input::PushClosedTimestamp`]; `None` if this node is not the leader.
    Pushed { token: u64, closed: Option<PushedClosedTimestamp> },
    /// The answer to a status query.
    Status { id: TransactionId, status: ShardStatus },
    /// Leadership is lost or uncertain: wait until the journal reports that this node leads.
    AwaitLeadership,
    /// Send this handover to the next leader, as part of a planned leader transfer.
    Handover(Arc<Handover>),
}

pub(super) fn reply(outputs: &mut Vec<Output>, id: TransactionId, outcome: Outcome) {
    outputs.push(Output::Reply { id, outcome });
}

pub(super) fn unknown_outcome() -> Outcome {
    Outcome::Unknown { reason: "leadership moved during the append".to_owned() }
}
