//! Nearest-neighbour search in an approximate vector index. The index groups rows into clusters
//! ("lists"), and the search reads the nearest clusters first until it has found enough rows.

use std::collections::{HashSet, VecDeque};

use bytes::Bytes;
use functions::vector_index::VectorClass;
use planner::expression::Expr;
use planner::plan::{Nearest, Scan};
use protocol::key::prefix;
use protocol::storage::{Direction, ScanCursor, StoredRow};
use types::{Datum, SqlResult};

use super::scan::{read_entries, read_points};
use crate::batch::Batch;
use crate::context::{Context, internal, read_error};
use crate::environment::ReadRequest;
use crate::evaluate::evaluate;
use crate::node::BATCH_ROWS;
use crate::rows::{RowCodec, split_entry};
use crate::vector_lists::generations::{State, state_key};
use crate::vector_lists::{Lists, list_range};

pub struct Search {
    /// The key ranges of the vector index's clusters that have not been read yet.
    lists: VecDeque<(Bytes, Bytes)>,
    cursor: Option<Box<dyn ScanCursor>>,
    /// The number of clusters at the front of `lists` that must still be read, even if enough rows
    /// have already been found.
    least: usize,
    /// The number of rows that the search still has to find.
    wanted: u64,
    class: VectorClass,
    /// The position of the vector among the scan's columns.
    column: usize,
    /// The keys of the rows already read, used to skip duplicates. Set only if the index may hold
    /// stale or duplicate entries.
    seen: Option<HashSet<Bytes>>,
}

impl Search {
    /// Starts a nearest-neighbour search in a vector index. Returns `None` if the index cannot be
    /// used because the query vector or the limit is NULL.
    pub fn begin(
        scan: &Scan,
        nearest: &Nearest,
        codec: &RowCodec,
        context: &Context,
    ) -> SqlResult<Option<Search>> {
        let scope = context.scope();
        let count = |expr: &Expr| -> SqlResult<Option<u64>> {
            Ok(match evaluate(expr, &[], &scope)? {
                Datum::Int8(count) => u64::try_from(count).ok(),
                _ => None,
            })
        };
        let limit = count(&nearest.limit)?;
        let offset = match &nearest.offset {
            Some(offset) => count(offset)?.unwrap_or(0),
            None => 0,
        };
        let position = scan.index.ok_or_else(|| internal("index search has no index"))?;
        let index = codec.index(position)?;
        let query = evaluate(&nearest.query, &[], &scope)?;
        let (Some(limit), Some(class), Datum::Vector(vector)) = (limit, index.vector, query) else {
            return Ok(None);
        };
        let mut search = Search {
            lists: VecDeque::new(),
            cursor: None,
            least: 0,
            wanted: limit.saturating_add(offset),
            class,
            column: nearest.column,
            seen: None,
        };
        let start = prefix(codec.relation().table_id, index.number);
        let lists = context.env().vector_lists(codec, position)?;
        search.add_lists(&start, &lists, &vector, nearest);
        if lists.is_untrained()
            && let Some(state) = context.get(&state_key(&start))?
        {
            search.seen = Some(HashSet::new());
            let read = |request| context.scan(request);
            for generation in State::decode(&state)?.generations(class, &start, read)? {
                search.add_lists(&generation.prefix, &generation.lists, &vector, nearest);
            }
        }
        Ok(Some(search))
    }

    /// Adds the clusters ("lists") of a vector index to the queue `self.lists`, nearest to `vector`
    /// first.
    ///
    /// The first `self.least` clusters of the queue are always read. `nearest.effort` determines
    /// how many of the new clusters are added to that part of the queue. The other new clusters go
    /// to the end of the queue, and are read only if too few rows have been found.
    fn add_lists(&mut self, prefix: &[u8], lists: &Lists, vector: &[f32], nearest: &Nearest) {
        let least = nearest.effort.lists(lists.count());
        for (rank, list) in lists.by_distance(vector).into_iter().enumerate() {
            let range = list_range(prefix, list);
            if rank < least {
                self.lists.insert(self.least, range);
                self.least += 1;
            } else {
                self.lists.push_back(range);
            }
        }
    }

    pub fn has_enough(&self) -> bool {
        self.wanted == 0
    }

    /// Whether the row has an entry in the vector index. It has none if its vector is NULL or
    /// cannot be indexed with the index's distance function.
    pub fn is_listed(&self, row: &[Datum]) -> bool {
        matches!(row.get(self.column), Some(Datum::Vector(vector)) if self.class.prepared(vector).is_some())
    }

    /// Fills the empty `batch` with the next rows from the vector index's clusters. Returns `false`
    /// once the required clusters have been read and enough rows have been found, or once no
    /// cluster remains.
    pub fn read_more(
        &mut self,
        scan: &Scan,
        codec: &RowCodec,
        context: &Context,
        batch: &mut Batch,
    ) -> SqlResult<bool> {
        let mut cursor = match self.cursor.take() {
            Some(cursor) => cursor,
            None if self.least == 0 && self.has_enough() => return Ok(false),
            None => {
                let Some((start, end)) = self.lists.pop_front() else { return Ok(false) };
                self.least = self.least.saturating_sub(1);
                let direction = Direction::Ascending;
                context.scan(ReadRequest { start, end, direction, filter: None, limit: None })?
            }
        };
        let mut entries = Vec::new();
        if cursor.next_batch(&mut entries, BATCH_ROWS.get()).map_err(read_error)? {
            self.cursor = Some(cursor);
        }
        match &mut self.seen {
            None => _ = read_entries(scan, codec, &entries, context, batch)?,
            Some(seen) => {
                read_points(scan, codec, true, new_rows(codec, &entries, seen)?, context, batch)?;
                batch.retain(|row| Ok(self.is_listed(row)))?;
            }
        }
        self.wanted = self.wanted.saturating_sub(batch.len() as u64);
        Ok(true)
    }
}

/// Returns the row keys of `entries` that are not yet in `seen`, and adds them to it.
fn new_rows(
    codec: &RowCodec,
    entries: &[StoredRow],
    seen: &mut HashSet<Bytes>,
) -> SqlResult<Vec<Bytes>> {
    let mut keys = Vec::with_capacity(entries.len());
    for entry in entries {
        let key = codec.row_key_from_suffix(split_entry(&entry.value)?.0);
        if seen.insert(key.clone()) {
            keys.push(key);
        }
    }
    Ok(keys)
}
