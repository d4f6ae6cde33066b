//! Direct calls of a participant: when they are taken, and what they leave for the shard's task.

use std::assert_matches;

use bytes::Bytes;
use protocol::TransactionId;
use protocol::adjudication::{Decision, Part, Prepare, Verdict, Vote, VoteAnswer};
use protocol::journal::{JournalEntry, Leadership, Position};
use protocol::transaction::{CommitRequest, ConflictClass, Write};
use runtime::ManualClock;

use super::*;

const NOW: Timestamp = Timestamp(1_000_000_000_000);
const DECIDING: ShardId = ShardId(0);

fn id(number: u128) -> TransactionId {
    TransactionId(uuid::Uuid::from_u128(number))
}

fn step(shard: &Published, input: Input) -> Vec<Output> {
    let mut outputs = Vec::new();
    shard.step(input, &mut outputs);
    outputs
}

fn leader() -> Published {
    let machine = Adjudicator::new(ShardId(1), Arc::default());
    let shard = Published::new(machine, Arc::new(ManualClock::new(NOW)));
    let (ceiling, last_commit) = (Timestamp::ZERO, Timestamp::ZERO);
    let leadership = Leadership { term: 1, ceiling, last_commit, position: Position(0) };
    step(&shard, Input::LeadershipGained(leadership));
    shard
}

fn leader_with_ceiling() -> Published {
    let shard = leader();
    step(&shard, Input::CloseTimestamp { token: 0, at_least: NOW });
    step(&shard, Input::Appended { number: 0, result: Ok(Position(1)) });
    shard
}

fn key(number: u128, index: usize) -> Bytes {
    format!("key {number} {index:08}").into()
}

fn prepare(number: u128, keys: usize) -> ShardMessage {
    let keys: Vec<Bytes> = (0..keys).map(|index| key(number, index)).collect();
    let keys = keys.iter().map(|key| (&key[..], ConflictClass::Exclusive)).collect();
    ShardMessage::Prepare(Prepare {
        id: id(number),
        tau_start: NOW,
        deciding_shard: DECIDING,
        part: Part { keys, ..Part::default() },
        deciding_part: None,
    })
}

fn abort(number: u128) -> ShardMessage {
    ShardMessage::Decision(Decision { id: id(number), verdict: Verdict::Aborted })
}

fn is_yes(vote: &Option<Addressed>) -> bool {
    matches!(
        vote,
        Some((DECIDING, ShardMessage::Vote(Vote { answer: VoteAnswer::Yes { .. }, .. })))
    )
}

#[test]
fn only_the_first_vote_under_a_ceiling_wakes_the_task() {
    let shard = leader_with_ceiling();
    for number in 1..=3 {
        let voted = shard.call(prepare(number, 1)).expect("a direct call");
        assert!(is_yes(&voted.vote));
        assert_eq!(voted.needs_task, number == 1);
        assert_eq!(shard.open_votes.load(Ordering::SeqCst), 1);
        assert!(!shard.call(abort(number)).expect("a direct call").needs_task);
        assert_eq!(shard.open_votes.load(Ordering::SeqCst), 0);
        let ceiling = shard.machine().ceiling();
        assert_eq!(shard.timer(), Some(ceiling));
    }
    step(&shard, Input::Tick);
    assert_eq!(shard.timer(), None);
    assert!(shard.call(prepare(4, 1)).expect("a direct call").needs_task);
}

#[test]
fn ceiling_that_a_direct_prepare_needs_is_left_for_the_task() {
    let shard = leader();
    let called = shard.call(prepare(1, 1)).expect("a direct call");
    assert!(called.vote.is_none() && called.needs_task);
    assert!(shard.call(prepare(2, 1)).is_err(), "an output is pending");
    let outputs = step(&shard, Input::Flush);
    let [Output::Append { number: 0, entry }] = &outputs[..] else { panic!("{outputs:?}") };
    assert_matches!(**entry, JournalEntry::Ceiling(_));
    let outputs = step(&shard, Input::Appended { number: 0, result: Ok(Position(1)) });
    assert!(matches!(outputs[..], [Output::Send { to: DECIDING, .. }]), "{outputs:?}");
}

#[test]
fn direct_decision_that_releases_a_commit_wakes_the_task() {
    let shard = leader_with_ceiling();
    assert!(is_yes(&shard.call(prepare(2, 1)).expect("a direct call").vote));
    let write = Write { key: key(2, 0), value: None, class: Some(ConflictClass::Exclusive) };
    let older = CommitRequest {
        id: id(1),
        tau_start: NOW,
        writes: vec![write].into(),
        row_deltas: Vec::new(),
        checks: Vec::new(),
        ranges: Vec::new(),
        schema: Vec::new(),
    };
    step(&shard, Input::Message(ShardMessage::Commit(older)));
    assert_eq!(step(&shard, Input::Flush), []);
    assert!(shard.call(abort(2)).expect("a direct call").needs_task);
    assert_matches!(step(&shard, Input::Flush)[..], [Output::Append { .. }]);
}

#[test]
fn prepare_does_not_overtake_a_decision_in_the_inbox() {
    let shard = leader_with_ceiling();
    shard.queued_decisions.store(1, Ordering::SeqCst);
    assert!(shard.call(prepare(1, 1)).is_err());
    assert!(shard.call(abort(2)).is_ok());
}

#[test]
fn busy_or_draining_shard_and_large_transaction_need_the_inbox() {
    let shard = leader_with_ceiling();
    let busy = shard.machine();
    assert!(shard.call(prepare(1, 1)).is_err());
    drop(busy);
    let large = shard.call(prepare(2, INLINE_KEYS.get() + 1)).err().expect("too large");
    step(&shard, Input::Message(large));
    assert!(shard.call(abort(2)).is_err());
    step(&shard, Input::Message(abort(2)));
    assert!(is_yes(&shard.call(prepare(3, 1)).expect("a direct call").vote));
    step(&shard, Input::Drain);
    assert!(shard.call(abort(3)).is_err());
}
