//! The right rows of a nested loop in the order of one operand. A binary search finds those that satisfy
//! a comparison with that operand, so a join by a narrow range or by an OR of equalities is not quadratic.

use std::ops::Range;

use types::Datum;

use crate::evaluate::direct::{self, Test};

pub(super) struct SortedOperand {
    /// The values other than NULL, each with the position of its row.
    values: Vec<(Datum, usize)>,
}

impl SortedOperand {
    /// Sorts the operand's value for each row. Returns `None` if one is unknown or cannot be compared.
    pub fn new<'a>(operands: impl Iterator<Item = Option<&'a Datum>>) -> Option<SortedOperand> {
        let mut values = Vec::<(Datum, usize)>::new();
        for (row, value) in operands.enumerate() {
            let value = value?;
            if !value.is_null() {
                direct::order(value, values.first().map_or(value, |first| &first.0))?;
                values.push((value.clone(), row));
            }
        }
        values.sort_unstable_by(|a, b| types::compare::compare(&a.0, &b.0));
        Some(SortedOperand { values })
    }

    /// The sorted values for which `left test value` holds. Returns `None` unless they are one range.
    pub fn range(&self, left: &Datum, test: Test) -> Option<Range<usize>> {
        let Some((first, _)) = self.values.first().filter(|_| !left.is_null()) else {
            return Some(0..0);
        };
        direct::order(left, first)?;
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

    /// The positions of the rows that have a range of the sorted values.
    pub fn rows(&self, range: Range<usize>) -> impl Iterator<Item = usize> {
        self.values.get(range).unwrap_or_default().iter().map(|entry| entry.1)
    }
}
