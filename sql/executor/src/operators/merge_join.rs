//! Merge joins of two sorted inputs, for every join kind.
//!
//! The right rows with the same key are buffered as a group, and each left row is compared with
//! that group's key.

use std::cmp::Ordering;

use planner::plan::{JoinKind, MergeJoin};
use types::{Datum, Row, SqlResult};

use crate::batch::{Batch, BatchReader};
use crate::context::{Context, internal};
use crate::evaluate::holds;
use crate::keys::{SortOrder, key_of};
use crate::memory::{Reservation, row_bytes};
use crate::node::{BATCH_ROWS, Input};

pub struct MergeJoinState {
    left: Input,
    right: Input,
    order: SortOrder,
    group: Group,
    ahead: Option<(Row, Row)>,
    right_is_done: bool,
    left_is_done: bool,
    pending: BatchReader,
}

#[derive(Default)]
struct Group {
    key: Option<Row>,
    rows: Vec<(Row, bool)>,
    /// The memory reservation for this group's rows. It is released when the group is dropped.
    _reservation: Option<Reservation>,
}

impl MergeJoinState {
    pub fn new(join: &MergeJoin) -> MergeJoinState {
        MergeJoinState {
            left: Input::new(&join.left),
            right: Input::new(&join.right),
            order: SortOrder::ascending(join.left_keys.len()),
            group: Group::default(),
            ahead: None,
            right_is_done: false,
            left_is_done: false,
            pending: BatchReader::default(),
        }
    }

    pub fn next(&mut self, join: &MergeJoin, context: &Context) -> SqlResult<Option<Batch>> {
        if join.kind == JoinKind::NullAwareAnti {
            return Err(internal("unsupported join type for a merge join"));
        }
        let mut output = self.pending.next_batch(BATCH_ROWS.get()).unwrap_or_default();
        let mut left = Row::new();
        while output.len() < BATCH_ROWS.get() && !self.left_is_done {
            match self.left.read_into(&mut left, &join.left, context)? {
                true => self.join_left(join, &mut left, context, &mut output)?,
                false => self.left_is_done = true,
            }
        }
        while output.len() < BATCH_ROWS.get() && self.left_is_done {
            self.flush_group(join, &mut output);
            if !matches!(join.kind, JoinKind::Right | JoinKind::Full)
                || !self.load_group(join, context)?
            {
                break;
            }
        }
        if output.len() > BATCH_ROWS.get() {
            self.pending = output.into_iter();
            return Ok(self.pending.next_batch(BATCH_ROWS.get()));
        }
        Ok(if output.is_empty() { None } else { Some(output) })
    }

    fn join_left(
        &mut self,
        join: &MergeJoin,
        left: &mut Row,
        context: &Context,
        output: &mut Batch,
    ) -> SqlResult<()> {
        let scope = context.scope();
        let key = key_of(&join.left_keys, left, &scope)?.values;
        let mut matched = false;
        if !key.iter().any(Datum::is_null) {
            let relation = loop {
                let relation = match &self.group.key {
                    Some(group) => self.order.compare(group, &key),
                    None => Ordering::Less,
                };
                if relation.is_ge() {
                    break relation;
                }
                self.flush_group(join, output);
                if !self.load_group(join, context)? {
                    break Ordering::Greater;
                }
            };
            if relation.is_eq() {
                let width = left.len();
                for (right, met) in &mut self.group.rows {
                    left.extend_from_slice(right);
                    let is_match = holds(join.condition.as_ref(), left, &scope)?;
                    left.truncate(width);
                    if is_match {
                        matched = true;
                        *met = true;
                        if matches!(join.kind, JoinKind::Semi | JoinKind::Anti) {
                            break;
                        }
                        output.push_pair(left, right);
                    }
                }
            }
        }
        match join.kind {
            JoinKind::Left | JoinKind::Full if !matched => {
                left.resize(left.len() + join.right.columns.len(), Datum::Null);
                output.push_drained(left);
            }
            JoinKind::Semi if matched => output.push_drained(left),
            JoinKind::Anti if !matched => output.push_drained(left),
            _ => {}
        }
        Ok(())
    }

    /// Discards the buffered right rows of the current join key. A RIGHT or FULL join first emits
    /// the buffered rows that matched no left row.
    fn flush_group(&mut self, join: &MergeJoin, output: &mut Batch) {
        let rows = std::mem::take(&mut self.group.rows);
        if matches!(join.kind, JoinKind::Right | JoinKind::Full) {
            let width = join.left.columns.len();
            for (row, matched) in rows {
                if !matched {
                    let mut padded = vec![Datum::Null; width];
                    padded.extend(row);
                    output.push(padded);
                }
            }
        }
        self.group = Group::default();
    }

    fn next_right(&mut self, join: &MergeJoin, context: &Context) -> SqlResult<Option<(Row, Row)>> {
        if let Some(ahead) = self.ahead.take() {
            return Ok(Some(ahead));
        }
        if self.right_is_done {
            return Ok(None);
        }
        match self.right.next_row(&join.right, context)? {
            Some(row) => {
                let key = key_of(&join.right_keys, &row, &context.scope())?.values;
                Ok(Some((key, row)))
            }
            None => {
                self.right_is_done = true;
                Ok(None)
            }
        }
    }

    /// Reads the next group of right rows with equal join keys. Returns `false` at the end of the
    /// right input.
    fn load_group(&mut self, join: &MergeJoin, context: &Context) -> SqlResult<bool> {
        let Some((key, row)) = self.next_right(join, context)? else {
            self.group = Group::default();
            return Ok(false);
        };
        let mut reservation = Reservation::new(context.memory());
        let mut rows = vec![(row, false)];
        while let Some((next, row)) = self.next_right(join, context)? {
            if self.order.compare(&next, &key).is_ne() {
                self.ahead = Some((next, row));
                break;
            }
            reservation.require(row_bytes(&row))?;
            rows.push((row, false));
        }
        self.group = Group { key: Some(key), rows, _reservation: Some(reservation) };
        Ok(true)
    }
}
