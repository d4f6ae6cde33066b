//! Tests of planned leader transfers: the state that the new leader takes over from the old one
//! (the handover), and the cases in which it must discard that state.

use std::assert_matches;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use adjudicator::handover::Handover;
use adjudicator::{Adjudicator, Config, Input, Output};
use bytes::Bytes;
use protocol::adjudication::{ShardMessage, StatusQuery};
use protocol::journal::{Leadership, Position};
use protocol::transaction::{
    CommitRequest, ConflictClass, Outcome, RangeCheck, Refusal, SchemaUse, Write,
};
use protocol::{ClockReading, ShardId, TableId, Timestamp, TransactionId};

const START: u64 = 900;
const NOW: u64 = 1_000;
const CEILING: Timestamp = Timestamp(1_000_000);

/// An adjudicator whose appends are durable at once.
struct Leader {
    machine: Adjudicator,
    position: Position,
}

impl Leader {
    fn new(config: &Config) -> Leader {
        let machine = Adjudicator::new(ShardId(0), Arc::new(config.clone()));
        Leader { machine, position: Position(0) }
    }

    fn first(config: &Config) -> Leader {
        let mut leader = Leader::new(config);
        leader.gain(1, Position(0), Timestamp(START));
        leader
    }

    fn step(&mut self, input: Input) -> Vec<Output> {
        let (now, mut outputs) = (ClockReading::exact(Timestamp(NOW)), Vec::new());
        self.machine.step(now, input, &mut outputs);
        self.machine.step(now, Input::Flush, &mut outputs);
        for output in outputs.clone() {
            if let Output::Append { number, .. } = output {
                self.position.0 += 1;
                outputs.extend(self.step(Input::Appended { number, result: Ok(self.position) }));
            }
        }
        outputs
    }

    fn gain(&mut self, term: u64, position: Position, ceiling: Timestamp) {
        self.position = position;
        self.step(Input::LeadershipGained(Leadership {
            term,
            ceiling,
            last_commit: Timestamp::ZERO,
            position,
        }));
    }

    fn commit(&mut self, request: CommitRequest) -> Outcome {
        match self.step(Input::Message(ShardMessage::Commit(request))).pop() {
            Some(Output::Reply { outcome, .. }) => outcome,
            other => panic!("no reply: {other:?}"),
        }
    }

    /// Starts a planned leader transfer, and returns the state for the next leader after encoding
    /// and decoding it as the network would.
    fn hand_over(&mut self) -> Arc<Handover> {
        let [Output::Handover(handover)] = &self.step(Input::Drain)[..] else { panic!("not idle") };
        let bytes = postcard::to_vec(&**handover).expect("encodes");
        Arc::new(postcard::from_bytes(&bytes).expect("decodes"))
    }

    fn successor(&mut self, config: &Config, term: u64) -> Leader {
        let mut next = Leader::new(config);
        next.step(Input::HandoverReceived(self.hand_over()));
        next.gain(term, self.position, CEILING);
        next
    }
}

fn id(number: u32) -> TransactionId {
    TransactionId(uuid::Uuid::from_u128(number.into()))
}

fn write(number: u32, key: u32, tau_start: u64) -> CommitRequest {
    let key = Bytes::from([[0, 0, 7, 208], key.to_be_bytes()].concat());
    CommitRequest {
        id: id(number),
        tau_start: Timestamp(tau_start),
        writes: vec![Write { key, value: None, class: Some(ConflictClass::Exclusive) }].into(),
        row_deltas: Vec::new(),
        checks: Vec::new(),
        ranges: Vec::new(),
        schema: Vec::new(),
    }
}

#[test]
fn planned_leader_transfers_preserve_conflict_history_and_transaction_outcomes() {
    let (config, table) = (Config::default(), TableId(7));
    let mut leader = Leader::first(&config);
    let altering =
        CommitRequest { schema: vec![SchemaUse::Definition(table)], ..write(1, 1, START) };
    let committed = leader.commit(altering.clone());
    assert_eq!(committed, Outcome::Committed { tau_commit: Timestamp(NOW) });
    for term in 2..5 {
        leader = leader.successor(&config, term);
    }
    assert_eq!(leader.commit(altering), committed);
    assert_matches!(leader.commit(write(2, 1, START)), Outcome::Refused(Refusal::Data { .. }));
    let using = CommitRequest { schema: vec![SchemaUse::Rows(table)], ..write(3, 3, START) };
    assert_eq!(leader.commit(using), Outcome::Refused(Refusal::Schema { table }));
    let next = Outcome::Committed { tau_commit: Timestamp(NOW + 1) };
    assert_eq!(leader.commit(write(4, 4, START)), next, "it does not wait for the ceiling");
}

/// The new leader's floor must rise if a size limit makes the handover omit either keys or
/// transaction outcomes.
#[test]
fn incomplete_handover_raises_the_new_leaders_floor() {
    let few_keys = Config { max_handover_key_bytes: 1_000, ..Config::default() };
    let few_outcomes = Config { max_handover_outcome_bytes: 1_000, ..Config::default() };
    for config in [few_keys, few_outcomes] {
        let mut leader = Leader::first(&config);
        for number in 0..200 {
            leader.commit(write(number, number, START));
        }
        let mut next = leader.successor(&config, 2);
        let floor = next.machine.floor().0;
        assert!((NOW + 150..NOW + 199).contains(&floor), "{floor}");
        for number in 0..200 {
            let just_before = NOW + u64::from(number) - 1;
            match next.commit(write(1_000 + number, number, just_before)) {
                Outcome::Refused(Refusal::TooOld { .. }) => assert!(just_before < floor),
                other => assert_matches!(other, Outcome::Refused(Refusal::Data { .. })),
            }
        }
    }
}

#[test]
fn handed_over_conflict_history_is_discarded_if_the_old_leader_resumes() {
    let config = Config::default();
    let (mut leader, mut next) = (Leader::first(&config), Leader::new(&config));
    next.step(Input::HandoverReceived(leader.hand_over()));
    assert_eq!(leader.step(Input::TransferEnded), [Output::AwaitLeadership]);
    let (start, mut outputs) = (Timestamp(START), Vec::new());
    let same = Leadership { term: 1, ceiling: start, last_commit: start, position: Position(0) };
    leader.machine.step(
        ClockReading::exact(Timestamp(NOW)),
        Input::LeadershipGained(same),
        &mut outputs,
    );
    let [Output::Append { number, .. }] = outputs[..] else { panic!("{outputs:?}") };
    assert!(!leader.machine.is_established());
    leader.step(Input::Appended { number, result: Ok(Position(1)) });
    assert!(leader.machine.is_established());
    next.gain(2, Position(1), CEILING);
    assert_eq!((next.machine.has_adopted(), next.machine.floor()), (false, CEILING));
}

/// The next leader is asked for a transaction's status before it has received the handover with
/// that transaction's outcome. When it takes over, its floor must be at or above the old leader's
/// commits.
///
/// Checks: A1
#[test]
fn status_query_before_a_handover_raises_the_new_leaders_floor() {
    let config = Config::default();
    let (mut leader, mut next) = (Leader::first(&config), Leader::new(&config));
    leader.commit(write(1, 1, START));
    let request = StatusQuery { id: id(1), tau_start: Some(Timestamp(START)) };
    next.step(Input::Message(ShardMessage::Status(request)));
    next.step(Input::HandoverReceived(leader.hand_over()));
    next.gain(2, leader.position, CEILING);
    assert_eq!(next.machine.floor(), Timestamp(NOW));
}

/// The journal has a commit that the handover does not cover, so the next commit would be out of
/// order, and every replica would stop at its entry.
#[test]
fn commit_out_of_order_panics_before_its_append_and_the_shard_does_nothing_more() {
    let config = Config::default();
    let mut next = Leader::new(&config);
    next.step(Input::HandoverReceived(Leader::first(&config).hand_over()));
    let leadership = Leadership {
        term: 2,
        ceiling: Timestamp(u64::MAX),
        last_commit: CEILING,
        position: Position(0),
    };
    next.step(Input::LeadershipGained(leadership));
    let now = ClockReading::exact(Timestamp(NOW));
    assert!(next.machine.close_if_idle(now, Timestamp(START)).is_some());
    assert!(catch_unwind(AssertUnwindSafe(|| next.commit(write(1, 1, START)))).is_err());
    assert_eq!(next.machine.close_if_idle(now, Timestamp(START)), None);
    assert!(catch_unwind(AssertUnwindSafe(|| next.step(Input::Flush))).is_err());
    assert_eq!(next.position, Position(0), "nothing was appended");
}

/// Checks: I3
#[test]
fn index_range_from_before_a_handover_is_too_old_but_a_write_is_not() {
    let in_table = |index, value: u8| {
        Bytes::from([&protocol::key::prefix(TableId(2_000), index)[..], &[value]].concat())
    };
    let reading = |number, value| CommitRequest {
        ranges: vec![RangeCheck { start: in_table(2, value), end: in_table(2, value + 1) }],
        ..write(number, number, START)
    };
    let row = Write { key: in_table(1, 1), value: None, class: Some(ConflictClass::Exclusive) };
    let entry = Write { key: in_table(2, 7), value: None, class: None };
    let (config, writes) = (Config::default(), vec![row, entry].into());
    let mut leader = Leader::first(&config);
    let is_committed = |outcome| matches!(outcome, Outcome::Committed { .. });
    assert!(is_committed(leader.commit(CommitRequest { writes, ..write(1, 1, START) })));
    assert!(is_committed(leader.commit(reading(2, 8))));
    assert_matches!(leader.commit(reading(3, 7)), Outcome::Refused(Refusal::Data { .. }));
    let mut leader = leader.successor(&config, 2);
    assert_matches!(leader.commit(reading(4, 7)), Outcome::Refused(Refusal::TooOld { .. }));
    assert!(is_committed(leader.commit(write(5, 5, START))));
}
