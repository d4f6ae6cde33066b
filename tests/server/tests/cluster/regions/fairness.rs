//! Sessions far from the leaders get their turn at advisory locks and contended rows, and draw sequence
//! values with few requests.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tests::regions::{ROUND_TRIP, Regions, assert_round_trips};
use tests::server::metric;
use tests::wait::poll;
use tests::wire::{Wire, errors, frontend, values};
use tests::{Options, Server, forming};

const NEAR: usize = 0;
const FAR: usize = 2;
/// A starved session makes no progress within this time. The near sessions then stop.
const LIMIT: Duration = Duration::from_secs(60);
/// A stall of the machine can spoil an attempt, so the best one counts.
const ATTEMPTS: u32 = 12;

/// The first region has a majority of its own, so its sessions commit many times in one round trip.
fn near_majority(options: Options, schema: &str) -> Regions {
    Regions::apart(&["east", "east", "west"], options, schema)
}

fn value(session: &mut Wire, sql: &str) -> String {
    values(&session.run(sql)).concat()
}

/// Runs `far` while three near sessions keep calling `near` with their numbers.
fn beside(regions: &Regions, mode: &str, near: impl Fn(&mut Wire, u32) + Sync, far: impl FnOnce()) {
    let (is_done, began) = (AtomicBool::new(false), Instant::now());
    std::thread::scope(|scope| {
        for number in 1..=3 {
            let (mut session, near, is_done) = (regions.session(NEAR, mode), &near, &is_done);
            scope.spawn(move || {
                while !is_done.load(Ordering::Relaxed) && began.elapsed() < LIMIT {
                    near(&mut session, number);
                    std::thread::sleep(Duration::from_millis(10));
                }
            });
        }
        far();
        is_done.store(true, Ordering::Relaxed);
    });
    assert!(began.elapsed() < LIMIT, "the far session had to wait until the others stopped");
}

#[test]
fn far_session_gets_contended_advisory_locks_and_releases_them_with_its_commit() {
    let regions = near_majority(Options::default(), "create table t as select 0 n");
    let mut far = regions.session(FAR, "optimistic");
    let shared = "select pg_advisory_xact_lock_shared(7)";
    let share = |session: &mut Wire, _| drop(session.run(shared));
    assert_round_trips("a shared lock", 4.0, |_| drop(far.run(shared)));
    let refusals = || -> f64 {
        let counts = regions.nodes.iter();
        counts.filter_map(|node| metric(node, "quorate_adjudicator_refusals_total")).sum()
    };
    beside(&regions, "locking", share, || {
        let has_no_conflict = (0..ATTEMPTS).any(|_| {
            let before = refusals();
            far.run(shared);
            refusals() - before < 1.0
        });
        assert!(has_no_conflict, "holders of a shared lock made each other retry");
        let tried = value(&mut far, "select pg_try_advisory_xact_lock_shared(7)");
        assert_eq!(tried, "t");
        far.run("select pg_advisory_xact_lock(7)");
    });

    // In a block, a failure of the lock to exclude would be a conflict that nothing retries.
    let increment = "begin; select pg_advisory_xact_lock(8); update t set n = n + 1; commit";
    let exclude = |session: &mut Wire, _| drop(session.run(increment));
    beside(&regions, "optimistic", exclude, || (0..2).for_each(|_| drop(far.run(increment))));

    let many = "begin; select pg_advisory_xact_lock(g) from generate_series(1, 4) g; \
                select pg_advisory_lock(1); update t set n = 0";
    let commits_once = (0..ATTEMPTS).any(|_| {
        far.run("select pg_advisory_unlock_all()");
        far.run(many);
        let began = Instant::now();
        far.run("commit");
        began.elapsed() < 4 * ROUND_TRIP
    });
    assert!(commits_once, "each lock was released by a commit of its own");
    let held = "select objid from pg_locks where locktype = 'advisory'";
    assert_eq!(value(&mut regions.session(NEAR, "optimistic"), held), "1");
    assert_eq!(value(&mut far, "select pg_advisory_unlock(1)"), "t");
    assert_eq!(value(&mut far, held), "");
}

/// Runs a block that sums the table and updates one row. Returns whether it committed.
fn sum_and_update(session: &mut Wire, id: u32) -> bool {
    let statements = format!(
        "begin isolation level serializable; select sum(n) from t; \
         update t set n = n + 1 where id = {id}; commit"
    );
    let failure = errors(&session.query(&statements));
    if !failure.is_empty() {
        assert_eq!(failure, "40001");
        session.run("rollback");
    }
    failure.is_empty()
}

/// Makes a block of `idle` lose on a row that it has only read. Returns how long `writer` took.
/// Consecutive attempts lose on different rows, so that no hot-key queue delays the writer.
fn lose_while_idle(idle: &mut Wire, writer: &mut Wire, attempt: u32) -> Duration {
    std::thread::sleep(ROUND_TRIP);
    idle.run("begin isolation level serializable; select sum(n) from t");
    let began = Instant::now();
    writer.run(&format!("update t set n = n + 1 where id = {}", 1 + attempt % 7));
    let waited = began.elapsed();
    assert_eq!(errors(&idle.query("insert into t values (0, 0); commit")), "40001");
    idle.run("rollback");
    waited
}

#[test]
fn role_reserves_only_tables_whose_rows_it_may_lock() {
    let server = Server::start(Options::default());
    let (mut reader, mut writer) = (Wire::start(&server), Wire::start(&server));
    writer.run(
        "create table t (id int primary key, n int); \
         insert into t select g, 0 from generate_series(1, 9) g; \
         create role reader; grant select, insert on t to reader",
    );
    reader.run("set role reader");
    let reservations = || metric(&server, "quorate_txn_reservations_total").unwrap_or(0.0);
    for attempt in 0..5 {
        lose_while_idle(&mut reader, &mut writer, attempt);
    }
    assert!(reservations() < 1.0);
    writer.run("grant update (n) on t to reader");
    assert!((0..ATTEMPTS).any(|attempt| {
        lose_while_idle(&mut reader, &mut writer, attempt);
        reservations() >= 1.0
    }));
}

#[test]
fn far_serializable_transaction_gets_its_turn_and_an_idle_one_stalls_others_only_briefly() {
    let schema = "create table t (id int primary key, n int); \
                  insert into t select g, 0 from generate_series(1, 9) g";
    let regions = near_majority(Options::default().with(&["--qp-isolation", "process"]), schema);
    let near = |session: &mut Wire, id| _ = sum_and_update(session, id);
    // With row 1, the far transaction also needs the row lock of a near one.
    for (mode, id) in [("optimistic", 8), ("locking", 9), ("optimistic", 1), ("locking", 1)] {
        let mut far = regions.session(FAR, mode);
        beside(&regions, mode, near, || while !sum_and_update(&mut far, id) {});
    }
    let mut idle = regions.session(NEAR, "optimistic");
    assert_eq!(value(&mut idle, "select n from t where id > 7"), "11");

    // From the fourth attempt, the block reserves the table. The writer waits for the lease, and wins again.
    let mut writer = regions.session(NEAR, "optimistic");
    let has_waited = (1..=ATTEMPTS).any(|attempt| {
        let waited = lose_while_idle(&mut idle, &mut writer, attempt);
        attempt >= 4 && (ROUND_TRIP..Duration::from_secs(10)).contains(&waited)
    });
    assert!(has_waited);
    assert!(
        poll(LIMIT, || metric(&regions.nodes[FAR], "quorate_txn_reservations_total")).is_some()
    );
}

#[test]
fn far_statement_draws_its_sequence_values_in_one_request_and_leaves_no_gap() {
    let schema = "create table t (id serial, n int); create sequence s; create sequence own; \
                  create table i (id bigint generated always as identity, n int)";
    let regions = near_majority(Options::default(), schema);
    let (mut near, mut far) = (regions.session(NEAR, "locking"), regions.session(FAR, "locking"));
    let rows = vec!["(default, 1)"; 300].join(", ");
    far.run("begin");
    for (table, insert) in [
        ("t", "(n) select g from generate_series(1, 600) g"),
        ("i", "(n) select g from unnest(array_fill(1, array[300])) g"),
        ("i", "(n) values (1), (2), (3), (4), (5), (6), (7), (8), (9)"),
        ("i", "(n) select g * random() from generate_series(1, 9) g"),
        ("t", &format!("values {rows}")),
        ("t", "(n) select g from generate_series(1, 90) g where g % 9 = 0 limit 7"),
    ] {
        // The tables have no key, so only the sequence needs the leader.
        let insert = format!("insert into {table} {insert}");
        assert_round_trips(&insert, if insert.contains("limit") { 9.0 } else { 2.9 }, |_| {
            far.run(&insert);
            near.run(&format!("insert into {table} (n) values (0)"));
        });
    }
    assert_round_trips("COPY", 2.9, |_| {
        let data = frontend::copy_data("1\n".repeat(50).as_bytes());
        let copy = [frontend::query("copy t (n) from stdin"), data, frontend::copy_done()];
        assert_eq!(errors(&far.exchange(&copy)), "");
        near.run("insert into t (n) values (0)");
    });
    far.run("commit");
    for table in ["t", "i"] {
        let dense =
            format!("select max(id) = count(*) and max(id) = count(distinct id) from {table}");
        assert_eq!(value(&mut near, &dense), "t", "{table}");
    }
    let some =
        "select count(case when g % 2 = 0 then nextval('s') end) from generate_series(1, 6) g";
    assert_eq!(value(&mut far, some), "3");
    assert_eq!(value(&mut near, "select nextval('s')"), "4");

    // In optimistic mode, the next block is there before it is needed, and no value is skipped.
    let mut far = regions.session(FAR, "optimistic");
    let draw = "select max(nextval('own')) from generate_series(1, 20)";
    far.run("begin");
    assert_eq!(value(&mut far, draw), "20");
    assert_eq!(value(&mut far, "select last_value from own"), "20");
    assert_eq!(value(&mut near, "select last_value from own"), "20");
    let began = Instant::now();
    assert_eq!(value(&mut far, draw), "40");
    assert!(began.elapsed() < ROUND_TRIP, "the statement waited for a commit");
}

#[test]
fn sequence_of_a_table_with_a_home_region_is_served_there() {
    let options =
        forming::stall_tolerant(Options::adjudicators(1).with(&["--home-regions", "west"]));
    let regions = Regions::start(&["east", "east", "west"], &options);
    let mut far = regions.session(FAR, "locking");
    far.run("create table t (id serial) with (home_region = 'west')");
    let is_placed =
        || matches!(forming::leaders(&regions.nodes[NEAR])[..], [1 | 2, 3]).then_some(());
    poll(LIMIT, is_placed).expect("the home shard is led from its region");
    regions.spread(ROUND_TRIP);
    let (mut near, next) = (regions.session(NEAR, "locking"), "select nextval('t_id_seq')");
    assert_eq!(
        [value(&mut near, next), value(&mut far, next), value(&mut near, next)],
        ["1", "2", "3"]
    );
    far.run("begin isolation level repeatable read");
    assert_round_trips("nextval at home", 0.8, |_| drop(far.run(next)));
}
