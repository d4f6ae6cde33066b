//! The right rows of a nested loop in the order of one operand. A binary search finds those that satisfy
//! the comparisons with that operand, so a join by a narrow range is not quadratic.

use std::ops::Range;

use types::Datum;

use crate::evaluate::direct::{self, Test};

/// A range is searched if it holds at most one in this many rows. A wider one is quicker to scan.
const ROWS_PER_CANDIDATE: usize = 16;

pub(super) struct SortedOperand {
    /// The values other than NULL, each with the position of its row.
    values: Vec<(Datum, usize)>,
    rows: usize,
}

impl SortedOperand {
    /// Sorts the operand's value for each row. Returns `None` if one is unknown or cannot be compared.
    pub fn new<'a>(operands: impl Iterator<Item = Option<&'a Datum>>) -> Option<SortedOperand> {
        let (mut values, mut rows) = (Vec::<(Datum, usize)>::new(), 0);
        for value in operands {
            let value = value?;
            if !value.is_null() {
                direct::order(value, values.first().map_or(value, |first| &first.0))?;
                values.push((value.clone(), rows));
            }
            rows += 1;
        }
        values.sort_unstable_by(|a, b| types::compare::compare(&a.0, &b.0));
        Some(SortedOperand { values, rows })
    }

    /// The ascending positions of the rows for which `left test operand` may hold for all `bounds`.
    /// Returns `None` if they are many.
    pub fn candidates<'a>(
        &self,
        bounds: impl Iterator<Item = (&'a Datum, Test)>,
    ) -> Option<Vec<usize>> {
        let (mut start, mut end) = (0, self.values.len());
        for range in bounds.filter_map(|(left, test)| self.range(left, test)) {
            (start, end) = (start.max(range.start), end.min(range.end));
        }
        let found = self.values.get(start..end).unwrap_or_default();
        (found.len() * ROWS_PER_CANDIDATE <= self.rows).then(|| {
            let mut positions: Vec<usize> = found.iter().map(|entry| entry.1).collect();
            positions.sort_unstable();
            positions
        })
    }

    fn range(&self, left: &Datum, test: Test) -> Option<Range<usize>> {
        direct::order(left, &self.values.first()?.0)?;
        let count = |test: Test| {
            let holds = |entry: &(Datum, usize)| {
                direct::order(left, &entry.0).is_some_and(|order| test.accepts(order))
            };
            self.values.partition_point(holds)
        };
        match test {
            Test::Greater | Test::GreaterOrEqual => Some(0..count(test)),
            Test::Less | Test::LessOrEqual => Some(count(test.negated())..self.values.len()),
            Test::Equal => Some(count(Test::Greater)..count(Test::GreaterOrEqual)),
            Test::NotEqual => None,
        }
    }
}
