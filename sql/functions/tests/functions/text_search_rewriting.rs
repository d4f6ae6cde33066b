//! Rewriting of text search queries.

use types::{Datum, oid};

use crate::support::{call, text};

#[test]
fn ts_rewrite_matches_operands_in_any_order() {
    let rewrite = |query: &str, target: &str, substitute: &str| {
        let arguments = [query, target, substitute].map(Datum::text);
        text(call("ts_rewrite", &[oid::TSQUERY; 3], &arguments))
    };
    assert_eq!(rewrite("'a' & 'b'", "'a'", "'foo' | 'bar'"), "'b' & ( 'foo' | 'bar' )");
    assert_eq!(rewrite("'a' & 'b' & 'c'", "'c' & 'a'", "'x'"), "'b' & 'x'");
    assert_eq!(rewrite("'a' | !'b'", "!'b'", ""), "'a'");
    assert_eq!(rewrite("'a'", "'a'", ""), "");
    assert_eq!(rewrite("'a' & 'b'", "'q'", "'x'"), "'b' & 'a'");
}
