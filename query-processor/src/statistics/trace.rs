//! What a session's statements cost, and which keys they used.
//!
//! A conflict is usually found at COMMIT, long after the statement that wrote the key. So a session
//! keeps a sample of its transaction's keys, each with its statement. The sample has a fixed size, and
//! recording never allocates.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use protocol::TableId;
use protocol::key::table_of;
use protocol::transaction::SchemaUse;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use types::{Oid, SqlError};

use super::conflicts::{Cause, Finding};
use super::usage::{Costs, Counters, StatementId};

/// The size of a transaction's sample.
const MAXIMUM_KEYS: usize = 16;
/// How much of the sample one statement can fill with the keys of one table.
const KEYS_PER_TABLE: usize = 3;
/// A statement's keys after this many are not looked at, so that bulk writes pay nothing.
const EXAMINED_KEYS: u32 = 64;
const APPLICATION_NAME_BYTES: usize = 63;

/// A table and the checksum of a key. The empty key stands for the whole table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct KeyDigest(TableId, u32);

impl KeyDigest {
    pub fn new(table: TableId, key: &[u8]) -> KeyDigest {
        KeyDigest(table, crc32c::crc32c(key))
    }
}

/// A key that a statement wrote, or that it needs to stay unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyUse {
    pub key: KeyDigest,
    pub is_write: bool,
    pub statement: StatementId,
}

/// The statement that used `key`. If the key is not in the sample, it is one that wrote more rows of the
/// table than the sample has, or else read the table under SERIALIZABLE, or else was its only user.
pub fn statement_of<'a>(
    sample: impl Iterator<Item = &'a KeyUse> + Clone,
    key: KeyDigest,
) -> Option<StatementId> {
    let mut of_table = sample.filter(|used| used.key.0 == key.0);
    let exact = |key| of_table.clone().filter(|one| one.key == key).min_by_key(|one| !one.is_write);
    let is_cut_off = |one: &&KeyUse| {
        one.is_write
            && of_table.clone().filter(|all| all.statement == one.statement).count()
                == KEYS_PER_TABLE
    };
    if let Some(used) = exact(key)
        .or_else(|| of_table.clone().find(is_cut_off))
        .or_else(|| exact(KeyDigest::new(key.0, &[])))
    {
        return Some(used.statement);
    }
    let first = of_table.next()?.statement;
    of_table.all(|used| used.statement == first).then_some(first)
}

/// Who makes a commit. The node keeps it, to describe the winner of a later conflict.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Origin {
    pub application: Arc<str>,
    /// The statement during or after which the transaction commits.
    pub statement: StatementId,
    pub keys: SmallVec<KeyUse, MAXIMUM_KEYS>,
}

#[derive(Default)]
struct State {
    began: Option<Instant>,
    range: Option<Range<usize>>,
    /// The entry of the running statement. It stays after the statement's end, so that it gets the costs
    /// of an implicit commit.
    counters: Option<Arc<Counters>>,
    /// The entry of the last statement that has ended, which gets the costs of sending the reply.
    ended: Option<Arc<Counters>>,
    /// The costs that no entry has got yet.
    costs: Costs,
    application: Arc<str>,
    keys: SmallVec<(KeyUse, Arc<Counters>), MAXIMUM_KEYS>,
    /// The transaction has written keys that are not in `keys`.
    has_other_writes: bool,
    finding: Option<Box<(SqlError, Finding)>>,
}

impl State {
    fn flush(&mut self) {
        if let Some(counters) = self.counters.as_ref().filter(|_| self.costs != Costs::default()) {
            counters.add_costs(&std::mem::take(&mut self.costs));
        }
    }

    fn note(&mut self, key: KeyDigest, is_write: bool) {
        let Some(counters) = &self.counters else { return };
        let new = KeyUse { key, is_write, statement: counters.id() };
        let mut similar = 0;
        for (used, _) in &self.keys {
            if *used == new {
                return;
            }
            similar += usize::from(used.statement == new.statement && used.key.0 == key.0);
        }
        if similar < KEYS_PER_TABLE && self.keys.len() < MAXIMUM_KEYS {
            self.keys.push((new, Arc::clone(counters)));
        } else {
            self.has_other_writes |= is_write;
        }
    }

    fn has_only_read(&self, key: KeyDigest) -> bool {
        let has = |key, is_write| {
            self.keys.iter().any(|(used, _)| used.key == key && used.is_write == is_write)
        };
        !self.has_other_writes
            && !has(key, true)
            && (has(key, false) || has(KeyDigest::new(key.0, &[]), false))
    }
}

/// Counts the time until it is dropped as a wait for a lock.
pub struct LockWait<'a>(&'a Trace, Instant);

impl Drop for LockWait<'_> {
    fn drop(&mut self) {
        self.0.count(|costs| costs.lock_wait += self.1.elapsed());
    }
}

/// The measurements of one session.
#[derive(Default)]
pub struct Trace {
    state: Mutex<State>,
    examined_keys: AtomicU32,
}

impl Trace {
    pub fn set_application(&self, name: &str) {
        let name = &name[..name.floor_char_boundary(APPLICATION_NAME_BYTES)];
        self.state.lock().application = name.into();
    }

    pub fn application(&self) -> Arc<str> {
        Arc::clone(&self.state.lock().application)
    }

    pub fn begin_transaction(&self) {
        self.examined_keys.store(0, Ordering::Relaxed);
        let mut state = self.state.lock();
        state.keys.clear();
        state.has_other_writes = false;
    }

    pub fn begin_statement(&self) {
        self.examined_keys.store(0, Ordering::Relaxed);
        let mut state = self.state.lock();
        state.began = Some(Instant::now());
        (state.range, state.counters, state.finding) = (None, None, None);
    }

    /// Sets the range of the query string that holds this statement. `range` is `None` if the
    /// string has only one statement.
    pub fn set_range(&self, range: Option<Range<usize>>) {
        self.state.lock().range = range;
    }

    /// Chooses the running statement's entry in `pg_stat_statements`. Only a statement's first call
    /// has an effect, so a nested statement does not replace the entry of the one that runs it.
    pub fn count_as(&self, counters: impl FnOnce(Option<Range<usize>>) -> Arc<Counters>) {
        let mut state = self.state.lock();
        if state.began.is_some() && state.counters.is_none() {
            state.counters = Some(counters(state.range.take()));
        }
    }

    pub fn statement(&self) -> Option<StatementId> {
        self.state.lock().counters.as_ref().map(|counters| counters.id())
    }

    pub fn count(&self, change: impl FnOnce(&mut Costs)) {
        change(&mut self.state.lock().costs);
    }

    /// Counts costs for the last statement, which may have ended.
    pub fn count_at_reply(&self, change: impl FnOnce(&mut Costs)) {
        let (state, mut costs) = (self.state.lock(), Costs::default());
        change(&mut costs);
        let counters = state.counters.as_ref().or(state.ended.as_ref());
        if let Some(counters) = counters.filter(|_| costs != Costs::default()) {
            counters.add_costs(&costs);
        }
    }

    /// The costs of the running statement so far.
    pub fn costs(&self) -> Costs {
        self.state.lock().costs
    }

    pub fn time_lock_wait(&self) -> LockWait<'_> {
        LockWait(self, Instant::now())
    }

    /// Counts a call of the running statement, which has ended with the command tag `tag`.
    pub fn finish(&self, tag: &str) {
        let state = &mut *self.state.lock();
        let Some(began) = state.began.take() else { return };
        let costs = std::mem::take(&mut state.costs);
        if let Some(counters) = &state.counters {
            let rows = tag.rsplit(' ').next().and_then(|rows| rows.parse().ok());
            counters.add(began.elapsed(), rows.unwrap_or(0), costs);
        }
    }

    /// Counts an error of the running statement or of its commit, or the retry that hides the error.
    pub fn fail(&self, is_retried: bool) {
        let mut state = self.state.lock();
        if let Some(began) = state.began {
            state.costs.failed_time += began.elapsed();
            state.began = is_retried.then(Instant::now);
        }
        state.costs.retries += u64::from(is_retried);
        state.costs.errors += u64::from(!is_retried);
        state.flush();
        state.costs = Costs::default();
    }

    /// Counts the costs so far of a statement whose portal is suspended.
    pub fn suspend(&self) {
        let mut state = self.state.lock();
        state.flush();
        state.began = None;
    }

    /// Ends the last statement's share of the costs and errors.
    pub fn end_statement(&self) {
        let mut state = self.state.lock();
        state.flush();
        state.ended = state.counters.take().or(state.ended.take());
        (state.began, state.finding) = (None, None);
        state.costs = Costs::default();
    }

    pub fn note_key(&self, key: &[u8], is_write: bool) {
        let examined = self.examined_keys.load(Ordering::Relaxed);
        let Some(table) = table_of(key).filter(|_| examined <= EXAMINED_KEYS) else { return };
        self.examined_keys.store(examined + 1, Ordering::Relaxed);
        let mut state = self.state.lock();
        state.has_other_writes |= examined == EXAMINED_KEYS;
        state.note(KeyDigest::new(table, key), is_write);
    }

    /// Counts rows that were read. `validated` is their table, if COMMIT checks the reads.
    pub fn note_read(&self, rows: u64, validated: Option<TableId>) {
        let mut state = self.state.lock();
        state.costs.rows_read += rows;
        if let Some(table) = validated {
            state.note(KeyDigest::new(table, &[]), false);
        }
    }

    /// Describes the transaction, which now commits with these uses of tables.
    pub fn origin(&self, schema: &[SchemaUse]) -> Origin {
        let mut state = self.state.lock();
        for defined in schema.iter().filter(|used| !matches!(used, SchemaUse::Rows(_))) {
            state.note(KeyDigest::new(defined.table(), &[]), true);
        }
        Origin {
            application: Arc::clone(&state.application),
            statement: state.counters.as_ref().map(|counters| counters.id()).unwrap_or_default(),
            keys: state.keys.iter().map(|(used, _)| *used).collect(),
        }
    }

    /// Keeps the cause of `error` until the session reports the error, and returns the error.
    pub fn explained(&self, error: SqlError, finding: Finding) -> SqlError {
        self.state.lock().finding = Some(Box::new((error.clone(), finding)));
        error
    }

    /// The cause of a serialization failure, and the statement that it is counted for. `role` stands in
    /// for that of an unknown statement.
    pub fn blame(&self, error: &SqlError, role: Oid) -> (Finding, StatementId) {
        let mut state = self.state.lock();
        // An exception handler may have caught the error that the finding belongs to.
        let known = state.finding.take().filter(|known| {
            known.0.message() == error.message() && known.0.fields().detail == error.fields().detail
        });
        let mut finding = known.map_or_else(|| Finding::of_error(error), |known| known.1);
        let key = finding.digest();
        if finding.cause == Cause::Row && key.is_some_and(|key| state.has_only_read(key)) {
            finding.cause = Cause::Read;
        }
        let user = key.filter(|_| finding.is_at_commit).and_then(|key| {
            let statement = statement_of(state.keys.iter().map(|(used, _)| used), key)?;
            state.keys.iter().find(|(used, _)| used.statement == statement)
        });
        let Some(counters) = user.map(|(_, counters)| counters).or(state.counters.as_ref()) else {
            return (finding, StatementId { role, number: 0 });
        };
        counters.add_costs(&Costs { conflicts: 1, ..Costs::default() });
        (finding, counters.id())
    }
}
