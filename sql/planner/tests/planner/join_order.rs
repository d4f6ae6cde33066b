//! The cost of index lookups in the search for a join order.

use planner::optimize::join_order::{KeyColumn, Lookup, lookup_cost};

fn column(own: Option<f64>, joined: &[(u64, f64)]) -> KeyColumn {
    KeyColumn { own, joined: joined.to_vec() }
}

#[test]
fn index_join_lookup_cost_depends_on_which_index_columns_have_values() {
    // Build a lookup on an index with two columns. Join inputs are written as bit masks. The
    // first index column is equated with a column of input `0b01`, and also with a constant if
    // `own` is `Some`. The second is equated with a column of input `0b10`.
    let lookup = |own| Lookup {
        unique: true,
        primary: true,
        page_load: 0.0,
        columns: vec![column(own, &[(0b01, 0.1)]), column(None, &[(0b10, 0.001)])],
    };
    let point = Some(lookup_cost(true, true, 1.0));
    assert_eq!(lookup(None).cost(0b11, 1_000_000.0, 1.0), point);
    assert_eq!(lookup(Some(0.1)).cost(0b10, 1_000_000.0, 1.0), point);
    // A lookup by only the first index column reads a tenth of the table's rows.
    let tenth = Some(lookup_cost(false, true, 100_000.0));
    assert_eq!(lookup(None).cost(0b01, 1_000_000.0, 1.0), tenth);
    // There is no lookup if the index's first column has no value. There is also none if the
    // index can be searched only by a constant, without a value from another join input.
    assert_eq!(lookup(None).cost(0b10, 1_000_000.0, 1.0), None);
    assert_eq!(lookup(Some(0.1)).cost(0b01, 1_000_000.0, 1.0), None);
}
