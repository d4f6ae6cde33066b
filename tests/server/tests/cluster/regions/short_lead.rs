//! A commit from a distant voter takes one round trip. The leader's reads see it at once, and wait for no
//! other write.

use std::time::Duration;

use tests::Options;
use tests::regions::{Regions, assert_round_trips};
use tests::server::metric;
use tests::wait::poll;
use tests::wire::values;

const SCHEMA: &str = "create table t (id int primary key, n int); create index on t (n);
                      insert into t values (1, 0), (2, 0)";
const LIMIT: Duration = Duration::from_secs(60);

/// Checks: L1
#[test]
fn distant_commit_takes_one_round_trip_and_the_leader_waits_only_for_what_it_reads() {
    let regions = Regions::apart(&["east", "west", "south"], Options::adjudicators(2), SCHEMA);
    let waits =
        || metric(&regions.nodes[0], "quorate_pending_write_waits_total").unwrap_or_default();
    let mut far = regions.session(1, "optimistic");
    let (mut near, mut locking) = (regions.session(0, "optimistic"), regions.session(0, "locking"));
    let mut n = 0;

    // `$` stands for a new number. Each read must be right every time, and meet a pending write once.
    for (write, read) in [
        ("update t set n = $ where id = 1", "select n = $ from t where id = 1"),
        ("insert into t values (100 + $, 0)", "select count(*) = 1 from t where id = 100 + $"),
        ("insert into t values (-$, -$)", "select count(*) = 1 from t where n <= -$"),
        ("delete from t where id < 0", "select not exists (select from t where id < 0)"),
    ] {
        let has_waited = poll(LIMIT, || {
            n += 1;
            let before = waits();
            if write.starts_with("delete") {
                near.run("insert into t values (-1000000, 0)");
            }
            far.run(&write.replace('$', &n.to_string()));
            assert_eq!(values(&near.run(&read.replace('$', &n.to_string()))), ["t"], "{read}");
            (waits() > before).then_some(())
        });
        assert!(has_waited.is_some(), "{read}");
    }

    locking.run("begin isolation level read committed; select from t where id = 2");
    let has_waited = poll(LIMIT, || {
        let before = waits();
        let written = values(&far.run("update t set n = n + 1 where id = 1 returning n"));
        assert_eq!(values(&locking.run("select n from t where id = 1")), written);
        (waits() > before).then_some(())
    });
    assert!(has_waited.is_some(), "under READ COMMITTED");
    locking.run("commit");

    far.run("create table added ()");
    assert_eq!(values(&near.run("select to_regclass('added') is not null")), ["t"]);

    // With the normal lead, the commit alone takes one and a half round trips.
    assert_round_trips("a distant commit, and a read of another row", 1.4, |_| {
        far.run("update t set n = n + 1 where id = 1");
        assert_eq!(values(&near.run("select n from t where id = 2")), ["0"]);
    });
}
