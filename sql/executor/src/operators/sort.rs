//! Sorting, with sorted runs on disk when the rows do not fit the budget.
//!
//! The sort is stable. An input that is already ordered by the leading keys is sorted one group at
//! a time, so that the first rows are returned early.

use planner::expression::SortKey;
use planner::plan::Plan;
use protocol::threshold::Threshold;
use spill::{Cursor, Merge, reduce_runs};
use types::{Datum, Row, SqlResult};

use crate::batch::Batch;
use crate::context::Context;
use crate::keys::{Class, SortOrder};
use crate::memory::{Reservation, row_bytes};
use crate::node::{BATCH_ROWS, Input, Node};
use crate::spill::{SpillFile, SpillReader, SpillWriter};

/// The maximum number of sorted spill files that are merged at once.
const MERGE_FAN_IN: Threshold = Threshold::new(64, 2..=4);

/// This many rows are first sorted by their [abbreviated keys](SortOrder::abbreviated).
const ABBREVIATED_FROM_ROWS: Threshold = Threshold::new(64, 1..=4);

/// The evaluated sort keys of a row, and the row. See [`SortOrder::keys`].
pub(super) type Keyed = (Row, Row);

pub struct SortState {
    input: Input,
    sorted: Option<Sorted>,
    order: Option<SortOrder>,
    /// The first row of the next group, which has already been read from the input. Used only if
    /// the input is presorted by its leading keys, so that each group of rows with equal leading
    /// keys is sorted separately.
    ahead: Option<Keyed>,
    input_is_done: bool,
}

enum Sorted {
    Memory(std::vec::IntoIter<Keyed>, #[expect(dead_code)] Reservation),
    Runs(RowMerge),
}

impl SortState {
    pub fn new(input: &Plan) -> SortState {
        SortState {
            input: Input::new(input),
            sorted: None,
            order: None,
            ahead: None,
            input_is_done: false,
        }
    }

    pub fn input(&mut self) -> &mut Node {
        &mut self.input.node
    }

    pub fn next(
        &mut self,
        input: &Plan,
        keys: &[SortKey],
        presorted: usize,
        context: &Context,
    ) -> SqlResult<Option<Batch>> {
        let order = self.order.get_or_insert_with(|| SortOrder::new(keys)).clone();
        loop {
            let mut batch = Batch::new();
            match &mut self.sorted {
                None => {
                    if self.input_is_done {
                        return Ok(None);
                    }
                    self.sorted = Some(self.sort_group(input, keys, presorted, &order, context)?);
                    continue;
                }
                Some(Sorted::Memory(rows, _)) => {
                    batch.extend(rows.take(BATCH_ROWS.get()).map(|(_, row)| row));
                }
                Some(Sorted::Runs(merge)) => {
                    let next = || Ok(merge.next(&order)?.map(|(_, row)| row));
                    batch = Batch::filled(BATCH_ROWS.get(), next)?;
                }
            }
            if !batch.is_empty() {
                return Ok(Some(batch));
            }
            self.sorted = None;
        }
    }

    /// Reads and sorts the whole input, or the next group of a presorted one.
    fn sort_group(
        &mut self,
        input: &Plan,
        keys: &[SortKey],
        presorted: usize,
        order: &SortOrder,
        context: &Context,
    ) -> SqlResult<Sorted> {
        let scope = context.scope();
        let mut rows: Vec<Keyed> = Vec::new();
        let mut reservation = Reservation::new(context.memory());
        let mut runs: Vec<SpillFile> = Vec::new();
        let mut first: Option<Keyed> = None;
        loop {
            let keyed = match self.ahead.take() {
                Some(keyed) => keyed,
                None => match self.input.next_row(input, context)? {
                    Some(row) => (order.keys(keys, &row, &scope)?, row),
                    None => {
                        self.input_is_done = true;
                        break;
                    }
                },
            };
            if presorted > 0 {
                match &first {
                    None => first = Some(keyed.clone()),
                    Some(first) => {
                        let (left, right) = if order.is_plain() {
                            (&first.1, &keyed.1)
                        } else {
                            (&first.0, &keyed.0)
                        };
                        if order.compare_prefix(left, right, presorted).is_ne() {
                            self.ahead = Some(keyed);
                            break;
                        }
                    }
                }
            }
            reservation.grow(row_bytes(&keyed.0) + row_bytes(&keyed.1));
            rows.push(keyed);
            if reservation.should_spill() {
                runs.push(write_run(&mut rows, order, context)?);
                reservation.clear();
            }
        }
        if runs.is_empty() {
            sort(&mut rows, order);
            return Ok(Sorted::Memory(rows.into_iter(), reservation));
        }
        if !rows.is_empty() {
            runs.push(write_run(&mut rows, order, context)?);
        }
        drop(reservation);
        merge_runs(runs, keys, order, context).map(Sorted::Runs)
    }
}

/// Opens a merge of the sorted spill files `runs`. If there are more than [`MERGE_FAN_IN`], they
/// are first merged into fewer files.
pub(super) fn merge_runs(
    runs: Vec<SpillFile>,
    keys: &[SortKey],
    order: &SortOrder,
    context: &Context,
) -> SqlResult<RowMerge> {
    let key_columns = if order.is_plain() { 0 } else { keys.len() };
    let runs = reduce_runs(runs, MERGE_FAN_IN.get(), |group| {
        let mut merge = RowMerge::new(group, key_columns);
        let mut writer = SpillWriter::create(context)?;
        let mut count = 0usize;
        while let Some((mut key, row)) = merge.next(order)? {
            key.extend(row);
            writer.append(&key)?;
            count += 1;
            if count.is_multiple_of(1024) {
                context.check_interrupts()?;
            }
        }
        writer.finish()
    })?;
    Ok(RowMerge::new(&runs, key_columns))
}

pub(super) fn sort(rows: &mut [Keyed], order: &SortOrder) {
    sort_keyed(rows, order, |row| (&row.0, &row.1));
}

/// Sorts stably. `parts` returns a row's sort keys and columns, as [`SortOrder::compare_keyed`] takes them.
pub(super) fn sort_keyed<T>(
    rows: &mut [T],
    order: &SortOrder,
    parts: impl Fn(&T) -> (&[Datum], &[Datum]),
) {
    let compare = |left: &T, right: &T| order.compare_keyed(parts(left), parts(right));
    let abbreviated = |row: &T| order.abbreviated(parts(row));
    let mut classes =
        rows.iter().map(|row| abbreviated(row).1).filter(|class| *class != Class::Null);
    let is_abbreviated = rows.len() >= ABBREVIATED_FROM_ROWS.get()
        && classes
            .next()
            .is_some_and(|first| first != Class::Other && classes.all(|class| class == first));
    if !is_abbreviated {
        return rows.sort_by(compare);
    }
    rows.sort_by_cached_key(|row| abbreviated(row).0);
    for tied in rows.chunk_by_mut(|left, right| abbreviated(left).0 == abbreviated(right).0) {
        tied.sort_by(compare);
    }
}

/// Sorts `rows` and moves them to a new file.
pub(super) fn write_run(
    rows: &mut Vec<Keyed>,
    order: &SortOrder,
    context: &Context,
) -> SqlResult<SpillFile> {
    let mut writer = SpillWriter::create(context)?;
    append_run(rows, order, &mut writer)?;
    writer.finish()
}

/// Sorts `rows` and moves them to the spill file `writer`. Each row is written as its sort keys
/// followed by its columns.
pub(super) fn append_run(
    rows: &mut Vec<Keyed>,
    order: &SortOrder,
    writer: &mut SpillWriter,
) -> SqlResult<()> {
    sort(rows, order);
    for (mut key, row) in rows.drain(..) {
        key.extend(row);
        writer.append(&key)?;
    }
    Ok(())
}

/// A cursor over one sorted spill file during the merge. It holds the file's current row, decoded.
struct RowCursor {
    reader: SpillReader,
    key_columns: usize,
    current: Keyed,
}

impl Cursor for RowCursor {
    #[inline]
    fn advance(&mut self) -> SqlResult<bool> {
        let Some(mut key) = self.reader.next_row()? else { return Ok(false) };
        let row = key.split_off(self.key_columns.min(key.len()));
        self.current = (key, row);
        Ok(true)
    }
}

/// A stable merge of the rows of several sorted spill files.
pub(super) struct RowMerge(Merge<RowCursor>);

impl RowMerge {
    /// Merges sorted spill files. The first `key_columns` values of each row in the files are its
    /// sort keys.
    pub fn new(runs: &[SpillFile], key_columns: usize) -> RowMerge {
        RowMerge(Merge::new(runs.iter().map(|run| RowCursor {
            reader: run.reader(),
            key_columns,
            current: Keyed::default(),
        })))
    }

    pub fn next(&mut self, order: &SortOrder) -> SqlResult<Option<Keyed>> {
        let cursor = self.0.advance(|left, right| {
            let (left, right) = (&left.current, &right.current);
            order.compare_keyed((&left.0, &left.1), (&right.0, &right.1))
        })?;
        Ok(cursor.map(|cursor| std::mem::take(&mut cursor.current)))
    }
}
