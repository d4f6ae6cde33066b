//! Bitmap scans: find candidate rows in inverted indexes, or by combining several indexes.
//!
//! A *posting list* names the rows that contain one indexed value. It is stored as one key range,
//! in row key order. For AND, the scan reads the shortest list first. If that list has few rows,
//! the scan looks up each of those rows in the other lists instead of reading the other lists in
//! full.
//!
//! Candidate rows are held as their row keys without the table prefix. If these keys exceed the
//! memory budget or the plan's limit, the whole table is scanned instead. That is correct because
//! the scan's condition is rechecked on each row.

use bytes::Bytes;
use functions::inverted::EntryQuery;
use planner::plan::{Bitmap, BitmapSource, IndexRange, Scan};
use protocol::key::{PREFIX_BYTES, prefix, prefix_end};
use protocol::storage::Direction;
use types::SqlResult;

use super::parallel_scan::boxed;
use super::scan::BytePool;
use crate::context::{Context, internal, read_error};
use crate::environment::ReadRequest;
use crate::evaluate::evaluate;
use crate::lookahead::bitmaps::Searches;
use crate::memory::Reservation;
use crate::node::BATCH_ROWS;
use crate::ranges::{KeyRange, index_ranges, whole};
use crate::rows::{RowCodec, entry_bytes, entry_prefix_bytes, split_entry, suffix_of};

/// The estimated memory overhead, in bytes, of each row key that a bitmap scan keeps as a `Bytes`.
const SUFFIX_OVERHEAD_BYTES: usize = 48;

/// A set of rows, as their sorted row keys without the table prefix. `None` means all rows of the
/// table.
type Rows = Option<Vec<Bytes>>;

/// Runs the index lookups of a bitmap scan. Returns the sorted key ranges to read, and the memory
/// reservation that accounts for them. There is one range for each candidate row, or a single range
/// if the whole table must be scanned.
pub(crate) fn bitmap_ranges(
    scan: &Scan,
    bitmap: &Bitmap,
    codec: &RowCodec,
    context: &Context,
) -> SqlResult<(Vec<KeyRange>, Reservation)> {
    let source = &bitmap.source;
    if context.env().reads_other_nodes() {
        let mut searches = Searches::new(codec, context.env());
        searches.add(source, &context.scope());
        searches.prefetch()?;
    }
    let mut reader = Reader {
        scan,
        codec,
        context,
        memory: Reservation::new(context.memory()),
        entries_left: bitmap.entries_max.unwrap_or(usize::MAX),
        has_overflowed: false,
        pool: BytePool::default(),
    };
    let rows = reader.source(source)?;
    let ranges = match rows {
        Some(rows) if !reader.has_overflowed => rows
            .into_iter()
            .map(|suffix| KeyRange::Point(reader.pool.concat(&[&codec.row_prefix(), &suffix])))
            .collect(),
        _ => {
            reader.memory.clear();
            vec![whole(codec, protocol::key::PRIMARY_INDEX)]
        }
    };
    Ok((ranges, reader.memory))
}

struct Reader<'a> {
    scan: &'a Scan,
    codec: &'a RowCodec,
    context: &'a Context,
    memory: Reservation,
    entries_left: usize,
    /// Whether the keys of the candidate rows exceeded the memory budget or the plan's limit. If so,
    /// every row of the table counts as a candidate.
    has_overflowed: bool,
    pool: BytePool,
}

/// The keys of the rows that one index lookup found (a posting list). Unless `complete`, the list
/// holds only the first of these rows.
struct Posting {
    rows: Vec<Bytes>,
    complete: bool,
}

impl Reader<'_> {
    fn source(&mut self, source: &BitmapSource) -> SqlResult<Rows> {
        match source {
            BitmapSource::Index { index, column, class, operator, argument, .. } => {
                let value = evaluate(argument, &[], &self.context.scope())?;
                let query = class.query(operator, &value, self.context.env())?;
                self.query(*index, *column, &query)
            }
            BitmapSource::Ranges { index, ranges, .. } => self.ranges(*index, ranges),
            BitmapSource::And(sources) => {
                let mut found = None;
                for source in sources {
                    let rows = self.source(source)?;
                    found = intersection(found, rows);
                    if found.as_ref().is_some_and(Vec::is_empty) {
                        break;
                    }
                }
                Ok(found)
            }
            BitmapSource::Or(sources) => {
                let mut found = Vec::new();
                for source in sources {
                    match self.source(source)? {
                        Some(rows) => found.extend(rows),
                        None => return Ok(None),
                    }
                }
                Ok(Some(sorted(found)))
            }
        }
    }

    /// Returns the keys of the rows that a B-tree or hash index finds for the range `conditions`.
    fn ranges(&mut self, index: usize, conditions: &[IndexRange]) -> SqlResult<Rows> {
        let index = self.codec.index(index)?;
        let ranges = match conditions.is_empty() {
            true => vec![whole(self.codec, index.number)],
            false => index_ranges(conditions, self.codec, index, &[], &self.context.scope())?,
        };
        let (mut rows, mut points) = (Vec::new(), Vec::new());
        for range in ranges {
            match range {
                _ if self.has_overflowed => return Ok(None),
                KeyRange::Point(key) if index.primary => rows.push(key.slice(PREFIX_BYTES..)),
                KeyRange::Point(key) => points.push(key),
                KeyRange::Range { start, end } => {
                    rows.extend(self.entries((start, end), usize::MAX, index.primary)?.rows);
                }
            }
        }
        for keys in points.chunks(BATCH_ROWS.get()) {
            for value in self.context.multi_get(keys)?.into_iter().flatten() {
                rows.push(self.pool.concat(&[split_entry(&value)?.0]));
            }
        }
        Ok(Some(sorted(rows)))
    }

    fn query(&mut self, index: usize, column: usize, query: &EntryQuery) -> SqlResult<Rows> {
        if self.has_overflowed {
            return Ok(None);
        }
        match query {
            EntryQuery::All => Ok(None),
            EntryQuery::Nothing => Ok(Some(Vec::new())),
            EntryQuery::Entry(entry) => {
                let start = self.key(index, entry_bytes(column, entry)?)?;
                self.posting(start, usize::MAX).map(|posting| Some(posting.rows))
            }
            EntryQuery::Prefix(beginning) => {
                let start = self.key(index, entry_prefix_bytes(column, beginning)?)?;
                Ok(Some(sorted(self.posting(start, usize::MAX)?.rows)))
            }
            EntryQuery::Between(first, last) => {
                let first = self.key(index, entry_bytes(column, first)?)?;
                let last = self.key(index, entry_bytes(column, last)?)?;
                Ok(Some(sorted(self.postings(first, &last, usize::MAX)?.rows)))
            }
            EntryQuery::Or(parts) => {
                let mut found = Vec::new();
                for part in parts {
                    match self.query(index, column, part)? {
                        Some(rows) => found.extend(rows),
                        None => return Ok(None),
                    }
                }
                Ok(Some(sorted(found)))
            }
            EntryQuery::And(parts) => self.all_of(index, column, parts),
            EntryQuery::AtLeast(count, entries) => self.at_least(index, column, *count, entries),
        }
    }

    /// Returns the rows that are in at least `count` of the posting lists of `entries`.
    fn at_least(
        &mut self,
        index: usize,
        column: usize,
        count: usize,
        entries: &[Vec<u8>],
    ) -> SqlResult<Rows> {
        let mut found = Vec::new();
        for entry in entries {
            let start = self.key(index, entry_bytes(column, entry)?)?;
            found.extend(self.posting(start, usize::MAX)?.rows);
            if self.has_overflowed {
                return Ok(None);
            }
        }
        found.sort();
        let rows = found.chunk_by(PartialEq::eq).filter(|copies| copies.len() >= count);
        Ok(Some(rows.map(|copies| copies[0].clone()).collect()))
    }

    fn all_of(&mut self, index: usize, column: usize, parts: &[EntryQuery]) -> SqlResult<Rows> {
        let mut first: Vec<(Bytes, Posting)> = Vec::new();
        let mut others = Vec::new();
        for part in parts {
            match part {
                EntryQuery::Entry(entry) => {
                    let start = self.key(index, entry_bytes(column, entry)?)?;
                    let posting = self.posting(start.clone(), BATCH_ROWS.get())?;
                    if posting.complete && posting.rows.is_empty() {
                        return Ok(Some(Vec::new()));
                    }
                    first.push((start, posting));
                }
                other => others.push(other),
            }
        }
        // Each index lookup has found a list of rows. Intersect the fully read lists before the
        // partly read ones, and shorter lists before longer ones.
        first.sort_by_key(|(_, posting)| (!posting.complete, posting.rows.len()));
        let mut found: Rows = None;
        for (start, posting) in first {
            let rows = match found {
                Some(known) if !posting.complete && known.len() <= BATCH_ROWS.get() => {
                    found = Some(self.among(&start, known)?);
                    continue;
                }
                _ if posting.complete => posting.rows,
                _ => self.posting(start, usize::MAX)?.rows,
            };
            found = intersection(found, Some(rows));
        }
        for part in others {
            if found.as_ref().is_some_and(Vec::is_empty) {
                break;
            }
            let rows = self.query(index, column, part)?;
            found = intersection(found, rows);
        }
        Ok(found)
    }

    /// Returns those of `rows` that have an index entry with the key prefix `start`. Looks up each
    /// row separately instead of reading all such entries.
    fn among(&self, start: &Bytes, rows: Vec<Bytes>) -> SqlResult<Vec<Bytes>> {
        let mut pool = BytePool::default();
        let keys: Vec<Bytes> = rows.iter().map(|suffix| pool.concat(&[start, suffix])).collect();
        let values = self.context.multi_get(&keys)?;
        Ok(rows
            .into_iter()
            .zip(values)
            .filter_map(|(row, value)| value.is_some().then_some(row))
            .collect())
    }

    fn key(&self, index: usize, entry: Vec<u8>) -> SqlResult<Bytes> {
        let number = self.codec.index(index)?.number;
        let mut start = Vec::with_capacity(PREFIX_BYTES + entry.len());
        start.extend_from_slice(&prefix(self.scan.relation.table_id, number));
        start.extend_from_slice(&entry);
        Ok(start.into())
    }

    /// Reads the row keys of the index entries whose keys begin with `start`. May stop after
    /// `wanted` rows.
    fn posting(&mut self, start: Bytes, wanted: usize) -> SqlResult<Posting> {
        self.postings(start.clone(), &start, wanted)
    }

    /// Reads index entries and returns the keys of the rows that they point to. Reading begins at
    /// the key `start`, and ends after the last entry whose key has the prefix `last`. It may stop
    /// early, after `wanted` rows.
    fn postings(&mut self, start: Bytes, last: &[u8], wanted: usize) -> SqlResult<Posting> {
        let end = prefix_end(last).ok_or_else(|| internal("index entry has no upper bound"))?;
        self.entries((start, end.into()), wanted, false)
    }

    /// Reads the row keys found in the key range `start..end`. May stop after `wanted` rows. If
    /// `are_rows`, the range holds the table's rows rather than index entries.
    fn entries(
        &mut self,
        (start, end): (Bytes, Bytes),
        wanted: usize,
        are_rows: bool,
    ) -> SqlResult<Posting> {
        let mut cursor = self.context.scan(ReadRequest {
            start,
            end,
            direction: Direction::Ascending,
            filter: None,
            limit: None,
        })?;
        let mut rows = Vec::new();
        loop {
            self.context.check_interrupts()?;
            let (mut bytes, before) = (0, rows.len());
            let count = self.entries_left.clamp(1, BATCH_ROWS.get());
            let mut add = |key: &[u8], value: &[u8]| -> SqlResult<()> {
                let suffix = if are_rows { suffix_of(key)? } else { split_entry(value)?.0 };
                bytes += suffix.len() + SUFFIX_OVERHEAD_BYTES;
                rows.push(self.pool.concat(&[suffix]));
                Ok(())
            };
            let visited = cursor.visit(count, &mut |key, value| add(key, value).map_err(boxed));
            let more = visited.map_err(read_error)?.more;
            self.memory.grow(bytes);
            self.entries_left = self.entries_left.saturating_sub(rows.len() - before);
            if self.memory.should_spill() || more && self.entries_left == 0 {
                self.has_overflowed = true;
                self.memory.clear();
                return Ok(Posting { rows: Vec::new(), complete: false });
            }
            if !more || rows.len() >= wanted {
                return Ok(Posting { rows, complete: !more });
            }
        }
    }
}

fn sorted(mut rows: Vec<Bytes>) -> Vec<Bytes> {
    rows.sort_unstable();
    rows.dedup();
    rows
}

/// Intersects two sorted lists of row keys. `None` stands for all rows.
fn intersection(left: Rows, right: Rows) -> Rows {
    let (left, right) = match (left, right) {
        (Some(left), Some(right)) => (left, right),
        (one, None) | (None, one) => return one,
    };
    let mut right = right.into_iter().peekable();
    Some(
        left.into_iter()
            .filter(|row| {
                while right.next_if(|other| other < row).is_some() {}
                right.peek() == Some(row)
            })
            .collect(),
    )
}
