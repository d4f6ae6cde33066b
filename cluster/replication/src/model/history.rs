//! Simulates the check that a commit stream position belongs to the source cluster's history
//! (`archive::history`). It covers what the switchover model lacks: several journals, nodes that
//! lag, and an archive as the consumer of the stream. The source is rolled back and wiped at
//! random, and its clock may go back.
//!
//! | property | holds |
//! | --- | --- |
//! | a consumer that may continue has exactly the source's commits up to its watermark | always |
//! | standbys whose checkpoints claim the same rows have the same writes | always |
//! | no node, even one that lags, reports a divergence | while the source has not been replaced |
//!
//! If positions have heads, a rollback may also be *torn*: it shortens one journal and keeps the
//! later commits of the others.

use std::sync::Arc;

use archive::history::{Verdict, judge, with_heads};
use archive::stream::{CommitStream, JournalHeads, JournalReader, StreamPosition};
use protocol::journal::{JournalEntry, Position};
use protocol::key::{FIRST_USER_TABLE, LOCK_TABLE, PRIMARY_INDEX, prefix};
use protocol::transaction::{DecidedTransaction, DecidedWrite};
use protocol::{JournalId, TableId, Timestamp, TransactionId};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use uuid::Uuid;

use super::seeds;
use crate::batch::{BATCH_BYTES, Batcher, changes_of};
use crate::simulated::compare_positions;
use crate::timeline::{Checkpoint, TimelineId};

const STEPS: u64 = 300;
/// A simulated journal can be trimmed at intervals of this many entries.
const STRIDE: usize = 4;

type Judge =
    fn(&StreamPosition, Timestamp, &dyn JournalReader, Timestamp) -> archive::Result<Verdict>;

/// A cluster's simulated data directory at one instant.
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

    fn trim_point_before(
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
            writes: vec![DecidedWrite { key, value: None }].into(),
            row_deltas: Vec::new(),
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
    /// Whether this consumer of the commit stream is a standby. Otherwise it is an archive, which
    /// stores each stream position exactly as the source returned it.
    is_standby: bool,
    at: Checkpoint,
    writes: Vec<TransactionId>,
    /// Whether the source cluster's data directory was rolled back or wiped after this consumer (a
    /// standby or an archive) had copied the source's rows.
    may_have_diverged: bool,
}

impl Consumer {
    /// Creates a standby or archive that starts with a copy of the rows of `source`. The last
    /// simulation step on `source` must have been a commit.
    fn seed(is_standby: bool, source: &Directory, has_heads: bool) -> Consumer {
        let (watermark, ends) = (source.watermark, source.journals.iter());
        let ends = ends.map(|entries| Position(entries.len() as u64));
        let mut position = StreamPosition {
            watermark,
            positions: source.journals().into_iter().zip(ends).collect(),
            last_commit: Some((TransactionId(Uuid::from_u128(watermark.0.into())), watermark)),
            heads: JournalHeads::default(),
        };
        if has_heads {
            position = with_heads(position, source).expect("the position is the source's own");
        }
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
        let commits = commits.iter().map(|commit| (commit.journal, &**commit));
        if self.is_standby {
            let batches = Batcher::new(self.at.clone(), None).cut(commits, stream.position());
            for batch in batches.map_err(|error| error.to_string())? {
                self.writes.extend(batch.commits);
                self.at = batch.end;
            }
        } else {
            self.writes.extend(commits.filter(|(_, one)| is_write(one)).map(|(_, one)| one.id));
            self.at.position = stream.position().clone();
        }
        Ok(())
    }
}

/// The state of one random simulation: a source cluster, the consumers of its commit stream, and a
/// clock.
struct Run {
    random: StdRng,
    has_heads: bool,
    source: Directory,
    /// The data directory of a node of the source cluster that lags behind. It is an earlier state
    /// of `source`.
    lagging: Directory,
    copies: Vec<Directory>,
    /// The readers of the commit stream: an archive and two standbys.
    consumers: [Consumer; 3],
    clock: u64,
    divergences: usize,
}

impl Run {
    fn new(seed: u64, has_heads: bool) -> Run {
        let mut random = StdRng::seed_from_u64(seed);
        let journals = vec![Vec::new(); random.random_range(1..=3)];
        let mut source = Directory { journals, watermark: Timestamp::ZERO };
        source.commit(0, Timestamp(STEPS), LOCK_TABLE);
        let consumers =
            [false, true, true].map(|is_standby| Consumer::seed(is_standby, &source, has_heads));
        let (lagging, copies) = (source.clone(), Vec::new());
        Run { random, has_heads, source, lagging, copies, consumers, clock: 1, divergences: 0 }
    }

    fn replace_source(&mut self, journal: usize) {
        let journals = vec![Vec::new(); self.source.journals.len()];
        let empty = Directory { journals, watermark: Timestamp::ZERO };
        match self.random.random_range(0..12) {
            0 => self.source = empty,
            1..4 => self.source = self.copies.choose(&mut self.random).unwrap_or(&empty).clone(),
            4..8 if self.has_heads => {
                let entries = &mut self.source.journals[journal];
                entries.truncate(entries.len().saturating_sub(self.random.random_range(1..8)));
            }
            _ => self.source = self.copies.last().unwrap_or(&empty).clone(),
        }
        let floor = self.source.watermark.0 / STEPS;
        self.clock = if self.random.random() { floor } else { self.clock.max(floor) };
        self.lagging = self.source.clone();
        self.consumers.iter_mut().for_each(|consumer| consumer.may_have_diverged = true);
    }

    /// Picks a random consumer of the commit stream, either a standby or the archive. The consumer
    /// asks a node of the source cluster whether it may continue streaming from its position, and
    /// acts on the answer.
    fn consume(&mut self, judge: Judge, journal: usize, now: Timestamp) -> Result<(), String> {
        let Run { random, source, lagging, .. } = self;
        let consumer = &mut self.consumers[random.random_range(0..3)];
        let node = if random.random_ratio(1, 4) { &*lagging } else { &*source };
        let snapshot = if consumer.is_standby { consumer.at.last_write } else { Timestamp::ZERO };
        let verdict = judge(&consumer.at.position, snapshot, node, node.watermark);
        match verdict.map_err(|error| error.to_string())? {
            Verdict::Continues => {
                consumer.pull(node, if random.random() { 1 } else { BATCH_BYTES })?;
                if consumer.writes != source.writes_until(consumer.at.position.watermark) {
                    return Err("a consumer has left the history".to_owned());
                }
            }
            Verdict::Behind if random.random() => source.commit(0, now, LOCK_TABLE),
            Verdict::Behind => {}
            Verdict::Diverged if consumer.may_have_diverged => {
                self.divergences += 1;
                source.commit(journal, now, LOCK_TABLE);
                *consumer = Consumer::seed(consumer.is_standby, source, self.has_heads);
            }
            Verdict::Diverged => return Err("a false alarm".to_owned()),
        }
        let [_, one, other] = &self.consumers;
        if one.at.has_rows_of(&other.at) && one.writes != other.writes {
            return Err("two checkpoints claim the same rows, but their writes differ".to_owned());
        }
        Ok(())
    }
}

/// Runs one random simulation. Returns how many times a standby or archive was reported to have
/// diverged from the source cluster.
fn simulate(seed: u64, has_heads: bool, judge: Judge) -> Result<usize, String> {
    let mut run = Run::new(seed, has_heads);
    let commit_weight = [1, 3, 10][run.random.random_range(0..3)];
    for step in 1..STEPS {
        run.clock += 1;
        // Adding `step` gives each step a distinct timestamp, even if the simulated clock goes back
        // and repeats a value.
        let now = Timestamp(run.clock * STEPS + step);
        let journal = run.random.random_range(0..run.source.journals.len());
        match run.random.random_range(0..36 + commit_weight) {
            0..12 => {
                run.source.journals[journal].push(Arc::new(JournalEntry::Ceiling(now)));
                run.source.watermark = now;
            }
            12..14 => run.lagging = run.source.clone(),
            14..16 => run.copies.push(run.source.clone()),
            16 => run.replace_source(journal),
            17..36 => {
                let consumed = run.consume(judge, journal, now);
                consumed.map_err(|violation| format!("{violation} in step {step}"))?;
            }
            _ if run.random.random_ratio(1, 4) => run.source.commit(journal, now, LOCK_TABLE),
            _ => run.source.commit(journal, now, TableId(FIRST_USER_TABLE)),
        }
    }
    Ok(run.divergences)
}

#[test]
fn diverged_standby_or_archive_cannot_resume_streaming_after_source_rollback() {
    for has_heads in [false, true] {
        let run = |seed| {
            simulate(seed, has_heads, judge).unwrap_or_else(|violation| {
                panic!(
                    "{violation}; replay with SEED={seed} cargo test -p replication after_source_rollback"
                )
            })
        };
        let divergences: Vec<usize> = seeds().map(run).collect();
        let total: usize = divergences.iter().sum();
        assert!(divergences.len() == 1 || total >= divergences.len(), "too few divergences");
    }
}

#[test]
fn simulation_catches_deliberate_bugs_in_the_divergence_check() {
    let only_positions: Judge =
        |position, _, journals, applied| Ok(compare_positions(position, journals, applied));
    let no_positions: Judge = |position, snapshot, journals, applied| {
        let positions = position.positions.keys().map(|journal| (*journal, Position(0))).collect();
        judge(&StreamPosition { positions, ..position.clone() }, snapshot, journals, applied)
    };
    let trusts_the_clock: Judge =
        |position, _, journals, applied| judge(position, position.watermark, journals, applied);
    let no_heads: Judge = |position, snapshot, journals, applied| {
        let heads = JournalHeads::default();
        judge(&StreamPosition { heads, ..position.clone() }, snapshot, journals, applied)
    };
    for (name, has_heads, mutant) in [
        ("only positions", false, only_positions),
        ("only positions", true, only_positions),
        ("no positions", false, no_positions),
        ("no positions", true, no_positions),
        ("trusts the clock", false, trusts_the_clock),
        ("no heads", true, no_heads),
    ] {
        let is_caught = (0..300).any(|seed| simulate(seed, has_heads, mutant).is_err());
        assert!(is_caught, "{name} survived (heads: {has_heads})");
    }
}

/// Two standbys have applied the same last write, but only one of them has also applied an earlier
/// write from another journal. Comparing their checkpoints must show that their rows differ.
#[test]
fn standby_diverges_if_the_primary_loses_a_commit_from_one_journal() {
    let mut original = Directory { journals: vec![Vec::new(); 2], watermark: Timestamp::ZERO };
    original.commit(0, Timestamp(1), LOCK_TABLE);
    let [mut ahead, mut behind] = [(); 2].map(|()| Consumer::seed(true, &original, true));
    original.commit(0, Timestamp(2), TableId(FIRST_USER_TABLE));
    original.commit(1, Timestamp(3), TableId(FIRST_USER_TABLE));
    ahead.pull(&original, BATCH_BYTES).unwrap();

    let mut torn = original.clone();
    torn.journals[0][1] = Arc::new(JournalEntry::Ceiling(Timestamp(4)));
    let verdict = |consumer: &Consumer, source: &Directory| {
        judge(&consumer.at.position, consumer.at.last_write, source, source.watermark)
    };
    assert_eq!(verdict(&ahead, &original), Ok(Verdict::Continues));
    assert_eq!(verdict(&ahead, &torn), Ok(Verdict::Diverged));
    assert_eq!(verdict(&behind, &torn), Ok(Verdict::Continues));

    behind.pull(&torn, BATCH_BYTES).unwrap();
    assert_eq!(behind.at.last_write, ahead.at.last_write);
    assert!(!behind.at.has_rows_of(&ahead.at));
}
