//! A hash table of the distinct rows of a plan. It keeps all values in one buffer, so neither a search
//! nor a new row allocates.

use std::borrow::Cow;
use std::hash::Hasher;

use hashbrown::HashTable;
use planner::plan::{OutputColumn, Plan};
use types::{Datum, Text, compare, oid};

use crate::keys::{FastHasher, hash_all, normalize, same};
use crate::memory::row_bytes;

const LONG_TEXT_BYTES: usize = 256;

#[derive(Default)]
pub(super) struct DistinctRows {
    /// The hash and the position of each row.
    positions: HashTable<(u64, usize)>,
    values: Vec<Datum>,
    /// The last long text and its hash. A join or a subquery may put the same one into many rows.
    long_text: Option<(Text, u64)>,
}

impl DistinctRows {
    pub fn len(&self) -> usize {
        self.positions.len()
    }

    /// Returns the hash of a row of `plan`, and the position of an equal row if there is one.
    pub fn find(&mut self, row: &[Datum], plan: &Plan) -> (u64, Option<usize>) {
        let columns = || plan.columns.iter();
        let mut hasher = FastHasher::default();
        for (value, column) in row.iter().zip(columns()) {
            match &*compared(value, column) {
                Datum::Text(text) if text.len() >= LONG_TEXT_BYTES => {
                    hasher.write_u64(self.long_hash(text))
                }
                other => compare::hash(other, &mut hasher),
            }
        }
        let hash = hasher.finish();
        let is_equal = |&(known, position): &(u64, usize)| {
            let mut pairs = row.iter().zip(self.row(position, row.len())).zip(columns());
            known == hash
                && pairs.all(|((a, b), column)| {
                    same(a, b) || same(&compared(a, column), &compared(b, column))
                })
        };
        (hash, self.positions.find(hash, is_equal).map(|found| found.1))
    }

    fn long_hash(&mut self, text: &Text) -> u64 {
        match &self.long_text {
            Some((known, hash)) if known.as_ptr() == text.as_ptr() => *hash,
            _ => self.long_text.insert((text.clone(), hash_all([&Datum::Text(text.clone())]))).1,
        }
    }

    /// Adds a row that [`DistinctRows::find`] has not found.
    pub fn insert(&mut self, hash: u64, row: &[Datum]) {
        self.positions.insert_unique(hash, (hash, self.len()), |known| known.0);
        self.values.extend_from_slice(row);
    }

    /// The row at `position`. All rows have `width` values.
    pub fn row(&self, position: usize, width: usize) -> &[Datum] {
        &self.values[position * width..][..width]
    }

    /// The memory that a row takes in the table, with its share of the unused capacity.
    pub fn bytes_of(row: &[Datum]) -> usize {
        row_bytes(row) + size_of_val(row) / 2 + 16
    }
}

#[inline]
fn compared<'a>(value: &'a Datum, column: &OutputColumn) -> Cow<'a, Datum> {
    match column.ty.oid {
        oid::BPCHAR => Cow::Owned(normalize(value.clone(), oid::BPCHAR)),
        _ => Cow::Borrowed(value),
    }
}
