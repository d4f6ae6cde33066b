//! Row sampling and column statistics for ANALYZE: null fraction, n-distinct, MCV list, histogram
//! and correlation.
//!
//! As in PostgreSQL, the rows are sampled from a sample of the table's pages, and the number of rows is
//! estimated from those pages. A table that has no more pages than the sample is read in full, and so
//! is one whose sampled pages are mostly empty.
//!
//! A large value is loaded only for extended statistics. Otherwise its reference gives its size, and
//! its hash tells it from other values.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use catalog::statistics::{ExtendedStatistics, GroupStatistics};
use catalog::{Catalog, Generated, Relation};
use encoding::references::{Reference, has_references, references};
use executor::RowCodec;
use executor::large_values::{LargeValues, Wanted};
use executor::memory::row_bytes;
use executor::operators::pushdown::survey::{Survey, Totals};
use planner::{ColumnStatistics, Statistics};
use protocol::TableId;
use protocol::key::{FIRST_SPREAD_TABLE, PRIMARY_INDEX, home_of, prefix, prefix_end};
use protocol::key_placement::Placement;
use protocol::slots::SlotSet;
use protocol::storage::{ScanCursor, StoredRow};
use serde::{Deserialize, Serialize};
use types::{Datum, Oid, Row, SqlResult, oid};

use crate::errors;
use crate::statistics::analyzed::is_small;
use crate::statistics::extended;

/// The target size of the sample, as with PostgreSQL's default statistics target of 100.
const SAMPLE_ROWS: usize = 30_000;
/// The pages that are read for each unit of `default_statistics_target`, as in PostgreSQL.
const PAGES_PER_TARGET: usize = 300;
/// If rows are divided, only one in this many of the sampled pages is read. Each takes a round trip, and
/// brings the rows that all other nodes have in its key range.
const PAGES_PER_REMOTE_READ: usize = 16;
/// With more sampled pages than this for each row, most rows are deleted, and the others may have been missed.
const PAGES_PER_ROW_MAX: u64 = 2;
/// A sample is halved when its decoded rows, without the largest one, take this much memory.
const SAMPLE_BYTES: usize = 64 << 20;
/// However wide rows are on average, holders return this many: a few huge ones may make the average.
const WIDE_ROWS_MIN: u64 = 2_000;
/// On a small node, that size is this fraction of the node's memory limit.
const NODE_FRACTION: usize = 16;
/// The size of the histogram bounds in a column of long strings.
const PREFIX_BYTES: usize = 128;
/// How many most common values and histogram bounds are kept per column.
const TARGET: usize = 100;

/// Whether a row belongs to a sample of one row in 2^`halvings`. The choice is deterministic but
/// pseudo-random, so adjacent rows are sampled independently.
fn is_sampled(row: u64, halvings: u32) -> bool {
    protocol::splitmix::nth(0, row).trailing_zeros() >= halvings
}

/// The key range of a table's rows.
pub fn rows_of(table: TableId) -> (Bytes, Bytes) {
    let start = prefix(table, PRIMARY_INDEX).to_vec();
    let end = prefix_end(&start).expect("not the last table");
    (start.into(), end.into())
}

struct SampledRow {
    number: u64,
    bytes: usize,
    row: Row,
    /// The columns whose large values were not loaded.
    skipped: Vec<(usize, Reference)>,
}

/// The rows of a sample. Whenever they become too many or too large, about half of them are dropped
/// and the sampling rate is halved.
#[derive(Default)]
struct SampledRows {
    rows: Vec<SampledRow>,
    bytes: usize,
    /// The largest row does not count, so that it cannot displace all others.
    largest_bytes: usize,
    halvings: u32,
}

impl SampledRows {
    fn add(&mut self, row: SampledRow) {
        self.bytes += row.bytes;
        self.largest_bytes = self.largest_bytes.max(row.bytes);
        self.rows.push(row);
        let most_bytes =
            SAMPLE_BYTES.min(limits::Budget::installed().node_bytes.div_ceil(NODE_FRACTION));
        while self.rows.len() >= 2 * SAMPLE_ROWS || self.bytes - self.largest_bytes >= most_bytes {
            self.halvings += 1;
            self.rows.retain(|one| is_sampled(one.number, self.halvings));
            let sizes = self.rows.iter().map(|one| one.bytes);
            (self.bytes, self.largest_bytes) = (sizes.clone().sum(), sizes.max().unwrap_or(0));
        }
    }

    fn iter(&self) -> impl Iterator<Item = &Row> {
        self.rows.iter().map(|one| &one.row)
    }
}

/// Some of the pages of a table.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PageSample {
    /// The keys of each page, from a start up to an exclusive end, in key order.
    pub ranges: Vec<(Bytes, Bytes)>,
    /// The probability with which any one row is in `ranges`.
    pub share: f64,
    /// The slots whose rows the pages have.
    pub slots: SlotSet,
}

/// The pages of `table` that ANALYZE should read with the statistics target `target`; `None` for all.
/// `sample_pages` chooses a number of this node's pages in a key range.
pub fn pages_of(
    table: TableId,
    target: usize,
    sample_pages: impl FnOnce((Bytes, Bytes), usize) -> Option<PageSample>,
) -> Option<PageSample> {
    let pages = sample_pages(rows_of(table), PAGES_PER_TARGET * target.max(1))?;
    for_whole_table(pages, table)
}

/// Makes a sample of this node's pages stand for the rows of all nodes.
///
/// Few of the pages border on the keys of other nodes, and those ranges may have any number of rows. So
/// only the rows of this node's slots are counted. They resemble the others unless a key prefix decides the slot.
fn for_whole_table(pages: PageSample, table: TableId) -> Option<PageSample> {
    if pages.slots == SlotSet::ALL || Placement::of_table(table) == Placement::EveryNode {
        return Some(pages);
    }
    let is_by_whole_key = table.0 >= FIRST_SPREAD_TABLE && home_of(table).is_none();
    let held = pages.slots.len() as f64 / SlotSet::ALL.len() as f64;
    let share = pages.share * held / PAGES_PER_REMOTE_READ as f64;
    let ranges = pages.ranges.into_iter().step_by(PAGES_PER_REMOTE_READ).collect();
    (is_by_whole_key && share > 0.0).then_some(PageSample { ranges, share, slots: pages.slots })
}

/// Opens a scan of a key range, each time at the same snapshot.
pub type OpenScan = Box<dyn Fn((Bytes, Bytes)) -> SqlResult<Box<dyn ScanCursor>> + Send>;

/// Reads a [`Sample`]. If all pages are read and rows are on other nodes, their holders first count
/// them, and then return only as many as the sample needs.
pub struct Sampler {
    open: OpenScan,
    table: TableId,
    cursor: Box<dyn ScanCursor>,
    /// `None` if the whole table is read.
    pages: Option<PageSample>,
    /// How many of the pages have been opened.
    opened: usize,
    /// The rows that have been counted, until the count is complete.
    counted: Option<Totals>,
    survey: Survey,
    /// The number of rows that `survey` has sampled.
    offered: u64,
    large_values: LargeValues,
    wanted: Wanted,
    pub sample: Sample,
}

/// The survey that leaves enough of these rows for a sample.
fn survey_of(table: Totals) -> Survey {
    let is_enough = |halvings: &u32| {
        let (rows, bytes) = (table.count >> halvings, table.bytes() >> halvings);
        rows >= SAMPLE_ROWS as u64 || rows >= WIDE_ROWS_MIN && bytes >= SAMPLE_BYTES as u64
    };
    Survey { halvings: (1..u64::BITS).take_while(is_enough).last().unwrap_or(0) }
}

/// Returns empty totals if the holders will count the rows of `cursor`.
fn count_on_holders(cursor: &mut dyn ScanCursor) -> Option<Totals> {
    Survey::COUNT.push_down(cursor).then(Totals::default)
}

impl Sampler {
    pub fn new(
        relation: &Arc<Relation>,
        catalog: &Catalog,
        large_values: LargeValues,
        open: OpenScan,
        pages: Option<PageSample>,
    ) -> SqlResult<Sampler> {
        let is_extended = catalog.extended_statistics().any(|object| object.table == relation.oid);
        let (codec, wanted) =
            (RowCodec::new(relation)?, Wanted::whole_rows(relation, |_| is_extended));
        let (table, pages) = (relation.table_id, pages.filter(|pages| !pages.ranges.is_empty()));
        let mut cursor = open(pages.as_ref().map_or(rows_of(table), |it| it.ranges[0].clone()))?;
        let counted = if pages.is_none() { count_on_holders(&mut *cursor) } else { None };
        let sample = Sample { codec, rows: SampledRows::default(), seen: Totals::default() };
        Ok(Sampler {
            open,
            table,
            cursor,
            pages,
            opened: 1,
            counted,
            survey: Survey { halvings: 0 },
            offered: 0,
            large_values,
            wanted,
            sample,
        })
    }

    /// Reads one batch of stored rows. Returns whether rows remain.
    pub fn read(&mut self) -> SqlResult<bool> {
        let Some(counted) = &mut self.counted else {
            return Ok(self.read_rows()? || self.next_range()?);
        };
        // Each entry stands for a whole page of a holder.
        let visited =
            self.cursor.visit(1, &mut |key, value| Ok(counted.add(key, value).map(drop)?));
        if !visited.map_err(errors::from_read)?.more {
            (self.survey, self.cursor) = (survey_of(*counted), (self.open)(rows_of(self.table))?);
            self.survey.push_down(&mut *self.cursor);
            self.counted = None;
        }
        Ok(true)
    }

    /// Moves on to the next page. After the last one, extrapolates the totals and returns `false`, or
    /// begins to read the whole table.
    fn next_range(&mut self) -> SqlResult<bool> {
        let Some(pages) = &self.pages else { return Ok(false) };
        if let Some(range) = pages.ranges.get(self.opened) {
            (self.cursor, self.opened) = ((self.open)(range.clone())?, self.opened + 1);
            return Ok(true);
        }
        let (seen, share) = (&mut self.sample.seen, pages.share);
        self.pages = None;
        if seen.count * PAGES_PER_ROW_MAX < self.opened as u64 {
            (self.sample.seen, self.sample.rows, self.offered) = Default::default();
            self.cursor = (self.open)(rows_of(self.table))?;
            self.counted = count_on_holders(&mut *self.cursor);
            return Ok(true);
        }
        for total in [&mut seen.count, &mut seen.key_bytes, &mut seen.value_bytes] {
            *total = (*total as f64 / share).round() as u64;
        }
        Ok(false)
    }

    fn read_rows(&mut self) -> SqlResult<bool> {
        // The sampled rows from the first one that has large values, and their numbers and skipped values.
        let (mut waiting, mut numbers, sample) = (Vec::new(), Vec::new(), &mut self.sample);
        let slots = self.pages.as_ref().map(|pages| pages.slots);
        let visited = self.cursor.visit(1_000, &mut |key, value| {
            if slots.is_some_and(|slots| !slots.has(key))
                || !sample.seen.add(key, value)?
                || !self.survey.samples(key)
            {
                return Ok(());
            }
            let number = self.offered;
            self.offered += 1;
            if !is_sampled(number, sample.rows.halvings) {
                return Ok(());
            }
            if waiting.is_empty() && !has_references(value) {
                return Ok(sample.add(number, value, Vec::new())?);
            }
            let (key, value) = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
            let skipped = references(&value).filter(|(column, _)| !self.wanted.includes(*column));
            numbers.push((number, Vec::from_iter(skipped)));
            waiting.push(StoredRow { key, value });
            Ok(())
        });
        let more = visited.map_err(errors::from_read)?.more;
        while !waiting.is_empty() {
            let loaded = self.large_values.load_first(&mut waiting, &self.wanted)?;
            for (row, (number, skipped)) in waiting.drain(..loaded).zip(numbers.drain(..loaded)) {
                if is_sampled(number, sample.rows.halvings) {
                    sample.add(number, &row.value, skipped)?;
                }
            }
            let is_kept = |number: &u64| is_sampled(*number, sample.rows.halvings);
            (numbers, waiting) =
                numbers.into_iter().zip(waiting).filter(|((number, _), _)| is_kept(number)).unzip();
        }
        Ok(more)
    }
}

/// A sample of a table's rows.
pub struct Sample {
    codec: RowCodec,
    rows: SampledRows,
    /// All rows, sampled or not; an estimate if only some pages were read.
    seen: Totals,
}

impl Sample {
    fn add(
        &mut self,
        number: u64,
        value: &[u8],
        skipped: Vec<(usize, Reference)>,
    ) -> SqlResult<()> {
        let row = self.codec.decode(value)?;
        self.rows.add(SampledRow {
            number,
            bytes: row_bytes(&row) + size_of_val(&skipped[..]),
            row,
            skipped,
        });
        Ok(())
    }

    /// Computes the statistics of one expression of a statistics object. Returns `None` for an
    /// empty table.
    pub fn of_expression(
        &self,
        object: &ExtendedStatistics,
        position: usize,
        evaluate: impl Fn(&Row) -> SqlResult<Datum>,
    ) -> SqlResult<Option<GroupStatistics>> {
        let values = self.rows.iter().map(|row| Ok(vec![evaluate(row)?]));
        let values = values.collect::<SqlResult<Vec<Row>>>()?;
        let rows: Vec<&Row> = values.iter().collect();
        Ok((!rows.is_empty())
            .then(|| extended::gather_expression(object, position, &rows, self.seen.count)))
    }

    /// Computes the column statistics and the extended statistics. An extended statistics object
    /// whose statistics target is zero is not recomputed, and keeps its values from `before`.
    pub fn statistics(
        &self,
        relation: &Relation,
        catalog: &Catalog,
        before: Option<&Statistics>,
    ) -> Statistics {
        let rows: Vec<&Row> = self.rows.iter().collect();
        let kept = |oid: Oid| {
            before?
                .groups
                .iter()
                .find(|group| group.object == oid && group.expression().is_none())
                .cloned()
        };
        // Keep the previous statistics on expressions. Evaluating an expression requires a session,
        // so a caller that has one recomputes these statistics separately.
        let earlier = before.iter().flat_map(|before| &before.groups);
        let of_expressions = earlier.filter(|group| {
            group.expression().is_some() && catalog.statistics(group.object).is_some()
        });
        let groups = catalog
            .extended_statistics()
            .filter(|statistics| statistics.table == relation.oid)
            .filter_map(|object| {
                extended::gather(object, relation, &rows, self.seen.count)
                    .or_else(|| kept(object.oid))
            })
            .chain(of_expressions.cloned())
            .collect();
        let columns = relation
            .live_columns()
            .filter(|column| column.generated != Generated::Virtual)
            .map(|column| {
                let position = column.number as usize - 1;
                let (mut values, mut large) = (Vec::with_capacity(rows.len()), Vec::new());
                for one in &self.rows.rows {
                    match one.skipped.iter().find(|(at, _)| *at == position) {
                        Some((_, reference)) => large.push(*reference),
                        None => values.push(one.row.get(position).unwrap_or(&Datum::Null)),
                    }
                }
                column_statistics(
                    (column.number, column.type_oid),
                    &values,
                    &large,
                    self.seen.count,
                )
            })
            .collect();
        let (rows, size_bytes) = (self.seen.count as f64, self.seen.bytes() as f64);
        Statistics { rows, size_bytes, columns, groups }
    }
}

/// The average stored size of the values.
fn average_width(values: &[&Datum], large: &[Reference]) -> f64 {
    const MAXIMUM_VALUES: usize = 1_000;
    let width = |value: &&Datum| {
        let mut bytes = Vec::new();
        encoding::write_datum(value, &mut bytes);
        // Subtract the one-byte type tag that the encoding adds to each value.
        bytes.len() - 1
    };
    let some = values.iter().step_by(values.len().div_ceil(MAXIMUM_VALUES).max(1));
    let count = some.len().max(1);
    let bytes = (some.map(width).sum::<usize>() * values.len()) as f64 / count as f64
        + large.iter().map(|one| one.bytes()).sum::<usize>() as f64;
    (bytes / (values.len() + large.len()).max(1) as f64).max(1.0).round()
}

/// The start of a string, which sorts about where the string does. `None` for other types.
fn prefix_of(value: &Datum, type_oid: Oid) -> Option<Datum> {
    if let (Datum::Bytea(bytes), oid::BYTEA) = (value, type_oid) {
        return Some(Datum::Bytea(bytes[..bytes.len().min(PREFIX_BYTES)].into()));
    }
    let (Datum::Text(text), oid::TEXT | oid::VARCHAR | oid::BPCHAR) = (value, type_oid) else {
        return None;
    };
    Some(Datum::text(&text[..text.floor_char_boundary(PREFIX_BYTES)]))
}

/// Equi-depth bounds of the ascending `values`. If one is too large, strings are cut to prefixes, and
/// other types get no histogram.
fn histogram(values: &[&Datum], type_oid: Oid) -> Vec<Datum> {
    let count = values.len().min(TARGET + 1);
    if count < 2 {
        return Vec::new();
    }
    let bounds = (0..count).map(|bound| values[bound * (values.len() - 1) / (count - 1)]);
    if bounds.clone().all(is_small) {
        return bounds.cloned().collect();
    }
    bounds.map(|bound| prefix_of(bound, type_oid)).collect::<Option<_>>().unwrap_or_default()
}

/// Rounds to the precision of `real`, as PostgreSQL stores it, so that estimates round the same
/// way.
fn round_to_real(fraction: f64) -> f64 {
    f64::from(fraction as f32)
}

/// The sample of the column consists of `values`, and of the `large` ones that were not loaded.
fn column_statistics(
    (attribute, type_oid): (catalog::AttributeNumber, Oid),
    values: &[&Datum],
    large: &[Reference],
    total_rows: u64,
) -> ColumnStatistics {
    let sampled = (values.len() + large.len()).max(1) as f64;
    let mut present: Vec<&Datum> =
        values.iter().copied().filter(|value| !value.is_null()).collect();
    let null_fraction = round_to_real((values.len() - present.len()) as f64 / sampled);
    let correlation = order_correlation(&present);
    present.sort_by(|a, b| types::compare::compare(a, b));
    let mut runs: Vec<(&Datum, usize)> = Vec::new();
    for value in &present {
        match runs.last_mut() {
            Some((last, count)) if types::compare::equal(last, value) => *count += 1,
            _ => runs.push((value, 1)),
        }
    }
    let mut large_counts: HashMap<Reference, usize> = HashMap::new();
    large.iter().for_each(|one| *large_counts.entry(*one).or_default() += 1);
    let counts = runs.iter().map(|(_, count)| count).chain(large_counts.values());
    let once = counts.filter(|count| **count == 1).count() as f64;
    let (n, d) = ((present.len() + large.len()) as f64, (runs.len() + large_counts.len()) as f64);
    let total = total_rows as f64 * (1.0 - null_fraction);
    // Estimate the number of distinct values with the Haas–Stokes estimator, as PostgreSQL does.
    // The sample has `n` of the column's `total` non-null values and `d` distinct values, of which
    // `once` occur only once.
    let distinct = if n > 0.0 && n < total { n * d / (n - once + once * n / total) } else { d };
    let distinct_fraction = if total > 0.0 { distinct / total } else { 0.0 };
    let mut by_count: Vec<(&Datum, usize)> =
        runs.iter().copied().filter(|(value, count)| *count > 1 && is_small(value)).collect();
    by_count.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    by_count.truncate(TARGET);
    if runs.len() > TARGET {
        let average = n / d;
        by_count.retain(|(_, count)| *count as f64 > 1.25 * average);
    }
    let mut common: HashMap<usize, ()> = HashMap::new();
    for (value, _) in &by_count {
        common.insert(std::ptr::from_ref(*value).addr(), ());
    }
    let rest: Vec<&Datum> = runs
        .iter()
        .filter(|(value, _)| !common.contains_key(&std::ptr::from_ref(*value).addr()))
        .map(|(value, _)| *value)
        .collect();
    ColumnStatistics {
        attribute,
        null_fraction,
        width: average_width(&present, large),
        distinct: if distinct_fraction > 0.1 { -distinct_fraction.min(1.0) } else { distinct },
        most_common: by_count
            .into_iter()
            .map(|(value, count)| (value.clone(), round_to_real(count as f64 / sampled)))
            .collect(),
        histogram: histogram(&rest, type_oid),
        correlation,
    }
}

/// The correlation of the values with row order, from −1 to 1, estimated from adjacent pairs.
fn order_correlation(values: &[&Datum]) -> f64 {
    let mut sum = 0i64;
    for [one, next] in values.array_windows() {
        sum += types::compare::compare(next, one) as i64;
    }
    if values.len() < 2 { 0.0 } else { sum as f64 / (values.len() - 1) as f64 }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_of(bytes: impl Fn(u64) -> usize) -> SampledRows {
        let mut sample = SampledRows::default();
        for number in 0..100_000 {
            if is_sampled(number, sample.halvings) {
                sample.add(SampledRow {
                    number,
                    bytes: bytes(number),
                    row: Row::default(),
                    skipped: Vec::new(),
                });
            }
            assert!(sample.bytes < SAMPLE_BYTES + sample.largest_bytes);
        }
        sample
    }

    #[test]
    fn sample_of_wide_rows_is_bounded_and_spread() {
        let rows = sample_of(|_| 1 << 20).rows;
        let late = rows.iter().filter(|one| one.number >= 50_000).count();
        assert!(
            rows.len() <= 64 && late >= 8 && rows.len() - late >= 8,
            "{late} of {}",
            rows.len()
        );
    }

    #[test]
    fn holders_return_about_as_many_rows_as_the_sample_keeps() {
        let of =
            |count, value_bytes| survey_of(Totals { count, key_bytes: 0, value_bytes }).halvings;
        assert_eq!([0, 59_999, 60_000, 1_000_000].map(|rows| of(rows, rows * 100)), [0, 0, 1, 5]);
        assert_eq!((of(50_000, 1 << 30), of(3_000, 1 << 30)), (4, 0));
    }

    #[test]
    fn few_huge_rows_do_not_displace_the_others() {
        for huge in [&[0][..], &[1], &[50_000], &[0, 1, 99_999]] {
            let sample = sample_of(|row| if huge.contains(&row) { 2 * SAMPLE_BYTES } else { 100 });
            assert!(sample.rows.len() > 5_000, "{huge:?}: {}", sample.rows.len());
        }
    }

    #[test]
    fn wide_values_count_but_are_not_listed() {
        let text = |text: &str, times| Datum::Text(text.repeat(times).into());
        let values = [("a", 1), ("b", 1), ("c", 5_000), ("c", 5_000), ("€", 5_000)];
        let values = values.map(|(letter, times)| text(letter, times));
        let values: Vec<_> = values.iter().collect();
        for (type_oid, bounds) in [(oid::TEXT, 4), (oid::JSON, 0)] {
            let found = column_statistics((1, type_oid), &values, &[], 5);
            assert_eq!((found.most_common.len(), found.histogram.len()), (0, bounds));
            assert!(found.histogram.iter().all(is_small));
            assert!(found.width > 3_000.0 && found.distinct == -0.8, "{}", found.distinct);
        }
    }

    #[test]
    fn n_distinct_detects_duplicates_in_adjacent_rows() {
        let total = 400_000u64;
        let sampled: Vec<Datum> = (0..total)
            .filter(|row| is_sampled(*row, 3))
            .map(|row| Datum::Int8((row / 4) as i64))
            .collect();
        assert!((45_000..55_000).contains(&sampled.len()), "{}", sampled.len());
        let values: Vec<&Datum> = sampled.iter().collect();
        let distinct = -column_statistics((1, oid::INT8), &values, &[], total).distinct;
        assert!((0.2..0.3).contains(&distinct), "{distinct} of the rows, a quarter is right");
    }
}
