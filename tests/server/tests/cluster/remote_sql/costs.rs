//! Round trips and bytes follow the size of the result, and not that of the table.

use std::time::Instant;

use tests::connect::{connect, failure, rows};
use tests::server::metric;
use tests::{Options, Server};
use tokio_postgres::Client;

use super::{Cluster, run};

/// The keys are 1,024 apart, so that even a few rows lie in many slots.
const TABLES: &str = "
    create table t (id int primary key, k int, g int, n int, u text unique, price numeric, pad text);
    create table c (id int primary key, t int references t on delete cascade);
    create table d (id int primary key, t int references t deferrable initially deferred);
    create index on t (k); create index on c (t); create index on d (t)";

/// Each statement with the most round trips and kilobytes that it may take. Sending the rows of the
/// larger table would take 1,400 kB.
const STATEMENTS: &[(&str, u32, u32)] = &[
    ("select * from t where id = 7168", 1, 1),
    ("select * from t where id = any (array(select generate_series(1, 40) * 1024))", 1, 15),
    ("select * from t where k = any (array(select generate_series(1, 20)))", 3, 15),
    ("select * from t where k between 10 and 30", 2, 15),
    ("select t.n, c.id from t left join c on c.t = t.id where t.id <= 20480", 3, 10),
    ("select n from t where id <= 20480 and exists (select from c where c.t = t.id)", 3, 10),
    ("insert into c select -i, i * 1024 from generate_series(1, 100) i", 3, 35),
    (
        "insert into d select i, i * 1024 from generate_series(1, 100) i; set constraints all immediate",
        3,
        35,
    ),
    ("insert into t (id, u) select -i, 'x' || i from generate_series(1, 100) i", 1, 1),
    (
        "insert into t (id) select i * 1024 from generate_series(1, 100) i on conflict (id) do update set n = 1",
        1,
        35,
    ),
    ("update t set u = u || 'x' where id <= 51200", 2, 20),
    ("delete from t where id <= 51200", 5, 25),
    ("select id from t where u like '%u123' or n + 1 = 0", 1, 1),
    ("select * from t limit 10", 1, 10),
    ("select * from t where n % 7 = 3 limit 10", 1, 10),
    ("select * from t order by id desc limit 10", 1, 10),
    ("select * from t order by price desc, id limit 10", 1, 11),
    ("select count(*) from t", 1, 1),
    ("select count(*), sum(n), avg(price), min(price), max(g) from t where n <> 5", 1, 1),
    ("select g, count(*), sum(n * price), min(price) from t group by g", 1, 3),
    ("select distinct g from t", 1, 1),
    ("select count(distinct g) from t", 1, 1),
    ("select k / 100000, count(*) from t group by 1 order by 1", 1, 1),
    ("update t set n = -1 where id = 1024; select g, sum(n) from t group by g", 2, 2),
];

async fn load(client: &Client, first: u32, last: u32) {
    let sql = format!(
        "insert into t select i * 1024, i / 2, i % 5, i % 1000, 'u' || i, i * 7919 % 10007 / 4.0, repeat('x', 200)
         from generate_series({first}, {last}) i;
         insert into c select i, (i / 2 + 1) * 1024 from generate_series({first}, {last}) i"
    );
    run(client, &sql).await;
    run(client, "analyze").await;
}

/// Returns what exceeds the limits on `node`.
async fn excesses(cluster: &Cluster, node: &Server) -> Vec<String> {
    let client = connect(node).await;
    // Without these, the planner joins the small tables by reading them whole.
    run(
        &client,
        "set enable_hashjoin = off; set enable_mergejoin = off; set random_page_cost = 0.1",
    )
    .await;
    let counts = || {
        let trips = metric(node, "quorate_replica_round_trips_total").unwrap_or_default();
        let hedges = metric(node, "quorate_replica_hedged_reads_total").unwrap_or_default();
        [trips, cluster.total("quorate_replica_sent_bytes_total") / 1e3, hedges]
    };
    let mut found = Vec::new();
    for &(sql, trips_max, kilobytes_max) in STATEMENTS {
        // Background jobs read too, and a slow holder ends pages early or is replaced. A statement
        // passes if one attempt stays within the limits, for each period that a page may take.
        let mut attempts = Vec::new();
        while attempts.len() < 5 {
            let (before, begun) = (counts(), Instant::now());
            run(&client, &format!("begin; {sql}; rollback")).await;
            let (pages, after) = (1.0 + (begun.elapsed().as_secs_f64() * 4.0).floor(), counts());
            let [trips, kilobytes, hedges] = [0, 1, 2].map(|at| after[at] - before[at]);
            if trips < f64::from(trips_max) + pages + hedges
                && kilobytes <= f64::from(kilobytes_max) * (pages + hedges)
            {
                attempts.clear();
                break;
            }
            attempts.push(format!("{trips} round trips, {kilobytes:.1} kB"));
        }
        found.extend((!attempts.is_empty()).then(|| format!("{sql}: {attempts:?}")));
    }
    found
}

#[tokio::test]
async fn round_trips_and_bytes_do_not_grow_with_the_table() {
    let cluster = Cluster::start(&Options::default());
    let client = connect(cluster.full()).await;
    run(&client, TABLES).await;
    for (first, last) in [(1, 500), (501, 5_000)] {
        load(&client, first, last).await;
        for node in cluster.remote() {
            let found = excesses(&cluster, node).await;
            assert!(found.is_empty(), "with {last} rows:\n{}", found.join("\n"));
        }
    }
    assert_eq!(cluster.total("quorate_replica_declined_programs_total"), 0.0);
    for node in cluster.remote() {
        let client = connect(node).await;
        // The rows that holders have filtered or aggregated still count.
        let plan =
            rows(&client, "explain analyze select sum(n) from t where g = 1").await.join("\n");
        assert!(plan.contains("rows=1000 loops=1"), "{plan}");
        assert!(plan.contains("Rows Removed by Filter: 4000"), "{plan}");
        // No row passes, and all of them would take minutes.
        let slow = "select id from t where md5(repeat(pad, 20000 + g)) = ''";
        assert_eq!(
            failure(&client, &format!("set statement_timeout = 100; {slow}")).await,
            "57014"
        );
    }
}
