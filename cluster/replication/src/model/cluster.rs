//! One simulated cluster in the model of replication: its replication state, its rows, a single
//! journal, and the commit streams that it sends to standbys from that journal.

use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};
use std::rc::Rc;
use std::sync::Arc;

use archive::history::{Verdict, judge};
use archive::stream::{JournalReader, StreamPosition};
use bytes::Bytes;
use protocol::journal::{JournalEntry, Position};
use protocol::key::{FIRST_USER_TABLE, PRIMARY_INDEX, prefix};
use protocol::transaction::{DecidedTransaction, DecidedWrite};
use protocol::{JournalId, TableId, Timestamp, TransactionId};
use uuid::Uuid;

use super::world::digest;
use crate::batch::Batcher;
use crate::directory::Directory;
use crate::simulated::{Mutation, compare_positions, is_mutated};
use crate::state::{Announcement, ForkCheck, State};
use crate::store::{self, Record};
use crate::timeline::{Checkpoint, TimelineId};

const JOURNAL: JournalId = JournalId(0);

/// The model's stand-in for a cluster's rows: the ids of the applied writes, in order. A write that
/// is applied twice appears twice.
pub type Rows = Vec<u8>;

#[derive(Clone, Hash)]
pub enum Fetched {
    Batch { from: Checkpoint, to: Checkpoint, rows: Rows },
    Snapshot { run: u64, at: Checkpoint, rows: Rows },
}

/// A cluster's simulated clock. It advances by `step` for each journal entry. When the cluster is
/// rolled back to an older copy, the clock is shifted by less than `step`, so that no timestamp is
/// used twice.
#[derive(Clone, Copy)]
pub struct Clock {
    pub now: Timestamp,
    pub step: u64,
}

#[derive(Clone)]
pub struct Cluster {
    pub state: State,
    pub directory: Rc<Directory>,
    pub rows: Rows,
    /// Whether the `read-only` row exists, which makes the write fence (`WriteFence`) refuse client
    /// commits.
    pub is_read_only: bool,
    journal: Vec<Arc<JournalEntry>>,
    watermark: Timestamp,
    pub clock: Clock,
    pub announced: Vec<Rc<Announcement>>,
    pub fetched: Option<Fetched>,
    /// The other clusters that have told this cluster that it was removed as a standby.
    pub informants: BTreeSet<Uuid>,
    /// Three cached hashes: of the field `journal`, of the field `announced`, and of the whole
    /// cluster. Caching matters because hashing dominates the model checker's time. The first two
    /// hashes are updated incrementally.
    pub digests: [u64; 3],
}

impl Hash for Cluster {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.digests[2].hash(hasher);
    }
}

fn row_key(write: u8) -> Bytes {
    [&prefix(TableId(FIRST_USER_TABLE), PRIMARY_INDEX)[..], &[write]].concat().into()
}

fn commit_in(entry: &JournalEntry) -> Option<&DecidedTransaction> {
    match entry {
        JournalEntry::Transactions(commits) => commits.first(),
        JournalEntry::Ceiling(_) => None,
    }
}

fn position_at(watermark: Timestamp, entries: usize) -> StreamPosition {
    let positions = [(JOURNAL, Position(entries as u64))].into();
    StreamPosition { watermark, positions, ..StreamPosition::default() }
}

struct Journal<'a>(&'a [Arc<JournalEntry>]);

impl JournalReader for Journal<'_> {
    fn journals(&self) -> Vec<JournalId> {
        vec![JOURNAL]
    }

    fn read(
        &self,
        _: JournalId,
        after: Position,
    ) -> archive::Result<Vec<(Position, Arc<JournalEntry>)>> {
        let entries = self.0.iter().skip(after.0 as usize).cloned();
        Ok((after.0 + 1..).map(Position).zip(entries).collect())
    }

    fn trim_point_before(
        &self,
        _: JournalId,
        _: Position,
    ) -> archive::Result<(Position, Timestamp)> {
        Ok((Position(0), Timestamp::ZERO))
    }
}

impl Cluster {
    /// Creates an empty standby. Its clock starts at a time derived from `id`, so that the clocks
    /// of different clusters are far apart.
    pub fn new(id: Uuid, global_id: Uuid, step: u64) -> Cluster {
        let now = Timestamp((1 + id.as_u128() as u64 * 7 % 5) * 10_000 * step);
        let mut cluster = Cluster {
            state: State::new_standby(id),
            directory: Rc::new(Directory::new(global_id)),
            rows: Rows::new(),
            is_read_only: true,
            journal: Vec::new(),
            watermark: now,
            clock: Clock { now, step },
            announced: Vec::new(),
            fetched: None,
            informants: BTreeSet::new(),
            digests: [0; 3],
        };
        cluster.announce();
        cluster
    }

    /// Makes this cluster the first primary of a new global database.
    pub fn become_first_primary(&mut self, id: Uuid) {
        self.state = State::first_primary(id, self.position());
        (self.directory, self.is_read_only) = (Rc::new(Directory::new(id)), false);
        self.announced.clear();
        self.announce();
    }

    pub fn id(&self) -> Uuid {
        self.state.cluster()
    }

    pub fn is_removed(&self) -> bool {
        self.directory.is_removed(self.id())
    }

    /// A one-line description of this cluster, for the model checker's report of a violation.
    pub fn outline(&self) -> String {
        let timelines = Vec::from_iter(self.state.history().iter().map(|one| one.id));
        let (id, role, directory) = (self.id(), self.state.role(), &self.directory);
        format!("{id} {role:?} {timelines:?} {directory:?}, refused by {:?}", self.informants)
    }

    pub fn record(&self) -> Record {
        Record { state: self.state.clone(), directory: Directory::clone(&self.directory) }
    }

    pub fn position(&self) -> StreamPosition {
        let last = self.journal.iter().rev().find_map(|entry| commit_in(entry));
        let head = last.map_or(Timestamp::ZERO, |commit| commit.tau_commit);
        let heads = [(JOURNAL, head)].into_iter().collect();
        StreamPosition { heads, ..position_at(self.watermark, self.journal.len()) }
    }

    pub fn store(&mut self, record: Record) {
        if record.directory.global_id != self.directory.global_id {
            self.announced.clear();
        }
        if record.state != self.state {
            self.commit(record.state, &[]);
        }
        self.directory = Rc::new(record.directory);
        self.announce();
    }

    pub fn commit(&mut self, state: State, rows: &[u8]) {
        // Leave a standby's commit out of the model's journal if the commit changes no rows. No
        // commit stream needs a commit of this kind, and recording each one would multiply the
        // number of states to explore.
        let leads = |state: &State| state.timeline().primary == state.cluster();
        if leads(&self.state) || leads(&state) || !rows.is_empty() {
            self.append(&state, rows);
        }
        if state.timeline() != self.state.timeline() {
            self.directory = Rc::new(self.record().with_state(state.clone()).directory);
        }
        self.rows.extend(rows);
        self.state = state;
        self.announce();
    }

    fn advance(&mut self) -> Timestamp {
        self.clock.now = self.clock.now.plus_nanos(self.clock.step);
        self.watermark = self.clock.now;
        self.watermark
    }

    /// Simulates an idle period: appends a ceiling entry, so that the journal grows without a
    /// commit.
    pub fn idle(&mut self) {
        let ceiling = JournalEntry::Ceiling(self.advance());
        self.journal.push(Arc::new(ceiling));
    }

    /// Makes an empty commit, and returns the stream position after it.
    pub fn touch(&mut self) -> StreamPosition {
        self.append(&self.state.clone(), &[]);
        let last_commit = Some((TransactionId(Uuid::nil()), self.watermark));
        StreamPosition { last_commit, ..self.position() }
    }

    fn append(&mut self, state: &State, rows: &[u8]) {
        self.digests[0] = digest((self.digests[0], state.timeline(), state.marker(), rows));
        let record =
            |state: &State| Record { state: state.clone(), directory: Directory::new(Uuid::nil()) };
        let (own, schema) = store::writes_between(Some(&record(&self.state)), &record(state));
        if let Some(write) =
            own.iter().find(|write| write.key == change_feed::lineage::read_only_key())
        {
            assert!(!schema.is_empty(), "open transactions must conflict with it");
            self.is_read_only = write.value.is_some();
        }
        let own = own.into_iter().map(|write| DecidedWrite { key: write.key, value: write.value });
        let user = rows
            .iter()
            .map(|write| DecidedWrite { key: row_key(*write), value: Some(Bytes::new()) });
        let commit = DecidedTransaction {
            id: TransactionId(Uuid::nil()),
            tau_start: self.watermark,
            tau_commit: self.advance(),
            writes: own.chain(user).collect(),
            row_deltas: Vec::new(),
        };
        self.journal.push(Arc::new(JournalEntry::Transactions(vec![commit])));
    }

    /// Publishes the cluster's current replication state for the other clusters to read. The
    /// standby's stream position (`checkpoint`) is left out, because it only controls journal
    /// retention, which is not modelled.
    pub fn announce(&mut self) {
        let announcement =
            Announcement { checkpoint: None, ..self.state.announce(TimelineId::default()) };
        if self.announced.last().is_none_or(|last| **last != announcement) {
            self.digests[1] = digest((self.digests[1], &announcement));
            self.announced.push(Rc::new(announcement));
        }
    }

    /// The journal entries after the stream position `at`, each with its own position.
    fn entries_after(&self, at: &StreamPosition) -> impl Iterator<Item = (usize, &JournalEntry)> {
        let consumed = at.positions.get(&JOURNAL).map_or(0, |position| position.0 as usize);
        (1..).zip(self.journal.iter().map(|entry| &**entry)).skip(consumed)
    }

    pub fn commits_after(&self, at: &StreamPosition) -> impl Iterator<Item = &DecidedTransaction> {
        let (commits, tau) =
            (self.entries_after(at).filter_map(|(_, one)| commit_in(one)), at.watermark);
        commits.filter(move |commit| commit.tau_commit > tau)
    }

    pub fn judge(&self, position: &StreamPosition, last_write: Timestamp) -> Verdict {
        let journal = Journal(&self.journal);
        match is_mutated(Mutation::OnlyPositions) {
            true => compare_positions(position, &journal, self.watermark),
            false => judge(position, last_write, &journal, self.watermark).expect("not trimmed"),
        }
    }

    /// At the end of a switchover, checks that this cluster's commit stream contains the *fork*:
    /// the position at which the new primary `peer` took over. Returns `None` unless `peer`
    /// announces that the switchover is complete.
    ///
    /// If this cluster's journal ends before the fork, the cluster counts as diverged. A cluster in
    /// the model has only one node, which cannot lag behind its own commits, so the journal must
    /// have been rolled back.
    pub fn check_fork(&self, peer: &Announcement) -> Option<ForkCheck> {
        let fork = self.state.switchover_fork(peer)?;
        Some(match self.judge(&fork.position, fork.last_write) {
            Verdict::Continues => ForkCheck::OnHistory,
            Verdict::Behind | Verdict::Diverged => ForkCheck::Diverged,
        })
    }

    pub fn admits(&self, from: &Checkpoint) -> Verdict {
        match self.judge(&from.position, from.last_write) {
            Verdict::Continues if self.state.has_lost_timeline_of(from) => Verdict::Diverged,
            verdict => verdict,
        }
    }

    /// Simulates a standby's request for one batch of this cluster's commit stream. The batch
    /// starts at `from`. It ends at the first commit that changes rows, or that starts or ends a
    /// switchover attempt. It also ends where the stream reaches `until` or the end of its
    /// timeline. If none of these happens before the end of the journal, the batch is returned only
    /// if `to_end` is set.
    pub fn send(
        &self,
        from: &Checkpoint,
        until: Option<Timestamp>,
        to_end: bool,
    ) -> Option<Fetched> {
        let (mut batcher, mut end) = (Batcher::new(from.clone(), until), from.clone());
        let mut rows = Rows::new();
        let entries = self.entries_after(&from.position).map(|(count, entry)| match entry {
            JournalEntry::Transactions(commits) => (commits.first(), commits[0].tau_commit, count),
            JournalEntry::Ceiling(tau) => (None, *tau, count),
        });
        let mut is_cut = false;
        for (commit, tau, count) in entries.chain([(None, self.watermark, self.journal.len())]) {
            let batches =
                batcher.cut(commit.map(|commit| (JOURNAL, commit)), &position_at(tau, count));
            let batch = batches.expect("valid rows").pop().expect("at least one");
            rows.extend(batch.changes.iter().filter_map(|(key, _)| key.last().copied()));
            end = batch.end;
            is_cut = !rows.is_empty() || end.marker != from.marker || batcher.is_over();
            if is_cut {
                break;
            }
        }
        ((is_cut || to_end) && end != *from).then(|| Fetched::Batch {
            from: from.clone(),
            to: end,
            rows,
        })
    }
}
