//! What clock uncertainty costs a read.

use std::time::{Duration, Instant};

use tests::wait::poll;
use tests::wire::{Wire, frontend, values};
use tests::{Options, forming};

/// The clock bound of the reading nodes.
const BOUND: Duration = Duration::from_millis(500);

/// Takes a snapshot on the reader's node, commits `write`, and calls `read`. Returns whether all that took
/// long enough for the write to be past on the reader's clock.
///
/// The snapshot is [`BOUND`] ahead of the true time, the write commits after it, and the clock's `earliest` is
/// [`BOUND`] behind. So a read that waits gives `true` on every machine, and `false` proves that it did not.
fn outlasts_uncertainty(
    writer: &mut Wire,
    write: &str,
    reader: &mut Wire,
    read: impl FnOnce(&mut Wire),
) -> bool {
    let began = Instant::now();
    reader.run("table unchanged");
    writer.run(write);
    read(reader);
    // The margin allows for the slewing of the node's clock.
    began.elapsed() > BOUND.mul_f64(1.95)
}

fn is_true(query: &str) -> impl FnOnce(&mut Wire) {
    move |reader| assert_eq!(values(&reader.run(query)), ["t"], "{query}")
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
        "create table unchanged (); create table log (n int); create sequence s;
         create table t (id int primary key, n int); create index on t (n);
         insert into t values (1, 0), (2, 0), (3, -1)",
    );
    let update = "update t set n = n + 1 where id = 1";
    let [mut in_thread, mut in_process] = [1, 2].map(|node| Wire::start(&nodes[node]));
    for (reader, mode) in [(&mut in_thread, "optimistic"), (&mut in_process, "locking")] {
        reader.run(&format!("set quorate.concurrency = {mode}"));
        for (write, query) in [
            ("insert into log values (1)", "select count(*) = 3 from t"),
            (update, "begin; select from t where false; select n = 0 from t where id = 2; end"),
        ] {
            // A busy machine only adds time, so one fast attempt is enough.
            let attempt =
                || (!outlasts_uncertainty(writer, write, reader, is_true(query))).then_some(());
            assert!(poll(forming::PLACED_LIMIT, attempt).is_some(), "{mode}: {query} waited");
        }
        let query = "begin; select from t where false; select n > 0 from t where id = 1; end";
        assert!(outlasts_uncertainty(writer, update, reader, is_true(query)), "{mode}");
    }
    for (write, query) in [
        ("delete from t where id = 3", "select not exists (select from t where id = 3)"),
        ("insert into t values (100, 900)", "select count(*) = 1 from t where n > 800"),
        ("select setval('s', 7)", "select last_value = 7 from s"),
        ("create table added ()", "select to_regclass('added') is not null"),
    ] {
        assert!(outlasts_uncertainty(writer, write, &mut in_thread, is_true(query)), "{query}");
    }
    let stale = "set quorate.max_staleness = '1ms'";
    let mut bounded = Wire::start(&nodes[1]);
    bounded.run(stale);
    let (write, query) = ("insert into t values (7, 7)", "select count(*) = 1 from t where id = 7");
    let read_once_visible = |reader: &mut Wire| while values(&reader.run(query)) != ["t"] {};
    assert!(outlasts_uncertainty(writer, write, &mut bounded, read_once_visible), "{stale}");
    let read_and_leave = |reader: &mut Wire| {
        reader.send(&[frontend::query("table t"), frontend::message('X', &[])].concat());
        reader.until('D');
    };
    assert!(outlasts_uncertainty(writer, update, &mut in_thread, read_and_leave));

    let warns =
        |node: usize| forming::status(&nodes[node])["messages"].to_string().contains("clock bound");
    assert!(poll(forming::PLACED_LIMIT, || warns(1).then_some(())).is_some() && !warns(0));
}
