//! The index join. It takes one batch of left rows at a time, and looks up their matching right
//! rows in an index.

use bytes::Bytes;
use planner::expression::Expr;
use planner::plan::{EqualTo, IndexJoin, IndexRange, JoinKind, Plan};
use protocol::pushdown::RangeReads;
use protocol::storage::{ScanCursor, StoredRow};
use protocol::threshold::Threshold;
use types::{Datum, Row, SqlResult};

use super::scan::{decode_entry, decode_stored, fetch_rows, index_of, reads_rows};
use crate::batch::{Batch, BatchReader};
use crate::context::{Context, internal, read_error};
use crate::environment::ReadRequest;
use crate::evaluate::holds;
use crate::inspect::is_pushable;
use crate::memory::Reservation;
use crate::modify::prefetch::{self, RANGES};
use crate::node::{BATCH_ROWS, BatchSize, Input, Node};
use crate::ranges::{KeyRange, scan_ranges};

/// The index join works in rounds, each of which looks up one batch of left rows. A round ends
/// early once its lookups have returned this many index entries.
const MAXIMUM_ROUND_ENTRIES: Threshold = Threshold::new(4096, 1..=16);
/// A semi- or anti-join with a join condition needs only one match per left row. So it first reads
/// only this many index entries for the row, and tests them before it reads more.
const FIRST_CANDIDATES: Threshold = Threshold::new(16, 1..=2);

pub struct IndexJoinState {
    left: Input,
    ready: BatchReader,
    done: bool,
    /// The number of left rows whose index lookups are done together in one batch.
    size: BatchSize,
    /// The unfinished lookup for the last left row of the previous batch. It is set if some of that
    /// row's matches are still unread.
    unfinished: Option<Probe>,
    /// The number of the next left rows whose ranges have been prefetched.
    prefetched: usize,
}

/// The index lookup for one left row.
struct Probe {
    row: Row,
    ranges: std::vec::IntoIter<KeyRange>,
    cursor: Option<Box<dyn ScanCursor>>,
    /// The number of index entries that this lookup has read so far.
    read: usize,
    has_matched: bool,
}

/// One batch of left rows and the results of their lookups.
struct Round {
    lefts: Vec<Row>,
    points: Vec<(usize, Bytes)>,
    found: Vec<Found>,
    reservation: Reservation,
}

/// A row or index entry of the join's right side, found by the lookup for the left row at position
/// `left`.
struct Found {
    left: usize,
    row: StoredRow,
}

impl IndexJoinState {
    pub fn left(&mut self) -> &mut Node {
        &mut self.left.node
    }

    pub fn new(left: &Plan) -> IndexJoinState {
        IndexJoinState {
            left: Input::new(left),
            ready: BatchReader::default(),
            done: false,
            size: BatchSize::default(),
            unfinished: None,
            prefetched: 0,
        }
    }

    pub fn expect_rows(&mut self, join: &IndexJoin, rows: usize) {
        self.size = BatchSize::expecting(rows);
        self.left.node.expect_rows(&join.left, rows);
    }

    pub fn next(&mut self, join: &IndexJoin, context: &Context) -> SqlResult<Option<Batch>> {
        loop {
            if let Some(batch) = self.ready.next_batch(BATCH_ROWS.get()) {
                return Ok(Some(batch));
            }
            if self.done {
                return Ok(None);
            }
            context.check_interrupts()?;
            self.ready = self.round(join, context)?.into_iter();
        }
    }

    fn round(&mut self, join: &IndexJoin, context: &Context) -> SqlResult<Batch> {
        let codec = context.codec(&join.scan.relation)?;
        let scope = context.scope();
        let reservation = Reservation::new(context.memory());
        let mut round =
            Round { lefts: Vec::new(), points: Vec::new(), found: Vec::new(), reservation };
        let size = self.size.take();
        let entries = if size < BATCH_ROWS.get() { size } else { MAXIMUM_ROUND_ENTRIES.get() };
        let resumed = usize::from(self.unfinished.is_some());
        let first_has_matched = self.unfinished.as_ref().is_some_and(|probe| probe.has_matched);
        while round.lefts.len() < size && round.found.len() < entries {
            let mut probe = match self.unfinished.take() {
                Some(probe) => probe,
                None => {
                    let Some(row) = self.left.next_row(&join.left, context)? else {
                        self.done = true;
                        break;
                    };
                    let ranges = scan_ranges(&join.scan, &codec, &row, &scope)?;
                    if self.prefetched > 0 {
                        self.prefetched -= 1;
                    } else if matches!(ranges.first(), Some(KeyRange::Range { .. })) {
                        self.prefetch(join, &ranges, size - round.lefts.len() - 1, context)?;
                    }
                    Probe {
                        row,
                        ranges: ranges.into_iter(),
                        cursor: None,
                        read: 0,
                        has_matched: false,
                    }
                }
            };
            if probe.read_more(join, &mut round, entries, context)? {
                round.lefts.push(probe.row);
            } else {
                round.lefts.push(probe.row.clone());
                self.unfinished = Some(probe);
                break;
            }
        }
        let Round { lefts, points, mut found, mut reservation } = round;
        self.read_points(&points, &mut found, context)?;
        let index = index_of(&join.scan, &codec);
        let (scans, rows) = ((lefts.len() - resumed) as u64, found.len() as u64);
        context.env().note_read(&join.scan.relation, index, scans, rows);
        found.sort_by_key(|found| found.left);
        let from_rows = reads_rows(&join.scan, &codec)?;
        let owners: Vec<usize> = found.iter().map(|found| found.left).collect();
        let stored: Vec<StoredRow> = found.into_iter().map(|found| found.row).collect();
        let mut rights = Batch::with_capacity(stored.len(), join.scan.columns.len());
        if from_rows {
            for row in &stored {
                rights.push_with(|into| {
                    decode_stored(&join.scan, &codec, &row.key, &row.value, into)
                })?;
            }
        } else if join.scan.index_only {
            for entry in &stored {
                rights.push_with(|into| decode_entry(&join.scan, &codec, entry, into))?;
            }
        } else if !stored.is_empty() {
            let (keys, values) = fetch_rows(&codec, &stored, context)?;
            for (key, value) in keys.iter().zip(&values) {
                rights.push_with(|into| decode_stored(&join.scan, &codec, key, value, into))?;
            }
        }
        reservation.grow(rights.size_bytes());
        let ends = (first_has_matched, self.unfinished.is_some());
        let (output, last_has_matched) = combine(join, lefts, (&owners, &rights), ends, context)?;
        if last_has_matched && needs_one_match(join) {
            self.unfinished = None;
        } else if let Some(probe) = &mut self.unfinished {
            probe.has_matched = last_has_matched;
        }
        Ok(output)
    }

    /// If rows are on other nodes, reads the ranges of the current left row together with those of up
    /// to `rows` further ones.
    fn prefetch(
        &mut self,
        join: &IndexJoin,
        current: &[KeyRange],
        rows: usize,
        context: &Context,
    ) -> SqlResult<()> {
        if !context.env().reads_other_nodes() {
            return Ok(());
        }
        // The ranges are computed again when their row is joined.
        let is_repeatable = |range: &IndexRange| {
            let is_pure = |value: &Expr| {
                is_pushable(value)
                    && (context.statement().routines.is_empty()
                        || matches!(value, Expr::Column { .. } | Expr::Constant { .. }))
            };
            range.values().all(is_pure) && !range.equal.iter().any(|to| matches!(to, EqualTo::Each))
        };
        let rows = if join.scan.ranges.iter().all(is_repeatable) { rows } else { 0 };
        let (codec, mut ranges) = (context.codec(&join.scan.relation)?, current.to_vec());
        for row in self.left.buffered().take(rows) {
            if ranges.len() >= RANGES.get() {
                break;
            }
            ranges
                .extend(scan_ranges(&join.scan, &codec, row, &context.scope()).unwrap_or_default());
            self.prefetched += 1;
        }
        let bounds = |range| match range {
            KeyRange::Range { start, end } => Some((start, end)),
            KeyRange::Point(_) => None,
        };
        let ranges = ranges.into_iter().filter_map(bounds).take(RANGES.get()).collect();
        let (direction, limit) = (join.scan.direction, is_any_enough(join).then_some(1));
        prefetch::ranges(context.env(), RangeReads { ranges, direction, limit }, None).map(drop)
    }

    fn read_points(
        &self,
        points: &[(usize, Bytes)],
        found: &mut Vec<Found>,
        context: &Context,
    ) -> SqlResult<()> {
        if points.is_empty() {
            return Ok(());
        }
        let keys: Vec<Bytes> = points.iter().map(|(_, key)| key.clone()).collect();
        let values = context.multi_get(&keys)?;
        for ((left, key), value) in points.iter().zip(values) {
            if let Some(value) = value {
                found.push(Found { left: *left, row: StoredRow { key: key.clone(), value } });
            }
        }
        Ok(())
    }
}

fn needs_one_match(join: &IndexJoin) -> bool {
    matches!(join.kind, JoinKind::Semi | JoinKind::Anti)
}

/// Whether the first index entry of a left row decides the join.
fn is_any_enough(join: &IndexJoin) -> bool {
    needs_one_match(join) && join.scan.filter.is_none() && join.condition.is_none()
}

impl Probe {
    /// Continues the index lookup for one left row, and adds the entries that it finds to `round`,
    /// the current batch of lookups. Returns `true` if the lookup is complete.
    ///
    /// Stops early when the number of index entries in `round` reaches `entries`. A semi- or
    /// anti-join also stops early to test the entries read so far for a match.
    fn read_more(
        &mut self,
        join: &IndexJoin,
        round: &mut Round,
        entries: usize,
        context: &Context,
    ) -> SqlResult<bool> {
        let left = round.lefts.len();
        let is_any_enough = is_any_enough(join);
        let mut room = match needs_one_match(join) {
            true if is_any_enough => 1,
            true => self.read.max(FIRST_CANDIDATES.get()).min(MAXIMUM_ROUND_ENTRIES.get()),
            false => entries - round.found.len(),
        };
        loop {
            let Some(cursor) = &mut self.cursor else {
                match self.ranges.next() {
                    None => return Ok(true),
                    Some(KeyRange::Point(key)) => round.points.push((left, key)),
                    Some(KeyRange::Range { start, end }) => {
                        let (direction, limit) = (join.scan.direction, is_any_enough.then_some(1));
                        let request = ReadRequest { start, end, direction, filter: None, limit };
                        self.cursor = Some(context.scan(request)?);
                    }
                }
                continue;
            };
            if room == 0 {
                return Ok(false);
            }
            let mut rows = Vec::new();
            if !cursor.next_batch(&mut rows, room.min(BATCH_ROWS.get())).map_err(read_error)? {
                self.cursor = None;
            }
            context.check_interrupts()?;
            self.read += rows.len();
            room = room.saturating_sub(rows.len());
            for row in rows {
                round.reservation.require(row.key.len() + row.value.len() + 64)?;
                round.found.push(Found { left, row });
            }
            if is_any_enough && self.read > 0 {
                return Ok(true);
            }
        }
    }
}

/// Joins one batch of left rows with the right rows that the index lookups found for them. For each
/// right row, `owners` holds the position of its left row; these positions are ascending.
///
/// The lookup for one left row can span several batches. `first_has_matched` says that the first
/// left row already matched in an earlier batch. `last_continues` says that the lookup for the last
/// left row continues in the next batch.
///
/// Returns the joined rows, and whether the last left row has matched.
fn combine(
    join: &IndexJoin,
    lefts: Vec<Row>,
    (owners, rights): (&[usize], &Batch),
    (first_has_matched, last_continues): (bool, bool),
    context: &Context,
) -> SqlResult<(Batch, bool)> {
    let scope = context.scope();
    let width = join.scan.columns.len();
    let (mut output, mut pair) = (Batch::new(), Row::new());
    let mut rights = owners.iter().zip(rights).peekable();
    let (count, mut matched) = (lefts.len(), false);
    for (number, left) in lefts.into_iter().enumerate() {
        matched = number == 0 && first_has_matched;
        while let Some((_, right)) = rights.next_if(|(owner, _)| **owner == number) {
            if matched && needs_one_match(join) {
                continue;
            }
            if !holds(join.scan.filter.as_ref(), right, &scope)? {
                continue;
            }
            pair.clear();
            pair.extend_from_slice(&left);
            pair.extend_from_slice(right);
            if !holds(join.condition.as_ref(), &pair, &scope)? {
                continue;
            }
            matched = true;
            if matches!(join.kind, JoinKind::Inner | JoinKind::Left) {
                output.push_drained(&mut pair);
            }
        }
        if !matched && last_continues && number + 1 == count {
            break;
        }
        match join.kind {
            JoinKind::Inner => {}
            JoinKind::Left if !matched => {
                let mut row = left;
                row.resize(row.len() + width, Datum::Null);
                output.push(row);
            }
            JoinKind::Left => {}
            JoinKind::Semi if matched => output.push(left),
            JoinKind::Anti if !matched => output.push(left),
            JoinKind::Semi | JoinKind::Anti => {}
            JoinKind::Right | JoinKind::Full | JoinKind::NullAwareAnti => {
                return Err(internal("unsupported join type for an index join"));
            }
        }
    }
    Ok((output, matched))
}
