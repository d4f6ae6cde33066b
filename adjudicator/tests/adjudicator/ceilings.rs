//! Runs multi-shard commits in simulated time, to check that ceilings keep up with the round trip.

use std::collections::BTreeMap;
use std::sync::Arc;

use adjudicator::{Adjudicator, Config, Input, Output};
use protocol::adjudication::{DecidingPart, Part, Prepare, ShardMessage};
use protocol::journal::{JournalEntry, Leadership, Position};
use protocol::transaction::Outcome;
use protocol::{ClockReading, ShardId, Timestamp, TransactionId};

const MILLI: u64 = 1_000_000;
const SHARDS: u32 = 3;
const PUSH_INTERVAL: usize = 10;
/// It has no common factor with the periods of the ceilings, so commits meet all their phases.
const COMMIT_INTERVAL: usize = 37;

/// All times are milliseconds.
#[derive(Clone, Copy, Debug)]
struct Shape {
    append: u64,
    /// The delay between the leaders of two shards.
    one_way: u64,
    clock_bound: u64,
}

#[derive(Default)]
struct Observed {
    /// The latency of each commit.
    latencies: Vec<u64>,
    /// The greatest distance from the expected commit timestamp to a new ceiling.
    furthest_ceiling: u64,
}

/// The inputs of the shards, by time and then in order of sending.
#[derive(Default)]
struct Events {
    due: BTreeMap<(u64, u64), (ShardId, Input)>,
    sent: u64,
}

impl Events {
    fn add(&mut self, at: u64, to: ShardId, input: Input) {
        self.sent += 1;
        self.due.insert((at, self.sent), (to, input));
    }

    /// Sends the prepares of a transaction whose id is its start time. Its coordinator is beside
    /// shard 1, whose vote must therefore last longest.
    fn commit(&mut self, at: u64, one_way: u64) {
        for shard in (0..SHARDS).map(ShardId) {
            let deciding_part = (shard.0 == 0).then(|| DecidingPart {
                participants: (1..SHARDS).map(ShardId).collect(),
                writes: Default::default(),
                row_deltas: Vec::new(),
            });
            let prepare = Prepare {
                id: TransactionId(uuid::Uuid::from_u128(at.into())),
                tau_start: Timestamp(at * MILLI),
                deciding_shard: ShardId(0),
                part: Part::default(),
                deciding_part,
            };
            let arrival = if shard.0 == 1 { at } else { at + one_way };
            self.add(arrival, shard, Input::Message(ShardMessage::Prepare(prepare)));
        }
    }
}

/// Pushes closed timestamps for 12 seconds, and starts a commit at each of the times `commits`.
fn run(shape: Shape, commits: impl Iterator<Item = u64>) -> Observed {
    let Shape { append, one_way, clock_bound } = shape;
    let (mut events, mut observed, mut shards) = (Events::default(), Observed::default(), vec![]);
    let lead_nanos = append * MILLI;
    for shard in (0..SHARDS).map(ShardId) {
        let mut adjudicator = Adjudicator::new(shard, Arc::new(Config::default()));
        adjudicator.set_append_latency(append * MILLI);
        shards.push(adjudicator);
        let (ceiling, last_commit, position) = (Timestamp::ZERO, Timestamp::ZERO, Position(0));
        let leadership = Leadership { term: 1, ceiling, last_commit, position };
        events.add(1_000, shard, Input::LeadershipGained(leadership));
        for at in (1_000 + 70 * u64::from(shard.0)..13_000).step_by(PUSH_INTERVAL) {
            events.add(at, shard, Input::PushClosedTimestamp { token: at, lead_nanos });
        }
    }
    commits.for_each(|at| events.commit(at, one_way));
    while let Some(((now, _), (shard, input))) = events.due.pop_first() {
        let earliest = Timestamp((now - clock_bound) * MILLI);
        let clock = ClockReading { earliest, latest: Timestamp((now + clock_bound) * MILLI) };
        let mut outputs = Vec::new();
        for input in [input, Input::Flush] {
            shards[shard.0 as usize].step(clock, input, &mut outputs);
        }
        for output in outputs {
            match output {
                Output::Append { number, entry } => {
                    if let JournalEntry::Ceiling(ceiling) = *entry {
                        let ahead = ceiling.nanos_since(clock.latest.plus_nanos(lead_nanos));
                        observed.furthest_ceiling = observed.furthest_ceiling.max(ahead / MILLI);
                    }
                    let result = Ok(Position(number + 1));
                    events.add(now + append, shard, Input::Appended { number, result });
                }
                Output::Send { to, message } => {
                    events.add(now + one_way, to, Input::Message(message));
                }
                Output::Reply { id, outcome } => {
                    assert!(matches!(outcome, Outcome::Committed { .. }), "{shape:?}: {outcome:?}");
                    observed.latencies.push(now - id.0.as_u128() as u64);
                }
                Output::Pushed { .. } => {}
                other => panic!("unexpected {other:?}"),
            }
        }
    }
    observed
}

#[test]
fn multi_shard_commit_neither_waits_for_a_ceiling_nor_expires_at_any_round_trip() {
    for append in [2, 70, 140, 180, 280, 400, 500] {
        for (one_way, clock_bound) in [(0, 0), (append / 2, 0), (append / 2, 100)] {
            let shape = Shape { append, one_way, clock_bound };
            let commits = (3_000..10_000).step_by(COMMIT_INTERVAL);
            let latencies = run(shape, commits.clone()).latencies;
            assert_eq!(latencies, vec![2 * one_way + append; commits.count()], "{shape:?}");
        }
    }
}

/// A new leader waits for the last ceiling to pass.
#[test]
fn ceiling_is_further_ahead_only_for_a_distant_quorum_and_not_much_for_a_stalled_disk() {
    for (append, limit) in [(2, 600), (140, 600), (400, 1_400), (3_000, 1_750)] {
        let shape = Shape { append, one_way: 0, clock_bound: 0 };
        let ahead = run(shape, std::iter::empty()).furthest_ceiling;
        assert!((limit - 1..=limit).contains(&ahead), "{shape:?}: {ahead}");
    }
}
