//! Finds the right rows that may satisfy a join's condition for one left row, by binary searches in
//! the sorted operands. An OR needs the rows of all its branches, and an AND those of its narrowest term.

use std::ops::Range;

use smallvec::{SmallVec, smallvec};
use types::Datum;

use super::{Part, ROWS_PER_CANDIDATE, Value};
use crate::evaluate::direct::Test;
use crate::operators::nested_loop::sorted_operand::SortedOperand;

/// Ranges of sorted values, each with the position of its operand.
type Ranges = SmallVec<[(usize, Range<usize>); 4]>;

fn row_count(ranges: &Ranges) -> usize {
    ranges.iter().map(|(_, range)| range.len()).sum()
}

/// Marks the right operands in which a search may narrow the `parts`.
pub(super) fn mark_searched(parts: &[Part], is_searched: &mut [bool]) {
    limits::check();
    for part in parts {
        match part {
            Part::And(parts) | Part::Or(parts) => mark_searched(parts, is_searched),
            Part::Comparison(_, test, right) => is_searched[*right] |= *test != Test::NotEqual,
            Part::Distinct { right, negated, .. } => is_searched[*right] |= *negated,
            Part::Right(right) => is_searched[*right] = true,
            Part::Left(_) | Part::Other => {}
        }
    }
}

pub(super) struct Search<'a> {
    pub left: &'a [Value],
    /// For each right operand, its sorted values if it has them.
    pub sorted: &'a [Option<SortedOperand>],
}

impl Search<'_> {
    /// The ascending positions of those among all `rows` for which the `terms` may hold. Returns `None`
    /// if they are many.
    pub fn candidates(&self, terms: &[Part], rows: usize) -> Option<Vec<usize>> {
        let ranges = self.of_all(terms)?;
        (row_count(&ranges) * ROWS_PER_CANDIDATE <= rows).then(|| {
            let mut positions = Vec::with_capacity(row_count(&ranges));
            for (operand, range) in ranges {
                positions
                    .extend(self.sorted[operand].iter().flat_map(|all| all.rows(range.clone())));
            }
            positions.sort_unstable();
            positions.dedup();
            positions
        })
    }

    fn of_all(&self, parts: &[Part]) -> Option<Ranges> {
        let mut found = SmallVec::<[Ranges; 2]>::new();
        for mut ranges in parts.iter().filter_map(|part| self.of_part(part)) {
            // Two bounds of one operand select the rows between them.
            if let [(operand, range)] = &mut ranges[..]
                && let Some(at) =
                    found.iter().position(|known| matches!(&known[..], [one] if one.0 == *operand))
            {
                let known = &found.swap_remove(at)[0].1;
                *range = range.start.max(known.start)..range.end.min(known.end);
            }
            found.push(ranges);
        }
        found.into_iter().min_by_key(row_count)
    }

    /// Returns `None` if the part may hold for any row.
    fn of_part(&self, part: &Part) -> Option<Ranges> {
        limits::check();
        let search = |left: &Datum, test: Test, right: usize| {
            Some(smallvec![(right, self.sorted[right].as_ref()?.range(left, test)?)])
        };
        match part {
            Part::And(parts) => self.of_all(parts),
            Part::Or(parts) => parts.iter().try_fold(Ranges::new(), |mut all, part| {
                all.extend(self.of_part(part)?);
                Some(all)
            }),
            Part::Left(left) => {
                (!matches!(self.left[*left].as_ref()?, Datum::Bool(true))).then(Ranges::new)
            }
            Part::Right(right) => search(&Datum::Bool(true), Test::Equal, *right),
            Part::Comparison(left, test, right) => {
                search(self.left[*left].as_ref()?, *test, *right)
            }
            Part::Distinct { left, right, negated } => {
                let left = self.left[*left].as_ref().filter(|left| *negated && !left.is_null())?;
                search(left, Test::Equal, *right)
            }
            Part::Other => None,
        }
    }
}
