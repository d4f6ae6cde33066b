//! What migrations cost across regions, and that parallel ones stay correct.

use std::sync::Barrier;
use std::time::Duration;

use tests::Options;
use tests::regions::{ROUND_TRIP, Regions};
use tests::server::metric;
use tests::wire::{Wire, errors, values};

const REGIONS: [&str; 3] = ["east", "west", "south"];
const MIGRATED: [&str; 3] = ["a", "b", "c"];

fn value(session: &mut Wire, sql: &str) -> String {
    values(&session.run(sql)).join(" ")
}

/// Adds a column and an index to each table. `name` must be new.
fn migration(name: &str) -> String {
    let step =
        |table| format!("alter table {table} add {name} int; create index on {table} ({name});");
    format!("begin; {} commit", MIGRATED.map(step).concat())
}

#[test]
fn migration_commits_once_for_each_table() {
    let create = |table| {
        format!(
            "create table {table} (id int primary key, v int); insert into {table} values (1, 1), (2, 2);"
        )
    };
    let options = Options::default().with(&["--ddl-lease=15s"]);
    let regions = Regions::apart(&REGIONS, options, &MIGRATED.map(create).concat());
    // Three leases and the commit. The previous attempt's release and one renewal may be counted too.
    let commits = || metric(&regions.nodes[0], "quorate_adjudicator_commits_total").unwrap_or(0.0);
    let mut session = regions.session(0, "optimistic");
    let has_few_commits = (0..12).any(|attempt| {
        let before = commits();
        session.run(&migration(&format!("optimistic{attempt}")));
        (4.0..=6.0).contains(&(commits() - before))
    });
    assert!(has_few_commits);
    // Locking mode adds three table locks, their release, and one wait for the probes.
    let mut session = regions.session(0, "locking");
    let waits = || metric(&regions.nodes[0], "quorate_cross_region_waits_total").unwrap_or(0.0);
    let mut counts = Vec::new();
    let has_few_waits = (0..12).any(|attempt| {
        let before = waits();
        session.run(&migration(&format!("locking{attempt}")));
        let count = waits() - before;
        counts.push(count);
        (1.0..=16.0).contains(&count)
    });
    assert!(has_few_waits, "{counts:?}");

    regions.spread(Duration::from_millis(20));
    let start = Barrier::new(REGIONS.len());
    std::thread::scope(|scope| {
        for (node, region) in REGIONS.into_iter().enumerate() {
            let (mut session, start) = (regions.session(node, "locking"), &start);
            scope.spawn(move || {
                let failures = [0, 1, 2].map(|round| {
                    start.wait();
                    let answer = session.query(&migration(&format!("{region}{round}")));
                    session.query("rollback");
                    errors(&answer)
                });
                assert_eq!(failures, ["", "", ""], "in {region}");
            });
        }
    });
    indexes_of_concurrent_transactions_have_different_ids(&regions);
}

/// One index has an id that was reserved with a lease, and the others have ids from the counter.
fn indexes_of_concurrent_transactions_have_different_ids(regions: &Regions) {
    let [mut holder, mut other] = [0, 1].map(|node| regions.session(node, "optimistic"));
    holder.run("begin; lock table a in share mode");
    other.send(&tests::wire::frontend::query("create unique index second on a ((v + 10))"));
    assert!(!other.has_answer(ROUND_TRIP), "the other transaction waits for the lease");
    holder.run("create unique index first on a ((v + 20)); commit");
    assert_eq!(errors(&other.until_ready()), "");
    holder.run("create unique index third on a ((v + 30)); set enable_seqscan = off");
    for added in [10, 20, 30] {
        let ids = format!("select id from a where v + {added} > 0 order by v + {added}");
        assert_eq!(value(&mut holder, &ids), "1 2");
    }
    holder.run("insert into a values (3, 11), (4, 21), (5, -9)");
}
