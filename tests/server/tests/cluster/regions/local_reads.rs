//! Reads are local in every region: on learners, among five voters, and after an idle time. Rows cross
//! to a region once.

use std::thread::sleep;
use std::time::Duration;

use tests::regions::{ROUND_TRIP, Regions};
use tests::server::metric;
use tests::wait::poll_with_backoff;
use tests::wire::values;
use tests::{Options, Server, command, forming};

const SCHEMA: &str = "create table log (line text); create table pages (id int primary key, hits int); \
                      insert into pages values (1, 0)";
const READ: &str = "select hits from pages where id = 1";
const LIMIT: Duration = Duration::from_secs(60);
const EARLY_COMMITS: f64 = 20.0;
/// Longer than a subscription to closed timestamps outlasts a node's last transaction.
const IDLE: Duration = Duration::from_secs(9);

/// A node that learns of commits from the leader's commit index waits half a round trip per read. So
/// every reading node must deliver ahead of that index, and still read the latest commit.
fn assert_commits_arrive_early(regions: &Regions, case: &str) {
    let early = |node: &Server| metric(node, "quorate_journal_early_total").unwrap_or_default();
    let distant = &regions.nodes[1..];
    let mut writer = regions.session(0, "optimistic");
    let mut readers: Vec<_> =
        (1..regions.nodes.len()).map(|node| regions.session(node, "optimistic")).collect();
    let before: Vec<f64> = distant.iter().map(early).collect();
    let risen = || -> Vec<f64> {
        distant.iter().zip(&before).map(|(node, before)| early(node) - before).collect()
    };
    let are_early = poll_with_backoff(LIMIT, || {
        for reader in &mut readers {
            let hits = values(&writer.run("update pages set hits = hits + 1 returning hits"));
            assert_eq!(values(&reader.run(READ)), hits, "{case}");
        }
        risen().iter().all(|count| *count >= EARLY_COMMITS).then_some(())
    });
    assert!(are_early.is_some(), "{case}: {:?}", risen());
}

fn assert_rows_cross_to_the_west_once(regions: &Regions) {
    let forwarded = |node: usize| {
        metric(&regions.nodes[node], "quorate_journal_forwarded_bytes_total").unwrap_or_default()
    };
    let mut writer = regions.session(0, "optimistic");
    let mut readers = [1, 4].map(|node| regions.session(node, "optimistic"));
    let is_forwarded = poll_with_backoff(LIMIT, || {
        let before = forwarded(1) + forwarded(4);
        writer.run("insert into log select md5(g::text) from generate_series(1, 1000) g");
        let count = "select count(distinct line) from log where line <> ''";
        readers.iter_mut().for_each(|reader| assert_eq!(values(&reader.run(count)), ["1000"]));
        (forwarded(1) + forwarded(4) - before > 32_000.0).then_some(())
    });
    assert!(is_forwarded.is_some(), "{:#}", forming::status(&regions.nodes[0]));
    assert_eq!([0, 2, 3].map(forwarded), [0.0; 3], "these nodes are alone in their regions");
}

fn assert_pushes_last_as_long_as_sessions(regions: &Regions) {
    let is_pushing = || metric(&regions.nodes[0], "quorate_adjudicator_lead_seconds") > Some(0.0);
    let mut session = regions.session(3, "optimistic");
    session.run(READ);
    sleep(IDLE);
    assert!(is_pushing(), "a session is connected");
    drop(session);
    assert!(
        poll_with_backoff(LIMIT, || (!is_pushing()).then_some(())).is_some(),
        "no client is left"
    );
}

#[test]
fn reads_are_local_in_every_region_and_rows_cross_to_a_region_once() {
    let names = ["east", "west", "south", "north", "west"];
    // With divided rows, the second node in the west would follow by stream.
    let options = Options::adjudicators(2).with(&["--divide=auto"]);
    let regions = Regions::apart(&names, options, SCHEMA);
    assert_commits_arrive_early(&regions, "three voters");
    assert_rows_cross_to_the_west_once(&regions);
    assert_pushes_last_as_long_as_sessions(&regions);

    regions.spread(Duration::ZERO);
    let arguments = ["cluster", "set", "--journal-replicas", "5"];
    let set = command::run(&regions.nodes[0].data_directory(), &arguments);
    assert_eq!(set.code, Some(0), "{set:?}");
    forming::wait_formed(&regions.nodes[0], 5);
    regions.spread(ROUND_TRIP);
    assert_commits_arrive_early(&regions, "five voters");
}
