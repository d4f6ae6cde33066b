//! Requests to a lock table, and its responses. These types are sent between nodes, so they may
//! change only by appending variants.

use std::ops::Range;

use bytes::Bytes;
use protocol::{ShardId, Timestamp, TransactionId};
use serde::{Deserialize, Serialize};

use crate::mode::Mode;
use crate::table::RowLocks;

/// The session that holds or requests a lock. It runs one transaction at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Owner {
    pub process_id: i32,
    /// Distinguishes sessions that had the same process id.
    pub nonce: u64,
    pub database: u32,
}

/// What a lock request does if another session has locked a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Wait {
    /// Do not wait: fail with [`Status::Busy`] if the lock is taken.
    No,
    /// Skip the key and continue with the next.
    Skip,
    Queue,
    /// Wait like `Queue`, but ignore earlier waiters. This resolves a deadlock that is caused only
    /// by the order of a queue.
    Overtake,
    /// Wait like `Queue`, unless waiting would create a deadlock in this lock table. In that case
    /// fail like `No`. The session is woken, still queued, if one holder has blocked it for as long as
    /// [`Acquire::check_at`] is after [`Acquire::since`].
    Optional,
}

impl Wait {
    pub fn may_queue(self) -> bool {
        match self {
            Wait::No | Wait::Skip => false,
            Wait::Queue | Wait::Overtake | Wait::Optional => true,
        }
    }
}

/// A request to lock `keys`, in order. Repeating the request is harmless and keeps the session's
/// place in a wait queue.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Acquire {
    pub owner: Owner,
    /// Numbers the lock requests of one session, in increasing order. A release selects locks by a
    /// range of these numbers. A request whose number was released is refused.
    pub sequence: u64,
    pub mode: Mode,
    pub keys: Vec<Bytes>,
    pub wait: Wait,
    /// `since` is when the wait began, and `check_at` is when its first deadlock check is due. Both
    /// are in microseconds since 2000-01-01 UTC.
    pub since: i64,
    pub check_at: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Grant {
    /// How many keys, counted from the start of the request, were granted or skipped.
    pub granted: usize,
    /// A timestamp at or above the commits of all earlier holders of these keys, as far as this
    /// lock table knows of those commits. A read at this timestamp sees their writes.
    pub horizon: Timestamp,
    pub status: Status,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Status {
    Granted,
    /// The request now waits for its first key that was not granted. The fields identify the
    /// session that blocks this key, and the sequence number of that session's lock request.
    Queued(Owner, u64),
    Busy,
    /// The lock table has reached its memory limit.
    Full,
    /// The shard has no leader, or the leader did not respond. Also the answer to a released request.
    Unavailable,
}

impl Grant {
    pub const UNAVAILABLE: Grant =
        Grant { granted: 0, horizon: Timestamp::ZERO, status: Status::Unavailable };

    /// Whether the request waits for its first key.
    pub fn is_waiting(&self) -> bool {
        self.granted == 0 && matches!(self.status, Status::Queued(..))
    }
}

/// One row lock of a request that never waits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowLock {
    pub key: Bytes,
    pub mode: Mode,
    /// Each lock has its own number, so that it can be released alone. See [`Acquire::sequence`].
    pub sequence: u64,
    /// If this is `false`, the lock must be free, but is not taken.
    pub is_kept: bool,
}

/// A request for the first `count` of the `candidates` that are free, and that no transaction has
/// released with a commit after `since`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Choice {
    pub owner: Owner,
    pub candidates: Vec<RowLock>,
    pub count: usize,
    pub since: Timestamp,
    /// Ignored: a choice always waits for the commits that may be acknowledged.
    pub awaits_commits: bool,
}

/// What has become of one candidate of a [`Choice`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    Granted,
    Busy,
    /// The lock is free, but was not taken, because an earlier holder may have changed the row.
    MayHaveChanged,
    NotExamined,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chosen {
    /// One for each candidate.
    pub verdicts: Vec<Verdict>,
    /// As [`Grant::horizon`], for the candidates that were examined and free.
    pub horizon: Timestamp,
}

/// Names one wait on the node of the waiting session.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Ticket {
    pub node: u32,
    pub number: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Request {
    /// A lock table gets this only for a request that cannot queue; see `Enqueue`.
    Acquire(Acquire),
    /// Releases the locks that session `owner` took with the requests numbered in `sequences`, and
    /// cancels a waiting request in that range. No commit made under these locks has a timestamp
    /// above `horizon`.
    Release {
        owner: Owner,
        sequences: Range<u64>,
        horizon: Timestamp,
    },
    Renew(Vec<Owner>),
    /// Lists all waiting lock requests and, if `with_tables` is set, the granted table locks.
    List {
        with_tables: bool,
    },
    /// Replaces the row locks of a shard that the receiver is about to lead.
    Import {
        shard: ShardId,
        rows: RowLocks,
    },
    /// A lock release that the shard's previous leader forwards to the new leader. The previous
    /// leader does this only after it has handed over the shard's locks with an `Import` request.
    Forwarded {
        owner: Owner,
        sequences: Range<u64>,
        horizon: Timestamp,
        hops: u8,
    },
    /// Locks the key of an [announcement](crate::announcement).
    Announce(Acquire),
    /// Takes row locks without waiting. Each lock table takes all of its part, or none. If a lock is
    /// busy, [`Grant::granted`] is its position. The answer is [`Response::Announced`], because some of
    /// the locks may be announcements.
    AcquireAll {
        owner: Owner,
        locks: Vec<RowLock>,
    },
    Choose(Choice),
    /// Releases the locks with sequence numbers below `before` as soon as the receiver learns that
    /// the transaction `id` has committed.
    ReleaseWithCommit {
        owner: Owner,
        before: u64,
        id: TransactionId,
    },
    /// Asks the session's own node whether the leader of this key, or else the request's target, is
    /// in another region. It is never sent to another node.
    Locate(Option<Bytes>),
    /// Like `Acquire`, but the request may queue. If it [is waiting](Grant::is_waiting), a `Wake`
    /// follows.
    Enqueue {
        request: Acquire,
        ticket: Ticket,
    },
    /// Ends a wait. Without a grant, the session must repeat its request.
    Wake {
        owner: Owner,
        ticket: u64,
        grant: Option<Grant>,
    },
    /// Asks which of these sessions will not get a `Wake`.
    Verify(Vec<Owner>),
    /// Releases a table lock that the same request will ask for again.
    GiveBack {
        owner: Owner,
        sequence: u64,
    },
    /// Lists the locks that have waiters.
    ListQueues,
    /// Waits on the session's own node for the `Wake` of its queued request. The answer is the grant,
    /// or [`Response::Done`] if the request must be repeated. It is never sent to another node.
    AwaitWake(Owner),
    /// Asks the session's own node for the targets of row locks on these keys. It is never sent to
    /// another node.
    FindLeaders(Vec<Bytes>),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Response {
    Grant(Grant),
    Done,
    Entries(Vec<Entry>),
    /// Nothing was done, because a requested key belongs to a shard whose locks this node has
    /// handed to the shard's next leader. This response occurs only after such a handover, which
    /// uses an `Import` request. To a release, it means that not every lock table has confirmed it.
    Moved,
    /// The grant of announcements, and the nearest announcements of other sessions in their groups.
    Announced(Grant, Vec<Bytes>),
    Chosen(Chosen),
    /// The answer to [`Request::Locate`] for another region.
    Distant,
    Owners(Vec<Owner>),
    Queues(Vec<Queue>),
}

/// A lock that has waiters, in one lock table.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Queue {
    pub key: Bytes,
    /// The holders that conflict with a waiter.
    pub holders: Vec<(Owner, Mode)>,
    /// In order of arrival.
    pub waiters: Vec<Queued>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Queued {
    pub owner: Owner,
    pub mode: Mode,
    /// Whether the request waits only for holders, and not also for conflicting earlier waiters.
    pub passes: bool,
    /// The remaining fields are as in [`Waiting`].
    pub is_optional: bool,
    pub since: i64,
    pub check_at: i64,
}

/// A lock that is held or waited for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Entry {
    pub owner: Owner,
    pub key: Bytes,
    pub mode: Mode,
    pub waiting: Option<Waiting>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Waiting {
    pub since: i64,
    pub check_at: i64,
    /// Whether the request used [`Wait::Optional`]. The deadlock detector ignores such a wait,
    /// because the wait ends by its own timeout.
    pub is_optional: bool,
    /// Process ids of the conflicting holders.
    pub holders: Vec<i32>,
    /// The process ids of the sessions that are ahead in the lock's queue and request a conflicting
    /// mode.
    pub ahead: Vec<i32>,
}
