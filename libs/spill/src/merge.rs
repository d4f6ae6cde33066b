//! The k-way merge of sorted inputs, and the intermediate merge passes that limit how many inputs
//! are read at once.

use std::cmp::Ordering;

use types::{SqlError, SqlResult};

/// A position in a sorted sequence. A cursor starts before the first item. Each implementing type
/// provides its own methods to read the current item, so a merge never copies or moves items.
pub trait Cursor {
    /// Moves to the next item. Returns `false` at the end.
    fn advance(&mut self) -> SqlResult<bool>;
}

/// A stable merge: of two equal items, the one from the earlier cursor comes first.
///
/// Every call must pass the same comparator, which compares the current items of two cursors.
/// The merge reads lazily: a cursor moves past an item only when the next item is requested.
pub struct Merge<C> {
    cursors: Vec<C>,
    /// A binary min-heap of the indexes of the cursors that have a current item.
    heap: Vec<usize>,
    state: State,
}

enum State {
    Unstarted,
    Running,
    /// A cursor failed. Continuing without it would silently lose its items.
    Failed(Box<SqlError>),
}

impl<C: Cursor> Merge<C> {
    pub fn new(cursors: impl IntoIterator<Item = C>) -> Merge<C> {
        Merge { cursors: cursors.into_iter().collect(), heap: Vec::new(), state: State::Unstarted }
    }

    /// Moves to the next item and returns its cursor; `None` at the end. The caller may take the
    /// item out of the cursor once it no longer needs [`Merge::has_tie`]. After an error, every
    /// later call returns that error.
    #[inline]
    pub fn advance(&mut self, compare: impl Fn(&C, &C) -> Ordering) -> SqlResult<Option<&mut C>> {
        let moved = match &self.state {
            State::Running => self.advance_first(&compare),
            State::Unstarted => self.start(&compare),
            State::Failed(error) => return Err(SqlError::clone(error)),
        };
        if let Err(error) = moved {
            self.heap.clear();
            self.state = State::Failed(Box::new(error.clone()));
            return Err(error);
        }
        Ok(self.current_mut())
    }

    /// The cursor that [`Merge::advance`] last returned.
    #[inline]
    pub fn current(&self) -> Option<&C> {
        self.heap.first().map(|&index| &self.cursors[index])
    }

    #[inline]
    pub fn current_mut(&mut self) -> Option<&mut C> {
        self.heap.first().map(|&index| &mut self.cursors[index])
    }

    /// Whether another cursor is at an item equal to the current one. No cursor is advanced.
    #[inline]
    pub fn has_tie(&self, compare: impl Fn(&C, &C) -> Ordering) -> bool {
        let Some(current) = self.current() else { return false };
        // If another item is equal to the current one, one of the two children of the heap's root
        // is equal to it too.
        let mut children = self.heap.iter().skip(1).take(2);
        children.any(|&index| compare(current, &self.cursors[index]).is_eq())
    }

    fn start(&mut self, compare: &impl Fn(&C, &C) -> Ordering) -> SqlResult<()> {
        for (index, cursor) in self.cursors.iter_mut().enumerate() {
            if cursor.advance()? {
                self.heap.push(index);
            }
        }
        for slot in (0..self.heap.len() / 2).rev() {
            self.sift_down(slot, compare);
        }
        self.state = State::Running;
        Ok(())
    }

    #[inline]
    fn advance_first(&mut self, compare: &impl Fn(&C, &C) -> Ordering) -> SqlResult<()> {
        let Some(cursor) = self.current_mut() else { return Ok(()) };
        if !cursor.advance()? {
            self.heap.swap_remove(0);
        }
        self.sift_down(0, compare);
        Ok(())
    }

    #[inline]
    fn sift_down(&mut self, mut slot: usize, compare: &impl Fn(&C, &C) -> Ordering) {
        let (heap, cursors) = (&mut self.heap, &self.cursors);
        let precedes = |left: usize, right: usize| {
            compare(&cursors[left], &cursors[right]).then(left.cmp(&right)).is_lt()
        };
        loop {
            let mut child = 2 * slot + 1;
            if child + 1 < heap.len() && precedes(heap[child + 1], heap[child]) {
                child += 1;
            }
            if child >= heap.len() || !precedes(heap[child], heap[slot]) {
                return;
            }
            heap.swap(slot, child);
            slot = child;
        }
    }
}

/// Merges groups of at most `fan_in` runs, in as many passes as needed, until at most `fan_in`
/// runs remain. Only adjacent runs are merged, so a stable `merge_group` keeps the sort stable.
pub fn reduce_runs<R>(
    mut runs: Vec<R>,
    fan_in: usize,
    mut merge_group: impl FnMut(&[R]) -> SqlResult<R>,
) -> SqlResult<Vec<R>> {
    assert!(fan_in >= 2, "a merge pass must reduce the number of runs");
    while runs.len() > fan_in {
        let mut inputs = std::mem::take(&mut runs).into_iter();
        while inputs.len() > 1 {
            // Each group of input runs is dropped right after it is merged, which frees its disk
            // space early.
            let group: Vec<R> = inputs.by_ref().take(fan_in).collect();
            runs.push(merge_group(&group)?);
        }
        runs.extend(inputs);
    }
    Ok(runs)
}
