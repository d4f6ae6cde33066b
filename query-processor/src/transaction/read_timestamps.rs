//! Under READ COMMITTED, records the timestamp from which each claim must be free of conflicts. A
//! claim is a key, range or table that COMMIT checks for conflicts.
//!
//! The transaction takes a newer snapshot for every statement and lock, but a commit request has
//! only one `tau_start`. So COMMIT first reads storage to check each claim, from the claim's own
//! timestamp up to the transaction's latest snapshot. The adjudicators then check from that
//! snapshot up to the commit timestamp. Neither check relies on row or table locks.
//!
//! Upholds: I1

mod records;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use commit::claim::{Claim, classes_conflict, data_conflict};
use commit::gaps;
use commit::lock_log::{self, Lock};
use commit::revalidation::{Invalid, Validator, published_by};
use protocol::key::{DESCRIPTOR_TABLE, NAME_TABLE, table_of};
use protocol::storage::{ReadError, ReadStorage};
use protocol::transaction::{ConflictClass, Gap, RangeCheck, Refusal};
use protocol::{TableId, Timestamp};
use types::SqlResult;

use self::records::{Record, Records, Subject};
use crate::write_set::is_system_key;

enum TableClaim {
    /// A relation's definition, identified by the relation's table lock id.
    Definition(TableId),
    /// All rows of the table with this storage id.
    Rows(TableId),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TimestampMark {
    records: usize,
    tables: usize,
}

pub struct ReadTimestamps {
    records: Records,
    tables: Vec<(TableClaim, Timestamp)>,
    definitions: HashMap<TableId, Timestamp>,
    /// Whether a key gets a new record each time it is written or locked at a later timestamp. This
    /// is set if storage is remote, because a check against remote storage cannot detect that a row
    /// was changed and then changed back.
    records_every_claim: bool,
    /// The timestamps of this transaction's own barrier commits. A barrier is an empty commit that
    /// the transaction makes when it takes a DDL lease on a table, in order to abort the table's
    /// other writers.
    barriers: Vec<Timestamp>,
    /// The snapshot timestamp of the running top-level statement, the one that the client sent.
    statement: Timestamp,
    /// The catalog in use is known to be current as of this timestamp.
    catalog: Timestamp,
    /// The keys of the descriptors into which the concurrent non-key updates have been merged.
    merged: BTreeSet<Bytes>,
    refreshed: Instant,
    is_sealed: bool,
}

impl ReadTimestamps {
    pub fn new(snapshot: Timestamp, storage: &dyn ReadStorage) -> ReadTimestamps {
        ReadTimestamps {
            records: Records::default(),
            tables: Vec::new(),
            definitions: HashMap::new(),
            records_every_claim: storage.is_remote(),
            barriers: Vec::new(),
            statement: snapshot,
            catalog: snapshot,
            merged: BTreeSet::new(),
            refreshed: Instant::now(),
            is_sealed: false,
        }
    }

    pub fn begin_client_statement(&mut self, snapshot: Timestamp) {
        self.statement = snapshot;
    }

    pub fn note_refresh(&mut self) {
        self.refreshed = Instant::now();
    }

    pub fn last_refresh(&self) -> Instant {
        self.refreshed
    }

    pub fn catalog(&self) -> Timestamp {
        self.catalog
    }

    pub fn set_catalog(&mut self, tau: Timestamp) {
        self.catalog = tau;
    }

    /// Records that the value to commit for the descriptor `key` is based on the last snapshot.
    pub fn note_merged(&mut self, key: Bytes) {
        self.merged.insert(key);
    }

    pub fn note_barrier(&mut self, tau: Timestamp) {
        self.barriers.push(tau);
    }

    pub fn is_sealed(&self) -> bool {
        self.is_sealed
    }

    /// Stops the snapshot from advancing, because it has become the `tau_start` of the commit.
    pub fn seal(&mut self) {
        self.is_sealed = true;
    }

    /// Moves the older records to a temporary file in `directory` if they take too much memory.
    pub fn spill_if_large(&mut self, directory: &Path) -> SqlResult<()> {
        self.records.spill_if_large(directory)
    }

    /// Records that COMMIT must check `key` for conflicts in `class`, because the transaction read
    /// it at `since` or later. Returns the timestamp from which the key will be checked.
    pub fn note_key(&mut self, key: &Bytes, class: ConflictClass, since: Timestamp) -> Timestamp {
        let class = match self.records.strongest(key).filter(|(known, _)| *known <= class) {
            Some((_, earlier)) if since <= earlier || !self.records_every_claim => return earlier,
            Some((known, _)) => known,
            None => class,
        };
        self.records.push(Subject::Key(key.clone(), class), since);
        since
    }

    /// The earliest timestamp at which the running statement may have read `key`.
    fn earliest_read(&self, key: &[u8]) -> Timestamp {
        if matches!(table_of(key), Some(DESCRIPTOR_TABLE | NAME_TABLE)) {
            return self.catalog;
        }
        if is_system_key(key) { self.catalog.min(self.statement) } else { self.statement }
    }

    /// Records that COMMIT must check `key` for conflicts in `class`. This is called for every
    /// written or locked key that needs a conflict check, even if the transaction holds no row lock
    /// on it.
    pub fn note_claim(&mut self, key: &Bytes, class: ConflictClass) {
        self.note_key(key, class, self.earliest_read(key));
    }

    pub fn note_range(&mut self, range: &RangeCheck, latest: Timestamp) {
        let since =
            if is_system_key(&range.start) { self.earliest_read(&range.start) } else { latest };
        self.records.push(Subject::Range(range.clone()), since);
    }

    pub fn note_gap(&mut self, gap: &Gap, since: Timestamp) {
        self.records.push(Subject::Gap(Box::new(gap.clone())), since);
    }

    /// Records that COMMIT must fail if the table definition `id` has changed after `since`.
    /// `since` defaults to the latest timestamp at which the transaction's catalog is known to have
    /// been current.
    pub fn note_definition(&mut self, id: TableId, since: Option<Timestamp>) {
        let since = since.unwrap_or(self.catalog);
        self.definitions.entry(id).or_insert_with(|| {
            self.tables.push((TableClaim::Definition(id), since));
            since
        });
    }

    pub fn note_rows(&mut self, table: TableId, since: Timestamp) {
        self.tables.push((TableClaim::Rows(table), since));
    }

    pub fn mark(&self) -> TimestampMark {
        TimestampMark { records: self.records.end(), tables: self.tables.len() }
    }

    pub fn roll_back_to(&mut self, mark: TimestampMark) {
        self.records.truncate(mark.records);
        for (claim, _) in self.tables.drain(mark.tables.min(self.tables.len())..) {
            if let TableClaim::Definition(id) = claim {
                self.definitions.remove(&id);
            }
        }
    }

    /// An upper bound on the number of keys, ranges and tables that [`ReadTimestamps::validate`]
    /// must check for conflicts up to `tau`. It is zero only if there is nothing to check.
    pub fn count_before(&self, tau: Timestamp) -> usize {
        let tables = self.tables.iter().filter(|(_, since)| *since < tau);
        self.records.count_before(tau) + tables.count()
    }

    /// The tables that COMMIT must check for writes up to `tau`, grouped by the timestamp at which
    /// the check starts. Tables are handled separately from keys and ranges, because the
    /// adjudicators check a whole table faster than a storage scan does.
    pub fn tables_before(&self, tau: Timestamp) -> BTreeMap<Timestamp, Vec<TableId>> {
        let (mut tables, mut seen) = (BTreeMap::<_, Vec<_>>::new(), BTreeSet::new());
        for (claim, since) in self.tables.iter().filter(|(_, since)| *since < tau) {
            if let TableClaim::Rows(table) = claim
                && seen.insert(*table)
            {
                tables.entry(*since).or_default().push(*table);
            }
        }
        tables
    }

    /// Checks the keys, ranges and table definitions that the transaction depends on for
    /// conflicting changes up to `tau`. Returns the gaps that have grown. A gap is an index range
    /// in which an exclusion constraint found no conflict. It grows if another transaction deletes
    /// the index entry at its start.
    pub fn validate(
        &self,
        storage: &Arc<dyn ReadStorage>,
        tau: Timestamp,
    ) -> Result<Vec<Gap>, Invalid> {
        let mut grown = Vec::new();
        for part in self.records.spilled_before(tau) {
            let part = part.map_err(|error| ReadError::Filter(Box::new(error)))?;
            self.validate_part(storage, &part, (tau, tau), &mut grown)?;
        }
        let oldest = self.tables.iter().map(|(_, since)| *since).fold(tau, Timestamp::min);
        self.validate_part(storage, self.records.in_memory(), (oldest, tau), &mut grown)?;
        Ok(grown)
    }

    /// Whether [`ReadTimestamps::validate`] up to `tau` would certainly accept the claims since
    /// `mark`, and the further `keys`. Each of those has a class and the timestamp of its read.
    pub fn are_valid_since(
        &self,
        storage: &Arc<dyn ReadStorage>,
        (mark, tau): (TimestampMark, Timestamp),
        keys: Vec<(Bytes, ConflictClass, Timestamp)>,
    ) -> bool {
        let detached = |(key, class, since)| Record::detached(Subject::Key(key, class), since);
        let further: Vec<Record> = keys.into_iter().map(detached).collect();
        let are_valid = |records: &[Record]| {
            self.validate_part(storage, records, (tau, tau), &mut Vec::new()).is_ok()
        };
        self.records.in_memory_from(mark.records).is_some_and(are_valid) && are_valid(&further)
    }

    /// Checks each of `records` for conflicts with the transactions that committed after the
    /// record's own timestamp, up to `tau`. Also checks the table definitions that this transaction
    /// depends on for changes between `oldest` and `tau`. Adds every gap that has grown to `grown`.
    fn validate_part(
        &self,
        storage: &Arc<dyn ReadStorage>,
        records: &[Record],
        (oldest, tau): (Timestamp, Timestamp),
        grown: &mut Vec<Gap>,
    ) -> Result<(), Invalid> {
        let oldest = records.iter().map(|record| record.since).fold(oldest, Timestamp::min);
        if oldest >= tau {
            return Ok(());
        }
        let mut keys = Vec::new();
        for Record { subject, since, .. } in records.iter().filter(|record| record.since < tau) {
            match subject {
                Subject::Key(key, class) => keys.push((key, *class, *since)),
                Subject::Range(range) => {
                    Validator::new(storage, (*since, tau), &[]).check_range(range)?
                }
                Subject::Gap(gap) => {
                    let start = gaps::validate(&**storage, gap, (*since, tau))?;
                    if start != gap.range.start {
                        let range = RangeCheck { start, end: gap.range.end.clone() };
                        grown.push(Gap { floor: gap.floor.clone(), range });
                    }
                }
            }
        }
        keys.sort_unstable();
        let mut large = Vec::new();
        lock_log::visit(&**storage, (oldest, tau), |at, id, lock| {
            match lock {
                Lock::Key(lock)
                    if lock.class == Some(ConflictClass::NonKeyUpdate)
                        && self.merged.contains(&lock.key) => {}
                Lock::Key(lock) if conflicts_with(&keys, &lock, at) => {
                    return Err(Invalid::Refused(data_conflict(&lock.key, Some(id))));
                }
                Lock::Key(lock) => {
                    large.extend(published_by(storage, &lock, at)?.map(|one| (one, at)))
                }
                Lock::Definition(table) => {
                    let is_older = self.definitions.get(&table).is_some_and(|since| *since < at);
                    if is_older && !self.barriers.contains(&at) {
                        return Err(Invalid::Refused(Refusal::Schema { table }));
                    }
                }
            }
            Ok(())
        })?;
        let mut by_timestamp = BTreeMap::<Timestamp, Vec<Claim>>::new();
        keys.retain(|(key, ..)| !self.merged.contains(*key));
        for (key, class, since) in keys {
            by_timestamp.entry(since).or_default().push(Claim::lock(key.clone(), class));
        }
        for (since, claims) in by_timestamp {
            let mut validator = Validator::new(storage, (since, tau), &[]);
            for (state, at) in large.iter().filter(|(_, at)| since < *at) {
                validator.add_published(state, *at);
            }
            validator.check_claims(&claims)?;
        }
        Validator::new(storage, (oldest, tau), &[]).check_stayed_primary()
    }
}

/// Whether another transaction's `lock`, committed at `at`, conflicts with an entry of `keys`. Each
/// entry holds a key, its conflict class, and the timestamp from which the key must be free of
/// conflicts. Only entries whose timestamp is before `at` can conflict. `keys` must be in ascending
/// order.
fn conflicts_with(
    keys: &[(&Bytes, ConflictClass, Timestamp)],
    lock: &Claim,
    at: Timestamp,
) -> bool {
    let from_key = &keys[keys.partition_point(|(key, ..)| **key < lock.key)..];
    from_key.iter().take_while(|(key, ..)| **key == lock.key).any(|(_, class, since)| {
        *since < at && lock.class.is_some_and(|other| classes_conflict(*class, other))
    })
}
