//! The hash table of a join's right side. It keeps the values of all rows in one buffer. Rows with equal
//! keys form a linked list, in input order.

use std::borrow::Cow;

use hashbrown::HashTable;
use planner::plan::HashJoin;
use types::{Datum, Row, SqlResult};

use crate::context::{Context, internal};
use crate::keys::{BorrowedKeys, hash_all, plain_columns, same};
use crate::memory::{Reservation, row_bytes};

const END_OF_CHAIN: u32 = u32::MAX;

pub struct Table {
    /// For each row, `computed_keys` keys and then its columns: `stride` values in all.
    values: Vec<Datum>,
    stride: usize,
    /// Zero if all keys are plain columns.
    computed_keys: usize,
    /// The positions of the join keys among the values of a row.
    key_positions: Vec<usize>,
    pub(super) entries: Vec<Entry>,
    /// For each distinct join key, the position of the first row with that key.
    chains: HashTable<u32>,
    pub(super) reservation: Reservation,
}

pub(super) struct Entry {
    /// Zero if the key contains a NULL.
    pub hash: u64,
    /// The position of the next row with the same key, or [`END_OF_CHAIN`].
    next: u32,
    /// In the first row with a key, the position of the last one.
    last: u32,
    pub is_matched: bool,
    /// False if the key contains a NULL.
    pub is_findable: bool,
}

/// The hash of a right row's key, and the key's values unless they are plain columns.
pub(super) type Key = (u64, Row);

impl Table {
    pub(super) fn new(join: &HashJoin, context: &Context) -> Table {
        let columns = plain_columns(&join.right_keys);
        let computed_keys = if columns.is_some() { 0 } else { join.right_keys.len() };
        Table {
            values: Vec::new(),
            stride: 0,
            computed_keys,
            key_positions: columns.unwrap_or_else(|| (0..computed_keys).collect()),
            entries: Vec::new(),
            chains: HashTable::new(),
            reservation: Reservation::new(context.memory()),
        }
    }

    /// Returns `None` if one of the `keys` is NULL.
    pub(super) fn key(&self, keys: BorrowedKeys<'_>) -> Option<Key> {
        if keys.iter().any(|value| value.is_null()) {
            return None;
        }
        let hash = hash_of(&keys);
        Some((hash, keys.into_iter().take(self.computed_keys).map(Cow::into_owned).collect()))
    }

    /// Moves the values of `row` into the table. A row without a key matches nothing.
    pub(super) fn insert(&mut self, key: Option<Key>, row: &mut Row) -> SqlResult<()> {
        let (start, is_findable) = (self.values.len(), key.is_some());
        let (hash, mut computed) = key.unwrap_or_default();
        self.values.append(&mut computed);
        self.values.resize_with(start + self.computed_keys, || Datum::Null);
        self.values.append(row);
        let new = &self.values[start..];
        if self.entries.is_empty() {
            self.stride = new.len();
        } else if new.len() != self.stride {
            return Err(internal("the rows of a hash table differ in width"));
        }
        // The buffers have some unused capacity.
        self.reservation.grow(row_bytes(new) + size_of_val(new) / 2 + 32);
        let number = u32::try_from(self.entries.len()).unwrap_or(END_OF_CHAIN);
        let next = END_OF_CHAIN;
        self.entries.push(Entry { hash, next, last: number, is_matched: false, is_findable });
        if !is_findable {
            return Ok(());
        }
        match self.search(hash, |key| &new[self.key_positions[key]]) {
            Some(first) => {
                let last = std::mem::replace(&mut self.entries[first as usize].last, number);
                self.entries[last as usize].next = number;
            }
            None => {
                let entries = &self.entries;
                self.chains.insert_unique(hash, number, |&first| entries[first as usize].hash);
            }
        }
        Ok(())
    }

    /// Removes all rows, and frees their memory.
    pub(super) fn clear(&mut self) {
        (self.values, self.entries, self.chains) = Default::default();
        self.reservation.clear();
    }

    #[inline]
    fn search<'k>(&self, hash: u64, key: impl Fn(usize) -> &'k Datum) -> Option<u32> {
        let has_key = |&first: &u32| {
            let values = &self.values[first as usize * self.stride..];
            let mut positions = self.key_positions.iter().enumerate();
            self.entries[first as usize].hash == hash
                && positions.all(|(number, at)| same(&values[*at], key(number)))
        };
        self.chains.find(hash, has_key).copied()
    }

    /// Returns the position of the first row with the `keys` of a left row.
    #[inline]
    pub(super) fn find(&self, keys: &BorrowedKeys<'_>) -> Option<u32> {
        if keys.iter().any(|value| value.is_null()) {
            return None;
        }
        self.search(hash_of(keys), |number| &*keys[number])
    }

    /// Returns the position of the next row that has the key of row `position`.
    #[inline]
    pub(super) fn next(&self, position: u32) -> Option<u32> {
        Some(self.entries[position as usize].next).filter(|next| *next != END_OF_CHAIN)
    }

    #[inline]
    pub(super) fn row(&self, position: usize) -> &[Datum] {
        &self.values[position * self.stride..][self.computed_keys..self.stride]
    }

    /// Marks the rows that have the key of row `first` as matched, unless they already are.
    pub(super) fn mark_matched(&mut self, first: u32) {
        let mut next = first;
        while let Some(entry) =
            self.entries.get_mut(next as usize).filter(|entry| !entry.is_matched)
        {
            (entry.is_matched, next) = (true, entry.next);
        }
    }

    /// Returns the first row whose join key, which must have one column, equals `key`.
    #[inline]
    pub(crate) fn first_match(&self, key: &Datum) -> Option<&[Datum]> {
        if key.is_null() {
            return None;
        }
        self.search(hash_all([key]), |_| key).map(|first| self.row(first as usize))
    }

    /// Whether each row has a join key that no other row has.
    pub(crate) fn has_unique_keys(&self) -> bool {
        self.chains.len() == self.entries.len()
    }

    pub(super) fn rows_per_key(&self) -> usize {
        self.entries.len() / self.chains.len().max(1)
    }

    pub(crate) fn rows(&self) -> impl Iterator<Item = &[Datum]> {
        (0..self.entries.len()).map(|position| self.row(position))
    }

    /// Returns the rows that have the `keys` of a left row, in input order.
    pub(crate) fn matches<'a>(
        &'a self,
        keys: &BorrowedKeys<'_>,
    ) -> impl Iterator<Item = &'a [Datum]> + use<'a> {
        std::iter::successors(self.find(keys), |position| self.next(*position))
            .map(|position| self.row(position as usize))
    }
}

pub(super) fn hash_of(keys: &BorrowedKeys<'_>) -> u64 {
    hash_all(keys.iter().map(|value| &**value))
}
