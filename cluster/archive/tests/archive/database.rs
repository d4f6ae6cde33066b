//! A simulated cluster for the archive tests. It has in-memory journals, real storage, and an
//! independent model of its rows at every timestamp.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use archive::store::Store;
use archive::stream::JournalReader;
use archive::{
    Archive, Archiver, ClusterShape, Error, Image, Key, KeyRange, OnGap, Result, Source, Tuning,
};
use bytes::Bytes;
use parking_lot::Mutex;
use protocol::delivery::{DeliveredTransaction, Delivery, DeliverySink};
use protocol::journal::{JournalEntry, Position};
use protocol::storage::{Direction, ReadStorage, ScanRequest};
use protocol::transaction::{DecidedTransaction, DecidedWrite, Delta, RowDelta};
use protocol::{ClusterVersion, JournalId, TableId, Timestamp, TransactionId};
use rand::RngExt;
use rand::rngs::StdRng;
use storage::{KvEngine, MemoryEngine, Storage, StorageOptions};
use types::{Datum, oid};
use uuid::Uuid;

pub const SECOND: u64 = 1_000_000_000;
pub const DAY: Duration = Duration::from_hours(24);
pub const START: Timestamp = Timestamp(1_800_000_000 * SECOND);
pub const KEYS: u8 = 40;
const JOURNALS: usize = 3;

pub fn current_shape() -> ClusterShape {
    ClusterShape { adjudicators: 1, version: ClusterVersion::LATEST, ..ClusterShape::default() }
}

/// The test's model of the database: each row has a one-byte key and two counters.
pub type State = BTreeMap<u8, [i64; 2]>;
pub type Pairs = Vec<(Bytes, Bytes)>;

pub fn key(number: u8) -> Bytes {
    [&protocol::key::prefix(TableId(2_000), 1)[..], &[number]].concat().into()
}

fn row(counters: [i64; 2]) -> Bytes {
    let mut bytes = Vec::new();
    encoding::encode_row(&counters.map(Datum::Int8), &[oid::INT8; 2], &mut bytes).expect("fits");
    bytes.into()
}

pub fn pairs(state: &State) -> Pairs {
    state.iter().map(|(number, counters)| (key(*number), row(*counters))).collect()
}

pub fn read_image(image: &Image) -> Result<Pairs> {
    let (mut rows, mut all) = (image.rows(&KeyRange::default(), Direction::Ascending)?, Vec::new());
    while let Some((key, value)) = rows.next_row()? {
        all.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
    }
    Ok(all)
}

pub fn scan(storage: &Storage, start: Bytes, end: Bytes, direction: Direction) -> Pairs {
    let request =
        ScanRequest { start, end, tau: storage.watermark(), direction, filter: None, limit: None };
    let (mut cursor, mut rows) = (storage.scan(request).expect("scans"), Vec::new());
    while cursor.next_batch(&mut rows, 100).expect("reads") {}
    rows.into_iter().map(|row| (row.key, row.value)).collect()
}

pub fn read_engine(engine: Arc<dyn KvEngine>) -> Pairs {
    let storage = Storage::open(engine, StorageOptions::default()).expect("opens");
    scan(&storage, Bytes::new(), Bytes::from_static(&[255]), Direction::Ascending)
}

/// Runs the archiver until it has archived all commits and has no maintenance job left.
pub fn settle(archiver: &Archiver, retention: Duration) -> Result<()> {
    while archiver.ship()? {}
    let manifest = archiver.archive().manifest();
    let now = manifest.wall_time(manifest.tip().ok_or(Error::Fenced)?.watermark);
    while archiver.maintain(manifest.cutoff_at(now, retention))? {}
    Ok(())
}

#[derive(Clone, Default)]
struct Journal {
    trimmed: u64,
    last_trimmed_commit: Timestamp,
    entries: VecDeque<Arc<JournalEntry>>,
}

#[derive(Default)]
struct Journals(Mutex<[Journal; JOURNALS]>);

impl JournalReader for Journals {
    fn journals(&self) -> Vec<JournalId> {
        (0..JOURNALS as u32).map(JournalId).collect()
    }

    fn read(
        &self,
        journal: JournalId,
        after: Position,
    ) -> Result<Vec<(Position, Arc<JournalEntry>)>> {
        let Journal { trimmed, entries, .. } = &self.0.lock()[journal.0 as usize];
        let skip = after.0.checked_sub(*trimmed).ok_or(Error::Trimmed)?;
        Ok((after.0 + 1..)
            .map(Position)
            .zip(entries.iter().skip(skip as usize).take(2).cloned())
            .collect())
    }

    fn trim_point_before(
        &self,
        journal: JournalId,
        position: Position,
    ) -> Result<(Position, Timestamp)> {
        let journal = &self.0.lock()[journal.0 as usize];
        let mark = (Position(journal.trimmed), journal.last_trimmed_commit);
        (mark.0 <= position).then_some(mark).ok_or(Error::Trimmed)
    }
}

pub struct Database {
    pub id: Uuid,
    pub key: Option<Key>,
    pub storage: Arc<Storage>,
    pub now: Timestamp,
    pub history: BTreeMap<Timestamp, State>,
    journals: Arc<Journals>,
    pending: [Vec<DecidedTransaction>; JOURNALS],
}

impl Database {
    pub fn empty() -> Database {
        Database::on(Arc::new(MemoryEngine::new()), START, State::new())
    }

    /// Creates a test database over `engine`. `state` is the model of the rows that `engine`
    /// already holds at `now`.
    pub fn on(engine: Arc<dyn KvEngine>, now: Timestamp, state: State) -> Database {
        let storage = Storage::open(engine, StorageOptions::default()).expect("opens");
        let (journals, pending) = Default::default();
        let history = [(now, state)].into();
        let mut database =
            Database { id: Uuid::new_v4(), key: None, storage, now, history, journals, pending };
        database.deliver();
        database
    }

    /// Copies this database, as if a node were started on a copy of its data directory.
    pub fn copy(&self) -> Database {
        let (engine, mut copy) = (Arc::new(MemoryEngine::new()), self.storage.copy_out());
        while let Some(chunk) = copy.next_chunk(1 << 20).expect("reads") {
            storage::copy::copy_in(&*engine, &chunk).expect("writes");
        }
        let mut database = Database {
            id: self.id,
            key: self.key.clone(),
            storage: Storage::open(engine, StorageOptions::default()).expect("opens"),
            now: self.now,
            history: self.history.clone(),
            journals: Arc::new(Journals(Mutex::new(self.journals.0.lock().clone()))),
            pending: Default::default(),
        };
        database.deliver();
        database
    }

    /// Copies the pending commits of one journal from `original`, and sets the clock to that of
    /// `original`. Pending commits are those that have not been appended and applied yet.
    pub fn copy_pending(&mut self, original: &Database, journal: usize) {
        self.pending[journal].clone_from(&original.pending[journal]);
        self.now = original.now;
    }

    pub fn state_at(&self, at: Timestamp) -> &State {
        self.history.range(..=at).next_back().expect("after the start").1
    }

    pub fn claim(&self, store: Arc<dyn Store>, on_gap: OnGap) -> Result<Archiver> {
        let source = Source {
            journals: self.journals.clone(),
            storage: self.storage.clone(),
            rows: self.storage.clone(),
        };
        let tuning = Tuning {
            block_bytes: 120,
            file_bytes: 900,
            batch_bytes: 2_000,
            fan_in: 3,
            min_log_bytes: 8_000,
        };
        Archiver::claim(
            Archive::open_or_create(store, self.key.clone(), self.id)?,
            source,
            tuning,
            on_gap,
        )
    }

    /// Commits the writes to a journal at `now`, without updating the test's model of the expected
    /// rows.
    pub fn commit(&mut self, journal: usize, writes: Vec<DecidedWrite>, row_deltas: Vec<RowDelta>) {
        let (id, tau_start, tau_commit) =
            (TransactionId(Uuid::new_v4()), self.now.previous(), self.now);
        self.pending[journal].push(DecidedTransaction {
            id,
            tau_start,
            tau_commit,
            writes: writes.into(),
            row_deltas,
        });
    }

    fn model(&mut self) -> &mut State {
        let state = self.state_at(self.now).clone();
        self.history.entry(self.now).or_insert(state)
    }

    pub fn write(&mut self, journal: usize, number: u8, counters: Option<[i64; 2]>) {
        self.commit(
            journal,
            vec![DecidedWrite { key: key(number), value: counters.map(row) }],
            Vec::new(),
        );
        match counters {
            Some(counters) => self.model().insert(number, counters),
            None => self.model().remove(&number),
        };
    }

    /// Advances the clock, and deletes all rows with a range tombstone at the new timestamp.
    pub fn delete_all(&mut self, journal: usize) {
        self.now = self.now.next();
        let key = protocol::key::range_deletion_key(&key(0)[..size_of::<TableId>()]).into();
        self.commit(journal, vec![DecidedWrite { key, value: Some(Bytes::new()) }], Vec::new());
        self.model().clear();
    }

    pub fn increment(&mut self, journal: usize, number: u8, column: u16, amount: i64) {
        self.commit(
            journal,
            Vec::new(),
            vec![RowDelta { key: key(number), deltas: vec![Delta { column, amount }] }],
        );
        self.model().get_mut(&number).expect("the row exists")[usize::from(column)] += amount;
    }

    /// Appends the pending commits, one entry per journal, and applies everything up to `now`.
    pub fn deliver(&mut self) {
        let mut delivery = Delivery { watermark: self.now, ..Delivery::default() };
        for (number, Journal { trimmed, entries, .. }) in
            self.journals.0.lock().iter_mut().enumerate()
        {
            let (journal, pending) =
                (JournalId(number as u32), std::mem::take(&mut self.pending[number]));
            let entry = Arc::new(match pending.is_empty() {
                true => JournalEntry::Ceiling(self.now),
                false => JournalEntry::Transactions(pending),
            });
            delivery.transactions.extend(
                (0..).map_while(|at| DeliveredTransaction::new(journal, entry.clone(), at)),
            );
            entries.push_back(entry);
            delivery.positions.push((journal, Position(*trimmed + entries.len() as u64)));
        }
        delivery.transactions.sort_by_key(|one| one.tau_commit);
        self.storage.apply(&delivery).expect("applied");
        self.storage.collect(u64::MAX).expect("collected");
    }

    /// Makes `commits` random changes within `seconds` of simulated time. Some of these changes
    /// consist of several commits, one per journal, that increment the same row at the same
    /// timestamp.
    pub fn work(&mut self, random: &mut StdRng, commits: u64, seconds: u64) {
        let end = self.now.plus_nanos(seconds * SECOND);
        for _ in 0..commits {
            self.now = self.now.plus_nanos(random.random_range(1..=seconds * SECOND / commits));
            let (journal, number) =
                (random.random_range(0..JOURNALS), random.random_range(0..KEYS));
            let hot = self.state_at(self.now).keys().nth(random.random_range(0..2)).copied();
            match (random.random_range(0..8), hot) {
                (0, _) => self.write(journal, number, None),
                (1..4, Some(hot)) => (journal..JOURNALS).for_each(|journal| {
                    self.increment(
                        journal,
                        hot,
                        random.random_range(0..2),
                        random.random_range(-9..99),
                    );
                }),
                _ => self.write(journal, number, Some([random.random_range(0..1 << 40), 0])),
            }
        }
        self.now = end;
        self.deliver();
    }

    pub fn trim(&self, positions: &BTreeMap<JournalId, Position>) {
        for (journal, position) in positions {
            let Journal { trimmed, last_trimmed_commit, entries } =
                &mut self.journals.0.lock()[journal.0 as usize];
            for entry in entries.drain(..position.0.saturating_sub(*trimmed) as usize) {
                if let JournalEntry::Transactions(commits) = &*entry {
                    *last_trimmed_commit = commits.last().expect("not empty").tau_commit;
                }
            }
            *trimmed = position.0.max(*trimmed);
        }
    }

    pub fn assert_restores(&self, archive: &Archive, at: Timestamp) {
        assert_eq!(
            archive.image(at).and_then(|image| read_image(&image)),
            Ok(pairs(self.state_at(at))),
            "at {at}"
        );
    }

    /// Restores every state of the database that the archive covers, and asserts that the rows are
    /// correct. Each state is restored at both the first and the last timestamp at which the
    /// database was in that state. Returns the number of states checked.
    pub fn assert_windows_restore(&self, archive: &Archive) -> usize {
        let mut instants = Vec::new();
        for (first, last) in archive.manifest().windows() {
            let commits = self.history.range(first..=last).map(|(at, _)| *at);
            instants
                .extend(commits.flat_map(|at| [at.previous().max(first), at]).chain([first, last]));
        }
        instants.iter().for_each(|at| self.assert_restores(archive, *at));
        instants.len() / 2
    }
}
