//! With process isolation, calls to the node and their bytes follow the size of the result.

use tests::server::metric;
use tests::wire::{Wire, values};
use tests::{Options, Server};

const TABLES: &str = "
    create table t (id int primary key, k int, n int, u text unique, pad text);
    create table c (id int primary key, t int references t);
    create index on t (k); create index on c (t);
    insert into t select i, i / 4, i % 100, 'u' || i, repeat('x', 300) from generate_series(1, 3000) i;
    insert into c select i, i / 2 + 1 from generate_series(1, 3000) i;
    analyze";

/// Each statement with its answer, and the most calls and kilobytes that it may take. All rows of `t`
/// have 1,000 kB.
const STATEMENTS: &[(&str, &str, u32, u32)] = &[
    ("select n from t where id = 7", "7", 1, 1),
    ("select id from t where u = 'u70'", "70", 1, 1),
    ("select sum(n) from t where k = 3", "54", 1, 1),
    ("select sum(n) from t where id in (1, 2, 3, 4, 5, 6, 7, 8)", "36", 1, 1),
    ("select sum(n) from t where k in (1, 3, 5, 7, 9)", "430", 1, 10),
    ("select count(*) from t where n = 7", "30", 1, 1),
    ("select sum(n) from t group by n % 2 order by 1 limit 1", "73500", 1, 1),
    ("select id from t order by n desc, id limit 1", "99", 1, 1),
    ("select id from t where n > 98 limit 1", "99", 1, 1),
    ("select max(n + length(random()::text) * 0) from t", "99", 3, 150),
    ("select count(c.id) from t left join c on c.t = t.id where t.id <= 20", "39", 3, 5),
    ("select sum((select count(*) from c where c.t = t.id)) from t where id <= 20", "39", 3, 5),
];

#[test]
fn statements_make_few_calls_and_receive_only_what_they_need() {
    let options = ["--qp-isolation=process"];
    let server = Server::start(Options::default().with(&options));
    let mut wire = Wire::start(&server);
    wire.run(TABLES);
    let counts = || {
        ["quorate_query_processor_calls_total", "quorate_query_processor_read_bytes_total"]
            .map(|name| metric(&server, name).expect("the node counts") as u32)
    };
    let mut excess = Vec::new();
    for &(sql, answer, calls_max, kilobytes_max) in STATEMENTS {
        // The first run may load statistics, and background work may spoil another.
        let run = |_| {
            let before = counts();
            assert_eq!(values(&wire.run(sql)), [answer], "{sql}");
            let after = counts();
            (after[0] - before[0], after[1] - before[1])
        };
        let (calls, bytes) = (0..3).map(run).min().expect("three runs");
        if calls > calls_max || bytes > kilobytes_max * 1_000 {
            excess.push(format!("{sql}: {calls} calls, {bytes} bytes"));
        }
    }
    assert!(excess.is_empty(), "{excess:#?}");
}

/// The node's programs must skip the rows that the transaction has changed, and end pages anywhere.
#[test]
fn scans_in_small_pages_see_the_writes_of_their_transaction() {
    let options = ["--qp-isolation=process", "--tiny-thresholds=3", "--lease=1min"];
    let server = Server::start(Options::default().with(&options));
    let mut wire = Wire::start(&server);
    wire.run("create table t (id int primary key, n int, k int); create index on t (k)");
    wire.run("insert into t select i, i % 10, i / 3 from generate_series(1, 200) i");
    wire.run("begin; update t set n = 7 where id = 1; delete from t where id = 17");
    for (sql, answer) in [
        ("select count(*) || ' ' || sum(id) from t where n = 7", "20 2024"),
        ("select id from t where n = 7 order by id desc offset 18 limit 1", "7"),
        ("select sum(n) from t where k in (0, 5, 40)", "23"),
        ("select id from t where 10 / (id - 100) = 0 limit 1", "1"),
    ] {
        assert_eq!(values(&wire.run(sql)), [answer], "{sql}");
    }
}
