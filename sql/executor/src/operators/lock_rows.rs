//! The LockRows operator, which implements SELECT … FOR UPDATE and FOR SHARE.

use bytes::Bytes;
use planner::plan::{LockStrength, LockTarget, LockWait, Plan};
use protocol::transaction::{Check, ConflictClass};
use types::{Datum, Row, SqlError, SqlResult, sqlstate};

use crate::batch::Batch;
use crate::candidates;
use crate::context::{Context, internal};
use crate::locking::{CandidatesEnd, Locked, Locks, Mode, outdated};
use crate::node::{BATCH_ROWS, Input};

/// How many rows beyond a LIMIT a restart may use in place of those that no longer match.
const SPARE_ROWS: usize = 64;

pub struct LockRowsState {
    input: Input,
    /// The number of rows to lock in the next batch. It doubles with each batch, so that a client
    /// that stops fetching early leaves most rows unlocked.
    batch_rows: usize,
    expected_rows: usize,
    /// The number of the next rows that [`Locks::expect_rows`] was told of.
    announced_rows: usize,
    /// Whether this node's rows are the statement's candidates. `None` before the first row.
    has_candidates: Option<bool>,
}

impl LockRowsState {
    pub fn new(input: &Plan) -> LockRowsState {
        LockRowsState {
            input: Input::new(input),
            batch_rows: 1,
            expected_rows: 0,
            announced_rows: 0,
            has_candidates: None,
        }
    }

    pub fn expect_rows(&mut self, input: &Plan, rows: usize) {
        self.expected_rows = rows;
        // Expect a few extra rows, because rows that other transactions have locked may be skipped.
        self.input.node.expect_rows(input, rows.saturating_add(3));
    }

    /// Locks and returns the next batch of rows. Under a LIMIT (`is_limited`), rows are locked one
    /// at a time, so that those beyond the limit stay unlocked.
    pub fn next(
        &mut self,
        input: &Plan,
        tables: &[LockTarget],
        is_limited: bool,
        context: &Context,
    ) -> SqlResult<Option<Batch>> {
        let has_candidates = *self.has_candidates.get_or_insert_with(|| {
            // A node that may run once for each outer row has no single set of candidates.
            tables.iter().all(|table| table.wait == LockWait::Block)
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
        let Some(locks) = env.locks().filter(|_| env.reads_other_nodes()) else { return Ok(()) };
        let mut keys = Vec::new();
        for row in std::iter::once(first).chain(self.input.buffered()) {
            for value in source.tables.iter().filter_map(|table| row.get(table.key_column)) {
                keys.extend(Context::row_key(value)?);
            }
        }
        locks.expect_rows(keys);
        Ok(())
    }

    fn lock_next(&mut self, source: &Rows<'_>, is_limited: bool) -> SqlResult<Option<Batch>> {
        let tables = source.tables;
        let may_batch = !is_limited && matches!(tables, [only] if only.wait == LockWait::Block);
        let mut is_outdated = false;
        while let Some(first) = source.next(&mut self.input)? {
            match self.announced_rows.checked_sub(1) {
                Some(left) => self.announced_rows = left,
                None if may_batch => {}
                None => self.announce(&first, source)?,
            }
            let mut rows = vec![first];
            if may_batch {
                while rows.len() < self.batch_rows && self.input.buffered().len() > 0 {
                    rows.extend(source.next(&mut self.input)?);
                }
                self.batch_rows = (self.batch_rows * 2).min(BATCH_ROWS.get());
            }
            match lock(&rows, tables, source.context)? {
                Locked::Current => return Ok(Some(Batch::from_iter(rows))),
                Locked::Busy => {}
                Locked::Outdated if is_limited => return Err(outdated()),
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

fn lock(rows: &[Row], tables: &[LockTarget], context: &Context) -> SqlResult<Locked> {
    let (env, mut checks, mut result) = (context.env(), Vec::new(), Locked::Current);
    for table in tables {
        let (keys, (mode, class)) = (keys_of(rows, table)?, mode_and_class(table));
        match env
            .locks()
            .map_or(Ok(Locked::Current), |all| all.lock_rows(&keys, mode, table.wait))?
        {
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

/// Returns the row keys to lock. A NULL key, as from an outer join, is skipped.
fn keys_of(rows: &[Row], table: &LockTarget) -> SqlResult<Vec<Bytes>> {
    let mut keys = Vec::with_capacity(rows.len());
    for row in rows {
        let value = row.get(table.key_column);
        keys.extend(Context::row_key(value.ok_or_else(|| internal("a locked row has no key"))?)?);
    }
    Ok(keys)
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
