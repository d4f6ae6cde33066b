//! Reads the lists of a vector index, nearest first, and decides how many a search needs.

use bytes::Bytes;
use catalog::VectorLayout;
use functions::vector_index::as_vector;
use planner::plan::{Probes, Scan};
use protocol::key::prefix;
use protocol::pushdown::RangeReads;
use protocol::storage::Direction;
use types::{Datum, SqlResult};
use vectors::codes::{Prepared, point};

use super::candidates::{Candidates, Rank};
use crate::context::{Context, internal, read_error};
use crate::memory::Reservation;
use crate::operators::parallel_scan::boxed;
use crate::rows::RowCodec;
use crate::vector_lists::entries::Entry;
use crate::vector_lists::growing::lists_prefix;
use crate::vector_lists::{Lists, list_range, request};

/// The number of stored values that are scored between two checks of interrupts and memory.
const READ_VALUES: usize = 1_024;

pub struct ListReader {
    query: Prepared,
    /// The key prefix of each set of lists: the writers', and those of the background job.
    prefixes: Vec<Vec<u8>>,
    /// Each list's distance, set and number, in ascending order.
    lists: Vec<(f32, usize, u32)>,
    /// The number of lists that were read, and that are read in any case.
    read: usize,
    least: usize,
    /// The number of lists that must be read after the last one that had a wanted row.
    patience: usize,
    /// Whether `patience` applies. In the first round, only a growing index adapts to the data.
    is_adaptive: bool,
    /// The last list that had a row that was returned.
    useful: u32,
}

impl ListReader {
    /// Returns `None` if the distances from `query` are not numbers.
    pub fn open(
        scan: &Scan,
        probes: Probes,
        codec: &RowCodec,
        query: &Datum,
        context: &Context,
    ) -> SqlResult<Option<ListReader>> {
        let position = scan.index.ok_or_else(|| internal("index search has no index"))?;
        let index = codec.index(position)?;
        let (class, layout) = index.vector.ok_or_else(|| internal("not a vector index"))?;
        let query = as_vector(query).and_then(|vector| Prepared::new(class.metric, vector));
        let Some(query) = query else { return Ok(None) };
        let point = point(class.metric, &query.code());
        let mut prefixes: Vec<Vec<u8>> = Vec::new();
        let mut lists: Vec<(f32, usize, u32)> = Vec::new();
        let mut add = |prefix: &[u8], set: &Lists| {
            let distances = set.distances(&point).into_iter();
            lists.extend(distances.map(|(distance, list)| (distance, prefixes.len(), list)));
            prefixes.push(prefix.to_vec());
        };
        let start = prefix(codec.relation().table_id, index.number);
        match layout {
            VectorLayout::Growing => {
                add(&start, &Lists::one(class));
                add(&lists_prefix(&start), &*context.env().growing_lists(codec, position)?);
            }
            VectorLayout::Fixed => add(&start, &*context.env().vector_lists(codec, position)?),
            VectorLayout::KeysOnly => return Err(internal("the vector index cannot be searched")),
        }
        // The pending list is first, whatever the other distances are.
        lists.sort_unstable_by_key(|one| (one.1 > 0, Rank::of_number(one.0.into())));
        let (patience, is_adaptive) =
            (probes.patience(lists.len()), layout == VectorLayout::Growing);
        let least = probes.least(lists.len());
        let (read, useful) = (0, 0);
        Ok(Some(ListReader { query, prefixes, lists, read, least, patience, is_adaptive, useful }))
    }

    pub fn is_unread(&self) -> bool {
        self.read == 0
    }

    /// Whether the row of an entry may be gone.
    pub fn has_stale_entries(&self) -> bool {
        self.prefixes.len() > 1
    }

    /// The number of lists to read next. `useful` is the last list that has one of the wanted rows, or
    /// `None` if too few rows were found.
    pub fn missing(&self, useful: Option<u32>) -> usize {
        let needed = match useful {
            None => self.read + 1 + self.read / 4,
            Some(list) if self.is_adaptive => list.max(self.useful) as usize + 1 + self.patience,
            Some(_) => 0,
        };
        needed.max(self.least).min(self.lists.len()).saturating_sub(self.read)
    }

    pub fn end_round(&mut self, useful: Option<u32>) {
        self.useful = self.useful.max(useful.unwrap_or(0));
        self.is_adaptive = true;
    }

    /// Adds the entries of the next `count` lists to `candidates`, and returns their number. Returns
    /// `None` if memory is short.
    pub fn read(
        &mut self,
        count: usize,
        candidates: &mut Candidates,
        memory: &mut Reservation,
        context: &Context,
    ) -> SqlResult<Option<u64>> {
        let next = self.lists[self.read..][..count].iter();
        let ranges: Vec<(Bytes, Bytes)> =
            next.map(|(_, set, list)| list_range(&self.prefixes[*set], *list)).collect();
        if context.env().reads_remotely() {
            let (ranges, direction) = (ranges.clone(), Direction::Ascending);
            context.env().prefetch_ranges(RangeReads {
                ranges,
                direction,
                limit: None,
                then_reads: None,
            })?;
        }
        let mut scored = 0;
        for range in ranges {
            let (mut cursor, mut more) = (context.scan(request(range))?, true);
            while more {
                context.check_interrupts()?;
                let bytes = candidates.bytes();
                let visited = cursor.visit(READ_VALUES, &mut |_, mut value| {
                    while !value.is_empty() {
                        let entry = Entry::take(&mut value).map_err(boxed)?;
                        let bound = Rank::of_number(self.query.lower_bound(entry.code));
                        candidates.push(bound, self.read as u32, false, entry.suffix);
                        scored += 1;
                    }
                    Ok(())
                });
                more = visited.map_err(read_error)?.more;
                memory.grow(candidates.bytes() - bytes);
                if memory.should_spill() {
                    return Ok(None);
                }
            }
            self.read += 1;
        }
        Ok(Some(scored))
    }
}
