//! What clock uncertainty costs a read.

use std::time::{Duration, Instant};

use tests::wait::poll;
use tests::wire::{Wire, frontend, values};
use tests::{Options, forming};

/// The clock bound of the reading nodes. A commit is uncertain there for this long after it is acknowledged.
const BOUND: Duration = Duration::from_millis(500);
const ATTEMPTS: usize = 10;

/// Asserts that `read` waits out the uncertainty of the `write` before it, or that it does not. A busy
/// machine can delay either statement, so one attempt of several is enough. `{n}` in `write` is a new number
/// each time.
#[track_caller]
fn assert_waits(expected: bool, writer: &mut Wire, write: &str, mut read: impl FnMut()) {
    let mut taken = Vec::new();
    for attempt in 1..=ATTEMPTS {
        writer.run(&write.replace("{n}", &attempt.to_string()));
        let acknowledged = Instant::now();
        read();
        taken.push(acknowledged.elapsed());
        if taken.last().is_some_and(|time| (*time > BOUND / 2) == expected) {
            return;
        }
    }
    panic!("after {write}, the reads took {taken:?}");
}

/// Checks: L1
#[test]
fn read_waits_out_clock_uncertainty_only_for_what_it_has_read() {
    let node = |bound, isolation| {
        let options = ["--max-clock-offset", bound, "--qp-isolation", isolation];
        forming::stall_tolerant(Options::default()).with(&options)
    };
    let each = vec![node("1ms", "thread"), node("500ms", "thread"), node("500ms", "process")];
    let nodes = forming::nodes_of(each, None);
    let writer = &mut Wire::start(&nodes[0]);
    writer.run(
        "create table log (n int); create table t (id int primary key, n int); create index on t (n);
         insert into t values (1, 0), (2, 0), (3, -1)",
    );
    let update = "update t set n = n + 1 where id = 1";
    let [mut in_thread, mut in_process] = [1, 2].map(|node| Wire::start(&nodes[node]));
    for (reader, mode) in [(&mut in_thread, "optimistic"), (&mut in_process, "locking")] {
        reader.run(&format!("set quorate.concurrency = {mode}"));
        let mut check = |waits, write, query: &str| {
            assert_waits(waits, writer, write, || assert_eq!(values(&reader.run(query)), ["t"]));
        };
        check(false, "insert into log values ({n})", "select count(*) = 3 from t");
        check(
            false,
            update,
            "begin; select from t where false; select n = 0 from t where id = 2; end",
        );
        check(
            true,
            update,
            "begin; select from t where false; select n > 0 from t where id = 1; end",
        );
    }
    let mut check = |write, query: &str| {
        assert_waits(true, writer, write, || assert_eq!(values(&in_thread.run(query)), ["t"]));
    };
    check("delete from t where id = 3", "select not exists (select from t where id = 3)");
    check("insert into t values (100 + {n}, 900)", "select count(*) > 0 from t where n > 800");
    check("create table new{n} ()", "select to_regclass('new1') is not null");

    let mut leaving: Vec<Wire> = (0..ATTEMPTS).map(|_| Wire::start(&nodes[1])).collect();
    assert_waits(true, writer, update, || {
        let mut session = leaving.pop().expect("one for each attempt");
        session.send(&[frontend::query("table t"), frontend::message('X', &[])].concat());
        session.until('D');
    });

    let warns =
        |node: usize| forming::status(&nodes[node])["messages"].to_string().contains("clock bound");
    assert!(poll(forming::PLACED_LIMIT, || warns(1).then_some(())).is_some() && !warns(0));
}
