//! Extended statistics (CREATE STATISTICS): n-distinct, functional dependencies and multi-column
//! MCV lists.
//!
//! Each sampled value is replaced by its rank within its column, and each combination of values by
//! a group number. The groups of n columns are computed from the groups of n − 1 columns and the
//! ranks of one more. NULL counts as an ordinary value. The formulas are PostgreSQL's
//! (`mvdistinct.c`, `dependencies.c`, `mcv.c`).

use std::collections::HashMap;

use catalog::statistics::{CommonCombination, ExtendedStatistics, GroupStatistics};
use catalog::{AttributeNumber, Relation};
use types::{Datum, Row};

use crate::statistics::analyzed::is_small;

/// The statistics target of a column, unless ALTER TABLE … SET STATISTICS overrides it.
const TARGET: i32 = 100;

/// The sampled rows, grouped by their values in a set of columns.
struct Groups {
    /// The group number of each row.
    group: Vec<u32>,
    /// The number of rows in each group.
    sizes: Vec<u32>,
    /// One representative row of each group.
    first: Vec<usize>,
}

impl Groups {
    /// Groups the rows by one column. All NULLs form one group.
    fn of_column(rows: &[&Row], position: usize) -> Groups {
        let value = |row: usize| rows[row].get(position).unwrap_or(&Datum::Null);
        let mut order: Vec<usize> = (0..rows.len()).collect();
        order.sort_by(|a, b| types::compare::compare(value(*a), value(*b)));
        let mut grouped =
            Groups { group: vec![0; rows.len()], sizes: Vec::new(), first: Vec::new() };
        for row in order {
            let is_same = grouped
                .first
                .last()
                .is_some_and(|last| types::compare::compare(value(*last), value(row)).is_eq());
            if !is_same {
                grouped.first.push(row);
                grouped.sizes.push(0);
            }
            let group = grouped.first.len() - 1;
            grouped.group[row] = group as u32;
            grouped.sizes[group] += 1;
        }
        grouped
    }

    fn with(&self, other: &Groups) -> Groups {
        let mut numbers: HashMap<(u32, u32), u32> = HashMap::new();
        let mut grouped = Groups { group: Vec::new(), sizes: Vec::new(), first: Vec::new() };
        for (row, pair) in self.group.iter().copied().zip(other.group.iter().copied()).enumerate() {
            let number = *numbers.entry(pair).or_insert_with(|| {
                grouped.first.push(row);
                grouped.sizes.push(0);
                grouped.first.len() as u32 - 1
            });
            grouped.sizes[number as usize] += 1;
            grouped.group.push(number);
        }
        grouped
    }

    /// Estimates the number of groups in a table of `total` rows, with Haas and Stokes' estimator.
    fn estimated(&self, total: f64) -> f64 {
        let (n, d) = (self.group.len() as f64, self.sizes.len() as f64);
        let once = self.sizes.iter().filter(|size| **size == 1).count() as f64;
        let estimated = n * d / (n - once + once * n / total);
        estimated.clamp(d, total.max(d)).round()
    }

    fn size(&self, row: usize) -> u32 {
        self.sizes[self.group[row] as usize]
    }

    /// The degree of a functional dependency, as in PostgreSQL's extended statistics. `finer`
    /// groups the same rows by one more column. The result is the fraction of rows whose group has
    /// only one value in that column.
    fn dependency_degree(&self, finer: &Groups) -> f64 {
        let rows = self.group.len();
        let whole = (0..rows).filter(|row| self.size(*row) == finer.size(*row)).count();
        whole as f64 / rows as f64
    }
}

/// The MCV list over all columns of the statistics object.
fn most_common(
    rows: &[&Row],
    positions: &[usize],
    groups: &[Groups],
    total: f64,
    target: usize,
) -> Vec<CommonCombination> {
    let n = rows.len() as f64;
    let together = &groups[groups.len() - 1];
    let mut order: Vec<usize> = (0..together.sizes.len()).collect();
    order.sort_by_key(|group| (std::cmp::Reverse(together.sizes[*group]), *group));
    order.truncate(target);
    // Keep only the combinations that occur often enough in the sample for their estimated
    // frequency to have a relative error of at most 20 %.
    let least = n * (total - n) / (total - n + 0.04 * n * (total - 1.0)).max(1.0);
    order.retain(|group| f64::from(together.sizes[*group]) >= least);
    let combination = |group: usize| {
        let row = together.first[group];
        let value = |position: &usize| rows[row].get(*position).cloned().unwrap_or(Datum::Null);
        CommonCombination {
            values: positions.iter().map(value).collect(),
            fraction: f64::from(together.sizes[group]) / n,
            independent: (0..positions.len())
                .map(|place| f64::from(groups[1 << place].size(row)) / n)
                .product(),
        }
    };
    order.into_iter().map(combination).filter(|one| one.values.iter().all(is_small)).collect()
}

/// Computes n-distinct and the MCV list for one expression of a statistics object. `position` is
/// the expression's index in the object. Each of the `rows` holds one sampled value of the
/// expression.
pub fn gather_expression(
    statistics: &ExtendedStatistics,
    position: usize,
    rows: &[&Row],
    total: u64,
) -> GroupStatistics {
    let target = if statistics.target < 0 { TARGET } else { statistics.target };
    let (columns, total) = (vec![-1 - position as AttributeNumber], total as f64);
    let groups = [Groups::of_column(&[], 0), Groups::of_column(rows, 0)];
    GroupStatistics {
        object: statistics.oid,
        distinct: vec![(columns.clone(), groups[1].estimated(total))],
        columns,
        dependencies: Vec::new(),
        most_common: most_common(rows, &[0], &groups, total, target as usize),
    }
}

/// Computes the extended statistics of one CREATE STATISTICS object from the sample `rows` of a
/// table with `total` rows. Returns `None` if the object's statistics target is zero.
pub fn gather(
    statistics: &ExtendedStatistics,
    relation: &Relation,
    rows: &[&Row],
    total: u64,
) -> Option<GroupStatistics> {
    let columns = statistics.columns.iter().filter_map(|n| relation.column_by_number(*n));
    let of_columns = columns.map(|column| column.statistics_target.unwrap_or(TARGET)).max()?;
    let target = if statistics.target < 0 { of_columns } else { statistics.target };
    if target <= 0 || rows.is_empty() || statistics.columns.len() < 2 {
        return None;
    }
    let positions: Vec<usize> =
        statistics.columns.iter().map(|number| *number as usize - 1).collect();
    let total = (total as f64).max(rows.len() as f64);
    // `groups[set]` holds the sampled rows grouped by the columns in the bit set `set`.
    let no_columns =
        Groups { group: vec![0; rows.len()], sizes: vec![rows.len() as u32], first: vec![0] };
    let mut groups = vec![no_columns];
    for set in 1_usize..1 << positions.len() {
        let (lowest, others) = (set.trailing_zeros() as usize, set & (set - 1));
        groups.push(match others {
            0 => Groups::of_column(rows, positions[lowest]),
            _ => groups[others].with(&groups[1 << lowest]),
        });
    }
    let within = |set: usize| (0..positions.len()).filter(move |place| set & (1 << place) != 0);
    let numbers = |set: usize| -> Vec<AttributeNumber> {
        within(set).map(|place| statistics.columns[place]).collect()
    };
    let mut found = GroupStatistics {
        object: statistics.oid,
        columns: statistics.columns.clone(),
        ..GroupStatistics::default()
    };
    for (set, grouped) in groups.iter().enumerate().filter(|(set, _)| set.count_ones() > 1) {
        if statistics.kinds.contains('d') {
            found.distinct.push((numbers(set), grouped.estimated(total)));
        }
        if statistics.kinds.contains('f') {
            for to in within(set) {
                let from = set & !(1 << to);
                let degree = groups[from].dependency_degree(grouped);
                if degree > 0.0 {
                    found.dependencies.push((numbers(from), statistics.columns[to], degree));
                }
            }
        }
    }
    if statistics.kinds.contains('m') {
        found.most_common = most_common(rows, &positions, &groups, total, target as usize);
    }
    Some(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn groups(rows: &[(i32, i32)]) -> (Vec<Groups>, Vec<Row>) {
        let rows: Vec<Row> =
            rows.iter().map(|(a, b)| vec![Datum::Int4(*a), Datum::Int4(*b)]).collect();
        let sample: Vec<&Row> = rows.iter().collect();
        let (first, second) = (Groups::of_column(&sample, 0), Groups::of_column(&sample, 1));
        let together = first.with(&second);
        let no_columns = Groups { group: Vec::new(), sizes: Vec::new(), first: Vec::new() };
        (vec![no_columns, first, second, together], rows)
    }

    #[test]
    fn functional_dependency_degree_is_the_fraction_of_rows_that_satisfy_it() {
        let (groups, _) = groups(&[(1, 10), (1, 10), (2, 10), (3, 20), (3, 21), (4, 20)]);
        let sizes: Vec<usize> = groups.iter().map(|group| group.sizes.len()).collect();
        assert_eq!(sizes, [0, 4, 2 + 1, 5]);
        let near = |found: f64, wanted: f64| assert!((found - wanted).abs() < 1e-9, "{found}");
        // The first column determines the second, except in the two rows that begin with 3.
        near(groups[1].dependency_degree(&groups[3]), 4.0 / 6.0);
        // The second column determines the first only in the row `(3, 21)`.
        near(groups[2].dependency_degree(&groups[3]), 1.0 / 6.0);
    }

    #[test]
    fn mcv_list_has_base_frequencies_and_omits_rare_combinations() {
        let mut pairs = vec![(1, 1); 60];
        pairs.extend(vec![(2, 2); 30]);
        pairs.extend((0..10).map(|i| (100 + i, 1)));
        let (groups, rows) = groups(&pairs);
        let rows: Vec<&Row> = rows.iter().collect();
        // In a sample of 100 out of 10,000 rows, a single occurrence is not significant.
        let found = most_common(&rows, &[0, 1], &groups, 10_000.0, 100);
        let shown: Vec<String> = found
            .iter()
            .map(|one| format!("{:?} {:.2} {:.2}", one.values, one.fraction, one.independent))
            .collect();
        assert_eq!(shown, ["[Int4(1), Int4(1)] 0.60 0.42", "[Int4(2), Int4(2)] 0.30 0.09"]);
        assert_eq!(most_common(&rows, &[0, 1], &groups, 100.0, 100).len(), 12);
        assert_eq!(most_common(&rows, &[0, 1], &groups, 100.0, 5).len(), 5);
    }

    #[test]
    fn n_distinct_equals_the_table_row_count_if_all_sampled_values_differ() {
        let pairs: Vec<(i32, i32)> = (0..100).map(|i| (i, i)).collect();
        let (groups, _) = groups(&pairs);
        assert!((groups[3].estimated(100.0) - 100.0).abs() < 1e-9);
        assert!((groups[3].estimated(5_000.0) - 5_000.0).abs() < 1e-9);
    }
}
