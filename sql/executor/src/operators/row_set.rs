//! A set of rows for `IN (SELECT …)`. The set is normally a hash table in memory. If that table
//! would exceed the memory budget, the set becomes a list on disk, sorted by hash.

use types::{Datum, Row, SqlResult};

use super::paged::{Paged, PagedBuilder};
use super::sort::{RowMerge, write_run};
use crate::context::Context;
use crate::keys::{HashKey, KeySet, SortOrder};
use crate::memory::{Reservation, row_bytes};
use crate::spill::SpillFile;

/// A spilled set is a sorted list of rows on disk. The hash of every `SAMPLE_ROWS`th row stays in
/// memory, as a sparse index into that list.
const SAMPLE_ROWS: usize = 32;
/// The set spills to disk only once its size reaches the memory budget divided by this number. A
/// smaller set stays in memory even if other operators have exhausted the budget. This minimum size
/// limits the number of spill files.
const SMALLEST_RUN_DIVISOR: usize = 4;

pub struct RowSetBuilder {
    keys: KeySet,
    reservation: Reservation,
    runs: Vec<SpillFile>,
}

pub enum RowSet {
    Hashed(KeySet, Reservation),
    Sorted { rows: Paged<Row>, samples: Vec<i64> },
}

impl RowSetBuilder {
    pub fn new(context: &Context) -> RowSetBuilder {
        RowSetBuilder {
            keys: KeySet::default(),
            reservation: Reservation::new(context.memory()),
            runs: Vec::new(),
        }
    }

    /// Adds a row to the set. Its values must already be normalized for hashing, which removes the
    /// trailing blanks of `char(n)` values.
    pub fn insert(&mut self, row: Row, context: &Context) -> SqlResult<()> {
        let (bytes, held) = (row_bytes(&row) + 32, &mut self.reservation);
        if self.keys.insert(HashKey::new(row)) {
            held.grow(bytes);
        }
        if held.should_spill() && held.bytes() >= held.spill_limit() / SMALLEST_RUN_DIVISOR {
            self.spill(context)?;
        }
        Ok(())
    }

    /// Whether the key is among the rows that are in memory.
    pub fn holds(&self, key: &HashKey) -> bool {
        self.keys.contains(key)
    }

    fn spill(&mut self, context: &Context) -> SqlResult<()> {
        let keyed = |key: HashKey| (vec![Datum::Int8(key.hash.cast_signed())], key.values);
        let mut rows = std::mem::take(&mut self.keys).into_iter().map(keyed).collect();
        self.runs.push(write_run(&mut rows, &SortOrder::ascending(1), context)?);
        self.reservation.clear();
        Ok(())
    }

    pub fn finish(mut self, context: &Context) -> SqlResult<RowSet> {
        if self.runs.is_empty() {
            return Ok(RowSet::Hashed(self.keys, self.reservation));
        }
        self.spill(context)?;
        let (mut merge, order) = (RowMerge::new(&self.runs, 1), SortOrder::ascending(1));
        let (mut rows, mut samples) = (PagedBuilder::new(context), Vec::new());
        while let Some((hash, mut row)) = merge.next(&order)? {
            row.extend(hash);
            if rows.count().is_multiple_of(SAMPLE_ROWS) {
                samples.push(split_hash(&row).0);
            }
            rows.push(row, context)?;
        }
        Ok(RowSet::Sorted { rows: rows.finish()?, samples })
    }
}

/// Splits a row of the spilled, hash-sorted list into its hash, which is stored as the last value,
/// and its other values.
fn split_hash(row: &[Datum]) -> (i64, &[Datum]) {
    let [values @ .., Datum::Int8(hash)] = row else { unreachable!("appended by `finish`") };
    (*hash, values)
}

impl RowSet {
    pub fn contains(&self, key: &HashKey) -> SqlResult<bool> {
        let (rows, samples) = match self {
            RowSet::Hashed(keys, _) => return Ok(keys.contains(key)),
            RowSet::Sorted { rows, samples } => (rows, samples),
        };
        let wanted = key.hash.cast_signed();
        let first = samples.partition_point(|hash| *hash < wanted).saturating_sub(1) * SAMPLE_ROWS;
        for position in first..rows.count() {
            let row = rows.get(position)?;
            match split_hash(&row) {
                (hash, _) if hash > wanted => break,
                (hash, values) if hash == wanted && HashKey::new(values.to_vec()) == *key => {
                    return Ok(true);
                }
                _ => {}
            }
        }
        Ok(false)
    }

    /// Returns the first `Some` that `visit` returns for a row.
    pub fn find_map<T>(
        &self,
        mut visit: impl FnMut(&[Datum]) -> SqlResult<Option<T>>,
    ) -> SqlResult<Option<T>> {
        match self {
            RowSet::Hashed(keys, _) => keys.iter().find_map(|key| visit(&key.values).transpose()),
            RowSet::Sorted { rows, .. } => (0..rows.count()).find_map(|position| {
                rows.get(position).and_then(|row| visit(split_hash(&row).1)).transpose()
            }),
        }
        .transpose()
    }
}
