//! Commits from a distant voter shorten the timestamp lead. The leader's reads still see them at once, and
//! wait for no write of another row.

use std::time::Duration;

use tests::Options;
use tests::regions::Regions;
use tests::server::metric;
use tests::wait::poll;
use tests::wire::values;

const SCHEMA: &str = "create table t (id int primary key, n int); create index on t (n);
                      insert into t values (1, 0), (2, 0)";
const ROUND_TRIP: Duration = Duration::from_millis(200);
const LIMIT: Duration = Duration::from_secs(60);

/// Checks: L1
#[test]
fn distant_commits_shorten_the_lead_and_the_leader_waits_only_for_what_it_reads() {
    let regions = Regions::apart(&["east", "west", "south"], Options::adjudicators(2), SCHEMA);
    regions.spread(ROUND_TRIP);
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

    // If the last read waits, the write was pending during the reads before it.
    let passes_pending_write = poll(LIMIT, || {
        let before = waits();
        far.run("update t set n = n + 1 where id = 1");
        assert_eq!(values(&near.run("select n from t where id = 2")), ["0"]);
        let between = waits();
        near.run("select n from t where id = 1");
        (between == before && waits() > between).then_some(())
    });
    assert!(passes_pending_write.is_some(), "a read of another row waits");

    let is_short = poll(LIMIT, || {
        far.run("update t set n = n + 1 where id = 1");
        let of_both_shards = metric(&regions.nodes[0], "quorate_adjudicator_lead_seconds")?;
        (of_both_shards / 2.0 < ROUND_TRIP.as_secs_f64() * 0.9).then_some(())
    });
    assert!(is_short.is_some(), "the lead is still a round trip");
}
