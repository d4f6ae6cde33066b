//! Large transactions from a distant region, whose steps are in flight together.

use tests::Options;
use tests::regions::Regions;
use tests::server::metric;
use tests::wire::values;

const SCHEMA: &str = "create table files (id int primary key, body text)";

/// Checks: D2
#[test]
fn steps_of_a_distant_large_transaction_overlap_and_all_take_effect() {
    let regions = Regions::apart(&["east", "west", "witness"], Options::default(), SCHEMA);
    let (mut near, mut far) = (regions.session(0, "optimistic"), regions.session(1, "optimistic"));
    let overlapping = || metric(&regions.nodes[1], "quorate_txn_overlapping_steps_total");
    far.run("insert into files select i, repeat(md5(i::text), 64) from generate_series(1, 3000) i");
    let inserted = "select count(*) from files where body = repeat(md5(id::text), 64)";
    assert_eq!(values(&near.run(inserted)), ["3000"]);
    let after_insert = overlapping().expect("steps have overlapped");
    assert!(after_insert >= 3.0, "{after_insert} of twelve steps have overlapped");

    // These rows are staged whole, and moved to their table after the commit point.
    far.run("update files set body = repeat(md5((-id)::text), 40)");
    let updated = "select count(*) from files where body = repeat(md5((-id)::text), 40)";
    assert_eq!(values(&near.run(updated)), ["3000"]);
    assert!(overlapping().is_some_and(|count| count > after_insert));
}
