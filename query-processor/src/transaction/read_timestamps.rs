//! Under READ COMMITTED, the timestamp from which each claim of the transaction must hold.
//!
//! The snapshot moves with every statement and lock, but a commit request has only one `tau_start`. So COMMIT first checks in
//! storage that each claim held from its own timestamp up to the latest snapshot. The adjudicators check the rest of the way.
//! Locks play no part in either step.
//!
//! Upholds: I1

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use protocol::storage::ReadStorage;
use protocol::threshold::Threshold;
use protocol::transaction::{ConflictClass, RangeCheck, Refusal};
use protocol::{TableId, Timestamp};

use crate::services::claim::{Claim, classes_conflict, data_conflict};
use crate::services::commit::lock_log::{self, Lock};
use crate::services::commit::revalidation::{Invalid, Validator, published_by};
use crate::transaction::write_set::is_system_key;

/// Beyond this many, one timestamp stands for all further keys and ranges.
const MAXIMUM_RECORDS: Threshold = Threshold::new(200_000, 1..=16);
const MAXIMUM_KEY_BYTES: usize = 8 << 20;

enum Subject {
    /// With the position of the key's previous, weaker record.
    Key(Bytes, ConflictClass, Option<usize>),
    Range(RangeCheck),
    /// A relation's definition, by its lock id.
    Definition(TableId),
    /// All rows of a table in storage.
    Rows(TableId),
}

#[derive(Clone, Copy, Debug, Default)]
pub struct TimestampMark {
    records: usize,
    key_bytes: usize,
    overflow: Option<Timestamp>,
}

pub struct ReadTimestamps {
    records: Vec<(Subject, Timestamp)>,
    /// The position of each key's strongest record.
    keys: HashMap<Bytes, usize>,
    definitions: HashMap<TableId, Timestamp>,
    key_bytes: usize,
    /// The timestamp of the first claim that had no room.
    overflow: Option<Timestamp>,
    /// The commit timestamps of this transaction's own table lock barriers.
    barriers: Vec<Timestamp>,
    /// The snapshot of the client's running statement.
    statement: Timestamp,
    /// The catalog in use is known to be current as of this.
    catalog: Timestamp,
    has_own_ddl: bool,
    refreshed: Instant,
    is_sealed: bool,
}

impl ReadTimestamps {
    pub fn new(snapshot: Timestamp) -> ReadTimestamps {
        ReadTimestamps {
            records: Vec::new(),
            keys: HashMap::new(),
            definitions: HashMap::new(),
            key_bytes: 0,
            overflow: None,
            barriers: Vec::new(),
            statement: snapshot,
            catalog: snapshot,
            has_own_ddl: false,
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

    /// From its first DDL on, a transaction keeps its catalog.
    pub fn note_own_ddl(&mut self) {
        self.has_own_ddl = true;
    }

    pub fn has_own_ddl(&self) -> bool {
        self.has_own_ddl
    }

    pub fn note_barrier(&mut self, tau: Timestamp) {
        self.barriers.push(tau);
    }

    pub fn has_overflowed(&self) -> bool {
        self.overflow.is_some()
    }

    pub fn is_sealed(&self) -> bool {
        self.is_sealed
    }

    /// Returns the commit's `tau_start`. The snapshot no longer moves.
    pub fn seal(&mut self, latest: Timestamp) -> Timestamp {
        self.is_sealed = true;
        self.overflow.unwrap_or(latest)
    }

    fn make_room(&mut self, key: &[u8], since: Timestamp) -> bool {
        self.key_bytes += key.len();
        let has_room =
            self.records.len() < MAXIMUM_RECORDS.get() && self.key_bytes < MAXIMUM_KEY_BYTES;
        if !has_room {
            self.overflow = Some(self.overflow.map_or(since, |first| first.min(since)));
        }
        has_room
    }

    /// Records that `key` is read at `since` or later. Returns the timestamp from which it is validated in this class.
    pub fn note_key(&mut self, key: &Bytes, class: ConflictClass, since: Timestamp) -> Timestamp {
        let previous = self.keys.get(key).copied();
        if let Some((Subject::Key(_, known, _), earlier)) = previous.map(|at| &self.records[at])
            && *known <= class
        {
            return *earlier;
        }
        if self.make_room(key, since) {
            self.keys.insert(key.clone(), self.records.len());
            self.records.push((Subject::Key(key.clone(), class, previous), since));
        }
        since
    }

    /// The earliest timestamp at which the running statement may have read `key`.
    fn earliest_read(&self, key: &[u8]) -> Timestamp {
        if is_system_key(key) { self.catalog.min(self.statement) } else { self.statement }
    }

    /// Every checked write and lock passes here, so a key that nobody locked is validated too.
    pub fn note_claim(&mut self, key: &Bytes, class: ConflictClass) {
        self.note_key(key, class, self.earliest_read(key));
    }

    pub fn note_range(&mut self, range: &RangeCheck, latest: Timestamp) {
        let since =
            if is_system_key(&range.start) { self.earliest_read(&range.start) } else { latest };
        if self.make_room(&range.start, since) {
            self.records.push((Subject::Range(range.clone()), since));
        }
    }

    /// `since` defaults to the catalog's timestamp.
    pub fn note_definition(&mut self, id: TableId, since: Option<Timestamp>) {
        let since = since.unwrap_or(self.catalog);
        self.definitions.entry(id).or_insert_with(|| {
            self.records.push((Subject::Definition(id), since));
            since
        });
    }

    pub fn note_rows(&mut self, table: TableId, since: Timestamp) {
        self.records.push((Subject::Rows(table), since));
    }

    pub fn mark(&self) -> TimestampMark {
        TimestampMark {
            records: self.records.len(),
            key_bytes: self.key_bytes,
            overflow: self.overflow,
        }
    }

    pub fn roll_back_to(&mut self, mark: TimestampMark) {
        for (subject, _) in self.records.drain(mark.records.min(self.records.len())..).rev() {
            match subject {
                Subject::Key(key, _, Some(previous)) => drop(self.keys.insert(key, previous)),
                Subject::Key(key, _, None) => drop(self.keys.remove(&key)),
                Subject::Definition(id) => drop(self.definitions.remove(&id)),
                Subject::Range(_) | Subject::Rows(_) => {}
            }
        }
        (self.key_bytes, self.overflow) = (mark.key_bytes, mark.overflow);
    }

    fn before(&self, tau: Timestamp) -> impl Iterator<Item = &(Subject, Timestamp)> {
        self.records.iter().filter(move |(_, since)| *since < tau)
    }

    /// How many records [`ReadTimestamps::validate`] has to check.
    pub fn count_before(&self, tau: Timestamp) -> usize {
        self.before(tau).count()
    }

    /// The tables whose rows must not have changed up to `tau`, by timestamp. Adjudicators check that faster than storage.
    pub fn tables_before(&self, tau: Timestamp) -> BTreeMap<Timestamp, Vec<TableId>> {
        let (mut tables, mut seen) =
            (BTreeMap::<_, Vec<_>>::new(), std::collections::BTreeSet::new());
        for (subject, since) in self.before(tau) {
            if let Subject::Rows(table) = subject
                && seen.insert(*table)
            {
                tables.entry(*since).or_default().push(*table);
            }
        }
        tables
    }

    /// Checks all keys, ranges and definitions up to `tau`.
    pub fn validate(&self, storage: &Arc<dyn ReadStorage>, tau: Timestamp) -> Result<(), Invalid> {
        let Some(oldest) = self.before(tau).map(|(_, since)| *since).min() else { return Ok(()) };
        let mut keys = BTreeMap::<Timestamp, Vec<Claim>>::new();
        for (subject, since) in self.before(tau) {
            match subject {
                Subject::Key(key, class, _) => {
                    keys.entry(*since).or_default().push(Claim::lock(key.clone(), *class));
                }
                Subject::Range(range) => {
                    Validator::new(storage, (*since, tau), &[]).check_range(range)?
                }
                Subject::Definition(_) | Subject::Rows(_) => {}
            }
        }
        let mut large = Vec::new();
        lock_log::visit(&**storage, (oldest, tau), |at, id, lock| {
            match lock {
                Lock::Key(lock) if self.conflicts_with(&lock, at) => {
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
        for (since, mut claims) in keys {
            claims.sort_by(|left, right| left.key.cmp(&right.key));
            let mut validator = Validator::new(storage, (since, tau), &[]);
            for (state, at) in large.iter().filter(|(_, at)| since < *at) {
                validator.add_published(state, *at);
            }
            validator.check_claims(&claims)?;
        }
        Validator::new(storage, (oldest, tau), &[]).check_stayed_primary()
    }

    /// Whether a lock that another transaction committed at `at` conflicts with an earlier record.
    fn conflicts_with(&self, lock: &Claim, at: Timestamp) -> bool {
        let mut position = self.keys.get(&lock.key).copied();
        while let Some((Subject::Key(_, class, previous), since)) =
            position.map(|at| &self.records[at])
        {
            if *since < at && lock.class.is_some_and(|other| classes_conflict(*class, other)) {
                return true;
            }
            position = *previous;
        }
        false
    }
}
