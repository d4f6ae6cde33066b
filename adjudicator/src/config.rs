//! The limits and timeouts of an adjudicator, and the mutations that tests inject.

/// The conflict history covers 6 minutes. Older transactions are validated against storage.
pub const HISTORY_AGE_NANOS: u64 = 6 * 60 * 1_000_000_000;
/// How far a new ceiling is set above the timestamp that needs it: 1 second.
pub const STRIDE_NANOS: u64 = 1_000_000_000;
/// When the ceiling is raised in order to close a timestamp, it is set this far above that
/// timestamp, unless the normal distance (`stride_nanos`) is smaller. A new leader commits nothing
/// until the previous leader's ceiling has passed. So while timestamps are being closed for
/// readers, a failover takes between two thirds of this duration and all of it.
pub const CLOSING_STRIDE_NANOS: u64 = 600_000_000;
/// A shard votes only if its ceiling is at least this far ahead, so that the deciding shard has
/// time to choose a commit timestamp under it.
pub const MINIMUM_ROOM_NANOS: u64 = STRIDE_NANOS / 4;
/// Timestamps further than this ahead of the clock are refused.
pub const MAX_AHEAD_NANOS: u64 = 5 * 1_000_000_000;
/// How long a participant that has received no decision waits to learn the outcome from the
/// journals. After this time it records the transaction's keys as written at `tau_max`.
pub const ASSUMED_KEEP_NANOS: u64 = 10 * 1_000_000_000;
/// The limit on appends in flight grows by one for each multiple of this duration in the measured
/// append latency. With a distant quorum, a commit therefore waits at most this long for its
/// journal entry to be sent. With a nearby quorum the limit stays low, so entries are few and
/// large.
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
    /// The initial timestamp lead.
    /// [`Input::PushClosedTimestamp`](crate::Input::PushClosedTimestamp) changes it.
    pub lead_nanos: u64,
    pub max_ahead_nanos: u64,
    pub history_age_nanos: u64,
    pub assumed_keep_nanos: u64,
    /// The maximum number of keys in the conflict history.
    pub max_keys: usize,
    /// The maximum number of outcomes kept for repeated requests and status queries.
    pub max_outcomes: usize,
    /// The maximum number of tables in the schema history.
    pub max_tables: usize,
    /// The maximum number of transactions that this shard has voted for and whose outcome it does
    /// not know yet.
    pub max_prepared: usize,
    /// The maximum number of transactions that wait for a fence or for a higher ceiling.
    pub max_waiting: usize,
    /// The maximum number of transactions whose votes have arrived before their prepare.
    pub max_early_votes: usize,
    /// The maximum number of appends in flight. At the limit, decided transactions accumulate in
    /// the next entry. Slow appends raise the limit: see [`ENTRY_NANOS`].
    pub max_in_flight: usize,
    pub max_batch_transactions: usize,
    pub max_batch_bytes: usize,
    /// The maximum number of waiting requests to close a timestamp.
    pub max_close_requests: usize,
    /// The size limits for the conflict history's keys and for the transaction outcomes in a
    /// handover. Beyond a limit, the oldest entries are left out.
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
            max_outcomes: 1 << 17,
            max_tables: 1 << 16,
            max_prepared: 4_096,
            max_waiting: 4_096,
            max_early_votes: 4_096,
            max_in_flight: 8,
            max_batch_transactions: 1_024,
            max_batch_bytes: 8 << 20,
            max_close_requests: 1_024,
            max_handover_key_bytes: 2 << 20,
            max_handover_outcome_bytes: 1 << 20,
            hash_seed: 0x51_7C_C1_B7_27_22_0A_95,
            mutation: None,
        }
    }
}

impl Config {
    #[inline]
    pub(crate) fn is_mutated(&self, mutation: Mutation) -> bool {
        cfg!(debug_assertions) && self.mutation == Some(mutation)
    }
}

/// A protocol rule that a test disables, to prove that the checkers detect the violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mutation {
    /// Votes without placing fences.
    DropFence,
    /// A new leader accepts every `tau_start` and starts at time zero.
    ForgetFloor,
    /// Commits above the votes' `tau_max`.
    IgnoreTauMax,
    /// Replies *committed* before the append is durable.
    AcknowledgeBeforeDurable,
    /// A shard that has voted for a transaction and receives no decision treats the transaction as
    /// aborted.
    AbortOnLostDecision,
    /// The shard may give a new commit the highest timestamp that it has already used.
    ReuseTimestamp,
    /// Skips the conflict check for written keys.
    SkipWriteCheck,
    /// Closes timestamps above the durable ceiling.
    CloseAboveCeiling,
    /// Closes a timestamp while entries at or below it are in flight.
    CloseOverInFlight,
    /// The leader commits at or below a closed timestamp that it has already pushed to other nodes.
    ForgetPushedTimestamp,
    /// Decides a repeated request again.
    ForgetOutcomes,
    /// Sends an abort to the participants although a predecessor may have committed the
    /// transaction.
    AbortWithoutAuthority,
    /// The leader sends its handover to its successor while a transaction that it voted for is
    /// still undecided.
    HandOverOpenVotes,
    /// Adopts a handover although another node has been the leader since it was sent.
    AdoptFromAnyTerm,
    /// Adopts a handover although its sender has appended to the journal since sending it.
    AdoptAtAnyPosition,
}
