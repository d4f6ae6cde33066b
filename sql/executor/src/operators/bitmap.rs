//! Bitmap scans: find candidate rows in inverted indexes, or by combining several indexes.
//!
//! A *posting list* names the rows that contain one indexed value. It is stored as one key range,
//! in row key order. For AND, the scan begins with the short lists. If they leave few rows,
//! the scan looks up each of those rows in the other lists instead of reading the other lists in
//! full.
//!
//! Candidate rows are held as their row keys without the table prefix. If these keys exceed the
//! memory budget or the plan's limit, the whole table is scanned instead. That is correct because
//! the scan's condition is then rechecked on each row. Only an exact search needs no recheck.

mod row_keys;

use bytes::Bytes;
use functions::inverted::EntryQuery;
use planner::plan::{Bitmap, BitmapSource, IndexRange, Scan};
use protocol::key::{PREFIX_BYTES, prefix, prefix_end};
use protocol::storage::{Direction, ScanCursor};
use protocol::threshold::Threshold;
use types::SqlResult;

use self::row_keys::RowKeys;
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
/// Looking up this many rows in a posting list costs no more than reading its first batch.
const FEW_ROWS: Threshold = Threshold::new(16, 1..=4);
/// One lookup in a posting list costs as much as reading this many of its entries.
const ENTRIES_PER_LOOKUP: usize = 6;

/// A set of rows, as their sorted row keys without the table prefix. `None` means all rows of the
/// table.
type Rows = Option<RowKeys>;

/// The rows that a bitmap scan reads.
pub(crate) struct Candidates {
    /// One range for each row, in order, or a single range if the whole table must be scanned.
    pub ranges: Vec<KeyRange>,
    pub memory: Reservation,
    /// Whether all of these rows are known to pass the scan's filter.
    pub pass_filter: bool,
}

/// Runs the index lookups of a bitmap scan.
pub(crate) fn bitmap_ranges(
    scan: &Scan,
    bitmap: &Bitmap,
    codec: &RowCodec,
    context: &Context,
) -> SqlResult<Candidates> {
    let source = &bitmap.source;
    if context.env().reads_remotely() {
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
        is_exact: bitmap.rest.is_none() && matches!(source, BitmapSource::Index { .. }),
    };
    let rows = reader.source(source)?.filter(|_| !reader.has_overflowed);
    let pass_filter = reader.is_exact && rows.is_some();
    let (mut pool, prefix) = (BytePool::default(), codec.row_prefix());
    let ranges = match rows {
        Some(rows) => {
            rows.iter().map(|key| KeyRange::Point(pool.concat(&[&prefix, key]))).collect()
        }
        None => {
            reader.memory.clear();
            vec![whole(codec, protocol::key::PRIMARY_INDEX)]
        }
    };
    Ok(Candidates { ranges, memory: reader.memory, pass_filter })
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
    /// Whether the scan's only condition is one search, which finds no false positives.
    is_exact: bool,
}

/// The rows of a range of index entries, as far as they have been read.
struct Posting {
    rows: RowKeys,
    /// `None` once all rows have been read.
    unread: Option<Box<dyn ScanCursor>>,
    /// Whether the range holds the table's rows rather than index entries.
    are_rows: bool,
}

impl Reader<'_> {
    fn source(&mut self, source: &BitmapSource) -> SqlResult<Rows> {
        match source {
            BitmapSource::Index { index, column, class, operator, argument, .. } => {
                let value = evaluate(argument, &[], &self.context.scope())?;
                let query = class.query(operator, &value, self.context.env())?;
                self.is_exact = self.is_exact && class.is_exact(operator, &value);
                self.query(*index, *column, &query)
            }
            BitmapSource::Ranges { index, ranges, .. } => self.ranges(*index, ranges),
            BitmapSource::And(sources) => {
                let mut found = None;
                for source in sources {
                    let rows = self.source(source)?;
                    found = intersection(found, rows);
                    if found.as_ref().is_some_and(RowKeys::is_empty) {
                        break;
                    }
                }
                Ok(found)
            }
            BitmapSource::Or(sources) => {
                let mut found = RowKeys::default();
                for source in sources {
                    match self.source(source)? {
                        Some(rows) => found.append(&rows),
                        None => return Ok(None),
                    }
                }
                Ok(Some(found.sorted()))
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
        let (mut rows, mut points) = (RowKeys::default(), Vec::new());
        for range in ranges {
            match range {
                _ if self.has_overflowed => return Ok(None),
                KeyRange::Point(key) if index.primary => rows.push(&key[PREFIX_BYTES..]),
                KeyRange::Point(key) => points.push(key),
                KeyRange::Range { start, end } => {
                    rows.append(&self.read_all(self.open(start, end, index.primary)?)?);
                }
            }
        }
        for keys in points.chunks(BATCH_ROWS.get()) {
            for value in self.context.multi_get(keys)?.into_iter().flatten() {
                rows.push(split_entry(&value)?.0);
            }
        }
        Ok(Some(rows.sorted()))
    }

    fn query(&mut self, index: usize, column: usize, query: &EntryQuery) -> SqlResult<Rows> {
        if self.has_overflowed {
            return Ok(None);
        }
        match query {
            EntryQuery::All => Ok(None),
            EntryQuery::Nothing => Ok(Some(RowKeys::default())),
            EntryQuery::Entry(entry) => {
                let start = self.key(index, entry_bytes(column, entry)?)?;
                self.read_all(self.postings(&start, &start)?).map(Some)
            }
            EntryQuery::Prefix(beginning) => {
                let start = self.key(index, entry_prefix_bytes(column, beginning)?)?;
                Ok(Some(self.read_all(self.postings(&start, &start)?)?.sorted()))
            }
            EntryQuery::Between(first, last) => {
                let first = self.key(index, entry_bytes(column, first)?)?;
                let last = self.key(index, entry_bytes(column, last)?)?;
                Ok(Some(self.read_all(self.postings(&first, &last)?)?.sorted()))
            }
            EntryQuery::Or(parts) => {
                let mut found = RowKeys::default();
                for part in parts {
                    match self.query(index, column, part)? {
                        Some(rows) => found.append(&rows),
                        None => return Ok(None),
                    }
                }
                Ok(Some(found.sorted()))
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
        let mut found = RowKeys::default();
        for entry in entries {
            let start = self.key(index, entry_bytes(column, entry)?)?;
            found.append(&self.read_all(self.postings(&start, &start)?)?);
            if self.has_overflowed {
                return Ok(None);
            }
        }
        Ok(Some(found.occurring(count)))
    }

    fn all_of(&mut self, index: usize, column: usize, parts: &[EntryQuery]) -> SqlResult<Rows> {
        // The first batches of lists on other nodes have been prefetched.
        let few = if self.context.env().reads_remotely() { 0 } else { FEW_ROWS.get() };
        let (mut found, mut long, mut others): (Rows, _, _) = (None, Vec::new(), Vec::new());
        for part in parts {
            let EntryQuery::Entry(entry) = part else {
                others.push(part);
                continue;
            };
            let start = self.key(index, entry_bytes(column, entry)?)?;
            if let Some(known) = found.as_ref().filter(|known| known.len() <= few) {
                found = Some(self.among(&start, known)?);
                continue;
            }
            let mut posting = self.postings(&start, &start)?;
            self.read(&mut posting, BATCH_ROWS.get())?;
            match posting.unread {
                Some(_) => long.push((start, posting)),
                None => found = intersection(found, Some(posting.rows)),
            }
        }
        // The list whose first batch reaches furthest is probably the shortest.
        long.sort_by(|left, right| right.1.rows.last().cmp(&left.1.rows.last()));
        for (start, posting) in long {
            found = Some(match found {
                Some(known) => self.narrow(&known, &start, posting)?,
                None => self.read_all(posting)?,
            });
        }
        for part in others {
            if found.as_ref().is_some_and(RowKeys::is_empty) {
                break;
            }
            let rows = self.query(index, column, part)?;
            found = intersection(found, rows);
        }
        Ok(found)
    }

    /// Returns those of `rows` that are in a partly read posting list, which has the key prefix
    /// `start`. Reads on until it costs less to look up the remaining rows.
    fn narrow(
        &mut self,
        rows: &RowKeys,
        start: &Bytes,
        mut posting: Posting,
    ) -> SqlResult<RowKeys> {
        let (mut found, mut undecided) = (RowKeys::default(), rows.iter().peekable());
        loop {
            let (batch, before) = (std::mem::take(&mut posting.rows), undecided.len());
            found.add_shared(&batch, &mut undecided);
            let left = undecided.len();
            if left == 0 || posting.unread.is_none() {
                return Ok(found);
            }
            let is_long = batch.len() > (before - left) * ENTRIES_PER_LOOKUP;
            if left <= BATCH_ROWS.get() && (is_long || self.context.env().reads_remotely()) {
                found.append(&self.among(start, &undecided.collect::<RowKeys>())?);
                return Ok(found);
            }
            self.read(&mut posting, BATCH_ROWS.get())?;
        }
    }

    /// Returns those of `rows` that have an index entry with the key prefix `start`. Looks up each
    /// row separately instead of reading all such entries.
    fn among(&self, start: &Bytes, rows: &RowKeys) -> SqlResult<RowKeys> {
        if rows.is_empty() {
            return Ok(RowKeys::default());
        }
        let mut pool = BytePool::default();
        let keys: Vec<Bytes> = rows.iter().map(|suffix| pool.concat(&[start, suffix])).collect();
        let mut probed = rows.iter().map(|suffix| self.codec.row_key_from_suffix(suffix));
        self.context.env().depend_on_rows(&mut probed);
        let values = self.context.multi_get(&keys)?;
        Ok(rows.iter().zip(values).filter_map(|(row, value)| value.and(Some(row))).collect())
    }

    fn key(&self, index: usize, entry: Vec<u8>) -> SqlResult<Bytes> {
        let number = self.codec.index(index)?.number;
        let mut start = Vec::with_capacity(PREFIX_BYTES + entry.len());
        start.extend_from_slice(&prefix(self.scan.relation.table_id, number));
        start.extend_from_slice(&entry);
        Ok(start.into())
    }

    /// Opens the index entries from the key `start` to the last one whose key has the prefix `last`.
    fn postings(&self, start: &Bytes, last: &[u8]) -> SqlResult<Posting> {
        let end = prefix_end(last).ok_or_else(|| internal("index entry has no upper bound"))?;
        self.open(start.clone(), end.into(), false)
    }

    fn open(&self, start: Bytes, end: Bytes, are_rows: bool) -> SqlResult<Posting> {
        let direction = Direction::Ascending;
        let request = ReadRequest { start, end, direction, filter: None, limit: None };
        Ok(Posting {
            rows: RowKeys::default(),
            unread: Some(self.context.scan(request)?),
            are_rows,
        })
    }

    fn read_all(&mut self, mut posting: Posting) -> SqlResult<RowKeys> {
        self.read(&mut posting, usize::MAX).map(|()| posting.rows)
    }

    /// Reads until the list has `wanted` rows, or ends. An overflow leaves it empty.
    fn read(&mut self, posting: &mut Posting, wanted: usize) -> SqlResult<()> {
        let Posting { rows, unread, are_rows } = posting;
        while let Some(cursor) = unread.as_mut().filter(|_| rows.len() < wanted) {
            self.context.check_interrupts()?;
            let (mut bytes, before) = (0, rows.len());
            let count = self.entries_left.clamp(1, BATCH_ROWS.get());
            let mut add = |key: &[u8], value: &[u8]| -> SqlResult<()> {
                let suffix = if *are_rows { suffix_of(key)? } else { split_entry(value)?.0 };
                bytes += suffix.len() + SUFFIX_OVERHEAD_BYTES;
                rows.push(suffix);
                Ok(())
            };
            let visited = cursor.visit(count, &mut |key, value| add(key, value).map_err(boxed));
            let more = visited.map_err(read_error)?.more;
            self.memory.grow(bytes);
            self.entries_left = self.entries_left.saturating_sub(rows.len() - before);
            if self.memory.should_spill() || more && self.entries_left == 0 {
                self.has_overflowed = true;
                self.memory.clear();
                (*rows, *unread) = (RowKeys::default(), None);
            } else if !more {
                *unread = None;
            }
        }
        Ok(())
    }
}

/// Intersects two sorted lists of row keys. `None` stands for all rows.
fn intersection(left: Rows, right: Rows) -> Rows {
    match (left, right) {
        (Some(left), Some(right)) => Some(left.intersection(&right)),
        (one, None) | (None, one) => one,
    }
}
