//! Locks the rows of a cursor or loop as they are fetched, in place of a [lock pass](crate::lock_pass).
//!
//! A lock pass would change the result of two kinds of query. With SKIP LOCKED, it takes rows from other
//! sessions that may never be fetched. With a volatile condition, it tests the rows too early.
//!
//! Such a query cannot be restarted once it has returned a row. So under READ COMMITTED, a row that another
//! transaction has updated since the snapshot goes through the node's [`Recheck`] plan, as in PostgreSQL's
//! EvalPlanQual. The rows of the tables that are not locked stay the same. If that plan cannot decide, the fetch
//! fails with 40001.

use std::sync::Arc;

use bytes::Bytes;
use encoding::row::RowView;
use planner::plan::{LockStrength, LockTarget, Operator, Plan, Recheck, RecheckSource, Statement};
use types::{Datum, Row, SqlError, SqlResult};

use crate::batch::Batch;
use crate::context::{Context, internal};
use crate::locking::{KeyHistory, RowChange, outdated};
use crate::modify::writer::identical::identical;
use crate::operators::lock_rows::key_of;
use crate::operators::scan::decode_columns;
use crate::rows::RowCodec;
use crate::spill::{BufferCursor, RowBuffer};

/// Whether the query takes its row locks at its fetches, even in locking mode.
pub fn locks_at_fetch(statement: &Statement) -> bool {
    statement.effects.locks_at_fetch && statement.only_reads()
}

pub(crate) fn recheck_of(lock: &Plan) -> Option<&Recheck> {
    let Operator::LockRows { recheck, .. } = &lock.operator else { return None };
    recheck.as_deref()
}

/// Replaces locked rows by their latest versions.
#[derive(Default)]
pub(crate) struct LatestRows {
    /// One for each locked table.
    histories: Vec<KeyHistory>,
}

/// The version of a locked row that the query uses.
enum Version {
    Snapshot,
    Latest(Bytes),
    /// The table has no row here, as on the nullable side of a join.
    Null,
}

impl LatestRows {
    /// The locked `rows` as they are now, without those that no longer qualify.
    pub fn replace(
        &mut self,
        rows: Batch,
        tables: &[LockTarget],
        recheck: Option<&Recheck>,
        context: &Context,
    ) -> SqlResult<Batch> {
        self.histories.resize_with(tables.len(), KeyHistory::default);
        let mut latest = Batch::new();
        for row in rows {
            self.latest(row, tables, recheck, context)?
                .into_iter()
                .for_each(|row| latest.push(row));
        }
        Ok(latest)
    }

    fn latest(
        &mut self,
        row: Row,
        tables: &[LockTarget],
        recheck: Option<&Recheck>,
        context: &Context,
    ) -> SqlResult<Option<Row>> {
        let locks = context.env().locks().ok_or_else(|| internal("a recheck needs locks"))?;
        let keys = tables.iter().map(|table| key_of(&row, table)).collect::<SqlResult<Vec<_>>>()?;
        let (mut versions, mut repeated) = (Vec::with_capacity(keys.len()), Vec::new());
        for ((key, table), history) in keys.iter().zip(tables).zip(&mut self.histories) {
            let Some(key) = key else {
                versions.push(Version::Null);
                continue;
            };
            let change = locks.change_of(key, &table.relation, history)?;
            repeated.extend((change == RowChange::Repeated).then_some(key));
            versions.push(match change {
                RowChange::None => Version::Snapshot,
                RowChange::Deleted => return Ok(None),
                RowChange::Updated | RowChange::Repeated => {
                    updated_version(key, table, recheck.ok_or_else(cannot_recheck)?, context)?
                }
            });
        }
        let is_current = !versions.iter().any(|version| matches!(version, Version::Latest(_)));
        let row = match recheck.filter(|_| !is_current) {
            Some(recheck) => run(recheck, &row, &keys, &versions, context)?,
            None => Some(row),
        };
        for key in repeated.into_iter().filter(|_| row.is_some()) {
            if locks.was_deleted(key)? {
                return Ok(None);
            }
        }
        Ok(row)
    }
}

fn cannot_recheck() -> SqlError {
    outdated().detail("A row of the cursor has changed, and a subquery cannot run again for it.")
}

/// Fails unless the fixed columns of the row at `key` have the same values in `new` as at the snapshot.
fn check_fixed_columns(
    source: &RecheckSource,
    key: &Bytes,
    new: &[u8],
    context: &Context,
) -> SqlResult<()> {
    if source.fixed.is_empty() {
        return Ok(());
    }
    let codec = context.codec(&source.relation)?;
    let decode = |value: &[u8]| {
        let mut values = Row::new();
        decode_columns(&source.fixed, &codec, &RowView::new(value)?, key, &mut values)?;
        SqlResult::Ok(values)
    };
    let old = context.env().get(key)?.ok_or_else(cannot_recheck)?;
    match decode(&old)?.iter().zip(&decode(new)?).all(|(old, new)| identical(old, new)) {
        true => Ok(()),
        false => Err(cannot_recheck()),
    }
}

fn updated_version(
    key: &Bytes,
    table: &LockTarget,
    recheck: &Recheck,
    context: &Context,
) -> SqlResult<Version> {
    let env = context.env();
    let new = env.get_latest(key)?.ok_or_else(|| internal("a locked row is gone"))?;
    // FOR KEY SHARE does not conflict with an update that keeps the keys, and returns the old version.
    if table.strength == LockStrength::KeyShare
        && let Some(old) = env.get(key)?
    {
        for source in &recheck.sources {
            let codec = context.codec(&source.relation)?;
            if key.starts_with(&codec.row_prefix()) && has_same_keys(&codec, &old, &new)? {
                return Ok(Version::Snapshot);
            }
        }
    }
    Ok(Version::Latest(new))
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

/// Runs the recheck plan for `row`, with these versions of its locked rows.
fn run(
    recheck: &Recheck,
    row: &[Datum],
    keys: &[Option<Bytes>],
    versions: &[Version],
    context: &Context,
) -> SqlResult<Option<Row>> {
    let mut inputs = Vec::new();
    for side in &recheck.carried {
        let values = side.columns.iter().map(|column| row[*column].clone());
        inputs.push((side.working_table, Some(values.collect())));
    }
    for source in &recheck.sources {
        let (codec, mut decoded) = (context.codec(&source.relation)?, None);
        let key = keys[source.target].as_ref().filter(|key| key.starts_with(&codec.row_prefix()));
        let value = match (key, &versions[source.target]) {
            (None, _) | (_, Version::Null) => None,
            (Some(key), Version::Snapshot) => context.env().get(key)?,
            (Some(key), Version::Latest(value)) => {
                check_fixed_columns(source, key, value, context)?;
                Some(value.clone())
            }
        };
        if let Some((key, value)) = key.zip(value) {
            let values = decoded.insert(Row::new());
            decode_columns(&source.columns, &codec, &RowView::new(&value)?, key, values)?;
        }
        inputs.push((source.working_table, decoded));
    }
    for (id, values) in &mut inputs {
        let mut buffer = RowBuffer::new(context);
        values.take().map_or(Ok(()), |values| buffer.push(context, values))?;
        buffer.finish()?;
        context.working_tables.borrow_mut().insert(*id, Arc::new(buffer));
    }
    let result = context.collect(&recheck.plan);
    for (id, _) in &inputs {
        context.working_tables.borrow_mut().remove(id);
    }
    Ok(result?.read(&mut BufferCursor::default(), 1)?.and_then(|rows| rows.into_iter().next()))
}
