//! The rows that TABLESAMPLE selects.

use planner::bind::repeatable_draw;
use types::Datum;

#[test]
fn tablesample_repeatable_keeps_the_requested_fraction_and_depends_on_the_seed() {
    let keep = |seed: f64| {
        let rows = 0..10_000;
        let kept = rows.filter(|row| repeatable_draw(seed, &[Datum::Int4(*row)]) < 0.2);
        kept.collect::<Vec<i32>>()
    };
    let first = keep(1.0);
    assert!((1_800..2_200).contains(&first.len()), "{} of 10,000", first.len());
    assert_eq!(first, keep(1.0));
    assert_ne!(first, keep(2.0));
}
