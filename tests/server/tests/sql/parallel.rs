//! Tests that a parallel scan, and the work done on its threads, give the same results as serial
//! execution.

use tests::connect::{connect, rows};
use tests::{Options, Server};

const SETUP: &str = "
    create table sold (id int primary key, kind int, name text, price numeric(12, 2), at date, flag boolean, big bigint);
    insert into sold select n, n % 7, 'name ' || n % 11, case when n % 13 = 0 then null else n * 0.37 end,
        date '2024-01-01' + n % 400, n % 3 = 0, case when n % 5 = 0 then null else 9000000000000000000 - n end
    from generate_series(1, 12000) as n;
    analyze sold";

const QUERIES: [&str; 9] = [
    "select count(*), count(price), sum(price), avg(price), min(price), max(price) from sold",
    "select kind, count(*), sum(price * (1 - 0.05)), avg(big), sum(big), sum(kind) from sold group by kind order by kind",
    "select name, min(name), max(at), bool_and(flag), bool_or(flag), any_value(name) from sold group by name order by name",
    "select kind, name, count(*) filter (where flag) from sold group by rollup (kind, name) order by 1, 2",
    "select id / 5, sum(id) from sold group by 1 order by 2 desc limit 50",
    "select at, count(distinct kind), string_agg(name, ',' order by id) from sold group by at order by at limit 20",
    "select kind, sum(price::float8), stddev(price) from sold group by kind order by kind",
    "select sum(id), avg(price) from sold where price > 4400",
    "select count(*), sum(price), max(name), bool_and(flag), avg(id) from sold where price < 0",
];

#[tokio::test]
async fn parallel_aggregates_match_serial_results() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    client.batch_execute(SETUP).await.expect("valid");
    for query in QUERIES {
        let mut answers = Vec::new();
        for workers in [0, 2, 8] {
            let setting = format!("set max_parallel_workers_per_gather = {workers}");
            client.batch_execute(&setting).await.expect("valid");
            let as_text = format!("select row_to_json(found)::text from ({query}) as found");
            answers.push(rows(&client, &as_text).await);
        }
        assert_eq!(answers[1], answers[0], "{query}");
        assert_eq!(answers[2], answers[0], "{query}");
    }
    let failing = "select sum(1 / (id - 11000)) from sold";
    let error = client.batch_execute(failing).await.expect_err("a division by zero");
    assert_eq!(error.code().map(|code| code.code()), Some("22012"));
}

const KINDS: &str = "
    create table kinds (kind int, tag text, weight int);
    insert into kinds values (0, 'a', 10), (1, 'b', 5000), (1, 'c', 9000), (3, 'a', null), (null, 'd', 1);
    create table sizes (name text, size int);
    insert into sizes select 'name ' || n, n % 3 from generate_series(0, 8) as n;
    analyze kinds;
    analyze sizes;
    set enable_mergejoin = off;
    set enable_nestloop = off";

const JOINS: [&str; 8] = [
    "select k.kind, sum(s.price) from kinds k join sold s on s.kind = k.kind group by k.kind order by 1",
    "select count(*), count(tag), max(tag) from sold left join kinds using (kind)",
    "select tag, count(*) from sold s left join kinds k on k.kind = s.kind and s.id < k.weight group by 1 order by 1",
    "select count(*) from sold left join kinds using (kind) where coalesce(weight, id) < 6000",
    "select tag, size, sum(big) from sold join kinds using (kind) join sizes using (name) group by rollup (tag, size) order by 1, 2, 3",
    "select flag, count(*) from sold s where exists (select 1 from kinds k where k.kind = s.kind) group by 1 order by 1",
    "select flag, count(*) from sold s where not exists (select 1 from kinds k where k.kind = s.kind) group by 1 order by 1",
    "select tag, count(id) from sold full join kinds using (kind) group by 1 order by 1",
];

#[tokio::test]
async fn parallel_joins_match_serial_results() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    client.batch_execute(SETUP).await.expect("valid");
    client.batch_execute(KINDS).await.expect("valid");
    for query in JOINS {
        let mut answers = Vec::new();
        for workers in [0, 2] {
            let setting = format!("set max_parallel_workers_per_gather = {workers}");
            client.batch_execute(&setting).await.expect("valid");
            answers.push(rows(&client, query).await);
        }
        assert_eq!(answers[1], answers[0], "{query}");
    }
    for failing in [
        "select sum(1 / (id - 11000)) from sold left join kinds using (kind)",
        "select count(*) from sold s join kinds k on k.kind = 1 / (s.id - 11000)",
    ] {
        let error = client.batch_execute(failing).await.expect_err("a division by zero");
        assert_eq!(error.code().map(|code| code.code()), Some("22012"), "{failing}");
    }
}

#[tokio::test]
async fn top_n_over_scan_matches_full_sort() {
    let server = Server::start(Options::default());
    let client = connect(&server).await;
    client.batch_execute(SETUP).await.expect("valid");
    for workers in [0, 2] {
        let setting = format!("set max_parallel_workers_per_gather = {workers}");
        client.batch_execute(&setting).await.expect("valid");
        for order in ["kind desc", "price desc", "big nulls first, at", "name, at desc", "kind + 1"]
        {
            let sorted = format!("select id, name from sold where not flag order by {order}");
            let all = rows(&client, &sorted).await;
            let top = rows(&client, &format!("{sorted} limit 20 offset 5")).await;
            assert_eq!(top, all[5..25], "{order}");
        }
        let ties =
            rows(&client, "select id from sold order by at fetch first 3 rows with ties").await;
        assert_eq!(ties, rows(&client, "select id from sold where id % 400 = 0 order by id").await);
    }
    // A volatile filter must be evaluated for every row, even for rows that cannot be in the top N.
    client.batch_execute("create sequence calls").await.expect("valid");
    rows(
        &client,
        "select id from sold where id <= 600 and nextval('calls') > 0 order by kind limit 1",
    )
    .await;
    let calls = rows(&client, "select currval('calls') >= 600").await;
    assert_eq!(calls, ["t"]);
}
