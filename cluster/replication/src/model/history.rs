//! The history check alone, on what the switchover model leaves out: several journals, nodes that lag, and an archive as the
//! consumer. The source is rolled back and wiped at random, while its clock may go back.
//!
//! | property | holds |
//! | --- | --- |
//! | a consumer that is let continue has exactly the source's commits up to its watermark | always |
//! | a consumer is never told that it has diverged, also by a node that lags | while the source has not been replaced |

use std::sync::Arc;

use archive::history::{Verdict, judge};
use archive::stream::{CommitStream, JournalReader, StreamPosition};
use protocol::journal::{JournalEntry, Position};
use protocol::key::{FIRST_USER_TABLE, LOCK_TABLE, PRIMARY_INDEX, prefix};
use protocol::transaction::{DecidedTransaction, DecidedWrite};
use protocol::{JournalId, TableId, Timestamp, TransactionId};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use uuid::Uuid;

use super::seeds;
use crate::batch::{BATCH_BYTES, Batcher, changes_of};
use crate::simulated::compare_positions;
use crate::timeline::{Checkpoint, TimelineId};

const STEPS: u64 = 300;
/// Entries between two marks of a journal.
const STRIDE: usize = 4;

type Judge =
    fn(&StreamPosition, Timestamp, &dyn JournalReader, Timestamp) -> archive::Result<Verdict>;

/// A data directory at one instant.
#[derive(Clone)]
struct Directory {
    journals: Vec<Vec<Arc<JournalEntry>>>,
    watermark: Timestamp,
}

fn commits_in(entries: &[Arc<JournalEntry>]) -> impl Iterator<Item = &DecidedTransaction> {
    entries.iter().flat_map(|entry| match &**entry {
        JournalEntry::Transactions(commits) => &commits[..],
        JournalEntry::Ceiling(_) => &[],
    })
}

impl JournalReader for Directory {
    fn journals(&self) -> Vec<JournalId> {
        (0..self.journals.len() as u32).map(JournalId).collect()
    }

    fn read(
        &self,
        journal: JournalId,
        after: Position,
    ) -> archive::Result<Vec<(Position, Arc<JournalEntry>)>> {
        let entries = self.journals[journal.0 as usize].iter().skip(after.0 as usize).take(3);
        Ok((after.0 + 1..).map(Position).zip(entries.cloned()).collect())
    }

    fn mark_before(
        &self,
        journal: JournalId,
        position: Position,
    ) -> archive::Result<(Position, Timestamp)> {
        let entries = &self.journals[journal.0 as usize];
        let mark = entries.len().min(position.0 as usize) / STRIDE * STRIDE;
        let last = commits_in(&entries[..mark]).last();
        Ok((Position(mark as u64), last.map_or(Timestamp::ZERO, |commit| commit.tau_commit)))
    }
}

impl Directory {
    fn commit(&mut self, journal: usize, tau: Timestamp, table: TableId) {
        let key = prefix(table, PRIMARY_INDEX).to_vec().into();
        let commit = DecidedTransaction {
            id: TransactionId(Uuid::from_u128(tau.0.into())),
            tau_start: self.watermark,
            tau_commit: tau,
            writes: vec![DecidedWrite { key, value: None }],
            additions: Vec::new(),
        };
        self.journals[journal].push(Arc::new(JournalEntry::Transactions(vec![commit])));
        self.watermark = tau;
    }

    /// The commits of replicated rows up to a timestamp.
    fn writes_until(&self, tau: Timestamp) -> Vec<TransactionId> {
        let commits = self.journals.iter().flat_map(|entries| commits_in(entries));
        let writes = commits.filter(|one| one.tau_commit <= tau && is_write(one));
        let mut ids = Vec::from_iter(writes.map(|commit| commit.id));
        ids.sort_unstable_by_key(|id| id.0);
        ids
    }
}

fn is_write(commit: &DecidedTransaction) -> bool {
    changes_of(commit).next().is_some()
}

struct Consumer {
    /// Otherwise an archive, which stores the stream's own position.
    is_standby: bool,
    at: Checkpoint,
    writes: Vec<TransactionId>,
    /// The source has been replaced since the rows were copied.
    may_have_diverged: bool,
}

impl Consumer {
    /// Copies the rows of a source whose last step was a commit.
    fn seed(is_standby: bool, source: &Directory) -> Consumer {
        let (watermark, ends) = (source.watermark, source.journals.iter());
        let ends = ends.map(|entries| Position(entries.len() as u64));
        let position = StreamPosition {
            watermark,
            positions: source.journals().into_iter().zip(ends).collect(),
            last_commit: Some((TransactionId(Uuid::from_u128(watermark.0.into())), watermark)),
        };
        let at = Checkpoint::of_snapshot(TimelineId::default(), position);
        Consumer {
            is_standby,
            at,
            writes: source.writes_until(watermark),
            may_have_diverged: false,
        }
    }

    fn pull(&mut self, node: &Directory, max_bytes: usize) -> Result<(), String> {
        let mut stream = CommitStream::new(self.at.position.clone());
        let commits =
            stream.pull(node, node.watermark, max_bytes).map_err(|error| error.to_string())?;
        let commits = commits.iter().map(|commit| &**commit);
        if self.is_standby {
            let batches = Batcher::new(self.at.clone(), None).cut(commits, stream.position());
            for batch in batches.map_err(|error| error.to_string())? {
                self.writes.extend(batch.commits);
                self.at = batch.end;
            }
        } else {
            self.writes.extend(commits.filter(|one| is_write(one)).map(|commit| commit.id));
            self.at.position = stream.position().clone();
        }
        Ok(())
    }
}

/// One random run. Returns how many divergences were reported.
fn simulate(seed: u64, judge: Judge) -> Result<usize, String> {
    let mut random = StdRng::seed_from_u64(seed);
    let journals = random.random_range(1..=3);
    let empty = Directory { journals: vec![Vec::new(); journals], watermark: Timestamp::ZERO };
    let (mut source, mut copies, mut clock) = (empty.clone(), Vec::new(), 1);
    source.commit(0, Timestamp(clock * STEPS), LOCK_TABLE);
    let mut consumers = [false, true].map(|is_standby| Consumer::seed(is_standby, &source));
    let (mut lagging, mut divergences) = (source.clone(), 0);
    let commit_weight = [1, 3, 10][random.random_range(0..3)];
    for step in 1..STEPS {
        clock += 1;
        // No two steps have the same timestamp, whatever the clock does.
        let (now, journal) = (Timestamp(clock * STEPS + step), random.random_range(0..journals));
        match random.random_range(0..30 + commit_weight) {
            0..12 => {
                source.journals[journal].push(Arc::new(JournalEntry::Ceiling(now)));
                source.watermark = now;
            }
            12..14 => lagging = source.clone(),
            14..16 => copies.push(source.clone()),
            16 => {
                source = match random.random_range(0..8) {
                    0 => empty.clone(),
                    1 | 2 => copies.choose(&mut random).unwrap_or(&empty).clone(),
                    _ => copies.last().unwrap_or(&empty).clone(),
                };
                let floor = source.watermark.0 / STEPS;
                clock = if random.random() { floor } else { clock.max(floor) };
                lagging = source.clone();
                consumers.iter_mut().for_each(|consumer| consumer.may_have_diverged = true);
            }
            17..30 => {
                let consumer = &mut consumers[random.random_range(0..2)];
                let node = if random.random_ratio(1, 4) { &lagging } else { &source };
                let snapshot =
                    if consumer.is_standby { consumer.at.last_write } else { Timestamp::ZERO };
                let verdict = judge(&consumer.at.position, snapshot, node, node.watermark);
                match verdict.map_err(|error| error.to_string())? {
                    Verdict::Continues => {
                        consumer.pull(node, if random.random() { 1 } else { BATCH_BYTES })?;
                        if consumer.writes != source.writes_until(consumer.at.position.watermark) {
                            return Err(format!("a consumer has left the history in step {step}"));
                        }
                    }
                    Verdict::Behind if random.random() => source.commit(0, now, LOCK_TABLE),
                    Verdict::Behind => {}
                    Verdict::Diverged if consumer.may_have_diverged => {
                        divergences += 1;
                        source.commit(journal, now, LOCK_TABLE);
                        *consumer = Consumer::seed(consumer.is_standby, &source);
                    }
                    Verdict::Diverged => return Err(format!("a false alarm in step {step}")),
                }
            }
            _ if random.random_ratio(1, 4) => source.commit(journal, now, LOCK_TABLE),
            _ => source.commit(journal, now, TableId(FIRST_USER_TABLE)),
        }
    }
    Ok(divergences)
}

#[test]
fn after_rollbacks_a_consumer_has_a_prefix_of_the_history_or_is_refused() {
    let run = |seed| {
        simulate(seed, judge).unwrap_or_else(|violation| {
            panic!("{violation}; replay with SEED={seed} cargo test -p replication after_rollbacks")
        })
    };
    let divergences: Vec<usize> = seeds().map(run).collect();
    let total: usize = divergences.iter().sum();
    assert!(divergences.len() == 1 || total >= divergences.len(), "the runs are too tame");
}

#[test]
fn mutants_of_the_history_check_are_caught() {
    let only_positions: Judge =
        |position, _, journals, applied| Ok(compare_positions(position, journals, applied));
    let no_positions: Judge = |position, snapshot, journals, applied| {
        let positions = position.positions.keys().map(|journal| (*journal, Position(0))).collect();
        judge(&StreamPosition { positions, ..position.clone() }, snapshot, journals, applied)
    };
    let trusts_the_clock: Judge =
        |position, _, journals, applied| judge(position, position.watermark, journals, applied);
    for (name, mutant) in [
        ("only positions", only_positions),
        ("no positions", no_positions),
        ("trusts the clock", trusts_the_clock),
    ] {
        assert!((0..300).any(|seed| simulate(seed, mutant).is_err()), "{name} survived");
    }
}
