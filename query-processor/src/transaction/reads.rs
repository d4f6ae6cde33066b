//! A transaction's reads: its snapshot, overlaid with its own writes.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use commit::overlay::{Empty, Overlay};
use commit::pending_reads::last_commit_in;
use commit::uncertain_reads::UncertainReads;
use executor::environment::ReadRequest;
use executor::large_values::{ReadPoint, RecordSource};
use protocol::key::FIRST_USER_TABLE;
use protocol::pushdown::{Columns, RangeReads};
use protocol::storage::{ScanCursor, ScanRequest, StoredRow};
use protocol::transaction::RangeCheck;
use protocol::{TableId, Timestamp};
use types::SqlResult;

use crate::errors;
use crate::shortcuts::Shortcut;
use crate::transaction::concurrency::rows_of;
use crate::transaction::prefetch::{self, CheckedKeys, ExpectedLocks, PREFETCHED_BYTES};
use crate::transaction::read_view::{ReadView, View};
use crate::transaction::{Inner, Transaction, checked_reads};
use crate::write_set::{Step, is_system_key};

/// Where a read finds its value.
enum Source {
    Written(Option<Bytes>),
    Storage(Timestamp),
}

impl Inner {
    /// Returns the first step whose writes are invisible to a read of `key`. Steps are like
    /// PostgreSQL's command ids. A read of a system row, such as a sequence, sees all steps before
    /// the current one, including the steps of the running statement.
    fn visible_below(&self, view: Option<&ReadView>, key: &[u8], latest: bool) -> Step {
        match view {
            Some(view) => view.step(),
            None if latest => Step::MAX,
            None if is_system_key(key) => self.step,
            None => self.frames.start(),
        }
    }
}

impl Transaction {
    pub(crate) fn with_uncertain_reads(mut self, reads: &Arc<UncertainReads>) -> Transaction {
        self.uncertain_reads = Some(Arc::clone(reads));
        self
    }

    pub(crate) fn uncertain_reads(&self) -> Option<&UncertainReads> {
        self.uncertain_reads.as_deref()
    }

    /// Makes the next reply wait for all commits of the snapshot. Code that shows what it has read
    /// from storage must call this, unless it reads through the transaction or only reads the catalog.
    pub(crate) fn note_unlisted_read(&self) {
        self.uncertain_reads().into_iter().for_each(UncertainReads::note_unlisted);
    }

    fn note_uncertain_keys<K: AsRef<[u8]>>(&self, keys: &[K]) {
        if let Some(reads) = self.uncertain_reads().filter(|reads| reads.is_uncertain()) {
            keys.iter().for_each(|key| reads.note_key(key.as_ref()));
        }
    }

    /// Returns the timestamp at which to read `key` from storage. The read must see the writes that
    /// this transaction made before step `below`. Steps are like PostgreSQL's command ids.
    ///
    /// The second result is a later timestamp, at which the caller must check that the read gives
    /// the same result. It is set if this transaction holds an advisory lock whose previous holder
    /// may have committed after the snapshot.
    fn read_at(
        &self,
        inner: &Inner,
        key: &[u8],
        below: Step,
        View { cursor, snapshot }: View<'_>,
    ) -> (Timestamp, Option<Timestamp>) {
        let of_cursor =
            cursor.map(|cursor| cursor.lock_horizon.filter(|horizon| *horizon > snapshot));
        match inner.fresh.read_at(key, below, snapshot) {
            Some(tau) => (tau, None),
            None => (snapshot, of_cursor.unwrap_or_else(|| self.lock_horizon.beyond(snapshot))),
        }
    }

    pub fn get(&self, key: &[u8]) -> SqlResult<Option<Bytes>> {
        self.get_in(View::current(self), key)
    }

    /// Like [`Transaction::get`], but does not see the writes that are newer than `view`.
    pub fn get_in(&self, view: View<'_>, key: &[u8]) -> SqlResult<Option<Bytes>> {
        self.read(view, key, false)
    }

    /// Reads one key. If `latest` is set, the read also sees what was written since the running
    /// statement began.
    fn read(&self, view: View<'_>, key: &[u8], latest: bool) -> SqlResult<Option<Bytes>> {
        let mut inner = self.inner.lock();
        match self.begin_read(&mut inner, view, key, latest)? {
            Source::Written(value) => Ok(value),
            Source::Storage(tau) => {
                if let Some(value) = inner.checked.value(key, tau) {
                    return Ok(value);
                }
                if let Some(value) = inner.prefetched.value(key, tau) {
                    return Ok(value);
                }
                drop(inner);
                match latest && self.storage.is_remote() {
                    true => self.read_with_successors(key, tau),
                    false => self.storage.get(key, tau).map_err(errors::from_read),
                }
            }
        }
    }

    /// Reads a key for a constraint check. If the checks seem to follow a sequence, the same request
    /// reads the keys of the next rows.
    fn read_with_successors(&self, key: &[u8], tau: Timestamp) -> SqlResult<Option<Bytes>> {
        let keys = self.inner.lock().prefetched.serial_keys().expected_from(key);
        if !keys.is_empty() {
            self.read_ahead(&keys, tau, PREFETCHED_BYTES.get())?;
            if let Some(value) = self.inner.lock().prefetched.value(key, tau) {
                return Ok(value);
            }
        }
        let value = self.storage.get(key, tau).map_err(errors::from_read)?;
        if value.is_none() {
            self.inner.lock().prefetched.serial_keys().note_absent(key);
        }
        Ok(value)
    }

    /// Remembers the values of `keys` until they have about `bytes_max`, and returns their size.
    fn read_ahead(&self, keys: &[Bytes], tau: Timestamp, bytes_max: usize) -> SqlResult<usize> {
        if !Shortcut::PrefetchedRows.is_on() {
            return Ok(0);
        }
        let found = self.storage.read_ahead(keys, tau, bytes_max).map_err(errors::from_read)?;
        let bytes = found.iter().flat_map(|(_, value)| value).map(Bytes::len).sum();
        let room = if self.storage.is_remote() { bytes_max } else { 0 };
        let values =
            found.into_iter().map(|(position, value)| (keys[position].clone(), tau, value));
        self.inner.lock().prefetched.add_values(values, room);
        Ok(bytes)
    }

    /// Records a read, and returns the buffered value or the timestamp at which to read storage.
    fn begin_read(
        &self,
        inner: &mut Inner,
        view: View<'_>,
        key: &[u8],
        latest: bool,
    ) -> SqlResult<Source> {
        let below = inner.visible_below(view.cursor, key, latest);
        let (tau, horizon) = self.read_at(inner, key, below, view);
        let written = inner.writes.get(key, below)?;
        if written.is_none() {
            self.note_uncertain_keys(&[key]);
        }
        if let Some(horizon) = horizon {
            checked_reads::check_key(&*self.storage, key, tau, horizon)?;
        }
        if let Some(value) = written {
            return Ok(Source::Written(value));
        }
        if self.state.is_serializable() {
            inner.serializable_reads.add_key(key, self.limits.ranges);
        }
        inner.reads.add_key(key);
        self.tables.note_key(key);
        Ok(Source::Storage(tau))
    }

    /// Reads several keys. The keys that have no buffered write are fetched from storage together,
    /// with one request for each read timestamp. For `columns`, see
    /// [`protocol::storage::ReadStorage::multi_get_columns`].
    pub fn multi_get(
        &self,
        view: View<'_>,
        keys: &[Bytes],
        columns: Option<&Columns>,
    ) -> SqlResult<Vec<Option<Bytes>>> {
        let mut inner = self.inner.lock();
        if inner.writes.is_empty()
            && inner.fresh.is_empty()
            && !inner.prefetched.has_values()
            && !self.state.is_serializable()
            && self.lock_horizon.beyond(self.tau_start()).is_none()
        {
            keys.iter().for_each(|key| inner.reads.add_key(key));
            keys.chunk_by(|a, b| a.get(..4) == b.get(..4))
                .for_each(|same| self.tables.note_key(&same[0]));
            drop(inner);
            self.note_uncertain_keys(keys);
            return self.stored_values(keys, columns, view.snapshot);
        }
        let (mut values, mut stored) = (vec![None; keys.len()], Vec::new());
        for (position, key) in keys.iter().enumerate() {
            match self.begin_read(&mut inner, view, key, false)? {
                Source::Written(value) => values[position] = value,
                Source::Storage(tau) => match inner.prefetched.value(key, tau) {
                    None => stored.push((tau, position)),
                    Some(known) => values[position] = known,
                },
            }
        }
        drop(inner);
        self.fill_from_storage(keys, columns, stored, values)
    }

    fn stored_values(
        &self,
        keys: &[Bytes],
        columns: Option<&Columns>,
        tau: Timestamp,
    ) -> SqlResult<Vec<Option<Bytes>>> {
        let values = match columns {
            Some(columns) => self.storage.multi_get_columns(keys, columns, tau),
            None => self.storage.multi_get(keys, tau),
        };
        values.map_err(errors::from_read)
    }

    /// Reads into `values` the keys that `stored` lists by timestamp and position.
    fn fill_from_storage(
        &self,
        keys: &[Bytes],
        columns: Option<&Columns>,
        mut stored: Vec<(Timestamp, usize)>,
        mut values: Vec<Option<Bytes>>,
    ) -> SqlResult<Vec<Option<Bytes>>> {
        stored.sort_unstable();
        for at_once in stored.chunk_by(|left, right| left.0 == right.0) {
            let keys: Vec<Bytes> =
                at_once.iter().map(|(_, position)| keys[*position].clone()).collect();
            let found = self.stored_values(&keys, columns, at_once[0].0)?;
            at_once.iter().zip(found).for_each(|((_, position), value)| values[*position] = value);
        }
        Ok(values)
    }

    /// Looks up `keys` in storage in one batch, for [`Transaction::get_latest`]. Remembers their
    /// values, replacing the result of the previous call. The lookup is not recorded in the read set.
    pub fn prefetch(&self, keys: &[Bytes]) -> SqlResult<()> {
        if keys.len() < 2 || !Shortcut::PrefetchedRows.is_on() {
            return Ok(());
        }
        let timestamps = self.timestamps_of(None, keys);
        let mut inner = self.inner.lock();
        let is_new = |(key, tau): &(&Bytes, &Timestamp)| {
            inner.checked.value(key, **tau).is_none()
                && inner.prefetched.value(key, **tau).is_none()
        };
        if keys.iter().zip(&timestamps).filter(is_new).nth(1).is_none() {
            return Ok(());
        }
        drop(inner);
        let (checked, present) = CheckedKeys::look_up(&*self.storage, keys, &timestamps)?;
        let mut inner = self.inner.lock();
        inner.checked = checked;
        inner.prefetched.add_values(present.into_iter(), PREFETCHED_BYTES.get());
        Ok(())
    }

    /// Like [`Transaction::prefetch`], for keys that probably exist, and for reads in `view` if one is
    /// given. Reads as many as their size allows.
    pub fn prefetch_rows(&self, view: Option<View<'_>>, keys: Vec<Bytes>) -> SqlResult<()> {
        let timestamps = self.timestamps_of(view, &keys);
        let inner = self.inner.lock();
        let is_new = |(key, tau): &(Bytes, Timestamp)| inner.prefetched.value(key, *tau).is_none();
        let (keys, timestamps): (Vec<_>, Vec<_>) =
            keys.into_iter().zip(timestamps).filter(is_new).unzip();
        drop(inner);
        let (mut rest, mut room) = (keys.as_slice(), PREFETCHED_BYTES.get());
        for same in timestamps.chunk_by(|left, right| left == right) {
            let keys = rest.split_off(..same.len()).expect("one timestamp for each key");
            if keys.len() > 1 && room > 0 {
                room = room.saturating_sub(self.read_ahead(keys, same[0], room)?);
            }
        }
        Ok(())
    }

    /// The timestamps at which a read in `view`, or else [`Transaction::get_latest`], reads `keys`.
    fn timestamps_of(&self, view: Option<View<'_>>, keys: &[Bytes]) -> Vec<Timestamp> {
        let (latest, view) = (view.is_none(), view.unwrap_or(View::current(self)));
        let inner = self.inner.lock();
        let below = |key: &[u8]| inner.visible_below(view.cursor, key, latest);
        keys.iter().map(|key| self.read_at(&inner, key, below(key), view).0).collect()
    }

    /// See [`executor::Environment::prefetched`].
    pub fn prefetched(&self, key: &[u8]) -> Option<Bytes> {
        let inner = self.inner.lock();
        inner.prefetched.any_value(key).or_else(|| inner.checked.any_value(key))
    }

    /// Reads short ranges in one batch, for the scans that follow, and returns the stored rows of
    /// each. The ranges are not recorded in the read set.
    pub fn prefetch_ranges(
        &self,
        view: View<'_>,
        reads: RangeReads,
    ) -> SqlResult<Vec<Vec<StoredRow>>> {
        let RangeReads { ranges, direction, limit, then_reads } = reads;
        let Some((start, _)) = ranges.first() else { return Ok(Vec::new()) };
        let mut inner = self.inner.lock();
        let below = inner.visible_below(view.cursor, start, false);
        let (tau, _) = self.read_at(&inner, start, below, view);
        let is_new = |(start, end): &&(Bytes, Bytes)| {
            inner.prefetched.range((start, end), tau, direction).is_none_or(|known| {
                known.more && limit.is_none_or(|limit| (known.rows.len() as u64) < limit)
            })
        };
        let mut new: Vec<(Bytes, Bytes)> = ranges.iter().filter(is_new).cloned().collect();
        if !new.is_empty() && Shortcut::PrefetchedRows.is_on() {
            drop(inner);
            new.dedup();
            let reads = RangeReads { ranges: new, direction, limit, then_reads };
            let found = self.storage.read_ranges(&reads, tau).map_err(errors::from_read)?;
            inner = self.inner.lock();
            inner.prefetched.add_ranges(reads, tau, found);
        }
        let rows_of = |(start, end): &(Bytes, Bytes)| {
            let known = inner.prefetched.range((start, end), tau, direction);
            known.map(|known| known.rows.clone()).unwrap_or_default()
        };
        Ok(ranges.iter().map(rows_of).collect())
    }

    /// Notes that the statement will probably lock these rows, one at a time.
    pub fn expect_locks(&self, keys: Vec<Bytes>) {
        *self.inner.lock().prefetched.expected_locks() = ExpectedLocks { keys, unchanged: None };
    }

    /// Whether `key` was expected, and is known not to have changed in `(before, least]`. If that
    /// takes a request, it covers all expected keys and the time up to `latest`.
    pub fn is_expected_and_unchanged(
        &self,
        key: &Bytes,
        before: Timestamp,
        (least, latest): (Timestamp, Timestamp),
    ) -> SqlResult<bool> {
        let mut inner = self.inner.lock();
        let expected = inner.prefetched.expected_locks();
        if let Some(((from, to), unchanged)) = &expected.unchanged
            && *from <= before
            && least <= *to
        {
            return Ok(unchanged.contains(key));
        }
        let Some(position) = expected.keys.iter().position(|one| one == key) else {
            return Ok(false);
        };
        let keys = expected.keys[position..].to_vec();
        drop(inner);
        let changed =
            self.storage.changed_keys(&keys, before, latest).map_err(errors::from_read)?;
        let mut unchanged: HashSet<Bytes> = keys.iter().cloned().collect();
        for one in changed {
            unchanged.remove(&keys[one.position]);
        }
        let is_unchanged = unchanged.contains(key);
        self.inner.lock().prefetched.expected_locks().unchanged =
            Some(((before, latest), unchanged));
        Ok(is_unchanged)
    }

    /// The versions of user rows that a read in `view` sees now.
    pub fn read_point(&self, view: View<'_>, latest: bool) -> ReadPoint {
        let step =
            self.inner.lock().visible_below(view.cursor, &FIRST_USER_TABLE.to_be_bytes(), latest);
        ReadPoint { snapshot: view.snapshot, step }
    }

    /// As [`Transaction::read_point`], for [`Transaction::get_latest`].
    pub fn latest_read_point(&self) -> ReadPoint {
        self.read_point(View::current(self), true)
    }

    pub fn get_latest(&self, key: &[u8]) -> SqlResult<Option<Bytes>> {
        self.read(View::current(self), key, true)
    }

    /// Reads a range; `latest` includes the running statement's writes.
    pub fn scan(&self, request: ReadRequest, latest: bool) -> SqlResult<Box<dyn ScanCursor>> {
        self.scan_in(View::current(self), request, latest)
    }

    /// Like [`Transaction::scan`], but does not see the writes that are newer than `view`.
    pub fn scan_in(
        &self,
        view: View<'_>,
        request: ReadRequest,
        latest: bool,
    ) -> SqlResult<Box<dyn ScanCursor>> {
        if request.start >= request.end {
            return Ok(Box::new(Empty));
        }
        if !self.state.is_serializable() {
            return self.open_scan(view, request, latest);
        }
        let range = RangeCheck { start: request.start.clone(), end: request.end.clone() };
        let (order, most) = ((request.direction, request.limit), self.limits.ranges);
        let mut record = self.inner.lock().serializable_reads.begin_scan(range, order, most);
        let cursor = self.open_scan(view, request, latest).inspect_err(|_| record.add_all())?;
        Ok(record.cursor(cursor))
    }

    /// Under SERIALIZABLE, makes the commit conflict with changes of the rows that have these keys.
    pub fn depend_on_rows(&self, keys: impl Iterator<Item = Bytes>) {
        if self.state.is_serializable() {
            let reads = &mut self.inner.lock().serializable_reads;
            keys.for_each(|key| reads.add_key(&key, self.limits.ranges));
        }
    }

    /// Under SERIALIZABLE, makes the commit conflict with every write to `table`.
    pub fn depend_on_table(&self, table: TableId) {
        if self.state.is_serializable() {
            self.inner.lock().serializable_reads.add_range(rows_of(table), self.limits.ranges);
        }
    }

    fn open_scan(
        &self,
        view: View<'_>,
        request: ReadRequest,
        latest: bool,
    ) -> SqlResult<Box<dyn ScanCursor>> {
        let mut inner = self.inner.lock();
        inner.reads.add_range(&request.start, &request.end);
        self.tables.note_key(&request.start);
        if let Some(reads) = self.uncertain_reads() {
            reads.note_range(&request.start, &request.end);
        }
        let ReadRequest { start, end, direction, filter, limit } = request;
        let below = inner.visible_below(view.cursor, &start, latest);
        let (tau, horizon) = self.read_at(&inner, &start, below, view);
        let mut request = ScanRequest { start, end, tau, direction, filter, limit };
        if horizon.is_none() && !is_system_key(&request.start) && !inner.writes.is_empty() {
            let storage = &*self.storage;
            // `is_same` tells whether storage is known to have the same rows at timestamps `other`
            // and `tau`. A node that reads its rows from another node does not see every change, so
            // it cannot rely on the last commit.
            let is_same = |other: Timestamp| {
                other == tau
                    || !storage.is_remote()
                        && last_commit_in(storage, other.max(tau)) <= other.min(tau)
            };
            let skipped = inner
                .writes
                .skip_deleted(&mut request, below, is_same, |probe| storage.scan(probe));
            skipped.map_err(errors::from_read)?;
            if request.start >= request.end {
                return Ok(Box::new(Empty));
            }
        }
        let own = inner.writes.changes((&request.start, &request.end), direction, below);
        let known = horizon.is_none().then(|| inner.prefetched.rows(&request));
        drop(inner);
        let scan = |request| match known.flatten() {
            Some(rows) => Ok(prefetch::cursor(&self.storage, rows, request)),
            None => {
                checked_reads::scan(&*self.storage, request, horizon).map_err(errors::from_read)
            }
        };
        match own {
            None => scan(request),
            Some(own) => Ok(Box::new(Overlay::open(request, own, scan)?)),
        }
    }
}

impl RecordSource for Transaction {
    fn records(
        &self,
        keys: &[Bytes],
        ReadPoint { snapshot, step }: ReadPoint,
    ) -> SqlResult<Vec<Option<Bytes>>> {
        self.note_uncertain_keys(keys);
        let (mut values, mut stored, inner) =
            (vec![None; keys.len()], Vec::new(), self.inner.lock());
        for (position, key) in keys.iter().enumerate() {
            match inner.writes.get(key, step)? {
                Some(value) => values[position] = value,
                None => {
                    let tau = inner.fresh.read_at(key, step, snapshot).unwrap_or(snapshot);
                    match inner.prefetched.value(key, tau) {
                        Some(known) => values[position] = known,
                        None => stored.push((tau, position)),
                    }
                }
            }
        }
        drop(inner);
        self.fill_from_storage(keys, None, stored, values)
    }

    fn is_uncommitted(&self, row_key: &[u8], at: ReadPoint) -> SqlResult<bool> {
        Ok(self.inner.lock().writes.get(row_key, at.step)?.is_some())
    }
}
