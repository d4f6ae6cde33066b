//! Between regions without a time daemon, the leader's clock is the reference, and follows the leader.

use std::time::Duration;

use tests::regions::Regions;
use tests::server::metric;
use tests::wait::poll_with_backoff;
use tests::wire::values;
use tests::{Options, Server, forming};

const ROUND_TRIP: Duration = Duration::from_millis(100);
const LIMIT: Duration = Duration::from_secs(90);
/// Half of what a node can measure of a distant clock.
const WIDE_MILLIS: f64 = 25.0;

/// Each node reads the writes of the next one until `condition` holds.
fn read_writes_until(regions: &Regions, what: &str, condition: impl Fn() -> bool) {
    let mut sessions = [0, 1, 2].map(|node| regions.session(node, "optimistic"));
    let reached = poll_with_backoff(LIMIT, || {
        for writer in 0..sessions.len() {
            let hits =
                values(&sessions[writer].run("update pages set hits = hits + 1 returning hits"));
            assert_eq!(
                values(&sessions[(writer + 1) % 3].run("select hits from pages")),
                hits,
                "{what}"
            );
        }
        condition().then_some(())
    });
    assert!(reached.is_some(), "{what}: {:#}", forming::status(&regions.nodes[0]));
}

fn has_wide_bounds(server: &Server) -> Vec<bool> {
    let status = forming::status(server);
    let nodes = status["nodes"].as_array().cloned().unwrap_or_default();
    nodes.iter().map(|node| node["clock_bound_ms"].as_f64() > Some(WIDE_MILLIS)).collect()
}

fn start(options: &[&str]) -> Regions {
    let options = Options::adjudicators(1)
        .with(&["--measure-clocks", "--min-election-timeout=3s"])
        .with(options);
    let mut regions = Regions::start(&["east", "west", "south"], &options);
    regions
        .session(0, "optimistic")
        .run("create table pages (hits int); insert into pages values (0)");
    regions.lead_from("east");
    // A running node would remember what it has measured without the delay.
    regions.nodes.iter_mut().for_each(Server::kill);
    regions.spread(ROUND_TRIP);
    std::thread::scope(|threads| {
        regions.nodes.iter_mut().for_each(|node| drop(threads.spawn(|| node.restart())));
    });
    regions
}

/// Checks: L1
#[test]
fn only_the_leader_has_a_narrow_clock_bound_before_and_after_a_transfer() {
    let regions = start(&[]);
    for (region, expected) in [("east", [false, true, true]), ("west", [true, false, true])] {
        regions.lead_from(region);
        read_writes_until(&regions, region, || has_wide_bounds(&regions.nodes[0]) == expected);
    }
}

#[test]
fn without_a_reference_clock_the_lead_covers_the_leaders_uncertainty() {
    let regions = start(&["--disable-shortcuts", "reference_clock"]);
    regions.lead_from("east");
    let lead = || metric(&regions.nodes[0], "quorate_adjudicator_lead_seconds");
    read_writes_until(&regions, "no reference", || {
        has_wide_bounds(&regions.nodes[0]) == [true; 3]
            && lead() > Some(1.4 * ROUND_TRIP.as_secs_f64())
    });
}
