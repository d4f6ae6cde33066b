//! The `placement` parameter: which nodes a read asks, and that it loses no rows.
//!
//! Checks: I2

use std::sync::atomic::{AtomicBool, Ordering};

use tests::connect::{connect, failure, rows, sqlstate};
use tests::{Options, Server, forming};
use tokio_postgres::Client;

use super::{Cluster, run};

/// `orders` gets its key after its rows, as in a dump.
const TABLES: &str = "
    create table countries (code text primary key, n int unique) with (placement = every_node);
    insert into countries select 'c' || i, i from generate_series(0, 19) i;
    create table orders (tenant int, id int, customer uuid, country text references countries, note text)
        with (placement = leading_column);
    insert into orders select i % 30, i, md5((i % 40)::text)::uuid, 'c' || i % 20,
        case when i % 50 = 0 then repeat('x', 9000) end from generate_series(1, 300) i;
    alter table orders add primary key (tenant, id);
    create index by_country on orders (tenant desc, country);
    create index by_customer on orders (customer) with (placement = leading_column);
    create table events (tenant varchar(9), id int, primary key (tenant, id))
        partition by range (id) with (placement = leading_column);
    create table early partition of events default;
    insert into events select 't' || i % 30, i from generate_series(1, 90) i; analyze";
const SETTINGS: &str =
    "set enable_seqscan = off; set enable_bitmapscan = off; set random_page_cost = 0.1";

/// Each query with its answer, and with the nodes that it asks from the gateway.
const QUERIES: &[(&str, &str, &str)] = &[
    ("select count(n), max(code) from countries where n > 4", "15|c9", "0"),
    ("select count(*), sum(length(note)) from orders where tenant = 20", "10|18000", "1"),
    (
        "select sum(id) from (select id from orders where tenant = 7 and id > 100 order by id desc limit 2) o",
        "524",
        "1",
    ),
    ("select count(*) from orders where tenant = 7 and country = 'c7'", "5", "1"),
    ("select count(*) from orders where tenant between 3 and 5", "30", "3"),
    ("select count(*) from orders where tenant in (3, 5, 29) and id > 0", "30", "3"),
    (
        "select count(country) from orders where customer = 'eccbc87e4b5ce2fe28308fd9f2a7baf3'",
        "8",
        "1,3",
    ),
    ("select sum(id) from events where tenant = 't1'", "93", "1"),
    ("select count(*) from events where tenant like 't1%'", "33", "3"),
];

/// The `Remote Nodes` figures of a plan.
async fn nodes_asked(client: &Client, sql: &str) -> String {
    let plan = rows(client, &format!("explain {sql}")).await;
    let figures = plan.iter().filter(|line| line.contains("Remote Nodes"));
    figures.filter_map(|line| line.rsplit(' ').next()).collect::<Vec<_>>().join(",")
}

/// The fewest requests that holders serve for `sql` in a few attempts. Background jobs read too.
async fn requests(cluster: &Cluster, client: &Client, sql: &str) -> f64 {
    let mut fewest = f64::MAX;
    for _ in 0..3 {
        let before = cluster.total("quorate_replica_reads_total");
        run(client, sql).await;
        fewest = fewest.min(cluster.total("quorate_replica_reads_total") - before);
    }
    fewest
}

async fn assert_answers(clients: &[Client], after: &str) {
    for client in clients {
        for (sql, answer, _) in QUERIES {
            assert_eq!(rows(client, sql).await, [*answer], "{sql}, after {after}");
        }
    }
}

pub(super) async fn assert_placed_rows_are_read_from_one_node_and_keep_their_placement(
    cluster: &Cluster,
) {
    let clients = [connect(cluster.remote()[0]).await, connect(cluster.remote()[1]).await];
    let gateway = &clients[1];
    run(gateway, TABLES).await;
    for client in &clients {
        run(client, SETTINGS).await;
    }
    let tenant = "select count(*) from orders where tenant = 7";
    let checked =
        "begin; insert into orders values (7, 0, null, 'c1'), (7, -1, null, 'c2'); rollback";
    for (sql, expected) in [(QUERIES[0].0, 0.0), (tenant, 1.0), (checked, 1.0), (QUERIES[4].0, 3.0)]
    {
        assert_eq!(requests(cluster, gateway, sql).await, expected, "{sql}");
    }
    let truncated = "begin; create temp table kept on commit drop as table orders; truncate orders;
                     insert into orders table kept; commit";
    for change in
        ["select", truncated, "alter table orders alter tenant type bigint", "reindex table orders"]
    {
        run(gateway, change).await;
        assert_answers(&clients, change).await;
        for (sql, _, nodes) in QUERIES {
            assert_eq!(nodes_asked(gateway, sql).await, *nodes, "{sql}, after {change}");
        }
    }
    for (change, query, nodes) in [
        ("alter table events reset (placement)", 7, "3"),
        ("alter table events set (placement = every_node)", 7, "0"),
        ("alter index by_customer reset (placement)", 6, "3,3"),
        ("alter table countries set (placement = whole_key)", 0, "3"),
        ("alter table orders alter country set not null, reset (placement)", 1, "3"),
    ] {
        run(gateway, change).await;
        assert_answers(&clients, change).await;
        assert_eq!(nodes_asked(gateway, QUERIES[query].0).await, nodes, "{change}");
    }
    assert_eq!(nodes_asked(&connect(cluster.full()).await, tenant).await, "");
}

#[tokio::test]
async fn change_of_placement_loses_no_concurrent_update() {
    let options = forming::stall_tolerant(Options::adjudicators(1));
    let node = Server::start(options.clone());
    let gateway = Options { adjudicators: None, ..options }.with(&["--role=gateway"]);
    let gateway = forming::join(&node, vec![gateway]);
    let client = &connect(&node).await;
    let table = "create table t (tenant int, id int, n int, primary key (tenant, id)); create index on t (tenant, n);
                 insert into t select i % 30, i, 0 from generate_series(0, 1199) i";
    run(client, table).await;
    let (writer, is_done) = (connect(&gateway[0]).await, AtomicBool::new(false));
    let changes = async {
        for placement in ["leading_column", "every_node"] {
            run(client, &format!("alter table t set (placement = {placement})")).await;
        }
        is_done.store(true, Ordering::Relaxed);
    };
    let updates = async {
        let mut commits = 0;
        while !is_done.load(Ordering::Relaxed) {
            let id = commits % 1_200;
            let update = format!("update t set n = n + 1 where tenant = {} and id = {id}", id % 30);
            match writer.batch_execute(&update).await {
                Ok(()) => commits += 1,
                Err(error) => assert_eq!(sqlstate(&error), "40001"),
            }
        }
        commits
    };
    let ((), commits) = tokio::join!(changes, updates);
    assert_eq!(rows(&writer, "select count(*), sum(n) from t").await, [format!("1200|{commits}")]);
    assert!(commits > 0);
    assert_eq!(
        rows(client, "select count(*) from sys.jobs where description like '%.t'").await,
        ["1"]
    );
}

#[tokio::test]
async fn placement_is_refused_where_it_cannot_apply() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    run(&client, "create table t (a int, b numeric, j jsonb, primary key (a, b)) with (placement = leading_column)").await;
    for (sql, state) in [
        ("alter table t set (placement = tenant)", "22023"),
        ("alter table t alter a type numeric", "0A000"),
        ("create index on t (a) with (placement = every_node)", "22023"),
        ("create index on t (b, a) with (placement = leading_column)", "0A000"),
        ("create index on t using gin (j) with (placement = leading_column)", "22023"),
        (
            "create index g on t using gin (j); alter index g set (placement = leading_column)",
            "0A000",
        ),
        ("create table u (d date primary key) with (placement = leading_column)", "0A000"),
        ("create temp table u (a int) with (placement = every_node)", "42P16"),
        ("create view v with (placement = every_node) as select 1", "22023"),
        // The rewrite must not leave the other action an empty table to check.
        (
            "insert into t values (1, 1); alter table t alter j set not null, reset (placement)",
            "23502",
        ),
    ] {
        assert_eq!(failure(&client, sql).await, state, "{sql}");
    }
}

#[tokio::test]
async fn advice_follows_the_observed_queries_and_ends_once_it_is_taken() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    let tables = "
        create table kinds (id int primary key); insert into kinds values (0), (1);
        create table items (tenant int, id int, parent int, kind int references kinds, primary key (tenant, id));
        create index by_parent on items (parent); create index by_kind on items (kind);
        insert into items select i % 50, i, i / 4, i % 2 from generate_series(1, 400) i; analyze";
    run(&client, tables).await;
    let advice = "select statement from sys.placement_advice order by 1";
    assert_eq!(
        rows(&client, advice).await,
        ["ALTER TABLE public.kinds SET (placement = every_node)"]
    );
    let reads = "set enable_seqscan = off; do $$ begin for i in 1..100 loop
        perform from items where tenant = i; perform from items where parent = i;
        perform from items where kind = i; end loop; end $$";
    run(&client, reads).await;
    let statements = rows(&client, advice).await;
    let leading = "SET (placement = leading_column)";
    assert_eq!(
        statements[..2],
        [
            format!("ALTER INDEX public.by_parent {leading}"),
            format!("ALTER TABLE public.items {leading}")
        ]
    );
    assert_eq!(statements.len(), 3, "the two kinds would fill two slots");
    run(&client, "create role other; set role other").await;
    assert_eq!(rows(&client, advice).await, [""; 0]);
    run(&client, &format!("reset role; {}; {reads}", statements.join(";"))).await;
    assert_eq!(rows(&client, advice).await, [""; 0]);
}
