//! Large transactions from a distant region: their steps are in flight together, and may be long in transit.

use tests::Options;
use tests::network::LinkState;
use tests::regions::Regions;
use tests::server::metric;
use tests::wire::values;

const SCHEMA: &str = "create table files (id int primary key, body text)";
/// A busy machine may take longer to build a step than to commit one, so the best attempt counts.
const ATTEMPTS: u32 = 5;

/// Checks: D2
#[test]
fn steps_of_a_distant_large_transaction_overlap_and_all_take_effect() {
    let regions = Regions::apart(&["east", "west", "witness"], Options::default(), SCHEMA);
    let (mut near, mut far) = (regions.session(0, "optimistic"), regions.session(1, "optimistic"));
    let overlapping =
        || metric(&regions.nodes[1], "quorate_txn_overlapping_steps_total").unwrap_or(0.0);
    let mut counts = Vec::new();
    for attempt in 0..ATTEMPTS {
        let (first, last) = (attempt * 3_000 + 1, (attempt + 1) * 3_000);
        // Returns how many steps of `change` have overlapped.
        let mut write = |change: String, body: &str| {
            let before = overlapping();
            far.run(&change);
            let written =
                format!("select count(*) from files where id >= {first} and body = {body}");
            assert_eq!(values(&near.run(&written)), ["3000"], "{change}");
            overlapping() - before
        };
        let body = "repeat(md5(id::text), 64)";
        let ids = format!("generate_series({first}, {last}) id");
        let inserts = write(format!("insert into files select id, {body} from {ids}"), body);
        // These rows are staged whole, and moved to their table after the commit point.
        let body = "repeat(md5((-id)::text), 40)";
        let updates = write(format!("update files set body = {body} where id >= {first}"), body);
        if inserts >= 3.0 && updates >= 1.0 {
            return;
        }
        counts.push((inserts, updates));
    }
    panic!("too few steps of each insert and update have overlapped: {counts:?}");
}

/// The rows need over two seconds for each way, which outlasts a vote and the coordinator's first timeout.
#[test]
fn distant_commit_succeeds_on_a_link_of_limited_bandwidth() {
    let schema =
        "create table documents (id uuid primary key default gen_random_uuid(), body bytea)";
    let regions = Regions::apart(&["east", "west", "south"], Options::adjudicators(2), schema);
    let narrow = LinkState { bytes_per_second: Some(300_000), ..LinkState::HEALTHY };
    for (from, to) in [(0, 1), (1, 0), (1, 2), (2, 1)] {
        regions.network.links.set(from, to, narrow);
    }
    let noise = "select string_agg(sha256((n * 100 + part)::text::bytea), '') from generate_series(1, 32) part";
    for mode in ["optimistic", "locking"] {
        let mut far = regions.session(1, mode);
        far.run("begin");
        far.run(&format!(
            "insert into documents (body) select ({noise}) from generate_series(1, 700) n"
        ));
        far.run("commit");
    }
    let count = regions.session(0, "optimistic").run("select count(*) from documents");
    assert_eq!(values(&count), ["1400"]);
}
