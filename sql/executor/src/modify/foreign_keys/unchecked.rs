//! Checks the foreign keys of rows that were written under `session_replication_role = replica`.

use std::cell::RefCell;
use std::sync::Arc;

use bytes::Bytes;
use encoding::RowView;
use types::{Datum, Oid, Row, SqlResult, compare};

use super::{EventQueue, ParentChange, run_events};
use crate::environment::Environment;
use crate::rows::RowCodec;

/// A stored row before and after a transaction; `None` where it does not exist.
pub struct WrittenRow {
    pub key: Bytes,
    pub old: Option<Bytes>,
    pub new: Option<Bytes>,
}

fn values_of(codec: &RowCodec, row: Option<&[u8]>, columns: &[usize]) -> SqlResult<Option<Row>> {
    let Some(row) = row else { return Ok(None) };
    let view = RowView::new(row)?;
    let values = columns.iter().map(|column| codec.column(&view, *column));
    values.collect::<SqlResult<Row>>().map(Some)
}

fn is_same(values: &[Datum], other: Option<&[Datum]>) -> bool {
    let is_equal = |(left, right): (&Datum, &Datum)| match left.is_null() || right.is_null() {
        true => left.is_null() == right.is_null(),
        false => compare::equal(left, right),
    };
    other.is_some_and(|other| values.iter().zip(other).all(is_equal))
}

/// Fails if one of the `rows` of `table` lacks its parent, or was the parent of a remaining row.
/// Every foreign key is treated as NO ACTION, so no row changes.
pub fn check(env: &dyn Environment, table: Oid, rows: &[WrittenRow]) -> SqlResult<()> {
    let target = env.target(table)?;
    let relation = &target.relation;
    if relation.foreign_keys_disabled {
        return Ok(());
    }
    let codec = RowCodec::cached(relation)?;
    let mut queue = EventQueue::default();
    for key in target.outgoing.iter().cloned().map(Arc::new) {
        for row in rows {
            let old = values_of(&codec, row.old.as_deref(), &key.columns)?;
            let new = values_of(&codec, row.new.as_deref(), &key.columns)?;
            let Some(new) = new.filter(|new| !is_same(new, old.as_deref())) else { continue };
            let mut child = vec![Datum::Null; relation.columns.len()];
            for (column, value) in key.columns.iter().zip(new) {
                child[*column] = value;
            }
            queue.check_parent(env, &key, relation, &child, &row.key)?;
        }
    }
    for key in target.incoming.iter().cloned().map(Arc::new) {
        for row in rows {
            let old = values_of(&codec, row.old.as_deref(), &key.columns)?;
            let new = values_of(&codec, row.new.as_deref(), &key.columns)?;
            let Some(old) = old.filter(|old| !is_same(old, new.as_deref())) else { continue };
            if !old.iter().any(Datum::is_null) {
                let parent = Arc::clone(relation);
                queue.last.push(ParentChange { key: Arc::clone(&key), parent, old, new });
            }
        }
    }
    run_events(env, &RefCell::new(queue))
}
