//! Nearest-neighbour search: returns a table's rows by ascending distance from a query vector.
//!
//! The search works in rounds, each of which settles the next few rows:
//!
//! 1. It reads the [nearest lists](lists) of a vector index. Each entry becomes a [candidate](candidates),
//!    with a lower bound on its row's distance.
//! 2. It fetches the rows of the candidates with the least bounds, applies the filter and computes the
//!    exact distances, until no candidate can precede the wanted rows.
//! 3. It reads further lists while too few rows have passed, or the last lists have added wanted rows.
//!
//! The first round is sized for the LIMIT, so the scan's own filter never shortens the result. A later
//! round can find a row that is nearer than one already returned. That row is left out, unless the
//! order is relaxed.
//!
//! When the lists are exhausted, or fetching has become as costly as a sequential scan, the remaining
//! candidates come from [the table](table). This also finds the rows that have no entry.

mod candidates;
mod lists;
mod table;

use std::collections::HashSet;

use bytes::Bytes;
use planner::expression::Expr;
use planner::plan::{Nearest, Scan};
use protocol::key::PREFIX_BYTES;
use types::{Row, SqlResult};

use self::candidates::{Candidate, Candidates, Rank};
use self::lists::ListReader;
use self::table::TableReader;
use super::scan::{Decoder, fetch_rows, remote_columns};
use crate::batch::Batch;
use crate::context::{Context, internal};
use crate::evaluate::evaluate;
use crate::lookahead;
use crate::memory::{Reservation, row_bytes};
use crate::node::BATCH_ROWS;
use crate::rows::RowCodec;

/// A sequential scan reads this many rows in the time that it takes to fetch one.
const FETCH_COST: f64 = 16.0;
/// The search does not turn to the table before it has fetched this many rows.
const FETCHED_MIN: usize = 1_000;
/// Rows that are fetched only because their bounds are loose count this much less.
const LOOSE_ROWS: usize = 4;

enum Source {
    Lists(ListReader),
    Table(TableReader),
}

/// A row that has passed the filter.
struct Found {
    rank: Rank,
    /// How many lists had been read before the one that has its entry.
    list: u32,
    key: Bytes,
    row: Row,
}

pub struct Search {
    /// The call of the distance function, with the query vector as a constant.
    distance: Expr,
    is_relaxed: bool,
    source: Source,
    candidates: Candidates,
    /// The nearest rows that are not yet returned, in order. There are at most `wanted`.
    found: Vec<Found>,
    /// The keys of the rows that were fetched for index entries.
    fetched: HashSet<Bytes>,
    /// The number of those rows that did not pass the filter, or came too late.
    rejected: usize,
    fetched_max: usize,
    /// The number of rows that this round settles.
    wanted: usize,
    returned: usize,
    /// The greatest rank that was returned.
    last: Rank,
    scored: u64,
    memory: Reservation,
}

impl Search {
    /// `expected` is the number of rows that the LIMIT needs, or `usize::MAX` if that is not known.
    pub fn begin(
        scan: &Scan,
        nearest: &Nearest,
        codec: &RowCodec,
        expected: usize,
        context: &Context,
    ) -> SqlResult<Search> {
        // A background job moves entries between the lists, so their ranges do not show the writers.
        context.env().depend_on_table(scan.relation.table_id);
        let mut distance = nearest.distance.clone();
        let Expr::Call(call) = &mut distance else { return Err(internal("a distance is no call")) };
        let query = &mut call.arguments[nearest.query];
        let value = evaluate(query, &[], &context.scope())?;
        let source = match ListReader::open(scan, nearest.probes, codec, &value, context)? {
            Some(lists) => Source::Lists(lists),
            None => Source::Table(TableReader::default()),
        };
        *query = Expr::Constant { value, ty: planner::walk::type_of(query) };
        let expected = if expected == usize::MAX { 1.0 } else { expected as f64 };
        Ok(Search {
            distance,
            is_relaxed: nearest.is_relaxed,
            source,
            candidates: Candidates::default(),
            found: Vec::new(),
            fetched: HashSet::new(),
            rejected: 0,
            fetched_max: FETCHED_MIN.max((nearest.table_rows / FETCH_COST) as usize),
            wanted: (expected * nearest.rows_per_result).max(nearest.rows).max(1.0) as usize,
            returned: 0,
            last: Rank::LEAST,
            scored: 0,
            memory: Reservation::new(context.memory()),
        })
    }

    /// The number of index entries that were scored since the last call.
    pub fn take_scored(&mut self) -> u64 {
        std::mem::take(&mut self.scored)
    }

    /// Runs one round, and returns its rows.
    pub fn next(
        &mut self,
        scan: &Scan,
        codec: &RowCodec,
        context: &Context,
    ) -> SqlResult<Option<Batch>> {
        loop {
            context.check_interrupts()?;
            if matches!(self.source, Source::Lists(_)) && self.prefers_table() {
                self.turn_to_table();
            }
            if matches!(self.source, Source::Table(_)) {
                self.wanted = self.wanted.min(BATCH_ROWS.get());
                self.trim();
            }
            let farthest = self.found.get(self.wanted - 1).map(|found| found.rank);
            let is_before = |rank: Rank| farthest.is_none_or(|farthest| rank < farthest);
            let must_read = match &self.source {
                Source::Lists(lists) => lists.is_unread(),
                Source::Table(table) => table.is_unread(),
            };
            if !must_read && self.candidates.least().is_some_and(is_before) {
                self.fetch(farthest, scan, codec, context)?;
                continue;
            }
            match &mut self.source {
                Source::Lists(lists) => {
                    let numbers = self.found.iter().take_while(|found| found.rank.is_number());
                    let (count, useful) =
                        (numbers.clone().count(), numbers.map(|one| one.list).max());
                    let missing = lists.missing(useful.filter(|_| count == self.wanted));
                    if missing > 0 {
                        let (candidates, memory) = (&mut self.candidates, &mut self.memory);
                        match lists.read(missing, candidates, memory, context)? {
                            Some(entries) => self.scored += entries,
                            None => self.turn_to_table(),
                        }
                    } else if count == 0 {
                        self.turn_to_table();
                    } else {
                        lists.end_round(useful);
                        return Ok(Some(self.take(count)));
                    }
                }
                Source::Table(table) if table.unread_from().is_some_and(is_before) || must_read => {
                    let least = if self.is_relaxed { Rank::LEAST } else { self.last };
                    let is_new =
                        |rank: Rank, key: &[u8]| rank >= least && !self.fetched.contains(key);
                    table.read(scan, &self.distance, &is_new, &mut self.candidates, context)?;
                    self.memory.clear();
                    self.memory.grow(self.candidates.bytes());
                }
                Source::Table(_) if self.found.is_empty() => return Ok(None),
                Source::Table(_) => return Ok(Some(self.take(self.found.len()))),
            }
        }
    }

    fn prefers_table(&self) -> bool {
        self.wanted.saturating_add(self.returned + self.rejected) > self.fetched_max
            || self.fetched.len() > LOOSE_ROWS * self.fetched_max
            || self.memory.should_spill()
    }

    fn turn_to_table(&mut self) {
        self.source = Source::Table(TableReader::default());
        self.candidates.keep_tested();
    }

    /// Fetches a batch of the candidates that may precede `farthest`.
    fn fetch(
        &mut self,
        farthest: Option<Rank>,
        scan: &Scan,
        codec: &RowCodec,
        context: &Context,
    ) -> SqlResult<()> {
        let room = match farthest {
            Some(_) => BATCH_ROWS.get(),
            None => (self.wanted - self.found.len()).max(self.rejected / 2).min(BATCH_ROWS.get()),
        };
        let (mut new, mut tested) = (Vec::new(), Vec::new());
        while new.len() + tested.len() < room
            && let Some(candidate) = self.candidates.pop_before(farthest)
        {
            let key = codec.row_key_from_suffix(self.candidates.suffix(&candidate));
            if candidate.is_tested {
                tested.push((key, candidate));
            } else if self.fetched.insert(key.clone()) {
                self.memory.grow(2 * size_of::<Bytes>() + key.len());
                new.push((key, candidate));
            }
        }
        let before = self.found.len();
        self.add_rows(&new, scan.filter.as_ref(), scan, codec, context)?;
        self.rejected += new.len() - (self.found.len() - before);
        self.add_rows(&tested, None, scan, codec, context)?;
        self.found.sort_by_key(|found| (found.rank, found.list));
        self.trim();
        let added = self.found.iter().skip(before).map(|found| row_bytes(&found.row));
        self.memory.grow(if matches!(self.source, Source::Lists(_)) { added.sum() } else { 0 });
        Ok(())
    }

    /// Adds the rows of `candidates` that pass `filter` to `found`.
    fn add_rows(
        &mut self,
        candidates: &[(Bytes, Candidate)],
        filter: Option<&Expr>,
        scan: &Scan,
        codec: &RowCodec,
        context: &Context,
    ) -> SqlResult<()> {
        if candidates.is_empty() {
            return Ok(());
        }
        let keys: Vec<Bytes> = candidates.iter().map(|(key, _)| key.clone()).collect();
        let values = match &self.source {
            Source::Lists(lists) if lists.has_stale_entries() => {
                context.multi_get_columns(&keys, remote_columns(scan, context.env()))?
            }
            _ => fetch_rows(scan, &keys, context)?.into_iter().map(Some).collect(),
        };
        let rows = candidates.iter().zip(&values);
        let rows: Vec<_> = rows.filter_map(|(one, value)| Some((one, value.as_ref()?))).collect();
        let stored = rows.iter().map(|((key, _), value)| (key, *value));
        if filter.is_some() {
            lookahead::scan_filter(scan, codec, stored.clone(), context)?;
        }
        let (mut batch, mut passed) = (Batch::new(), Vec::new());
        let mut decoder = Decoder::new(scan, codec, filter, context);
        decoder.push_stored(stored, &mut batch, |position| passed.push(rows[position].0))?;
        for (row, (key, candidate)) in batch.into_iter().zip(passed) {
            let rank = Rank::of(&evaluate(&self.distance, &row, &context.scope())?);
            if rank >= self.last || self.is_relaxed {
                self.found.push(Found { rank, list: candidate.list, key: key.clone(), row });
            }
        }
        Ok(())
    }

    /// Turns the rows beyond the wanted ones into candidates again.
    fn trim(&mut self) {
        for found in self.found.drain(self.wanted.min(self.found.len())..) {
            self.candidates.push(found.rank, found.list, true, &found.key[PREFIX_BYTES..]);
        }
    }

    /// Ends a round, and returns the first `count` rows.
    fn take(&mut self, count: usize) -> Batch {
        let mut batch = Batch::new();
        for found in self.found.drain(..count) {
            self.last = self.last.max(found.rank);
            batch.push(found.row);
        }
        self.returned += count;
        self.wanted = self.wanted.max(self.returned);
        batch
    }
}
