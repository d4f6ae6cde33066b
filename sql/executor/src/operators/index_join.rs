//! The index join. It takes one batch of left rows at a time, and looks up their matching right
//! rows in an index.

use bytes::Bytes;
use encoding::references::references;
use planner::expression::Expr;
use planner::plan::{EqualTo, IndexJoin, IndexRange, JoinKind, Plan};
use protocol::pushdown::{Columns, Pushdown, RangeReads};
use protocol::storage::{ScanCursor, StoredRow};
use protocol::threshold::Threshold;
use types::{Datum, Row, SqlResult};

use super::scan::{BytePool, Decoder, fetch_rows, index_of, reads_rows, remote_columns, row_keys};
use crate::batch::{BATCH_BYTES, Batch, BatchReader};
use crate::context::{Context, internal, read_error};
use crate::environment::ReadRequest;
use crate::evaluate::holds;
use crate::inspect::is_pushable;
use crate::large_values::{LargeValues, Wanted, needs_loading};
use crate::memory::Reservation;
use crate::modify::prefetch::{self, RANGES};
use crate::node::{BATCH_ROWS, BatchSize, Input, Node};
use crate::ranges::{KeyRange, Point, point_of, scan_ranges};
use crate::rows::RowCodec;

/// The index join works in rounds, each of which looks up one batch of left rows. A round ends
/// early once its lookups have returned this many index entries, or memory is short.
const MAXIMUM_ROUND_ENTRIES: Threshold = Threshold::new(4096, 1..=16);
/// A semi- or anti-join with a join condition needs only one match per left row. So it first reads
/// only this many index entries for the row, and tests them before it reads more.
const FIRST_CANDIDATES: Threshold = Threshold::new(16, 1..=2);

pub struct IndexJoinState {
    left: Input,
    ready: BatchReader,
    /// The part of the last round that is not joined yet.
    rest: Option<Fetched>,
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
    /// The left row, while the lookup is unfinished.
    row: Row,
    ranges: std::vec::IntoIter<KeyRange>,
    cursor: Option<Box<dyn ScanCursor>>,
    /// The number of index entries that this lookup has read so far.
    read: usize,
    has_matched: bool,
}

/// One batch of left rows and the results of their lookups.
struct Round {
    lefts: Batch,
    /// The keys to look up, and for each the position of its left row.
    points: Vec<Bytes>,
    point_owners: Vec<usize>,
    found: Vec<Found>,
    pool: BytePool,
    reservation: Reservation,
    /// Whether the statement lacks the memory for more entries.
    is_full: bool,
}

/// A row or index entry of the join's right side, found by the lookup for the left row at position
/// `left`.
struct Found {
    left: usize,
    row: StoredRow,
}

/// The left rows of a round, and their right rows, whose large values are not loaded yet.
struct Fetched {
    lefts: Batch,
    found: Vec<Found>,
    first_has_matched: bool,
    values: Option<LargeValues>,
    _reservation: Reservation,
}

impl Fetched {
    /// The number of the first right rows whose large values fill a batch.
    fn fitting(&self, join: &IndexJoin) -> usize {
        let (mut wanted, mut bytes) = (None::<Wanted>, 0);
        let fills = |Found { row, .. }: &Found| {
            if needs_loading(&row.value, &join.scan.columns) {
                let wanted = wanted.get_or_insert_with(|| Wanted::of_scan(&join.scan));
                let loaded = references(&row.value).filter(|one| wanted.includes(one.0));
                bytes += loaded.map(|one| one.1.bytes()).sum::<usize>();
            }
            bytes >= BATCH_BYTES.get()
        };
        self.found.iter().position(fills).map_or(self.found.len(), |last| last + 1)
    }

    /// Drops the first `rights` right rows, and the first `lefts` left rows with all their right rows.
    fn skip(&mut self, lefts: usize, rights: usize) {
        let rights = rights.max(self.found.partition_point(|found| found.left < lefts));
        self.found.drain(..rights);
        self.found.iter_mut().for_each(|found| found.left -= lefts);
        self.lefts = std::mem::take(&mut self.lefts).into_iter().skip(lefts).collect();
    }
}

impl IndexJoinState {
    pub fn left(&mut self) -> &mut Node {
        &mut self.left.node
    }

    pub fn new(left: &Plan) -> IndexJoinState {
        IndexJoinState {
            left: Input::new(left),
            ready: BatchReader::default(),
            rest: None,
            done: false,
            size: BatchSize::default(),
            unfinished: None,
            prefetched: 0,
        }
    }

    pub fn rescan(&mut self, join: &IndexJoin) {
        self.left.rescan(&join.left, true);
        (self.ready, self.size) = (BatchReader::default(), BatchSize::default());
        (self.done, self.unfinished, self.rest, self.prefetched) = (false, None, None, 0);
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
            if self.done && self.rest.is_none() {
                return Ok(None);
            }
            context.check_interrupts()?;
            let fetched = match self.rest.take() {
                Some(rest) => rest,
                None => self.round(join, context)?,
            };
            self.ready = self.join_fetched(join, fetched, context)?.into_iter();
        }
    }

    fn round(&mut self, join: &IndexJoin, context: &Context) -> SqlResult<Fetched> {
        let codec = context.codec(&join.scan.relation)?;
        let mut round = Round {
            lefts: Batch::new(),
            points: Vec::new(),
            point_owners: Vec::new(),
            found: Vec::new(),
            pool: BytePool::default(),
            reservation: Reservation::new(context.memory()),
            is_full: false,
        };
        let size = context.pace().batch_rows(self.size.take());
        let resumed = usize::from(self.unfinished.is_some());
        let first_has_matched = self.unfinished.as_ref().is_some_and(|probe| probe.has_matched);
        match point_of(&join.scan, &codec) {
            Some(point) => self.add_points(join, &point, size, &mut round, context)?,
            None => self.add_probes(join, &codec, size, &mut round, context)?,
        }
        round.read_points(join, context)?;
        let Round { lefts, mut found, reservation, .. } = round;
        let index = index_of(&join.scan, &codec);
        let (scans, rows) = ((lefts.len() - resumed) as u64, found.len() as u64);
        context.env().note_read(&join.scan, index, scans, rows);
        if !reads_rows(&join.scan, &codec)? && !join.scan.index_only {
            let keys = row_keys(&codec, found.iter().map(|found| &found.row))?;
            let values = fetch_rows(&join.scan, &keys, context)?;
            for ((found, key), value) in found.iter_mut().zip(keys).zip(values) {
                found.row = StoredRow { key, value };
            }
        }
        Ok(Fetched { lefts, found, first_has_matched, values: None, _reservation: reservation })
    }

    /// Joins the first rows of a round whose large values fit into a batch, and keeps the others.
    fn join_fetched(
        &mut self,
        join: &IndexJoin,
        mut fetched: Fetched,
        context: &Context,
    ) -> SqlResult<Batch> {
        let codec = context.codec(&join.scan.relation)?;
        let has_rows = !join.scan.index_only || reads_rows(&join.scan, &codec)?;
        let count = if has_rows { fetched.fitting(join) } else { fetched.found.len() };
        // The left row that is joined last, and again with the remaining right rows.
        let divided = fetched.found.get(count).map(|found| found.left);
        let lefts: Batch = match divided {
            Some(last) => {
                fetched.values.get_or_insert_with(|| context.env().large_values(false));
                fetched.lefts.iter().take(last + 1).map(<[Datum]>::to_vec).collect()
            }
            None => std::mem::take(&mut fetched.lefts),
        };
        let filter = join.scan.filter.as_ref().filter(|_| is_filtered_early(join));
        let mut decoder = Decoder::new(&join.scan, &codec, filter, context);
        decoder.values.clone_from(&fetched.values);
        let (owners, rights) = right_rows(join, decoder, &fetched.found[..count], has_rows)?;
        let mut reservation = Reservation::new(context.memory());
        reservation.grow(rights.size_bytes());
        let ends = (fetched.first_has_matched, divided.is_some() || self.unfinished.is_some());
        let (output, last_has_matched) = combine(join, lefts, (&owners, rights), ends, context)?;
        if let Some(last) = divided {
            let is_decided = last_has_matched && needs_one_match(join);
            fetched.skip(last + usize::from(is_decided), count);
            fetched.first_has_matched = last_has_matched && !is_decided;
            if !fetched.lefts.is_empty() {
                self.rest = Some(fetched);
                return Ok(output);
            }
        }
        if last_has_matched && needs_one_match(join) {
            self.unfinished = None;
        } else if let Some(probe) = &mut self.unfinished {
            probe.has_matched = last_has_matched;
        }
        Ok(output)
    }

    /// Adds up to `size` left rows to the round, each with the one key that it looks up.
    fn add_points(
        &mut self,
        join: &IndexJoin,
        point: &Point<'_>,
        size: usize,
        round: &mut Round,
        context: &Context,
    ) -> SqlResult<()> {
        let (scope, mut row, mut key) = (context.scope(), Row::new(), Vec::with_capacity(64));
        while round.lefts.has_room(size) {
            if !self.left.read_into(&mut row, &join.left, context)? {
                self.done = true;
                break;
            }
            if round.lefts.is_empty() {
                let rows = size.min(1 + self.left.buffered().len());
                round.lefts.reserve(rows, row.len());
                round.points.reserve(rows);
                round.point_owners.reserve(rows);
            }
            if point.write(&row, &scope, &mut key)? {
                round.points.push(round.pool.concat(&[&key]));
                round.point_owners.push(round.lefts.len());
            }
            round.lefts.push_drained(&mut row);
        }
        Ok(())
    }

    /// Adds up to `size` left rows to the round, and reads their ranges.
    fn add_probes(
        &mut self,
        join: &IndexJoin,
        codec: &RowCodec,
        size: usize,
        round: &mut Round,
        context: &Context,
    ) -> SqlResult<()> {
        let (scope, mut row) = (context.scope(), Row::new());
        let entries = if size < BATCH_ROWS.get() { size } else { MAXIMUM_ROUND_ENTRIES.get() };
        while round.lefts.has_room(size) && round.found.len() < entries && !round.is_full {
            let mut probe = match self.unfinished.take() {
                Some(mut probe) => {
                    row = std::mem::take(&mut probe.row);
                    probe
                }
                None => {
                    if !self.left.read_into(&mut row, &join.left, context)? {
                        self.done = true;
                        break;
                    }
                    let ranges = scan_ranges(&join.scan, codec, &row, &scope)?;
                    if self.prefetched > 0 {
                        self.prefetched -= 1;
                    } else if matches!(ranges.first(), Some(KeyRange::Range { .. })) {
                        self.prefetch(join, &ranges, size - round.lefts.len() - 1, context)?;
                    }
                    let ranges = ranges.into_iter();
                    Probe { row: Row::new(), ranges, cursor: None, read: 0, has_matched: false }
                }
            };
            if !probe.read_more(join, round, entries, context)? {
                round.lefts.push_slice(&row);
                self.unfinished = Some(Probe { row, ..probe });
                break;
            }
            round.lefts.push_drained(&mut row);
        }
        Ok(())
    }

    /// Reads the ranges of the current left row together with those of up to `rows` further ones, or
    /// with local storage loads their first pages.
    fn prefetch(
        &mut self,
        join: &IndexJoin,
        current: &[KeyRange],
        rows: usize,
        context: &Context,
    ) -> SqlResult<()> {
        let direction = join.scan.direction;
        if !context.env().reads_remotely() {
            context.env().load_pages(&mut || {
                let ranges = self.next_ranges(join, current, rows, context).unwrap_or_default();
                ranges.iter().take(RANGES.get()).map(|range| range.first_read(direction)).collect()
            });
            return Ok(());
        }
        let bounds = |range| match range {
            KeyRange::Range { start, end } => Some((start, end)),
            KeyRange::Point(_) => None,
        };
        let ranges = self.next_ranges(join, current, rows, context)?;
        let ranges = ranges.into_iter().filter_map(bounds).take(RANGES.get()).collect();
        let limit = is_any_enough(join).then_some(1);
        let then_reads = fetched_columns(join, context)?;
        let reads = RangeReads { ranges, direction, limit, then_reads };
        prefetch::ranges(context.env(), reads, None).map(drop)
    }

    /// The `current` ranges and those of up to `rows` further left rows, which count as prefetched.
    fn next_ranges(
        &mut self,
        join: &IndexJoin,
        current: &[KeyRange],
        rows: usize,
        context: &Context,
    ) -> SqlResult<Vec<KeyRange>> {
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
        Ok(ranges)
    }
}

impl Round {
    /// Looks up the points, and sorts all that was found by its left row.
    fn read_points(&mut self, join: &IndexJoin, context: &Context) -> SqlResult<()> {
        if self.points.is_empty() {
            return Ok(());
        }
        let columns = remote_columns(&join.scan, context.env());
        let values = context.multi_get_columns(&self.points, columns)?;
        let has_ranges = !self.found.is_empty();
        self.found.reserve(values.len());
        for ((key, &left), value) in self.points.drain(..).zip(&self.point_owners).zip(values) {
            self.found.extend(value.map(|value| Found { left, row: StoredRow { key, value } }));
        }
        if has_ranges {
            self.found.sort_by_key(|found| found.left);
        }
        Ok(())
    }
}

/// Decodes the right rows that a round has found. Returns them, and for each the position of its left
/// row.
fn right_rows(
    join: &IndexJoin,
    mut decoder: Decoder<'_>,
    found: &[Found],
    has_rows: bool,
) -> SqlResult<(Vec<usize>, Batch)> {
    let mut rights = Batch::with_capacity(found.len(), join.scan.columns.len());
    let mut owners = Vec::with_capacity(found.len());
    if has_rows {
        let rows = found.iter().map(|found| (&found.row.key, &found.row.value));
        decoder.push_stored(rows, &mut rights, |at| owners.push(found[at].left))?;
    } else {
        for Found { left, row } in found {
            owners.extend(decoder.push_entry(&row.key, &row.value, &mut rights)?.then_some(*left));
        }
    }
    Ok((owners, rights))
}

/// The columns that the join reads from the rows of its index entries, if those may be on other nodes.
fn fetched_columns(join: &IndexJoin, context: &Context) -> SqlResult<Option<Columns>> {
    let Some(columns) = remote_columns(&join.scan, context.env()) else { return Ok(None) };
    Ok((!reads_rows(&join.scan, &*context.codec(&join.scan.relation)?)?).then_some(columns))
}

/// Whether the filter of the right side is applied while its rows are decoded. A semi- or anti-join
/// must not evaluate it for the rows after a match.
fn is_filtered_early(join: &IndexJoin) -> bool {
    !needs_one_match(join)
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
                    Some(KeyRange::Point(key)) => {
                        round.points.push(key);
                        round.point_owners.push(left);
                    }
                    Some(KeyRange::Range { start, end }) => {
                        let (direction, limit) = (join.scan.direction, is_any_enough.then_some(1));
                        let request = ReadRequest { start, end, direction, filter: None, limit };
                        let cursor = self.cursor.insert(context.scan(request)?);
                        if let Some(columns) = fetched_columns(join, context)? {
                            let expected_rows = needs_one_match(join).then_some(room as u32);
                            let pushdown = Pushdown::of_entries(columns);
                            cursor.push_down(Pushdown { expected_rows, ..pushdown });
                        }
                    }
                }
                continue;
            };
            if room == 0 || round.is_full {
                return Ok(false);
            }
            let (before, mut bytes) = (round.found.len(), 0);
            let visited = cursor.visit(room.min(BATCH_ROWS.get()), &mut |key, value| {
                bytes += key.len() + value.len() + 64;
                let (key, value) = (round.pool.concat(&[key]), round.pool.concat(&[value]));
                round.found.push(Found { left, row: StoredRow { key, value } });
                Ok(())
            });
            if !visited.map_err(read_error)?.more {
                self.cursor = None;
            }
            context.check_interrupts()?;
            round.reservation.grow(bytes);
            round.is_full = round.reservation.should_spill();
            self.read += round.found.len() - before;
            room = room.saturating_sub(round.found.len() - before);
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
    lefts: Batch,
    (mut owners, rights): (&[usize], Batch),
    (first_has_matched, last_continues): (bool, bool),
    context: &Context,
) -> SqlResult<(Batch, bool)> {
    let scope = context.scope();
    let filter = join.scan.filter.as_ref().filter(|_| !is_filtered_early(join));
    let (left_width, is_joined) = (lefts.width(), !needs_one_match(join));
    let width = left_width + join.scan.columns.len();
    let mut output = match join.kind {
        JoinKind::Inner => Batch::with_capacity(rights.len(), width),
        JoinKind::Left => Batch::with_capacity(rights.len().max(lefts.len()), width),
        _ => Batch::new(),
    };
    let (count, mut matched) = (lefts.len(), false);
    let (mut lefts, mut rights) = (lefts.into_iter(), rights.into_iter());
    // Holds the current left row. Its values are copied only if it has several right rows.
    let mut pair = Row::with_capacity(if count > 0 { width } else { 0 });
    for number in 0..count {
        pair.clear();
        lefts.append_next(&mut pair);
        matched = number == 0 && first_has_matched;
        while let [owner, later @ ..] = owners
            && *owner == number
        {
            owners = later;
            rights.append_next(&mut pair);
            let is_match = (is_joined || !matched)
                && holds(filter, &pair[left_width..], &scope)?
                && holds(join.condition.as_ref(), &pair, &scope)?;
            matched |= is_match;
            if is_match && is_joined {
                match owners.first() == Some(&number) {
                    true => output.push_slice(&pair),
                    false => output.push_drained(&mut pair),
                }
            }
            pair.truncate(left_width);
        }
        if !matched && last_continues && number + 1 == count {
            break;
        }
        match join.kind {
            JoinKind::Inner => {}
            JoinKind::Left if !matched => {
                pair.resize_with(width, Datum::default);
                output.push_drained(&mut pair);
            }
            JoinKind::Left => {}
            JoinKind::Semi if matched => output.push_drained(&mut pair),
            JoinKind::Anti if !matched => output.push_drained(&mut pair),
            JoinKind::Semi | JoinKind::Anti => {}
            JoinKind::Right | JoinKind::Full | JoinKind::NullAwareAnti => {
                return Err(internal("unsupported join type for an index join"));
            }
        }
    }
    Ok((output, matched))
}
