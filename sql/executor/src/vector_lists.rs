//! Approximate indexes on vectors. Each row has an [entry](entries) in the *list* of a centroid that is
//! near its vector, and a search reads the lists whose centroids are nearest to the query.
//!
//! ```text
//! centroid  prefix(table, n) ‖ 0 ‖ list (4 bytes)            → its numbers, 4 bytes each, little-endian
//! entry     prefix(table, n) ‖ 1 ‖ list (4 bytes) ‖ suffix   → the entry
//! ```
//!
//! These centroids are trained when the index is built, and never change. So a row's list depends only
//! on its vector, entries are maintained as in any other index, and writers of different rows do not
//! conflict. This is the inverted file of Sivic and Zisserman (2003), which pgvector calls `ivfflat`.
//!
//! An index without such centroids has all these entries in list 0, the *pending* list. For `hnsw`, a
//! background job moves them into lists of its own: see [`growing`].

pub mod entries;
pub mod growing;

use bytes::Bytes;
use functions::vector_index::VectorClass;
use protocol::key::{PREFIX_BYTES, prefix_end};
use protocol::storage::{Direction, ScanCursor};
use types::{SqlError, SqlResult, sqlstate};
use vectors::kmeans::Sample;
use vectors::points::Points;
use vectors::{Metric, portable};

use crate::context::read_error;
use crate::environment::ReadRequest;

const CENTRE: u8 = 0;
const ENTRY: u8 = 1;
const READ_ROWS: usize = 256;

/// The centroids of a vector index, each with the number of its list.
#[derive(Clone, Debug, PartialEq)]
pub struct Lists {
    metric: Metric,
    centres: Points,
    numbers: Vec<u32>,
}

impl Lists {
    /// No centroids, so that all entries are in list 0.
    pub fn one(class: VectorClass) -> Lists {
        Lists { metric: class.metric, centres: Points::default(), numbers: Vec::new() }
    }

    pub fn metric(&self) -> Metric {
        self.metric
    }

    pub fn count(&self) -> usize {
        self.numbers.len().max(1)
    }

    pub fn is_untrained(&self) -> bool {
        self.numbers.is_empty()
    }

    pub fn bytes(&self) -> usize {
        self.centres.bytes()
    }

    pub fn centres(&self) -> &Points {
        &self.centres
    }

    /// The list that a writer puts `vector` in, which is the same on every machine. Returns `None` if
    /// the metric needs a direction, and the vector has none.
    pub fn list_of(&self, vector: &[f32]) -> Option<u32> {
        let prepared = portable::prepared(self.metric, vector)?;
        if prepared.len() != self.centres.dimensions() {
            return Some(0);
        }
        portable::nearest(self.metric, self.centres.iter(), &prepared).map(|at| self.numbers[at])
    }

    /// The nearest list for each of `points`. Unlike [`Lists::list_of`], it depends on the machine.
    pub fn nearest(&self, points: &Points) -> Vec<u32> {
        self.centres.nearest(points).into_iter().map(|at| self.numbers[at]).collect()
    }

    /// All lists, each after a number that orders it by the distance of its centroid from `point`.
    pub fn distances(&self, point: &[f32]) -> Vec<(f32, u32)> {
        if self.is_untrained() {
            return vec![(f32::NEG_INFINITY, 0)];
        }
        let distances = self.centres.distances(self.metric, point);
        distances.into_iter().zip(self.numbers.iter().copied()).collect()
    }

    /// `list`, followed by up to `count` others by the distance of their centroids from its own.
    #[must_use]
    pub fn around(&self, list: u32, count: usize) -> Lists {
        let mut near = Lists { centres: self.centres.emptied(), numbers: Vec::new(), ..*self };
        let Some(own) = self.position(list) else { return near };
        let mut distances = self.centres.distances(Metric::Euclidean, self.centres.get(own));
        distances[own] = f32::NEG_INFINITY;
        let mut order: Vec<usize> = (0..distances.len()).collect();
        order.sort_unstable_by(|left, right| distances[*left].total_cmp(&distances[*right]));
        for at in order.into_iter().take(1 + count) {
            near.centres.push(self.centres.get(at));
            near.numbers.push(self.numbers[at]);
        }
        near
    }

    pub fn numbers(&self) -> &[u32] {
        &self.numbers
    }

    fn position(&self, list: u32) -> Option<usize> {
        self.numbers.iter().position(|number| *number == list)
    }

    /// Adds a list, or moves its centroid.
    pub fn set(&mut self, list: u32, centre: &[f32]) {
        match self.position(list) {
            Some(at) => self.centres.set(at, centre),
            None => {
                self.centres.push(centre);
                self.numbers.push(list);
            }
        }
    }

    pub fn remove(&mut self, list: u32) {
        if let Some(at) = self.position(list) {
            self.centres.remove(at);
            self.numbers.remove(at);
        }
    }

    /// Computes up to `count` centroids. `check` is called often, and can cancel the computation.
    pub fn train(
        metric: Metric,
        sample: Sample,
        count: usize,
        check: &dyn Fn() -> SqlResult<()>,
    ) -> SqlResult<Lists> {
        let mut checked = Ok(());
        let centres = sample.centroids(metric, count, &mut || {
            checked = check();
            checked.is_ok()
        });
        let centres = checked.map(|()| centres.unwrap_or_default())?;
        Ok(Lists { metric, numbers: (0..centres.len() as u32).collect(), centres })
    }

    /// The key of the centroid of `list`, and its value unless there is no such list. `index` is the key
    /// prefix of the lists.
    pub fn row(&self, index: &[u8], list: u32) -> (Bytes, Option<Bytes>) {
        let centre = self.position(list).map(|at| self.centres.get(at));
        (key(index, CENTRE, list), centre.map(centre_value))
    }

    /// The keys and values of all centroids.
    pub fn rows(&self, index: &[u8]) -> Vec<(Bytes, Bytes)> {
        let lists = self.numbers.iter().zip(self.centres.iter());
        lists.map(|(list, centre)| (key(index, CENTRE, *list), centre_value(centre))).collect()
    }

    /// Reads the centroids that [`Lists::rows`] has encoded.
    pub fn read(
        class: VectorClass,
        index: &[u8],
        scan: impl FnOnce(ReadRequest) -> SqlResult<Box<dyn ScanCursor>>,
    ) -> SqlResult<Lists> {
        let mut cursor = scan(request(range_of([index, &[CENTRE]].concat().into())))?;
        let (mut lists, mut more) = (Lists::one(class), true);
        while more {
            let mut rows = Vec::new();
            more = cursor.next_batch(&mut rows, READ_ROWS).map_err(read_error)?;
            for row in rows {
                let numbers = row.value.as_chunks().0.iter().copied().map(f32::from_le_bytes);
                lists.centres.push(&numbers.collect::<Vec<_>>());
                let is_whole = lists.centres.dimensions() * size_of::<f32>() == row.value.len();
                let list = row.key.last_chunk().filter(|_| is_whole);
                let list = list.ok_or_else(|| corrupted("centroids have different dimensions"))?;
                lists.numbers.push(u32::from_be_bytes(*list));
            }
        }
        Ok(lists)
    }
}

fn centre_value(centre: &[f32]) -> Bytes {
    centre.iter().flat_map(|number| number.to_le_bytes()).collect::<Vec<u8>>().into()
}

/// The key prefix of the entries of one list. `index` is the key prefix of the lists.
pub fn list_prefix(index: &[u8], list: u32) -> Bytes {
    key(index, ENTRY, list)
}

pub fn list_range(index: &[u8], list: u32) -> (Bytes, Bytes) {
    range_of(list_prefix(index, list))
}

/// Whether this key of a vector index is neither a centroid nor an entry that writers store.
pub fn is_background_key(key: &[u8]) -> bool {
    key.get(PREFIX_BYTES).is_some_and(|kind| *kind > ENTRY)
}

/// A request to read all of a key range.
pub fn request((start, end): (Bytes, Bytes)) -> ReadRequest {
    ReadRequest { start, end, direction: Direction::Ascending, filter: None, limit: None }
}

fn range_of(start: Bytes) -> (Bytes, Bytes) {
    let end = prefix_end(&start).unwrap_or_default();
    (start, end.into())
}

fn key(index: &[u8], kind: u8, list: u32) -> Bytes {
    [index, &[kind], &list.to_be_bytes()].concat().into()
}

pub fn corrupted(what: &str) -> SqlError {
    SqlError::new(sqlstate::INDEX_CORRUPTED, format!("vector index {what}"))
}
