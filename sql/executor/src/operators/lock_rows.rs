//! The LockRows operator, which implements SELECT … FOR UPDATE and FOR SHARE.

use bytes::Bytes;
use planner::plan::{LockStrength, LockTarget, LockWait, Plan};
use protocol::transaction::{Check, ConflictClass};
use types::{Row, SqlError, SqlResult, sqlstate};

use crate::batch::Batch;
use crate::context::{Context, internal};
use crate::locking::{Locked, Mode, outdated};
use crate::node::{BATCH_ROWS, Input, Node};

pub struct LockRowsState {
    input: Input,
    /// The number of rows to lock in the next batch. It doubles with each batch, so that a client
    /// that stops fetching early leaves most rows unlocked.
    batch_rows: usize,
}

impl LockRowsState {
    pub fn new(input: &Plan) -> LockRowsState {
        LockRowsState { input: Input::new(input), batch_rows: 1 }
    }

    pub fn input(&mut self) -> &mut Node {
        &mut self.input.node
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
        let may_batch = !is_limited && matches!(tables, [only] if only.wait == LockWait::Block);
        let mut is_outdated = false;
        while let Some(first) = self.input.next_row(input, context)? {
            let mut rows = vec![first];
            if may_batch {
                for _ in 0..self.input.buffered().len().min(self.batch_rows - 1) {
                    rows.extend(self.input.next_row(input, context)?);
                }
                self.batch_rows = (self.batch_rows * 2).min(BATCH_ROWS.get());
            }
            match lock(&rows, tables, context)? {
                Locked::Current => return Ok(Some(Batch::from_iter(rows))),
                Locked::Busy => {}
                Locked::Outdated if is_limited => return Err(outdated()),
                Locked::Outdated => is_outdated = true,
            }
        }
        if is_outdated { Err(outdated()) } else { Ok(None) }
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
