//! Locks the rows of a cursor or loop as they are fetched, in place of a [lock pass](crate::lock_pass).
//!
//! A lock pass would change the result of two kinds of query. With SKIP LOCKED, it takes rows from other
//! sessions that may never be fetched. With a volatile condition, it tests the rows too early.
//!
//! Such a query cannot be restarted once it has returned a row. So under READ COMMITTED, a row that another
//! transaction has updated since the snapshot is [rechecked](Recheck), like by PostgreSQL's EvalPlanQual.
//! That is possible if the locking clause reads one table.

use std::sync::Arc;

use bytes::Bytes;
use encoding::RowView;
use planner::plan::{LockStrength, LockTarget, Operator, Plan, Statement};
use planner::walk::is_volatile;
use protocol::Timestamp;
use types::{Datum, Row, SqlResult};

use crate::batch::Batch;
use crate::context::{Context, internal};
use crate::evaluate::{evaluate, is_true};
use crate::locking::{Locks, RowChange};
use crate::operators::scan::Decoder;
use crate::rows::RowCodec;

/// Whether the query takes its row locks at its fetches, even in locking mode.
pub fn locks_at_fetch(statement: &Statement) -> bool {
    lock_node(statement).is_some()
}

/// The only LockRows node of such a query.
pub(crate) fn lock_node(statement: &Statement) -> Option<&Plan> {
    if !statement.effects.may_lock_at_fetch || !statement.only_reads() {
        return None;
    }
    let (mut plan, mut is_needed) = (&statement.root, !statement.effects.waits_for_rows);
    loop {
        plan = match &plan.operator {
            Operator::LockRows { input, tables, .. } => {
                let is_possible = can_recheck(input, &mut is_needed) && tables.len() == 1;
                return (is_possible && is_needed).then_some(plan);
            }
            Operator::Filter { input, condition, .. } => {
                is_needed |= is_volatile(condition);
                input
            }
            Operator::Project { input, .. } | Operator::Limit { input, .. } => input,
            Operator::CteScan { id } => &statement.ctes.get(*id)?.plan,
            // Any other node may run its input several times, or to its end.
            _ => return None,
        };
    }
}

/// Whether [`output_for`] supports `plan`. Sets `has_volatile_test` if one of its conditions is volatile.
fn can_recheck(plan: &Plan, has_volatile_test: &mut bool) -> bool {
    match &plan.operator {
        Operator::Scan(scan) => {
            *has_volatile_test |= scan.filter.iter().any(is_volatile);
            scan.limit.is_none()
        }
        Operator::Filter { input, condition, .. } => {
            *has_volatile_test |= is_volatile(condition);
            can_recheck(input, has_volatile_test)
        }
        Operator::Project { input, .. } | Operator::Sort { input, .. } => {
            can_recheck(input, has_volatile_test)
        }
        Operator::Append { inputs, .. } => {
            inputs.iter().all(|input| can_recheck(input, has_volatile_test))
        }
        // The result of any other node may depend on several rows.
        _ => false,
    }
}

/// What `plan` returns for the row `value` at `key`, if it passes the conditions.
fn output_for(plan: &Plan, key: &[u8], value: &[u8], context: &Context) -> SqlResult<Option<Row>> {
    let below = |input| output_for(input, key, value, context);
    match &plan.operator {
        Operator::Scan(scan) => {
            let (codec, mut rows) = (context.codec(&scan.relation)?, Batch::new());
            if key.starts_with(&codec.row_prefix()) {
                let mut decoder = Decoder::new(scan, &codec, scan.filter.as_ref(), context);
                decoder.push_row(key, value, &mut rows)?;
            }
            Ok(rows.into_iter().next())
        }
        Operator::Filter { input, condition, .. } => {
            let Some(row) = below(input)? else { return Ok(None) };
            Ok(is_true(condition, &row, &context.scope())?.then_some(row))
        }
        Operator::Project { input, expressions } => {
            let Some(row) = below(input)? else { return Ok(None) };
            let values = expressions.iter().map(|value| evaluate(value, &row, &context.scope()));
            values.collect::<SqlResult<_>>().map(Some)
        }
        Operator::Sort { input, .. } => below(input),
        Operator::Append { inputs, .. } => {
            inputs.iter().find_map(|input| below(input).transpose()).transpose()
        }
        _ => Err(internal("a locked row cannot be rechecked in this plan")),
    }
}

/// Replaces locked rows by their latest versions.
#[derive(Default)]
pub(crate) struct Recheck {
    /// See [`Locks::change_of`].
    keys_unchanged_until: Timestamp,
}

impl Recheck {
    /// The locked `rows` of `input` as they are now, without those that no longer qualify.
    pub fn latest(
        &mut self,
        rows: Batch,
        (input, table): (&Plan, &LockTarget),
        locks: &dyn Locks,
        context: &Context,
    ) -> SqlResult<Batch> {
        let mut latest = Batch::new();
        for row in rows {
            let key = row.get(table.key_column).unwrap_or(&Datum::Null);
            let Some(key) = Context::row_key(key)? else {
                latest.push(row);
                continue;
            };
            let change = locks.change_of(&key, &table.relation, &mut self.keys_unchanged_until)?;
            let row = match change {
                RowChange::None => Some(row),
                RowChange::Deleted => None,
                RowChange::Updated => updated_row(row, &key, (input, table), context)?,
            };
            row.into_iter().for_each(|row| latest.push(row));
        }
        Ok(latest)
    }
}

fn updated_row(
    old_row: Row,
    key: &Bytes,
    (input, table): (&Plan, &LockTarget),
    context: &Context,
) -> SqlResult<Option<Row>> {
    let Some(new) = context.env().get_latest(key)? else { return Ok(None) };
    // FOR KEY SHARE does not conflict with an update that keeps the keys, and returns the old version.
    if table.strength == LockStrength::KeyShare
        && let (Some(codec), Some(old)) = (codec_of(input, key, context)?, context.env().get(key)?)
        && has_same_keys(&codec, &old, &new)?
    {
        return Ok(Some(old_row));
    }
    output_for(input, key, &new, context)
}

/// The codec of the table or partition below `plan` that holds `key`.
fn codec_of(plan: &Plan, key: &[u8], context: &Context) -> SqlResult<Option<Arc<RowCodec>>> {
    match &plan.operator {
        Operator::Scan(scan) => {
            let codec = context.codec(&scan.relation)?;
            Ok(key.starts_with(&codec.row_prefix()).then_some(codec))
        }
        Operator::Filter { input, .. }
        | Operator::Project { input, .. }
        | Operator::Sort { input, .. } => codec_of(input, key, context),
        Operator::Append { inputs, .. } => {
            inputs.iter().find_map(|input| codec_of(input, key, context).transpose()).transpose()
        }
        _ => Err(internal("a locked row cannot be rechecked in this plan")),
    }
}

fn has_same_keys(codec: &RowCodec, old: &[u8], new: &[u8]) -> SqlResult<bool> {
    let (old, new) = (RowView::new(old)?, RowView::new(new)?);
    let unique = codec.indexes().iter().filter(|index| index.unique);
    for &column in unique.flat_map(|index| index.attributes.iter().flatten()) {
        if old.raw(column)? != new.raw(column)? {
            return Ok(false);
        }
    }
    Ok(true)
}
