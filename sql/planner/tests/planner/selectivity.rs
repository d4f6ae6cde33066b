//! The selectivity of equality conditions.

use planner::ColumnStatistics;
use planner::optimize::selectivity::equal_fraction;
use types::Datum;

fn column(distinct: f64, most_common: Vec<(Datum, f64)>) -> ColumnStatistics {
    ColumnStatistics {
        attribute: 1,
        null_fraction: 0.2,
        width: 4.0,
        distinct,
        most_common,
        histogram: Vec::new(),
        correlation: 0.0,
    }
}

#[test]
fn selectivity_of_equality_with_a_parameter_is_the_average_frequency() {
    let near = |found: f64, wanted: f64| assert!((found - wanted).abs() < 1e-9, "{found}");
    let four = [1, 2, 3, 4].map(|value| (Datum::Int4(value), 0.2)).to_vec();
    // Test a column whose values are all in the list of most common values.
    let whole = column(4.0, four);
    near(equal_fraction(&whole, 4.0, None), 0.2);
    near(equal_fraction(&whole, 4.0, Some(&Datum::Int4(3))), 0.2);
    near(equal_fraction(&whole, 4.0, Some(&Datum::Int4(9))), 0.0);
    // Test a column that has one most common value, and many other values that the statistics
    // do not list.
    let mixed = column(-0.5, vec![(Datum::Int4(1), 0.3)]);
    near(equal_fraction(&mixed, 500.0, None), 0.8 / 500.0);
    near(equal_fraction(&mixed, 500.0, Some(&Datum::Int4(9))), 0.5 / 499.0);
}
