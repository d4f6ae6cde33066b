//! A node without the rows gives the answers of a node with all rows, in the same order.
//!
//! Checks: I2

use tests::connect::{connect, failure, rows, sqlstate};
use tests::{Options, Server};
use tokio_postgres::{Client, SimpleQueryMessage};

use super::{Cluster, run};

/// Equal values of `price`, `code` and `f` look different. Older rows lack the last column.
/// The order of ties depends on the plan, so the statistics must not change during the test.
const TABLES: &str = "
    create type mood as enum ('sad', 'fine');
    create table t (id int primary key, k int, g int, price numeric, code bpchar, f float8, m mood,
                    word text, at timestamptz, doc jsonb, hits bigint not null with (merge = delta))
        with (autovacuum_enabled = false);
    create index on t (k) include (price);
    insert into t select i * 1024, i / 7, nullif(i % 5, 3), round(i % 4, i % 3), rpad('c', 1 + i % 3),
        case i % 3 when 0 then '-0'::float8 else 0 end, case i % 2 when 0 then 'sad'::mood else 'fine' end,
        (array['a', 'B', 'é', 'É'])[1 + i % 4], '2020-01-01Z'::timestamptz + i * interval '1 hour',
        jsonb_build_object('n', i % 3), 0
    from generate_series(1, 120) i;
    alter table t add later int default 5;
    update t set later = 6, hits = hits + 2 where id % 9 = 0;
    create table big (id int primary key, n numeric);
    insert into big select i * 4096, case when i in (1, 2) then 9e131071 when i > 2 then -9e131071 end
    from generate_series(0, 4) i;
    create table article (id int primary key, g int, body text);
    insert into article select i * 4096, i % 3, repeat(i::text, i % 2 * 9000 + 1) from generate_series(1, 24) i;
    create sequence q; create table s (id int primary key default nextval('q'), n int unique);
    create extension btree_gist;
    create table booking (id serial primary key, room int, during int4range, tags int[],
                          exclude using gist (room with =, during with &&));
    insert into booking select i * 4096, i % 2, int4range(i * 10, i * 10 + 5), array[i, i / 3] from generate_series(1, 30) i;
    create index on booking using gin (tags);
    create function keep() returns trigger language plpgsql as 'begin return new; end';
    create table kept (id int primary key default nextval('q'), n int unique); insert into kept values (20, 7);
    create trigger keep before insert on kept for each row execute function keep();
    create role tenant; grant select on t to tenant;
    alter table t enable row level security;
    create policy own on t using (g = current_setting('app.g')::int);
    analyze";

const QUERIES: &[&str] = &[
    "select g, count(body), sum(length(body)), md5(max(body)) from article where body not like '3%' group by g order by g",
    "select id, md5(body) from article where body > '2' order by id limit 5",
    "select id from article order by body desc limit 3",
    "with u as (update article set g = g + 1 returning g) select sum(g) from u",
    "select g, count(*), sum(hits), avg(price), min(price), max(price), any_value(id) from t group by g",
    "select price, code, f, count(*), min(code), max(f), sum(later) from t group by 1, 2, 3",
    "select g, m, count(*) filter (where price > 1), bool_and(k > 3) from t group by cube (g, m)",
    "select k, min(price), count(*) from t where k > 2 group by k order by k desc limit 9",
    "select id, count(*) from t group by id order by id limit 30",
    "select count(distinct price), array_agg(distinct code) from t where word <> 'a'",
    "select distinct doc -> 'n', lower(word), lower(word collate \"C\") from t",
    "select max(word collate \"en-x-icu\"), min(word), sum(f), string_agg(word, '') from t",
    "select id, price from t order by price desc limit 7 offset 2",
    "select id from t order by g nulls first, code fetch first 5 rows with ties",
    "select id, word from t order by word collate \"en-x-icu\", -k limit 6",
    "select id, ctid from t where (g, k) > (1, 9) and coalesce(g, 0) in (2, 4) and later = 5",
    "select at::date, count(*) from t where at::date > '2020-01-02' group by 1",
    "select count(*) from t where at < now() - interval '1 day' and m::text = 'sad'",
    "select id from t where k = any (array[1, 3, 5, 7]) and price > 0 order by k desc",
    "select a.id, b.price from t a join t b on b.k = a.g where a.id < 20000",
    "select id from t a where not exists (select from t b where b.k = a.id / 1024) limit 5",
    "select id from t where 100 / (id - 51200) > -1 limit 3",
    "select id from t where 100 / (id - 51200) > 0",
    "select sum(100 / (id - 51200)), max(id * 20000) from t",
    "select id from t order by 100 / (id - 51200) limit 1",
    "select sum(100 / g) filter (where g <> 0) from t",
    "select sum(n) from big",
    "select id, (select max(price) from t b where b.k = a.g), (select word from t b where b.id = a.id * 2) from t a",
    "select a.id, x.* from t a, lateral (select id from t b where b.k >= a.k order by k, id limit 3) x",
    "select id from t a where g = 1 or exists (select from t b where b.k = a.id / 1024 and b.g > a.g)",
    "select a.id, x.* from t a, lateral (select 100 / (b.id - 51200) from t b where b.id = a.id offset 0) x",
    "select (select 100 / (b.id - 51200) from t b where b.id = a.id) from t a order by id limit 20",
    "select id, later, word from t where k between 2 and 4 and hits = 0 order by k, id",
    "select a.xmin = b.xmin, b.* from t a, lateral (select xmin, * from t where id = a.id offset 0) b where a.id = 1024",
    "select xmin <> '0', md5(body) from article where id in (4096, 8192)",
    "select id, (select array_agg(id order by id) from booking where tags && array[k, g]) from t",
    "insert into booking select -i, i % 2, int4range(i * 10 + 5, i * 10 + 20 + i / 9) from generate_series(1, 12) i
     on conflict do nothing returning id",
    "update booking set during = int4range(lower(during) - 15, upper(during)) returning id",
    "update booking set during = int4range(lower(during) - 15 - id / 81920, upper(during))",
    "select setval('q', 1); insert into kept (n) select generate_series(8, 40)",
    "select setval('q', 1); insert into kept (n) select generate_series(1, 40) on conflict do nothing returning *",
    "select setval('q', 1);
     insert into s (n) select id from t where k < 3 returning *, currval('q');
     insert into s (n) select nextval('q') from t where k < 3 returning *;
     merge into s using t on n = t.id when not matched and g > 1 then insert (n) values (t.id);
     select * from s order by id",
];

/// What a transaction does before the queries.
const PREPARATIONS: &[&str] = &[
    "set local timezone = 'Asia/Tokyo'",
    "update t set g = 9, hits = hits + 1, k = 1 where id = 2048; delete from t where id = 3072",
    "delete from t where id % 3 = 0; insert into t (id, k, price, hits) values (5, 3, 0.000, 1)",
    "set local app.g = 2; set local role tenant",
];

/// The rows in the order in which they arrive, or the SQLSTATE.
async fn answer(client: &Client, sql: &str) -> Vec<String> {
    run(client, "savepoint s").await;
    let row = |message: &SimpleQueryMessage| match message {
        SimpleQueryMessage::Row(row) => {
            Some(format!("{:?}", Vec::from_iter((0..row.len()).map(|column| row.get(column)))))
        }
        _ => None,
    };
    let found = match client.simple_query(sql).await {
        Ok(messages) => messages.iter().filter_map(row).collect(),
        Err(error) => vec![sqlstate(&error)],
    };
    run(client, "rollback to s").await;
    found
}

async fn answers(node: &Server, preparation: &str) -> Vec<Vec<String>> {
    let (client, mut all) = (connect(node).await, Vec::new());
    run(&client, &format!("set enable_hashjoin = off; begin; {preparation}")).await;
    for sql in QUERIES {
        all.push(answer(&client, sql).await);
    }
    run(&client, "rollback").await;
    all
}

pub(super) async fn assert_answers_equal_those_of_a_node_with_all_rows(cluster: &Cluster) {
    let client = connect(cluster.full()).await;
    run(&client, TABLES).await;
    for preparation in PREPARATIONS {
        let expected = answers(cluster.full(), preparation).await;
        for node in cluster.remote() {
            let found = answers(node, preparation).await;
            for ((sql, found), expected) in QUERIES.iter().zip(&found).zip(&expected) {
                assert_eq!(found, expected, "{preparation}; {sql}");
            }
        }
    }
    // A serializable transaction has read the rows that a holder has aggregated for it.
    for node in cluster.remote() {
        let reader = connect(node).await;
        run(&reader, "begin isolation level serializable; select sum(later) from t where g = 77")
            .await;
        run(&client, "update t set g = 77 + g where id = 1024").await;
        assert_eq!(failure(&reader, "insert into big values (1, 1); commit").await, "40001");
    }
}

/// With tiny thresholds, the scans take many pages. The cursors stop between two of them.
#[tokio::test]
async fn partial_aggregates_count_each_row_once_when_a_holder_fails() {
    let first = Server::start(Options::default().with(&["--tiny-thresholds=1"]));
    let options = |zone: &str, more: &[&str]| {
        let locality = format!("--locality=region=here,zone={zone}");
        Options::default().with(&["--tiny-thresholds=1", &locality]).with(more)
    };
    let mut others = tests::forming::join(
        &first,
        vec![
            options("near", &["--role=storage", "--share=1/2"]),
            options("near", &["--role=storage", "--share=2/2"]),
            options("near", &["--role=gateway"]),
        ],
    );
    tests::forming::wait_formed(&first, 3);
    let load = "create table t (k int, id int, primary key (k, id));
        insert into t select i / 20, i * 4096 from generate_series(0, 599) i";
    run(&connect(&first).await, load).await;
    let client = connect(&others[2]).await;
    let query = "select k, count(*), sum(id / 4096) from t group by k order by k";
    run(&client, &format!("set enable_hashagg = off; begin; declare c cursor for {query}")).await;
    let mut found = rows(&client, "fetch 2 c").await;
    others[0].kill();
    found.extend(rows(&client, "fetch all c").await);
    assert_eq!(found, Vec::from_iter((0..30).map(|k| format!("{k}|20|{}", 400 * k + 190))));
    let trips = tests::server::metric(&others[2], "quorate_replica_round_trips_total");
    assert!(trips > Some(10.0), "{trips:?} round trips");
}
