//! Merges the cursors of consecutive layers: by key, and within a key from the oldest layer to the
//! newest.

use std::cmp::Ordering;

use protocol::storage::Direction;

use super::{Cursor, Record};
use crate::error::Result;

pub struct Merge {
    cursors: Vec<Cursor>,
    /// The indexes of the cursors that are not exhausted, sorted by their current records.
    order: Vec<usize>,
    direction: Direction,
}

impl Merge {
    /// Creates a merge of `cursors`, which must be ordered from the oldest layer to the newest.
    pub fn new(cursors: Vec<Option<Cursor>>, direction: Direction) -> Merge {
        let merge = Merge {
            cursors: cursors.into_iter().flatten().collect(),
            order: Vec::new(),
            direction,
        };
        let mut order: Vec<usize> = (0..merge.cursors.len()).collect();
        order.sort_by(|left, right| merge.compare(*left, *right));
        Merge { order, ..merge }
    }

    fn compare(&self, left: usize, right: usize) -> Ordering {
        let by_key = self.cursors[left].record().key.cmp(self.cursors[right].record().key);
        match self.direction {
            Direction::Ascending => by_key.then(left.cmp(&right)),
            Direction::Descending => by_key.reverse().then(left.cmp(&right)),
        }
    }

    /// The next record, and a number that identifies its layer.
    pub fn peek(&self) -> Option<(usize, Record<'_>)> {
        self.order.first().map(|first| (*first, self.cursors[*first].record()))
    }

    /// Advances past the record that [`Merge::peek`] returns. After an error the merge is empty.
    pub fn advance(&mut self) -> Result<()> {
        let first = self.order[0];
        if !self.cursors[first].advance().inspect_err(|_| self.order.clear())? {
            self.order.remove(0);
            return Ok(());
        }
        // Move the cursor that just advanced from the front of `order` to its sorted place.
        // Consecutive records mostly come from one layer, so first check with one comparison
        // whether the cursor can stay at the front.
        let precedes = |other: &usize| self.compare(*other, first).is_lt();
        if self.order.get(1).is_some_and(precedes) {
            let passed = self.order[1..].partition_point(precedes);
            self.order[..=passed].rotate_left(1);
        }
        Ok(())
    }

    pub fn bytes_left(&self) -> u64 {
        self.cursors.iter().map(Cursor::bytes_left).sum()
    }
}
