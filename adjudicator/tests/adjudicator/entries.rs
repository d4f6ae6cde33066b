//! Tests of the appends in flight and of ceilings, with both low and high latency to the quorum.

use std::assert_matches;
use std::sync::Arc;

use adjudicator::{Adjudicator, Config, Input, Output};
use bytes::Bytes;
use protocol::adjudication::{Part, Prepare, ShardMessage, Vote, VoteAnswer};
use protocol::journal::{JournalEntry, Leadership, Position};
use protocol::transaction::{CommitRequest, ConflictClass, Write};
use protocol::{ClockReading, ShardId, Timestamp, TransactionId};

const NOW: u64 = 1_000;

fn step(adjudicator: &mut Adjudicator, input: Input) -> Vec<usize> {
    let mut outputs = Vec::new();
    adjudicator.step(ClockReading::exact(Timestamp(NOW)), input, &mut outputs);
    let sizes = outputs.iter().map(|output| match output {
        Output::Append { entry, .. } => match entry.as_ref() {
            JournalEntry::Transactions(all) => all.len(),
            other => panic!("unexpected {other:?}"),
        },
        other => panic!("unexpected {other:?}"),
    });
    sizes.collect()
}

/// Submits the commits one by one while no append completes. Returns the number of transactions in
/// each entry that is sent.
fn sent(adjudicator: &mut Adjudicator, commits: std::ops::Range<u8>) -> Vec<usize> {
    let mut sizes = Vec::new();
    for number in commits {
        let write = Write {
            key: Bytes::from(vec![0, 0, 7, 208, 0, 1, number]),
            value: None,
            class: Some(ConflictClass::Exclusive),
        };
        let request = CommitRequest {
            id: TransactionId(uuid::Uuid::from_u128(u128::from(number) + 1)),
            tau_start: Timestamp(NOW - 1),
            writes: vec![write].into(),
            row_deltas: Vec::new(),
            checks: Vec::new(),
            ranges: Vec::new(),
            schema: Vec::new(),
        };
        sizes.extend(step(adjudicator, Input::Message(ShardMessage::Commit(request))));
        sizes.extend(step(adjudicator, Input::Flush));
    }
    sizes
}

#[test]
fn limit_on_journal_appends_in_flight_grows_with_their_latency() {
    let config = Config { max_in_flight: 8, ..Config::default() };
    let mut adjudicator = Adjudicator::new(ShardId(0), Arc::new(config));
    let leadership = Leadership {
        term: 1,
        ceiling: Timestamp(900),
        last_commit: Timestamp(900),
        position: Position(0),
    };
    assert_eq!(step(&mut adjudicator, Input::LeadershipGained(leadership)), []);
    adjudicator.set_append_latency(300_000);
    assert_eq!(sent(&mut adjudicator, 0..12), [1; 8], "four wait");
    adjudicator.set_append_latency(30_000_000);
    let mut expected = vec![5];
    expected.extend([1; 21]);
    assert_eq!(sent(&mut adjudicator, 12..40), expected, "30 entries are in flight");
    adjudicator.set_append_latency(60_000_000_000);
    assert_eq!(sent(&mut adjudicator, 40..200).len(), 34, "64 at most");
}

#[test]
fn ceiling_has_room_for_a_vote_after_a_slow_append() {
    for millis in [1, 700, 900, 3_000, 5_000] {
        let (latency, mut outputs) = (millis * 1_000_000, Vec::new());
        let after = |nanos: u64| ClockReading::exact(Timestamp(NOW + nanos));
        let mut adjudicator = Adjudicator::new(ShardId(1), Arc::new(Config::default()));
        adjudicator.set_append_latency(latency);
        let leadership = Leadership {
            term: 1,
            ceiling: Timestamp(900),
            last_commit: Timestamp(900),
            position: Position(0),
        };
        adjudicator.step(after(0), Input::LeadershipGained(leadership), &mut outputs);
        let prepare = Prepare {
            id: TransactionId(uuid::Uuid::from_u128(1)),
            tau_start: Timestamp(NOW - 1),
            deciding_shard: ShardId(0),
            part: Part::default(),
            deciding_part: None,
        };
        adjudicator.step(after(0), Input::Message(ShardMessage::Prepare(prepare)), &mut outputs);
        let Some(Output::Append { number, .. }) = outputs.pop() else { panic!("no ceiling") };
        let appended = Input::Appended { number, result: Ok(Position(1)) };
        adjudicator.step(after(latency), appended, &mut outputs);
        let [Output::Send { message, .. }] = &outputs[..] else { panic!("{millis}: {outputs:?}") };
        assert_matches!(message, ShardMessage::Vote(Vote { answer: VoteAnswer::Yes { .. }, .. }));
    }
}
