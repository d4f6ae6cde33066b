//! Reads the rows that UPDATE or DELETE will change, and locks them in batches if writes take
//! locks.

use bytes::Bytes;
use planner::plan::{Access, LockWait, Plan, Update};
use types::{Datum, SqlResult};

use super::{prefetch, update_locks};
use crate::batch::Batch;
use crate::candidates;
use crate::context::{Context, internal};
use crate::locking::{self, Locked, Locks, Mode};
use crate::node::Node;

pub(super) struct TargetRows<'a> {
    plan: &'a Plan,
    node: Node,
    key_column: usize,
    mode: Mode,
    update: Option<&'a Update>,
}

impl<'a> TargetRows<'a> {
    pub fn new(plan: &'a Plan, key_column: usize, mode: Mode) -> TargetRows<'a> {
        TargetRows { plan, node: Node::new(plan), key_column, mode, update: None }
    }

    pub fn of_update(update: &'a Update, key_column: usize, context: &Context) -> TargetRows<'a> {
        let mode = update_locks::for_row(context.env(), &update.target, &update.assignments);
        let rows = TargetRows::new(&update.input, key_column, mode);
        TargetRows { update: Some(update), ..rows }
    }

    /// Calls `change` with each row to update or delete, and with the row's key.
    ///
    /// READ COMMITTED may retry the statement at a later snapshot. As in PostgreSQL, the retry
    /// changes only the rows that satisfy the statement's filter at both snapshots.
    pub fn for_each(
        mut self,
        context: &Context,
        mut change: impl FnMut(&[Datum], Bytes) -> SqlResult<()>,
    ) -> SqlResult<()> {
        let locks = locking::for_writes(context.env());
        // If a locking clause or a WITH query selects the rows, it decides what a retry considers.
        let statement = context.statement();
        let selects_rows = statement.ctes.is_empty()
            && (statement.relations.iter().all(|used| used.access != Access::Lock)
                || candidates::has_own_filter(self.plan));
        let candidates = selects_rows.then(|| candidates::claim(self.plan, context)).flatten();
        let (mode, update, mut is_outdated) = (self.mode, self.update, false);
        let key_column = self.key_column;
        let mut change_batch = |rows: Batch, keys: Vec<Bytes>| -> SqlResult<()> {
            let has_key = |one: &Update| update_locks::assigns_key(&one.target, &one.assignments);
            let may_wait = locks.is_some() && keys.len() > 1 && update.is_some_and(has_key);
            let mode = if may_wait { Mode::NoKeyUpdate } else { mode };
            if let Some(locks) = locks {
                is_outdated |= locks.lock_rows(&keys, mode, LockWait::Block)? == Locked::Outdated;
            }
            if !is_outdated && rows.len() > 1 {
                prefetch::references_of(rows.iter(), key_column, context)?;
            }
            if let Some(update) = update.filter(|_| !is_outdated) {
                prefetch::updated_rows(update, &rows, context)?;
            }
            if is_outdated {
                return Ok(());
            }
            rows.iter().zip(&keys).try_for_each(|(row, key)| change(row, key.clone()))?;
            update_locks::note_updated(context.env(), &keys, mode)
        };
        while let Some((rows, keys)) = self.next_batch(context, candidates)? {
            if let Err(error) = change_batch(rows, keys) {
                // If the statement will be retried, read the remaining rows before returning the
                // error. The retry considers only the rows that this execution has recorded as
                // satisfying the filter.
                while candidates.is_some_and(|locks| locks.awaits_candidates())
                    && self.next_batch(context, candidates)?.is_some()
                {}
                return Err(error);
            }
        }
        if is_outdated { Err(locking::outdated()) } else { Ok(()) }
    }

    /// Returns the next rows to update or delete, and their keys. If `candidates` is given, a
    /// retried statement skips the rows that did not satisfy its filter the first time; see
    /// `Locks::is_candidate`.
    fn next_batch(
        &mut self,
        context: &Context,
        candidates: Option<&dyn Locks>,
    ) -> SqlResult<Option<(Batch, Vec<Bytes>)>> {
        let Some(mut rows) = self.node.next(self.plan, context)? else {
            if let Some(locks) = candidates {
                locks.end_candidates(candidates::end_of(self.plan))?;
            }
            return Ok(None);
        };
        // The keys of a batch share one buffer.
        let (mut buffer, mut ends) = (Vec::new(), Vec::with_capacity(rows.len()));
        rows.retain(|row| {
            let key = match row.get(self.key_column) {
                Some(Datum::Null) => return Ok(false),
                Some(Datum::Bytea(key)) => key,
                _ => return Err(internal("a modified row has no row key")),
            };
            if let Some(locks) = candidates
                && !locks.is_candidate(&Bytes::copy_from_slice(key))?
            {
                return Ok(false);
            }
            buffer.extend_from_slice(key);
            ends.push(buffer.len());
            Ok(true)
        })?;
        let (buffer, mut start) = (Bytes::from(buffer), 0);
        let keys =
            ends.into_iter().map(|end| buffer.slice(std::mem::replace(&mut start, end)..end));
        Ok(Some((rows, keys.collect())))
    }
}
