//! The limits and timeouts of an adjudicator, and the deliberate bugs (`Mutation`) that tests
//! inject.

use protocol::threshold::Threshold;

use crate::outcomes::OUTCOME_BYTES;

/// The default of [`Config::min_run_keys`].
const MIN_RUN_KEYS: Threshold = Threshold::new(1_024, 2..=16);

/// The default of [`Config::max_entry_bytes`].
const MAX_ENTRY_BYTES: Threshold = Threshold::new(8 << 20, 256..=4_096);

/// How far back the conflict history reaches: 6 minutes. A transaction with an older snapshot is
/// validated against storage instead.
pub const HISTORY_AGE_NANOS: u64 = 6 * 60 * 1_000_000_000;
/// How far a new ceiling is set above the timestamp for which the shard has to raise it: 1 second.
pub const STRIDE_NANOS: u64 = 1_000_000_000;
/// When a shard raises its ceiling in order to close a timestamp, it sets the ceiling this far
/// above that timestamp, or further if its quorum is distant. A smaller `stride_nanos` takes its place.
///
/// This value affects failover time, because a new leader commits nothing until the clock has
/// passed the previous leader's ceiling. While readers keep asking to close timestamps, the ceiling
/// stays 400 to 600 ms ahead of the clock, so a new leader waits up to that long.
pub const CLOSING_STRIDE_NANOS: u64 = 600_000_000;
/// A shard votes only if its ceiling is at least this far above the expected commit timestamp. The
/// deciding shard then has time to choose a commit timestamp below that ceiling.
pub const MINIMUM_ROOM_NANOS: u64 = STRIDE_NANOS / 4;
/// The shard refuses a timestamp that is ahead of the clock by more than this.
pub const MAX_AHEAD_NANOS: u64 = 5 * 1_000_000_000;
/// How long after `tau_max` a shard that has voted yes keeps waiting for the transaction's outcome,
/// from the deciding shard or from the crossbar. After this time it assumes a commit, and records
/// the transaction's keys as written at `tau_max`.
pub const ASSUMED_KEEP_NANOS: u64 = 10 * 1_000_000_000;
/// The intended interval between journal appends when the quorum is slow to answer.
///
/// The number of appends in flight is limited to the measured append latency divided by this
/// interval. That limit is at least `Config::max_in_flight` and at most `IN_FLIGHT_MAX`. With a
/// distant quorum the limit rises, so that a commit waits at most this interval for its journal
/// entry to be sent. With a nearby quorum the limit stays low, so entries are few and large.
pub const ENTRY_NANOS: u64 = 1_000_000;
/// The upper limit on appends in flight, at any latency.
pub const IN_FLIGHT_MAX: usize = 64;

const _: () = assert!(MINIMUM_ROOM_NANOS < STRIDE_NANOS);
const _: () = assert!(MINIMUM_ROOM_NANOS < CLOSING_STRIDE_NANOS / 3 * 2);

/// The limits of one adjudicator.
#[derive(Clone, Debug)]
pub struct Config {
    pub stride_nanos: u64,
    pub minimum_room_nanos: u64,
    /// The initial timestamp lead: how far ahead of the clock the shard chooses commit timestamps.
    /// [`Input::PushClosedTimestamp`](crate::Input::PushClosedTimestamp) changes it.
    pub lead_nanos: u64,
    pub max_ahead_nanos: u64,
    pub history_age_nanos: u64,
    pub assumed_keep_nanos: u64,
    /// The maximum number of keys in the conflict history.
    pub max_keys: usize,
    /// The maximum memory of the conflict history.
    pub max_history_bytes: usize,
    /// If a transaction has at least this many keys on the shard, the conflict history and the
    /// fences keep them as one sorted run instead of one entry for each key.
    pub min_run_keys: usize,
    /// The maximum size of the log of recently written index entries.
    pub max_entry_bytes: usize,
    /// The maximum number of outcomes kept for repeated requests and status queries.
    pub max_outcomes: usize,
    /// The maximum number of tables in the schema history, which records when each table's
    /// definition and rows last changed.
    pub max_tables: usize,
    /// The maximum number of transactions that this shard has voted for and whose outcome it does
    /// not know yet.
    pub max_prepared: usize,
    /// The maximum number of transactions that wait for another transaction's fence to be released,
    /// or for the ceiling to be raised.
    pub max_waiting: usize,
    /// The maximum number of transactions for which this shard holds early votes. A vote from
    /// another shard is early if it arrives before this shard has received the transaction's
    /// `Prepare` request.
    pub max_early_votes: usize,
    /// The maximum number of appends in flight. At the limit, decided transactions accumulate in
    /// the next entry. Slow appends raise the limit: see [`ENTRY_NANOS`].
    pub max_in_flight: usize,
    pub max_batch_transactions: usize,
    pub max_batch_bytes: usize,
    /// Whether commits wait for the appends of all shards under load, so that they share the next ones.
    pub groups_commits: bool,
    /// The maximum number of waiting requests to close a timestamp.
    pub max_close_requests: usize,
    /// The size limits, in bytes, for the state that is handed to the next leader in a planned
    /// leader transfer: one for the conflict history's keys, one for the transaction outcomes.
    /// Beyond a limit, the oldest entries are left out.
    pub max_handover_key_bytes: usize,
    pub max_handover_outcome_bytes: usize,
    /// Seeds the conflict history's hash function.
    pub hash_seed: u64,
    /// A protocol rule to break on purpose, for mutation tests. It takes effect only in builds with
    /// debug assertions.
    pub mutation: Option<Mutation>,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            stride_nanos: STRIDE_NANOS,
            minimum_room_nanos: MINIMUM_ROOM_NANOS,
            lead_nanos: 0,
            max_ahead_nanos: MAX_AHEAD_NANOS,
            history_age_nanos: HISTORY_AGE_NANOS,
            assumed_keep_nanos: ASSUMED_KEEP_NANOS,
            max_keys: 1 << 17,
            max_history_bytes: 32 << 20,
            min_run_keys: MIN_RUN_KEYS.get(),
            max_entry_bytes: MAX_ENTRY_BYTES.get(),
            max_outcomes: 1 << 17,
            max_tables: 1 << 16,
            max_prepared: 4_096,
            max_waiting: 4_096,
            max_early_votes: 4_096,
            max_in_flight: 8,
            max_batch_transactions: 1_024,
            max_batch_bytes: 8 << 20,
            groups_commits: true,
            max_close_requests: 1_024,
            max_handover_key_bytes: 2 << 20,
            max_handover_outcome_bytes: 1 << 20,
            hash_seed: 0x51_7C_C1_B7_27_22_0A_95,
            mutation: None,
        }
    }
}

impl Config {
    /// Lowers the limits, so that what the shard remembers of recent commits takes at most `bytes`.
    /// A shard that remembers less has more transactions revalidated against storage.
    pub fn within(self, bytes: usize) -> Config {
        Config {
            max_history_bytes: self.max_history_bytes.min(bytes / 2),
            max_entry_bytes: self.max_entry_bytes.min(bytes / 4),
            max_outcomes: self.max_outcomes.min(bytes / 4 / OUTCOME_BYTES),
            ..self
        }
    }

    #[inline]
    pub(crate) fn is_mutated(&self, mutation: Mutation) -> bool {
        cfg!(debug_assertions) && self.mutation == Some(mutation)
    }

    #[inline]
    pub(crate) fn has_mutation(&self) -> bool {
        cfg!(debug_assertions) && self.mutation.is_some()
    }
}

/// A protocol rule that a test disables, to prove that the checkers detect the violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mutation {
    /// Injected bug: a shard votes yes without fencing the transaction's keys.
    DropFence,
    /// Injected bug: a new leader has no floor. It accepts every `tau_start`, and may commit at any
    /// timestamp above zero.
    ForgetFloor,
    /// Injected bug: the deciding shard commits at a timestamp above the `tau_max` of the votes.
    IgnoreTauMax,
    /// Injected bug: the shard replies *committed* before the journal append is durable.
    AcknowledgeBeforeDurable,
    /// Injected bug: a shard votes yes for a transaction, receives no decision, and then treats the
    /// transaction as aborted.
    AbortOnLostDecision,
    /// Injected bug: the shard may reuse its highest timestamp so far for a new commit, instead of
    /// choosing a higher one.
    ReuseTimestamp,
    /// Injected bug: the adjudicator skips the conflict check for written keys.
    SkipWriteCheck,
    /// Injected bug: the shard closes timestamps above its durable ceiling.
    CloseAboveCeiling,
    /// Injected bug: the adjudicator closes a timestamp although commits at or below it are still
    /// being appended to the journal.
    CloseOverInFlight,
    /// Injected bug: the leader commits at or below a timestamp that it has already announced to
    /// other nodes as closed.
    ForgetPushedTimestamp,
    /// Injected bug: the adjudicator decides a repeated request again, instead of returning its
    /// recorded outcome.
    ForgetOutcomes,
    /// Injected bug: the deciding shard tells the participants that a transaction is aborted,
    /// although an earlier leader of the shard may have committed it.
    AbortWithoutAuthority,
    /// Injected bug: in a planned leader transfer, the leader hands its state to its successor
    /// while a transaction that it voted for is still undecided.
    HandOverOpenVotes,
    /// Injected bug: a new leader adopts the state that an earlier leader handed over, although
    /// another node has been the leader since.
    AdoptFromAnyTerm,
    /// Injected bug: a new leader adopts the conflict history that the old leader handed over,
    /// although the old leader has appended to the journal since sending it.
    AdoptAtAnyPosition,
    /// Injected bug: the check of an index range ignores the entries that have no conflict class.
    IgnoreIndexEntries,
    /// Injected bug: an index range is checked although the shard has forgotten some of the entries
    /// that were written since the snapshot.
    IgnoreEntryFloor,
    /// Injected bug: the participants are asked for their votes while the write set is still on its way
    /// to the deciding shard.
    PrepareBesideRows,
    /// Injected bug: some shards vote while the ceiling of another one waits behind a large entry.
    PrepareWithoutRoom,
    /// Injected bug: the coordinator's timeouts run while a large request is in transit.
    ResendLargeRequest,
    /// Injected bug: the participants vote although the deciding shard's new leader has not taken over yet.
    PrepareBeforeTakeover,
    /// Injected bug: a commit relies on the room that its shards had before it waited in an inbox.
    TrustEarlierRoom,
}
