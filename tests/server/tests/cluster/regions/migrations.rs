//! What migrations cost across regions, and that parallel ones stay correct.

use std::sync::Barrier;
use std::time::Duration;

use tests::Options;
use tests::regions::{ROUND_TRIP, Regions};
use tests::server::metric;
use tests::wire::{Wire, errors, values};

const REGIONS: [&str; 3] = ["east", "west", "south"];
const MIGRATED: [&str; 3] = ["a", "b", "c"];
const PARTITIONED: &str = "
    create table parted (id int) partition by list (id);
    create table part1 partition of parted for values in (1);
    create table part2 partition of parted for values in (2)";
const NEAR: usize = 0;
const FAR: usize = 1;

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
    let options = Options::default();
    let regions = Regions::apart(&REGIONS, options, &(MIGRATED.map(create).concat() + PARTITIONED));
    // Three leases and the commit. The previous attempt's release and one renewal may be counted too.
    let commits = || metric(&regions.nodes[0], "quorate_adjudicator_commits_total").unwrap_or(0.0);
    let mut session = regions.session(0, "optimistic");
    let has_few_commits = (0..12).any(|attempt| {
        let before = commits();
        session.run(&migration(&format!("optimistic{attempt}")));
        (4.0..=6.0).contains(&(commits() - before))
    });
    assert!(has_few_commits);
    far_statements_wait_for_one_request_and_one_lease(&regions);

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
    taken_name_is_awaited_or_refused(&regions);
    write_to_a_locked_table_aborts_the_holder(&regions);
    indexes_of_concurrent_transactions_have_different_ids(&regions);
}

/// COMMIT also waits for the release of the table locks. A stall of the machine can add a wait, so each
/// statement's best attempt counts.
fn far_statements_wait_for_one_request_and_one_lease(regions: &Regions) {
    let transactions: [&[(&str, u64)]; 2] = [
        &[("begin; alter table parted add added{n} int", 2), ("commit", 2)],
        &[
            ("begin; create table first{n} (id serial primary key, a int references a)", 2),
            ("create index on first{n} (a)", 0),
            ("create table second{n} (id int primary key)", 0),
            ("create table if not exists third{n} ()", 1),
            ("insert into b values (1, 1), (2, 2) on conflict (id) do update set v = b.v", 1),
            ("commit", 2),
        ],
    ];
    let [mut far, mut writer] = ["locking", "optimistic"].map(|mode| regions.session(FAR, mode));
    let waits =
        || metric(&regions.nodes[FAR], "quorate_cross_region_waits_total").unwrap_or(0.0) as u64;
    for statements in transactions {
        let expected = Vec::from_iter(statements.iter().map(|statement| statement.1));
        let mut fewest = vec![u64::MAX; statements.len()];
        for attempt in 0..12 {
            // This commit waits until the earlier DDL leases have been released.
            writer.run("update a set v = v; insert into parted values (1)");
            for ((statement, _), fewest) in statements.iter().zip(&mut fewest) {
                let before = waits();
                far.run(&statement.replace("{n}", &attempt.to_string()));
                *fewest = (waits() - before).min(*fewest);
            }
            if fewest == expected {
                break;
            }
        }
        assert_eq!(fewest, expected, "{statements:?}");
    }
}

fn taken_name_is_awaited_or_refused(regions: &Regions) {
    let [mut near, mut far] = [NEAR, FAR].map(|node| regions.session(node, "locking"));
    near.run("begin; create table shared (near int)");
    far.run("begin; create table own ()");
    far.send(&tests::wire::frontend::query("create table if not exists shared (far int)"));
    assert!(!far.has_answer(ROUND_TRIP), "IF NOT EXISTS waits for the name");
    near.run("commit");
    assert_eq!(errors(&far.until_ready()), "");

    let long = |end| format!("create table {}{end} (id serial primary key)", "x".repeat(60));
    near.run(&format!("begin; {}", long(1)));
    far.send(&tests::wire::frontend::query(&long(2)));
    assert!(!far.has_answer(ROUND_TRIP), "both statements generate the same truncated names");
    near.run("commit");
    assert_eq!(errors(&far.until_ready()), "");

    near.run("begin; create table contested (near int)");
    far.run("create table contested (far int)");
    near.run("commit");
    assert_eq!(errors(&far.query("commit")), "40001");
    far.run("select shared.near, contested.near from shared, contested");
}

/// SHARE takes no DDL lease, so an optimistic writer does not wait. The write precedes the holder's last
/// snapshot, from which the adjudicators check.
fn write_to_a_locked_table_aborts_the_holder(regions: &Regions) {
    let (mut holder, mut writer) =
        (regions.session(FAR, "locking"), regions.session(NEAR, "optimistic"));
    for (written, error) in [("b", ""), ("c", "40001")] {
        holder.run("begin; lock table c in share mode");
        writer.run(&format!("update {written} set v = v + 1"));
        holder.run("insert into parted values (2)");
        assert_eq!(errors(&holder.query("commit")), error, "after a write to {written}");
    }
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
