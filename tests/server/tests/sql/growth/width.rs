//! Tests that an operation does no more work among ten times the databases, lock waiters or listeners,
//! or after many more commits. These dimensions need several sessions or nodes.

use std::time::Duration;

use tests::recycling::{allocation_counter, wait_for_metrics};
use tests::server::metric;
use tests::wait::poll;
use tests::wire::{PROTOCOL_3_0, Wire, errors, frontend, values};
use tests::{Options, Server, forming};

const LIMIT: Duration = Duration::from_secs(60);
/// Enough runs for a statement to get a shared plan.
const WARM_UP_RUNS: usize = 8;
const RUNS: usize = 20;
/// Background work can only raise a count, so the least of this many counts is used.
const ATTEMPTS: usize = 3;
const LOADS: &str = "quorate_catalog_loads_total";

/// What is counted, each with the increase per operation that counts as noise.
const COUNTS: [(&str, f64); 3] = [
    ("allocations", 200.0),
    ("quorate_storage_read_bytes_total", 500.0),
    ("quorate_plans_total", 0.2),
];

type Work = [f64; 3];

fn start(isolation: &str) -> Server {
    Server::start(forming::stall_tolerant(Options::default()).with(&["--qp-isolation", isolation]))
}

fn connect(node: &Server, database: &str) -> Wire {
    let mut wire = Wire::open(node);
    let messages = wire.start_up(PROTOCOL_3_0, &[("user", "admin"), ("database", database)]);
    assert_eq!(errors(&messages), "", "the session starts");
    wire
}

/// The [`COUNTS`] of `run`, divided by its number of operations.
fn count(node: &Server, operations: usize, run: impl FnOnce()) -> Work {
    let mut allocations = allocation_counter(node);
    let others = || [1, 2].map(|place| metric(node, COUNTS[place].0).unwrap_or(0.0));
    let (others_before, before) = (others(), allocations());
    run();
    let (after, others_after) = (allocations(), others());
    [after - before, others_after[0] - others_before[0], others_after[1] - others_before[1]]
        .map(|total| total / operations as f64)
}

fn least(mut attempt: impl FnMut() -> Work) -> Work {
    let attempts = [(); ATTEMPTS].map(|()| attempt());
    [0, 1, 2].map(|place| attempts.iter().map(|work| work[place]).fold(f64::MAX, f64::min))
}

/// The work of one call of `operation`.
fn work(node: &Server, mut operation: impl FnMut()) -> Work {
    (0..WARM_UP_RUNS).for_each(|_| operation());
    least(|| count(node, RUNS, || (0..RUNS).for_each(|_| operation())))
}

fn assert_flat(what: &str, [small, large]: [Work; 2]) {
    for (place, (name, noise)) in COUNTS.into_iter().enumerate() {
        let (small, large) = (small[place], large[place]);
        assert!(large <= small * 1.5 + noise, "{what}: {name} {small:.1}, then {large:.1}");
    }
}

#[test]
fn work_grows_as_expected_with_the_number_of_databases() {
    const QUERY: &str = "select count(*) from item where id > 0";
    let node = start("thread");
    let mut admin = Wire::start(&node);
    admin.run("create database model");
    connect(&node, "model").run("create table item (id int primary key)");
    let mut sessions = Vec::new();
    let [small, large] = [30, 300].map(|databases| {
        for number in sessions.len()..databases {
            admin.run(&format!("create database d{number} template model"));
            let mut session = connect(&node, &format!("d{number}"));
            session.run(&format!("prepare find as {QUERY}; execute find"));
            sessions.push(session);
        }
        let mut in_turn = || sessions.iter_mut().for_each(|one| drop(one.run("execute find")));
        let queries = least(|| count(&node, databases, &mut in_turn));
        let login = work(&node, || drop(connect(&node, "d0").run(QUERY)));
        let after_ddl = work(&node, || {
            admin.run("alter role admin set work_mem = '4MB'; comment on database model is 'a'");
            admin.run("comment on database model is 'b'");
            sessions[0].run("execute find");
        });
        [queries, login, after_ddl]
    });
    for (place, what) in ["queries in turn", "login", "query after DDL"].into_iter().enumerate() {
        assert_flat(what, [small[place], large[place]]);
    }
}

#[test]
fn background_jobs_load_no_catalog_of_an_unused_database() {
    let node = start("thread");
    let mut admin = Wire::start(&node);
    admin.run("create database model");
    connect(&node, "model").run("create table item (id int primary key)");
    (0..20)
        .for_each(|number| drop(admin.run(&format!("create database d{number} template model"))));
    let mut session = connect(&node, "d7");
    session.run("insert into item select generate_series(1, 100)");
    let before = metric(&node, LOADS).expect("the node counts loads");
    let analyzed = "select count(last_autoanalyze) from pg_stat_user_tables";
    assert!(poll(LIMIT, || (values(&session.run(analyzed)) == ["1"]).then_some(())).is_some());
    assert_eq!(metric(&node, LOADS), Some(before));
}

#[test]
fn work_grows_with_neither_tables_nor_roles_in_a_historical_read() {
    for isolation in ["thread", "process"] {
        let node = start(isolation);
        let (mut session, mut made) = (Wire::start(&node), 0);
        session.run("create table item (id int primary key); insert into item values (1)");
        let works = [15, 150].map(|tenants| {
            let tenant = |n| format!("create role r{n}; create table t{n} (id int primary key);");
            session.run(&(made..tenants).map(tenant).collect::<String>());
            made = tenants;
            let then = values(&session.run("select now()::text")).concat();
            session.run(&format!(
                "create table unrelated{tenants} (id int); create role late{tenants}"
            ));
            let mut microseconds = 0;
            // Each read is at another time, as with a time that is relative to the present.
            work(&node, || {
                microseconds += 1;
                let time = format!("timestamptz '{then}' + interval '{microseconds} microseconds'");
                let read = format!("begin as of system time {time}; table item; commit");
                assert_eq!(values(&session.run(&read)), ["1"]);
            })
        });
        wait_for_metrics(&node);
        assert_flat(isolation, works);
    }
}

#[test]
fn work_grows_as_expected_with_the_number_of_lock_waiters() {
    const UPDATE: &str = "update counter set n = n + 1 where id = 1";
    let node = start("thread");
    let locking = || {
        let mut wire = Wire::start(&node);
        wire.run("set quorate.concurrency = locking; set default_transaction_isolation = 'read committed'");
        wire
    };
    let (mut holder, mut other) = (locking(), locking());
    other.run("create table counter (id int primary key, n int); insert into counter values (1, 0), (2, 0)");
    let [small, large] = [8, 80].map(|size| {
        let mut waiters: Vec<Wire> = (0..size).map(|_| locking()).collect();
        let mut beside = None;
        let queue = least(|| {
            holder.run(&format!("begin; {UPDATE}"));
            waiters.iter_mut().for_each(|waiter| waiter.send(&frontend::query(UPDATE)));
            let waiting = "select count(*) from pg_stat_activity where wait_event_type = 'Lock'";
            let all_wait = || (values(&other.run(waiting)) == [size.to_string()]).then_some(());
            assert!(poll(LIMIT, all_wait).is_some());
            beside.get_or_insert_with(|| {
                work(&node, || drop(other.run("update counter set n = n + 1 where id = 2")))
            });
            count(&node, size, || {
                holder.run("commit");
                waiters.iter_mut().for_each(|waiter| assert_eq!(errors(&waiter.until_ready()), ""));
            })
        });
        [queue, beside.expect("it was counted")]
    });
    assert_flat("a waiter's turn", [small[0], large[0]]);
    assert_flat("update of another row", [small[1], large[1]]);
}

#[test]
fn work_grows_as_expected_with_the_number_of_listeners() {
    let node = start("thread");
    let (mut sender, mut listeners) = (Wire::start(&node), Vec::new());
    let [small, large] = [15, 150].map(|size| {
        for number in listeners.len()..size {
            let mut listener = Wire::start(&node);
            listener.run(&format!("listen own_{number}; listen everyone"));
            listeners.push(listener);
        }
        let to_one = work(&node, || {
            sender.run("notify own_0");
            listeners[0].until('A');
        });
        let to_all = least(|| {
            count(&node, size, || {
                sender.run("notify everyone");
                listeners.iter_mut().for_each(|listener| drop(listener.until('A')));
            })
        });
        [to_one, to_all]
    });
    assert_flat("notification of one listener", [small[0], large[0]]);
    assert_flat("each delivery to all listeners", [small[1], large[1]]);
}

#[test]
fn work_grows_as_expected_with_the_number_of_commits_so_far() {
    const TURN: &str = "begin; insert into job (payload) values ('x'); notify jobs; commit;
        delete from job where id = (select id from job order by id limit 1 for update skip locked);
        update counter set n = n + 1";
    let options = forming::stall_tolerant(Options::default()).with(&["--qp-isolation", "thread"]);
    let nodes = forming::nodes(3, &options);
    let (mut worker, mut listener) = (Wire::start(&nodes[0]), Wire::start(&nodes[0]));
    worker.run(
        "create table job (id bigserial primary key, payload text);
        create table counter (id int primary key, n int); insert into counter values (1, 0)",
    );
    listener.run("listen jobs");
    let mut turn = || {
        worker.run(TURN);
        listener.until('A');
    };
    let small = work(&nodes[0], &mut turn);
    (0..5 * ATTEMPTS * RUNS).for_each(|_| turn());
    assert_flat("a job's turn in a queue", [small, work(&nodes[0], &mut turn)]);
}
