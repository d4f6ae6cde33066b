//! Commits from a distant voter shorten the timestamp lead. The leader's reads still see them at once, and
//! wait for no write of another row. Sequences, outcomes, notifications and advisory locks are such rows.

use std::time::Duration;

use tests::Options;
use tests::regions::Regions;
use tests::server::metric;
use tests::wait::poll;
use tests::wire::{shape, values};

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

/// A distant write of a system row, and a read on the leader that must see it. `$` stands for a new number,
/// and `?` for the result of the write.
const SYSTEM_ROWS: [(&str, &str); 8] = [
    (
        "select nextval('s') from generate_series(1, 10000) offset 9999",
        "select last_value >= ? from s",
    ),
    (
        "select nextval('s') from generate_series(1, 10000) offset 9999",
        "select last_value >= ? from pg_sequences",
    ),
    ("select setval('s', $ * 1000000::int8)", "select nextval('s') > ?"),
    ("select txid_current()", "select txid_status(?) = 'committed'"),
    (
        "select pg_advisory_lock($)",
        "select count(*) = 1 from pg_locks where objid = $ and locktype = 'advisory'",
    ),
    ("select pg_advisory_lock($)", "select not pg_try_advisory_lock($)"),
    ("select pg_advisory_lock($), pg_advisory_unlock($)", "select pg_try_advisory_xact_lock($)"),
    (
        "select pg_advisory_xact_lock($); update t set n = $ where id = 2",
        "select pg_try_advisory_xact_lock($)",
    ),
];

fn with_system_rows(arguments: &[&str]) -> Regions {
    let (options, schema) =
        (Options::adjudicators(2).with(arguments), format!("{SCHEMA}; create sequence s"));
    let regions = Regions::apart(&["east", "west", "south"], options, &schema);
    regions.spread(ROUND_TRIP);
    regions
}

/// Checks: K2, L1
#[test]
fn leader_sees_distant_sequences_outcomes_and_advisory_locks_with_either_lead() {
    for arguments in [&[][..], &["--disable-shortcuts=short_lead"]] {
        let regions = with_system_rows(arguments);
        let (mut near, mut far) =
            (regions.session(0, "optimistic"), regions.session(1, "optimistic"));
        for (n, (write, read)) in (1..).zip(SYSTEM_ROWS.iter().cycle().take(2 * SYSTEM_ROWS.len()))
        {
            far.run("update t set n = n + 1 where id = 1");
            let written = values(&far.run(&write.replace('$', &n.to_string()))).concat();
            let read = read.replace('$', &n.to_string()).replace('?', &written);
            assert_eq!(values(&near.run(&read)), ["t"], "{read} with {arguments:?}");
        }
    }
}

#[test]
fn snapshots_pass_pending_sequences_outcomes_notifications_and_advisory_locks() {
    let regions = with_system_rows(&[]);
    let waits =
        || metric(&regions.nodes[0], "quorate_pending_write_waits_total").unwrap_or_default();
    let (mut near, mut far) = (regions.session(0, "optimistic"), regions.session(1, "optimistic"));
    near.run("select nextval('s')");

    // Each commit also writes row 1. If the read of that row waits, the commit was still pending after
    // the statement before it, whose snapshot therefore has not waited.
    for call in [
        "nextval('s') from generate_series(1, 10000)",
        "txid_current()",
        "pg_notify('jobs', '')",
        "pg_advisory_xact_lock(1)",
    ] {
        let passes = poll(LIMIT, || {
            far.run(&format!("select {call}; update t set n = n + 1 where id = 1"));
            let before = waits();
            near.run("select n, nextval('s') from t where id = 2");
            let between = waits();
            near.run("select n from t where id = 1");
            (between == before && waits() > between).then_some(())
        });
        assert!(passes.is_some(), "a snapshot waits for {call}");
    }

    near.run("listen jobs");
    let is_delivered = poll(LIMIT, || {
        let before = waits();
        far.run("notify jobs; update t set n = n + 1 where id = 1");
        let is_notified = shape(&near.run("select from t where id = 2")).contains('A');
        (is_notified && waits() > before).then_some(())
    });
    assert!(is_delivered.is_some(), "a listener does not wait for a pending notification");
}
