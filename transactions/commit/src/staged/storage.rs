//! Storage as SQL sees it: the tables, overlaid with the writes of published large transactions
//! that have not been moved to their tables yet, and without the rows that unpublished ones have inserted.
//!
//! While no large transaction is prepared or published, the overlay adds only two atomic loads to a
//! read.

use std::collections::VecDeque;
use std::iter::repeat;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::Timestamp;
use protocol::journal::BoxFuture;
use protocol::key::{FIRST_USER_TABLE, table_of};
use protocol::pushdown::{Columns, RangeReads, RangeRows};
use protocol::storage::{
    ChangeWatch, Changed, Direction, ExpectedReads, ReadError, ReadStorage, ScanCursor,
    ScanRequest, SnapshotPin, SomeValues, compare_values, read_ahead_by_sample,
};
use protocol::threshold::Threshold;
use tokio::sync::Semaphore;

use crate::Mutation;
use crate::lock_log::{self, Lock};
use crate::overlay::{Changes, Overlay};
use crate::staged::blocks::{BlockReader, Claims, Kind, Overlaid};
use crate::staged::state::{Phase, State, decided_by};

/// The maximum number of entries in `StagedStorage::cache`. Each entry lists the large transactions
/// that were prepared or published at one timestamp.
const CACHED: Threshold = Threshold::new(64, 1..=4);
/// The most keys that [`visit_watched_keys`] reports if a large transaction has changed them.
const WATCHED_KEYS_MAX: usize = 4_000_000;
/// The most commits of a node that read staged blocks at one time.
const GUARD_READS_MAX: usize = 64;

pub struct StagedStorage {
    tables: Arc<dyn ReadStorage>,
    /// The value of `staged_changed_at` when a read last found that no large transaction was
    /// prepared or published. While `staged_changed_at` still has this value, reads at or after
    /// this timestamp need not look for staged writes.
    quiet_at: AtomicU64,
    /// For recently read timestamps, the states of the large transactions that were then prepared
    /// or published. An entry's key is the read's timestamp or `staged_changed_at`, whichever is
    /// earlier. So all reads after `staged_changed_at` share one entry. The newest entry is first.
    cache: Mutex<VecDeque<(Timestamp, Arc<[State]>)>>,
    /// The permits of the [`StagedConflictCheck`](super::conflict_check::StagedConflictCheck) for its reads of blocks.
    pub(super) guard_reads: Semaphore,
}

fn is_user_key(key: &[u8]) -> bool {
    key >= &FIRST_USER_TABLE.to_be_bytes()[..]
}

fn overlaps(state: &State, start: &[u8], end: &[u8]) -> bool {
    let first = table_of(start).map_or(0, |table| table.0);
    let mut tables = state.tables.iter();
    tables.any(|table| first <= table.0 && table.0.to_be_bytes()[..] < *end)
}

fn overlay_of(reader: &BlockReader, start: &Bytes, end: &Bytes, direction: Direction) -> Claims {
    reader.range((start.clone(), end.clone()), direction, reader.overlay)
}

fn changes(claims: Claims) -> Changes {
    Box::new(
        claims.filter_map(|claim| claim.map(|claim| Some((claim.key, claim.write?))).transpose()),
    )
}

impl StagedStorage {
    pub fn new(tables: Arc<dyn ReadStorage>) -> StagedStorage {
        StagedStorage {
            tables,
            quiet_at: AtomicU64::new(u64::MAX),
            cache: Mutex::default(),
            guard_reads: Semaphore::new(GUARD_READS_MAX),
        }
    }

    /// The underlying storage, without the staged writes of large transactions.
    pub fn tables(&self) -> &Arc<dyn ReadStorage> {
        &self.tables
    }

    /// Whether it is known that no large transaction is prepared or published at `tau`. Storage
    /// must have the states of large transactions as of `tau`.
    pub fn is_quiet(&self, tau: Timestamp) -> bool {
        let changed = self.tables.staged_changed_at();
        changed <= tau && self.quiet_at.load(Ordering::Relaxed) == changed.0
    }

    /// The large transactions that are prepared at `tau`, or need resolving.
    pub fn pending(&self, tau: Timestamp) -> Result<Arc<[State]>, ReadError> {
        let watermark = self.tables.watermark();
        if tau > watermark {
            return Err(ReadError::NotYet { watermark });
        }
        let changed = self.tables.staged_changed_at();
        let version = changed.min(tau);
        if let Some((_, found)) = self.cache.lock().iter().find(|(known, _)| *known == version) {
            return Ok(Arc::clone(found));
        }
        let mut states = State::read_all(&*self.tables, tau)?;
        states.retain(|state| state.phase.is_prepared() || state.phase.needs_resolving());
        if states.is_empty() && changed <= tau {
            self.quiet_at.store(changed.0, Ordering::Relaxed);
        }
        let (states, mut cache) = (Arc::from(states), self.cache.lock());
        cache.truncate(CACHED.get() - 1);
        cache.push_front((version, Arc::clone(&states)));
        Ok(states)
    }

    /// Returns one reader of staged writes for each large transaction that has an overlay
    /// at `tau` and satisfies `is_wanted`. No two of these transactions write the same key.
    fn overlays(
        &self,
        tau: Timestamp,
        is_wanted: impl Fn(&State) -> bool,
    ) -> Result<Vec<BlockReader>, ReadError> {
        if self.is_quiet(tau) {
            return Ok(Vec::new());
        }
        let pending = self.pending(tau)?;
        let is_overlaid = |state: &State| match state.phase.overlay() {
            Some(Kind::Redo) => !Mutation::HidePublished.is_active(),
            Some(Kind::Undo) => !Mutation::ShowInserted.is_active(),
            None => false,
        };
        let overlays = pending.iter().filter(|state| is_overlaid(state) && is_wanted(state));
        Ok(overlays.map(|state| BlockReader::below_overlay(&self.tables, state, tau)).collect())
    }

    fn overlays_on<K: AsRef<[u8]>>(
        &self,
        keys: &[K],
        tau: Timestamp,
    ) -> Result<Vec<BlockReader>, ReadError> {
        if !keys.iter().any(|key| is_user_key(key.as_ref())) {
            return Ok(Vec::new());
        }
        let tables = || keys.iter().filter_map(|key| table_of(key.as_ref()));
        self.overlays(tau, |state| tables().any(|table| state.has_table(table)))
    }

    fn scan_below(
        &self,
        overlays: &[BlockReader],
        request: ScanRequest,
    ) -> Result<Box<dyn ScanCursor>, ReadError> {
        let Some((top, below)) = overlays.split_first() else { return self.tables.scan(request) };
        let changes =
            changes(overlay_of(top, &request.start, &request.end, request.direction).with_rows());
        Ok(Box::new(Overlay::open(request, changes, |request| self.scan_below(below, request))?))
    }

    /// The timestamps in `(before, after]` at which a large transaction aborted after inserting rows.
    fn undo_timestamps(
        &self,
        before: Timestamp,
        after: Timestamp,
    ) -> Result<Vec<Timestamp>, ReadError> {
        let mut found = Vec::new();
        lock_log::visit::<ReadError>(&*self.tables, (before, after), |tau, _, lock| {
            if let Lock::Key(lock) = lock
                && let Some(id) = decided_by(&lock.key)
                && State::read(&*self.tables, id, tau)?
                    .is_some_and(|one| one.phase == Phase::Undoing)
            {
                found.push(tau);
            }
            Ok(())
        })?;
        Ok(found)
    }

    /// Like [`ReadStorage::changed_keys`], but also reports the rows that were inserted in place and undone.
    fn changed_between(
        &self,
        keys: &[Bytes],
        before: Timestamp,
        after: Timestamp,
    ) -> Result<Vec<Changed>, ReadError> {
        let mut stored = self.tables.changed_keys(keys, before, after)?;
        let mut unresolved = self.overlays_on(keys, before)?;
        let mut later = self.overlays_on(keys, after)?;
        if unresolved.is_empty() && later.is_empty() {
            return Ok(stored);
        }
        later.retain(|reader| reader.overlay == Some(Kind::Undo));
        unresolved.append(&mut later);
        let mut changed = compare_values(self, keys, before, after)?;
        stored.retain(|one| {
            changed.binary_search_by_key(&one.position, |known| known.position).is_err()
        });
        // The keys left in `stored` were written between `before` and `after`, but have the same
        // value at both timestamps. Report each as changed, with one exception: a key whose only
        // write resolved a staged block, or inserted a row that is still hidden.
        for one in stored {
            let key = &keys[one.position];
            if one.is_repeated || staged_write(&mut unresolved, key)?.is_none() {
                let is_deleted = self.get(key, after)?.is_none();
                changed.push(Changed { is_deleted, is_repeated: true, ..one });
            }
        }
        changed.sort_unstable_by_key(|one| one.position);
        Ok(changed)
    }
}

/// Looks up the staged write of `key`. Each of `readers` reads the staged blocks of one large
/// transaction.
fn staged_write(readers: &mut [BlockReader], key: &[u8]) -> Result<Option<Overlaid>, ReadError> {
    readers.iter_mut().find_map(|reader| reader.overlaid(key).transpose()).transpose()
}

impl ReadStorage for StagedStorage {
    fn watermark(&self) -> Timestamp {
        self.tables.watermark()
    }

    fn remote_nodes(&self) -> usize {
        self.tables.remote_nodes()
    }

    fn watermark_of_holders(&self) -> Timestamp {
        self.tables.watermark_of_holders()
    }

    fn wait_for(&self, tau: Timestamp) -> BoxFuture<Result<(), ReadError>> {
        self.tables.wait_for(tau)
    }

    fn get(&self, key: &[u8], tau: Timestamp) -> Result<Option<Bytes>, ReadError> {
        match staged_write(&mut self.overlays_on(&[key], tau)?, key)? {
            Some(staged) => staged.over(|| self.tables.get(key, tau)),
            None => self.tables.get(key, tau),
        }
    }

    fn multi_get(&self, keys: &[Bytes], tau: Timestamp) -> Result<Vec<Option<Bytes>>, ReadError> {
        let mut values = self.tables.multi_get(keys, tau)?;
        let mut readers = self.overlays_on(keys, tau)?;
        if readers.is_empty() {
            return Ok(values);
        }
        // In key order, each block is read once.
        let mut pairs: Vec<_> = keys.iter().zip(&mut values).collect();
        pairs.sort_unstable_by_key(|(key, _)| *key);
        for (key, value) in pairs {
            if let Some(staged) = staged_write(&mut readers, key)? {
                *value = staged.over(|| Ok(value.take()))?;
            }
        }
        Ok(values)
    }

    /// A patch applies only to a whole row.
    fn multi_get_columns(
        &self,
        keys: &[Bytes],
        columns: &Columns,
        tau: Timestamp,
    ) -> Result<Vec<Option<Bytes>>, ReadError> {
        match self.overlays_on(keys, tau)?.is_empty() {
            true => self.tables.multi_get_columns(keys, columns, tau),
            false => self.multi_get(keys, tau),
        }
    }

    fn read_ahead(
        &self,
        keys: &[Bytes],
        tau: Timestamp,
        bytes_max: usize,
    ) -> Result<SomeValues, ReadError> {
        match self.overlays_on(keys, tau)?.is_empty() {
            true => self.tables.read_ahead(keys, tau, bytes_max),
            false => read_ahead_by_sample(self, keys, tau, bytes_max),
        }
    }

    fn scan(&self, request: ScanRequest) -> Result<Box<dyn ScanCursor>, ReadError> {
        let ScanRequest { start, end, tau, .. } = &request;
        let readers = match is_user_key(end) {
            true => self.overlays(*tau, |state| overlaps(state, start, end))?,
            false => Vec::new(),
        };
        self.scan_below(&readers, request)
    }

    fn catalog_changed_at(&self) -> Timestamp {
        self.tables.catalog_changed_at()
    }

    fn changed_at(&self) -> Timestamp {
        self.tables.changed_at()
    }

    fn locks_logged_at(&self) -> Timestamp {
        self.tables.locks_logged_at()
    }

    fn staged_changed_at(&self) -> Timestamp {
        self.tables.staged_changed_at()
    }

    fn written_after(
        &self,
        keys: &[Bytes],
        since: Timestamp,
        tau: Timestamp,
    ) -> Result<Vec<bool>, ReadError> {
        let mut written = self.tables.written_after(keys, since, tau)?;
        // A staged write reaches its table after `tau`.
        let mut overlays = self.overlays_on(keys, tau)?;
        for (key, is_written) in keys.iter().zip(&mut written) {
            *is_written |= staged_write(&mut overlays, key)?.is_some();
        }
        Ok(written)
    }

    fn changed_keys(
        &self,
        keys: &[Bytes],
        before: Timestamp,
        after: Timestamp,
    ) -> Result<Vec<Changed>, ReadError> {
        let mut changed = self.changed_between(keys, before, after)?;
        // A row that was inserted in place and then undone has two versions, and yet has not changed.
        // On each side of the abort it has only one.
        let may_be_undone = |one: &Changed| one.is_repeated && one.is_deleted;
        if !changed.iter().any(may_be_undone) || self.tables.staged_changed_at() <= before {
            return Ok(changed);
        }
        let (mut cuts, mut real) = (self.undo_timestamps(before, after)?, Vec::new());
        if cuts.is_empty() {
            return Ok(changed);
        }
        cuts.push(after);
        let suspects = changed.iter().filter(|one| may_be_undone(one));
        let suspects: Vec<Bytes> = suspects.map(|one| keys[one.position].clone()).collect();
        for (start, end) in std::iter::once(&before).chain(&cuts).zip(&cuts) {
            let found = self.changed_between(&suspects, *start, *end)?;
            real.extend(found.iter().map(|one| &suspects[one.position]));
        }
        real.sort_unstable();
        changed
            .retain(|one| !may_be_undone(one) || real.binary_search(&&keys[one.position]).is_ok());
        Ok(changed)
    }

    fn load_pages(&self, reads: ExpectedReads<'_>) {
        self.tables.load_pages(reads);
    }

    fn is_remote(&self) -> bool {
        self.tables.is_remote()
    }

    fn is_scattered(&self) -> bool {
        self.tables.is_scattered()
    }

    fn read_ranges(&self, reads: &RangeReads, tau: Timestamp) -> Result<RangeRows, ReadError> {
        let is_affected =
            |state: &State| reads.ranges.iter().any(|(start, end)| overlaps(state, start, end));
        match self.overlays(tau, is_affected)?.is_empty() {
            true => self.tables.read_ranges(reads, tau),
            false => Ok(Vec::new()),
        }
    }

    fn oldest_snapshot(&self) -> Option<Timestamp> {
        self.tables.oldest_snapshot()
    }

    fn pin_snapshot(&self, tau: Timestamp) -> SnapshotPin {
        self.tables.pin_snapshot(tau)
    }

    /// Reports the writes to the tables. [`visit_watched_keys`] adds those of large transactions.
    fn watch(&self, start: Bytes, end: Bytes) -> Option<Arc<dyn ChangeWatch>> {
        self.tables.watch(start, end)
    }

    fn pin_past_snapshot(&self, tau: Timestamp) -> SnapshotPin {
        self.tables.pin_past_snapshot(tau)
    }
}

/// The keys that [`visit_watched_keys`] reports, in order. `None` if they are too many.
pub fn watched_keys(
    storage: &Arc<dyn ReadStorage>,
    watch: &dyn ChangeWatch,
    range: (Bytes, Bytes),
    interval: (Timestamp, Timestamp),
) -> Result<Option<Vec<Bytes>>, ReadError> {
    let mut keys = Vec::new();
    if !visit_watched_keys(storage, watch, range, interval, |key| keys.push(key))? {
        return Ok(None);
    }
    keys.sort_unstable();
    keys.dedup();
    Ok(Some(keys))
}

/// Visits the keys of `start..end` that may have changed between two snapshots, which must both be pinned.
/// A key may repeat. Returns `false` if they are too many. A `watch` on that range does not report them
/// all, because the commit point of a large transaction changes rows without writing them.
pub fn visit_watched_keys(
    storage: &Arc<dyn ReadStorage>,
    watch: &dyn ChangeWatch,
    (start, end): (Bytes, Bytes),
    (before, after): (Timestamp, Timestamp),
    mut visit: impl FnMut(Bytes),
) -> Result<bool, ReadError> {
    let Some(written) = watch.take(after) else { return Ok(false) };
    let mut count = written.len();
    written.into_iter().for_each(&mut visit);
    let (earlier, later) =
        (State::read_all(&**storage, before)?, State::read_all(&**storage, after)?);
    let has_overlay = |states: &[State], id, kind| {
        states.iter().any(|state| state.id == id && state.phase.overlay() == Some(kind))
    };
    let revealed = earlier.iter().filter(|state| {
        state.phase == Phase::Inserting && !has_overlay(&later, state.id, Kind::Undo)
    });
    let published = later.iter().filter(|state| {
        state.phase == Phase::Published && !has_overlay(&earlier, state.id, Kind::Redo)
    });
    for (state, tau) in revealed.zip(repeat(before)).chain(published.zip(repeat(after))) {
        let reader = BlockReader::new(storage, state, tau);
        for change in changes(overlay_of(&reader, &start, &end, Direction::Ascending)) {
            visit(Bytes::copy_from_slice(&change?.0));
            count += 1;
            if count > WATCHED_KEYS_MAX {
                return Ok(false);
            }
        }
    }
    Ok(true)
}
