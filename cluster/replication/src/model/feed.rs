//! Simulates one replication slot through switchovers and a failover, between two clusters whose clocks
//! differ. The states, the batches and the slot's copy are production code.
//!
//! Transaction n writes n to one row. So a consumer must read consecutive numbers, each with the one
//! before it as its old value.

use std::collections::VecDeque;

use archive::stream::StreamPosition;
use bytes::Bytes;
use change_feed::applied::{FeedTransaction, transactions};
use change_feed::record::{CommitPosition, FeedPosition, History, Plugin, Progress, Slot};
use change_feed::standby::{SentSlots, StandbySlots};
use change_feed::sweep::SlotLimits;
use protocol::journal::Position;
use protocol::key::{DESCRIPTOR_TABLE, PRIMARY_INDEX, REPLICATION_TABLE, prefix};
use protocol::transaction::{DecidedTransaction, DecidedWrite};
use protocol::{JournalId, TableId, Timestamp, TransactionId};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use uuid::Uuid;

use crate::batch::Batcher;
use crate::pending::Pending;
use crate::simulated::{Mutation, enter};
use crate::state::{ForkCheck, State};
use crate::timeline::{Checkpoint, TimelineId};
use crate::wire::Message;

const SECOND: u64 = 1_000_000_000;
const SEEDS: u64 = 200;
const STEPS: usize = 200;

type Checked = Result<(), String>;

fn key(table: TableId) -> Bytes {
    Bytes::copy_from_slice(&prefix(table, PRIMARY_INDEX))
}

fn row() -> Bytes {
    key(TableId(2_000))
}

fn written(commit: &DecidedTransaction, key: &[u8]) -> Option<Bytes> {
    commit.writes.iter().find(|write| write.key == key)?.value.map(Bytes::copy_from_slice)
}

fn number(value: Option<Bytes>) -> u64 {
    value.map_or(0, |value| u64::from_be_bytes(value[..].try_into().expect("a number")))
}

struct Cluster {
    state: State,
    now: Timestamp,
    journal: Vec<DecidedTransaction>,
    slots: StandbySlots,
}

impl Cluster {
    fn commit(&mut self, writes: Vec<DecidedWrite>) {
        let (tau_start, tau_commit) = (self.now, self.now.plus_nanos(SECOND / 3));
        let (id, writes) = (TransactionId(Uuid::from_u128(tau_commit.0.into())), writes.into());
        let row_deltas = Vec::new();
        self.journal.push(DecidedTransaction { id, tau_start, tau_commit, writes, row_deltas });
        self.now = tau_commit;
    }

    fn position(&self) -> StreamPosition {
        let positions = [(JournalId(0), Position(self.journal.len() as u64))].into();
        StreamPosition { watermark: self.now, positions, ..StreamPosition::default() }
    }

    fn local(&self) -> CommitPosition {
        let history = History { cluster: self.state.cluster(), epoch: self.state.timeline().epoch };
        CommitPosition { history, watermark: self.now, journals: self.position().positions }
    }

    fn stored(&self, tau: Timestamp) -> Option<Bytes> {
        let mut earlier = self.journal.iter().rev().filter(|commit| commit.tau_commit <= tau);
        earlier.find_map(|commit| written(commit, &row()))
    }

    /// The numbers before and after a transaction, as the decoder reads them.
    fn decode(&self, transaction: &FeedTransaction) -> Result<(u64, u64), String> {
        let commit = &transaction.commits[0];
        let mut old = self.stored(transaction.stored_at.previous());
        if let Some(overlay) = &transaction.overlay {
            if written(commit, &key(DESCRIPTOR_TABLE)).is_some() {
                return Err("storage lacks the catalog of a transaction".to_owned());
            }
            old = overlay.get(&row(), transaction.committed_at.previous(), old).expect("no deltas");
        }
        Ok((number(old), number(written(commit, &row()))))
    }
}

struct World {
    random: StdRng,
    primary: Cluster,
    standby: Cluster,
    sent: Checkpoint,
    in_flight: VecDeque<Message>,
    /// The last number that the consumer has, and its feed time.
    consumed: (u64, Timestamp),
}

impl World {
    fn new(seed: u64) -> World {
        let mut random = StdRng::seed_from_u64(seed);
        let mut cluster = |id| Cluster {
            state: State::new_standby(Uuid::from_u128(id)),
            now: Timestamp(random.random_range(1_000..1_200) * SECOND),
            journal: Vec::new(),
            slots: StandbySlots::default(),
        };
        let (mut primary, mut standby) = (cluster(1), cluster(2));
        primary.state = State::first_primary(primary.state.cluster(), primary.position());
        let sent = Checkpoint::of_snapshot(primary.state.timeline(), primary.position());
        let known = standby.state.receive(&primary.state.announce(TimelineId::default()), None);
        let seeding = known.and_then(|state| state.begin_seeding()).expect("it is new");
        standby.state = seeding.finish_seeding(1, &sent, standby.now).expect("it is seeding");
        let (in_flight, consumed) = Default::default();
        World { random, primary, standby, sent, in_flight, consumed }
    }

    fn last_number(&self) -> u64 {
        number(self.primary.stored(Timestamp::MAX))
    }

    fn write(&mut self) {
        let value = Some(Bytes::copy_from_slice(&(self.last_number() + 1).to_be_bytes()));
        let definition = self.random.random_bool(0.1).then(|| key(DESCRIPTOR_TABLE));
        let keys = definition.into_iter().chain([row()]);
        self.primary.commit(keys.map(|key| DecidedWrite { key, value: value.clone() }).collect());
    }

    fn create_slot(&mut self) {
        let time = self.primary.state.lineage().present(self.primary.now);
        self.consumed = (self.last_number(), time);
        self.primary.slots.slots = vec![Slot {
            name: "s".to_owned(),
            plugin: Plugin::PgOutput,
            database: 5,
            is_temporary: false,
            position: self.primary.local(),
            owner: None,
            invalidation: None,
            progress: Progress::at(time),
            time,
            missing_after: None,
        }];
    }

    /// Reads at most `most` transactions, and may confirm them.
    fn consume(&mut self, most: usize) -> Checked {
        let (lineage, primary) = (self.primary.state.lineage(), &mut self.primary);
        let Some(mut slot) = primary.slots.slots.first().cloned() else { return Ok(()) };
        slot.check_valid().map_err(|error| error.to_string())?;
        let unread = primary.journal.iter().filter(|one| one.tau_commit > slot.position.watermark);
        let mut found =
            transactions(unread.cloned().collect(), &lineage).map_err(|e| e.to_string())?;
        found.retain(|one| one.time > self.consumed.1.max(slot.time));
        found.retain(|one| written(&one.commits[0], &row()).is_some());
        for transaction in found.iter().take(most) {
            let (last, decoded) = (self.consumed.0, primary.decode(transaction)?);
            if decoded != (last, last + 1) {
                return Err(format!("{decoded:?} follows {last}"));
            }
            self.consumed = (last + 1, transaction.time);
        }
        slot.position.history.epoch = lineage.epoch();
        if self.random.random_bool(0.5) {
            (slot.time, slot.progress) = (self.consumed.1, Progress::at(self.consumed.1));
            let tau = lineage.timestamp(slot.time).unwrap_or_default();
            slot.position.watermark = slot.position.watermark.max(tau);
        }
        primary.slots.slots = vec![slot];
        Ok(())
    }

    fn send(&mut self) {
        let primary = &self.primary;
        let slots = SentSlots::new(primary.slots.slots.clone(), primary.now);
        let mut batcher = Batcher::new(self.sent.clone(), None);
        batcher.keeps_transactions = !slots.slots.is_empty();
        let commits = primary.journal.iter().map(|commit| (JournalId(0), commit));
        let batches = batcher.cut(commits, &primary.position()).expect("valid");
        self.in_flight.extend(batches.into_iter().map(|batch| Message::of_batch(batch, &slots)));
        self.sent = batcher.end().clone();
    }

    /// Applies as many messages as one commit takes.
    fn apply(&mut self) {
        let standby = &mut self.standby;
        let from = standby.state.checkpoint().expect("a standby").clone();
        let mut pending = Pending::new(from.clone());
        let Some(first) = self.in_flight.pop_front() else { return };
        let mut next = pending.push(first).expect("valid");
        while next.is_none()
            && let Some(message) = self.in_flight.pop_front()
        {
            next = pending.push(message).expect("valid");
        }
        next.into_iter().for_each(|message| self.in_flight.push_front(message));
        let (offset, limits) = (standby.state.feed_offset(from.timeline), SlotLimits::default());
        let offset = offset.expect("a known timeline");
        let time = from.position.watermark.plus_nanos(offset);
        let now = FeedPosition { local: standby.local(), time };
        pending.add_slots((&standby.slots, &now), offset, &limits).expect("valid");
        standby.slots = standby.slots.follow(&pending.slots, &now, &limits);
        standby.state = standby.state.apply(&from, &pending.end).expect("it continues");
        let writes = pending.changes.to_request().0.into_iter();
        standby.commit(writes.map(|one| DecidedWrite { key: one.key, value: one.value }).collect());
    }

    fn switch_over(&mut self) {
        let timeline = self.primary.state.timeline();
        self.standby.state = self.standby.state.request(Timestamp::MAX).expect("a standby");
        let stopped = self.primary.state.receive(&self.standby.state.announce(timeline), None);
        self.primary.state = stopped.expect("it stops writes");
        let key = [&key(REPLICATION_TABLE)[..], b"state"].concat().into();
        let value = Some(serde_json::to_vec(&self.primary.state).expect("plain data").into());
        self.primary.commit(vec![DecidedWrite { key, value }]);
        self.send();
        while !self.in_flight.is_empty() {
            self.apply();
        }
        let promoted = self.standby.state.take_over(&self.standby.position()).expect("marked");
        self.standby.state = promoted.with_feed_offset();
        let announcement = self.standby.state.announce(timeline);
        let demoted = self.primary.state.receive(&announcement, Some(ForkCheck::OnHistory));
        self.primary.state = demoted.expect("it follows");
        std::mem::swap(&mut self.primary, &mut self.standby);
        self.sent = self.standby.state.checkpoint().expect("a standby").clone();
    }

    /// Fails over, and reads all that the new primary then has and writes.
    fn fail_over(&mut self) -> Checked {
        let slots = std::mem::take(&mut self.primary.slots.slots);
        let promoted = self.standby.state.fail_over(&self.standby.position()).expect("a standby");
        self.standby.state = promoted.with_feed_offset();
        std::mem::swap(&mut self.primary, &mut self.standby);
        let Some(slot) = self.primary.slots.slots.first().filter(|_| !slots.is_empty()) else {
            return Ok(());
        };
        let lineage = self.primary.state.lineage();
        let is_refused = lineage.lost_after(self.consumed.1, slot.position.history.epoch).is_some();
        if is_refused != (self.consumed.0 > self.last_number()) {
            return Err(format!("refused: {is_refused}, with {:?}", self.consumed));
        }
        self.write();
        if is_refused { Ok(()) } else { self.consume_all() }
    }

    fn consume_all(&mut self) -> Checked {
        self.consume(usize::MAX)?;
        let is_complete = self.consumed.0 == self.last_number();
        if is_complete { Ok(()) } else { Err(format!("the feed ends at {}", self.consumed.0)) }
    }

    fn run(mut self) -> Checked {
        for _ in 0..STEPS {
            match self.random.random_range(0..100) {
                0..45 => self.write(),
                45..65 => self.send(),
                65..77 => self.apply(),
                77..86 => self.consume(5)?,
                86..92 => self.switch_over(),
                92..98 if self.primary.slots.slots.is_empty() => {
                    self.send();
                    self.create_slot();
                }
                92..98 => {}
                _ => self.primary.slots.slots.clear(),
            }
        }
        self.fail_over()
    }
}

fn first_violation(mutation: Option<Mutation>) -> Option<String> {
    enter(mutation);
    (0..SEEDS).find_map(|seed| Some(format!("seed {seed}: {}", World::new(seed).run().err()?)))
}

#[test]
fn slot_has_each_surviving_transaction_once_and_in_order_through_changes_of_primary() {
    assert_eq!(first_violation(None), None);
}

#[test]
fn slot_simulation_catches_its_mutants() {
    for mutation in [Mutation::NoFeedOffset, Mutation::MixedBatches, Mutation::SharedCatalogCommit]
    {
        assert!(first_violation(Some(mutation)).is_some(), "{mutation:?}");
    }
}
