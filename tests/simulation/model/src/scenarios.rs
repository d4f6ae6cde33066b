//! The model checker's scenarios. Each has a few transactions over a few keys, and a limit on how
//! often each kind of fault may occur.

use adjudicator::Mutation;
use bytes::Bytes;
use protocol::key::{PRIMARY_INDEX, ShardMap, prefix};
use protocol::transaction::{Check, CommitRequest, ConflictClass, Write};
use protocol::{ShardId, TableId, Timestamp, TransactionId};

use crate::world::{Budget, START, World, config};

pub const SHARDS: u32 = 3;

/// One case for the model checker to explore: a set of transactions, and limits on how often each
/// fault may occur.
#[derive(Clone, Debug)]
pub struct Scenario {
    pub name: &'static str,
    pub requests: Vec<CommitRequest>,
    pub budget: Budget,
    pub clock_error: u64,
}

impl Scenario {
    /// Builds the model's initial state for this scenario.
    pub fn world(&self, mutation: Option<Mutation>) -> World {
        let map = ShardMap::new(SHARDS);
        World::new(&self.requests, &map, self.budget, self.clock_error, config(mutation))
    }
}

/// A key that `shard` owns.
fn key(shard: u32) -> Bytes {
    let map = ShardMap::new(SHARDS);
    for stripe in 0u64..1_000 {
        let mut key = prefix(TableId(2_000), PRIMARY_INDEX).to_vec();
        key.push(1);
        key.extend_from_slice(&(stripe << 12).to_be_bytes());
        if map.shard_of(&key) == ShardId(shard) {
            return key.into();
        }
    }
    unreachable!("every shard owns one of a thousand stripes")
}

/// Builds the commit request of transaction `number`, which writes one key on each of `shards`. Its
/// snapshot timestamp is [`START`] plus `offset`.
fn writes(number: u128, offset: i64, shards: &[u32], class: ConflictClass) -> CommitRequest {
    let write = |shard: &u32| Write { key: key(*shard), value: None, class: Some(class) };
    CommitRequest {
        id: TransactionId(uuid::Uuid::from_u128(number)),
        tau_start: Timestamp(START.saturating_add_signed(offset)),
        writes: shards.iter().map(write).collect(),
        row_deltas: Vec::new(),
        checks: vec![],
        ranges: vec![],
        schema: vec![],
    }
}

fn reads(mut request: CommitRequest, shards: &[u32]) -> CommitRequest {
    let check = |shard: &u32| Check { key: key(*shard), class: ConflictClass::Read };
    request.checks.extend(shards.iter().map(check));
    request
}

const EXCLUSIVE: ConflictClass = ConflictClass::Exclusive;
const SHARE: ConflictClass = ConflictClass::KeyShare;
const NO_FAULTS: Budget = Budget {
    time: 0,
    crashes: 0,
    stale_leaders: 0,
    duplicates: 0,
    clocks: 0,
    closes: 0,
    unknown_results: 0,
    timeouts: 0,
    deliveries: 0,
    pushes: 0,
    transfers: 0,
    acknowledgements: 0,
};

/// Two conflicting two-shard transactions, and a later single-shard one.
fn ring() -> Vec<CommitRequest> {
    vec![
        writes(1, -1, &[0, 1], EXCLUSIVE),
        writes(2, 0, &[1, 2], EXCLUSIVE),
        writes(3, 5, &[1], EXCLUSIVE),
    ]
}

/// One transaction that writes to both shards, and two that write only to the second shard: one
/// concurrent with the first transaction, and one later.
fn pair() -> Vec<CommitRequest> {
    vec![
        writes(1, -1, &[0, 1], EXCLUSIVE),
        writes(2, 0, &[1], EXCLUSIVE),
        writes(3, 5, &[1], EXCLUSIVE),
    ]
}

/// Transactions whose snapshots are later than the initial ceiling of every shard.
fn late() -> Vec<CommitRequest> {
    vec![
        writes(1, 5, &[0, 1], EXCLUSIVE),
        writes(2, 5, &[0], EXCLUSIVE),
        writes(3, 5, &[1], EXCLUSIVE),
    ]
}

/// Three transactions that use the same key, each with the conflict class of `FOR KEY SHARE`. They
/// do not conflict, so several of them can commit in one journal.
fn shares() -> Vec<CommitRequest> {
    vec![writes(1, -1, &[1], SHARE), writes(2, -1, &[1], SHARE), writes(3, 5, &[0, 1], SHARE)]
}

/// Write skew over two shards: each of the first two transactions reads the key that the other
/// writes.
fn skew() -> Vec<CommitRequest> {
    vec![
        reads(writes(1, -1, &[0], EXCLUSIVE), &[1]),
        reads(writes(2, 0, &[1], EXCLUSIVE), &[0]),
        writes(3, 1, &[0, 1], EXCLUSIVE),
    ]
}

/// The scenarios that every test run explores exhaustively.
pub fn all() -> Vec<Scenario> {
    let scenario = |name, requests, budget| Scenario { name, requests, budget, clock_error: 0 };
    vec![
        scenario("ring, time", ring(), Budget { time: 2, ..NO_FAULTS }),
        scenario("ring, crash", ring(), Budget { crashes: 1, time: 2, ..NO_FAULTS }),
        scenario("ring, duplicate", ring(), Budget { duplicates: 1, time: 2, ..NO_FAULTS }),
        scenario("ring, close", ring(), Budget { closes: 1, time: 1, ..NO_FAULTS }),
        scenario("pair, push", pair(), Budget { pushes: 2, ..NO_FAULTS }),
        scenario("pair, push, crash", pair(), Budget { pushes: 1, crashes: 1, ..NO_FAULTS }),
        scenario("pair, crash", pair(), Budget { crashes: 1, time: 2, ..NO_FAULTS }),
        scenario("pair, stale leader", pair(), Budget { stale_leaders: 1, time: 2, ..NO_FAULTS }),
        scenario("pair, clock", pair(), Budget { clocks: 1, time: 2, ..NO_FAULTS }),
        scenario(
            "pair, unknown append",
            pair(),
            Budget { unknown_results: 1, time: 2, ..NO_FAULTS },
        ),
        scenario(
            "shares, unknown append, close",
            shares(),
            Budget { unknown_results: 1, closes: 1, ..NO_FAULTS },
        ),
        scenario(
            "pair, delivery",
            pair(),
            Budget { deliveries: 1, time: 2, closes: 1, ..NO_FAULTS },
        ),
        scenario("pair, retry", pair(), Budget { timeouts: 1, crashes: 1, time: 1, ..NO_FAULTS }),
        scenario(
            "pair, retry, stale leader",
            pair(),
            Budget { timeouts: 1, stale_leaders: 1, ..NO_FAULTS },
        ),
        scenario(
            "late, retry, stale leader",
            late(),
            Budget { timeouts: 1, stale_leaders: 1, time: 2, ..NO_FAULTS },
        ),
        scenario(
            "shares, crash, close",
            shares(),
            Budget { crashes: 1, closes: 1, time: 1, ..NO_FAULTS },
        ),
        scenario(
            "shares, stale leader, close",
            shares(),
            Budget { stale_leaders: 1, closes: 1, time: 1, ..NO_FAULTS },
        ),
        scenario(
            "late, crash, close",
            late(),
            Budget { crashes: 1, closes: 1, time: 2, ..NO_FAULTS },
        ),
        scenario("shares, duplicate", shares(), Budget { duplicates: 2, time: 1, ..NO_FAULTS }),
        scenario("skew, time", skew(), Budget { time: 2, ..NO_FAULTS }),
        scenario("skew, clock", skew(), Budget { clocks: 1, time: 1, ..NO_FAULTS }),
        Scenario {
            name: "pair, clock error, crash",
            requests: pair(),
            budget: Budget { crashes: 1, clocks: 1, time: 1, ..NO_FAULTS },
            clock_error: 1,
        },
    ]
}

/// Scenarios with planned leader transfers that succeed, fail, or are interrupted by a crash.
pub fn transfers() -> Vec<Scenario> {
    let scenario = |name, requests, budget| Scenario { name, requests, budget, clock_error: 0 };
    let one = Budget { transfers: 1, ..NO_FAULTS };
    let rivals = || vec![writes(1, -1, &[1], EXCLUSIVE), writes(2, 0, &[1], EXCLUSIVE)];
    let vote = vec![writes(1, -1, &[0, 1], EXCLUSIVE), writes(2, -1, &[1], EXCLUSIVE)];
    let late = vec![writes(1, -1, &[1], EXCLUSIVE), writes(2, 4, &[1], EXCLUSIVE)];
    vec![
        scenario("pair, transfer", pair(), one),
        scenario("vote, transfer", vote, one),
        scenario("rivals, two transfers", rivals(), Budget { transfers: 2, ..one }),
        scenario("rivals, transfer, retry", rivals(), Budget { timeouts: 1, ..one }),
        scenario("late, transfer", late, Budget { time: 2, ..one }),
        scenario(
            "lone, transfer, crash",
            vec![writes(1, -1, &[1], EXCLUSIVE)],
            Budget { crashes: 1, closes: 1, ..one },
        ),
    ]
}

/// Scenarios with a race between the two ways in which a coordinator learns of its commit: the
/// leader replies, or the journal delivers the commit to the coordinator's node.
pub fn acknowledgements() -> Vec<Scenario> {
    let scenario = |name, requests, budget| Scenario { name, requests, budget, clock_error: 0 };
    let both = Budget { acknowledgements: 2, time: 1, ..NO_FAULTS };
    let lone = || vec![writes(1, 0, &[1], EXCLUSIVE)];
    let rivals = || vec![writes(1, -1, &[1], EXCLUSIVE), writes(2, 0, &[1], EXCLUSIVE)];
    let vote = || vec![writes(1, -1, &[0, 1], EXCLUSIVE), writes(2, 0, &[1], EXCLUSIVE)];
    let next = vec![writes(1, -1, &[0, 1], EXCLUSIVE), writes(2, 3, &[1], EXCLUSIVE)];
    vec![
        scenario("lone", lone(), both),
        scenario("lone, transfer", lone(), Budget { transfers: 1, ..both }),
        scenario("next transaction", next, Budget { time: 2, ..both }),
        scenario("rivals, retry", rivals(), Budget { timeouts: 1, crashes: 1, ..both }),
        scenario("rivals, stale leader", rivals(), Budget { stale_leaders: 1, ..both }),
        scenario("vote, crash", vote(), Budget { crashes: 1, ..both }),
        scenario("vote, unknown append", vote(), Budget { unknown_results: 1, ..both }),
    ]
}

/// The scenarios that allow all faults at once. They have too many states to explore completely, so
/// they are used for random walks and long searches.
pub fn large() -> Vec<Scenario> {
    let budget = Budget {
        time: 6,
        crashes: 2,
        stale_leaders: 1,
        duplicates: 3,
        clocks: 3,
        closes: 4,
        unknown_results: 2,
        timeouts: 3,
        deliveries: 3,
        pushes: 3,
        transfers: 3,
        acknowledgements: 3,
    };
    let all = [("ring", ring()), ("pair", pair()), ("shares", shares()), ("skew", skew())];
    let scenario = |(name, requests)| Scenario { name, requests, budget, clock_error: 1 };
    all.into_iter().map(scenario).collect()
}
