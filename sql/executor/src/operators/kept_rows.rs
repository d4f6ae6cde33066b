//! The hash table of a join that keeps it for the whole statement, or fills it on demand in each run.
//!
//! The right input is read only as far as searches need, and at most once. A search returns its
//! matches in input order. If the rows outgrow their memory, the rest of the input is read, and all
//! rows move to a file that is sorted by hash.

use std::borrow::Cow;

use planner::plan::{HashJoin, HashJoinMode};
use protocol::threshold::Threshold;
use types::{Datum, SqlError, SqlResult};

use super::key_filter::KeyBloomFilter;
use super::memo::may_keep;
use super::sort::RowMerge;
use crate::context::{Context, internal};
use crate::keys::{FastMap, HashKey, SortOrder, borrowed_keys, hash_all, same};
use crate::memory::{Reservation, datum_bytes};
use crate::node::Input;
use crate::spill::{SpillFile, SpillReader, SpillWriter};

/// The hash and the offset of every `SAMPLE_ROWS`th row of the file stay in memory.
const SAMPLE_ROWS: Threshold = Threshold::new(16, 1..=4);
/// A sorted run holds at least the share `1 / SMALLEST_RUN_DIVISOR` of the memory budget, which
/// limits the number of files.
const SMALLEST_RUN_DIVISOR: usize = 4;
/// The size of the first batch of an input that is read again in each run.
const FIRST_ROWS: usize = 4;

pub(crate) struct KeptRows {
    /// The right input, until it has been read to its end.
    input: Option<Input>,
    /// For each entry, `width` values: its keys, and then its row.
    values: Vec<Datum>,
    width: usize,
    entries: Vec<Entry>,
    /// The first and the last entry with each hash.
    chains: FastMap<u64, (usize, usize)>,
    reservation: Reservation,
    file: Option<SortedFile>,
    /// The error that has left the rows incomplete. A join above may ignore it and search again.
    error: Option<SqlError>,
    /// The number of times that the join has been started.
    pub runs: usize,
}

struct Entry {
    hash: u64,
    /// The next entry with the same hash.
    next: Option<usize>,
}

/// Records of a hash, the keys and a row. Those with equal hashes are in input order.
struct SortedFile {
    file: SpillFile,
    samples: Vec<(i64, u64)>,
}

/// The position of a search among the entries that have its key's hash.
pub(super) struct Search {
    key: HashKey,
    last: Option<usize>,
    /// The number of entries visited in memory, which are skipped if the search goes on in a file.
    visited: usize,
    reader: Option<SpillReader>,
}

impl Search {
    pub fn new(key: HashKey) -> Search {
        Search { key, last: None, visited: 0, reader: None }
    }

    fn accepts(&self, entry: &[Datum]) -> bool {
        self.key.values.iter().zip(entry).all(|(wanted, value)| same(wanted, value))
    }
}

impl KeptRows {
    pub fn new(join: &HashJoin, context: &Context) -> KeptRows {
        let mut input = Input::new(&join.right);
        if matches!(join.mode, HashJoinMode::OnDemand) {
            input.expect_rows(&join.right, FIRST_ROWS);
        }
        KeptRows {
            input: Some(input),
            values: Vec::new(),
            width: join.right_keys.len() + join.right.columns.len(),
            entries: Vec::new(),
            chains: FastMap::default(),
            reservation: Reservation::new(context.memory()),
            file: None,
            error: None,
            runs: 0,
        }
    }

    /// Returns the next right row that has the search's key.
    pub(super) fn next_match(
        &mut self,
        search: &mut Search,
        join: &HashJoin,
        context: &Context,
    ) -> SqlResult<Option<Cow<'_, [Datum]>>> {
        if let Some(error) = &self.error {
            return Err(error.clone());
        }
        if search.key.has_null() {
            return Ok(None);
        }
        let found = loop {
            if let Some(file) = &self.file {
                return Ok(file.next_match(search)?.map(Cow::Owned));
            }
            if let Some(next) = self.next_entry(search) {
                (search.last, search.visited) = (Some(next), search.visited + 1);
                if search.accepts(self.entry(next)) {
                    break next;
                }
            } else if !self.read_row(join, context).map_err(|error| self.fail(error))? {
                return Ok(None);
            } else if !self.entries.is_empty() && !may_keep(&self.reservation, context) {
                self.spill(join, context).map_err(|error| self.fail(error))?;
            }
        };
        Ok(Some(Cow::Borrowed(&self.entry(found)[join.right_keys.len()..])))
    }

    fn next_entry(&self, search: &Search) -> Option<usize> {
        match search.last {
            Some(last) => self.entries[last].next,
            None => self.chains.get(&search.key.hash).map(|chain| chain.0),
        }
    }

    /// Whether the search can go on only by reading more of the input.
    pub(super) fn must_read(&self, search: &Search) -> bool {
        self.input.is_some() && !search.key.has_null() && self.next_entry(search).is_none()
    }

    /// Whether the input has been read to its end, and no search can find a row.
    pub(super) fn is_empty(&self) -> bool {
        self.error.is_none()
            && self.input.is_none()
            && self.entries.is_empty()
            && self.file.is_none()
    }

    /// A Bloom filter of all keys, if they are in memory and at most `keys_max`.
    pub(super) fn bloom_filter(&self, keys_max: usize) -> Option<KeyBloomFilter> {
        let is_complete = self.error.is_none() && self.input.is_none() && self.file.is_none();
        (is_complete && self.chains.len() <= keys_max)
            .then(|| KeyBloomFilter::new(self.chains.len(), self.chains.keys().copied()))
    }

    /// Ends the input if it turns out to be empty, so that the left side need not be read. Call it before
    /// the first search.
    pub(super) fn peek(&mut self, join: &HashJoin, context: &Context) -> SqlResult<()> {
        let Some(Input { node, .. }) = &mut self.input else { return Ok(()) };
        let is_empty = match matches!(join.mode, HashJoinMode::OnDemand) {
            true => node.is_empty(&join.right, context),
            false => node.is_known_empty(&join.right, join.left.estimate.startup_cost, context),
        };
        if is_empty.map_err(|error| self.fail(error))? {
            self.input = None;
        }
        Ok(())
    }

    fn fail(&mut self, error: SqlError) -> SqlError {
        self.error.insert(error).clone()
    }

    fn entry(&self, number: usize) -> &[Datum] {
        &self.values[number * self.width..][..self.width]
    }

    /// Reads one row of the input, and keeps it unless a key is NULL. Returns `false` at the end.
    fn read_row(&mut self, join: &HashJoin, context: &Context) -> SqlResult<bool> {
        let Some(input) = &mut self.input else { return Ok(false) };
        let Some(row) = input.next_slice(&join.right, context)? else {
            self.input = None;
            return Ok(false);
        };
        let keys = borrowed_keys(&join.right_keys, row, &context.scope())?;
        if keys.iter().any(|value| value.is_null()) {
            return Ok(true);
        }
        let (hash, start) = (hash_all(keys.iter().map(|value| &**value)), self.values.len());
        self.values.extend(keys.into_iter().map(Cow::into_owned));
        self.values.extend_from_slice(row);
        if self.values.len() != start + self.width {
            return Err(internal("a row does not have the columns of its plan"));
        }
        self.reservation.grow(self.values[start..].iter().map(datum_bytes).sum::<usize>() + 64);
        let number = self.entries.len();
        self.entries.push(Entry { hash, next: None });
        let chain = self.chains.entry(hash).or_insert((number, number));
        let last = std::mem::replace(&mut chain.1, number);
        if last != number {
            self.entries[last].next = Some(number);
        }
        Ok(true)
    }

    fn spill(&mut self, join: &HashJoin, context: &Context) -> SqlResult<()> {
        let is_full = |held: &Reservation| {
            held.bytes() > held.spill_limit() / SMALLEST_RUN_DIVISOR && held.should_spill()
        };
        let mut runs = Vec::new();
        while !self.entries.is_empty() {
            runs.push(self.write_run(context)?);
            while !is_full(&self.reservation) && self.read_row(join, context)? {}
        }
        debug_assert!(self.input.is_none(), "the file holds all rows of the input");
        self.file = Some(SortedFile::merge(&runs, context)?);
        Ok(())
    }

    /// Moves the entries to a new file, in the order of their hashes.
    fn write_run(&mut self, context: &Context) -> SqlResult<SpillFile> {
        let mut order: Vec<(i64, usize)> =
            self.entries.iter().map(|entry| entry.hash.cast_signed()).zip(0..).collect();
        order.sort_unstable();
        let (mut writer, mut record) = (SpillWriter::create(context)?, Vec::new());
        for (hash, number) in order {
            record.clear();
            record.push(Datum::Int8(hash));
            record.extend_from_slice(self.entry(number));
            writer.append(&record)?;
        }
        (self.values, self.entries, self.chains) = Default::default();
        self.reservation.clear();
        writer.finish()
    }
}

impl SortedFile {
    fn merge(runs: &[SpillFile], context: &Context) -> SqlResult<SortedFile> {
        let (mut merge, order) = (RowMerge::new(runs, 1), SortOrder::ascending(1));
        let (mut writer, mut samples) = (SpillWriter::create(context)?, Vec::new());
        let mut count = 0usize;
        while let Some((mut record, entry)) = merge.next(&order)? {
            if count.is_multiple_of(SAMPLE_ROWS.get()) {
                context.check_interrupts()?;
                samples.push((hash_of(&record)?, writer.offset()));
            }
            count += 1;
            record.extend(entry);
            writer.append(&record)?;
        }
        Ok(SortedFile { file: writer.finish()?, samples })
    }

    fn next_match(&self, search: &mut Search) -> SqlResult<Option<Vec<Datum>>> {
        let wanted = search.key.hash.cast_signed();
        let mut reader = search.reader.take().unwrap_or_else(|| self.reader(wanted));
        while let Some(mut record) = reader.next_row()? {
            match hash_of(&record)?.cmp(&wanted) {
                std::cmp::Ordering::Greater => break,
                std::cmp::Ordering::Equal if search.visited > 0 => search.visited -= 1,
                std::cmp::Ordering::Equal if search.accepts(&record[1..]) => {
                    search.reader = Some(reader);
                    record.drain(..=search.key.values.len());
                    return Ok(Some(record));
                }
                std::cmp::Ordering::Less | std::cmp::Ordering::Equal => {}
            }
        }
        Ok(None)
    }

    /// Reads the part of the file that may hold `hash`.
    fn reader(&self, hash: i64) -> SpillReader {
        let first = self.samples.partition_point(|sample| sample.0 < hash).saturating_sub(1);
        let after = self.samples.partition_point(|sample| sample.0 <= hash);
        let offset = |at: usize| self.samples.get(at).map_or(u64::MAX, |sample| sample.1);
        self.file.part(offset(first)..offset(after)).reader()
    }
}

fn hash_of(record: &[Datum]) -> SqlResult<i64> {
    match record.first() {
        Some(Datum::Int8(hash)) => Ok(*hash),
        _ => Err(internal("a spilled row has no hash")),
    }
}
