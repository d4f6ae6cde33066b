//! The LockRows operator, which implements SELECT … FOR UPDATE and FOR SHARE.
//!
//! As in PostgreSQL, it skips a row that its own transaction has updated or deleted since the statement
//! began. Rows are locked in batches, so this is tested again when a row is returned.

use bytes::Bytes;
use planner::plan::{LockStrength, LockTarget, LockWait, Operator, Plan};
use protocol::transaction::{Check, ConflictClass};
use types::{Datum, Row, SqlError, SqlResult, sqlstate};

use crate::batch::{Batch, BatchReader};
use crate::candidates;
use crate::context::{Context, internal};
use crate::locking::{CandidatesEnd, Locked, Locks, Mode, OfferedKeys, outdated};
use crate::node::{BATCH_ROWS, Input};
use crate::pace::Pace;

/// How many rows beyond a LIMIT a restart may use in place of those that no longer match.
const SPARE_ROWS: usize = 64;

pub struct LockRowsState {
    input: Input,
    /// The rows that are locked and not yet returned.
    locked: BatchReader,
    /// The value of [`Locks::releases`] when those rows were locked.
    locked_at: Option<u64>,
    /// The number of rows to lock in the next batch. It doubles with each batch, so that a client
    /// that stops fetching early leaves most rows unlocked.
    batch_rows: usize,
    expected_rows: usize,
    /// Whether the consumer has said that it may stop early.
    may_stop: bool,
    /// The number of the next rows that [`Locks::expect_rows`] was told of.
    announced_rows: usize,
    /// Whether this node's rows are the statement's candidates. `None` before the first row.
    has_candidates: Option<bool>,
    /// Set while SKIP LOCKED lets the lock service choose its rows: how many it offers beyond those
    /// that it needs. The number grows whenever too few are free.
    offered_spares: Option<usize>,
    /// Set if NOWAIT locks rows ahead: the number of the next rows for which it has tried that.
    locked_ahead: Option<usize>,
    /// Whether the caller skips the changed rows itself, after it has computed their select list.
    pub(crate) returns_changed: bool,
    /// Whether a row must not be waited for before it is fetched.
    waits_singly: bool,
    /// Whether a row is returned even if another transaction has changed it. The caller tests it again.
    accepts_changes: bool,
}

impl LockRowsState {
    pub fn new(input: &Plan) -> LockRowsState {
        LockRowsState {
            input: Input::new(input),
            locked: BatchReader::default(),
            locked_at: None,
            batch_rows: 1,
            expected_rows: 0,
            may_stop: false,
            announced_rows: 0,
            has_candidates: None,
            offered_spares: None,
            locked_ahead: None,
            returns_changed: false,
            waits_singly: false,
            accepts_changes: false,
        }
    }

    pub fn expect_rows(&mut self, input: &Plan, rows: usize) {
        (self.expected_rows, self.may_stop) = (rows, true);
        // Expect a few extra rows, because rows that other transactions have locked may be skipped.
        self.input.node.expect_rows(input, rows.saturating_add(3));
    }

    /// A state that expects as many rows as this unstarted one, and reads them from `input`.
    pub(crate) fn for_input(&self, input: &Plan) -> LockRowsState {
        let mut state = LockRowsState::new(input);
        if self.may_stop {
            state.expect_rows(input, self.expected_rows);
        }
        state
    }

    /// Records that the statement can no longer be restarted, so that it needs no candidates.
    pub(crate) fn end_candidates(&mut self) {
        self.has_candidates = Some(false);
    }

    /// Makes this node follow [`crate::lock_at_fetch`].
    pub(crate) fn lock_at_fetch(&mut self, locks: &dyn Locks) {
        self.waits_singly = true;
        self.accepts_changes = locks.reads_latest();
    }

    /// Locks and returns the next batch of rows. Under a LIMIT (`is_limited`), the rows beyond the
    /// limit stay unlocked.
    pub fn next(
        &mut self,
        input: &Plan,
        tables: &[LockTarget],
        is_limited: bool,
        context: &Context,
    ) -> SqlResult<Option<Batch>> {
        let pace = context.pace();
        let releases = || context.env().locks().map(Locks::releases);
        loop {
            while let Some(mut batch) = self.locked.next_batch(pace.batch_rows(usize::MAX)) {
                if !self.returns_changed {
                    batch.retain(|row| Ok(!is_changed(row, tables, None, context)?))?;
                }
                // SKIP LOCKED chooses rows ahead of their fetches. After a rollback to a savepoint,
                // another transaction may have locked or changed them.
                if pace == Pace::SingleRows
                    && self.offered_spares.is_some()
                    && self.locked_at != releases()
                {
                    let is_free = |row: &[Datum]| {
                        Ok(lock(&[row.to_vec()], tables, self.accepts_changes, context)?
                            != Locked::Busy)
                    };
                    batch.retain(is_free)?;
                }
                if !batch.is_empty() {
                    return Ok(Some(batch));
                }
            }
            let lock = || self.lock_batch(input, tables, is_limited, context);
            let Some(batch) = context.at_pace(pace.min(Pace::LazyExpressions), lock)? else {
                return Ok(None);
            };
            (self.locked, self.locked_at) = (batch.into_iter(), releases());
        }
    }

    fn lock_batch(
        &mut self,
        input: &Plan,
        tables: &[LockTarget],
        is_limited: bool,
        context: &Context,
    ) -> SqlResult<Option<Batch>> {
        let all_use = |wait| tables.iter().all(|table| table.wait == wait);
        if self.has_candidates.is_none() && all_use(LockWait::NoWait) {
            // In locking mode, the statement requests all its locks at its end.
            let locks = context.env().locks().filter(|locks| !locks.locks_writes());
            self.locked_ahead = locks.and_then(|locks| locks.spare_rows()).map(|_| 0);
        }
        if self.has_candidates.is_none() && all_use(LockWait::SkipLocked) {
            self.offered_spares = context.env().locks().and_then(|locks| locks.spare_rows());
            if let Some(spares) = self.offered_spares.filter(|_| self.expected_rows > 0) {
                self.input.node.expect_rows(input, self.expected_rows.saturating_add(spares));
            }
        }
        let has_candidates = *self.has_candidates.get_or_insert_with(|| {
            // A node that may run once for each outer row has no single set of candidates.
            all_use(LockWait::Block)
                && !self.waits_singly
                && (context.statement().exec_parameters == 0 || candidates::has_own_filter(input))
                && candidates::claim(input, context).is_some()
        });
        let rows = Rows {
            input,
            tables,
            context,
            locks: context.env().locks().filter(|_| has_candidates),
        };
        self.lock_next(&rows, is_limited).or_else(|error| {
            // Give a restart the candidates that this execution has not reached.
            let Some(locks) = rows.locks.filter(|locks| locks.awaits_candidates()) else {
                return Err(error);
            };
            let count =
                if is_limited { self.expected_rows.saturating_add(SPARE_ROWS) } else { usize::MAX };
            for _ in 0..count {
                if rows.next(&mut self.input)?.is_none() {
                    return Err(error);
                }
            }
            locks.end_candidates(CandidatesEnd::Prefix).and(Err(error))
        })
    }

    /// Names the rows that will be locked one at a time, so that other nodes check them together.
    fn announce(&mut self, first: &[Datum], source: &Rows<'_>) -> SqlResult<()> {
        let env = source.context.env();
        self.announced_rows = self.input.buffered().len();
        let Some(locks) = env.locks().filter(|_| env.reads_remotely()) else { return Ok(()) };
        let mut keys = Vec::new();
        for row in std::iter::once(first).chain(self.input.buffered()) {
            for value in source.tables.iter().filter_map(|table| row.get(table.key_column)) {
                keys.extend(Context::row_key(value)?);
            }
        }
        locks.expect_rows(keys);
        Ok(())
    }

    /// The number of rows to lock with the next request, of which the caller has read the first. If the
    /// consumer is known to need them, they are gathered from several batches, as of several partitions.
    fn gather(&mut self, source: &Rows<'_>, is_limited: bool) -> SqlResult<usize> {
        let count = match self.expected_rows {
            expected if is_limited => expected.clamp(1, BATCH_ROWS.get()),
            0 if self.may_stop => return Ok(self.batch_rows),
            0 if source.are_result() => BATCH_ROWS.get(),
            expected if source.are_result() => expected.min(BATCH_ROWS.get()),
            0 => return Ok(self.batch_rows),
            expected => return Ok(expected.min(self.batch_rows)),
        };
        if self.input.buffered().len() + 1 < count
            && !source.context.statement().effects.calls_volatile
        {
            let mut batch = Batch::new();
            while !self.input.is_between_batches() || batch.has_room(count - 1) {
                let Some(row) = source.next(&mut self.input)? else { break };
                batch.push(row);
            }
            self.input.continue_with(batch);
        }
        Ok(count)
    }

    fn count_locked(&mut self, rows: usize) {
        self.expected_rows = self.expected_rows.saturating_sub(rows);
        self.batch_rows = (self.batch_rows + rows).min(BATCH_ROWS.get());
    }

    /// Requests the NOWAIT locks of `first` and of the following rows together. A busy row raises its
    /// error only when the consumer reaches it.
    fn lock_ahead(&mut self, first: &Row, source: &Rows<'_>, is_limited: bool) -> SqlResult<()> {
        let (Some(0), Some(locks)) = (self.locked_ahead, source.context.env().locks()) else {
            self.locked_ahead = self.locked_ahead.map(|left| left.saturating_sub(1));
            return Ok(());
        };
        let count = self.gather(source, is_limited)?.min(self.input.buffered().len() + 1);
        let mut wanted = Vec::new();
        for row in std::iter::once(first.as_slice()).chain(self.input.buffered()).take(count) {
            for table in source.tables {
                wanted.extend(key_of(row, table)?.map(|key| (key, mode_and_class(table).0)));
            }
        }
        self.locked_ahead = Some(count - 1);
        self.count_locked(count);
        locks.lock_ahead(wanted)
    }

    /// Offers `first` and the following rows of its batch to the lock service, and returns those that
    /// it has locked. Returns `None`, and consumes no row, if they must be locked one at a time.
    fn choose(
        &mut self,
        first: &Row,
        source: &Rows<'_>,
        is_limited: bool,
    ) -> SqlResult<Option<Vec<Row>>> {
        let env = source.context.env();
        let (Some(spares), Some(locks)) = (self.offered_spares.take(), env.locks()) else {
            return Ok(None);
        };
        let count = self.gather(source, is_limited)?;
        let mut tables = Vec::with_capacity(source.tables.len());
        for table in source.tables {
            let offered = std::iter::once(first.as_slice()).chain(self.input.buffered());
            let mut keys = Vec::new();
            for row in offered.take(count + spares) {
                let Some(key) = key_of(row, table)? else { return Ok(None) };
                keys.push(key);
            }
            let (mode, accepts_changes) = (source.chosen_mode(table, locks), self.accepts_changes);
            tables.push(OfferedKeys { keys, mode, accepts_changes });
        }
        let Some(chosen) = locks.choose_rows(&tables, count)? else { return Ok(None) };
        let mut rows = Vec::with_capacity(chosen.locked.len());
        for position in 0..chosen.examined {
            let row =
                if position == 0 { Some(first.clone()) } else { source.next(&mut self.input)? };
            if chosen.locked.binary_search(&position).is_ok() {
                for (table, offered) in source.tables.iter().zip(&tables) {
                    let (key, class) = (offered.keys[position].clone(), mode_and_class(table).1);
                    env.check(Check { key, class })?;
                }
                rows.extend(row);
            }
        }
        let growth = if rows.len() < count { 4 } else { 1 };
        self.offered_spares = Some((spares * growth).min(BATCH_ROWS.get()));
        self.count_locked(rows.len());
        Ok(Some(rows))
    }

    fn lock_next(&mut self, source: &Rows<'_>, is_limited: bool) -> SqlResult<Option<Batch>> {
        let tables = source.tables;
        let may_batch = !is_limited
            && !self.waits_singly
            && matches!(tables, [only] if only.wait == LockWait::Block);
        let mut is_outdated = false;
        while let Some(first) = source.next(&mut self.input)? {
            if is_changed(&first, tables, None, source.context)? {
                if self.returns_changed {
                    return Ok(Some(Batch::from_iter(vec![first])));
                }
                continue;
            }
            match self.choose(&first, source, is_limited)? {
                Some(rows) if rows.is_empty() => continue,
                Some(rows) => return Ok(Some(Batch::from_iter(rows))),
                None => {}
            }
            self.lock_ahead(&first, source, is_limited)?;
            match self.announced_rows.checked_sub(1) {
                Some(left) => self.announced_rows = left,
                None if may_batch => {}
                None => self.announce(&first, source)?,
            }
            let mut rows = vec![first];
            if may_batch {
                while rows.len() < self.batch_rows && self.input.buffered().len() > 0 {
                    let Some(row) = source.next(&mut self.input)? else { break };
                    if !is_changed(&row, tables, None, source.context)? {
                        rows.push(row);
                    }
                }
                self.batch_rows = (self.batch_rows * 2).min(BATCH_ROWS.get());
            }
            match lock(&rows, tables, self.accepts_changes, source.context)? {
                Locked::Current => return Ok(Some(Batch::from_iter(rows))),
                Locked::Busy => {}
                Locked::Outdated if is_limited || self.waits_singly => return Err(outdated()),
                Locked::Outdated => is_outdated = true,
            }
        }
        if is_outdated { Err(outdated()) } else { Ok(None) }
    }
}

/// The rows to lock. With `locks`, a restarted statement gets only its candidates.
struct Rows<'a> {
    input: &'a Plan,
    tables: &'a [LockTarget],
    context: &'a Context,
    locks: Option<&'a dyn Locks>,
}

impl Rows<'_> {
    /// Whether each of these rows becomes a row of the statement's result.
    fn are_result(&self) -> bool {
        let mut plan = &self.context.statement().root;
        while let Operator::Project { input, .. } = &plan.operator {
            plan = input;
        }
        matches!(&plan.operator, Operator::LockRows { input, .. } if std::ptr::eq(&**input, self.input))
    }

    /// The mode in which SKIP LOCKED locks the rows of `table`. The lock for a deletion is free whenever
    /// that of FOR UPDATE is, and saves a second request.
    fn chosen_mode(&self, table: &LockTarget, locks: &dyn Locks) -> Mode {
        let root = &self.context.statement().root.operator;
        let deletes = matches!(root, Operator::Delete(delete) if delete.target.relation.oid == table.relation.oid);
        match mode_and_class(table).0 {
            Mode::Update if deletes && locks.locks_writes() => Mode::KeyWrite,
            mode => mode,
        }
    }

    fn next(&self, reader: &mut Input) -> SqlResult<Option<Row>> {
        let Some(locks) = self.locks else { return reader.next_row(self.input, self.context) };
        while let Some(row) = reader.next_row(self.input, self.context)? {
            let mut is_candidate = true;
            for table in self.tables {
                for key in keys_of(std::slice::from_ref(&row), table)? {
                    is_candidate &= locks.is_candidate(&key)?;
                }
            }
            if is_candidate {
                return Ok(Some(row));
            }
        }
        locks.end_candidates(candidates::end_of(self.input)).map(|()| None)
    }
}

/// With `accepts_changes` there is one row, and it is locked even if it has changed.
fn lock(
    rows: &[Row],
    tables: &[LockTarget],
    accepts_changes: bool,
    context: &Context,
) -> SqlResult<Locked> {
    let (env, mut checks, mut result) = (context.env(), Vec::new(), Locked::Current);
    for table in tables {
        let (keys, (mode, class)) = (keys_of(rows, table)?, mode_and_class(table));
        let locked = match (env.locks(), keys.as_slice()) {
            (None, _) => Locked::Current,
            (Some(locks), [key]) if accepts_changes => {
                if locks.lock_latest(key, mode, table.wait)? {
                    Locked::Current
                } else {
                    Locked::Busy
                }
            }
            (Some(locks), _) => locks.lock_rows(&keys, mode, table.wait)?,
        };
        match locked {
            Locked::Current => checks.extend(keys.into_iter().map(|key| Check { key, class })),
            Locked::Outdated => result = Locked::Outdated,
            Locked::Busy if table.wait == LockWait::SkipLocked => return Ok(Locked::Busy),
            Locked::Busy => {
                let name = &table.relation.name;
                let message = format!("could not obtain lock on row in relation \"{name}\"");
                return Err(SqlError::new(sqlstate::LOCK_NOT_AVAILABLE, message));
            }
        }
    }
    checks.into_iter().try_for_each(|check| env.check(check))?;
    Ok(result)
}

/// Whether the statement's own transaction has changed a part of `row`. For `since`, see
/// [`Environment::changed_by_transaction`](crate::Environment::changed_by_transaction).
pub(crate) fn is_changed(
    row: &[Datum],
    tables: &[LockTarget],
    since: Option<u64>,
    context: &Context,
) -> SqlResult<bool> {
    for table in tables {
        if let Some(Datum::Bytea(key)) = row.get(table.key_column)
            && context.env().changed_by_transaction(key, since)?
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the row keys to lock. A NULL key, as from an outer join, is skipped.
fn keys_of(rows: &[Row], table: &LockTarget) -> SqlResult<Vec<Bytes>> {
    let mut keys = Vec::with_capacity(rows.len());
    for row in rows {
        keys.extend(key_of(row, table)?);
    }
    Ok(keys)
}

pub(crate) fn key_of(row: &[Datum], table: &LockTarget) -> SqlResult<Option<Bytes>> {
    Context::row_key(row.get(table.key_column).ok_or_else(|| internal("a locked row has no key"))?)
}

fn mode_and_class(table: &LockTarget) -> (Mode, ConflictClass) {
    match table.strength {
        LockStrength::Update => (Mode::Update, ConflictClass::Exclusive),
        LockStrength::NoKeyUpdate => (Mode::NoKeyUpdate, ConflictClass::NonKeyUpdate),
        // FOR SHARE normally registers its row with the conflict class `Delta`. That class
        // conflicts with every concurrent write except an increment of a `merge = delta` column. If
        // the table has such columns, FOR SHARE must conflict with increments too, so it uses the
        // stronger class `NonKeyUpdate`.
        LockStrength::Share if table.relation.live_columns().any(|one| one.merges_deltas()) => {
            (Mode::Share, ConflictClass::NonKeyUpdate)
        }
        LockStrength::Share => (Mode::Share, ConflictClass::Delta),
        LockStrength::KeyShare => (Mode::KeyShare, ConflictClass::KeyShare),
    }
}
