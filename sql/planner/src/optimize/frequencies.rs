//! The values for which an equality is estimated to keep unusually many rows.
//!
//! A cached plan stores them, so that an execution can estimate its own values without the catalog.

use types::Datum;

use super::index_conditions::unwidened;
use super::selectivity::{EQUAL, Estimator, equal_fraction, is_alike};
use crate::catalog_view::ColumnStatistics;
use crate::expression::Expr;

/// A value is common if it has this many times the rows of an unlisted value.
const COMMON_FACTOR: f64 = 2.0;
/// A computed value is common if this many sample rows have it.
const COMMON_SAMPLE_ROWS: usize = 4;

pub(super) struct Frequencies {
    /// The common values, each with its share of the rows.
    pub common: Vec<(Datum, f64)>,
    /// The share of any other value.
    other: f64,
}

impl Frequencies {
    /// The frequencies of a column or an expression. A share up to `least` is never common.
    pub fn of(estimator: &Estimator<'_>, operand: &Expr, least: f64) -> Frequencies {
        let (mut common, other) = if let Some(id) = estimator.compared_column(unwidened(operand)) {
            let as_sort_key =
                crate::sort_keys::operand(operand).map(|_| Datum::Bytea([][..].into()));
            let listed = |column: &ColumnStatistics| {
                let column = estimator.comparable_with(id, column, as_sort_key.as_ref());
                // NULL stands for a value that is not listed.
                let other = equal_fraction(column, estimator.distinct(id), Some(&Datum::Null));
                (column.most_common.clone(), other)
            };
            estimator.column(id, listed).unwrap_or_else(|| (Vec::new(), estimator.equal(id, None)))
        } else if let Some(group) = estimator.expression_group(operand) {
            let listed = group.most_common.iter().map(|one| (one.values[0].clone(), one.fraction));
            (listed.collect(), 0.0)
        } else {
            let sample = estimator.sample_values(operand).unwrap_or_default();
            let with_share = |value: &Datum| {
                let rows = sample.iter().filter(|other| is_alike(value, other)).count();
                let share = rows as f64 / sample.len() as f64;
                (rows >= COMMON_SAMPLE_ROWS).then(|| (value.clone(), share))
            };
            (sample.iter().filter_map(with_share).collect(), EQUAL)
        };
        common
            .retain(|(value, share)| !value.is_null() && *share > least.max(other * COMMON_FACTOR));
        Frequencies { common, other: other.max(1.0 / estimator.rows) }
    }

    pub fn share(&self, value: &Datum) -> f64 {
        self.common
            .iter()
            .find(|known| is_alike(value, &known.0))
            .map_or(self.other, |known| known.1)
    }
}
