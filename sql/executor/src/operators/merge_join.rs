//! Merge joins of two sorted inputs, for every join kind.
//!
//! The right rows with the same key are buffered as a group, and each left row is compared with
//! that group's key. A group that exceeds the budget continues in a temporary file.

use std::cmp::Ordering;

use planner::plan::{JoinKind, MergeJoin};
use types::{Datum, Row, SqlResult};

use crate::batch::Batch;
use crate::context::{Context, internal};
use crate::evaluate::holds;
use crate::keys::{SortOrder, key_of};
use crate::memory::{Reservation, row_bytes};
use crate::node::{BATCH_ROWS, Input};
use crate::spill::{SpillFile, SpillReader, SpillWriter};

pub struct MergeJoinState {
    left: Input,
    right: Input,
    order: SortOrder,
    group: Group,
    ahead: Option<(Row, Row)>,
    right_is_done: bool,
    left_is_done: bool,
    /// The left row that is being joined, and its key; `None` between two rows.
    row: Row,
    key: Option<Row>,
    has_matched: bool,
}

#[derive(Default)]
struct Group {
    key: Option<Row>,
    /// The first rows, each with whether it has matched.
    rows: Vec<(Row, bool)>,
    spilled: Option<Box<SpilledRows>>,
    /// The number of rows that the current pass over the group has read.
    position: usize,
    /// Whether no further left row can match.
    is_passed: bool,
    /// The memory reservation for this group's rows. It is released when the group is dropped.
    _reservation: Option<Reservation>,
}

struct SpilledRows {
    file: SpillFile,
    reader: SpillReader,
    row: Row,
    matched: Vec<bool>,
}

impl Group {
    /// Returns the next row of the current pass, and whether it has matched.
    #[inline]
    fn next_row(&mut self) -> SqlResult<Option<(&Row, &mut bool)>> {
        let position = self.position;
        self.position += 1;
        let Some(at) = position.checked_sub(self.rows.len()) else {
            let (row, matched) = &mut self.rows[position];
            return Ok(Some((&*row, matched)));
        };
        let Some(spilled) = self.spilled.as_deref_mut() else { return Ok(None) };
        limits::check();
        if at == 0 {
            spilled.reader = spilled.file.reader();
        }
        let Some(row) = spilled.reader.next_row()? else { return Ok(None) };
        spilled.row = row;
        Ok(Some((&spilled.row, &mut spilled.matched[at])))
    }
}

fn keeps_right_rows(join: &MergeJoin) -> bool {
    matches!(join.kind, JoinKind::Right | JoinKind::Full)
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
            row: Row::new(),
            key: None,
            has_matched: false,
        }
    }

    pub fn next(&mut self, join: &MergeJoin, context: &Context) -> SqlResult<Option<Batch>> {
        if join.kind == JoinKind::NullAwareAnti {
            return Err(internal("unsupported join type for a merge join"));
        }
        let mut output = Batch::new();
        while output.has_room(context.pace().batch_rows(BATCH_ROWS.get())) {
            let is_past_right = self.right_is_done && self.group.key.is_none();
            if self.group.is_passed {
                self.leave_group(join, context, &mut output)?;
            } else if let Some(key) = &self.key {
                let relation = match &self.group.key {
                    _ if is_past_right || key.iter().any(Datum::is_null) => Ordering::Greater,
                    Some(group) => self.order.compare(group, key),
                    None => Ordering::Less,
                };
                if relation.is_lt() {
                    self.group.is_passed = true;
                } else if relation.is_gt() || self.join_group(join, context, &mut output)? {
                    self.finish_left(join, &mut output);
                }
            } else if self.left_is_done {
                if is_past_right || !keeps_right_rows(join) {
                    break;
                }
                self.group.is_passed = true;
            } else if self.left.read_into(&mut self.row, &join.left, context)? {
                self.key = Some(key_of(&join.left_keys, &self.row, &context.scope())?.values);
            } else {
                self.left_is_done = true;
            }
        }
        Ok(if output.is_empty() { None } else { Some(output) })
    }

    /// Joins the left row with the group's rows. Returns `false` if `output` is full before their end.
    fn join_group(
        &mut self,
        join: &MergeJoin,
        context: &Context,
        output: &mut Batch,
    ) -> SqlResult<bool> {
        let (scope, width) = (context.scope(), self.row.len());
        while let Some((right, matched)) = self.group.next_row()? {
            self.row.extend_from_slice(right);
            let is_match = holds(join.condition.as_ref(), &self.row, &scope);
            self.row.truncate(width);
            if is_match? {
                (self.has_matched, *matched) = (true, true);
                if matches!(join.kind, JoinKind::Semi | JoinKind::Anti) {
                    break;
                }
                output.push_pair(&self.row, right);
                if !output.has_room(BATCH_ROWS.get()) {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    fn finish_left(&mut self, join: &MergeJoin, output: &mut Batch) {
        (self.key, self.group.position) = (None, 0);
        let (left, matched) = (&mut self.row, std::mem::take(&mut self.has_matched));
        match join.kind {
            JoinKind::Left | JoinKind::Full if !matched => {
                left.resize(left.len() + join.right.columns.len(), Datum::Null);
                output.push_drained(left);
            }
            JoinKind::Semi if matched => output.push_drained(left),
            JoinKind::Anti if !matched => output.push_drained(left),
            _ => {}
        }
    }

    /// For a RIGHT or FULL join, emits the group's next row that matched no left row. Once there is
    /// none, reads the next group.
    fn leave_group(
        &mut self,
        join: &MergeJoin,
        context: &Context,
        output: &mut Batch,
    ) -> SqlResult<()> {
        while keeps_right_rows(join)
            && let Some((row, matched)) = self.group.next_row()?
        {
            if !*matched {
                output.push_pair(&vec![Datum::Null; join.left.columns.len()], row);
                return Ok(());
            }
        }
        self.load_group(join, context)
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

    /// Reads the next group of right rows with equal join keys. At the end, the group has no key.
    fn load_group(&mut self, join: &MergeJoin, context: &Context) -> SqlResult<()> {
        self.group = Group::default();
        let Some((key, row)) = self.next_right(join, context)? else { return Ok(()) };
        let mut reservation = Reservation::new(context.memory());
        let (mut rows, mut writer, mut matched) =
            (vec![(row, false)], None::<SpillWriter>, Vec::new());
        while let Some((next, row)) = self.next_right(join, context)? {
            if self.order.compare(&next, &key).is_ne() {
                self.ahead = Some((next, row));
                break;
            }
            if writer.is_none() && reservation.require(row_bytes(&row)).is_err() {
                writer = Some(SpillWriter::create(context)?);
            }
            match &mut writer {
                Some(writer) => {
                    writer.append(&row)?;
                    matched.push(false);
                }
                None => rows.push((row, false)),
            }
        }
        let file = writer.map(SpillWriter::finish).transpose()?;
        let spilled = file.map(|file| {
            Box::new(SpilledRows { reader: file.reader(), file, row: Row::new(), matched })
        });
        self.group = Group {
            key: Some(key),
            rows,
            spilled,
            _reservation: Some(reservation),
            ..Group::default()
        };
        Ok(())
    }
}
